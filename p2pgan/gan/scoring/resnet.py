"""Features of a small pretrained network, for data without a scorer of its own.

The network is a ResNet-18 (He et al. 2016) that timm trained on ImageNet-1k. Its last stage is
dropped, because it encodes the content of photographs and is worse at telling degraded images from
real ones. A fixed random projection reduces the 256 maps to 64 features. 500 images determine the
covariance of so few, whereas with all 256 the FID's sampling error hides real differences.

Shape letters: B batch, C channels, H height, W width, M maps, F features.
"""

from collections.abc import Mapping
from functools import cache
from pathlib import Path

import numpy as np
import torch
from safetensors import SafetensorError, safe_open
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.errors import CheckpointError
from p2pgan.gan.scoring.hub import HubFile

INSTEAD = "or set `score.scorer=random`, which needs no download"
"""The hint for a machine without the weights."""

WEIGHTS = HubFile(
    repository="timm/resnet18.a1_in1k",
    name="model.safetensors",
    revision="491b427b45c94c7fb0e78b5474cc919aff584bbf",
    sha256="80c49dee3da4822c009c5a7fe591e9223c5a2cfcf95a4067ca4dfb5a7b89c612",
)
"""The pinned weights file: 47 MB, under the Apache License 2.0."""

MAPS = (64, 128, 256)
"""Feature maps of each stage, which has two blocks."""

FEATURES = 64

SCALE = 1.5
"""The factor on the features, chosen to make distances easy to read."""

SIDE = 64
"""The minimum image side in pixels. Smaller images are upscaled, and larger ones are kept."""

_MEAN, _DEVIATION = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
"""ImageNet's channel means and standard deviations in [0, 1], which normalize the input."""

_EPSILON = 1e-5
"""The epsilon of the network's batch norm."""


class ResNetFeatures(nn.Module):
    """Extracts image features for FID with the first three stages of a pretrained ResNet-18.

    It predicts no classes, so the mode score (MS) is always 1.

    Args:
        tensors: the weights, by timm's names.
        rng: draws the random projection of the feature maps.
    """

    def __init__(self, tensors: Mapping[str, Tensor], rng: np.random.Generator) -> None:
        super().__init__()
        self.first = folded_convolution(tensors, "conv1", "bn1", stride=2)
        self.blocks = nn.Sequential(
            *(
                _ResidualBlock(
                    tensors, f"layer{stage}.{index}", stride=2 if stage > 1 > index else 1
                )
                for stage in range(1, len(MAPS) + 1)
                for index in range(2)
            )
        )
        mixing_MF = rng.standard_normal((MAPS[-1], FEATURES)) * SCALE / FEATURES**0.5
        self.mixing_MF = nn.Buffer(torch.from_numpy(mixing_MF.astype(np.float32)))

    def forward(self, images_BCHW: Tensor) -> tuple[Tensor, Tensor]:
        """Returns dummy logits `[B, 1]`, all 0, and features `[B, F]`."""
        features_BF = self.stages(images_BCHW)[-1].mean((2, 3)) @ self.mixing_MF
        return features_BF.new_zeros(len(features_BF), 1), features_BF

    def stages(self, images_BCHW: Tensor) -> list[Tensor]:
        """Returns the feature maps after each stage."""
        return self.stages_after_first(self.first(self._scaled(images_BCHW)))

    def stages_after_first(self, maps: Tensor) -> list[Tensor]:
        outputs = [functional.max_pool2d(maps, 3, stride=2, padding=1).relu()]
        for block in self.blocks:
            outputs.append(block(outputs[-1]))
        return outputs[2::2]

    def _scaled(self, images_BCHW: Tensor) -> Tensor:
        """Upscales images to at least `SIDE` pixels, and applies ImageNet's RGB normalization."""
        height, width = images_BCHW.shape[2:]
        factor = SIDE / min(height, width)
        if factor > 1:
            size = (round(factor * height), round(factor * width))
            images_BCHW = functional.interpolate(images_BCHW, size, mode="bilinear")
        return normalised(images_BCHW)


def normalised(images_BCHW: Tensor) -> Tensor:
    """Converts gray or color images in [-1, 1] to the input that ImageNet networks expect."""
    mean, deviation = _colours(images_BCHW.device, images_BCHW.dtype)
    scaled: Tensor = ((images_BCHW + 1) / 2 - mean) / deviation
    return scaled.contiguous(memory_format=torch.channels_last)


@cache
def _colours(device: torch.device, dtype: torch.dtype) -> Tensor:
    with torch.inference_mode(False):
        return torch.tensor([_MEAN, _DEVIATION], dtype=dtype, device=device)[..., None, None]


class _ResidualBlock(nn.Module):
    """A residual block of two convolutions and a shortcut."""

    def __init__(self, tensors: Mapping[str, Tensor], name: str, stride: int) -> None:
        super().__init__()
        self.one = folded_convolution(tensors, f"{name}.conv1", f"{name}.bn1", stride=stride)
        self.two = folded_convolution(tensors, f"{name}.conv2", f"{name}.bn2")
        shortcut = f"{name}.downsample"
        self.shortcut = (
            folded_convolution(tensors, f"{shortcut}.0", f"{shortcut}.1", stride=stride)
            if f"{shortcut}.0.weight" in tensors
            else nn.Identity()
        )

    def forward(self, maps: Tensor) -> Tensor:
        inner = self.two(self.one(maps).relu_())
        return functional.relu(inner.add_(self.shortcut(maps)), inplace=True)


def folded_convolution(
    tensors: Mapping[str, Tensor], name: str, norm: str, stride: int = 1, groups: int = 1
) -> nn.Conv2d:
    """Builds a convolution with the following batch norm folded into its weight and bias."""
    scale = tensors[f"{norm}.weight"] / (tensors[f"{norm}.running_var"] + _EPSILON).sqrt()
    bias = tensors[f"{norm}.bias"] - tensors[f"{norm}.running_mean"] * scale
    weight = tensors[f"{name}.weight"] * scale.view(-1, 1, 1, 1)
    weight = weight.contiguous(memory_format=torch.channels_last)
    outputs, inputs, side, _ = weight.shape
    folded = nn.Conv2d(groups * inputs, outputs, side, stride, side // 2, groups=groups)
    folded.weight, folded.bias = nn.Parameter(weight), nn.Parameter(bias)
    return folded


def read_weights(path: Path) -> dict[str, Tensor]:
    """Reads a ResNet-18 safetensors file, without the unused last stage and classifier head.

    Raises:
        CheckpointError: if the file is not a valid safetensors file.
    """
    try:
        with safe_open(path, "pt") as opened:
            names = [name for name in opened.keys() if not name.startswith(("layer4", "fc"))]  # noqa: SIM118
            return {name: opened.get_tensor(name) for name in names}
    except (OSError, SafetensorError) as error:
        raise CheckpointError(
            message=f"cannot read the pretrained weights: `{error}`", at=str(path)
        ) from None
