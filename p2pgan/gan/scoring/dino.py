"""Features of DINOv2-small (Oquab et al. 2023), the scorer of a user's own images.

No discriminator uses this network, so a generator cannot overfit to it. To keep scoring cheap, it
sees small images and runs only its first blocks.

Shape letters: B batch, C H W image, T tokens, M width of a token, F features.
"""

from pathlib import Path
from typing import Final

import numpy as np
import torch
from safetensors.torch import load_file
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.scoring.resnet import HubFile, normalised

WEIGHTS: Final = HubFile(
    repository="facebook/dinov2-small",
    name="model.safetensors",
    revision="ed25f3a31f01632728cabb09d1542f84ab7b0056",
    sha256="ae1e99fcefd534ed978cdeb8326f08030c96e28b7a81ffcbc98a857c84d14be1",
)
"""The pinned weights file: 88 MB, under the Apache License 2.0."""

FEATURES: Final = 32
"""The number of features, small enough that a small site's test images fix their covariance."""

_WIDTH, _HEADS, _PATCH, _TRAINED_GRID = 384, 6, 14, 37
_BLOCKS, _GRID = 4, 5
_SCALE: Final = 1.0
"""The factor on the features, chosen to make distances easy to read."""


class DinoFeatures(nn.Module):
    """Extracts image features with the first transformer blocks of a pretrained DINOv2.

    The patch tokens are averaged, and randomly projected to `FEATURES` dimensions.
    """

    def __init__(self, path: Path, rng: np.random.Generator) -> None:
        super().__init__()
        used = ("embeddings.", *(f"encoder.layer.{block}." for block in range(_BLOCKS)))
        tensors = {name: t for name, t in load_file(path).items() if name.startswith(used)}
        trained = tensors.pop("embeddings.position_embeddings")
        grid = trained[:, 1:].mT.reshape(1, _WIDTH, _TRAINED_GRID, _TRAINED_GRID)
        tensors["positions"] = functional.interpolate(grid, _GRID, mode="bicubic")
        tensors["first"] = tensors["embeddings.cls_token"] + trained[:, :1]
        mixing_MF = rng.standard_normal((_WIDTH, FEATURES)) * _SCALE / FEATURES**0.5
        tensors["mixing"] = torch.from_numpy(mixing_MF).float()
        for name, tensor in tensors.items():
            self.register_buffer(name.replace(".", "/"), tensor)

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns dummy logits `[B, 1]`, all 0, and features `[B, F]`."""
        seen = functional.interpolate(images_BCHW, _GRID * _PATCH, mode="bilinear", antialias=True)
        patches = functional.conv2d(
            normalised(seen), *self._of("embeddings/patch_embeddings/projection"), stride=_PATCH
        )
        first = self.get_buffer("first").expand(len(seen), -1, -1)
        x_BTM = torch.cat([first, (patches + self.get_buffer("positions")).flatten(2).mT], 1)
        for block in range(_BLOCKS):
            x_BTM = self._block(x_BTM, f"encoder/layer/{block}")
        mean_BM = functional.layer_norm(x_BTM[:, 1:], [_WIDTH]).mean(1)
        return mean_BM.new_zeros(len(mean_BM), 1), mean_BM @ self.get_buffer("mixing")

    def _block(self, x_BTM: Tensor, name: str) -> Tensor:
        def linear(x: Tensor, part: str) -> Tensor:
            return functional.linear(x, *self._of(f"{name}/{part}"))

        def norm(x: Tensor, part: str) -> Tensor:
            return functional.layer_norm(x, [_WIDTH], *self._of(f"{name}/{part}"), 1e-6)

        normed, heads = norm(x_BTM, "norm1"), (*x_BTM.shape[:2], _HEADS, -1)
        query, key, value = (
            linear(normed, f"attention/attention/{part}").view(heads).transpose(1, 2)
            for part in ("query", "key", "value")
        )
        attended = functional.scaled_dot_product_attention(query, key, value)
        change = linear(attended.transpose(1, 2).flatten(2), "attention/output/dense")
        x_BTM = x_BTM + change * self.get_buffer(f"{name}/layer_scale1/lambda1")
        change = linear(functional.gelu(linear(norm(x_BTM, "norm2"), "mlp/fc1")), "mlp/fc2")
        return x_BTM + change * self.get_buffer(f"{name}/layer_scale2/lambda1")

    def _of(self, layer: str) -> tuple[Tensor, Tensor]:
        return self.get_buffer(f"{layer}/weight"), self.get_buffer(f"{layer}/bias")
