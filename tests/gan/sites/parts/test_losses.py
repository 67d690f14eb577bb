"""One iteration of a part, with cheap stand-ins for the frozen network and the heads."""

from itertools import repeat
from types import SimpleNamespace
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from torch.nn.functional import softplus

from p2pgan.gan.losses import loss
from p2pgan.gan.sites._parts import step
from p2pgan.gan.sites._shared import distances
from p2pgan.gan.sites._shared.ages import WARM_UP
from p2pgan.gan.sites.groups import SizeTable
from p2pgan.gan.training_step import Batch, Feed
from p2pgan.pixels import to_float
from tests.gan.sites.parts_stand_ins import BOTH, IMAGES, LABELS, groups_of, layout, parts_with

BATCH = [0, 1, 4, 5]
REAL = torch.from_numpy(to_float(IMAGES[BATCH]))


@pytest.fixture
def played(monkeypatch):
    """Plays one iteration. Features are squared pixels, whitening triples them, and a logit is the
    mean of the result."""
    gain = torch.ones((), requires_grad=True)
    judge = Mock(trained=[gain, None], module=lambda maps, _: [gain * maps[0].mean((2, 3))])
    monkeypatch.setattr(step, "Bound", lambda _: judge)
    monkeypatch.setattr(step, "Carried", Mock())
    monkeypatch.setattr(step, "augmented", lambda images, _: [images])
    monkeypatch.setattr(step, "fitted_whitening", lambda *_: [(torch.full((1,) * 4, 3.0), None)])

    def play(age, *, is_deep=False, foreign=slice(0)):
        frozen, parts = Mock(), parts_with()
        stages = frozen if is_deep else frozen.light
        stages.side_effect = lambda view: [view.square()]
        task = step.PartsTask(
            nodes=["a"],
            groups=[groups_of(BOTH)],
            shards=[np.array(BOTH)],
            images=IMAGES,
            labels=LABELS,
            generator=layout(),
            table=SizeTable(tuple(parts.sizes_KSJ.shape), {"a": 1}, is_trusting=True),
            given=None,
            is_rotation=False,
            is_deep=is_deep,
            frozen=frozen,
            loss=loss("nonsaturating"),
            rate=0.3,
            precision="float32",
        )
        (site,), rng = task.sites, torch.Generator().manual_seed(0)
        site.iterations, site.descend, site.makers_G[foreign] = age, Mock(), 0
        site.weights_P.normal_(0, 0.2, generator=rng)
        block = Mock(**{"generator.tensors": [one[None] for one in parts]})
        block.critics.player.tensors = []
        feed = Feed(
            repeat(Batch(REAL[None], torch.from_numpy(LABELS[BATCH])[None])),
            (SimpleNamespace(z_NBZ=z) for z in torch.randn(2, 1, 4, 70, generator=rng)),
            repeat(torch.full((1, 4), 0.5)),
        )
        losses = task.train(block, feed, [0], 1)
        return SimpleNamespace(
            d=losses.d.item(),
            g=losses.g.item(),
            seen=[call.args[0].detach() for call in stages.call_args_list],
            rate=site.descend.call_args.args[1],
            judge_steps=judge._step.call_count,
            parts=parts,
        )

    return play


def logits(images):
    return 3 * images.square().mean((1, 2, 3))


def test_the_warm_up_trains_no_discriminator_and_publishes_the_sites_sizes(played):
    found = played(WARM_UP - 1)
    assert (found.d, found.judge_steps, found.seen, found.rate) == (0, 0, [], 0.3)
    assert found.parts.sizes_KSJ.any(2).tolist() == [[False, True, False]] * 2


@pytest.mark.parametrize("is_deep", [False, True])
def test_the_discriminator_learns_to_call_only_the_real_images_real(played, is_deep):
    found = played(WARM_UP, is_deep=is_deep)
    real, fake = found.seen
    assert real.equal(REAL)
    expected = softplus(-logits(real)).mean() + softplus(logits(fake)).mean()
    assert (found.d, found.judge_steps) == (pytest.approx(float(expected), rel=1e-4), 1)


def test_only_the_paired_share_of_a_batch_must_reproduce_its_real_images(played):
    found = played(WARM_UP + 80)  # half of the 80 passes are over
    real, fake = found.seen
    errors = distances.relative_errors(real, fake)[:2].square().mean((1, 2, 3)).sqrt()
    terms = {
        "fooling": softplus(-logits(fake)).mean(),
        "pixel energy": distances.energy_distance(real, fake, 16),
        "feature energy": distances.energy_distance(real.square(), fake.square(), 4),
        "roughness": distances.roughness_distance(real, fake),
        "paired pixels": errors.mean() / 2,
        "paired features": 3 * (real.square() - fake.square())[:2].abs().mean() / 2,
    }
    expected = sum(step.WEIGHTS[name] * term for name, term in terms.items())
    assert (found.g, found.rate) == (pytest.approx(float(expected), rel=1e-4), 0.3)


def test_after_the_pairs_each_image_gets_a_twin_of_its_group_at_half_the_rate(played):
    found = played(WARM_UP + 160)
    real, fake = found.seen
    assert (real.mean((1, 2, 3)) > 0).tolist() == [False, False, True, True] * 2
    assert not fake[:4].allclose(fake[4:])
    terms = {
        "fooling": softplus(-logits(fake)).mean(),
        "pixel energy": distances.twin_distance(real, fake, 16),
        "feature energy": distances.twin_distance(real.square(), fake.square(), 4),
        "roughness": distances.roughness_distance(real, fake),
    }
    expected = sum(step.TWIN_WEIGHTS[name] * term for name, term in terms.items())
    assert (found.g, found.rate) == (pytest.approx(float(expected), rel=1e-4), 0.15)


def test_a_batch_has_no_image_of_a_group_that_another_part_makes(played):
    real, _ = played(WARM_UP, foreign=slice(32)).seen
    assert sorted(real.tolist()) == sorted(to_float(IMAGES[4:8]).tolist())
