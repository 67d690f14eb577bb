"""DINOv2-small (Oquab et al. 2023), in which the second critic and the scorer `dinov2` see images.

Shape letters: B batch, C H W image, T tokens, M width of a token, F features.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.scoring.hub import HubFile
from p2pgan.gan.scoring.resnet import normalised

WEIGHTS: Final = HubFile(
    repository="facebook/dinov2-small",
    name="model.safetensors",
    revision="ed25f3a31f01632728cabb09d1542f84ab7b0056",
    sha256="ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
)
"""The pinned weights file: 88 MB, under the Apache License 2.0."""

FEATURES: Final = 32
"""The number of features, small enough that a small site's test images fix their covariance."""

WIDTH: Final = 384
PATCH: Final = 14

_HEADS, _TRAINED_GRID, _EPSILON = 6, 37, 1e-6
_SCORED_SIDE, _SCORED_BLOCK = 70, 3
"""To keep scoring cheap, the scorer sees small images and runs only the first blocks."""


class Dino(nn.Module):
    """The frozen network for images of one `side`, up to the last of the blocks in `taps`."""

    def __init__(self, path: Path, side: int, taps: Sequence[int]) -> None:
        super().__init__()
        tensors, self._taps = load_file(path), taps
        trained = tensors["embeddings.position_embeddings"]
        grid = trained[:, 1:].mT.reshape(1, WIDTH, _TRAINED_GRID, _TRAINED_GRID)
        places = functional.interpolate(grid, side // PATCH, mode="bicubic")
        self.places = nn.Buffer(places.flatten(2).mT.contiguous())
        self.first = nn.Buffer(tensors["embeddings.cls_token"] + trained[:, :1])
        weight, bias = _layer(tensors, "embeddings.patch_embeddings.projection")
        self.embedding = _Dense(weight.flatten(1), bias)
        self.blocks = nn.ModuleList(
            _TransformerBlock(tensors, block) for block in range(max(taps) + 1)
        )

    def forward(self, images_BCHW: Tensor) -> list[Tensor]:
        """Returns the normalized tokens `(B, T, M)` after each tap, with the class token first."""
        patches = functional.pixel_unshuffle(normalised(images_BCHW), PATCH).flatten(2).mT
        x_BTM = self.embedding(patches.to(self.first.dtype)) + self.places
        x_BTM = torch.cat([self.first.expand(len(x_BTM), -1, -1), x_BTM], 1)
        tokens = []
        for number, block in enumerate(self.blocks):
            x_BTM = block(x_BTM)
            if number in self._taps:
                tokens.append(functional.layer_norm(x_BTM.float(), [WIDTH]))
        return tokens


class _Dense(nn.Module):
    def __init__(self, weight: Tensor, bias: Tensor) -> None:
        super().__init__()
        self.weight, self.bias = nn.Buffer(weight.clone()), nn.Buffer(bias.clone())

    def forward(self, x_BTM: Tensor) -> Tensor:
        return functional.linear(x_BTM, self.weight, self.bias)


class _TransformerBlock(nn.Module):
    """A transformer block, with the weights of its norms and scales folded into its layers."""

    def __init__(self, tensors: Mapping[str, Tensor], number: int) -> None:
        super().__init__()
        block = f"encoder.layer.{number}"

        def after_norm(norm: str, *names: str) -> _Dense:
            gain, shift = _layer(tensors, f"{block}.{norm}")
            layers = [_layer(tensors, f"{block}.{name}") for name in names]
            weight, bias = map(torch.cat, zip(*layers, strict=True))
            return _Dense(weight * gain, bias + weight @ shift)

        def before_scale(name: str, scale: str) -> _Dense:
            weight, bias = _layer(tensors, f"{block}.{name}")
            gain = tensors[f"{block}.{scale}.lambda1"]
            return _Dense(weight * gain[:, None], bias * gain)

        parts = (f"attention.attention.{part}" for part in ("query", "key", "value"))
        self.heads = after_norm("norm1", *parts)
        self.attended = before_scale("attention.output.dense", "layer_scale1")
        self.wide = after_norm("norm2", "mlp.fc1")
        self.narrow = before_scale("mlp.fc2", "layer_scale2")

    def forward(self, x_BTM: Tensor) -> Tensor:
        heads = self.heads(functional.layer_norm(x_BTM, [WIDTH], eps=_EPSILON))
        query, key, value = heads.unflatten(2, (3, _HEADS, -1)).permute(2, 0, 3, 1, 4)
        # On a CPU, the gradient of PyTorch's fused attention is slow for so few tokens.
        attended = (query @ key.mT * query.shape[-1] ** -0.5).softmax(-1) @ value
        x_BTM = x_BTM + self.attended(attended.transpose(1, 2).flatten(2))
        hidden = functional.gelu(self.wide(functional.layer_norm(x_BTM, [WIDTH], eps=_EPSILON)))
        result: Tensor = x_BTM + self.narrow(hidden)
        return result


def _layer(tensors: Mapping[str, Tensor], name: str) -> tuple[Tensor, Tensor]:
    return tensors[f"{name}.weight"], tensors[f"{name}.bias"]


class DinoFeatures(nn.Module):
    """The scorer: the mean of the patch tokens, randomly projected to `FEATURES` dimensions."""

    def __init__(self, path: Path, rng: np.random.Generator) -> None:
        super().__init__()
        self.network = Dino(path, _SCORED_SIDE, [_SCORED_BLOCK])
        mixing_MF = rng.standard_normal((WIDTH, FEATURES)) / FEATURES**0.5
        self.mixing_MF = nn.Buffer(torch.from_numpy(mixing_MF).float())

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns dummy logits `[B, 1]`, all 0, and features `[B, F]`."""
        seen = functional.interpolate(images_BCHW, _SCORED_SIDE, mode="bilinear", antialias=True)
        (tokens_BTM,) = self.network(seen)
        mean_BM = tokens_BTM[:, 1:].mean(1)
        return mean_BM.new_zeros(len(mean_BM), 1), mean_BM @ self.mixing_MF
