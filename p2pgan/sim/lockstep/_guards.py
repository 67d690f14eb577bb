"""The guards of paired nodes in lockstep, and a coordinator's watch over its workers.

Shape letters: N nodes, O nodes of this rank, E values of a network as it is exchanged.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import ClassVar

import numpy as np
from torch import Tensor

from p2pgan.mixing._guard import Gap, Verdict, admitted, gap_between, step_of
from p2pgan.mixing.averaging import Rows, sparse_matrix
from p2pgan.mixing.peer_selection import Arrivals
from p2pgan.protocol._suspicions import Steps, Suspicions
from p2pgan.protocol.gossip._last_mean import precedence, rounds_to_mean
from p2pgan.record.schema import PeerOutOfLine
from p2pgan.run._merging import Details, guards_of, trained_values
from p2pgan.run.plan import RunPlan
from p2pgan.sim.lockstep._last_mean import MeanTree, trusted
from p2pgan.sim.parallel.collectives import RankNodes
from p2pgan.types import NETS, Net

Received = Mapping[Net, Sequence[Tensor]]
"""What each node of this rank has received from its partner."""

Gaps = Iterator[tuple[int, Gap]]
"""The nodes of this rank that have a partner, each with what it measures."""

Forge = Callable[[Net, int, Tensor], Tensor]
"""Returns what a node sends in place of a network that it holds."""


class Guards:
    """Judges every node's partner. Each rank measures for its own nodes, and knows all verdicts."""

    STATE: ClassVar = {"guards": "_guards", "suspicions": "_suspicions"}

    def __init__(self, plan: RunPlan, rank: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        self._plan, self._rank, self._exchanged = plan, rank, exchanged
        self._guards = [[*guards_of(plan, self._own(one)).values()] for one in range(len(rank.own))]
        self._trained = [trained_values(plan, self._own(one), NETS) for one in range(len(rank.own))]
        self._turns = [*map(len, plan.overlay.neighbor_indices())]
        self._suspicions = [Suspicions(leaves_out=True) for _ in plan.nodes]
        self._refused: list[set[str]] = [set() for _ in plan.nodes]
        """The neighbors whose networks each node has found out of line in the last mean."""
        self._news: list[tuple[str, PeerOutOfLine]] = []
        self.details: dict[Sequence[Net], dict[tuple[str, str], Details]] = {}
        """The log fields of the last limited messages, by group, sender and receiver."""

    def _own(self, place: int) -> dict[Net, Tensor]:
        return {net: matrix_OE[place] for net, matrix_OE in self._exchanged.items()}

    def limited(self, received: Received, arrivals: Arrivals, rows: Rows, round_: int) -> Rows:
        """Returns the mixing matrix `rows` with the shares that the guards allow."""
        return self._judged(tuple(received), self._gaps(received, arrivals), arrivals, rows, round_)

    def limited_as_held(
        self, nets: tuple[Net, ...], arrivals: Arrivals, rows: Rows, round_: int
    ) -> Rows:
        """Does the same for an exchange that forges nothing."""
        if len(self._rank.own) == self._rank.nodes:
            return self._judged(nets, self._mutual_gaps(nets, arrivals), arrivals, rows, round_)
        partners = [sources[0] if sources else node for node, sources in enumerate(arrivals)]
        received = {net: self._rank.fetch(partners, self._exchanged[net]) for net in nets}
        return self.limited(received, arrivals, rows, round_)

    def _gaps(self, received: Received, arrivals: Arrivals) -> Gaps:
        for place, node in enumerate(self._rank.own):
            if arrivals[node]:
                sent = {net: vectors[place] for net, vectors in received.items()}
                ours = {net: self._trained[place][net] for net in sent}
                yield node, gap_between(trained_values(self._plan, sent, sent), ours)

    def _mutual_gaps(self, nets: Sequence[Net], arrivals: Arrivals) -> Gaps:
        """Measures each pair once. Its nodes come in a row, while their networks are cached."""
        for node, sources in enumerate(arrivals):
            if sources and node < (partner := sources[0]):
                ours = {net: self._trained[node][net] for net in nets}
                gap = gap_between(self._trained[partner], ours)
                yield from ((node, gap), (partner, gap.mirrored()))

    def _judged(
        self, nets: tuple[Net, ...], gaps: Gaps, arrivals: Arrivals, rows: Rows, round_: int
    ) -> Rows:
        ids, group = self._plan.nodes, self._plan.algorithm.groups.index(nets)
        own = dict.fromkeys(self._rank.own, Verdict())
        for node, gap in gaps:
            guard, peer = self._guards[node - self._rank.own.start][group], ids[arrivals[node][0]]
            apart = None if peer in self._suspicions[node].named else 0.0
            guard.trained()
            own[node] = guard.judge(peer, gap, round=round_, turn=self._turns[node], apart=apart)
        own_O2 = np.array([*own.values()])
        verdicts = [Verdict(*one) for one in self._rank.gather(own_O2).tolist()]
        factors_N, self.details[nets] = np.ones(len(ids)), {}
        for node, (sources, verdict) in enumerate(zip(arrivals, verdicts, strict=True)):
            for partner in sources:
                suspicions, peer = self._suspicions[node], ids[partner]
                factors_N[node] = 0 if peer in suspicions.named else verdict.factor
                if verdict.factor < 1:
                    self.details[nets][peer, ids[node]] = {"excess": verdict.excess}
                if news := suspicions.note(peer, round_, None if verdict.factor else "distance"):
                    self._news.append((ids[node], news))
        return rows if (factors_N == 1).all() else _scaled(rows, factors_N)

    def merged(self, nets: tuple[Net, ...], arrivals: Arrivals) -> None:
        group = self._plan.algorithm.groups.index(nets)
        for guards, node in zip(self._guards, self._rank.own, strict=True):
            if arrivals[node]:
                guards[group].merged()

    def take_news(self) -> Iterator[tuple[str, PeerOutOfLine]]:
        """Yields the records that are due, each with its node."""
        news, self._news = self._news, []
        yield from news

    def end_training(self) -> None:
        """Measures the steps of the nodes that have sat out the last rounds."""
        for guards in self._guards:
            for guard in guards:
                guard.trained()

    def check_last(self, diverged: Collection[int], forged: Forge) -> None:
        """Grows the trees that daemons would, until every node lets its part of the mean pass."""
        plan = self._plan
        order = sorted(range(len(plan.nodes)), key=lambda node: precedence(plan.nodes[node]))[::-1]
        while True:
            tree = MeanTree(trusted(plan.overlay, self.kept_out), diverged, order)
            if self._passes(tree, forged):
                return

    def _passes(self, tree: MeanTree, forged: Forge) -> bool:
        """Lets each parent judge the means of its branches, and then each child the whole mean."""
        held = {net: self._exchanged[net].clone() for net in self._plan.algorithm.shared}
        counts, own = [1 for _ in self._plan.nodes], self._rank.own

        def transfer(sender: int, node: int, nodes: int) -> bool:
            """Gives a node its sender's mean, after which it holds that of so many `nodes`."""
            rows = {net: self._rank.rows([sender], one_OE)[0] for net, one_OE in held.items()}
            sent = {net: forged(net, sender, row_E) for net, row_E in rows.items()}
            if is_admitted := self._admits(node, sender, sent, counts[sender]):
                counts[node] = nodes
                for net in held if node in own else ():
                    held[net][node - own.start].lerp_(sent[net], counts[sender] / nodes)
            return is_admitted

        upward = [
            transfer(child, parent, counts[child] + counts[parent])
            for child, parent in reversed(tree.edges)
        ]
        downward = (transfer(parent, child, counts[parent]) for child, parent in tree.edges)
        return all(upward) and all(downward)

    def _admits(self, node: int, sender: int, mean: Mapping[Net, Tensor], nodes: int) -> bool:
        """Lets a node judge the mean of so many `nodes`. If it refuses, it keeps the sender out."""
        peer, own, refuses = self._plan.nodes[sender], self._rank.own, False
        if node in own:
            theirs = trained_values(self._plan, mean, mean)
            apart = rounds_to_mean(nodes, self._turns[node])
            refuses = not admitted(self._guards[node - own.start], peer, theirs, apart).factor
        if refuses := self._rank.anywhere(refuses):
            self._refused[node].add(peer)
        return not refuses

    @property
    def kept_out(self) -> list[set[str]]:
        """The neighbors that each node keeps out of the last mean."""
        pairs = zip(self._suspicions, self._refused, strict=True)
        return [suspicions.suspects | refused for suspicions, refused in pairs]


class WorkerWatch:
    """Names the workers whose updates are out of line, as a real coordinator does."""

    STATE: ClassVar = {"steps": "_steps"}

    def __init__(self, plan: RunPlan, rank: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        self._plan, self._rank, self._exchanged = plan, rank, exchanged
        self._steps = Steps(is_defended=plan.is_defended)
        self._model: Mapping[Net, Tensor] = {}

    def _trained(self, place: int) -> Mapping[Net, Tensor]:
        rows = {net: matrix_OE[place] for net, matrix_OE in self._exchanged.items()}
        return trained_values(self._plan, rows, NETS)

    def begin_round(self) -> None:
        """Notes the model, which all nodes hold between rounds."""
        self._model = {net: own_P.clone() for net, own_P in self._trained(0).items()}

    def news(self, workers: Collection[int], round_: int) -> list[PeerOutOfLine]:
        """Judges the networks that these workers are about to send."""
        own = [[step_of(self._trained(place), self._model)] for place in range(len(self._rank.own))]
        lengths = self._rank.gather(np.array(own))[:, 0].tolist()
        return self._steps.note({self._plan.nodes[i]: (lengths[i], 1) for i in workers}, round_)


def _scaled(rows: Rows, factors_N: np.ndarray) -> Rows:
    """Multiplies the share of each node's partner by its factor. The node keeps the rest."""
    nodes_N = np.arange(len(factors_N))
    shape = len(nodes_N), len(nodes_N)
    w_NN = sparse_matrix((factors_N, (nodes_N, nodes_N)), shape) @ rows.w_MN[rows.row_of_N]
    w_NN = sparse_matrix(w_NN + sparse_matrix((1 - factors_N, (nodes_N, nodes_N)), shape))
    w_NN.eliminate_zeros()  # a stored zero would let a NaN through
    return Rows(w_NN, nodes_N)
