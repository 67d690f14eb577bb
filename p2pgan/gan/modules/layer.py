"""Wraps any PyTorch module as one layer of N nodes.

The module is a template: `functional_call` runs it with a node's tensors, `vmap` does so for all
nodes at once where possible, and autograd gives the gradients.

Shape letters: N nodes, B batch.
"""

import dis
import hashlib
import inspect
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.func import functional_call
from torch.nn import functional
from torch.overrides import TorchFunctionMode

from p2pgan.errors import ConfigError
from p2pgan.gan.layers import Layer, Linear, Pullback, Reshape, Slot, leaky_relu, relu, tanh
from p2pgan.gan.model import Init, Network
from p2pgan.gan.modules.state import (
    EXCLUSIVE,
    Entry,
    copied,
    entries_of,
    renewed,
    seeded,
    tensors_of,
    values_of,
)
from p2pgan.user_code import blamed

# Converts a user's multilayer perceptron to a chain of built-in layers.
#
# Built-in layers have explicit gradients. For a small network that is three times as fast as `vmap`
# and autograd, whose time goes into call overhead.

RESHAPES: Final = frozenset({"view", "reshape", "flatten", "unflatten", "squeeze", "unsqueeze"})
SIZES: Final = frozenset({"size", "dim", "__len__", "__get__"})


@dataclass(frozen=True)
class Chain:
    """A sequence of built-in layers that computes the same function as a user's module."""

    links: tuple[tuple[Layer, tuple[int, ...]], ...]
    """Each layer, with the indices of its weight and bias among the module's tensors, if any."""

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        """Returns the output and a function that backpropagates through all the layers."""
        tape = []
        for layer, places in self.links:
            own = (tensors[places[0]], tensors[places[1]][:, None]) if places else ()
            x, pull = layer.vjp(own, x)
            tape.append((pull, places))
        first = next(number for number, (_, places) in enumerate(tape) if places)

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            gradients: dict[int, Tensor] = {}
            pulled: Tensor | None = gradient
            for number, (pull, places) in reversed([*enumerate(tape)]):
                if pulled is not None:
                    pulled, own = pull(
                        pulled, inputs=inputs or number > first, parameters=parameters
                    )
                    gradients.update(zip(places, own, strict=parameters))
            return pulled, [gradients[place].view_as(tensors[place]) for place in sorted(gradients)]

        return x, pullback


def chain_of(adapter: nn.Module, x: Tensor) -> Chain | None:
    """Converts a user's wrapped module to equivalent, faster built-in layers by tracing it on `x`.

    Returns `None` unless the module is a plain MLP.
    """
    entries = entries_of(adapter)
    _, *parts = adapter.modules()
    if any(entry.slot.is_buffer for entry in entries) or not all(map(_is_straight, parts)):
        return None
    tried, x = copied(adapter), x.clone().requires_grad_().clone()
    with _Links(tensors_of(tried, entries), x) as seen:
        y = tried(x)
    used = sorted(place for _, places in seen.links for place in places)
    return Chain(tuple(seen.links)) if y is seen.last and used == [*range(len(entries))] else None


def _is_straight(part: nn.Module) -> bool:
    """Returns whether a module always runs the same operations, so that tracing it once is safe.

    That holds if it has no hooks, and a user's `forward` does not branch, store anything or call
    custom functions.
    """
    if any(hooks for name, hooks in vars(part).items() if name.endswith("_hooks")):
        return False
    forward = inspect.getattr_static(part, "forward")
    if not inspect.isfunction(forward):
        return False
    if forward.__module__.startswith("torch.nn."):
        return True
    steps = [step.opname for step in dis.get_instructions(forward)]
    named = [
        inspect.getattr_static(part, name, forward.__globals__.get(name))
        for name in forward.__code__.co_names
    ]
    return not (
        forward.__closure__
        or any("_IF_" in step or step in ("STORE_ATTR", "STORE_GLOBAL") for step in steps)
        or any(callable(value) or _is_foreign_module(value) for value in named)
    )


def _is_foreign_module(value: object) -> bool:
    return inspect.ismodule(value) and value not in (torch, nn, functional)


class _Links(TorchFunctionMode):
    """A context that translates the PyTorch calls applied to `x` into built-in layers.

    It gives up, setting `last` to `None`, at a call that has no built-in equivalent or whose input
    is not the previous call's output.
    """

    def __init__(self, tensors: Sequence[Tensor], x: Tensor) -> None:
        super().__init__()
        self._places = {id(tensor): place for place, tensor in enumerate(tensors)}
        self.links: list[tuple[Layer, tuple[int, ...]]] = []
        self.last: Tensor | None = x
        """The output of the last traced layer; `None` once an unsupported call was seen."""

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        y, name = func(*args, **(kwargs or {})), getattr(func, "__name__", "")
        if name in SIZES and not isinstance(y, Tensor):
            return y
        follows = isinstance(y, Tensor) and y.requires_grad and args and args[0] is self.last
        places = tuple(self._places[id(arg)] for arg in args if id(arg) in self._places)
        layer = _layer(name, args[0], y, kwargs or {}) if follows else None
        if layer is not None and len(places) == len(layer.slots()):
            self.links.append((layer, places))
            self.last = y
        else:
            self.last = None
        return y


def _layer(name: str, x: Tensor, y: Tensor, named: Mapping[str, Any]) -> Layer | None:
    if name == "linear" and x.dim() == y.dim() == 2:
        return Linear(x.shape[1], y.shape[1])
    if name in RESHAPES and y.shape[:1] == x.shape[:1]:
        return Reshape(tuple(y.shape[1:]))
    if name == "leaky_relu" and named.get("negative_slope", 0) > 0:
        return leaky_relu(named["negative_slope"])
    return {"relu": relu(), "tanh": tanh()}.get(name)


SEED_VALUES: Final = 256
"""The approximate number of values per tensor that are hashed into a seed."""


@dataclass(frozen=True, kw_only=True)
class ModuleTraits:
    """What is known about a module's behavior, which decides how it can be batched.

    The defaults assume the worst, so they are always correct but slowest.
    """

    is_random: bool = True
    """Whether it draws random numbers, as dropout does."""
    couples_samples: bool = True
    """Whether splitting a batch in two changes the outputs or the buffers."""
    is_batched: bool = False
    """Whether `vmap` computes the same as a loop over nodes."""


@dataclass(frozen=True, eq=False, repr=False)
class ModuleLayer(Layer):
    """A layer that runs a PyTorch module with one input and one output."""

    module: nn.Module
    """The template module: float32, on the CPU, in its training modes. It is never run or
    changed."""
    place: str
    """The place that an error names if its traceback has no line of the user's code."""
    traits: ModuleTraits = field(default_factory=ModuleTraits)
    chain: Chain | None = None
    """The equivalent built-in layers, if any, which are trained instead of the module."""
    is_contiguous: bool = False
    """Whether the module gets copies of its transposed matrices, as `weight.view(-1)` needs."""

    @cached_property
    def entries(self) -> tuple[Entry, ...]:
        return entries_of(self.module)

    def slots(self) -> tuple[Slot, ...]:
        return tuple(entry.slot for entry in self.entries)

    @cached_property
    def trained(self) -> int:
        """The number of trainable tensors. They come before the buffers in `entries`."""
        return sum(not slot.is_buffer for slot in self.slots())

    @property
    def couples_samples(self) -> bool:
        return self.traits.couples_samples

    @property
    def is_random(self) -> bool:
        return self.traits.is_random

    def apply(self, tensors: Sequence[Tensor], x: Tensor, *, training: bool) -> Tensor:
        nodes = [self._of_node(tensors, node) for node in range(len(x))]
        if not training:
            nodes = [renewed(self.module, self.entries, own) for own in nodes]
        return torch.stack(
            [self._run(own, inputs, training) for own, inputs in zip(nodes, x, strict=True)]
        )

    def vjp(self, tensors: Sequence[Tensor], x: Tensor) -> tuple[Tensor, Pullback]:
        if self.chain is not None:
            return self.chain.vjp(tensors, x)
        if self.traits.is_batched and len(x) > 1:
            return self._vjp(tensors, x, batched=True)
        passes = [self._vjp(self._of_node(tensors, node), x[node]) for node in range(len(x))]

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            pulled = [
                pull(own, inputs=inputs, parameters=parameters)
                for (_, pull), own in zip(passes, gradient, strict=True)
            ]
            of_x = _stacked([of_x for of_x, _ in pulled if of_x is not None]) if inputs else None
            return of_x, [_stacked(same) for same in zip(*(of for _, of in pulled), strict=True)]

        return _stacked([y for y, _ in passes]), pullback

    @staticmethod
    def _of_node(tensors: Sequence[Tensor], node: int) -> list[Tensor]:
        return [tensor[node] for tensor in tensors]

    def _vjp(
        self, tensors: Sequence[Tensor], x: Tensor, *, batched: bool = False
    ) -> tuple[Tensor, Pullback]:
        """Runs the module under autograd, and returns its output and a backward function.

        The tensors belong to one node, or have a leading node axis if `batched` is set.
        """
        with torch.inference_mode(False), torch.enable_grad():
            x, *tensors = map(recordable, (x, *tensors))
            trained = [tensor.requires_grad_() for tensor in tensors[: self.trained]]
            y = self._run(tensors, x.requires_grad_(), training=True, batched=batched)

        def pullback(
            gradient: Tensor, *, inputs: bool, parameters: bool
        ) -> tuple[Tensor | None, Sequence[Tensor]]:
            wanted = [x] * inputs + trained * parameters
            with (
                torch.inference_mode(False),
                blamed("a module that autograd can differentiate", self.place),
            ):
                gradients = torch.autograd.grad(y, wanted, gradient, materialize_grads=True)
            return gradients[0] if inputs else None, _apart(gradients[inputs:])

        return y.detach(), pullback

    def _run(
        self, tensors: Sequence[Tensor], x: Tensor, training: bool, *, batched: bool = False
    ) -> Tensor:
        """Runs the module and returns its outputs. In training it also updates the buffers."""
        call = partial(self._call, self._pattern(x.device, training))
        run = partial(_vmapped, call) if batched else call
        # The cohort seeds a GPU per round.
        is_seeded = self.is_random and (x.is_cpu or not training)
        alone = seeded(self.seed(tensors, x), x.device) if is_seeded else EXCLUSIVE
        with alone, blamed("the module to run without an error", self.place):
            y, *buffers = run(x, *tensors)
        if training:
            for kept, now in zip(tensors[self.trained :], buffers, strict=True):
                kept.data.copy_(now.detach().reshape(kept.shape))
        return y

    def _call(self, pattern: nn.Module, x: Tensor, *tensors: Tensor) -> tuple[Tensor, ...]:
        """Runs the module `pattern` with one node's `tensors`; returns its output and new buffers.

        The module gets copies of inputs and buffers, because it may overwrite them.
        """
        given = [*tensors[: self.trained], *(t.clone() for t in tensors[self.trained :])]
        state: dict[str, Tensor] = {}
        for entry, tensor in zip(self.entries, given, strict=True):
            own = entry.for_module(tensor)
            state |= dict.fromkeys(entry.names, own.contiguous() if self.is_contiguous else own)
        y = functional_call(pattern, state, (x.clone(),), tie_weights=False)
        return y, *(state[entry.names[0]] for entry in self.entries[self.trained :])

    def seed(self, tensors: Sequence[Tensor], x: Tensor) -> int:
        """Returns the seed for one forward pass (for dropout, say), hashed from inputs and weights.

        These differ between passes and nodes, but are determined by the run's seed. So runs are
        reproducible and resume exactly, without any RNG state to save.
        """
        seed = 0
        for tensor in (x, tensors[0], tensors[self.trained - 1]):
            flat = tensor.detach().flatten()
            some = flat[:: len(flat) // SEED_VALUES | 1]  # an odd step meets all columns
            seed = zlib.crc32(some.cpu().numpy().tobytes(), seed)
        return seed

    def _pattern(self, device: torch.device, training: bool) -> nn.Module:
        """Returns a cached copy of the module with empty weights, for use with `functional_call`.

        If the module reaches a weight that was not substituted, it then fails instead of silently
        using the initial value.
        """
        if (device, training) not in self._patterns:
            with torch.inference_mode(False):
                own = tensors_of(self.module, self.entries)
                empty = {t: nn.Parameter(t.new_empty(0), requires_grad=False) for t in own}
                pattern = copied(self.module, empty).to(device)
            self._patterns[device, training] = pattern if training else pattern.eval()
        return self._patterns[device, training]

    @cached_property
    def _patterns(self) -> dict[tuple[torch.device, bool], nn.Module]:
        return {}


def _vmapped(call: Callable[..., Sequence[Tensor]], *inputs: Tensor) -> list[Tensor]:
    """Computes `torch.func.vmap(call, randomness="different")(*inputs)` with less overhead.

    It skips the handling of nested arguments, which takes a quarter of a small network's time. If
    PyTorch lacks these private functions, the test run at setup fails, and training loops over the
    nodes instead.
    """
    functorch, nodes = torch._C._functorch, len(inputs[0])
    level = functorch._vmap_increment_nesting(nodes, "different")
    try:
        outputs = call(*(functorch._add_batch_dim(x, 0, level) for x in inputs))
        return [functorch._remove_batch_dim(y, level, nodes, 0) for y in outputs]
    finally:
        functorch._vmap_decrement_nesting()


def recordable(tensor: Tensor) -> Tensor:
    """Returns a tensor that shares memory with an inference-mode one, but can require gradients."""
    place = (tensor.storage_offset(), tensor.shape, tensor.stride())
    return tensor.new_empty(0).set_(tensor.untyped_storage(), *place)


def _stacked(tensors: Sequence[Tensor]) -> Tensor:
    return tensors[0][None] if len(tensors) == 1 else torch.stack(list(tensors))


def _apart(gradients: Sequence[Tensor]) -> list[Tensor]:
    """Returns the gradients as contiguous tensors that share no memory with each other.

    Autograd may return the same tensor for two parameters, such as both terms of a sum.
    """
    by_storage: dict[int, Tensor] = {}
    for gradient in map(Tensor.contiguous, gradients):
        own = gradient.clone() if gradient.untyped_storage().data_ptr() in by_storage else gradient
        by_storage[own.untyped_storage().data_ptr()] = own
    return list(by_storage.values())


@dataclass(frozen=True)
class ModuleNetwork(Network):
    """A `Network` that wraps a whole PyTorch module as its only layer."""

    layers: tuple[ModuleLayer]
    outline: tuple[str, ...]
    made: Callable[[int], nn.Module]
    """A function that builds the module with the initial weights for a seed."""

    def digest(self) -> str:
        return hashlib.blake2b("\n".join(self.outline).encode(), digest_size=8).hexdigest()

    def initial_vector(self, rng: np.random.Generator, init: Init) -> Tensor:
        """Returns the initial weights that the user's code sets. `init` is ignored.

        Raises:
            ConfigError: if the user's function returns different modules than at its first call.
        """
        (layer,) = self.layers
        module = self.made(int(rng.integers(2**63)))
        if entries_of(module) != layer.entries:
            raise ConfigError(
                message="your model function built a different architecture on a later call",
                at=layer.place,
                hint="build the same architecture on every call",
            )
        return torch.cat([values.flatten() for values in values_of(module, layer.entries)])

    def with_weights(self, vector_P: Tensor) -> nn.Module:
        """Returns a copy of the module with a node's weights, on the CPU and in evaluation mode."""
        (layer,) = self.layers
        module = copied(layer.module).eval().requires_grad_(False)
        views = self.views(vector_P.detach().cpu()[None])
        targets = tensors_of(module, layer.entries)
        values = renewed(module, layer.entries, [view[0] for view in views])
        for entry, target, own in zip(layer.entries, targets, values, strict=True):
            target.copy_(entry.for_module(own))
        return module
