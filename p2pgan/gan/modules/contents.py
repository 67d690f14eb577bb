"""Lists what a user's module holds: attributes, settings, and the objects behind them."""

import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import FunctionType, MemberDescriptorType, ModuleType, SimpleNamespace
from typing import Any, Final

import torch
from torch import Tensor, nn

_OF_MODULES: Final = vars(nn.Module()).keys()

TABLES: Final = ("_parameters", "_buffers")


Pair = tuple[str, Any]


def selected_state(states: Mapping[str, Any], is_kept: Callable[[str], bool]) -> dict[str, Any]:
    """Returns the part of `saved_module`'s result whose dotted names satisfy `is_kept`."""

    def kept(prefix: str, pair: Pair) -> Pair:
        return "dict", {
            key: kept(prefix, one) if key in TABLES else one
            for key, one in pair[1].items()
            if key in TABLES or is_kept(dotted_name(prefix, key))
        }

    return {name: [kept(name, pair) for pair in pairs] for name, pairs in states.items()}


def settings_of(module: nn.Module) -> dict[str, Any]:
    """Returns the numbers and texts among the attributes of a module and its submodules."""
    return {
        dotted_name(prefix, name): value
        for prefix, part in module.named_modules()
        for name, value in attributes_of(part).items()
        if type(value) in (bool, int, float, str, type(None))
    }


def dotted_name(prefix: str, key: object) -> str:
    return f"{prefix}.{key}" if prefix and key != "" else f"{prefix}{key}"


def _package(value: object) -> str:
    return type(value).__module__.partition(".")[0]


def attributes_of(part: nn.Module) -> dict[str, Any]:
    """Returns a module's attributes that are neither parameters, buffers nor submodules."""
    is_torch = _package(part) == "torch"
    return {
        name: value
        for name, value in vars(part).items()
        if name == "training" or not (name in _OF_MODULES or (is_torch and name[0] == "_"))
    }


def is_plain_object(value: object) -> bool:
    """Returns whether an object is saved by its attributes; Python's and PyTorch's own are not."""
    if isinstance(value, SimpleNamespace | torch.distributions.Distribution):
        return True
    is_internal = _package(value) in sys.stdlib_module_names or _package(value) == "torch"
    return hasattr(value, "__dict__") and not is_internal


HOOKS: dict[str, Callable[..., Any]] = {
    "_backward_hooks": Tensor.register_hook,
    "_post_accumulate_grad_hooks": Tensor.register_post_accumulate_grad_hook,
}


def slots_of(value: object) -> dict[str, Any]:
    """Returns the attributes that an object keeps in `__slots__`."""
    kinds = [kind for kind in type(value).__mro__ if "__slots__" in vars(kind)]
    members = [one for kind in kinds for one in vars(kind).items()]
    names = [name for name, one in members if isinstance(one, MemberDescriptorType)]
    return {name: getattr(value, name) for name in names if hasattr(value, name)}


def hidden_in(value: object) -> list[Any]:
    """Returns what an object holds besides its `__dict__` and the items of a sequence or dict."""
    if isinstance(value, partial):
        return [value.func, value.args, value.keywords]
    if isinstance(value, defaultdict):
        return [value.default_factory]
    return [*(value if isinstance(value, set) else slots_of(value).values())]


def reachable(
    value: Any, seen: set[int], more: Callable[[Any], list[Any]] = lambda _: []
) -> Iterator[Any]:
    """Yields every object that is reachable through attributes, containers, hooks and closures.

    `more` names further objects that one holds.
    """
    if id(value) in seen or isinstance(value, type | ModuleType | str | float | int):
        return
    seen.add(id(value))
    yield value
    inner: list[Any] = []
    if isinstance(value, FunctionType):
        for cell in value.__closure__ or ():
            with suppress(ValueError):
                if isinstance(cell.cell_contents, FunctionType):
                    inner.append(cell.cell_contents)
    elif isinstance(value, Tensor):
        inner = [hook for name in HOOKS for hook in (getattr(value, name, None) or {}).values()]
    elif isinstance(value, dict | list | tuple | deque):
        inner = [*(value.values() if isinstance(value, dict) else value)]
    elif type(value).__module__ != "logging":
        inner = [*getattr(value, "__dict__", {}).values()]
    for one in (*inner, *more(value)):
        yield from reachable(one, seen, more)


def lazy_buffers(module: nn.Module) -> dict[int, object]:
    """Returns new buffers for those that have no shape yet, which `deepcopy` refuses, by id."""
    # PyTorch's type stubs lack the `dtype` argument of these classes.
    lazy: list[Any] = [one for one in module.buffers() if nn.parameter.is_lazy(one)]
    return {id(one): type(one)(dtype=one.dtype) for one in lazy}
