"""Divides the training images into one seeded shard for each node.

Schemes are named as on the command line, such as `by-class:2`. Every image goes to exactly one
node, unless `by-class` assigns its class to none.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

import numpy as np
import numpy.typing as npt

from p2pgan.errors import DataError, unknown_name
from p2pgan.pixels import Indices, Labels

Shards = list[Indices]

SCHEMES = ("iid", "by-class:K", "dirichlet:ALPHA", "quantity:ALPHA")
"""The schemes that `partition` accepts. `by-class` alone means `by-class:1`."""


@dataclass(frozen=True)
class ShardCounts:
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
) -> list[ShardCounts]:
    """Returns the size and class counts of each shard. `nodes` defaults to `"0", "1", …`."""
    names = nodes if nodes is not None else [str(index) for index in range(len(shards))]
    return [
        ShardCounts(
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
