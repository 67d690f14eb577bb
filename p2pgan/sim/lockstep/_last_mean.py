"""The last mean of paired nodes in lockstep, with the transfers that daemons need for it."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from p2pgan.mixing.averaging import Rows, sparse_matrix
from p2pgan.mixing.peer_selection import Arrivals, Neighbors
from p2pgan.overlay.graph import Overlay
from p2pgan.record._result import is_majority, missing_from
from p2pgan.record.schema import MissingReason

_Weights = Mapping[int, int]
"""How much each node's networks count in a mean."""


class MeanTree:
    """A breadth-first tree of each connected part of the overlay, without the nodes `left_out`.

    Its root is the part's first node, or its first in `order`.
    """

    def __init__(
        self, neighbors: Neighbors, left_out: Collection[int], order: Sequence[int] = ()
    ) -> None:
        self._nodes = range(len(neighbors))
        self.members: dict[int, list[int]] = {}
        """The nodes of each tree, by its root."""
        self._levels: dict[int, list[tuple[int, int]]] = {}
        """The edges from a child to its parent, by the child's depth."""
        depths = dict.fromkeys(left_out, 0)
        for root in (node for node in order or self._nodes if node not in depths):
            depths[root], self.members[root] = 0, [root]
            for parent in self.members[root]:
                for child in (node for node in neighbors[parent] if node not in depths):
                    depths[child] = depths[parent] + 1
                    self._levels.setdefault(depths[child], []).append((child, parent))
                    self.members[root].append(child)

    @property
    def edges(self) -> list[tuple[int, int]]:
        """Each child with its parent, from the roots down."""
        return [edge for level in self._levels.values() for edge in level]

    def mean(self) -> Rows:
        """Returns the mixing matrix that gives each node the mean of its tree."""
        root_N = np.array(self._nodes)
        for root, members in self.members.items():
            root_N[members] = root
        roots, row_of_N = np.unique(root_N, return_inverse=True)
        means = [dict.fromkeys(self.members.get(root, [root]), 1) for root in roots.tolist()]
        return self._rows(means)._replace(row_of_N=row_of_N)

    def steps(self) -> Iterator[tuple[Arrivals, Rows]]:
        """Yields the transfers and merges of each level, toward the roots and then back."""
        counts = [1 for _ in self._nodes]
        for edges in reversed(self._levels.values()):
            means = [{node: counts[node]} for node in self._nodes]
            for child, parent in edges:
                means[parent][child] = counts[child]
                counts[parent] += counts[child]
            yield self._step(means)
        for edges in self._levels.values():
            parents = dict(edges)
            yield self._step([{parents.get(node, node): 1} for node in self._nodes])

    def _step(self, means: Sequence[_Weights]) -> tuple[Arrivals, Rows]:
        senders = [[other for other in mean if other != node] for node, mean in enumerate(means)]
        return senders, self._rows(means)

    def _rows(self, means: Sequence[_Weights]) -> Rows:
        lengths = [*map(len, means)]
        weights = np.array([weight for mean in means for weight in mean.values()])
        shares = weights / np.repeat([sum(mean.values()) for mean in means], lengths)
        columns = np.array([node for mean in means for node in mean])
        shape = len(means), len(self._nodes)
        matrix = sparse_matrix((shares, columns, np.cumsum([0, *lengths])), shape)
        return Rows(matrix, np.arange(len(means)))


def trusted(overlay: Overlay, kept_out: Sequence[Collection[str]]) -> Neighbors:
    """Returns each node's neighbors, without the edges that either end has in its `kept_out`."""
    ids = overlay.nodes
    return [
        [one for one in peers if ids[one] not in kept_out[node] and ids[node] not in kept_out[one]]
        for node, peers in enumerate(overlay.neighbor_indices())
    ]


class Decision(NamedTuple):
    is_result: bool
    missing: dict[str, MissingReason]


class Conclusion:
    """The trees of the last mean, and what the daemons' vote would then find."""

    def __init__(
        self, overlay: Overlay, kept_out: Sequence[Collection[str]], diverged: Collection[int]
    ) -> None:
        self._ids, self._kept_out, neighbors = overlay.nodes, kept_out, overlay.neighbor_indices()
        self.tree = MeanTree(trusted(overlay, kept_out), diverged)
        self.roots = {node: root for root, nodes in self.tree.members.items() for node in nodes}
        """The root of each node's tree."""
        self.decisions: dict[int, Decision] = {}
        """What each node knows of the generator that it ends with."""
        self.fetched: dict[int, int] = {}
        """The root of a majority, for each node outside its tree that can fetch its result."""
        for voters in MeanTree(neighbors, ()).members.values():
            self._vote([node for node in voters if node in self.roots], len(voters))

    def _vote(self, nodes: Sequence[int], members: int) -> None:
        """All reports travel with a majority's votes. Without one, a node knows only its own."""
        for root in filter(self.tree.members.__contains__, nodes):
            tree = self.tree.members[root]
            in_mean = {self._ids[node] for node in tree}
            if is_majority(len(tree), members):
                missing = missing_from(in_mean, self._reports(nodes))
                self.decisions |= dict.fromkeys(nodes, Decision(True, missing))
                self.fetched |= dict.fromkeys({*nodes} - {*tree}, root)
                return
            for node in tree:
                self.decisions[node] = Decision(False, missing_from(in_mean, self._reports([node])))

    def _reports(self, nodes: Sequence[int]) -> dict[str, MissingReason]:
        return {peer: "left_out" for node in nodes for peer in self._kept_out[node]}
