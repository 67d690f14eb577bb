"""Converts a user's multilayer perceptron to a chain of built-in layers.

Built-in layers have explicit gradients. For a small network that is three times as fast as `vmap`
and autograd, whose time goes into call overhead.
"""

import dis
import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

import torch
from torch import Tensor, nn
from torch.nn import functional
from torch.overrides import TorchFunctionMode

from p2pgan.gan.layers import Layer, Linear, Pullback, Reshape, leaky_relu, relu, tanh
from p2pgan.gan.modules.state import copied, entries_of, tensors_of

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
