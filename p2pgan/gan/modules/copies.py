"""Isolates a user's `Task`: copies it faithfully, and seeds the generators that it draws from.

`copy.deepcopy` drops gradient hooks and the hooks of optimizers, and leaves closures such as
`lambda x: self.net(x)` with the original.
"""

import copy
import operator
import random
import zlib
from collections import Counter, defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from types import CellType, FunctionType
from typing import Any, Final

import numpy as np
import torch
from torch import Tensor, nn
from torch.optim import Optimizer

from p2pgan.gan.modules.contents import HOOKS, hidden_in, lazy_buffers, reachable, slots_of
from p2pgan.gan.modules.state import CPU, seeded


def copy_of[Module: nn.Module](task: Module) -> Module:
    """Returns a deep copy whose hooks and closures refer to the copy."""
    parts = [*reachable(task, set(), hidden_in)]
    functions = [one for one in parts if isinstance(one, FunctionType)]
    memo: dict[int, Any] = {id(one): _with_empty_cells(one) for one in functions}
    memo |= lazy_buffers(task)
    for one in parts:
        if id(one) in memo:
            continue
        if isinstance(one, Tensor) and not one.is_leaf:  # such as the weight of a spectral norm
            memo[id(one)] = one.detach().clone()
        elif isinstance(one, nn.Module) and (compiler := vars(one).get("dynamo_ctx")):
            memo[id(compiler)] = compiler  # with a copy, `torch.compile` would compile again
    for one in _viewed(parts):  # its own `__deepcopy__` would detach it from its views
        if id(one) not in memo:
            memo[id(one)] = nn.Parameter(copy.deepcopy(one.data, memo), one.requires_grad)
    own = copy.deepcopy(task, memo)
    for one in parts:
        if isinstance(one, Optimizer) and id(one) in memo:
            rest = {k: v for k, v in vars(one).items() if k != "step"}
            vars(memo[id(one)]).update(copy.deepcopy(rest, memo), step=_Stepper(memo[id(one)]))
        elif isinstance(one, Tensor) and id(one) in memo:
            for name, register in HOOKS.items():
                for hook in (getattr(one, name, None) or {}).values():
                    register(memo[id(one)], _twin(copy.deepcopy(hook, memo), memo))
    for one in parts:
        if memo.get(id(one), one) is not one:
            _replace_functions(memo[id(one)], memo)
    for one in functions:
        new = memo[id(one)]
        new.__defaults__ = tuple(_twin(value, memo) for value in one.__defaults__ or ())
        for cell, old in zip(new.__closure__ or (), one.__closure__ or (), strict=True):
            with suppress(ValueError):  # the cell is empty
                cell.cell_contents = _twin(old.cell_contents, memo)
    return own


def _twin(value: Any, memo: dict[int, Any]) -> Any:
    """Returns the copy of `value`, or `value` if it has none. A tuple gets its items' copies."""
    value = memo.get(id(value), value)
    if not isinstance(value, tuple):
        return value
    items = [_twin(item, memo) for item in value]
    return (
        value
        if all(map(operator.is_, items, value, strict=True))
        else tuple.__new__(type(value), items)
    )


def _replace_functions(holder: Any, memo: dict[int, Any]) -> None:
    """Puts the copies of functions into a copied object, since `deepcopy` never looks them up."""
    if isinstance(holder, partial):
        state = _twin(holder.func, memo), _twin(holder.args, memo), holder.keywords, vars(holder)
        holder.__setstate__(state)  # type: ignore[attr-defined]
    elif isinstance(holder, defaultdict):
        holder.default_factory = _twin(holder.default_factory, memo)
    elif isinstance(holder, set):
        members = [_twin(member, memo) for member in holder]
        holder.clear()
        holder.update(members)
    for name, value in slots_of(holder).items():
        if isinstance(value, FunctionType | tuple):
            object.__setattr__(holder, name, _twin(value, memo))
    if isinstance(holder, list | deque):
        places: Any = enumerate(holder)
    else:
        holder = holder if isinstance(holder, dict) else getattr(holder, "__dict__", {})
        places = holder.items()
    for key, value in [*places]:
        if isinstance(value, FunctionType | tuple):
            holder[key] = _twin(value, memo)


def _viewed(parts: list[Any]) -> list[nn.Parameter]:
    """Returns the parameters among `parts` that share their memory with another tensor."""
    dense = [
        one for one in parts if type(one) in (Tensor, nn.Parameter) and one.layout == torch.strided
    ]
    users = Counter(one.untyped_storage().data_ptr() for one in dense)
    parameters = (one for one in dense if isinstance(one, nn.Parameter))
    return [one for one in parameters if users[one.untyped_storage().data_ptr()] > 1]


def _with_empty_cells(function: FunctionType) -> FunctionType:
    cells = tuple(CellType() for _ in function.__closure__ or ())
    new = FunctionType(function.__code__, function.__globals__, function.__name__, None, cells)
    new.__kwdefaults__ = function.__kwdefaults__
    vars(new).update(vars(function))
    return new


class _Stepper:
    """Stands in for the wrapper that an LR scheduler puts around `optimizer.step`.

    The original wrapper would keep stepping the original optimizer after a deep copy.
    """

    _wrapped_by_lr_sched = True

    def __init__(self, optimiser: Any) -> None:
        self._optimiser = optimiser

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        self._optimiser._opt_called = True
        return type(self._optimiser).step(self._optimiser, *args, **kwargs)


def in_training[Module: nn.Module](module: Module) -> Module:
    """Puts a module into training mode, and returns it.

    If it was already training, submodules that the user put into evaluation mode stay in that
    mode.
    """
    resting = [part for part in module.modules() if module.training and not part.training]
    module.train()
    for part in resting:
        part.training = False
    return module


GENERATORS: Final = (torch.Generator, np.random.Generator, np.random.RandomState, random.Random)


@contextmanager
def all_seeded(number: int, device: torch.device = CPU) -> Iterator[Any]:
    """Seeds the global generators of PyTorch, NumPy and Python within a `with` block.

    It yields a function that seeds them with another number.
    """
    with seeded(0) as generator, seeded(0, device) as on_device:
        before = random.getstate(), np.random.get_state()  # noqa: NPY002 - tasks draw from it

        def seed(number: int) -> None:
            generator.manual_seed(number)
            on_device.manual_seed(number)
            random.seed(number)
            np.random.seed(number % 2**32)  # noqa: NPY002

        try:
            seed(number)
            yield seed
        finally:
            random.setstate(before[0])
            np.random.set_state(before[1])  # noqa: NPY002


@contextmanager
def own_randomness(device: torch.device) -> Iterator[Any]:
    """Like `all_seeded`, but yields a function that seeds from a hash of its arguments."""
    with all_seeded(0, device) as seed:
        yield lambda *names: seed(zlib.crc32(repr(names).encode()))


def reseed(task: nn.Module, number: int) -> None:
    """Seeds the random generators that a task holds, each differently."""
    sequence = np.random.SeedSequence(number % 2**64)
    for part in [one for one in reachable(task, set()) if isinstance(one, GENERATORS)]:
        (own,) = sequence.spawn(1)
        if isinstance(part, np.random.Generator):
            part.bit_generator.state = type(part.bit_generator)(own).state
        elif isinstance(part, torch.Generator):
            part.manual_seed(int(own.generate_state(1)[0]))
        else:
            part.seed(int(own.generate_state(1)[0]))
