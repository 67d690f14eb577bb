"""The guards of peers in lockstep, and a coordinator's watch over its workers.

Shape letters: N nodes, O nodes of this rank, S senders, E values of a network as it is exchanged.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import ClassVar

import numpy as np
from torch import Tensor

from p2pgan.mixing.averaging import MixingMatrix, sparse_matrix
from p2pgan.mixing.guard import Gap, Verdict, admitted, gap_between, step_of
from p2pgan.mixing.peer_selection import Arrivals
from p2pgan.plan.merging import Details, guards_of, push_guard, push_verdict, trained_values
from p2pgan.plan.plan import Plan
from p2pgan.protocol.gossip.contacts import precedence
from p2pgan.protocol.gossip.last_mean import rounds_to_mean
from p2pgan.protocol.suspicions import Steps, Suspicions
from p2pgan.record.schema import OutOfLineReason, PeerOutOfLine
from p2pgan.sim.lockstep.last_step import MeanTree, trusted
from p2pgan.sim.parallel.ranks import RankNodes
from p2pgan.types import NETS, Net

Received = Mapping[Net, Sequence[Mapping[int, Tensor]]]
"""What each node of this rank has received, by sender."""

Gaps = Iterator[tuple[int, int, Gap]]
"""A node of this rank, one of its senders, and what the node measures."""

Forge = Callable[[Net, int, Tensor], Tensor]
"""Returns what a node sends in place of a network that it holds."""


class Guards:
    """The guards of all nodes. Under `torchrun`, each process measures only its own nodes."""

    STATE: ClassVar = {"guards": "_guards", "suspicions": "_suspicions"}

    def __init__(self, plan: Plan, rank: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        self._plan, self._rank, self._exchanged = plan, rank, exchanged
        self._guards = [[*guards_of(plan, self._own(one)).values()] for one in range(len(rank.own))]
        self._trained = [
            trained_values(plan.model, self._own(one), NETS) for one in range(len(rank.own))
        ]
        self._turns = [*map(len, plan.overlay.neighbor_indices())]
        self._pushes = push_guard(plan)
        self._suspicions = [Suspicions(leaves_out=self._pushes != "names") for _ in plan.nodes]
        self._refused: list[set[str]] = [set() for _ in plan.nodes]
        """The neighbors whose networks each node has found out of line in the last mean."""
        self._news: list[tuple[str, PeerOutOfLine]] = []
        self.details: dict[Sequence[Net], dict[tuple[str, str], Details]] = {}
        """The log fields of the last limited messages, by group, sender and receiver."""

    def _own(self, place: int) -> dict[Net, Tensor]:
        return {net: matrix_OE[place] for net, matrix_OE in self._exchanged.items()}

    def limited(
        self, received: Received, arrivals: Arrivals, rows: MixingMatrix, round_: int | None
    ) -> MixingMatrix:
        """Returns the mixing matrix `rows` with the shares that the guards allow.

        `round_` is `None` in a round of the last step, whose verdicts are no strikes.
        """
        return self._judged(tuple(received), self._gaps(received), arrivals, rows, round_)

    def limited_as_held(
        self, nets: tuple[Net, ...], arrivals: Arrivals, rows: MixingMatrix, round_: int | None
    ) -> MixingMatrix:
        """Does the same for an exchange that forges nothing."""
        if self._plan.is_paired and len(self._rank.own) == self._rank.nodes:
            return self._judged(nets, self._mutual_gaps(nets, arrivals), arrivals, rows, round_)
        received = {net: self._fetched(net, arrivals) for net in nets}
        return self.limited(received, arrivals, rows, round_)

    def _fetched(self, net: Net, arrivals: Arrivals) -> list[dict[int, Tensor]]:
        came: list[dict[int, Tensor]] = [{} for _ in self._rank.own]
        for turn in range(max(map(len, arrivals))):
            senders = [one[turn] if turn < len(one) else node for node, one in enumerate(arrivals)]
            vectors = self._rank.fetch(senders, self._exchanged[net])
            for place, node in enumerate(self._rank.own):
                if turn < len(arrivals[node]):
                    came[place][senders[node]] = vectors[place]
        return came

    def _gaps(self, received: Received) -> Gaps:
        for place, node in enumerate(self._rank.own):
            ours = {net: self._trained[place][net] for net in received}
            for sender in next(iter(received.values()))[place]:
                sent = {net: vectors[place][sender] for net, vectors in received.items()}
                yield node, sender, gap_between(trained_values(self._plan.model, sent, sent), ours)

    def _mutual_gaps(self, nets: Sequence[Net], arrivals: Arrivals) -> Gaps:
        """Measures each pair once. Its nodes come in a row, while their networks are cached."""
        for node, sources in enumerate(arrivals):
            if sources and node < (partner := sources[0]):
                ours = {net: self._trained[node][net] for net in nets}
                gap = gap_between(self._trained[partner], ours)
                yield from ((node, partner, gap), (partner, node, gap.mirrored()))

    def _verdicts(
        self, nets: tuple[Net, ...], gaps: Gaps, arrivals: Arrivals, round_: int | None
    ) -> list[list[Verdict]]:
        """Returns the verdicts of all nodes on each of their senders."""
        ids, group, first = (
            self._plan.nodes,
            self._plan.algorithm.bundles.index(nets),
            self._rank.own.start,
        )
        own_OS2 = np.zeros((len(self._rank.own), max(1, *map(len, arrivals)), 2))
        measured = set[int]()
        for node, sender, gap in gaps:
            guard, peer = self._guards[node - first][group], ids[sender]
            if round_ is None:
                verdict = guard.admit_measured(peer, gap, 0.0)
            else:
                if node not in measured:
                    measured.add(node)
                    guard.trained()
                apart = None if peer in self._left_out(node) else 0.0
                verdict = guard.judge(peer, gap, round=round_, turn=self._turns[node], apart=apart)
            own_OS2[node - first, [*arrivals[node]].index(sender)] = verdict
        all_NS2 = self._rank.gather(own_OS2.reshape(len(own_OS2), -1)).reshape(len(ids), -1, 2)
        return [
            [Verdict(*one) for one in row_S2[: len(senders)].tolist()]
            for row_S2, senders in zip(all_NS2, arrivals, strict=True)
        ]

    def _judged(
        self,
        nets: tuple[Net, ...],
        gaps: Gaps,
        arrivals: Arrivals,
        rows: MixingMatrix,
        round_: int | None,
    ) -> MixingMatrix:
        ids, factors, self.details[nets] = self._plan.nodes, {}, {}
        for node, verdicts in enumerate(self._verdicts(nets, gaps, arrivals, round_)):
            for sender, found in zip(arrivals[node], verdicts, strict=True):
                peer, verdict = ids[sender], self._applied(found)
                if (factor := 0.0 if peer in self._left_out(node) else verdict.factor) < 1:
                    factors[node, sender] = factor
                if verdict.factor < 1:
                    self.details[nets][peer, ids[node]] = {"excess": verdict.excess}
                reason: OutOfLineReason | None = None if found.factor else "distance"
                if round_ is not None and (
                    news := self._suspicions[node].note(peer, round_, reason)
                ):
                    self._news.append((ids[node], news))
        return _scaled(rows, factors)

    def _applied(self, verdict: Verdict) -> Verdict:
        """Returns as much of a verdict as the run acts on."""
        if self._pushes == "off":
            return verdict
        return push_verdict(verdict) if self._pushes == "drops" else Verdict()

    def _left_out(self, node: int) -> Collection[str]:
        return () if self._pushes == "names" else self._suspicions[node].named

    def merged(self, nets: tuple[Net, ...], arrivals: Arrivals) -> None:
        group = self._plan.algorithm.bundles.index(nets)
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
        if self._pushes == "names":
            return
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
            theirs = trained_values(self._plan.model, mean, mean)
            apart = rounds_to_mean(nodes, self._turns[node])
            refuses = not admitted(self._guards[node - own.start], peer, theirs, apart).factor
        if refuses := self._rank.anywhere(refuses):
            self._refused[node].add(peer)
        return not refuses

    @property
    def kept_out(self) -> list[set[str]]:
        """The neighbors that each node keeps out of the last mean."""
        if self._pushes == "names":
            return self._refused
        pairs = zip(self._suspicions, self._refused, strict=True)
        return [suspicions.suspects | refused for suspicions, refused in pairs]


class WorkerWatch:
    """Names the workers whose updates are out of line, as a real coordinator does."""

    STATE: ClassVar = {"steps": "_steps"}

    def __init__(self, plan: Plan, rank: RankNodes, exchanged: Mapping[Net, Tensor]) -> None:
        self._plan, self._rank, self._exchanged = plan, rank, exchanged
        self._steps = Steps(is_defended=plan.is_defended)
        self._model: Mapping[Net, Tensor] = {}

    def _trained(self, place: int) -> Mapping[Net, Tensor]:
        rows = {net: matrix_OE[place] for net, matrix_OE in self._exchanged.items()}
        return trained_values(self._plan.model, rows, NETS)

    def begin_round(self) -> None:
        """Notes the model, which all nodes hold between rounds."""
        self._model = {net: own_P.clone() for net, own_P in self._trained(0).items()}

    def news(self, workers: Collection[int], round_: int) -> list[PeerOutOfLine]:
        """Judges the networks that these workers are about to send."""
        own = [[step_of(self._trained(place), self._model)] for place in range(len(self._rank.own))]
        lengths = self._rank.gather(np.array(own))[:, 0].tolist()
        return self._steps.note({self._plan.nodes[i]: (lengths[i], 1) for i in workers}, round_)


def _scaled(rows: MixingMatrix, factors: Mapping[tuple[int, int], float]) -> MixingMatrix:
    """Multiplies the shares of some senders, keyed by receiver and sender, by their factors.

    The receiver keeps what a clipped sender loses. One that is dropped is as if it had not sent.
    """
    if not factors:
        return rows
    w_NN = rows.w_MN[rows.row_of_N].tolil()
    for (node, sender), factor in factors.items():
        share = w_NN[node, sender]
        w_NN[node, sender] = factor * share
        if factor or share >= 1:
            w_NN[node, node] += (1 - factor) * share
        else:
            w_NN[[node]] /= 1 - share
    scaled_NN = sparse_matrix(w_NN)
    scaled_NN.eliminate_zeros()  # a stored zero would let a NaN through
    return MixingMatrix(scaled_NN, np.arange(len(rows.row_of_N)))
