"""Zooms, shifts and turns a batch of images for the frozen network.

Without that augmentation, the generator finds patterns that fool the network without looking real.
Every random choice is a tensor, so that a GPU can replay the same kernels for any view.

Shape letters: B batch, C H W image, N crops, V pixels along a crop's side.
"""

from collections.abc import Sequence
from functools import cache
from typing import Final, NamedTuple

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.devices import to_device

VIEW: Final = 64
"""The side in pixels of the discriminator's input, whatever the size of the images."""

CENTERED: Final = (0.0, 0.5, 0.5) * 2
"""The uniform numbers of a view without zoom or shift."""

_ZOOM, _SHIFT = 0.4, 6


def crops_of(side: int) -> int:
    """Returns how many versions of an image with `side` pixels per side the discriminator sees.

    It always sees the whole image resized, and for a large image also a full-resolution crop.
    """
    return 1 if side <= 1.5 * VIEW else 2


class View(NamedTuple):
    """How all images of a batch are shown."""

    crops_N2VH: Tensor
    """For each crop, the matrices that resample an image down and across."""
    flips_3: Tensor
    """Whether the rows are reversed, the columns are reversed, and both are then exchanged."""

    @classmethod
    def of(
        cls, side: int, uniforms: Sequence[float], orientation: int, device: torch.device
    ) -> View:
        """Takes a zoom and two shifts in [0, 1) for each crop, and a symmetry of the square.

        The `orientation` counts quarter turns, and from 4 on, those of the mirror image.
        """
        crops = []
        for number in range(crops_of(side)):
            zoom, *shifts = uniforms[3 * number : 3 * number + 3]
            whole = _resampling(side, side if number else int(VIEW * (1 + _ZOOM * zoom)))
            starts = [int(share * (len(whole) - VIEW + 1)) for share in shifts]
            crops.append(torch.stack([whole[start : start + VIEW] for start in starts]))
        is_mirrored, turns = divmod(orientation, 4)
        flips = [turns in (2, 3), bool(is_mirrored) != (turns in (1, 2)), turns % 2 == 1]
        return cls(to_device(torch.stack(crops), device), to_device(torch.tensor(flips), device))

    def cropped(self, images_BCHW: Tensor) -> list[Tensor]:
        """Returns each zoomed and shifted crop, upright."""
        with torch.autocast(images_BCHW.device.type, enabled=False):
            crops_N2VH = self.crops_N2VH.to(images_BCHW.dtype)
            return [down @ images_BCHW @ across.T for down, across in crops_N2VH]

    def oriented(self, maps_BCHW: Tensor) -> Tensor:
        """Returns upright maps in the view's orientation."""
        rows, columns, is_transposed = self.flips_3
        maps_BCHW = torch.where(rows, maps_BCHW.flip(2), maps_BCHW)
        maps_BCHW = torch.where(columns, maps_BCHW.flip(3), maps_BCHW)
        return torch.where(is_transposed, maps_BCHW.mT, maps_BCHW)

    def upright(self, maps_BCHW: Tensor) -> Tensor:
        """Undoes `oriented`."""
        rows, columns, is_transposed = self.flips_3
        maps_BCHW = torch.where(~is_transposed, maps_BCHW, maps_BCHW.mT)
        maps_BCHW = torch.where(columns, maps_BCHW.flip(3), maps_BCHW)
        return torch.where(rows, maps_BCHW.flip(2), maps_BCHW)


@cache
def _resampling(side: int, wanted: int) -> Tensor:
    """Returns the matrix that resizes a line of pixels, and adds mirrored margins to shift into."""
    with torch.inference_mode(False):
        identity = torch.eye(side)[None, None]
        size = side, wanted
        resizing = functional.interpolate(identity, size, mode="bilinear", antialias=wanted < side)
        return functional.pad(resizing[0], [_SHIFT] * 2, mode="reflect")[0].T
