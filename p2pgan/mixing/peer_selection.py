"""Chooses which nodes receive whose vectors in an exchange.

A draw takes the overlay's neighbor lists and a random generator, and returns arrivals: for each
node, the indices of the nodes whose vectors it receives. The mixing rule then merges those vectors
(`p2pgan.mixing.averaging`).
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import TypeVar

import numpy as np
from numpy.typing import NDArray

from p2pgan.errors import OverlayError

Neighbors = Sequence[Sequence[int]]
"""For each node, the indices of its neighbors."""

Arrivals = Sequence[Sequence[int]]
"""For each node, the indices of the nodes that it receives from, without duplicates.

If all nodes receive from all, they share one `range(N)`. A node's own vector counts once in the
mean, whether or not its own index is listed."""

T = TypeVar("T")

Draw = Callable[[Neighbors, np.random.Generator], Arrivals]


def push_targets(
    neighbors: Sequence[T],
    fanout: int,
    rng: np.random.Generator,
    probability: float = 1.0,
    taken: Collection[T] = (),
) -> list[T]:
    """Returns `fanout` distinct, uniformly drawn neighbors to push to, or all if there are fewer.

    The result is empty with probability `1 - probability`. Neighbors in `taken` already get the
    node's other network in this round, so they are drawn only if the rest are too few (thesis,
    section 4.2.1 iv).

    Each daemon calls this for itself, and the simulator calls it for every node.
    """
    if probability < 1 and rng.random() >= probability:
        return []
    if taken:
        first = push_targets([one for one in neighbors if one not in taken], fanout, rng)
        again = [one for one in neighbors if one in taken]
        return first + push_targets(again, fanout - len(first), rng)
    count = min(fanout, len(neighbors))
    if count == 1:  # the same draw as `choice`, at a fraction of its cost
        return [neighbors[int(rng.integers(len(neighbors)))]]
    return [neighbors[i] for i in rng.choice(len(neighbors), count, replace=False)] if count else []


def push(fanout: int, probability: float = 1.0, taken: Arrivals = ()) -> Draw:
    """Returns a draw in which each node pushes to `fanout` random neighbors with `probability`.

    A node may thus receive from none or several. `taken` holds the arrivals of the other network,
    whose receivers are avoided as in `push_targets`.
    """
    served: dict[int, list[int]] = {}
    for receiver, senders in enumerate(taken):
        for sender in senders:
            served.setdefault(sender, []).append(receiver)

    def draw(neighbors: Neighbors, rng: np.random.Generator) -> Arrivals:
        arrivals: list[list[int]] = [[] for _ in neighbors]
        for sender, around in enumerate(neighbors):
            for receiver in push_targets(around, fanout, rng, probability, served.get(sender, ())):
                arrivals[receiver].append(sender)
        return arrivals

    return draw


def permutation(*, fixed_points: bool, taken: Arrivals = ()) -> Draw:
    """Returns a draw of random permutations along edges: each node sends and receives one vector.

    In the thesis's experiments a node hears from one neighbor or from itself (section 4.1.2); that
    it also sends to exactly one is our reading. On a complete overlay all such permutations are
    equally likely. On others each allowed pair gets a random cost, and the cheapest permutation is
    taken: close to uniform but not exactly so (an exactly uniform draw means counting perfect
    matchings, which is #P-hard).

    `taken` holds the arrivals of the other network. A node with two or more neighbors then sends
    its networks to different ones. Without fixed points that may be impossible, in which case as
    few nodes as possible send both to the same neighbor.

    Raises (from the draw):
        OverlayError: if fixed points are forbidden and the overlay, such as a star, has no
            permutation without them.
    """

    def draw(neighbors: Neighbors, rng: np.random.Generator) -> Arrivals:
        nodes = len(neighbors)
        is_complete = all(len(around) == nodes - 1 for around in neighbors)
        former = [sources[0] if sources else node for node, sources in enumerate(taken)]
        if is_complete and (fixed_points or nodes > 1):
            sources = _any_permutation(nodes, rng, fixed_points=fixed_points)
            # Fixed points must differ too, so that each network's draw remains uniform.
            while former and nodes > 2 and np.equal(sources, former).any():
                sources = _any_permutation(nodes, rng, fixed_points=fixed_points)
        else:
            sources = _cheapest_permutation(neighbors, rng, former, fixed_points=fixed_points)
        return [[source] if source != node else [] for node, source in enumerate(sources)]

    return draw


def _any_permutation(nodes: int, rng: np.random.Generator, *, fixed_points: bool) -> list[int]:
    """Returns a uniformly random permutation, or a derangement if `fixed_points` is false."""
    own_N = np.arange(nodes)
    while True:
        sources_N = rng.permutation(nodes)
        # About one permutation in e = 2.7 has no fixed point, however many nodes there are.
        if fixed_points or not (sources_N == own_N).any():
            sources: list[int] = sources_N.tolist()
            return sources


def _cheapest_permutation(
    neighbors: Neighbors, rng: np.random.Generator, former: Sequence[int], *, fixed_points: bool
) -> list[int]:
    """Returns each node's sender in a minimum-cost matching with random costs.

    `former` holds the senders of the other network, or is empty.
    """
    from scipy.sparse import coo_array
    from scipy.sparse.csgraph import min_weight_full_bipartite_matching

    own = [[node] if fixed_points else [] for node in range(len(neighbors))]
    columns = [np.array([*own[i], *around], dtype=np.int64) for i, around in enumerate(neighbors)]
    rows_E = np.repeat(np.arange(len(neighbors)), [len(c) for c in columns])
    costs_E = rng.random(len(rows_E)) + 1e-9  # a stored zero would be no edge
    size = (len(neighbors), len(neighbors))
    columns_E = np.concatenate(columns)
    attempts = [costs_E]
    if former:
        has_choice_N = np.array([len(around) > 1 for around in neighbors])
        repeats_E = (np.array(former)[rows_E] == columns_E) & has_choice_N[columns_E]
        is_allowed_E = ~repeats_E | (rows_E == columns_E)
        # Repeating a fixed point costs extra, or the second network would be sent less often.
        attempts = [(costs_E + repeats_E) * is_allowed_E, 1.0 + repeats_E]
    for attempt_E in attempts:
        graph = coo_array((attempt_E, (rows_E, columns_E)), size).tocsr()
        graph.eliminate_zeros()
        with suppress(ValueError):  # there is no permutation along these edges
            return [int(source) for source in min_weight_full_bipartite_matching(graph)[1]]
    raise OverlayError(
        message="on this overlay, no permutation gives every node a different neighbor as sender",
        at="exchange.fixed_points",
        hint="set `exchange.fixed_points=true` or `exchange.draw=push`",
    )


def matching(probability: float) -> Draw:
    """Returns a draw that pairs up neighbors, with each node in at most one pair.

    In random order, each unpaired node asks one unpaired neighbor with `probability`. Daemons pair
    up in the same way: a node that has accepted one request is busy.
    """

    def draw(neighbors: Neighbors, rng: np.random.Generator) -> Arrivals:
        arrivals: list[list[int]] = [[] for _ in neighbors]
        for node in rng.permutation(len(neighbors)).tolist():
            free = [other for other in neighbors[node] if not arrivals[other]]
            if free and not arrivals[node]:
                for other in push_targets(free, 1, rng, probability):
                    arrivals[node], arrivals[other] = [other], [node]
        return arrivals

    return draw


def everyone(neighbors: Neighbors, rng: np.random.Generator) -> Arrivals:
    """Returns arrivals in which every node receives from all, as with a coordinator's mean."""
    del rng
    return [range(len(neighbors))] * len(neighbors)


# --------------------------------------------------------------------------------------------------
# Routing of swapped discriminators (`gossip-swap`).
#
# A discriminator learns the shard of the node that holds it and forgets the others, so it should
# visit every node as often as the overlay allows. On a ring, random partners keep it among a few
# nodes for a long time, whereas moving to the least recently visited neighbor takes it around the
# ring. This rule needs only the discriminator's own trail, which is sent along with it.
#
# The more obvious rule, the neighbor that a *node* has not met for longest, sends discriminators
# back and forth: two rounds of a tournament undo each other.
#
# Shape letters: N nodes.

Neighbor = TypeVar("Neighbor")

Trail = Sequence[Neighbor]
"""The distinct nodes that a discriminator has visited, the most recent last."""


def extended(trail: Trail[Neighbor], node: Neighbor) -> list[Neighbor]:
    """Returns a discriminator's trail after it has arrived at `node`."""
    return [*(former for former in trail if former != node), node]


def stops(
    trail: Trail[Neighbor], around: Sequence[Neighbor], rng: np.random.Generator
) -> list[Neighbor]:
    """Returns the neighbors in a discriminator's order of preference: unvisited ones first, in
    random order, and then the least recently visited."""
    shuffled = [around[i] for i in rng.permutation(len(around))]
    when = {node: place for place, node in enumerate(trail)}
    return sorted(shuffled, key=lambda node: when.get(node, -1))


class Tours:
    """Tracks all discriminators of a lockstep run, and chooses which nodes swap them."""

    STATE = ("held", "_trails", "_rounds_alone")

    def __init__(self, nodes: int, *, is_random: bool = False) -> None:
        """With `is_random`, discriminators go to any neighbor, not the least recently visited."""
        self.held = list(range(nodes))
        """The discriminator that each node holds, identified by the node where it started."""
        self._trails: list[Trail[int]] = [[node] for node in range(nodes)]
        self._rounds_alone = np.zeros(nodes, dtype=np.int64)
        self._is_random = is_random

    def swap(self, neighbors: Neighbors, rng: np.random.Generator) -> list[int]:
        """Performs one round of swaps, in which each node swaps with at most one neighbor.

        Nodes that have gone longest without a swap choose first. Ties are broken at random.

        Returns:
            For each node, the index of its swap partner, or its own if no neighbor was free.
        """
        nodes = len(neighbors)
        sources = list(range(nodes))
        free = set(sources)
        for node in np.lexsort((rng.random(nodes), -self._rounds_alone)).tolist():
            if node not in free:
                continue
            around = [other for other in neighbors[node] if other in free and other != node]
            trail = [] if self._is_random else self._trails[self.held[node]]
            for other in stops(trail, around, rng)[:1]:
                sources[node], sources[other] = other, node
                free -= {node, other}
        self._rounds_alone += 1
        self._rounds_alone[[node for node in range(nodes) if node not in free]] = 0
        self.held = [self.held[source] for source in sources]
        for node, discriminator in enumerate(self.held):
            self._trails[discriminator] = extended(self._trails[discriminator], node)
        return sources


# --------------------------------------------------------------------------------------------------
# Assignment of discriminators to images, for nodes that ask for feedback in every iteration.


def in_turns(neighbors: Neighbors, count: int, rng: np.random.Generator) -> NDArray[np.int64]:
    """Assigns each node a random neighbor to ask in each of `count` turns.

    No node is asked twice in a turn, so all have equal work and can do it in parallel. No node asks
    the same neighbor twice. A node that finds no free neighbor asks itself.

    Returns:
        For each turn and node the node that it asks, `(T, N)`.
    """
    from scipy.optimize import linear_sum_assignment

    nodes = len(neighbors)
    costs_NN = np.full((nodes, nodes), np.inf)
    for node, around in enumerate(neighbors):
        costs_NN[node, list(around)] = rng.random(len(around))
    np.fill_diagonal(costs_NN, nodes)  # asking oneself costs more than all else
    turns = np.empty((count, nodes), dtype=np.int64)
    own_N = np.arange(nodes)
    for turn_N in turns:
        turn_N[:] = linear_sum_assignment(costs_NN)[1]
        costs_NN[own_N, turn_N] = np.where(turn_N == own_N, nodes, np.inf)
    return turns
