"""Invariants of arithmetic: push-sum's mass, the weights of mixtures, and sums of statistics."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

import numpy as np
import numpy.typing as npt

from p2pgan.gan.cohort import Trainees
from p2pgan.mixing.secure_sum import WORD
from p2pgan.node.vectors import part
from p2pgan.node.work.arrivals import MixedArrival, parts_of
from p2pgan.plan.merging import push_guard
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import Summing
from p2pgan.protocol.vectors.exchanges import RESEND_MAX_S
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.invariant import Ground, Invariant, Obey, Read, See, handlers
from p2pgan.sim.virtual.checks.nodes import HEALED_S, LEAVES
from p2pgan.sim.virtual.world import MachineStep
from p2pgan.types import NETS, SUMMANDS_MIN, Net


class CommonSums(Invariant):
    """Checks the secure sums with which nodes pool statistics of their test images.

    Every sum must be exact and include at least `SUMMANDS_MIN` nodes. No node may be in two
    different sums, whose difference would reveal a smaller group, or reveal two unmasking keys.
    """

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._rosters: dict[str, tuple[str, ...]] = {}
        """The nodes of the total that each node is part of."""
        self._keys: dict[str, tuple[int, bytes]] = {}
        """The roster id and key that each node has announced."""

    def records(self) -> Mapping[str, Read]:
        return handlers({schema.StatisticsShared: self._adds_up})

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        return {do.Send: self._tells}

    def _adds_up(self, step: MachineStep, record: schema.StatisticsShared) -> None:
        machine = self.ground.peer(step.node)
        for total in machine.totals():
            words = [np.frombuffer(self.ground.plan.sums(node), WORD) for node in total.nodes]
            if np.sum(words, axis=0, dtype=np.uint64).tobytes() != total.data:
                self._fail(
                    step, "the exact sum of the statistics", f"a wrong total of {total.nodes}"
                )
            if len(total.nodes) < SUMMANDS_MIN:
                self._fail(step, f"a sum of at least {SUMMANDS_MIN} nodes", f"one of {total.nodes}")
            for node in total.nodes:
                known = self._rosters.setdefault(node, total.nodes)
                if known != total.nodes:
                    got = f"`{node}` in the sums of {known} and of {total.nodes}"
                    self._fail(step, "every node to be in only one secure sum", got)

    def _tells(self, step: MachineStep, order: do.Send) -> None:
        if isinstance(order.message, Summing):
            for row in order.message.rows:
                if row.key:
                    known = self._keys.setdefault(row.node, (row.roster, row.key))
                    if known != (row.roster, row.key):
                        self._fail(step, f"one unmasking key from `{row.node}`", "a second one")

    def _fail(self, step: MachineStep, expected: str, got: str) -> None:
        self.ground.fail(step.node, expected=expected, got=got)


Amount = npt.NDArray[np.float64]
"""A weight, followed by the weighted parameters if nodes do not train."""

GIVEN_UP: Final = frozenset({"restarted", "peer_lost", "unacknowledged"})
"""Reasons for which a sender gives up a piece that its receiver may have taken."""

DECIDED_S: Final = HEALED_S + RESEND_MAX_S
"""Time for a link to heal, and for a piece to be resent and answered."""

ROUNDING: Final = 2.0**-22
"""Error of one mixing in float32, per unit of weight, for numbers around 1."""

EXACT: Final = 1e-9
"""Sums of weights are float64 and hundreds at most."""


@dataclass(slots=True, kw_only=True)
class Piece:
    """The share of push-sum mass that a node sends in one message, tracked until it is merged."""

    sender: str
    receiver: str
    weight: float
    amount: Amount
    sent_s: float
    holder: str = ""
    """The node that certainly has it; empty while it is in doubt."""


class Masses(Invariant):
    """Checks that push-sum conserves its total mass, except for what a node holds when it dies.

    Each share of mass that is sent must be merged by exactly one node, in that node's next merge.
    The sender may forget it only once another node has it. Without faults, the sender must learn in
    time whether it was accepted.
    """

    def __init__(self, ground: Ground, cohort: Trainees) -> None:
        super().__init__(ground)
        (self._nets,) = ground.plan.algorithm.bundles
        self._vectors = {net: cohort.exchanged[net] for net in self._nets}
        self._is_weighed = ground.plan.config.virtual.train == "none"
        self._rows = {node: index for index, node in enumerate(ground.plan.nodes)}
        nothing = self._numbers(ground.plan.nodes[0]) * 0.0
        self._own: dict[str, Amount] = dict.fromkeys(ground.plan.nodes, nothing)
        """Each node's mass, now or when its process ended."""
        self._mixed_numbers: dict[str, Amount] = {}
        """Each node's parameters after its latest merge of mass; a last step changes them too."""
        self._pieces: dict[str, Piece] = {}
        """Unmerged pieces, by exchange."""
        self._open: dict[str, Piece] = {}
        """Pieces whose senders await an answer, merged or not."""
        self._given: dict[str, set[str]] = {node: set() for node in ground.plan.nodes}
        """The exchanges whose holder each node has become; some may be merged by now."""
        self._taken: dict[str, dict[str, Piece]] = {}
        """The pieces that each node is mixing, by exchange."""
        self._due: dict[str, frozenset[str]] = {}
        """The exchanges that each node must mix in its current round."""
        self._all = nothing
        """The expected total."""
        self._rounding = EXACT

    def events(self) -> Mapping[type[ev.Event], See]:
        return {
            ev.Started: self._begins,
            ev.TrainingDone: self._trained,
            ev.MixingDone: self._mixed,
        }

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        return {
            do.SendVector: self._sends,
            do.Forget: self._forgets,
            do.Mix: self._mixes,
            do.GuardedMix: self._mixes,
        }

    def records(self) -> Mapping[str, Read]:
        return handlers(
            {
                schema.VectorReceived: self._takes,
                schema.VectorDropped: self._drops,
                schema.RoundFinished: self._finishes,
            }
        )

    # -- nodes -------------------------------------------------------------------------------------

    def _numbers(self, node: str) -> Amount:
        """Returns the vector that, multiplied by a node's push-sum weight, gives its mass.

        It is 1, followed by the node's network parameters if training is off, since only then is
        their weighted sum conserved too.
        """
        row = self._rows[node]
        parts = (
            [self._vectors[net][row].numpy(force=True) for net in self._nets]
            if self._is_weighed
            else []
        )
        return np.concatenate([[1.0], *parts]).astype(np.float64)

    def _begins(self, step: MachineStep) -> None:
        """Updates the expected total mass when a node starts: its old mass is lost, and new is
        added."""
        node = step.node
        for exchange, piece in list(self._pieces.items()):
            if piece.holder == node:
                self._all = self._all - piece.amount
                del self._pieces[exchange]
        for exchange, piece in list(self._open.items()):
            if piece.sender == node:
                del self._open[exchange]
        self._taken.pop(node, None)
        self._due.pop(node, None)
        self._mixed_numbers[node] = self._numbers(node)
        own = self.ground.peer(node).weight * self._mixed_numbers[node]
        self._all = self._all + own - self._own[node]
        self._own[node] = own

    def _trained(self, step: MachineStep) -> None:
        node = step.node
        self._given[node] = {exchange for exchange in self._given[node] if exchange in self._pieces}
        self._due[node] = frozenset(self._given[node])
        self._own[node] = self.ground.peer(node).weight * self._mixed_numbers[node]

    def _mixed(self, step: MachineStep) -> None:
        node = step.node
        for exchange in self._taken.pop(node, {}):
            del self._pieces[exchange]
            self._mixed_numbers[node] = self._numbers(node)
        self._own[node] = self.ground.peer(node).weight * self._mixed_numbers[node]
        self._rounding += ROUNDING * float(self._own[node][0])

    def _finishes(self, step: MachineStep, record: schema.RoundFinished) -> None:
        left = self._due.pop(step.node, frozenset()) & self._pieces.keys()
        if left:
            self.ground.fail(
                step.node,
                expected="a round to merge all push-sum mass received before its training ended",
                got=f"`{min(left)}` left over",
            )

    # -- pieces ------------------------------------------------------------------------------------

    def _sends(self, step: MachineStep, order: do.SendVector) -> None:
        if order.purpose != "mass":
            return
        self._pieces[order.exchange] = self._open[order.exchange] = Piece(
            sender=step.node,
            receiver=order.peer,
            weight=order.weight,
            amount=order.weight * self._mixed_numbers[step.node],
            sent_s=step.now,
        )

    def _takes(self, step: MachineStep, record: schema.VectorReceived) -> None:
        exchange = record.exchange
        if record.purpose != "mass":
            return
        piece = self._pieces.get(exchange)
        if piece is None or piece.holder:
            self.ground.fail(
                step.node,
                expected="each push-sum message to be accepted once",
                got=f"`{exchange}`, which {piece.holder if piece else 'no node'} has",
            )
        piece.holder = step.node
        self._given[step.node].add(exchange)

    def _drops(self, step: MachineStep, record: schema.VectorDropped) -> None:
        exchange, reason = record.exchange, record.reason
        asked = self._open.get(exchange)
        piece = self._pieces.get(exchange)
        if asked is not None and step.node == asked.sender:
            del self._open[exchange]
            if reason not in GIVEN_UP:
                self._comes_back(exchange, asked, reason)
        elif piece is None:
            return
        elif step.node == piece.holder and self.ground.peer(step.node).phase not in LEAVES:
            self.ground.fail(
                step.node,
                expected="every accepted push-sum message to be merged",
                got=f"`{exchange}` dropped: `{reason}`",
            )

    def _comes_back(self, exchange: str, piece: Piece, reason: str) -> None:
        if piece.holder:
            self.ground.fail(
                piece.sender,
                expected="push-sum mass to return to its sender only if it was refused",
                got=f"`{exchange}`, `{reason}`, which `{piece.holder}` has taken",
            )
        piece.holder = piece.sender
        self._given[piece.sender].add(exchange)

    def _mixes(self, step: MachineStep, order: do.Mix) -> None:
        taken = self._taken.setdefault(step.node, {})
        for arrival in order.arrivals:
            if arrival.purpose != "mass":
                continue
            piece = self._pieces.get(arrival.exchange)
            held = piece.weight if piece is not None and piece.holder == step.node else 0.0
            if piece is None or held != arrival.weight:
                self.ground.fail(
                    step.node,
                    expected=f"a push-sum weight of {held} for message `{arrival.exchange}`",
                    got=f"{arrival.weight}",
                )
            taken[arrival.exchange] = piece

    def _forgets(self, step: MachineStep, order: do.Forget) -> None:
        is_open = self._open.pop(order.exchange, None) is not None
        piece = self._pieces.get(order.exchange)
        if piece is None:
            return
        is_mixed = order.exchange in self._taken.get(step.node, ())
        has_other = piece.holder not in ("", step.node)
        if (is_open and not has_other) or (piece.holder == step.node and not is_mixed):
            self.ground.fail(
                step.node,
                expected="push-sum mass to be kept until it is merged or another node has it",
                got=f"`{order.exchange}`, which no node has",
            )

    # -- the whole ---------------------------------------------------------------------------------

    def sweep(self) -> None:
        """Checks that the total push-sum mass is as expected, and that no sent share goes
        unanswered."""
        amounts = [*self._own.values(), *(piece.amount for piece in self._pieces.values())]
        error = np.abs(np.sum(amounts, 0) - self._all)
        if error[0] > EXACT or error.max() > self._rounding:
            self.ground.fail(
                self.ground.plan.nodes[0],
                expected=f"a total weight of {self._all[0]:.9f} at the nodes and in flight",
                got=f"an error of {error[0]:.3g}, and of {error.max():.3g} in the weighted sums",
            )
        if self.ground.calm_s() > DECIDED_S:
            for exchange, piece in self._open.items():
                self._check_doubt(exchange, piece)

    def _check_doubt(self, exchange: str, piece: Piece) -> None:
        ground, both = self.ground, (piece.sender, piece.receiver)
        if not all(map(ground.is_awake, both)):
            return
        waited_s = min(ground.now - piece.sent_s, ground.quiet_s(*both))
        if waited_s > DECIDED_S and LEAVES.isdisjoint(ground.peer(node).phase for node in both):
            ground.fail(
                piece.sender,
                expected=f"an answer to a push-sum message within {DECIDED_S:.0f} s",
                got=f"`{exchange}` unanswered for {waited_s:.3f} s without any outage",
            )


Exact = npt.NDArray[np.float64]

TOLERANCE: Final = 1e-5
"""The tolerance for float32 values around 1 that are summed in a different order."""


class BegunMerge(NamedTuple):
    """A merge of received networks that a node has begun, and the node's weights before it."""

    mix: do.Mix
    """The instruction, completed with the vectors that the host keeps."""
    before: Mapping[Net, Exact]


class Mixtures(Invariant):
    """Recomputes every merge of received networks, and checks that the node got the same result.

    The result must be the weighted mean of the inputs, plus half the difference for a two-way
    (pairwise) exchange. The logged shares must be those that the node's state machine asked for,
    unless the guard has lowered them.
    """

    IS_LOCAL = True

    def __init__(self, ground: Ground, cohort: Trainees) -> None:
        super().__init__(ground)
        self._rows = {node: index for index, node in enumerate(ground.plan.nodes)}
        self._vectors = {net: cohort.exchanged[net] for net in NETS}
        self._begun: dict[str, BegunMerge] = {}

    def events(self) -> Mapping[type[ev.Event], See]:
        return {ev.MixingDone: self._mixed}

    def orders(self) -> Mapping[type[do.Instruction], Obey]:
        return {do.Mix: self._begins, do.GuardedMix: self._begins}

    def _begins(self, step: MachineStep, order: do.Mix) -> None:
        host = self.ground.member(step.node).host
        assert host is not None, "a machine without a host"
        row = self._rows[step.node]
        before = {
            net: vectors[row].numpy(force=True).astype(np.float64)
            for net, vectors in self._vectors.items()
        }
        if order.scene is not None:  # a user's mixer may compute anything
            return
        # Completed now, since the next instruction makes the host forget those vectors.
        self._begun[step.node] = BegunMerge(host.complete(order), before)

    def _mixed(self, step: MachineStep) -> None:
        assert isinstance(step.event, ev.MixingDone)
        if step.node not in self._begun:
            return
        mix, before = self._begun.pop(step.node)
        logged = dict(step.event.weights)
        dropped = () if push_guard(self.ground.plan) == "names" else step.event.out_of_line
        whole = [one for one in parts_of(mix) if one.exchange not in dropped]
        may_clip = isinstance(mix, do.GuardedMix) and mix.arrivals[0].purpose == "mix"
        for net in NETS:
            parts = [one for one in whole if net in one.arrival.nets]
            own = self._own_weight(mix, parts)
            self._check_weights(step.node, own, parts, logged, may_clip=may_clip)
            means = [one for one in parts if one.base is None]
            inputs = [before[net], *(self._numbers(one.arrival, net) for one in means)]
            weights = [logged[one.exchange] for one in means]
            moved = np.zeros(len(before[net]))
            for one in parts:
                if one.base is not None:
                    received, base = self._numbers(one.arrival, net), self._numbers(one.base, net)
                    moved += logged[one.exchange] * (received - base)
            self._check(step.node, net, inputs, [1 - sum(weights), *weights], moved)

    def _own_weight(self, mix: do.Mix, parts: list[MixedArrival]) -> float:
        """Returns how much a node's own network counts when merged with the received `parts`.

        In a swap, a node keeps the fraction `swap.kept` of its network. It keeps none if the
        partner refused the swap, so that the node takes back what it had sent.
        """
        swapped = [one for one in parts if one.arrival.purpose == "swap"]
        if not swapped:
            return mix.own
        if any(one.exchange in mix.kept for one in swapped):
            return 0.0
        kept = self.ground.plan.config.swap.kept
        return kept / (1 - kept) * sum(one.weight for one in swapped)

    def _numbers(self, arrival: Arrival, net: Net) -> Exact:
        return part(self.ground.plan, arrival, net).numpy().astype(np.float64)

    def _check_weights(
        self,
        node: str,
        own: float,
        parts: list[MixedArrival],
        logged: Mapping[str, float],
        *,
        may_clip: bool,
    ) -> None:
        total = own + sum(one.weight for one in parts if one.base is None)
        for one in parts:
            asked = one.weight / (total if one.base is None else own + one.weight)
            excess = logged[one.exchange] - asked
            if excess > TOLERANCE or (excess < -TOLERANCE and not may_clip):
                self.ground.fail(
                    node,
                    expected=f"a share of {asked:.6f} for `{one.exchange}`",
                    got=f"{logged[one.exchange]:.6f}",
                )

    def _check(
        self, node: str, net: Net, inputs: list[Exact], weights: list[float], moved: Exact
    ) -> None:
        after = self._vectors[net][self._rows[node]].numpy(force=True) - moved
        stack = np.array(inputs)
        stated = np.asarray(weights) @ stack
        error = float(np.abs(after - stated).max())
        outside = np.maximum(stack.min(0) - after, after - stack.max(0)).max()
        if min(weights) < -TOLERANCE or error > TOLERANCE or outside > TOLERANCE:
            logged = ", ".join(f"{weight:.6f}" for weight in weights)
            self.ground.fail(
                node,
                expected=f"the mean of {len(inputs)} vectors of {net} with weights {logged}",
                got=f"a result that differs by {error:.2g}",
            )
