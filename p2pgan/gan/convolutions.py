"""Implements convolution layers for N networks of the same shape.

A convolution maps an image to its features, a transposed convolution ("deconvolution") features to
an image, and the gradient of either's inputs is the other. So both layers, forwards and backwards,
are three products: features, image, and the gradient of the weights.

Shape letters: N nodes, B batch, C image channels, F features, H W image, K kernel, O outputs.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.gan.layers import Layer, Pullback, Slot, signature

THIN = 4
"""The most channels for which an image is computed with our own matrix product.

oneDNN takes two to five times longer for such images, but is faster above eight channels.
"""


@dataclass(frozen=True)
class Conv(Layer):
    """Two-dimensional convolution; weights `(outputs, inputs, K, K)`."""

    inputs: int
    outputs: int
    kernel: int
    stride: int = 1
    padding: int = 0

    @property
    def signature(self) -> str:
        return signature(
            "Conv",
            inputs=self.inputs,
            outputs=self.outputs,
            kernel=self.kernel,
            stride=self.stride,
            padding=self.padding,
        )

    def slots(self) -> tuple[Slot, ...]:
        area = self.kernel * self.kernel
        shape = (self.outputs, self.inputs, self.kernel, self.kernel)
        return (
            Slot(shape, "weight", self.inputs * area, self.outputs * area),
            Slot((self.outputs,), "bias"),
        )

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        weight_NOCKK, bias_NO = tensors
        deconv = self._turned
        if deconv is not None:
            return deconv.apply((_turn(weight_NOCKK), bias_NO), x, training=training)
        return self._products.features(x, weight_NOCKK, bias_NO)

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        weight_NOCKK, bias_NO = tensors
        deconv = self._turned
        if deconv is not None:
            y, pullback = deconv.vjp((_turn(weight_NOCKK), bias_NO), x)
            return y, _turn_weight(pullback)

        def pull(gradient: Tensor) -> Tensor:
            return self._products.image(gradient, weight_NOCKK, x.shape[-2:])

        def pull_weight(gradient: Tensor) -> Tensor:
            return self._products.weight(x, gradient, weight_NOCKK)

        return self.apply(tensors, x, training=True), _pullback(pull, pull_weight)

    def squared_lengths(self, tensors: Sequence[Tensor], x: Tensor, gradient: Tensor) -> Tensor:
        """Returns the squared norm of each sample's parameter gradient, for DP-SGD clipping."""
        patches = functional.unfold(
            x.flatten(0, 1), self.kernel, padding=self.padding, stride=self.stride
        )
        features = gradient.flatten(0, 1).flatten(2)
        weights = torch.bmm(features, patches.mT).flatten(1)
        return (weights.square().sum(1) + features.sum(2).square().sum(1)).view(x.shape[:2])

    @property
    def _products(self) -> Products:
        return Products(self.stride, self.padding)

    @property
    def _turned(self) -> Deconv | None:
        """A faster transposed convolution with the same result, or `None` if there is none.

        It applies to stride-1 layers with few output channels, and takes the weights from `_turn`.
        """
        if self.stride > 1 or self.outputs > min(THIN, self.inputs) or self.padding >= self.kernel:
            return None
        return Deconv(self.inputs, self.outputs, self.kernel, 1, self.kernel - 1 - self.padding)


@dataclass(frozen=True)
class Deconv(Layer):
    """Transposed convolution ("deconvolution"); weights `(inputs, outputs, K, K)`."""

    inputs: int
    outputs: int
    kernel: int
    stride: int
    padding: int
    output_padding: int = 0

    @property
    def signature(self) -> str:
        return signature(
            "Deconv",
            inputs=self.inputs,
            outputs=self.outputs,
            kernel=self.kernel,
            stride=self.stride,
            padding=self.padding,
            output_padding=self.output_padding,
        )

    def slots(self) -> tuple[Slot, ...]:
        # An output pixel depends on kernel² / stride² pixels of each input channel, on average.
        area = self.kernel * self.kernel
        shape = (self.inputs, self.outputs, self.kernel, self.kernel)
        fan_in = max(1, self.inputs * area // (self.stride * self.stride))
        return (
            Slot(shape, "weight", fan_in, self.outputs * area),
            Slot((self.outputs,), "bias"),
        )

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        weight_NCOKK, bias_NO = tensors
        smallest = self.kernel - 2 * self.padding + self.output_padding
        size = [(side - 1) * self.stride + smallest for side in x.shape[-2:]]
        y = self._products.image(x, weight_NCOKK, size)
        # oneDNN could add the bias, but then takes up to a quarter longer.
        return y.add_(bias_NO[:, None, :, None, None])

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        weight_NCOKK = tensors[0]

        def pull(gradient: Tensor) -> Tensor:
            return self._products.features(gradient, weight_NCOKK)

        def pull_weight(gradient: Tensor) -> Tensor:
            return self._products.weight(gradient, x, weight_NCOKK)

        return self.apply(tensors, x, training=True), _pullback(pull, pull_weight)

    @property
    def _products(self) -> Products:
        return Products(self.stride, self.padding)


@dataclass(frozen=True)
class Products:
    """Computes a convolution, its transpose and its weight gradient, for N nodes at once.

    "Image" means the convolution's input `(N, B, C, H, W)`, and "features" its output `(N, B, F, h,
    w)`. Weights are `(N, F, C, K, K)`. Autograd can differentiate the methods `features` and
    `image` to any order.
    """

    stride: int
    padding: int

    def features(self, image: Tensor, weight: Tensor, *bias: Tensor) -> Tensor:
        """Convolves each node's images with its own weights, and adds its bias if one is given."""

        def convolve(
            image: Tensor, weight: Tensor, bias: Tensor | None = None, *, groups: int
        ) -> Tensor:
            return functional.conv2d(
                image, weight, bias, stride=self.stride, padding=self.padding, groups=groups
            )

        return _per_node(convolve, [image], [weight, *bias])

    def image(self, features: Tensor, weight: Tensor, size: Sequence[int]) -> Tensor:
        """Applies the transposed convolution, and returns an image of height and width `size`."""
        if weight.shape[2] <= THIN:
            return self._thin_image(features, weight, size)
        reach = weight.shape[-1] - 2 * self.padding - self.stride
        smallest = [side * self.stride + reach for side in features.shape[-2:]]
        missing = [side - least for side, least in zip(size, smallest, strict=True)]

        def transpose(features: Tensor, weight: Tensor, *, groups: int) -> Tensor:
            return functional.conv_transpose2d(
                *(features, weight, None, self.stride, self.padding, missing, groups)
            )

        return _per_node(transpose, [features], [weight])

    def weight(self, image: Tensor, features: Tensor, like: Tensor) -> Tensor:
        """Returns a convolution's weight gradient, given its input and its output's gradient.

        `image` is the input, `features` is the output's gradient, and `like` has the weight's
        shape.
        """

        def differentiate(image: Tensor, features: Tensor, like: Tensor, *, groups: int) -> Tensor:
            where = ([self.stride] * 2, [self.padding] * 2, [1, 1], False, [0, 0], groups)
            gradient: Tensor = torch.ops.aten.convolution_backward(
                features, image, like, None, *where, [False, True, False]
            )[1]
            return gradient

        if torch.is_autocast_enabled(image.device.type):  # autocast skips this operation
            image, features, like = (one.bfloat16() for one in (image, features, like))
        return _per_node(differentiate, [image, features], [like], to_weight=True).contiguous()

    def _thin_image(self, features: Tensor, weight: Tensor, size: Sequence[int]) -> Tensor:
        """Computes a transposed convolution by matmul and `fold`, faster for few channels."""
        patches = torch.matmul(weight.flatten(2).mT.unsqueeze(1), features.flatten(3))
        height, width = size
        image = functional.fold(
            patches.flatten(0, 1),
            (height, width),
            weight.shape[-1],
            padding=self.padding,
            stride=self.stride,
        )
        return image.view(*features.shape[:2], -1, height, width)


def _per_node(
    product: Callable[..., Tensor],
    images: Sequence[Tensor],
    weights: Sequence[Tensor],
    *,
    to_weight: bool = False,
) -> Tensor:
    """Runs the convolution function `product` for every node, each with its own weights.

    The result is shaped like a batch of images, or like the weights if `to_weight` is set. On the
    CPU it loops over nodes, because oneDNN's grouped convolutions can take four times longer. On a
    GPU it makes one grouped convolution with a group per node, to save call overhead (the gain was
    not measured).
    """
    n = len(images[0])
    if not _is_grouped(images[0].device):
        tensors = (*images, *weights)
        rows = [product(*(_channels_last(t[node]) for t in tensors), groups=1) for node in range(n)]
        if n == 1:
            return rows[0].unsqueeze(0)
        return torch.stack([row.movedim(1, -1) for row in rows]).movedim(-1, 2)
    channels = [image.transpose(0, 1).flatten(1, 2) for image in images]
    y = product(*channels, *(weight.flatten(0, 1) for weight in weights), groups=n)
    if to_weight:
        return y.reshape(weights[0].shape)
    return y.reshape(len(y), n, -1, *y.shape[2:]).transpose(0, 1)


def _channels_last(tensor: Tensor) -> Tensor:
    """Converts a 4-D tensor to channels-last, which PyTorch's CPU convolutions use without a copy.

    Elementwise layers keep the layout, so a network converts only once.
    """
    return tensor.to(memory_format=torch.channels_last) if tensor.dim() == 4 else tensor


def _is_grouped(device: torch.device) -> bool:
    return device.type != "cpu"


def _pullback(
    pull: Callable[[Tensor], Tensor], pull_weight: Callable[[Tensor], Tensor]
) -> Pullback:
    """Builds the backward function of a convolution layer with a weight and a bias.

    `pull` maps the output's gradient to the input's, and `pull_weight` maps it to the weight's.
    """

    def pullback(
        gradient: Tensor, *, inputs: bool, parameters: bool
    ) -> tuple[Tensor | None, Sequence[Tensor]]:
        return (
            pull(gradient) if inputs else None,
            (pull_weight(gradient), gradient.sum((1, 3, 4))) if parameters else (),
        )

    return pullback


def _turn(weight: Tensor) -> Tensor:
    """Converts convolution weights to those of the equivalent transposed convolution, or back.

    It rotates each kernel by 180 degrees, and swaps the input and output channels.
    """
    return weight.transpose(1, 2).flip(3, 4).contiguous()


def _turn_weight(pullback: Pullback) -> Pullback:
    """Adapts the backward function of a layer that ran with `_turn(weight)`.

    The new function returns the gradient for the original `weight`.
    """

    def turned(
        gradient: Tensor, *, inputs: bool, parameters: bool
    ) -> tuple[Tensor | None, Sequence[Tensor]]:
        gradient_x, gradients = pullback(gradient, inputs=inputs, parameters=parameters)
        return gradient_x, (_turn(gradients[0]), *gradients[1:]) if parameters else ()

    return turned
