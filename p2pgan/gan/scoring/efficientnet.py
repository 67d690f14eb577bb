"""Features of EfficientNet-B0 (Tan and Le 2019), the usual scorer of a user's own images.

Training never sees this network, so a generator cannot learn to please it. Its last features rank
generators much as far larger networks do, and earlier ones do not.

Shape letters: B batch, C H W image, M maps, F features.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.scoring.hub import HubFile
from p2pgan.gan.scoring.resnet import folded_convolution, normalised

WEIGHTS: Final = HubFile(
    repository="timm/efficientnet_b0.ra_in1k",
    name="model.safetensors",
    revision="1b5383e5f79cc0f7fc067e372f8f26a5fa73f26a",
    sha256="d569899762ea9b1384ee07f4af64805cf8caa1c55f9253ebb1080dc40e87a2cd",
)
"""The pinned weights file: 21 MB, under the Apache License 2.0."""

FEATURES: Final = 32
"""The number of features, small enough that a small site's test images fix their covariance."""

SIDE: Final = 96
"""The side in pixels at which the network sees an image of any size."""

_STAGES: Final = ((1, 1), (2, 2), (2, 2), (3, 2), (3, 1), (4, 2), (1, 1))
"""The number of blocks in each stage, and the stride of its first."""


class EfficientNetFeatures(nn.Module):
    """The means of the network's last maps, randomly projected to `FEATURES` dimensions."""

    def __init__(self, path: Path, rng: np.random.Generator) -> None:
        super().__init__()
        tensors = load_file(path)
        blocks = [
            _Block(tensors, f"blocks.{stage}.{index}", 1 if index else stride)
            for stage, (count, stride) in enumerate(_STAGES)
            for index in range(count)
        ]
        first = folded_convolution(tensors, "conv_stem", "bn1", stride=2)
        last = folded_convolution(tensors, "conv_head", "bn2")
        self.layers = nn.Sequential(first, nn.SiLU(True), *blocks, last, nn.SiLU(True))
        mixing_MF = rng.standard_normal((last.out_channels, FEATURES)) / FEATURES**0.5
        self.mixing_MF = nn.Buffer(torch.from_numpy(mixing_MF).float())

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns dummy logits `[B, 1]`, all 0, and features `[B, F]`."""
        seen = functional.interpolate(images_BCHW, SIDE, mode="bilinear", antialias=True)
        mean_BM = self.layers(normalised(seen)).mean((2, 3))
        return mean_BM.new_zeros(len(mean_BM), 1), mean_BM @ self.mixing_MF


class _Block(nn.Module):
    """Widens the maps, filters each on its own, weighs them by their means, and narrows them."""

    def __init__(self, tensors: Mapping[str, Tensor], name: str, stride: int) -> None:
        super().__init__()
        widens = f"{name}.conv_pwl.weight" in tensors  # all blocks but the first do
        parts = ("conv_pw", "conv_dw", "conv_pwl") if widens else ("conv_dw", "conv_pw")
        maps = len(tensors[f"{name}.conv_dw.weight"])
        *inner, self.narrow = (
            folded_convolution(
                tensors,
                f"{name}.{part}",
                f"{name}.bn{number}",
                **({"stride": stride, "groups": maps} if part == "conv_dw" else {}),
            )
            for number, part in enumerate(parts, 1)
        )
        self.inner = nn.Sequential(*(layer for one in inner for layer in (one, nn.SiLU(True))))
        squeeze, excite = (_dense(tensors, f"{name}.se.conv_{one}") for one in ("reduce", "expand"))
        self.gate = nn.Sequential(squeeze, nn.SiLU(), excite, nn.Sigmoid())

    def forward(self, maps: Tensor) -> Tensor:
        inner = self.inner(maps)
        result: Tensor = self.narrow(inner.mul_(self.gate(inner.mean((2, 3)))[..., None, None]))
        return result.add_(maps) if result.shape == maps.shape else result


def _dense(tensors: Mapping[str, Tensor], name: str) -> nn.Linear:
    weight, bias = tensors[f"{name}.weight"].flatten(1), tensors[f"{name}.bias"]
    layer = nn.Linear(weight.shape[1], len(weight), device="meta")
    layer.weight, layer.bias = nn.Parameter(weight.clone()), nn.Parameter(bias.clone())
    return layer
