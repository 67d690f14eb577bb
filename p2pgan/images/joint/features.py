"""Computes what a site model's discriminator sees: whitened features of the frozen network.

Shape letters: B batch, C H W image, M feature maps.
"""

import copy
import itertools
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.gan.hardware import has_bfloat16
from p2pgan.gan.scoring import hub, resnet
from p2pgan.images.joint.views import VIEW, View, crops_of
from p2pgan.images.joint.winograd import SIDE_MAX, SmallConvolution
from p2pgan.pixels import to_float
from p2pgan.seeds import EVERYONE, stream

_SCALES: Final = (0.29, 0.39, 0.4)
"""The factors that scale the pretrained network's three stages to a mean square of about 1."""

_SHRINKAGE: Final = 0.05
"""The share of the mean variance that is added in every direction before whitening."""

_WHITENING_BATCHES, _WHITENING_BATCH = 12, 8


def frozen_network(model: str, device: torch.device, precision: str = "") -> resnet.ResNetFeatures:
    """Loads the pretrained network for the named model, in bfloat16 if that is its `precision`."""
    weights = resnet.read_weights(hub.fetched(resnet.WEIGHTS, model))
    network = resnet.ResNetFeatures(weights, stream(0, EVERYONE, "scorer"))
    network.requires_grad_(False).to(device)
    return network.bfloat16() if precision == "bfloat16" and has_bfloat16(device) else network


class _FirstConvolution(torch.autograd.Function):
    """The frozen network's first convolution, with a fast gradient for its few input channels."""

    @staticmethod
    def forward(context: Any, images: Tensor, weight: Tensor, bias: Tensor, back: Tensor) -> Tensor:
        context.back = back
        return functional.conv2d(images, weight, stride=2, padding=3).add_(bias)

    @staticmethod
    def backward(context: Any, gradient: Tensor) -> tuple[Tensor, None, None, None]:
        blocks = functional.conv2d(gradient, context.back.to(gradient.dtype), stride=2, padding=2)
        return functional.pixel_shuffle(blocks.contiguous(), 4), None, None, None


def _backward_kernels(weight: Tensor) -> Tensor:
    """Returns kernels that give the first convolution's gradient for blocks of 4 x 4 pixels."""
    # Each pixel of a block meets every second value of the 7 x 7 kernel.
    windows = functional.pad(weight, (3, 4, 3, 4)).unfold(2, 4, 2).unfold(3, 4, 2)
    kernels = windows.flip(2, 3).permute(1, 4, 5, 0, 2, 3).flatten(0, 2)
    return _channels_last(kernels)


def _for_views(network: resnet.ResNetFeatures) -> resnet.ResNetFeatures:
    """Returns a network with the same results on views, which is faster on a CPU."""
    weight = network.first.weight
    if weight.device.type != "cpu" or has_bfloat16(weight.device):
        return network  # Winograd's form would magnify the rounding of short numbers
    network, side = copy.deepcopy(network), VIEW // 4
    for block in network.blocks:
        inner = side // cast(nn.Conv2d, block.one).stride[0]
        for name, own in {"shortcut": side, "one": side, "two": inner}.items():
            if isinstance(layer := getattr(block, name), nn.Conv2d) and own <= SIDE_MAX:
                setattr(block, name, SmallConvolution(layer, own))
        side = inner
    return network


class Features:
    """Runs the frozen network on gray or color views, and lets gradients pass to the images."""

    def __init__(self, network: resnet.ResNetFeatures) -> None:
        # Normalizing an image and repeating its gray channel are linear, so the first convolution
        # absorbs both. Its bias then varies near the borders, where the padding is.
        self._network, weight = _for_views(network), network.first.weight
        zero = weight.new_zeros(1, 3, VIEW, VIEW)
        gains = (resnet.normalised(zero + 1) - resnet.normalised(zero))[..., :1, :1]
        bias = network.first(resnet.normalised(zero))
        self._firsts = {
            one.shape[1]: (_channels_last(one), bias, _backward_kernels(one))
            for one in ((weight * gains).sum(1, True), weight * gains)
        }

    def __call__(self, images_BCHW: Tensor) -> list[Tensor]:
        """Returns the feature maps after each stage."""
        inputs = _channels_last(images_BCHW), *self._firsts[images_BCHW.shape[1]]
        first = _FirstConvolution.apply(*inputs)
        stages = self._network.stages_after_first(first)
        return [maps * scale for maps, scale in zip(stages, _SCALES, strict=True)]


def _channels_last(maps: Tensor) -> Tensor:
    """Unlike `Tensor.contiguous`, this also marks the layout of a tensor with one channel."""
    return maps.clone(memory_format=torch.channels_last)


def whitening(real_BMHW: Tensor) -> tuple[Tensor, Tensor]:
    """Returns the weight and bias of a 1 x 1 convolution that whitens feature maps like these.

    Generated images differ from real ones mostly in directions of little variance, which a small
    discriminator would otherwise be slow to find. The ZCA form keeps each map near its own axis.
    """
    rows = real_BMHW.movedim(1, -1).flatten(0, 2).cpu().double()
    variances, axes = torch.linalg.eigh(rows.T.cov())
    matrix = axes * (variances + _SHRINKAGE * variances.mean() + 1e-4).rsqrt() @ axes.T
    return matrix[..., None, None].to(real_BMHW), (-matrix @ rows.mean(0)).to(real_BMHW)


def fitted_whitening(
    stages: Callable[[Sequence[Tensor]], list[Tensor]],
    images: np.ndarray,
    shard: np.ndarray,
    orientations: Sequence[int],
    device: torch.device,
) -> list[tuple[Tensor, Tensor]]:
    """Returns the whitening of each of the `stages`, from fixed views of a shard's images."""
    places = np.linspace(0, len(shard) - 1, _WHITENING_BATCHES * _WHITENING_BATCH, dtype=int)
    # Multiples of the golden ratio spread the zooms and crops evenly.
    uniforms = (0.618034 * number % 1 for number in itertools.count())
    side, batches = images.shape[-1], []
    for number, part in enumerate(np.split(shard[places], _WHITENING_BATCHES)):
        taken = [*itertools.islice(uniforms, 3 * crops_of(side))]
        view = View.of(side, taken, orientations[number % len(orientations)], device)
        real = torch.from_numpy(to_float(images[part])).to(device)
        batches.append(stages([view.oriented(crop) for crop in view.cropped(real)]))
    return [whitening(torch.cat(maps)) for maps in zip(*batches, strict=True)]
