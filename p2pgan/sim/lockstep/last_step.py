"""The last step in lockstep: an election of the best pair, or the exact mean of paired nodes.

Every rank runs the whole election, which is cheap, but scores only for its own nodes. No networks
are copied until the end; a node only holds the index of its chosen pair's origin.

The mean is logged with the transfers that daemons need for it.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np
from torch import Tensor

from p2pgan.mixing.averaging import MixingMatrix, sparse_matrix
from p2pgan.mixing.last_step import WORST, ElectionSchedule, Stage, Voter
from p2pgan.mixing.peer_selection import Arrivals, Neighbors
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.absences import is_majority, missing_from
from p2pgan.record.schema import MissingReason
from p2pgan.sim.lockstep.exchange import Entry, ExchangeLog
from p2pgan.sim.parallel.ranks import RankNodes


class Election:
    """Simulates the vote in which nodes choose the best networks after training."""

    def __init__(
        self, plan: LoadedPlan, shares: RankNodes, generators_OP: Tensor, schedule: ElectionSchedule
    ) -> None:
        """Prepares the vote for all nodes; `shares` says which of them are in this process.

        `generators_OP` holds those nodes' generator weights, which must not change during the vote.
        """
        self._plan, self._rank, self._generators_OP = plan, shares, generators_OP
        self._schedule = schedule
        self._voters = [Voter(node) for node in plan.nodes]
        self._index = {node: index for index, node in enumerate(plan.nodes)}

    def play(self, round_: int, arrivals: Arrivals, log: ExchangeLog) -> Iterator[Entry]:
        """Runs round `round_` (from 1) of the vote on the best networks, and yields its log
        records.

        `arrivals[i]` lists the nodes that send to node `i` in this round.
        """
        phase = self._schedule.stage(round_)
        # The votes known at the time of sending.
        books = [voter.book.copy() for voter in self._voters]
        choices = [voter.choice for voter in self._voters] if phase is Stage.SPREADING else []
        if phase is not Stage.JUDGING:  # as with daemons, no votes are sent while judging
            for receiver, sources in enumerate(arrivals):
                for source in sources:
                    self._voters[receiver].book.merge(books[source])
        match phase:
            case Stage.JUDGING:
                yield from self._judge(arrivals, log)
            case Stage.SPREADING:
                for receiver, sources in enumerate(arrivals):
                    yield from self._spread(receiver, sources, choices, log)

    def origins(self) -> list[int]:
        """Returns, for every node, the index of the node whose trained networks it adopts."""
        return [self._index[voter.choice] for voter in self._voters]

    def voters(self) -> Sequence[Voter]:
        """Returns every node's voting state, in node order."""
        return self._voters

    def _judge(self, arrivals: Arrivals, log: ExchangeLog) -> Iterator[Entry]:
        scores = self._scores(arrivals)
        for receiver, sources in enumerate(arrivals):
            voter = self._voters[receiver]
            for source, score in zip(sources, scores[receiver], strict=False):
                origin = self._plan.nodes[source]
                if voter.may_judge(origin):
                    voter.judged(origin, score)
                    yield from log.judged(source, receiver, score)
                else:
                    yield from log.dropped(source, receiver, "judged before", "judge")

    def _scores(self, arrivals: Arrivals) -> np.ndarray:
        """Has every node score the generators that it receives, on its own data.

        Entry `[i, k]` of the result is node `i`'s score for the generator of node `arrivals[i][k]`,
        or 0 if no score is needed.
        """
        most = max(map(len, arrivals))
        nodes, own = self._plan.nodes, self._rank.own
        scores_OK = np.zeros((len(own), most))
        for k in range(most):
            sources_N = [
                sources[k] if k < len(sources) else node for node, sources in enumerate(arrivals)
            ]
            fetched = self._rank.fetch(sources_N, self._generators_OP)
            for place, node in enumerate(own):
                if self._voters[node].may_judge(nodes[sources_N[node]]):
                    vector_P = fetched[place]
                    scores_OK[place, k] = min(WORST, self._plan.judge(vector_P, nodes[node]))
        return self._rank.gather(scores_OK)

    def _spread(
        self, receiver: int, sources: Sequence[int], choices: Sequence[str], log: ExchangeLog
    ) -> Iterator[Entry]:
        voter = self._voters[receiver]
        for source in sorted(sources, key=lambda source: voter.merit(choices[source])):
            if voter.is_better(choices[source]):
                voter.keep(choices[source])
                yield from log.adopted(source, receiver)
            else:
                yield from log.dropped(source, receiver, "not better", "adopt")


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

    def mean(self) -> MixingMatrix:
        """Returns the mixing matrix that gives each node the mean of its tree."""
        root_N = np.array(self._nodes)
        for root, members in self.members.items():
            root_N[members] = root
        roots, row_of_N = np.unique(root_N, return_inverse=True)
        means = [dict.fromkeys(self.members.get(root, [root]), 1) for root in roots.tolist()]
        return self._rows(means)._replace(row_of_N=row_of_N)

    def steps(self) -> Iterator[tuple[Arrivals, MixingMatrix]]:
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

    def _step(self, means: Sequence[_Weights]) -> tuple[Arrivals, MixingMatrix]:
        senders = [[other for other in mean if other != node] for node, mean in enumerate(means)]
        return senders, self._rows(means)

    def _rows(self, means: Sequence[_Weights]) -> MixingMatrix:
        lengths = [*map(len, means)]
        weights = np.array([weight for mean in means for weight in mean.values()])
        shares = weights / np.repeat([sum(mean.values()) for mean in means], lengths)
        columns = np.array([node for mean in means for node in mean])
        shape = len(means), len(self._nodes)
        matrix = sparse_matrix((shares, columns, np.cumsum([0, *lengths])), shape)
        return MixingMatrix(matrix, np.arange(len(means)))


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
