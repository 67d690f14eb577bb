"""Wraps any PyTorch module as one layer of N nodes.

The module is a template: `functional_call` runs it with a node's tensors, `vmap` does so for all
nodes at once where possible, and autograd gives the gradients.

Shape letters: N nodes, B batch.
"""

import hashlib
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.func import functional_call

from p2pgan.errors import ConfigError
from p2pgan.gan.layers import Layer, Pullback, Slot
from p2pgan.gan.modules.chain import Chain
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
from p2pgan.gan.networks import Init, Network
from p2pgan.user_code import blamed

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
