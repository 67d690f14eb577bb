"""Draws the pairs of neighbors that average their networks in each round.

The draw depends only on the overlay and the seed, so every node finds the same pairs without a
message. It is a random cycle of matchings that covers every edge. Every connected overlay therefore
mixes, and a node meets each of its neighbors before the cycle repeats.
"""

from collections.abc import Collection, Iterator, Mapping
from itertools import count

import numpy as np

from p2pgan.seeds import EVERYONE, stream

Neighbors = Mapping[str, Collection[str]]
Matching = dict[str, str]
"""The partner of each node that has one."""


class Pairing:
    """The partners of all nodes of one overlay."""

    def __init__(self, neighbors: Neighbors, seed: int) -> None:
        self.neighbors = neighbors
        rng = stream(seed, EVERYONE, "draws")
        self._nodes = _shuffled(neighbors, rng)
        self._places = {node: place for place, node in enumerate(self._nodes)}
        others = len(neighbors) - 1
        is_complete = all(len(around) == others for around in neighbors.values())
        self._matchings = [] if is_complete else _matchings(neighbors, rng)
        self._order: list[int] = rng.permutation(len(self._matchings) or others | 1).tolist()

    @property
    def period(self) -> int:
        """The number of rounds after which the pairs repeat."""
        return len(self._order)

    def partner(self, node: str, round: int, group: int = 0) -> str | None:
        """Returns the neighbor with which `node` averages after a round, if there is one.

        A second `group` of networks is half a cycle ahead, so that it goes to another neighbor.
        """
        length = len(self._order)
        turn = self._order[(round + group * (length // 2)) % length]
        if self._matchings:
            return self._matchings[turn].get(node)
        return self._opponent(node, turn) if node in self._places else None

    def _opponent(self, node: str, turn: int) -> str | None:
        """Pairs the nodes of a complete overlay as a round-robin tournament does.

        An odd number of nodes stand in a circle, and each faces its mirror image about the node
        `turn`. That node meets the one outside the circle, if there is one.
        """
        place, circle = self._places[node], len(self._order)
        if place == circle:
            return self._nodes[turn]
        other = circle if place == turn else (2 * turn - place) % circle
        return self._nodes[other] if other < len(self._nodes) else None


class Pairings:
    """Finds the pairing of a run's current overlay, once for all nodes of a process."""

    def __init__(self, neighbors: Neighbors, seed: int) -> None:
        self._seed = seed
        self.first = self._latest = Pairing(neighbors, seed)

    def of(self, neighbors: Neighbors | None) -> Pairing:
        """Returns the pairing of an overlay; `None` stands for the one that the run began with."""
        if neighbors is None:
            return self.first
        if neighbors is not self._latest.neighbors:
            self._latest = Pairing(neighbors, self._seed)
        return self._latest


def _shuffled(nodes: Collection[str], rng: np.random.Generator) -> list[str]:
    ordered = sorted(nodes)
    return [ordered[place] for place in rng.permutation(len(ordered))]


def _matchings(neighbors: Neighbors, rng: np.random.Generator) -> list[Matching]:
    """Colors the edges greedily, and then pairs the neighbors that a color has left out."""
    shuffled = {node: _shuffled(neighbors[node], rng) for node in _shuffled(neighbors, rng)}
    matchings: list[Matching] = [{}]
    for one, other in _edges(shuffled):
        for color in count():
            if color == len(matchings):
                matchings.append({})
            if one not in matchings[color] and other not in matchings[color]:
                matchings[color] |= {one: other, other: one}
                break
    for matching in matchings:
        for one, around in shuffled.items():
            if one not in matching and (free := [peer for peer in around if peer not in matching]):
                other = free[rng.integers(len(free))]
                matching |= {one: other, other: one}
    return matchings


def _edges(neighbors: Neighbors) -> Iterator[tuple[str, str]]:
    """Yields each edge once, depth first, so that the colors along a ring alternate."""
    visited: set[str] = set()
    stack = [*neighbors]
    while stack:
        node = stack.pop()
        if node not in visited:
            visited.add(node)
            onward = [peer for peer in neighbors[node] if peer not in visited]
            yield from ((node, peer) for peer in onward)
            stack += onward
