"""Implements layers that are applied to N networks of the same shape at once.

A layer is immutable and holds no tensors: it declares which ones it needs and how to apply them.
Its tensors have a leading node axis, so one call serves every node of a cohort. Nodes never
interact here: row i of the output depends only on row i of the input.

Shape letters: N nodes, B batch, C O channels, H W image, F features, K kernel.
"""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, Protocol

import torch
from torch import Tensor
from torch.nn import functional

Role = Literal["weight", "bias", "scale", "running_mean", "running_var", "buffer", "integer"]
"""The role of a tensor. Only users' modules have `buffer` (any other untrained tensor) and
`integer`."""

BATCH_NORM_MOMENTUM = 0.1
"""Share of the newest batch in the running statistics (PyTorch's default)."""

BATCH_NORM_EPSILON = 1e-5
"""Added to variances (PyTorch's default)."""


def signature(kind: str, **values: object) -> str:
    """Returns the text by which digests know a layer. Checkpoints depend on each character."""
    listed = ", ".join(f"{name}={value}" for name, value in values.items())
    return f"{kind}({listed})"


def signature_of(layers: Sequence[Layer]) -> str:
    """Returns the signature of layers that follow each other."""
    return f"({', '.join(layer.signature for layer in layers)}{',' * (len(layers) == 1)})"


@dataclass(frozen=True)
class Slot:
    """Describes one parameter or buffer of a layer: its shape, role and initialization.

    `fan_in` and `fan_out` scale the random initial weights (Glorot and Bengio 2010; He et al.
    2015). Buffers are updated by the layer itself, not by the optimizer.
    """

    shape: tuple[int, ...]
    role: Role
    fan_in: int = 0
    fan_out: int = 0
    starts_at_zero: bool = field(default=False, repr=False)

    @property
    def signature(self) -> str:
        fans = {"fan_in": self.fan_in, "fan_out": self.fan_out}
        return signature("Slot", shape=self.shape, role=f"'{self.role}'", **fans)

    @property
    def size(self) -> int:
        return math.prod(self.shape)

    @property
    def is_buffer(self) -> bool:
        return self.role not in ("weight", "bias", "scale")


class Pullback(Protocol):
    """A function that backpropagates an output gradient to a layer's inputs and parameters."""

    def __call__(
        self, gradient: Tensor, *, inputs: bool, parameters: bool
    ) -> tuple[Tensor | None, Sequence[Tensor]]:
        """Computes the vector-Jacobian product.

        Args:
            gradient: the gradient of the outputs, `(N, B, ...)`; it may be overwritten.
            inputs: whether the gradient of the inputs is wanted.
            parameters: whether the gradients of the layer's parameters are wanted.
        Returns:
            The gradient of the inputs (or `None`), and those of the parameters (or none) in the
                order of `Layer.slots`. The latter are contiguous, per node, and summed over the
                batch.
        """


class Layer(ABC):
    """A layer that runs for N nodes at once, each with its own weights and inputs.

    `apply` defines what the layer computes, and autograd can differentiate it to any order.
    Training calls `vjp`, which computes the same and keeps what the gradient needs. Speed-critical
    layers implement it explicitly, and the others use autograd.
    """

    @property
    def signature(self) -> str:
        """What a digest says of a built-in layer. A network of modules has an outline instead."""
        raise NotImplementedError

    def slots(self) -> tuple[Slot, ...]:
        """Describes each parameter and buffer that `apply` takes, with its shape for one node."""
        return ()

    @abstractmethod
    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        """Returns the layer's output.

        Args:
            tensors: the parameters and buffers that `slots` describes, each of shape `(N,
                *slot.shape)`.
            x: inputs, shape `(N, B, ...)`.
            training: whether to use batch statistics and update the running ones.
        Returns:
            Outputs, shape `(N, B, ...)`.
        """

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        """Returns the output in training mode and a backward function, like `torch.func.vjp`.

        The arguments are those of `apply`. Only buffers are modified.
        """
        # Clone, because autograd rejects the inference-mode tensors that training uses.
        with torch.inference_mode(False), torch.enable_grad():
            x = x.clone().requires_grad_()
            copies = [tensor.clone() for tensor in tensors]
            trained = [
                copy.requires_grad_()
                for copy, slot in zip(copies, self.slots(), strict=True)
                if not slot.is_buffer
            ]
            y = self.apply(copies, x, training=True)
        for slot, tensor, copy in zip(self.slots(), tensors, copies, strict=True):
            if slot.is_buffer:
                tensor.copy_(copy)

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            wanted = [x] * inputs + trained * parameters
            if not wanted:
                return None, ()
            gradients = [g.contiguous() for g in torch.autograd.grad(y, wanted, gradient)]
            return gradients[0] if inputs else None, gradients[inputs:]

        return y.detach(), pullback

    def squared_lengths(self, tensors: Sequence[Tensor], x: Tensor, gradient: Tensor) -> Tensor:
        """Returns the squared norm of each sample's parameter gradient, for DP-SGD clipping.

        `tensors` and `x` are as for `apply`, and `gradient` is the gradient of the outputs. The
        result is `(nodes, batch)`. This default gives each sample its own copy of the weights,
        which works if samples do not affect each other. Speed-critical layers override it.
        """
        n, batch = x.shape[:2]
        copies = [tensor.repeat_interleave(batch, 0) for tensor in tensors]
        _, pullback = self.vjp(copies, x.flatten(0, 1).unsqueeze(1))
        alone = gradient.flatten(0, 1).unsqueeze(1).clone()
        _, parts = pullback(alone, inputs=False, parameters=True)
        squared = [part.flatten(1).square().sum(1) for part in parts]
        return torch.stack(squared).sum(0).view(n, batch)

    @property
    def couples_samples(self) -> bool:
        """Whether a sample's output depends on the other samples of its batch."""
        return False

    @property
    def is_random(self) -> bool:
        """Whether the layer draws random numbers, as dropout does."""
        return False


@dataclass(frozen=True)
class Linear(Layer):
    """Computes `y = x W + c` for each node. Weights are `(inputs, outputs)`, to suit `bmm`."""

    inputs: int
    outputs: int

    @property
    def signature(self) -> str:
        return signature("Linear", inputs=self.inputs, outputs=self.outputs)

    def slots(self) -> tuple[Slot, ...]:
        return (
            Slot((self.inputs, self.outputs), "weight", self.inputs, self.outputs),
            Slot((1, self.outputs), "bias"),
        )

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        weight_NIO, bias_N1O = tensors
        if self.outputs == 1:  # a batched product with one column is about ten times slower
            return (x * weight_NIO.mT).sum(-1, keepdim=True) + bias_N1O
        return torch.baddbmm(bias_N1O, x, weight_NIO)

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        weight_NIO = tensors[0]

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            gradient_x: Tensor | None = None
            gradients: tuple[Tensor, ...] = ()
            if inputs and self.outputs == 1:
                gradient_x = gradient * weight_NIO.mT
            elif inputs:
                gradient_x = torch.bmm(gradient, weight_NIO.mT)
            if parameters:
                gradient_NIO = (
                    torch.bmm(gradient.mT, x).view_as(weight_NIO)
                    if self.outputs == 1
                    else torch.bmm(x.mT, gradient)
                )
                gradients = (gradient_NIO, gradient.sum(1, keepdim=True))
            return gradient_x, gradients

        return self.apply(tensors, x, training=True), pullback

    def squared_lengths(self, tensors: Sequence[Tensor], x: Tensor, gradient: Tensor) -> Tensor:
        """Returns the squared norm of each sample's parameter gradient, for DP-SGD clipping.

        For input `x` and output gradient `g` it is `(‖x‖² + 1) ‖g‖²`, because the weight's gradient
        is `x gᵀ` and the bias's is `g` (Goodfellow 2015, section 2).
        """
        return (x.square().sum(-1) + 1) * gradient.square().sum(-1)


@dataclass(frozen=True)
class BatchNorm(Layer):
    """Batch normalization, with separate statistics for each node.

    The running mean and variance are averaged, sent and saved together with the weights, because
    one node's statistics would not fit averaged weights. The momentum is fixed, so no batch counter
    is kept.
    """

    channels: int

    @property
    def signature(self) -> str:
        return signature("BatchNorm", channels=self.channels)

    def slots(self) -> tuple[Slot, ...]:
        shape = (self.channels,)
        roles: tuple[Role, ...] = ("scale", "bias", "running_mean", "running_var")
        return tuple(Slot(shape, role) for role in roles)

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return self._normalise(tensors, x, training=training)[0]

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        scale_NC, _, mean_NC, var_NC = tensors
        y, mean, inverse_deviation = self._normalise(tensors, x, training=True)

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            channels = _nodes_to_channels(x)
            gradient_x, *gradients = torch.ops.aten.native_batch_norm_backward(
                _laid_out_as(channels, _nodes_to_channels(gradient.to(x.dtype))),
                channels,
                scale_NC.flatten(),
                mean_NC.flatten(),
                var_NC.flatten(),
                mean,
                inverse_deviation,
                True,
                BATCH_NORM_EPSILON,
                [inputs, parameters, parameters],
            )
            return (
                _channels_to_nodes(gradient_x, len(x)) if inputs else None,
                [gradient.view_as(scale_NC) for gradient in gradients] if parameters else (),
            )

        return y, pullback

    @property
    def couples_samples(self) -> bool:
        return True

    def _normalise(
        self, tensors: Sequence[Tensor], x: Tensor, *, training: bool
    ) -> tuple[Tensor, Tensor, Tensor]:
        """Returns the normalized outputs, and the batch's mean and 1/std per node and channel."""
        scale_NC, bias_NC, mean_NC, var_NC = tensors
        # The statistics may be rows of a larger matrix; the kernel wants them contiguous.
        running = [mean_NC.detach().flatten().clone(), var_NC.detach().flatten().clone()]
        y, mean, inverse_deviation = torch.native_batch_norm(
            _nodes_to_channels(x),
            scale_NC.flatten(),
            bias_NC.flatten(),
            running[0],
            running[1],
            training,
            BATCH_NORM_MOMENTUM,
            BATCH_NORM_EPSILON,
        )
        if training:
            with torch.no_grad():
                mean_NC.copy_(running[0].view_as(mean_NC))
                var_NC.copy_(running[1].view_as(var_NC))
        return _channels_to_nodes(y, len(x)), mean, inverse_deviation


@dataclass(frozen=True)
class Reshape(Layer):
    """Reshapes every sample to `shape`."""

    shape: tuple[int, ...]

    @property
    def signature(self) -> str:
        return signature("Reshape", shape=self.shape)

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return x.reshape(*x.shape[:2], *self.shape)

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            return _laid_out_as(x, gradient.reshape(x.shape)), ()

        return self.apply(tensors, x, training=True), pullback


@dataclass(frozen=True)
class MaxPool(Layer):
    """Applies 2 x 2 max pooling."""

    @property
    def signature(self) -> str:
        return signature("MaxPool")

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return torch.unflatten(functional.max_pool2d(x.flatten(0, 1), 2), 0, x.shape[:2])


@dataclass(frozen=True)
class Activation(Layer):
    """An elementwise activation, such as ReLU, whose derivative can be computed from its output."""

    name: str
    function: Callable[[Tensor], Tensor] = field(compare=False, repr=False)
    pull: Callable[[Tensor, Tensor], Tensor] = field(compare=False, repr=False)
    """`pull(gradient, output)` returns the input's gradient, overwriting `gradient`."""

    @property
    def signature(self) -> str:
        return signature("Activation", name=f"'{self.name}'")

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return self.function(x)

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        y = self.function(x)

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            return self.pull(gradient if gradient.dtype == y.dtype else gradient.to(y.dtype), y), ()

        return y, pullback


LEAKY_SLOPE = 0.2


def leaky_relu(slope: float = LEAKY_SLOPE) -> Activation:
    pull = torch.ops.aten.leaky_relu_backward.grad_input
    return Activation(
        "leaky-relu" if slope == LEAKY_SLOPE else f"leaky-relu:{slope:g}",
        lambda x: functional.leaky_relu(x, slope),
        lambda gradient, y: pull(gradient, y, slope, True, grad_input=gradient),
    )


def relu() -> Activation:
    pull = torch.ops.aten.threshold_backward.grad_input
    return Activation(
        "relu", functional.relu, lambda gradient, y: pull(gradient, y, 0, grad_input=gradient)
    )


def tanh() -> Activation:
    pull = torch.ops.aten.tanh_backward.grad_input
    return Activation(
        "tanh", torch.tanh, lambda gradient, y: pull(gradient, y, grad_input=gradient)
    )


@dataclass(frozen=True)
class MinibatchDiscrimination(Layer):
    """Appends each sample's closeness to the rest of its batch, which exposes mode collapse.

    Source: Salimans et al. 2016, section 3.2: `o(x_i)_b = Σ_j exp(-‖M_i,b - M_j,b‖₁)`. Unlike in
    the paper, the sum omits `j = i`, which only subtracts a constant 1.
    """

    inputs: int
    kernels: int
    dimensions: int

    @property
    def signature(self) -> str:
        return signature(
            "MinibatchDiscrimination",
            inputs=self.inputs,
            kernels=self.kernels,
            dimensions=self.dimensions,
        )

    def slots(self) -> tuple[Slot, ...]:
        outputs = self.kernels * self.dimensions
        return (Slot((self.inputs, outputs), "weight", self.inputs, outputs),)

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        (weight_NIO,) = tensors
        n, batch, _ = x.shape
        m = torch.bmm(x, weight_NIO).view(n, batch, self.kernels, self.dimensions)
        distance_NBBK = (m.unsqueeze(1) - m.unsqueeze(2)).abs().sum(-1)
        closeness_NBK = torch.exp(-distance_NBBK).sum(2) - 1.0  # without j = i
        return torch.cat([x, closeness_NBK], dim=-1)

    @property
    def couples_samples(self) -> bool:
        return True


def widened(tensor: Tensor) -> Tensor:
    """Converts bfloat16 to float32, as losses and optimizers need it. Other types stay."""
    return tensor.float() if tensor.dtype == torch.bfloat16 else tensor


def _laid_out_as(model: Tensor, values: Tensor) -> Tensor:
    """Returns `values` with the same strides as the tensor `model`; mixed layouts are slower."""
    if model.is_contiguous():
        return values.contiguous()
    return values if values.stride() == model.stride() else torch.empty_like(model).copy_(values)


def _nodes_to_channels(x: Tensor) -> Tensor:
    """Reshapes `(N, B, C, ...)` to `(B, N C, ...)`, the form that grouped kernels take."""
    return x.transpose(0, 1).flatten(1, 2)


def _channels_to_nodes(y: Tensor, n: int) -> Tensor:
    """Reshapes `(B, N C, ...)` back to `(N, B, C, ...)`."""
    return y.reshape(len(y), n, -1, *y.shape[2:]).transpose(0, 1)


@dataclass(frozen=True)
class Residual(Layer):
    """A residual block, `x + branch(x)`.

    The branch must have no buffers, and its first and last layers must have parameters. The last
    layer is initialized to 0, so that a new block is the identity and deep networks need no batch
    norm (Zhang et al. 2019, Fixup).
    """

    branch: tuple[Layer, ...]

    @property
    def signature(self) -> str:
        return signature("Residual", branch=signature_of(self.branch))

    def slots(self) -> tuple[Slot, ...]:
        *first, last = self.branch
        zeros = (replace(slot, starts_at_zero=True) for slot in last.slots())
        return (*(slot for layer in first for slot in layer.slots()), *zeros)

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        y = x
        for layer, own in dealt(self.branch, tensors):
            y = layer.apply(own, y, training=training)
        return y + x

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        y, tape = x, []
        for layer, own in dealt(self.branch, tensors):
            y, pullback = layer.vjp(own, y)
            tape.append(pullback)
        return y.add_(x), around(tape)


def dealt(
    layers: Sequence[Layer], tensors: Sequence[Tensor]
) -> Iterator[tuple[Layer, list[Tensor]]]:
    """Splits a flat list of parameters among `layers`, and yields each layer with its own.

    The layers must have no buffers.
    """
    rest = iter(tensors)
    for layer in layers:
        yield layer, [next(rest) for _ in layer.slots()]


def around(tape: Sequence[Pullback]) -> Pullback:
    """Builds the backward function of `x + branch(x)` from those of the branch's layers, `tape`."""

    def pullback(
        gradient: Tensor, *, inputs: bool, parameters: bool
    ) -> tuple[Tensor | None, Sequence[Tensor]]:
        inner, gradients = gradient, list[Tensor]()
        for step in reversed(tape):
            pulled, own = step(inner, inputs=True, parameters=parameters)
            assert pulled is not None
            inner, gradients = pulled, [*own, *gradients]
        return inner.add_(gradient) if inputs else None, gradients

    return pullback


# --------------------------------------------------------------------------------------------------
# The layer with which a classifier sees pixels in [0, 1].


@dataclass(frozen=True)
class UnitRange(Layer):
    """Maps pixels from [-1, 1], the range of all images in p2pgan, to [0, 1]."""

    @property
    def signature(self) -> str:
        return signature("_UnitRange")

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        return (x + 1) / 2

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            return gradient / 2, ()

        return self.apply(tensors, x, training=True), pullback
