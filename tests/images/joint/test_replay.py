"""What a site replays of the other sites' images."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.images.joint import replay
from p2pgan.images.joint.networks import new_joint
from p2pgan.images.joint.prior.flow import Flow, Regression, are_sound, prior_loss
from p2pgan.images.joint.shampoo import step_all
from tests.images.stand_ins import blank_generator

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


@pytest.fixture
def no_flow(monkeypatch):
    """The prior's draws are its noise, as they are for blank weights, but at no cost."""
    monkeypatch.setattr(type(blank_generator()), "draw", lambda self, weights, noise, *_: noise)


def replayed_blank(sizes, slots, count, known=None):
    generator = blank_generator()
    teacher = replay.Teacher(dict(generator.weights), slots, known)
    return replay.batches(generator, teacher, torch.tensor(sizes), count, np.random.default_rng(0))


@pytest.mark.usefixtures("no_flow")
def test_sites_are_replayed_evenly_and_their_classes_by_the_root_of_their_size():
    nothing_new = SimpleNamespace(are_foreign=lambda _, labels: labels < 0)
    pooled = blank_generator().POOL_SIZE
    sizes = [[5.0, 9.0, 4 * pooled], [5.0, 1.0, 0.0], [5.0, 0.0, blank_generator().SHARE]]
    codes = torch.cat([one.flow.codes for one in replayed_blank(sizes, (1, 2), 40, nothing_new)])
    wanted = {(0, 1): 3 / 8, (1, 1): 1 / 8, (0, 2): 1 / 3, (2, blank_generator().SLOTS): 1 / 6}
    own = blank_generator().codes(*torch.tensor([*wanted]).T)
    counts = (codes[:, None] - own).abs().lt(1e-5).all(2).sum(0)
    assert counts.sum() == 640
    assert (counts / 640).tolist() == pytest.approx([*wanted.values()], abs=0.045)


@pytest.mark.usefixtures("no_flow")
def test_images_like_the_sites_own_are_not_replayed_but_their_flow_is():
    known = SimpleNamespace(are_foreign=lambda _, labels: labels == 1)
    batches = replayed_blank([[1.0], [1.0]], (0,), 4, known)
    assert {*torch.cat([one.labels_B for one in batches]).tolist()} == {1}
    assert [len(one.flow.codes) for one in batches] == [16] * 4


@pytest.mark.parametrize("count", [1, 2])
def test_each_replayed_image_weighs_alike_with_its_error_relative_to_its_contrast(count):
    generator, images = blank_generator(), torch.zeros(count, 1, 8, 8)
    descriptions = torch.full((count, generator.described), -1.0)
    contrast = float(generator.tone(descriptions)[1][0])
    loss = replay.ReplayBatch(None, descriptions, None, images, None).loss(generator, images - 0.1)
    assert float(loss) == pytest.approx(0.1 * 0.45 / contrast * count / 2)


def test_a_draw_has_run_away_if_any_of_its_values_has():
    draws = torch.tensor([[15.9, -15.9], [0, 16], [-16, 0], [0, torch.nan]])
    assert are_sound(draws).tolist() == [True, False, False, False]


def test_the_prior_is_fitted_to_the_velocities_and_its_centers_to_the_ends_of_their_paths():
    generator, rng = blank_generator(), torch.Generator().manual_seed(0)
    points, wanted = torch.randn(2, 3, generator.described, generator=rng)
    times, codes = torch.tensor([[0.1], [0.5], [0.8]]), generator.codes(*torch.arange(6).view(2, 3))
    loss = prior_loss(generator, dict(generator.weights), Flow(points, times, codes, wanted))
    ends = points + (1 - times) * wanted  # a blank prior answers 0 for both
    errors = wanted.square()
    errors[:, : generator.channels + 1] *= 30  # the color and the contrast
    assert float(loss) == pytest.approx(float(errors.mean() + ends.square().sum() / 3 / 64))


@pytest.mark.parametrize(("rate", "number"), [(1e-3, 1), (0.5, 900)])
def test_the_centers_take_plain_steps_whatever_the_rate(rate, number):
    centers = torch.ones(2)
    step_all([Regression(centers)], [torch.tensor([2.0, -5.0])], [rate], number)
    assert centers.tolist() == pytest.approx([0.8, 1.5])


@pytest.mark.parametrize(("pause", "patience"), [(4, 20), (15, 30), (1000, 512)])
def test_a_site_is_silent_after_twice_its_longest_pause_within_limits(pause, patience):
    attendance = replay.TrainingSites(20)
    for clock, now in enumerate([0, pause, pause + 1]):
        attendance.note({3: clock}, now)
    assert not attendance.note({3: 2}, pause + patience)
    assert attendance.note({3: 2}, pause + 1 + patience)


def test_a_second_site_that_falls_silent_is_news_and_one_that_returns_is_not():
    attendance = replay.TrainingSites(10)
    attendance.note({1: 5, 2: 5}, 0)
    attendance.note({1: 5, 2: 6}, 1)
    assert [attendance.note({1: 5, 2: 6}, now) for now in (10, 11, 12)] == [True, True, False]
    assert not attendance.note({1: 6, 2: 6}, 13)
    assert attendance.silent == [2]
