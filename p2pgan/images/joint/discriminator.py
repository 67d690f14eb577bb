"""The discriminator of the `joint-` models, which all sites train together and average."""

import itertools
import math
from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.frames import Frames
from p2pgan.images.joint.prior.sharing import shared_size
from p2pgan.images.joint.views import VIEW, crops_of

_NARROW_HEADS: Final = {64: (32, 32, 32), 128: (64, 64), 256: (256,)}
"""The widths of the head on each stage of the frozen network, by that stage's width."""

_CODE_GAIN: Final = 4.0
"""The factor on an image's code. It makes the heads learn their conditioning faster."""


class JointDiscriminator(nn.Module):
    """The discriminator of the `joint-` models: narrow heads, which are cheap to send.

    Its heads are conditioned on an image's description and its class. For a model with masks, a
    segmenter for each view tells which mask fits an image.
    """

    def __init__(self, generator: JointGenerator) -> None:
        super().__init__()
        channels, mask_labels = generator.channels, generator.mask_labels
        views, code = crops_of(generator.side), generator.described + generator.CODE
        of_view = [*_NARROW_HEADS.items()]
        self.heads = nn.ModuleList(Head(widths, code, inputs) for inputs, widths in of_view * views)
        if mask_labels:
            segmenters = (Segmenter(channels, [*_NARROW_HEADS], mask_labels) for _ in range(views))
            self.segmenters = nn.ModuleList(segmenters)
        self.profile = nn.Buffer(torch.zeros(shared_size(Frames(generator))))
        """The sites' shared profile, which travels with the heads but does not enter them."""

    def forward(self, features: Sequence[Tensor], code: Tensor) -> list[Tensor]:
        """Returns the logits `(B, patches)` of each head."""
        code = _CODE_GAIN * code
        return [head(maps, code) for head, maps in zip(self.heads, features, strict=True)]


# --------------------------------------------------------------------------------------------------
# The part of a discriminator that tells which mask fits an image.
#
# As in OASIS (Sushko et al. 2021), it judges masks by segmenting the image itself. It is the
# decoder of a U-Net, whose encoder is the frozen network that the other heads use anyway.
#
# Shape letters: B batch, C H W view, L mask labels.

_WIDTH, _GROUPS = 24, 4

_COARSEST: Final = VIEW // 16
"""The side of the frozen network's last maps."""


class Segmenter(nn.Module):
    """Gives each pixel of a view a logit for the background and for each label."""

    def __init__(self, channels: int, stages: Sequence[int], mask_labels: int) -> None:
        """Takes the images' channels, and the width of each stage of the frozen network."""
        super().__init__()
        self.places = nn.Parameter(torch.zeros(_WIDTH, _COARSEST, _COARSEST))
        """Tells apart labels that differ only in their place, such as left and right."""
        self.of_pixels = nn.Conv2d(8 * channels, _WIDTH, 3, 1, 1)
        self.of_stages = nn.ModuleList(nn.Conv2d(width, _WIDTH, 1) for width in stages)
        self.blocks = nn.ModuleList(_block() for _ in range(1 + len(stages)))
        self.film = nn.Linear(channels + 1, len(self.blocks) * 2 * _WIDTH)
        """Lets color and contrast steer each block, so that unlike sites conflict less."""
        for tensor in self.film.parameters():
            nn.init.zeros_(tensor)
        self.out = nn.Conv2d(_WIDTH, 4 * (1 + mask_labels), 3, 1, 1)

    def forward(self, pixels: Tensor, stages: Sequence[Tensor], tone: Tensor) -> Tensor:
        """Returns the logits `(B, 1 + L, H, W)`.

        Args:
            pixels: the view as it is, and then standardized, `(B, 2 C, H, W)`.
            stages: the frozen network's maps of the view, the finest first.
            tone: the color and the contrast of the image, `(B, C + 1)`.
        """
        fine = functional.pixel_unshuffle(pixels, 2).contiguous(memory_format=torch.channels_last)
        skips = [narrow(maps) for narrow, maps in zip(self.of_stages, stages, strict=True)]
        skips.insert(0, functional.relu(self.of_pixels(fine)))
        maps, films = self.places[None], self.film(tone)[..., None, None].chunk(len(skips), 1)
        for block, skip, film in zip(self.blocks, reversed(skips), films, strict=True):
            scale, shift = film.chunk(2, 1)
            maps = block(skip + functional.interpolate(maps, skip.shape[2:]))
            maps = functional.relu(torch.addcmul(shift, maps, 1 + scale))
        return functional.pixel_shuffle(self.out(maps).float().contiguous(), 2)


def _block() -> nn.Module:
    convolution = nn.Conv2d(_WIDTH, _WIDTH, 3, 1, 1, bias=False)
    return nn.Sequential(convolution, nn.GroupNorm(_GROUPS, _WIDTH))


# --------------------------------------------------------------------------------------------------
# The heads, which judge the frozen network's feature maps.


def pointwise(maps: Tensor, weight: Tensor, bias: Tensor) -> Tensor:
    """Returns a 1 x 1 convolution, with the channels innermost. A matrix product is faster."""
    rows = maps.permute(0, 2, 3, 1).contiguous()
    return functional.linear(rows, weight.flatten(1), bias).permute(0, 3, 1, 2)


class _UnitConv(nn.Module):
    """A convolution with filters scaled to unit norm, to bound the discriminator's gradients."""

    def __init__(self, inputs: int, outputs: int, *, halves: bool) -> None:
        super().__init__()
        usual = nn.Conv2d(inputs, outputs, 4 if halves else 1)
        # Channels lie innermost, as in the maps; otherwise every call would copy the filters.
        self.weight = nn.Parameter(usual.weight.detach().permute(0, 2, 3, 1).contiguous())
        assert usual.bias is not None
        self.bias = usual.bias

    def filters(self) -> Tensor:
        return torch._weight_norm(self.weight, self.weight.new_ones(len(self.weight), 1, 1, 1))

    def forward(self, maps: Tensor) -> Tensor:
        if self.weight.shape[1] == 1:
            return pointwise(maps, self.filters(), self.bias)
        return functional.conv2d(maps, self.filters().permute(0, 3, 1, 2), self.bias, 2, 1)


class Head(nn.Module):
    """A discriminator head that outputs a real/fake logit for each patch of a feature map.

    It is conditioned on the embedding of the image's cluster by projection (Miyato and Koyama
    2018), which has `code` values. Its `inputs` maps are first narrowed to `widths[0]`, which makes
    the head much smaller.
    """

    def __init__(self, widths: Sequence[int], code: int, inputs: int) -> None:
        super().__init__()
        pairs = itertools.pairwise(widths)
        self.halvings = nn.ModuleList(_UnitConv(a, b, halves=True) for a, b in pairs)
        self.halvings.insert(0, _UnitConv(inputs, widths[0], halves=False))
        self.out = _UnitConv(widths[-1], 1, halves=False)
        self.group = nn.Linear(code, widths[-1], bias=False)
        nn.init.zeros_(self.group.weight)

    def forward(self, maps: Tensor, code: Tensor) -> Tensor:
        for halving in self.halvings:
            maps = functional.leaky_relu(halving(maps), 0.2)
        gain = 1 / math.sqrt(code.shape[1] * maps.shape[1])
        wanted = self.out.filters().flatten().add(self.group(code), alpha=gain)
        logits = (maps.flatten(2).mT * wanted[:, None]).sum(2) + self.out.bias
        return logits.float()
