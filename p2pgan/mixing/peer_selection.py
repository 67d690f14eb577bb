"""Which nodes receive whose vectors at an exchange.

A draw looks at the overlay's neighbors and a stream of randomness and returns arrivals: for each
node, the indices of the nodes whose vectors reach it. What a node does with them is the mixing
rule's matter (`p2pgan.mixing.averaging`).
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
"""For each node, the indices of the nodes that it hears from, none twice.

Where everyone hears from everyone, it is one `range(N)` for all. A node's own vector counts once,
whether its index is among them, as there, or not, as in all other draws."""

T = TypeVar("T")

Draw = Callable[[Neighbors, np.random.Generator], Arrivals]


def push_targets(
    neighbors: Sequence[T],
    fanout: int,
    rng: np.random.Generator,
    probability: float = 1.0,
    taken: Collection[T] = (),
) -> list[T]:
    """The neighbors that one node pushes to: `fanout` distinct ones, uniformly, or all if fewer;
    none at all but for that probability.

    Those in `taken` get the node's other network in this round, and are drawn only where the rest
    are too few (thesis, section 4.2.1 iv).

    Daemons call this each for itself; the simulator calls it for every node.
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
    """Every node pushes to `fanout` random neighbors with that probability, so a node may hear from
    none or several. `taken` is the draw of the other network, as for `push_targets`."""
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
    """A random permutation along the overlay's edges: each node sends to one and hears from one.

    In the thesis's experiments a node hears from one neighbor or from itself (section 4.1.2); that
    it also sends to exactly one is our reading. On a complete overlay all such permutations are
    equally likely. On others each allowed pair gets a random cost, and the cheapest permutation is
    taken: close to uniform but not exactly so (an exactly uniform draw means counting perfect
    matchings, which is #P-hard).

    `taken` is the draw of the other network: no node with two neighbors sends both to the same one.
    Without fixed points an overlay may leave no such choice; then as few nodes as possible do.

    Raises (from the draw):
        OverlayError: without fixed points, if the overlay has no such permutation, as a star has
            none.
    """

    def draw(neighbors: Neighbors, rng: np.random.Generator) -> Arrivals:
        nodes = len(neighbors)
        is_complete = all(len(around) == nodes - 1 for around in neighbors)
        former = [sources[0] if sources else node for node, sources in enumerate(taken)]
        if is_complete and (fixed_points or nodes > 1):
            sources = _any_permutation(nodes, rng, fixed_points=fixed_points)
            # Fixed points differ as well, so that each network's draw by itself is uniform.
            while former and nodes > 2 and np.equal(sources, former).any():
                sources = _any_permutation(nodes, rng, fixed_points=fixed_points)
        else:
            sources = _cheapest_permutation(neighbors, rng, former, fixed_points=fixed_points)
        return [[source] if source != node else [] for node, source in enumerate(sources)]

    return draw


def _any_permutation(nodes: int, rng: np.random.Generator, *, fixed_points: bool) -> list[int]:
    """A uniformly random permutation, or derangement."""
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
    """The source of each node; `former` has those of the other network, or is empty."""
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
        # To stay twice costs more, else the second network would travel less than the first.
        attempts = [(costs_E + repeats_E) * is_allowed_E, 1.0 + repeats_E]
    for attempt_E in attempts:
        graph = coo_array((attempt_E, (rows_E, columns_E)), size).tocsr()
        graph.eliminate_zeros()
        with suppress(ValueError):  # there is no permutation along these edges
            return [int(source) for source in min_weight_full_bipartite_matching(graph)[1]]
    raise OverlayError(
        expected="an overlay in which every node can hear from another at once",
        got="one without a permutation free of fixed points",
        at="exchange.fixed_points",
        hint="leave `exchange.fixed_points` true, or draw by `push`",
    )


def matching(probability: float) -> Draw:
    """Pairs of neighbors, each node in one at most: in random order, every node without a partner
    asks with that probability one neighbor that has none either.

    Daemons pair up in the same way: a node that has answered one request is busy.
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
    """Every node hears from all, as when a coordinator sends the mean back."""
    del rng
    return [range(len(neighbors))] * len(neighbors)


# --------------------------------------------------------------------------------------------------
# Where discriminators go that change places (`gossip-swap`).
#
# A discriminator learns from the shard of the node that holds it, and forgets the others. So it
# should see each of them as often as the overlay lets it. On a ring a random partner leaves it
# among the same few nodes for long; one that goes where it has not been for longest travels round
# and round. The rule needs nothing but the discriminator's own trail, which moves along with it.
#
# The more obvious rule, the neighbor that a *node* has not met for longest, sends discriminators
# back and forth: two rounds of a tournament undo each other.
#
# Shape letters: N nodes.

Neighbor = TypeVar("Neighbor")

Trail = Sequence[Neighbor]
"""Nodes that a discriminator has been at, none twice, the latest last."""


def extended(trail: Trail[Neighbor], node: Neighbor) -> list[Neighbor]:
    """The trail of a discriminator that has come to a node."""
    return [*(former for former in trail if former != node), node]


def stops(
    trail: Trail[Neighbor], around: Sequence[Neighbor], rng: np.random.Generator
) -> list[Neighbor]:
    """Neighbors in the order in which a discriminator would like to go there: where it has never
    been, in random order, then where it has not been for longest."""
    shuffled = [around[i] for i in rng.permutation(len(around))]
    when = {node: place for place, node in enumerate(trail)}
    return sorted(shuffled, key=lambda node: when.get(node, -1))


class Tours:
    """All discriminators of a run that swaps at one instant, and who swaps with whom."""

    STATE = ("held", "_trails", "_rounds_alone")

    def __init__(self, nodes: int, *, is_random: bool = False) -> None:
        """With `is_random`, discriminators go to any neighbor, not the least recently visited."""
        self.held = list(range(nodes))
        """For each node the discriminator that it holds, by the node that it began at."""
        self._trails: list[Trail[int]] = [[node] for node in range(nodes)]
        self._rounds_alone = np.zeros(nodes, dtype=np.int64)
        self._is_random = is_random

    def swap(self, neighbors: Neighbors, rng: np.random.Generator) -> list[int]:
        """One exchange of all nodes, each with one neighbor at most.

        Nodes that were left alone choose first, and then in random order.

        Returns:
            For each node, whose discriminator it has now; its own index, if no neighbor was free.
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
# Whose discriminators judge whose images, where nodes ask each other in every iteration.


def in_turns(neighbors: Neighbors, count: int, rng: np.random.Generator) -> NDArray[np.int64]:
    """A random neighbor for every node in each of `count` turns, none asked twice in a turn.

    So all have the same work, and can do it side by side. No node asks a neighbor twice; one that
    finds no free neighbor asks itself.

    Returns:
        For each turn and node the node that it asks, `(T, N)`.
    """
    from scipy.optimize import linear_sum_assignment

    nodes = len(neighbors)
    costs_NN = np.full((nodes, nodes), np.inf)
    for node, around in enumerate(neighbors):
        costs_NN[node, list(around)] = rng.random(len(around))
    np.fill_diagonal(costs_NN, nodes)  # more than all others together
    turns = np.empty((count, nodes), dtype=np.int64)
    own_N = np.arange(nodes)
    for turn_N in turns:
        turn_N[:] = linear_sum_assignment(costs_NN)[1]
        costs_NN[own_N, turn_N] = np.where(turn_N == own_N, nodes, np.inf)
    return turns
