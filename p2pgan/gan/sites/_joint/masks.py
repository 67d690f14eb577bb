"""How a `joint-` model learns masks.

The discriminator's segmenters learn from the site's real images and masks. The generator learns to
give each of its own images the mask that they find in it. A reconstruction has other details than
its real image, so the real mask fits it only if it was painted from that mask (`layouts.py`).

Shape letters: B batch, H W image, L mask labels.
"""

from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn

from p2pgan.config._mask_labels import VOID
from p2pgan.gan.scoring._dice import overlap_loss
from p2pgan.gan.sites._joint.examples import Sight
from p2pgan.gan.sites._shared.features import augmented

UNSEEN: Final = VOID
"""The label of the pixels that lie outside all views. Like void ones, they count in no loss."""


def segmenting_loss(judge: nn.Module, real: Sight, masks_BHW: Tensor) -> Tensor:
    """Returns the segmenters' loss on real images and their masks."""
    logits = _logits(judge, real)
    wanted = _views(_one_hot(masks_BHW, logits[0].shape[1]), real)
    return torch.stack([*map(overlap_loss, logits, wanted)]).sum()


def fitting_masks(judge: nn.Module, fake: Sight, side: int) -> Tensor:
    """Returns the masks `(B, H, W)` that the segmenters find in images with this `side`."""
    with torch.no_grad():
        chances = [own.softmax(1) for own in _logits(judge, fake)]
    # A view is linear in its image, so its gradient carries each pixel back to where it came from.
    canvas = chances[0].new_zeros(*chances[0].shape[:2], side, side).requires_grad_()
    votes = torch.zeros_like(canvas)
    for view, own in zip(_views(canvas, fake), chances, strict=True):
        (back,) = torch.autograd.grad(view, canvas, own, retain_graph=True)
        votes += back / back.sum(1, keepdim=True).clamp(min=1e-6)
    most, masks_BHW = votes.max(1)
    return masks_BHW.masked_fill(most <= 0, UNSEEN)


def wanted_masks(judge: nn.Module, fake: Sight, painted_BHW: Tensor) -> Tensor:
    """Returns the masks that the first images were painted from, and those that fit the rest."""
    count, side, _ = painted_BHW.shape
    if count == len(fake.views[0]):
        return painted_BHW
    return torch.cat([painted_BHW, fitting_masks(judge, fake, side)[count:]])


def misfit(logits: Tensor, masks_BHW: Tensor) -> Tensor:
    """Returns the generator's loss for masks with these logits, given those that would fit."""
    return overlap_loss(logits, _one_hot(masks_BHW, logits.shape[1]))


def _one_hot(masks_BHW: Tensor, count: int) -> Tensor:
    """Returns a channel for each label number. An `UNSEEN` pixel is 0 in all of them."""
    numbers = torch.arange(count, device=masks_BHW.device)[:, None, None]
    return (masks_BHW[:, None] == numbers).float()


def _logits(judge: nn.Module, sight: Sight) -> list[Tensor]:
    segmenters = judge.get_submodule("segmenters").children()
    inputs = zip(segmenters, sight.pixels(), sight.upright_stages(), strict=True)
    color, contrast = sight.tone
    tone = torch.cat([3 * color, 1 + contrast.log() / 2], 1).flatten(1)
    return [segmenter(pixels, stages, tone) for segmenter, pixels, stages in inputs]


def _views(maps: Tensor, sight: Sight) -> Sequence[Tensor]:
    return [view[0] for view in augmented(maps[None], iter(sight.uniforms))]
