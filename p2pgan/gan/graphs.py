"""Replays a function's kernels on a CUDA GPU, where starting them takes longer than running them.

The function is the same on every device. It must not wait for the GPU, and it must draw no random
numbers.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from functools import cache, partial
from typing import Any, Final, NamedTuple, cast

import torch
from torch import Tensor
from torch.utils import _pytree as trees

_CALLS_MIN: Final = 12
"""The calls of one kind after which it is recorded. Recording takes about as long as five."""

_KEPT_MAX: Final = 8


class _RecordedGraph(NamedTuple):
    inputs: list[Tensor]
    kernels: torch.cuda.CUDAGraph
    result: Any


class Graphs:
    """The recorded kernels of one function, for each kind of call that it often gets.

    The tensors of a result are overwritten by the next call.
    """

    def __init__(self) -> None:
        self._calls = Counter[Hashable]()
        self._graphs: dict[Hashable, _RecordedGraph] = {}

    def run[I, R](
        self,
        function: Callable[[I], R],
        inputs: I,
        state: Iterable[Tensor],
        settings: Hashable = None,
    ) -> R:
        """Returns `function(inputs)`.

        Args:
            function: it may change the `state` in place.
            inputs: nested tuples and lists of what changes from call to call.
            state: the other tensors that the function uses, unless they never change.
            settings: everything else that its kernels depend on.
        """
        state = [*state]
        if state[0].device.type != "cuda":
            return function(inputs)
        leaves, form = trees.tree_flatten(inputs)
        shapes = tuple(one.shape if isinstance(one, Tensor) else one for one in leaves)
        kind = settings, shapes, tuple(one.data_ptr() for one in state)
        if kind not in self._graphs:
            self._calls[kind] += 1
            if self._calls[kind] < _CALLS_MIN:
                return function(inputs)
            held = [one.clone() if isinstance(one, Tensor) else one for one in leaves]
            work = partial(function, trees.tree_unflatten(held, form))
            other = next((one.kernels for one in self._graphs.values()), None)
            self._keep(
                kind, _RecordedGraph(_tensors(held), *_recorded(work, state[0].device, other))
            )
        graph = self._graphs[kind]
        torch._foreach_copy_(graph.inputs, _tensors(leaves))
        graph.kernels.replay()
        return cast(R, graph.result)

    def _keep(self, kind: Hashable, graph: _RecordedGraph) -> None:
        self._graphs[kind] = graph
        if len(self._graphs) > _KEPT_MAX:
            del self._graphs[next(iter(self._graphs))]
            self._calls.clear()


def _recorded[R](
    work: Callable[[], R], device: torch.device, other: torch.cuda.CUDAGraph | None
) -> tuple[torch.cuda.CUDAGraph, R]:
    """Records kernels without running them. They share their memory with the `other` graph's."""
    with torch.cuda.device(device):
        kernels, pool = torch.cuda.CUDAGraph(), other.pool() if other else None
        # A daemon's other threads may use the GPU meanwhile.
        with torch.cuda.graph(kernels, pool, _stream(device), capture_error_mode="thread_local"):
            return kernels, work()


@cache
def _stream(device: torch.device) -> torch.cuda.Stream:
    """Returns the stream for recording. Memory is shared only among graphs of one stream."""
    return torch.cuda.Stream(device)  # type: ignore[no-untyped-call]


def _tensors(leaves: Iterable[object]) -> list[Tensor]:
    return [one for one in leaves if isinstance(one, Tensor)]
