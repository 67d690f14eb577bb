"""Masks stay on their images in every view, and a small label waits for the other sites."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

from p2pgan.config.image_form import VOID
from p2pgan.gan.scoring.segmenter import dice_by_label, overlap_loss
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint import masks
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.networks import JointGenerator, new_joint
from p2pgan.images.joint.small_groups import SmallGroups
from p2pgan.images.joint.views import CENTERED, View, crops_of
from tests.images.stand_ins import examples_of


class Reader(nn.Module):
    """A perfect segmenter for images whose gray is their label, which reads pixels or features."""

    def __init__(self, reads_features):
        super().__init__()
        self.reads_features = reads_features

    def forward(self, pixels, stages, _tone):
        gray = pixels[:, :1]
        if self.reads_features:  # they lack the tone, which the two kinds of pixels tell
            (color, gain), plain = self.tone, stages[0]
            gray = color + gain * plain
        return -50 * (gray - torch.tensor([-1.0, 0, 1])[:, None, None]).abs()


def seen_shapes(seed, side, reads_features):
    """Returns a discriminator of readers, its sight of some shapes, and their masks."""
    rng, generator = np.random.default_rng(seed), JointGenerator(1, side, 0, 2)
    drawn = torch.tensor(drawn_shapes(seed, 3, (1, 2), side)[1]).long()
    site = replace(examples_of([8]), generator=generator, stages=list)
    batch = DescribedImages(drawn[:, None] - 1.0, torch.tensor(rng.random((3, 2), "f")), None)
    sight = site.sight(batch, View.of(side, rng.random(6, "f").tolist(), seed % 8, site.device))
    judge = nn.Module()
    judge.segmenters = nn.ModuleList(Reader(reads_features) for _ in range(crops_of(side)))
    for reader in judge.segmenters:
        reader.tone = sight.tone[0], sight.tone[1] / generator.CONTRAST
    return judge, sight, drawn


@pytest.mark.parametrize("reads_features", [False, True])
@pytest.mark.parametrize("side", [28, 64, 128])
@pytest.mark.parametrize("seed", range(8))
def test_masks_lie_on_their_images_in_every_view_and_orientation(seed, side, reads_features):
    judge, sight, drawn = seen_shapes(seed, side, reads_features)
    found = masks.fitting_masks(judge, sight)
    assert masks.wanted_masks(judge, sight, drawn[:1]).equal(torch.cat([drawn[:1], found[1:]]))
    is_seen = found != masks.UNSEEN
    assert is_seen.float().mean() > 0.35
    assert (found == drawn)[is_seen].float().mean() > 0.96
    right, shifted = (
        masks.segmenting_loss(judge, sight, drawn.roll(shift, 1)) for shift in (0, side // 8)
    )
    assert right < shifted / 2


@pytest.mark.parametrize("side", [28, 128])
@pytest.mark.parametrize("seed", range(8))
def test_the_heads_cannot_tell_a_right_mask_from_a_real_one_even_with_void_pixels(seed, side):
    judge, sight, drawn = seen_shapes(seed, side, reads_features=False)
    made = masks.generated_views(functional.one_hot(drawn, 3).movedim(3, 1).float(), sight)
    real, guessed = (masks.segmented(judge, sight, one)[1] for one in (drawn, 0 * drawn + VOID))
    torch.testing.assert_close(made, real)
    assert (torch.cat(guessed).argmax(1) == torch.cat(real).argmax(1)).float().mean() > 0.95


def test_each_view_shows_the_heads_its_own_masks_and_all_labels_differ():
    generator, features = JointGenerator(1, 128, 0, 16), [*torch.randn(4, 17, 20, 2, 2)]
    view = torch.eye(17)[..., None, None].expand(-1, -1, 64, 64)
    upright = View.of(64, CENTERED, 0, view.device)
    shown = torch.stack(masks.with_masks(generator, features, [view, view.flip(0)], upright))
    assert shown[:, :, 16:].equal(torch.stack(features)[:, :, 16:])
    assert shown[2:, :, :16].equal(shown[:2, :, :16].flip(1))
    assert len(shown[0, :, :16].unique(dim=0)) == 17


def test_the_loss_is_cross_entropy_and_dice_of_the_pixels_that_were_seen():
    logits, wanted = torch.randn(2, 4, 5, 5).double(), torch.randint(3, (2, 5, 5))
    wanted[:, 0] = masks.UNSEEN
    chances, labels = logits[:, :, 1:].softmax(1), wanted[:, 1:]
    dice = [
        2 * chances[:, k][labels == k].sum() / (chances[:, k].sum() + (labels == k).sum() + 1)
        for k in (1, 2)
    ]
    entropy = functional.nll_loss(chances.log(), labels, reduction="sum") / wanted.numel()
    assert masks.misfit(logits, wanted) == pytest.approx(entropy + 1 - sum(dice) / 2)
    assert overlap_loss(logits, torch.zeros_like(logits)) == 0


def test_dice_counts_all_pixels_and_skips_a_label_that_no_mask_shows():
    found, true = np.array([[[0, 1, 1, 2, 3]]], "u1"), np.array([[[1, 1, 0, 2, 2]]], "u1")
    assert dice_by_label(found, true, 3) == [pytest.approx(0.5), pytest.approx(2 / 3), None]
    true[0, 0, 2] = VOID
    assert dice_by_label(found, true, 3)[0] == pytest.approx(2 / 3)


@pytest.mark.parametrize("side", [8, 17, 28])
def test_a_sample_is_its_image_followed_by_the_chances_of_the_labels(side):
    generator = new_joint(3, side, 0, mask_labels=2).requires_grad_(False)
    generator.weights["mask_out"].normal_()
    weights, latents = dict(generator.weights.items()), torch.randn(2, 200)
    samples = generator(latents)
    images = generator.finished(weights, *generator.planned(weights, latents), False)
    assert samples[:, :3].equal(images)
    torch.testing.assert_close(samples[:, 3:].sum(1), torch.ones(2, side, side))


@pytest.mark.parametrize("seed", range(20))
def test_a_site_that_pools_trains_on_a_label_only_once_all_have_enough(seed):
    rng, least = np.random.default_rng(seed), 6
    site = examples_of([12, 9], least=least, pools=True)
    shows = rng.random((len(site.images), 3)) < rng.uniform(0, 0.4, 3)
    drawn = np.zeros((len(site.images), 8, 8), "u1")
    drawn[:, 0, :3] = shows * [1, 2, 3]
    generator = JointGenerator(1, 8, len(site.generator.sizes), 3)
    groups = SmallGroups(replace(site, masks=drawn, generator=generator), 0)
    elsewhere, shares = rng.integers(least, size=3), generator.sizes[0, :, 1:]
    shares[5] = torch.tensor(elsewhere / least * generator.SHARE)
    groups.announce_labels(shares)
    admitted = groups.admitted(generator.sizes[..., 0], shares)

    wanted = site.shard
    for _ in range(5):  # leaving out one group may make another too small
        is_short = shows[wanted].sum(0) + elsewhere < least
        wanted = wanted[~shows[wanted][:, is_short].any(1)]
        is_large = np.bincount(site.labels[wanted], minlength=2) >= least
        wanted = wanted[is_large[site.labels[wanted]]]
    assert ([] if admitted is None else admitted.shard.tolist()) == wanted.tolist()


def test_images_that_wait_for_one_label_do_not_count_for_another():
    site, generator = examples_of([20], least=6, pools=True), JointGenerator(1, 8, 0, 2)
    drawn = np.zeros((len(site.images), 8, 8), "u1")
    drawn[site.shard[:6], 0], drawn[site.shard[:5], 1] = 1, 2
    shares = generator.sizes[0, :, 1:]
    groups = SmallGroups(replace(site, masks=drawn, generator=generator), 7)
    for elsewhere, told, trained in ((0, 1 / 6, 14), (1, 1, 20)):
        shares[3, 1] = elsewhere * generator.SHARE
        groups.announce_labels(shares)
        assert (shares[7] / generator.SHARE).tolist() == pytest.approx([told, 5 / 6])
        assert len(groups.admitted(generator.sizes[..., 0], shares).shard) == trained


def test_a_site_that_does_not_pool_tells_only_of_labels_with_enough_patients():
    site, generator = examples_of([12], least=6), JointGenerator(1, 8, 0, 2)
    drawn = np.ones((len(site.images), 8, 8), "u1")
    drawn[-2:, 0] = 2
    shares = generator.sizes[0, :, 1:]
    SmallGroups(replace(site, masks=drawn, generator=generator), 7).announce_labels(shares)
    assert (shares[7] / generator.SHARE).tolist() == [1, 0]


def test_a_flat_background_does_not_swallow_a_faint_object():
    generator, made = new_joint(1, 16, 0, mask_labels=1), torch.zeros(1, 3, 16, 16)
    made[:, 0, :2], made[:, 1], made[:, 2, 0] = 0.02, 1, 2
    generator.decode = lambda *_, **__: made
    images = generator.finished({}, None, torch.full((1, generator.described), 2.0), None, False)
    assert images[0, 0, :3, 0].tolist() == pytest.approx([0.02, 0, 0])
