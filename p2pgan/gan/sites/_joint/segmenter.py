"""The part of a discriminator that tells which mask fits an image.

As in OASIS (Sushko et al. 2021), it judges masks by segmenting the image itself. It is the decoder
of a U-Net, whose encoder is the frozen network that the other heads use anyway.

Shape letters: B batch, C H W view, L mask labels.
"""

from collections.abc import Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.sites._shared.features import VIEW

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
