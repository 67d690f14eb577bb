"""Saves the attributes of a user's `Task` as plain data, and restores them.

The data names no class and holds no code. It is restored into the attributes of a new task, and
whatever could not be saved keeps the value that it has there.
"""

import copy
import json
import sys
from collections import deque
from collections.abc import Collection, Mapping
from types import SimpleNamespace
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn

_OF_MODULES: Final = vars(nn.Module()).keys()
_TABLES: Final = ("_parameters", "_buffers")
_DEPTH_MAX: Final = 10
"""The nesting limit, which ends the recursion if objects refer to each other in a cycle."""


def saved_module(module: nn.Module, skipped: Collection[str]) -> dict[str, Any]:
    """Returns the mutable state of a module and its submodules, except the `skipped` tensors."""
    return {
        name: [saved(_state(part, name, skipped)), saved(_gradients(part))]
        for name, part in module.named_modules()
    }


def restore_module(module: nn.Module, states: Mapping[str, Any], device: torch.device) -> None:
    """Restores what `saved_module` has returned."""
    for name, (state, gradients) in states.items():
        part = module.get_submodule(name)
        own = restored(_state(part, name, ()), state, device)
        for table in _TABLES:
            getattr(part, table).update(own.pop(table))
        vars(part).update(own)
        for key, (is_trained, gradient) in restored({}, gradients, device).items():
            part.get_parameter(key).requires_grad_(is_trained).grad = gradient


def _state(part: nn.Module, prefix: str, skipped: Collection[str]) -> dict[str, Any]:
    is_own = _is_users(type(part)) or not prefix
    state = {
        name: value
        for name, value in vars(part).items()
        if name == "training" or (name not in _OF_MODULES and (is_own or name[0] != "_"))
    }
    for table in _TABLES:
        tensors = getattr(part, table).items()
        state[table] = {k: v for k, v in tensors if f"{prefix}.{k}".lstrip(".") not in skipped}
    return state


def _gradients(part: nn.Module) -> dict[str, Any]:
    return {k: (v.requires_grad, v.grad) for k, v in part.named_parameters(recurse=False)}


def saved(value: Any, depth: int = 0) -> tuple[str, Any]:
    """Converts any attribute value to `(type tag, serializable state)`, for `restored`.

    Unsupported values get the tag "other" and are not saved.
    """
    if isinstance(value, Tensor):
        is_half = value.dtype == torch.bfloat16  # NumPy has no such type
        return "tensor", (value.view(torch.int16) if is_half else value, is_half, value.is_cpu)
    if isinstance(value, np.ndarray | np.generic | float | int | str | None):
        return "plain", value
    if isinstance(value, torch.Generator):
        return "generator", value.get_state()
    if isinstance(value, np.random.Generator):
        return "numpy", json.dumps(value.bit_generator.state)
    if isinstance(value, np.random.RandomState):
        return "numpy legacy", saved(value.get_state())
    if type(value).__module__ == "random":
        return "python", saved(value.getstate())
    if depth < _DEPTH_MAX and not isinstance(value, type):
        if hasattr(value, "state_dict"):
            return "state", saved(value.state_dict(), depth + 1)
        if isinstance(value, dict) or type(value) in (list, tuple, deque):
            items = value.items() if isinstance(value, dict) else enumerate(value)
            kind = "dict" if isinstance(value, dict) else type(value).__name__
            return kind, {k: saved(v, depth + 1) for k, v in items if isinstance(k, str | int)}
        if hasattr(value, "__dict__") and _is_users(type(value)):
            return "object", saved(vars(value), depth + 1)
    return "other", None


def _is_users(kind: type) -> bool:
    """Returns whether the user defined a class. Library objects, such as loggers, are not saved."""
    is_installed = "-packages" in (getattr(sys.modules.get(kind.__module__), "__file__", "") or "")
    is_standard = kind.__module__.partition(".")[0] in sys.stdlib_module_names
    return kind is SimpleNamespace or not (is_installed or is_standard)


def restored(value: Any, pair: Any, device: torch.device) -> Any:
    """Rebuilds a value from `pair`, the `(type tag, state)` that `saved` returned.

    `value` is the attribute's current value. Parameters, random generators and other stateful
    objects are updated in place and returned.
    """
    kind, state = pair
    if kind == "plain":
        return state
    if kind == "tensor":
        tensor = (state[0].view(torch.bfloat16) if state[1] else state[0]).to(
            "cpu" if state[2] else device
        )
        if not (isinstance(value, nn.Parameter) or getattr(value, "requires_grad", False)):
            return tensor
        value.data.copy_(tensor)  # in place, because an optimizer refers to it
    elif kind == "dict":
        value = copy.copy(value) if isinstance(value, dict) else {}
        for key, one in state.items():
            value[key] = restored(value.get(key), one, device)
    elif kind in ("list", "tuple", "deque"):
        old = dict(enumerate(value or ()))
        items = [restored(old.get(key), one, device) for key, one in state.items()]
        if kind == "deque":
            return deque(items, getattr(value, "maxlen", None))
        return items if kind == "list" else tuple(items)
    elif value is None and kind != "other":
        raise ValueError("an object that `step` has created is missing; create it in `__init__`")
    elif kind == "state":
        value.load_state_dict(restored(value.state_dict(), state, device))
    elif kind == "object":
        vars(value).update(restored(vars(value), state, device))
    elif kind == "generator":
        value.set_state(state)
    elif kind in ("numpy legacy", "python"):
        (value.setstate if kind == "python" else value.set_state)(restored(None, state, device))
    elif kind == "numpy":
        value.bit_generator.state = json.loads(state)
    return value
