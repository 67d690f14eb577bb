"""Divides the training images: into one seeded shard per node, and each shard into batches.

Schemes are named as on the command line, such as `by-class:2`. Every image goes to exactly one
node, unless `by-class` assigns its class to none.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import numpy as np
import numpy.typing as npt

from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.paper import class_bars, class_bars_inches, new_figure, rendered, short, styled
from p2pgan.pixels import Indices, Labels
from p2pgan.seeds import NoiseSource, go_to, position, stream

Shards = list[Indices]

SCHEMES = ("iid", "by-class:K", "dirichlet:ALPHA", "quantity:ALPHA")
"""The schemes that `partition` accepts. `by-class` alone means `by-class:1`."""


@dataclass(frozen=True)
class Shard:
    """The number of training images that a node holds, in total and per class."""

    node: str
    size: int
    counts: tuple[int, ...]
    """Images of each class."""


def partition(spec: str, labels: Labels, nodes: int, rng: np.random.Generator) -> Shards:
    """Cuts a data set into one shard per node.

    - `iid`: the images are shuffled and split evenly; sizes differ by one at most.
    - `by-class:K`: node `i` holds the `K` classes from `i K` on, wrapping around; a class that
      several nodes hold is shared evenly among them (the thesis's non-i.i.d. split, chapter 4).
    - `dirichlet:ALPHA`: each class is divided in proportions drawn from a symmetric Dirichlet
      distribution (Hsu et al. 2019; Yurochkin et al. 2019). Small `ALPHA`: few classes per node;
      large: nearly i.i.d. Unlike those papers, small shards are not redrawn.
    - `quantity:ALPHA`: classes mixed as in `iid`, sizes in proportions drawn likewise.

    Returns:
        For each node the sorted positions of its images, int64; disjoint; possibly empty.
    Raises:
        DataError: for an unknown scheme, an invalid parameter, or no nodes.
    """
    if nodes < 1:
        raise DataError(expected="at least 1 node", got=f"`{nodes}`", at="nodes")
    scheme, _, parameter = spec.partition(":")
    if scheme not in _CUTS:
        raise unknown_name(DataError, "a known partition", spec, SCHEMES, "--partition")
    shards = _CUTS[scheme](parameter, labels, nodes, rng)
    return [np.sort(shard).astype(np.int64) for shard in shards]


def check_shards(shards: Sequence[Indices], batch_size: int, nodes: Sequence[str]) -> None:
    """Checks that each node has at least one full batch of images.

    `shards[i]` holds the image indices of the node `nodes[i]`.

    Raises:
        DataError: naming the node with the fewest images, if it has too few.
    """
    sizes = [len(shard) for shard in shards]
    smallest = int(np.argmin(sizes))
    if sizes[smallest] < batch_size:
        raise DataError(
            message=f"a node gets {sizes[smallest]} images, fewer than one batch of {batch_size}",
            at=f"node {nodes[smallest]}, the smallest of {len(shards)} shards",
            hint="use fewer nodes, a smaller `--batch-size` or a more even `--partition`",
        )


def unheld(shards: Iterable[Indices], labels: Labels, classes: int) -> list[int]:
    """Returns the classes of which no node has an image, given each node's image indices."""
    held = {int(label) for shard in shards for label in np.unique(labels[shard])}
    return [label for label in range(classes) if label not in held]


def describe(
    shards: Sequence[Indices], labels: Labels, classes: int, nodes: Sequence[str] | None = None
) -> list[Shard]:
    """Returns the size and class counts of each shard. `nodes` defaults to `"0", "1", …`."""
    names = nodes if nodes is not None else [str(index) for index in range(len(shards))]
    return [
        Shard(
            node=node,
            size=len(shard),
            counts=tuple(np.bincount(labels[shard], minlength=classes).tolist()),
        )
        for node, shard in zip(names, shards, strict=True)
    ]


def _iid(parameter: str, labels: Labels, nodes: int, rng: np.random.Generator) -> Shards:
    if parameter:
        expected = "`iid` without a parameter"
        raise DataError(expected=expected, got=f"`iid:{parameter}`", at="--partition")
    return np.array_split(rng.permutation(len(labels)), nodes)


def _by_class(parameter: str, labels: Labels, nodes: int, rng: np.random.Generator) -> Shards:
    classes = int(labels.max()) + 1 if len(labels) else 0
    held = _classes_per_node(parameter, classes)
    owners: list[list[int]] = [[] for _ in range(classes)]
    for node in range(nodes):
        for turn in range(held):
            owners[(node * held + turn) % classes].append(node)
    shards: list[list[Indices]] = [[] for _ in range(nodes)]
    for label, sharing in enumerate(owners):
        if sharing:
            deck = rng.permutation(np.flatnonzero(labels == label))
            for node, piece in zip(sharing, np.array_split(deck, len(sharing)), strict=True):
                shards[node].append(piece)
    return [np.concatenate(pieces) for pieces in shards]


def _dirichlet(parameter: str, labels: Labels, nodes: int, rng: np.random.Generator) -> Shards:
    alpha = _alpha("dirichlet", parameter)
    shards: list[list[Indices]] = [[] for _ in range(nodes)]
    for label in np.unique(labels):
        deck = rng.permutation(np.flatnonzero(labels == label))
        for node, piece in enumerate(_cut(deck, _proportions(alpha, nodes, rng))):
            shards[node].append(piece)
    return [np.concatenate(pieces) if pieces else _NOTHING for pieces in shards]


def _quantity(parameter: str, labels: Labels, nodes: int, rng: np.random.Generator) -> Shards:
    alpha = _alpha("quantity", parameter)
    deck = rng.permutation(len(labels))
    return _cut(deck, _proportions(alpha, nodes, rng))


def _proportions(alpha: float, nodes: int, rng: np.random.Generator) -> npt.NDArray[np.float64]:
    """Draws proportions from a symmetric Dirichlet distribution.

    If `alpha` is so small that all gamma variables underflow, one node gets everything, as in the
    limit.
    """
    drawn = rng.dirichlet(np.full(nodes, alpha))
    if np.isfinite(drawn).all() and np.isclose(drawn.sum(), 1.0):
        return drawn
    everything = np.zeros(nodes)
    everything[rng.integers(nodes)] = 1.0
    return everything


def _cut(deck: Indices, proportions: npt.NDArray[np.float64]) -> Shards:
    """Splits the index array `deck` into consecutive pieces with sizes in the given proportions."""
    ends = np.rint(np.cumsum(proportions)[:-1] * len(deck)).astype(np.int64)
    return np.split(deck, ends)


def _classes_per_node(parameter: str, classes: int) -> int:
    text = parameter or "1"
    if not (text.isascii() and text.isdigit() and 1 <= int(text) <= classes):
        raise DataError(
            expected=f"`by-class:K` with K from 1 to {classes}, the number of classes",
            got=f"`by-class:{parameter}`",
            at="--partition",
        )
    return int(text)


def _alpha(scheme: str, parameter: str) -> float:
    try:
        alpha = float(parameter)
    except ValueError:
        alpha = 0.0
    if not 0 < alpha < float("inf"):
        got = f"`{scheme}:{parameter}`" if parameter else f"`{scheme}`"
        raise DataError(
            expected=f"`{scheme}:ALPHA` with ALPHA above 0, such as `{scheme}:0.5`",
            got=got,
            at="--partition",
        )
    return alpha


_NOTHING = np.empty(0, dtype=np.int64)

_CUTS: dict[str, Callable[[str, Labels, int, np.random.Generator], Shards]] = {
    "iid": _iid,
    "by-class": _by_class,
    "dirichlet": _dirichlet,
    "quantity": _quantity,
}


# --------------------------------------------------------------------------------------------------
# Data poisoning by hostile members


def poisoned(data: Dataset, shards: Mapping[str, np.ndarray], kind: str, seed: int) -> Dataset:
    """Returns a copy of the data set in which the attacking nodes' training data is corrupted.

    - `wrong-labels`: every label is shifted to the next class.
    - `one-class`: the node's images are replaced by repeats of those of its largest class.
    - `inverted-images`: pixel values are inverted.
    - `noise-images`: pixels are independent uniform noise.

    Args:
        data: the data set, which is not modified.
        shards: the indices of each attacking node's training images; disjoint.
        kind: one of the attacks above.
        seed: the run's seed.
    """
    images, labels = data.images.copy(), data.labels.copy()
    for node, shard in shards.items():
        match kind:
            case "wrong-labels":
                labels[shard] = (labels[shard] + 1) % data.classes
            case "one-class":
                most = np.bincount(data.labels[shard]).argmax()
                repeated = np.resize(shard[data.labels[shard] == most], len(shard))
                images[shard], labels[shard] = data.images[repeated], most
            case "inverted-images":
                images[shard] = 255 - images[shard]
            case "noise-images":
                rng = stream(seed, node, "attack")
                images[shard] = rng.integers(0, 256, images[shard].shape, np.uint8)
            case _:
                raise AssertionError(kind)
    return replace(data, images=images, labels=labels)


SUFFIXES = (".png", ".svg", ".pdf")


def draw_shards(shards: Sequence[Shard], title: str, path: Path) -> None:
    """Draws each node's class counts as a stacked bar, and saves the chart as PNG, SVG or PDF.

    Raises:
        DataError: for another suffix, or if the file cannot be written.
    """
    check_suffix(path)
    counts = np.array([shard.counts for shard in shards])
    classes = [str(label) for label in range(counts.shape[1])]
    with styled():
        figure = new_figure(class_bars_inches(len(shards), classes) + 0.2, caption=title)
        axes = figure.add_subplot(title=short(title, 50))
        class_bars(axes, [shard.node for shard in shards], classes, counts)
    write_atomic(path, rendered(figure, path.suffix.lower().removeprefix(".")), DataError)


def check_suffix(path: Path) -> None:
    """Checks that `draw_shards` can write a file with this suffix.

    Raises:
        DataError: if the suffix is not in `SUFFIXES`.
    """
    if path.suffix.lower() not in SUFFIXES:
        raise unknown_name(DataError, "a picture suffix", path.suffix, SUFFIXES, str(path))


class BatchSampler:
    """Draws batches endlessly from a node's share of the images (its shard), reshuffled each pass.

    The order depends only on `rng`, not on how many batches are taken at a time. A real node that
    takes one batch therefore sees the same images as a simulator that takes a thousand. A batch may
    straddle two passes, so no image is left out of a pass.

    Args:
        indices: the positions of the node's images among the data set's training images.
        batch_size: images per batch.
        rng: the random generator that shuffles; nothing else may draw from it.
        repeats: whether a batch may be larger than the shard, and so repeat images.
    Raises:
        DataError: if the shard is empty, or smaller than a batch without `repeats`.
    """

    def __init__(
        self,
        indices: Indices,
        batch_size: int,
        rng: np.random.Generator,
        *,
        repeats: bool = False,
    ) -> None:
        if batch_size < 1 or len(indices) < (1 if repeats else batch_size):
            raise DataError(
                expected=f"a batch size from 1 to {len(indices)}, the node's number of images",
                got=f"`{batch_size}`",
                at="batch_size",
                hint="use a smaller batch size or fewer nodes",
            )
        self._indices = np.asarray(indices, dtype=np.int64)
        self._batch_size = batch_size
        self._rng = rng
        self._left = self._indices[:0]
        self._pass_at = ""
        """The generator's state before the latest shuffle."""

    def take(self, count: int) -> Indices:
        """Returns the image indices of the next `count` batches, as int64 `[count, batch_size]`."""
        needed = count * self._batch_size
        passes_missing = -(-max(needed - len(self._left), 0) // len(self._indices))
        passes = [self._next_pass() for _ in range(passes_missing)]
        stream = np.concatenate([self._left, *passes])
        self._left = stream[needed:]
        return stream[:needed].reshape(count, self._batch_size)

    @property
    def position(self) -> str:
        """The sampler's state as text, for `go_to`."""
        left = len(self._left)
        return f"{left} {self._pass_at if left else position(self._rng)}"

    def go_to(self, position: str) -> None:
        """Restores a state that was saved from the `position` of a sampler with the same indices.

        Raises:
            ValueError: if the text is not a valid `position`.
        """
        left, _, where = position.partition(" ")
        go_to(self._rng, where)
        whole = self._next_pass() if int(left) else self._indices[:0]
        self._left = whole[len(whole) - int(left) :]

    def _next_pass(self) -> Indices:
        self._pass_at = position(self._rng)
        return self._rng.permutation(self._indices)


class PoissonSampler:
    """Draws batches by Poisson sampling: each image joins each batch independently of the others.

    `batch_size` is the mean size; a batch may be empty. The differential privacy guarantee assumes
    this sampling, and an `rng` that is secret and used for nothing else.
    """

    def __init__(
        self, indices: Indices, batch_size: int, rng: NoiseSource, patients: Indices | None = None
    ) -> None:
        """If `patients` gives the patient of each image, the sampler draws patients instead of
        images, and then picks one image of each drawn patient."""
        patients = np.arange(len(indices)) if patients is None else patients
        self._indices = np.asarray(indices, dtype=np.int64)[np.argsort(patients, kind="stable")]
        self._counts = np.unique(patients, return_counts=True)[1]
        self._firsts = self._counts.cumsum() - self._counts
        self._rate, self._rng = batch_size / len(self._counts), rng

    def next(self) -> Indices:
        """Returns the image indices of the next batch, as int64. They are not shuffled."""
        draws = self._rng.random(len(self._counts)) / self._rate
        drawn = np.flatnonzero(draws < 1)  # a draw below 1 is still uniform, and picks the image
        places = self._firsts[drawn] + (draws[drawn] * self._counts[drawn]).astype(np.int64)
        batch: Indices = self._indices[places]
        return batch

    @property
    def position(self) -> str:
        """Always an empty string: unlike `BatchSampler`, this sampler never saves its state."""
        return ""

    def go_to(self, position: str) -> None:
        """Does nothing, since this sampler's state is never restored.

        Privacy requires fresh random batches after a restart, not a repeat of the earlier ones.
        """
