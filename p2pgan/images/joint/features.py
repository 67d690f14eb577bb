"""Computes what a site model's discriminator sees: whitened features of the frozen network.

Shape letters: B batch, C H W image, M feature maps.
"""

import copy
import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.devices import resized
from p2pgan.gan.hardware import has_bfloat16
from p2pgan.gan.scoring import resnet
from p2pgan.pixels import to_float
from p2pgan.seeds import EVERYONE, stream

_SCALES: Final = (0.29, 0.39, 0.4)
"""The factors that scale the pretrained network's three stages to a mean square of about 1."""

_SHRINKAGE: Final = 0.05
"""The share of the mean variance that is added in every direction before whitening."""

_WHITENING_BATCHES, _WHITENING_BATCH = 12, 8
_ZOOM, _SHIFT = 0.4, 6

VIEW: Final = 64
"""The side in pixels of the discriminator's input, whatever the size of the images."""


def views_of(side: int) -> int:
    """Returns how many versions of an image with `side` pixels per side the discriminator sees.

    It always sees the whole image resized, and for a large image also a full-resolution crop.
    """
    return 1 if side <= 1.5 * VIEW else 2


def frozen_network(model: str, device: torch.device, precision: str = "") -> resnet.ResNetFeatures:
    """Loads the pretrained network for the named model, in bfloat16 if that is its `precision`."""
    weights = resnet.read_weights(resnet.fetched(resnet.WEIGHTS, model))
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
    features: Callable[[Sequence[Tensor]], list[Tensor]],
    images: np.ndarray,
    shard: np.ndarray,
    device: torch.device,
) -> list[tuple[Tensor, Tensor]]:
    """Returns the whitening of each of the `features`, from fixed views of a shard's images."""
    places = np.linspace(0, len(shard) - 1, _WHITENING_BATCHES * _WHITENING_BATCH, dtype=int)
    # Multiples of the golden ratio spread the zooms and crops evenly.
    uniforms = (torch.full((1, 1), 0.618034 * number % 1) for number in itertools.count())
    batches = []
    for part in np.split(shard[places], _WHITENING_BATCHES):
        real = torch.from_numpy(to_float(images[part])).to(device)
        views = augmented(torch.unflatten(real, 0, (2, -1)), uniforms)
        batches.append(features([view.flatten(0, 1) for view in views]))
    return [whitening(torch.cat(maps)) for maps in zip(*batches, strict=True)]


def augmented(images: Tensor, uniforms: Iterator[Tensor]) -> list[Tensor]:
    """Returns randomly zoomed and shifted views of some batches of images `(N, B, C, H, W)`.

    All batches get the same transformation. The first view shows most of the image, resized. Large
    images get a second view, a crop at full resolution. Without augmentation the generator finds
    patterns that fool the discriminator's frozen feature network without looking real.
    """
    views, side = [], images.shape[-1]
    for number in range(views_of(side)):
        zoom, down, across = (float(next(uniforms)[0, 0]) for _ in range(3))
        wanted, whole = side if number else int(VIEW * (1 + _ZOOM * zoom)), images.flatten(0, 1)
        if wanted != side:
            whole = resized(whole, wanted)
        padded = functional.pad(whole, [_SHIFT] * 4, mode="reflect")
        top, left = (int(share * (wanted + 2 * _SHIFT - VIEW + 1)) for share in (down, across))
        crop = padded[..., top : top + VIEW, left : left + VIEW]
        views.append(torch.unflatten(crop, 0, images.shape[:2]))
    return views


# --------------------------------------------------------------------------------------------------
# Runs a frozen convolution on small maps as three matrix products.
#
# On maps of 4 or 8 pixels, a CPU's convolution spends much of its time on rearranging the weights.
# Here they are arranged once, in Winograd's form (Lavin and Gray 2016), which also needs less than
# half of the multiplications.
#
# Shape letters: B batch, I inputs, O outputs, H W map, P places of a map, T tiles, K products for a
# tile.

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
