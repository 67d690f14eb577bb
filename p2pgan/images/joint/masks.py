"""How a `joint-` model learns masks.

The discriminator's segmenters learn from the site's real images and masks. The generator learns to
give each of its own images the mask that they find in it. A reconstruction has other details than
its real image, so the real mask fits it only if it was painted from that mask (`layouts.py`).

A segmenter accepts any shape, such as a crack in pieces. The heads therefore see each image with
its mask, and judge both together.

Shape letters: B batch, H W image, L mask labels.
"""

from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.config.image_form import LABELS_MAX, VOID
from p2pgan.gan.scoring.segmenter import overlap_loss
from p2pgan.images.joint.examples import Sight
from p2pgan.images.joint.losses import pooled
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.views import View

UNSEEN: Final = VOID
"""The label of the pixels that lie outside all views. Like void ones, they count in no loss."""

_CELLS, _GAIN = 4, 5.0
"""The heads get so many values of a mask along each side of a feature's patch, times this gain."""

_SIGNS: Final = tuple(
    tuple((-1) ** (label & cell).bit_count() for cell in range(_CELLS**2))
    for label in range(LABELS_MAX)
)
"""The rows of a Hadamard matrix, of which any two differ in half of their signs."""


def segmenting_loss(judge: nn.Module, real: Sight, masks_BHW: Tensor) -> Tensor:
    """Returns the segmenters' loss on real images and their masks."""
    return segmented(judge, real, masks_BHW)[0]


def segmented(judge: nn.Module, real: Sight, masks_BHW: Tensor) -> tuple[Tensor, list[Tensor]]:
    """Returns the segmenters' loss, and the real masks in each view, `(B, 1 + L, H, W)`.

    Void pixels get the segmenters' guess there, since the heads would take them for background.
    """
    logits = _logits(judge, real)
    wanted = real.view.cropped(_one_hot(masks_BHW, logits[0].shape[1]))
    pairs = zip(wanted, map(_likeliest, logits), strict=True)
    filled = [known + (1 - known.sum(1, keepdim=True)) * guess for known, guess in pairs]
    return torch.stack([*map(overlap_loss, logits, wanted, strict=True)]).sum(), filled


def generated_views(logits: Tensor, fake: Sight) -> Sequence[Tensor]:
    """Returns generated masks in each view, as sharp as real ones but with a softmax's gradient."""
    chances = logits.softmax(1)
    return fake.view.cropped(_likeliest(logits) + (chances - chances.detach()))


def with_masks(
    generator: JointGenerator, features: Sequence[Tensor], crops: Sequence[Tensor], view: View
) -> list[Tensor]:
    """Returns features in which the masks of each crop replace the first maps of every stage.

    All labels share those maps, each with its own signs, so the heads need no further weights.
    """
    signs = _GAIN * generator.constant(_SIGNS[: generator.mask_labels], crops[0])[..., None, None]
    labels = [view.oriented(crop[:, 1:]) for crop in crops]
    stages, joined = len(features) // len(crops), []
    for place, maps in enumerate(features):
        cells = pooled(labels[place // stages], _CELLS * maps.shape[3])
        shown = (functional.pixel_unshuffle(cells[:, :, None], _CELLS) * signs).sum(1)
        joined.append(torch.cat([shown.to(maps.dtype), maps[:, _CELLS**2 :]], 1))
    return joined


def fitting_masks(judge: nn.Module, fake: Sight) -> Tensor:
    """Returns the masks `(B, H, W)` that the segmenters find in a batch of images."""
    with torch.no_grad():
        chances = [own.softmax(1) for own in _logits(judge, fake)]
    # A crop is linear in its image, so its transpose carries each pixel back to where it came from.
    votes = chances[0].new_zeros(())
    with torch.autocast(votes.device.type, enabled=False):
        for (down, across), own in zip(fake.view.crops_N2VH, chances, strict=True):
            back = down.T @ own @ across
            votes = votes + back / back.sum(1, keepdim=True).clamp(min=1e-6)
    most, masks_BHW = votes.max(1)
    return masks_BHW.masked_fill(most <= 0, UNSEEN)


def wanted_masks(judge: nn.Module, fake: Sight, painted_BHW: Tensor) -> Tensor:
    """Returns the masks that the first images were painted from, and those that fit the rest."""
    count = len(painted_BHW)
    if count == len(fake.crops[0]):
        return painted_BHW
    return torch.cat([painted_BHW, fitting_masks(judge, fake)[count:]])


def misfit(logits: Tensor, masks_BHW: Tensor) -> Tensor:
    """Returns the generator's loss for masks with these logits, given those that would fit."""
    return overlap_loss(logits, _one_hot(masks_BHW, logits.shape[1]))


def _one_hot(masks_BHW: Tensor, count: int) -> Tensor:
    """Returns a channel for each label number. An `UNSEEN` pixel is 0 in all of them."""
    numbers = torch.arange(count, device=masks_BHW.device)[:, None, None]
    return (masks_BHW[:, None] == numbers).float()


def _likeliest(logits: Tensor) -> Tensor:
    return _one_hot(logits.detach().max(1).indices, logits.shape[1])


def _logits(judge: nn.Module, sight: Sight) -> list[Tensor]:
    segmenters = judge.get_submodule("segmenters").children()
    inputs = zip(segmenters, sight.pixels(), sight.upright_stages(), strict=True)
    color, contrast = sight.tone
    tone = torch.cat([3 * color, 1 + contrast.log() / 2], 1).flatten(1)
    return [segmenter(pixels, stages, tone) for segmenter, pixels, stages in inputs]
