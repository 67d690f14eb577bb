"""Saves the attributes of a user's `Task` as plain data, and restores them.

The data names no class to load and holds no code. It is restored into the attributes of a new task,
in place where possible, so that optimizers, closures and aliases still refer to them. A value that
cannot be saved is represented by a hash, so that restoring can name it if it has changed.

A saved value is a pair of a tag and a state. Stored runs hold these tags, so none may be dropped.
"""

import hashlib
import json
import logging
from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from enum import Enum
from pathlib import PurePath
from types import FunctionType, ModuleType
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.parameter import is_lazy
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler

from p2pgan.gan.modules.contents import TABLES, Pair, attributes_of, dotted_name, is_plain_object
from p2pgan.gan.serialisation import packed

_DEPTH_MAX: Final = 32
_HASHING_MAX: Final = 4
"""How many unsupported values within each other go into a hash."""
_UNCHANGED: Final = ("other", None)
_STATEFUL: Final = ("state", "optimizer", "module", "generator", "numpy", "numpy legacy", "python")
"""The tags of objects without which training cannot resume."""

_DECODERS: Final[Mapping[str, Callable[[Any], Any]]] = {
    "plain": lambda state: state,
    "scalar": lambda state: state[()],
    "integer": lambda state: int(state, 16),
    "complex": lambda state: complex(*state),
}


def saved_module(module: nn.Module, skipped: Collection[str]) -> dict[str, Any]:
    """Returns the mutable state of a module and its submodules, except the `skipped` tensors."""
    saver = _Saver(module, skipped)
    states = saver.module(module, "", 0)
    saver.mark_views()
    return states


def restore_module(
    module: nn.Module,
    states: Mapping[str, Any],
    device: torch.device,
    *,
    is_strict: bool = True,
    with_optimizers: bool = True,
) -> list[str]:
    """Restores what `saved_module` has returned, and returns the names of what it could not.

    With `is_strict`, it raises `ValueError` if that includes a module, an optimizer or a random
    generator. Without `with_optimizers`, optimizers and their schedulers stay as they are.
    """
    restorer = _Restorer(module, device, is_strict=is_strict, with_optimizers=with_optimizers)
    restorer.module(module, states, "")
    return [*dict.fromkeys(restorer.lost)]


def saved(value: Any, depth: int = 0) -> tuple[str, Any]:
    """Converts any attribute value to `(type tag, serializable state)`, for `restored`."""
    return _Saver(nn.Module(), ()).value(value, "", depth)


def restored(value: Any, pair: Any, device: torch.device) -> Any:
    """Rebuilds a value from `pair`, the `(type tag, state)` that `saved` returned.

    `value` is the attribute's current value. Containers, parameters, random generators and other
    stateful objects are updated in place and returned.
    """
    return _Restorer(nn.Module(), device).value(value, pair, "")


def _parts_by_name(root: nn.Module) -> dict[str, Any]:
    return dict([*root.named_modules(), *root.named_parameters()])


class _Saver:
    """Converts the values within the module `root` to pairs. It leaves out `skipped` tensors."""

    def __init__(self, root: nn.Module, skipped: Collection[str]) -> None:
        self._root, self._skipped = root, skipped
        self._names = {id(part): name for name, part in _parts_by_name(root).items()}
        self._seen: dict[int, object] = {}
        """The objects that were saved, and the containers that are being saved."""
        self._storages, self._hashing = Counter[int](), 0
        self._tensors: list[tuple[Tensor, list[Any]]] = []

    def module(self, module: nn.Module, prefix: str, depth: int) -> dict[str, Any]:
        states = {}
        for name, part in module.named_modules():
            at = dotted_name(prefix, name)
            state = {
                k: self.value(v, dotted_name(at, k), depth + 1)
                for k, v in attributes_of(part).items()
            }
            for table in TABLES:
                state[table] = "dict", self._table(getattr(part, table).items(), at)
            gradients = {
                key: self.value((one.requires_grad, one.grad), "", depth)
                for key, one in part._parameters.items()
                if one is not None and not is_lazy(one)
            }
            states[name] = [("dict", state), ("dict", gradients)]
        return states

    def _table(self, tensors: Any, prefix: str) -> dict[str, Pair]:
        table = {}
        for key, tensor in tensors:
            if tensor is None:
                table[key] = "plain", None
            elif dotted_name(prefix, key) in self._skipped:
                self._storages[tensor.untyped_storage().data_ptr()] += 1
            else:
                table[key] = self._tensor(tensor)
        return table

    def mark_views(self) -> None:
        """Marks the saved tensors that share their memory with another tensor of the task."""
        for tensor, state in self._tensors:
            state.append(self._storages[tensor.untyped_storage().data_ptr()] > 1)

    def value(self, value: Any, name: str, depth: int) -> Pair:
        if id(value) in self._names:
            return "part", self._names[id(value)]
        if isinstance(value, Tensor):
            if name in self._skipped:
                return "shared", self.value(value.grad, "", depth)
            return self._tensor(value)
        if (pair := _of_number(value) or self._of_generator(value)) is not None:
            return pair
        if id(value) in self._seen or isinstance(value, type | ModuleType | logging.Logger):
            return _UNCHANGED
        if depth >= _DEPTH_MAX:
            return "unsaved", type(value).__name__
        self._seen[id(value)] = value
        if isinstance(value, nn.Module):
            return "module", self.module(value, name, depth)
        if hasattr(value, "state_dict") and hasattr(value, "load_state_dict"):
            return self._stateful(value, name, depth + 1)
        if isinstance(value, dict | list | tuple | deque | set):
            pair = self._container(value, name, depth + 1)
            del self._seen[id(value)]
            return pair
        if is_plain_object(value):
            return "object", self._container(vars(value), name, depth + 1)
        del self._seen[id(value)]
        return "unsaved", self._hash(value)

    def _stateful(self, value: Any, name: str, depth: int) -> Pair:
        state = self.value(value.state_dict(), name, depth)
        if not isinstance(value, Optimizer):
            return "state", state
        # A step may add parameter groups, and `state_dict` does not say which tensors they hold.
        groups = [[self._names.get(id(one)) for one in own["params"]] for own in value.param_groups]
        return "optimizer", (groups, state)

    def _tensor(self, tensor: Tensor) -> Pair:
        if is_lazy(tensor) or tensor.is_quantized:
            return _UNCHANGED
        if tensor.layout != torch.strided:
            own = tensor.detach().to_sparse().coalesce()
            return "sparse", (self._tensor(own.indices()), self._tensor(own.values()), own.shape)
        is_half = tensor.dtype == torch.bfloat16  # NumPy has no such type
        values = tensor.detach().view(torch.int16) if is_half else tensor.detach().resolve_conj()
        state = [values, is_half, tensor.is_cpu]
        self._storages[tensor.untyped_storage().data_ptr()] += 1
        self._tensors.append((tensor, state))
        return "tensor", state

    def _of_generator(self, value: Any) -> Pair | None:
        if isinstance(value, torch.Generator):
            return "generator", value.get_state()
        if isinstance(value, np.random.Generator):
            return "numpy", json.dumps(value.bit_generator.state, default=np.ndarray.tolist)
        if isinstance(value, np.random.RandomState):
            return "numpy legacy", self.value(value.get_state(), "", 0)
        if type(value).__module__ == "random" and type(value).__name__ == "Random":
            return "python", self.value(value.getstate(), "", 0)
        return None

    def _container(self, value: Any, name: str, depth: int) -> Pair:
        if isinstance(value, set):
            return "set", sorted((self.value(one, name, depth) for one in value), key=packed)
        if isinstance(value, dict):
            items = [
                (self.value(key, name, depth), self.value(one, dotted_name(name, _key(key)), depth))
                for key, one in value.items()
            ]
            return "items" if type(value) in (dict, OrderedDict) else "mapping", items
        items_by_place = {
            place: self.value(one, dotted_name(name, place), depth)
            for place, one in enumerate(value)
        }
        if isinstance(value, deque):
            return "queue", (value.maxlen, items_by_place)
        if isinstance(value, list):
            return "list", items_by_place
        return "record" if hasattr(value, "_fields") else "tuple", items_by_place

    def _hash(self, value: Any) -> str:
        """Returns a text that changes with the type or the contents of an unsupported value."""
        contents: list[Any] = []
        with suppress(TypeError, ValueError, RuntimeError, NotImplementedError):
            if isinstance(value, FunctionType):
                cells = (cell.cell_contents for cell in value.__closure__ or ())
                contents = [one for one in cells if isinstance(one, int | float)]
            elif not (callable(value) or isinstance(value, PurePath)):
                parts = value.__reduce_ex__(4)[1:]
                contents = [[*part] if isinstance(part, Iterator) else part for part in parts]
        if not contents:
            return type(value).__name__
        saver = _Saver(self._root, ())
        saver._seen[id(value)], saver._hashing = value, self._hashing + 1
        pair = saver.value(contents, "", 0) if saver._hashing < _HASHING_MAX else None
        return f"{type(value).__name__} {hashlib.blake2b(packed(pair), digest_size=8).hexdigest()}"


def _key(key: object) -> str:
    return str(key) if isinstance(key, str | int) else type(key).__name__


def _of_number(value: Any) -> Pair | None:
    """Returns the pair for a number, a text or an array, and `None` for other values."""
    if isinstance(value, Enum):
        return "member", value.name
    if type(value) is complex:
        return "complex", (value.real, value.imag)
    if isinstance(value, np.ndarray | np.generic):
        if np.asarray(value).dtype.kind not in "biufcSU":
            return None
        return ("plain", value) if isinstance(value, np.ndarray) else ("scalar", np.asarray(value))
    if isinstance(value, int) and abs(value) >= 2**63:
        return "integer", hex(value)
    if type(value) in (bool, int, float, str, bytes, type(None)):
        return "plain", value
    return None


class _Restorer:
    """Restores pairs into the values within the module `root`, and notes which are `lost`."""

    def __init__(
        self,
        root: nn.Module,
        device: torch.device,
        *,
        is_strict: bool = True,
        with_optimizers: bool = True,
    ) -> None:
        self._root, self._parts, self._device = root, _parts_by_name(root), device
        self._is_strict, self._with_optimizers = is_strict, with_optimizers
        self.lost: list[str] = []

    def module(self, module: nn.Module, states: Mapping[str, Any], prefix: str) -> None:
        parts = dict(module.named_modules(remove_duplicate=False))
        for name, ((_, state), (_, gradients)) in states.items():
            at = dotted_name(prefix, name)
            if (part := parts.get(name)) is None:
                self._lose(None, "module", at)
                continue
            old = attributes_of(part)
            for key, pair in state.items():
                if key in TABLES:
                    self._table(getattr(part, key), pair[1], at)
                elif (new := self.value(old.get(key), pair, dotted_name(at, key))) is not old.get(
                    key
                ):
                    object.__setattr__(part, key, new)
                elif key not in old and pair[0] == "plain":
                    object.__setattr__(part, key, None)
            for key, pair in gradients.items():
                if key in part._parameters and (own := part._parameters[key]) is not None:
                    is_trained, gradient = self.value(None, pair, dotted_name(at, key))
                    own.requires_grad_(is_trained).grad = gradient

    def _table(self, table: Any, pairs: Mapping[str, Pair], prefix: str) -> None:
        for key, pair in pairs.items():
            old = table.get(key)
            if (new := self.value(old, pair, dotted_name(prefix, key))) is not old:
                table[key] = new

    def _lose(self, old: Any, kind: str, name: str) -> Any:
        if self._is_strict and kind in _STATEFUL:
            raise ValueError(f"`{name}` is made or replaced by `step`; create it in `__init__`")
        self.lost.append(name)
        return old

    def value(self, old: Any, pair: Any, name: str) -> Any:
        kind, state = pair
        if kind == "other":
            return old
        if kind == "part":
            return self._parts[state] if state in self._parts else self._lose(old, kind, name)
        if kind == "unsaved":
            is_same = _Saver(self._root, ()).value(old, "", 0) == (kind, state)
            return old if is_same else self._lose(old, kind, name)
        if kind in (*_DECODERS, "tensor", "sparse"):
            return self._numbers(old, kind, state)
        if kind in ("dict", "items", "mapping"):
            return self._mapping(old, kind, state, name)
        if kind in ("list", "tuple", "record", "deque", "queue", "set"):
            return self._sequence(old, kind, state, name)
        if old is None:
            return self._lose(old, kind, name)
        try:
            return self._object(old, kind, state, name)
        except AttributeError, LookupError, TypeError, ValueError:  # another kind of object
            return self._lose(old, kind, name)

    def _numbers(self, old: Any, kind: str, state: Any) -> Any:
        if kind == "tensor":
            return self._tensor(old, *state)
        if kind == "sparse":
            indices, values = (self.value(None, pair, "") for pair in state[:2])
            sparse = torch.sparse_coo_tensor(indices, values, state[2], check_invariants=True)
            is_compressed = isinstance(old, Tensor) and old.layout == torch.sparse_csr
            return sparse.to_sparse_csr() if is_compressed else sparse.coalesce()
        new = _DECODERS[kind](state)
        return old if type(old) is type(new) and np.array_equal(old, new) else new

    def _tensor(
        self, old: Any, values: Tensor, is_half: bool, is_cpu: bool, is_view: bool = False
    ) -> Any:
        new = values.view(torch.bfloat16) if is_half else values
        new = new.to("cpu" if is_cpu else self._device)
        if not isinstance(old, Tensor) or old.layout != torch.strided:
            return new
        if is_lazy(old):
            old.materialize(new.shape)
        if (old.shape, old.dtype) != (new.shape, new.dtype):
            if not isinstance(old, nn.Parameter):
                return new
            old.data = new
        elif is_view or isinstance(old, nn.Parameter) or (old.requires_grad and old.is_leaf):
            if 0 not in old.stride():  # an expanded tensor follows the one that it views
                old.data.copy_(new)
        elif old.device != new.device or not old.equal(new):
            return new
        return old

    def _mapping(self, old: Any, kind: str, state: Any, name: str) -> Any:
        if not isinstance(old, dict):
            old = self._lose({}, kind, name) if kind == "mapping" else {}
        if kind == "dict":  # it lacks the items whose keys are neither texts nor integers
            items = dict.fromkeys(old, _UNCHANGED) | state
        elif all(key[0] != "unsaved" for key, _ in state):
            items = {self.value(None, key, name): pair for key, pair in state}
        elif len(state) == len(old):
            items = {key: pair for key, (_, pair) in zip(old, state, strict=True)}
        else:
            return self._lose(old, kind, name)
        new = {
            k: self.value(old.get(k), one, dotted_name(name, _key(k))) for k, one in items.items()
        }
        if len(new) != len(old) or any(old.get(k, self) is not one for k, one in new.items()):
            old.clear()
            for key, one in new.items():
                old[key] = one
        return old

    def _sequence(self, old: Any, kind: str, state: Any, name: str) -> Any:
        most, state = state if kind == "queue" else (getattr(old, "maxlen", None), state)
        before = dict(enumerate(old)) if isinstance(old, list | tuple | deque) else {}
        pairs = enumerate(state) if kind == "set" else state.items()
        items = [self.value(before.get(n), pair, dotted_name(name, n)) for n, pair in pairs]
        if kind in ("tuple", "record"):
            if isinstance(old, tuple) and [*map(id, old)] == [*map(id, items)]:
                return old
            if kind == "tuple":
                return tuple(items)
            return old._make(items) if hasattr(old, "_make") else self._lose(old, kind, name)
        empty: Any = set() if kind == "set" else [] if kind == "list" else deque[Any](maxlen=most)
        new = (
            old if isinstance(old, type(empty)) and getattr(old, "maxlen", None) == most else empty
        )
        new.clear()
        (new.update if isinstance(new, set) else new.extend)(items)
        return new

    def _optimizer(self, old: Any, groups: list[list[str]], state: Any, name: str) -> None:
        if self._with_optimizers:
            for names in groups[len(old.param_groups) :]:
                old.add_param_group({"params": [self._parts[one] for one in names]})
            old.load_state_dict(self.value(old.state_dict(), state, name))

    def _object(self, old: Any, kind: str, state: Any, name: str) -> Any:
        if kind == "member":
            return type(old)[state]
        if kind == "shared":
            old.grad = self.value(None, state, name)
        elif kind == "module":
            self.module(old, state, name)
        elif kind == "optimizer":
            self._optimizer(old, state[0], state[1], name)
        elif kind == "state":
            if self._with_optimizers or not isinstance(old, Optimizer | LRScheduler):
                old.load_state_dict(self.value(old.state_dict(), state, name))
        elif kind == "object":
            vars(old).update(self.value(dict(vars(old)), state, name))
        elif kind == "generator":
            old.set_state(state)
        elif kind == "numpy":
            old.bit_generator.state = json.loads(state)
        else:
            (old.setstate if kind == "python" else old.set_state)(self.value(None, state, name))
        return old
