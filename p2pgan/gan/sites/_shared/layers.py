"""The heads, which judge the frozen network's feature maps."""

import itertools
import math
from collections.abc import Sequence

import torch
from torch import Tensor, nn
from torch.nn import functional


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
