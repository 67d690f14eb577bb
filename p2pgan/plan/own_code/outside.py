"""Undoes and names the changes that a task's trial makes to globals and class attributes."""

import inspect
import math
import warnings
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import numpy as np
from torch import Tensor, nn

from p2pgan.gan.modules.attributes import restored, saved
from p2pgan.gan.modules.contents import reachable
from p2pgan.gan.modules.randomness import GENERATORS
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.plan.own_code.digest import CodeReader, outer_values
from p2pgan.text.wording import names_text

_DATA: Final = (int, float, list, dict, set, deque, np.ndarray, Tensor, nn.Module)

_VALUES_MAX: Final = 10_000_000
"""A variable with more numbers than this is taken for constant data, and is not copied."""

_Variable = tuple[Callable[[], Any], Callable[[Any], object]]
"""The functions that read and write a variable."""


@contextmanager
def watched(task: nn.Module, place: str) -> Iterator[None]:
    """Restores the variables outside a task that the `with` block changes, and warns of them."""
    variables = {name: one for name, one in _variables(task) if _is_state(one[0]())}
    before = {name: packed(saved(read())) for name, (read, _) in variables.items()}
    changed = []
    try:
        yield
    finally:
        for name, (read, write) in variables.items():
            if packed(saved(read())) != before[name]:
                device = next((one.device for one in _tensors(read())), CPU)
                write(restored(read(), unpacked(before[name], CPU), device))
                changed.append(name)
    if changed:
        warnings.warn(
            f"the task at {place} changes {names_text(changed)}, which no checkpoint holds and all "
            "nodes of a simulation share; keep what training needs in attributes of `self`",
            stacklevel=1,
        )


def _variables(task: nn.Module) -> Iterator[tuple[str, _Variable]]:
    """Yields the attributes of the user's classes in a task, and what their methods refer to."""
    reader = CodeReader({type(task).__module__.partition(".")[0]})
    kinds = dict.fromkeys(kind for part in task.modules() for kind in type(part).__mro__)
    for kind in (kind for kind in kinds if not reader._is_library(kind)):
        for name, member in vars(kind).items():
            if inspect.isfunction(member):
                known = member.__globals__
                for outer, value in outer_values(member).items():
                    if outer in known and known[outer] is value:
                        yield outer, (partial(known.get, outer), partial(known.__setitem__, outer))
            elif not name.startswith("__"):
                both = partial(getattr, kind, name), partial(setattr, kind, name)
                yield f"{kind.__name__}.{name}", both


def _tensors(value: object) -> list[Tensor]:
    return [one for one in reachable(value, set()) if isinstance(one, Tensor)]


def _is_state(value: object) -> bool:
    if not isinstance(value, _DATA + GENERATORS):
        return False
    arrays = (one for one in reachable(value, set()) if isinstance(one, Tensor | np.ndarray))
    return sum(math.prod(one.shape) for one in arrays) <= _VALUES_MAX
