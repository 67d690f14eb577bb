"""Describes a module's structure as lines of text: its operations in order, and its tensors.

Modules with equal outlines can exchange vectors. `repr` would miss what `forward` does, and changes
with PyTorch's version. Here each PyTorch layer, and each function that the user's code calls, is
written as its name and non-default arguments. File names, comments, the names of the user's classes
and all weights are left out.
"""

import inspect
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import torch
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from p2pgan.gan.modules.adapters import Adapter, heads
from p2pgan.gan.modules.state import copied, entries_of, seeded

READS: Final = frozenset({"item", "tolist", "numpy", "nonzero", "__bool__", "__float__", "__int__"})
"""Calls that read tensor values. Tracing stops there, as later steps may depend on the weights."""

WITHOUT_EFFECT: Final = frozenset(
    {"inplace", "training", "to", "cpu", "float", "contiguous", "clone", "__get__"}
)
"""Arguments and functions that change no value."""


def outline(adapter: Adapter, x: Tensor, *, training: bool = False) -> list[str]:
    """Describes a user's wrapped module as lines of text, one per operation and per tensor.

    The operations are traced on the batch `x`. The lines are used to compare architectures.
    """
    tried, steps = copied(adapter).train(training), _Steps()
    layers = {
        part: f"{name} {_layer(part)}".strip()
        for name, part in tried.module.named_modules()
        if type(part).forward.__module__.startswith("torch.")
        and type(part).forward not in (nn.Sequential.forward, nn.Module.forward)
    }
    for part in layers:
        part.register_forward_pre_hook(lambda part, _: steps.enter(layers[part]), prepend=True)
        part.register_forward_hook(lambda *_: steps.hide(-1))
    tried.module.register_forward_pre_hook(lambda *_: steps.hide(-1), prepend=True)
    tried.module.register_forward_hook(lambda *_: steps.hide(1))
    with seeded(0), torch.no_grad(), steps:
        tried(x)
    tensors = [
        f"{' = '.join(entry.names)} of {entry.shape}"
        + (", not trained" if entry.slot.is_buffer else "")
        for entry in entries_of(adapter.module)
    ]
    others = [line for line in layers.values() if line not in steps.lines]
    return [*steps.lines, *others, *tensors]


class _Steps(TorchFunctionMode):
    """Records the calls of the user's code, but not those inside PyTorch's layers or our
    adapters."""

    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []
        self._hidden = 1

    def hide(self, levels: int) -> None:
        self._hidden += levels

    def enter(self, line: str) -> None:
        if not self._hidden:
            self.lines.append(line)
        self.hide(1)

    def __torch_function__(
        self,
        func: Callable[..., Any],
        types: object,
        args: Sequence[Any] = (),
        kwargs: Mapping[str, Any] | None = None,
    ) -> Any:
        result = func(*args, **(kwargs or {}))
        name = getattr(func, "__name__", "")
        if self._hidden or name in WITHOUT_EFFECT:
            return result
        if name in READS:
            self.hide(1)
        elif any(isinstance(part, Tensor) for part in heads(result)):
            given = [*filter(None, map(_plain, args)), *_unusual(func, kwargs or {})]
            self.lines.append(f"{name.strip('_')}({', '.join(given)})")
        return result


def _layer(layer: nn.Module) -> str:
    kind: Any = next(k for k in type(layer).__mro__ if k.__module__.startswith("torch."))
    own = {name: vars(layer).get(name) for name in inspect.signature(kind.__init__).parameters}
    return f"{kind.__name__}({', '.join(_unusual(kind.__init__, own))})"


def _unusual(function: Callable[..., Any], given: Mapping[str, Any]) -> list[str]:
    """Returns `name=value` for each argument that has a plain, non-default value."""
    usual: dict[str, str] = {}
    with suppress(ValueError, TypeError):  # built-in functions have no signature
        usual = {n: _plain(p.default) for n, p in inspect.signature(function).parameters.items()}
    texts = {name: _plain(value) for name, value in given.items() if name not in WITHOUT_EFFECT}
    return [f"{name}={text}" for name, text in texts.items() if text not in ("", usual.get(name))]


def _plain(value: object) -> str:
    """Formats a number, string, slice or tuple of these, and returns "" for anything else.

    A tuple of equal values is written as one value.
    """
    if isinstance(value, tuple | list):
        parts = list(filter(None, map(_plain, value)))
        return f"({', '.join(parts)})" if len({*parts}) > 1 else "".join(parts[:1])
    if isinstance(value, slice):
        return ":".join(map(_plain, (value.start, value.stop, value.step))).removesuffix(":")
    if isinstance(value, float):
        return f"{value:g}"
    return str(value) if isinstance(value, int | str) else ""
