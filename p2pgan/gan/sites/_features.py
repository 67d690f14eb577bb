"""Computes what a site model's discriminator sees: whitened features of the frozen network.

Shape letters: B batch, C H W image, M feature maps.
"""

from typing import Any, Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.convolutions import Products
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites.networks import VIEW

_SCALES: Final = (0.29, 0.39, 0.4)
"""The factors that scale the pretrained network's three stages to a mean square of about 1."""

_SHRINKAGE: Final = 0.05
"""The share of the mean variance that is added in every direction before whitening."""


class _FirstConvolution(torch.autograd.Function):
    """The frozen network's first convolution, with a fast gradient for its few input channels."""

    @staticmethod
    def forward(context: Any, images: Tensor, weight: Tensor) -> Tensor:
        maps = functional.conv2d(images, weight, stride=2, padding=3)
        context.weight, context.size = weight.to(maps.dtype), images.shape[2:]
        return maps

    @staticmethod
    def backward(context: Any, gradient: Tensor) -> tuple[Tensor, None]:
        return Products(2, 3).image(gradient[None], context.weight[None], context.size)[0], None


class Features:
    """Runs the frozen network on gray or color views, and lets gradients pass to the images."""

    def __init__(self, network: resnet.ResNetFeatures) -> None:
        # Normalizing an image and repeating its gray channel are linear, so the first convolution
        # absorbs both. Its bias then varies near the borders, where the padding is.
        self._network, weight = network, network.first.weight
        zero = weight.new_zeros(1, 3, VIEW, VIEW)
        gains = (resnet.normalised(zero + 1) - resnet.normalised(zero))[..., :1, :1]
        self._weights = {1: (weight * gains).sum(1, True), 3: weight * gains}
        self._bias: Tensor = network.first(resnet.normalised(zero))

    def __call__(self, images_BCHW: Tensor) -> list[Tensor]:
        """Returns the feature maps after each stage."""
        images_BCHW = images_BCHW.clone(memory_format=torch.channels_last)
        weight = self._weights[images_BCHW.shape[1]]
        maps = _FirstConvolution.apply(images_BCHW, weight)  # type: ignore[no-untyped-call]
        maps = (maps + self._bias).contiguous(memory_format=torch.channels_last)
        stages = self._network._stages_after_first(maps)
        return [maps * scale for maps, scale in zip(stages, _SCALES, strict=True)]


def whitening(real_BMHW: Tensor) -> tuple[Tensor, Tensor]:
    """Returns the weight and bias of a 1 x 1 convolution that whitens feature maps like these.

    Generated images differ from real ones mostly in directions of little variance, which a small
    discriminator would otherwise be slow to find. The ZCA form keeps each map near its own axis.
    """
    rows = real_BMHW.movedim(1, -1).flatten(0, 2).cpu().double()
    variances, axes = torch.linalg.eigh(rows.T.cov())
    matrix = axes * (variances + _SHRINKAGE * variances.mean() + 1e-4).rsqrt() @ axes.T
    return matrix[..., None, None].to(real_BMHW), (-matrix @ rows.mean(0)).to(real_BMHW)
