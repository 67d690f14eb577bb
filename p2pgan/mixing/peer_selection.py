"""Chooses which nodes receive whose vectors in an exchange.

A draw takes the overlay's neighbor lists and a random generator, and returns arrivals: for each
node, the indices of the nodes whose vectors it receives. The mixing rule then merges those vectors
(`p2pgan.mixing.averaging`).

`rotation` and `gathering` are written like a user's draw. They depend only on the round, so nodes
need no coordination.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray

from p2pgan.errors import OverlayError
from p2pgan.mixing.own import Exchange

Neighbors = Sequence[Sequence[int]]
"""For each node, the indices of its neighbors."""

Arrivals = Sequence[Sequence[int]]
"""For each node, the indices of the nodes that it receives from, without duplicates.

If all nodes receive from all, they share one `range(N)`. A node's own vector counts once in the
mean, whether or not its own index is listed."""


Draw = Callable[[Neighbors, np.random.Generator], Arrivals]


def push_targets[T](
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
    places = rng.choice(len(neighbors), count, replace=False).tolist() if count else []
    return [neighbors[place] for place in places]


def push(fanout: int, probability: float = 1.0, taken: Arrivals = ()) -> Draw:
    """Returns a function that picks `fanout` random neighbors as receivers for every node.

    Each node sends only with `probability`, and may receive from none or several. `taken` lists
    each node's senders of the other network (generator or discriminator) in this round; a sender
    avoids using the same receiver again.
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
    """Returns a function that picks receivers so that each node sends and receives one network.

    The choice is a random permutation along the overlay's edges. With `fixed_points`, a node may be
    mapped to itself, and then sits the round out. This is our reading of the thesis, section 4.1.2.
    On a complete overlay all permutations are equally likely. On others each edge gets a random
    cost and the cheapest permutation is taken, which is only nearly uniform (exact sampling means
    counting perfect matchings, which is #P-hard).

    `taken` lists each node's sender of the other network (generator or discriminator) in this
    round. A node with two or more neighbors then sends its two networks to different ones. Without
    fixed points that may be impossible, in which case as few nodes as possible repeat a receiver.

    The returned function raises `OverlayError` if fixed points are forbidden and the overlay, such
    as a star, has no permutation without them.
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
    """Returns one sender per node, forming a nearly uniform random permutation along the edges.

    It solves a minimum-cost matching with random costs. `former` is empty, or holds each node's
    sender in an earlier permutation, which is avoided where possible. With `fixed_points`, a node
    may be its own sender.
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
        message="on this overlay, nodes cannot each send to one neighbor and receive from one",
        at="exchange.fixed_points",
        hint="let nodes skip rounds with `exchange.fixed_points=true`, or use `exchange.draw=push`",
    )


def matching(probability: float) -> Draw:
    """Returns a function that pairs up neighbors at random, each node in at most one pair.

    In random order, each unpaired node picks an unpaired neighbor with `probability`. This mimics
    real nodes, which refuse further requests once they have accepted one.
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
    """Returns each node's senders for an exchange in which every node receives from all nodes."""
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


type Trail[Neighbor] = Sequence[Neighbor]
"""The distinct nodes that a discriminator has visited, the most recent last."""


def extended[Neighbor](trail: Trail[Neighbor], node: Neighbor) -> list[Neighbor]:
    """Returns `trail`, the nodes that a discriminator has visited, with `node` as the latest.

    An earlier visit to `node` is removed, so that each node appears once.
    """
    return [*(former for former in trail if former != node), node]


def stops[Neighbor](
    trail: Trail[Neighbor], around: Sequence[Neighbor], rng: np.random.Generator
) -> list[Neighbor]:
    """Sorts the neighbors `around` by where a discriminator should travel next.

    `trail` lists the nodes that it has visited, the latest last. Unvisited neighbors come first, in
    random order, followed by the least recently visited.
    """
    shuffled = [around[i] for i in rng.permutation(len(around)).tolist()]
    when = {node: place for place, node in enumerate(trail)}
    return sorted(shuffled, key=lambda node: when.get(node, -1))


class Tours:
    """Chooses which neighbors swap discriminators in a synchronous simulation of `gossip-swap`.

    It remembers the nodes that each discriminator has visited, to send it to new ones first.
    """

    STATE: ClassVar = {"held": "held", "trails": "_trails", "rounds_alone": "_rounds_alone"}

    def __init__(self, nodes: int, *, is_random: bool = False) -> None:
        """Starts with each of the `nodes` holding its own discriminator.

        With `is_random`, a discriminator moves to a random neighbor instead of the one that it has
        visited least recently.
        """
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
    """Chooses `count` random neighbors that each node asks for discriminator feedback.

    A node asks one neighbor per turn, and never the same one twice. No node is asked twice in a
    turn, so all have equal work and can do it in parallel. A node that finds no free neighbor asks
    itself.

    Returns:
        An array of shape `(count, nodes)` with the index of the node that is asked.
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


def rotation(at: Exchange) -> list[str]:
    """Chooses a node's receiver as in GossipGraD (Daily et al. 2018): 1, 2, 4, … nodes ahead.

    The distance in the list of nodes doubles every round, and restarts at 1 after `⌈log2 n⌉` rounds
    for `n` nodes. If the chosen node is not a reachable neighbor, the next one that is takes its
    place.
    """
    place = {node: index for index, node in enumerate(at.nodes)}
    nodes = len(place)
    target = place[at.node] + 2 ** ((at.round - 1) % (nodes - 1).bit_length())
    return [min(at.neighbors, key=lambda node: (place[node] - target) % nodes)]


def gathering(at: Exchange) -> list[str]:
    """Chooses a node's receiver as in BrainTorrent (Roy et al. 2019).

    In each round, all nodes pick the same random node. Its neighbors send to it, and all other
    nodes send nothing.
    """
    chosen = at.nodes[at.shared_rng.integers(len(at.nodes))]
    return [chosen] if chosen in at.neighbors else []
