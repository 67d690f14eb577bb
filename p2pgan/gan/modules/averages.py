"""Finds the moving averages of shared networks that a user's `Task` keeps in `local`.

Like the average of `train.ema`, such a one takes its network's place in the last step, so that all
nodes end with the same. It then leaves the node, and so it must prove to follow nothing but shared
weights: from zero, each of some steps must take it to a multiple of them, or leave it. Its buffers
never leave, and get the values of the shared ones.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

import torch
from torch import Tensor
from torch.nn.parameter import is_lazy

from p2pgan.gan.modules.model import Task
from p2pgan.gan.modules.state import Entry
from p2pgan.gan.modules.task_network import is_below, tensors_in

Averages = dict[int, Entry]
"""The local tensors that follow shared ones, by the place of those among the shared entries."""

_JITTER: Final = 0.01
"""Sets the shared weights apart from any private network that began as their copy."""

_TOLERANCE: Final = 1e-5

_STEPS: Final = 16
"""Covers what a task does only now and then, such as lazy regularization."""


def average_in(
    fresh: Callable[[], Task], step: Callable[[Task], object], entries: Sequence[Entry], name: str
) -> Averages:
    """Returns the tensors of the local attribute `name`, if it is a moving average, or none."""
    for averages in _copies(fresh(), entries, name):
        places = [place for place in averages if not entries[place].slot.is_buffer]
        shared, local = [entries[one] for one in places], [averages[one] for one in places]
        if places and _follows(fresh(), step, shared, local):
            return averages
    return {}


def _copies(task: Task, entries: Sequence[Entry], name: str) -> Iterator[Averages]:
    """Yields a match for each shared part whose tensors have the names and shapes of `name`'s."""
    state = task.state_dict()
    if f"{name}.n_averaged" in state:  # PyTorch's `AveragedModel` wraps its copy
        name += ".module"
    shapes = {
        key[len(name) :]: one.shape
        for key, one in state.items()
        if is_below(key, [name]) and isinstance(one, Tensor) and not is_lazy(one)
    }
    parts: defaultdict[str, Averages] = defaultdict(dict)
    for place, entry in enumerate(entries):
        for ending, shape in shapes.items():
            part = entry.names[0].removesuffix(ending)
            if entry.names[0].endswith(ending) and entry.shape == tuple(shape):
                parts[part][place] = replace(entry, names=(name + ending,))
    for part, averages in parts.items():
        if len(averages) == sum(is_below(entry.names[0], [part]) for entry in entries):
            yield averages


def _follows(
    task: Task, step: Callable[[Task], object], shared: Sequence[Entry], local: Sequence[Entry]
) -> bool:
    has_followed = False
    with torch.no_grad():
        for weights in tensors_in(task, shared):
            pattern = torch.arange(weights.numel()).cos().view(weights.shape)
            weights.add_(pattern.to(weights), alpha=_JITTER)
    for _ in range(_STEPS):
        for average in tensors_in(task, local):
            average.detach().zero_()
        before_P = _flat(task, shared)
        step(task)
        if (average_P := _flat(task, local)).any():
            candidates = before_P, _flat(task, shared)
            if not any(_is_multiple(average_P, weights_P) for weights_P in candidates):
                return False
            has_followed = True
    return has_followed


def _is_multiple(a_P: Tensor, b_P: Tensor) -> bool:
    return len(a_P) > 1 and bool(torch.dist(a_P / a_P.norm(), b_P / b_P.norm()) < _TOLERANCE)


def _flat(task: Task, entries: Sequence[Entry]) -> Tensor:
    return torch.cat([one.detach().cpu().double().flatten() for one in tensors_in(task, entries)])
