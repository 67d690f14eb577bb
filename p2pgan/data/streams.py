"""A program's data set or loader, from which a `Task` reads batches as it needs them."""

import copy
import itertools
from collections import deque
from collections.abc import Iterable, Iterator, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

import numpy as np
from torch.utils.data import DataLoader, IterableDataset, Subset

from p2pgan.errors import DataError

_HELD_OUT_MAX: Final = 250
_SIZE_UNKNOWN: Final = 1000


@dataclass(frozen=True)
class Stream:
    """A node's share of a user's PyTorch data set or loader, read on demand and never copied."""

    source: Any
    """An indexed data set, part of which is held out; or a loader or iterable data set, which is
    used unchanged."""
    part: tuple[int, int] = (0, 1)
    """This node's index, and the number of nodes that share the source."""
    classes: tuple[str, ...] = ()
    """The class names by label, if the data set has them."""

    @property
    def _is_indexed(self) -> bool:
        return not isinstance(self.source, DataLoader | IterableDataset)

    @property
    def size(self) -> int:
        """The number of examples in the whole source, or 1000 if it has no length."""
        examples = self.source.dataset if isinstance(self.source, DataLoader) else self.source
        return len(examples) if isinstance(examples, Sized) else _SIZE_UNKNOWN

    def shared_by(self, nodes: int) -> list["Stream"]:
        """Divides the examples evenly into one stream per node.

        Raises `DataError` if several nodes would share a loader or an iterable data set.
        """
        if nodes > 1 and not self._is_indexed:
            message = f"one loader or iterable data set cannot be shared by {nodes} nodes"
            raise DataError(message=message, at="data", hint="pass a list of one loader per node")
        return [replace(self, part=(place, nodes)) for place in range(nodes)]

    def loader(self, batch: int, *, is_held_out: bool = False) -> Iterable[Any]:
        """Returns a loader for one epoch of the training examples, or of the held-out examples.

        Training examples are shuffled by PyTorch's global generator. A source that is a loader or
        an iterable data set is used as it is, and has no held-out part.
        """
        if not self._is_indexed:
            is_loader = isinstance(self.source, DataLoader)
            return _own_copy(self.source) if is_loader else DataLoader(self.source, batch)
        examples = Subset(self.source, _Indices(self._indices(is_held_out=is_held_out)))
        if is_held_out:
            return DataLoader(examples, batch)
        return DataLoader(examples, batch, shuffle=True, drop_last=len(examples) > batch)

    def _indices(self, *, is_held_out: bool) -> np.ndarray:
        held = np.arange(self.size)[:: max(10, -(-self.size // _HELD_OUT_MAX))]
        if is_held_out:
            return held
        return np.delete(np.arange(self.size), held)[self.part[0] :: self.part[1]]

    def batch_at(self, indices: np.ndarray) -> Any:
        """Returns the examples of an indexed data set at these positions, as one batch."""
        return next(iter(DataLoader(Subset(self.source, _Indices(indices)), len(indices))))

    def some(self, batch: int, count: int, *, is_held_out: bool) -> Iterator[Any]:
        """Returns the first batches, which hold about `count` examples."""
        size = getattr(self.source, "batch_size", None) or batch
        loader = replace(self, source=_spare(self.source)).loader(batch, is_held_out=is_held_out)
        return itertools.islice(loader, -(-count // size))


def _spare(source: Any) -> Any:
    """Returns a copy of an iterable data set or its loader that can be read without advancing it.

    Its counters, iterators and random generators are copied, as far as Python can copy them.
    """
    if isinstance(source, DataLoader):
        vars(spare := copy.copy(source))["dataset"] = _spare(source.dataset)
        return spare
    if not isinstance(source, IterableDataset) or hasattr(source, "__del__"):
        return source
    with suppress(TypeError, NotImplementedError):
        source = copy.copy(source)
        for name, value in vars(source).items():
            if any(hasattr(value, key) for key in ("getstate", "get_state", "bit_generator")):
                vars(source)[name] = copy.deepcopy(value)
            elif isinstance(value, Iterator | deque):
                vars(source)[name] = copy.copy(value)
    return source


def _own_copy(loader: DataLoader[Any]) -> DataLoader[Any]:
    """Copies `loader`, keeping its data set but not sharing its random generator or workers."""
    kept = {id(one): one for one in (loader.dataset, loader.collate_fn, loader.worker_init_fn)}
    return copy.deepcopy(loader, kept | {id(loader._iterator): None})


class _Indices(Sequence[int]):
    """A sequence view of a NumPy index array that yields Python ints, without building a list."""

    def __init__(self, values: np.ndarray) -> None:
        self._values = values

    def __len__(self) -> int:
        return len(self._values)

    def __getitem__(self, place: Any) -> Any:
        return self._values[place].tolist()
