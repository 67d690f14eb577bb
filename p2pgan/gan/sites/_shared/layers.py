"""What the site models' networks share: the discriminator's heads, and a decoder's start."""

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Final

import torch
from torch import Tensor, nn
from torch.nn import functional

_WIDTH: Final = 48

STAGE_HEADS: Final = ((64, _WIDTH, _WIDTH), (128, _WIDTH), (256, _WIDTH))
"""The widths of the head on each stage of the frozen network."""


class _UnitConv(nn.Module):
    """A convolution with filters scaled to unit norm, to bound the discriminator's gradients."""

    def __init__(self, inputs: int, outputs: int, *, halves: bool) -> None:
        super().__init__()
        kernel, self.steps = (4, (2, 1)) if halves else (1, (1, 0))
        usual = nn.Conv2d(inputs, outputs, kernel)
        # Channels lie innermost, as in the maps; otherwise every call would copy the filters.
        self.weight = nn.Parameter(usual.weight.detach().permute(0, 2, 3, 1).contiguous())
        self.bias = usual.bias

    def forward(self, maps: Tensor) -> Tensor:
        weight = self.weight * (self.weight * self.weight).sum((1, 2, 3), keepdim=True).rsqrt()
        return functional.conv2d(maps, weight.permute(0, 3, 1, 2), self.bias, *self.steps)


class Head(nn.Module):
    """A discriminator head that outputs a real/fake logit for each patch of a feature map.

    It is conditioned on the embedding of the image's cluster by projection (Miyato and Koyama
    2018), which has `code` values. If `inputs` is not 0, so many maps are first narrowed to
    `widths[0]`, which makes the head much smaller.
    """

    def __init__(self, widths: Sequence[int], code: int, inputs: int = 0) -> None:
        super().__init__()
        pairs = itertools.pairwise(widths)
        self.halvings = nn.ModuleList(_UnitConv(a, b, halves=True) for a, b in pairs)
        if inputs:
            self.halvings.insert(0, _UnitConv(inputs, widths[0], halves=False))
        self.out = _UnitConv(widths[-1], 1, halves=False)
        self.group = nn.Linear(code, widths[-1], bias=False)
        nn.init.zeros_(self.group.weight)

    def forward(self, maps: Tensor, code: Tensor) -> Tensor:
        for halving in self.halvings:
            maps = functional.leaky_relu(halving(maps), 0.2)
        wanted = self.group(code)[..., None, None] / math.sqrt(code.shape[1] * maps.shape[1])
        logits: Tensor = self.out(maps) + (maps * wanted).sum(1, keepdim=True)
        return logits.flatten(1).float()


@torch.no_grad()
def start_smoothly(weights: Mapping[str, Tensor], stages: int, channels: int) -> None:
    """Initializes a decoder's convolutions to upsample smoothly, which avoids checkerboards."""
    last, line = stages - 1, torch.tensor([1.0, 3.0, 3.0, 1.0])
    for stage in range(last):
        up = weights[f"up{stage}"]
        inputs, _, _, outputs = up.shape
        mixing = torch.empty(inputs, 1, 1, outputs).normal_(std=0.5 / math.sqrt(inputs))
        up.uniform_(-0.3, 0.3).div_(math.sqrt(16 * outputs))
        up.add_(mixing * torch.outer(line, line)[..., None] / 16)
    out = weights[f"out{last}"]
    filters = torch.empty(channels, *out.shape[1:]).uniform_(-0.5, 0.5) / math.sqrt(out[0].numel())
    out.copy_(filters.repeat_interleave(4, 0))
