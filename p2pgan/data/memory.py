"""Holds the images, data sets and loaders that a Python program passes in; none is written.

A configuration names them `memory:DIGEST` in place of a path. The name is valid in this process and
its forks, as long as something references the `MemoryImages`.
"""

import copy
import hashlib
import itertools
import secrets
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final
from weakref import WeakValueDictionary

import numpy as np
from torch.utils.data import DataLoader, IterableDataset, Subset

from p2pgan.data.arrays import ArrayPart
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import MEMORY
from p2pgan.data.examples import Examples
from p2pgan.errors import DataError
from p2pgan.system.children import may_fork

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

    def shared_by(self, nodes: int) -> list[Stream]:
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
    own = copy.deepcopy(loader, kept | {id(loader._iterator): None})
    if own.num_workers and own.multiprocessing_context is None and may_fork():
        # Unlike Python's default, a fork needs no pickle of the lambdas or a notebook's classes.
        own.multiprocessing_context = "fork"
    return own


class _Indices(Sequence[int]):
    """A sequence view of a NumPy index array that yields Python ints, without building a list."""

    def __init__(self, values: np.ndarray) -> None:
        self._values = values

    def __len__(self) -> int:
        return len(self._values)

    def __getitem__(self, place: Any) -> Any:
        return self._values[place].tolist()


Site = Sequence[ArrayPart] | Path | Examples
"""A node's images, or their path."""


@dataclass(frozen=True, eq=False)
class MemoryImages:
    """Images that a Python program passed in: either one set for all nodes, or one set per node."""

    name: str
    sites: Mapping[str, Site]
    """Images by node; a single set has the empty key."""
    classes: tuple[str, ...]
    """The class names in the order of the program's labels; empty if it gave no order."""
    streams: Mapping[str, Stream] = field(default_factory=dict)
    """The data of a `Task` by node. `sites` then holds stand-ins, used for scores and sizes."""

    @property
    def shapes(self) -> set[tuple[int, ...]]:
        """The distinct image shapes `(C, H, W)` of the arrays that were passed in."""
        arrays = [site for site in self.sites.values() if isinstance(site, Sequence)]
        return {part.images.shape[1:] for parts in arrays for part in parts}

    @property
    def is_numbered(self) -> bool:
        """Whether the class names are just the numbers `0`, `1`, `2` and so on."""
        return bool(self.classes) and self.classes == tuple(map(str, range(len(self.classes))))


_held: WeakValueDictionary[str, MemoryImages] = WeakValueDictionary()


def hold(
    sites: Mapping[str, Site],
    classes: tuple[str, ...] = (),
    streams: Mapping[str, Stream] | None = None,
) -> MemoryImages:
    """Registers in-memory images under a name `memory:DIGEST`, by which `held` finds them again.

    `sites` maps each node to its images. The name is valid while the result is referenced.
    """
    digest = hashlib.sha256(repr(classes).encode())
    for node, site in sites.items():
        if isinstance(site, Path):
            digest.update(repr((node, str(site))).encode())
            continue
        if isinstance(site, Examples):
            for array in (site.inputs, site.targets):
                digest.update(repr((node, array.shape, array.dtype.kind, site.tests)).encode())
                digest.update(array.tobytes())
            continue
        for part in site:
            about = node, part.images.shape, [*part.labels], [*part.patient_ids], part.is_test
            digest.update(repr(about).encode())
            digest.update(part.images.data)
            if part.masks is not None:
                digest.update(repr(part.masks.shape).encode() + part.masks.tobytes())
    name = f"{MEMORY}:{digest.hexdigest()[:16]}"
    if streams:  # equal stand-ins may stand for other data
        name += secrets.token_hex(4)
        return _held.setdefault(name, MemoryImages(name, sites, classes, streams))
    return _held.setdefault(name, MemoryImages(name, sites, classes))


def is_held(name: str) -> bool:
    """Returns whether a data set name has the form `memory:…`, which denotes in-memory images."""
    return name.startswith(f"{MEMORY}:")


def held(name: str) -> MemoryImages:
    """Returns the in-memory images that `hold` registered under `name`.

    Raises:
        MissingDataError: if this process does not have them.
    """
    if (images := _held.get(name)) is None:
        raise MissingDataError(
            message="the run's images came from a Python program, and are not stored",
            got="none: a run does not store them",
            at=f"`{name}`",
            hint="pass them as `data` in Python, or name a file or folder of them with `--data`",
        )
    return images


def place_of(node: str) -> str:
    """Returns how error messages refer to a node's in-memory images, such as `data[alice]`."""
    return f"data[{node}]" if node else "data"


def class_names(dataset: Any) -> tuple[str, ...]:
    """Returns a data set's class names from its `classes` attribute, as in torchvision.

    The result is empty if it has no valid names, or a `target_transform` changes the labels.
    """
    if isinstance(dataset, Subset):
        return class_names(dataset.dataset)
    names = getattr(dataset, "classes", None)
    if not isinstance(names, list | tuple) or getattr(dataset, "target_transform", None):
        return ()
    are_names = all(isinstance(name, str) and name for name in names)
    return tuple(names) if are_names and len({*names}) == len(names) else ()
