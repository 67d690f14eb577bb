"""What a site replays of the other sites' images."""

import numpy as np
import pytest
import torch

from p2pgan.gan.sites._joint import replay
from p2pgan.gan.sites._joint.networks import new_joint
from p2pgan.gan.sites._joint.prior import prior_loss

SLOTS, ITERATIONS = (3, 7), 4


def replayed(seed, gain):
    """Returns the replay batches of a teacher whose prior has this much weight on its output."""
    torch.manual_seed(seed)
    generator = new_joint(1, 16, 0)
    weights = {name: one.detach() for name, one in generator.weights.items()}
    weights["prior_out"] = gain * torch.randn_like(weights["prior_out"])
    sizes = torch.zeros(1, generator.SLOTS)
    sizes[:, SLOTS] = 100
    teacher = replay.Teacher(weights, SLOTS, None)
    return replay.batches(generator, teacher, sizes, ITERATIONS, np.random.default_rng(seed))


@pytest.mark.parametrize("seed", range(4))
def test_a_sound_prior_is_replayed_in_full(seed):
    batches = replayed(seed, 0.02)
    assert [len(one.flow.points_BD) for one in batches] == [16] * ITERATIONS
    assert [len(one.images) for one in batches] == [replay.IMAGES] * ITERATIONS


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("gain", [0.15, 0.2, 1.0, 1e6, float("nan")])
def test_no_draw_that_has_run_away_is_replayed(seed, gain):
    batches = replayed(seed, gain)
    assert len(batches) == ITERATIONS
    assert sum(len(one.flow.points_BD) for one in batches) < 16 * ITERATIONS
    for one in batches:
        assert len({*map(len, one.flow)}) == 1
        assert len({*map(len, one[:4])}) == 1
        for values in (one.descriptions_BD, one.flow.points_BD, one.flow.velocities_BD):
            assert (values.abs() < 16).all()
        assert one.images.isfinite().all()


def test_an_empty_replay_gives_no_gradient():
    (batch, *_), generator = replayed(0, float("nan")), new_joint(1, 16, 0)
    assert not len(batch.flow.points_BD)
    prior_loss(generator, dict(generator.weights), batch.flow).backward()
    gradients = [one.grad for one in generator.parameters() if one.grad is not None]
    assert gradients
    assert not any(one.any() for one in gradients)
