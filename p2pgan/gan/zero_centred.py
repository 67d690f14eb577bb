"""Computes the gradients of the R1 and R2 penalties explicitly, for piecewise linear networks.

The penalty of an image is `‖g‖² / 2`, where `g` is the gradient of its logit with respect to the
image. The network is locally linear, so the penalty's gradient for a layer's weights is the usual
product of a backward and a forward signal: the logit's gradient, and `g` pushed forward through the
layers without biases. Both reuse the forward pass of the loss.

Shape letters: N nodes, B batch, O outputs.
"""

from collections.abc import Sequence

import torch
from torch import Tensor

from p2pgan.gan.convolutions import Conv
from p2pgan.gan.layers import Activation, Layer, Linear, Pullback, Reshape, Residual, around, dealt


def is_piecewise_linear(layers: Sequence[Layer]) -> bool:
    """Returns whether all layers are piecewise linear ones that `Trace` supports."""
    return all(
        isinstance(layer, Linear | Conv | Reshape)
        or (isinstance(layer, Activation) and "relu" in layer.name)
        or (isinstance(layer, Residual) and is_piecewise_linear(layer.branch))
        for layer in layers
    )


class Trace:
    """Runs a discriminator forward, and records what its R1/R2 gradient penalty needs.

    `y` is the output, and `tape` holds each layer's backward function.
    """

    def __init__(self, layers: Sequence[Layer], tensors: Sequence[Tensor], x: Tensor) -> None:
        self._layers = list(dealt(layers, tensors))
        self._branches: dict[int, Trace] = {}
        self._from_above: dict[int, Tensor] = {}
        self.tape: list[Pullback] = []
        for number, (layer, own) in enumerate(self._layers):
            if isinstance(layer, Residual):
                branch = self._branches[number] = Trace(layer.branch, own, x)
                x, pullback = branch.y.add_(x), around(branch.tape)
            else:
                x, pullback = layer.vjp(own, x)
            self.tape.append(pullback)
        self.y: Tensor = x

    def penalty(self, weight: float) -> tuple[list[Tensor], Tensor]:
        """Returns the R1/R2 penalty's gradient for each parameter, and its value for each node.

        The penalty is `weight / 2 * Σ ‖g‖²` over the batch, where `g` is the gradient of an image's
        logit with respect to the image.
        """
        first_NBO = torch.zeros_like(self.y)
        first_NBO[..., 0] = 1
        slope, gradients = self._down(first_NBO), list[Tensor]()
        self._up(weight * slope, gradients)
        return gradients, weight / 2 * slope.square().flatten(1).sum(1)

    def _down(self, gradient: Tensor) -> Tensor:
        for number in reversed(range(len(self.tape))):
            if number in self._branches:
                gradient = self._branches[number]._down(gradient).add_(gradient)
            else:
                self._from_above[number] = gradient
                gradient = self._pull(number, gradient)
        return gradient

    def _up(self, tangent: Tensor, gradients: list[Tensor]) -> Tensor:
        for number, (layer, own) in enumerate(self._layers):
            if number in self._branches:
                tangent = self._branches[number]._up(tangent, gradients).add_(tangent)
            elif own:
                no_bias = torch.zeros_like(own[1])
                tangent, pullback = layer.vjp([own[0], no_bias], tangent)
                _, own_gradients = pullback(
                    self._from_above.pop(number), inputs=False, parameters=True
                )
                gradients += [own_gradients[0], no_bias]
            elif isinstance(layer, Activation):  # its Jacobian is its own transpose
                tangent = self._pull(number, tangent)
            else:
                tangent = layer.apply(own, tangent, training=True)
        return tangent

    def _pull(self, number: int, gradient: Tensor) -> Tensor:
        pulled, _ = self.tape[number](gradient, inputs=True, parameters=False)
        assert pulled is not None
        return pulled
