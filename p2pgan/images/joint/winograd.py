"""Runs a frozen convolution on small maps as three matrix products.

On maps of 4 or 8 pixels, a CPU's convolution spends much of its time on rearranging the weights.
Here they are arranged once, in Winograd's form (Lavin and Gray 2016), which also needs less than
half of the multiplications.

Shape letters: B batch, I inputs, O outputs, H W map, P places of a map, T tiles, K products for a
tile.
"""

from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

SIDE_MAX: Final = 8
"""On larger maps, the transforms would cost more than they save."""

_POINTS: Final = (0.0, 1.0, -1.0, 0.5, -2.0)
"""Where Winograd's polynomials are evaluated, apart from infinity. These points round least."""


class SmallConvolution(nn.Module):
    """Computes what a padded `convolution` does on maps with an even `side`."""

    def __init__(self, convolution: nn.Conv2d, side: int) -> None:
        super().__init__()
        weight, stride = convolution.weight, convolution.stride[0]
        size, self._side = weight.shape[-1], side // stride
        of_maps, of_kernel, of_tile = _winograd(size, side // 2) if stride == 1 else _direct(size)
        padded = functional.pad(torch.eye(side).double(), (size // 2, size // 2))
        windows_PTK = padded.unfold(1, len(of_maps), stride * len(of_tile)) @ of_maps
        tiles_PTK = torch.eye(self._side).double().view(self._side, -1, len(of_tile)) @ of_tile
        self._spreading = _on_both_axes(windows_PTK).T.contiguous().to(weight)
        self._gathering = _on_both_axes(tiles_PTK).to(weight)
        kernels = torch.kron(of_kernel, of_kernel).to(weight)
        self._weight_KIO = torch.tensordot(kernels, weight.permute(2, 3, 1, 0).flatten(0, 1), 1)
        assert convolution.bias is not None
        self._bias_O = convolution.bias

    def forward(self, maps_BIHW: Tensor) -> Tensor:
        """Places lie outermost in the result's memory, so the next such layer copies nothing."""
        batch, (products, inputs, outputs) = len(maps_BIHW), self._weight_KIO.shape
        factors = self._spreading @ maps_BIHW.permute(2, 3, 0, 1).reshape(-1, batch * inputs)
        terms = torch.bmm(factors.view(products, -1, inputs), self._weight_KIO)
        sums = self._gathering @ terms.view(-1, batch * outputs)
        maps_BOHW = sums.view(self._side, self._side, batch, outputs).permute(2, 3, 0, 1)
        return maps_BOHW + self._bias_O.view(-1, 1, 1)


def _winograd(size: int, tile: int) -> tuple[Tensor, Tensor, Tensor]:
    """Returns the transforms of a window, of a kernel and of a tile of outputs, along one axis."""
    window = size + tile - 1
    points = torch.tensor(_POINTS[: window - 1]).double()

    def powers(count: int) -> Tensor:
        return torch.cat([points[:, None] ** torch.arange(count), torch.eye(count)[-1:]])

    return powers(window).inverse(), powers(size), powers(tile).T


def _direct(size: int) -> tuple[Tensor, Tensor, Tensor]:
    """Returns such transforms for the plain sum of products, which suits any stride."""
    identity = torch.eye(size).double()
    return identity, identity, identity.new_ones(1, size)


def _on_both_axes(line_PTK: Tensor) -> Tensor:
    """Returns the matrix `(P, K T)` that applies a transform down and across a map."""
    line_PKT = line_PTK.mT.contiguous()
    return torch.kron(line_PKT, line_PKT).flatten(1)
