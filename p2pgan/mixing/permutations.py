"""Draws the permutation of each round, for nodes that run at their own pace.

The draws depend only on the overlay and the seed, so every node finds the same ones without a
message. On the overlay that a run begins with, they are those of the lockstep simulator.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache, partial

import numpy as np
from numpy.typing import NDArray

from p2pgan.mixing.pairing import Neighbors
from p2pgan.mixing.peer_selection import Arrivals, permutation
from p2pgan.seeds import EVERYONE, stream


class Permutations:
    """Finds each node's sender and receiver, once for all nodes of a process.

    Args:
        first: each node's neighbors as indices, in the order of the overlay's nodes.
        bundles: the number of bundles of networks that travel apart.
    Raises:
        OverlayError: if the overlay has no permutation without fixed points, and needs one.
    """

    def __init__(
        self, first: Mapping[str, Sequence[int]], seed: int, bundles: int, *, fixed_points: bool
    ) -> None:
        self._first, self._seed, self._bundles = _Graph(first), seed, bundles
        rng = stream(seed, EVERYONE, "draws")
        self._next = partial(self._first.draw, bundles, rng, fixed_points=fixed_points)
        self._drawn = [self._next()]
        self._seen: Neighbors | None = None
        self._graph = self._first
        self._drawn_anew = lru_cache(maxsize=16)(self._draw_anew)

    def ends(self, overlay: Neighbors | None, node: str, round: int) -> list[tuple[str, str]]:
        """Returns a node's sender and receiver for each group; the node itself if it has none.

        `overlay` is that of the living members, or `None` for the first one.
        """
        if overlay is not self._seen:
            self._seen, self._graph = overlay, self._graph_of(overlay)
        graph = self._graph
        if node not in graph.places:
            return [(node, node)] * self._bundles
        while graph is self._first and len(self._drawn) < round:
            self._drawn.append(self._next())
        is_first = graph is self._first
        ends_G2N = self._drawn[round - 1] if is_first else self._drawn_anew(graph, round)
        ends = ends_G2N[:, :, graph.places[node]].tolist()
        return [(graph.nodes[sender], graph.nodes[receiver]) for sender, receiver in ends]

    def _graph_of(self, overlay: Neighbors | None) -> _Graph:
        first = self._first
        if overlay is None or (overlay.keys() == first.places.keys() and first.has_edges(overlay)):
            return first
        places = {node: place for place, node in enumerate(sorted(overlay))}
        return _Graph({node: sorted(places[peer] for peer in overlay[node]) for node in places})

    def _draw_anew(self, graph: _Graph, round: int) -> NDArray[np.int32]:
        """Draws on a changed overlay, which may have no permutation without fixed points."""
        rng = stream(self._seed, f"{EVERYONE} {round}", "draws")
        return graph.draw(self._bundles, rng, fixed_points=True)


class _Graph:
    def __init__(self, around: Mapping[str, Sequence[int]]) -> None:
        self.nodes, self._around = [*around], [*around.values()]
        self.places = {node: place for place, node in enumerate(around)}

    def has_edges(self, overlay: Neighbors) -> bool:
        rows = zip(self.nodes, self._around, strict=True)
        return all({self.nodes[peer] for peer in row} == {*overlay[node]} for node, row in rows)

    def draw(
        self, bundles: int, rng: np.random.Generator, *, fixed_points: bool
    ) -> NDArray[np.int32]:
        """Returns the senders and the receivers of all nodes, `(groups, 2, nodes)`."""
        arrivals: Arrivals = ()
        ends = []
        for _ in range(bundles):
            arrivals = permutation(fixed_points=fixed_points, taken=arrivals)(self._around, rng)
            senders = [sources[0] if sources else node for node, sources in enumerate(arrivals)]
            ends.append([senders, np.argsort(senders)])
        return np.array(ends, dtype=np.int32)
