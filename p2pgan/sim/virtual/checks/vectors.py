"""The invariant of delivery: a vector is sent, accepted and mixed once, and both ends agree.

Only ordinary vectors between peers are followed: those without a `purpose` in the log.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import Hello, VectorAck, Welcome
from p2pgan.protocol.vectors.gate import FAULTS
from p2pgan.record import schema
from p2pgan.sim.virtual.checks.invariant import Ground, Invariant, Read, See, handlers
from p2pgan.sim.virtual.connected import ConnectedWire
from p2pgan.sim.virtual.world import MachineStep

REJECTIONS: Final = frozenset({*FAULTS, "overtaken", "incomplete"})
"""Reasons for dropping a vector, or its duplicate, before it is accepted."""


@dataclass(slots=True)
class Sent:
    """A transfer of network weights that was sent to `peer` and is not yet acknowledged."""

    peer: str
    sent_s: float
    is_taken: bool = False
    """Whether its receiver has recorded it."""


class Life:
    """What one node has sent and accepted, and which peers it has met, since its latest start."""

    __slots__ = ("held", "incarnation", "known", "latest", "met", "sent")

    def __init__(self, incarnation: int) -> None:
        self.incarnation = incarnation
        self.sent: dict[str, Sent] = {}
        """Vectors that are neither acknowledged nor dropped, by exchange."""
        self.held: set[str] = set()
        """Exchanges that are accepted, and not yet mixed, voted on or dropped."""
        self.met: dict[str, int] = {}
        """The latest incarnation of each peer that it has met."""
        self.known: set[tuple[str, int]] = set()
        """All incarnations that it has met. Boot ids are random, so it can order no others."""
        self.latest: dict[tuple[str, tuple[str, ...]], tuple[int, int]] = {}
        """Incarnation and number of the latest accepted vector, by sender and networks."""


class DeliveredOnce(Invariant):
    """Checks that each transfer of network weights is sent, accepted and merged at most once.

    None may be accepted from a process that is known to have restarted since. A transfer is
    acknowledged exactly if it is accepted. A node that shuts down cleanly must leave none open.
    """

    IS_LOCAL = True

    def __init__(self, ground: Ground) -> None:
        super().__init__(ground)
        self._lives: dict[str, Life] = {}

    def events(self) -> Mapping[type[ev.Event], See]:
        return {ev.Started: self._begins, ev.Received: self._hears, ev.Answered: self._is_answered}

    def records(self) -> Mapping[str, Read]:
        return handlers(
            {
                schema.VectorSent: self._sends,
                schema.VectorReceived: self._takes,
                schema.VectorMixed: self._ends,
                schema.VectorJudged: self._ends,
                schema.VectorDropped: self._drops,
                schema.NodeStopped: self._stops,
            }
        )

    # -- who has met whom --------------------------------------------------------------------------

    def _begins(self, step: MachineStep) -> None:
        self._lives[step.node] = Life(step.incarnation)
        world = self.ground.world
        if isinstance(world.network, ConnectedWire) and step.incarnation == 1:
            for peer in world.neighbors[step.node]:
                self._meets(step, peer, "1")

    def _hears(self, step: MachineStep) -> None:
        assert isinstance(step.event, ev.Received)
        hello = step.event.message
        if isinstance(hello, Hello) and _welcomes(step):
            self._meets(step, hello.node, hello.boot)

    def _is_answered(self, step: MachineStep) -> None:
        assert isinstance(step.event, ev.Answered)
        message, peer = step.event.message, step.event.peer
        if isinstance(message, VectorAck):
            self._is_acknowledged(step, peer, message)
        elif isinstance(message, Welcome):
            joined = any(
                isinstance(one, do.Record) and isinstance(one.body, schema.PeerJoined)
                for one in step.instructions
            )
            if joined:
                self._meets(step, peer, message.boot)

    def _meets(self, step: MachineStep, peer: str, boot: str) -> None:
        life, incarnation = self._lives[step.node], int(boot, 16)
        met = life.met
        if (peer, incarnation) in life.known and incarnation < met[peer]:
            self.ground.fail(
                step.node,
                expected="no handshake with a peer's process from before its restart",
                got=f"incarnation {incarnation} of `{peer}` after {met[peer]}",
            )
        met[peer] = incarnation
        life.known.add((peer, incarnation))

    # -- the sender's side -------------------------------------------------------------------------

    def _sends(self, step: MachineStep, record: schema.VectorSent) -> None:
        if record.purpose is not None:
            return
        exchange, life = record.exchange, self._lives[step.node]
        sender, incarnation, _ = parsed(exchange)
        if (sender, incarnation) != (step.node, step.incarnation) or exchange in life.sent:
            self.ground.fail(
                step.node,
                expected="each sent network to get a new id in the sender's name",
                got=f"`{exchange}`",
            )
        life.sent[exchange] = Sent(record.peer, step.now)

    def _is_acknowledged(self, step: MachineStep, peer: str, ack: VectorAck) -> None:
        life = self._lives[step.node]
        sent = life.sent.get(ack.exchange)
        if sent is None or sent.peer != peer or not ack.accepted:
            return
        if not sent.is_taken and peer in self.ground.followed:
            self.ground.fail(
                step.node,
                expected=f"`{peer}` to have recorded what it acknowledges",
                got=f"no record of `{ack.exchange}`",
            )
        del life.sent[ack.exchange]

    def sweep(self) -> None:
        """Checks that sent weights were acknowledged, if both nodes run and their link is idle.

        Links that have lost or corrupted a message since the sending are exempt.
        """
        network = self.ground.world.network
        for node, life in self._lives.items():
            if not life.sent or not self.ground.is_awake(node):
                continue
            for exchange, sent in life.sent.items():
                if (
                    self.ground.is_awake(sent.peer)
                    and not network.is_busy(node, sent.peer)
                    and network.spoiled_s(node, sent.peer) < sent.sent_s
                ):
                    self.ground.fail(
                        node,
                        expected=f"`{sent.peer}` to have answered, since nothing is in flight",
                        got=f"`{exchange}` unanswered since {sent.sent_s:.6f} s",
                    )

    # -- the receiver's side -----------------------------------------------------------------------

    def _takes(self, step: MachineStep, record: schema.VectorReceived) -> None:
        if record.purpose is not None:
            return
        exchange, life = record.exchange, self._lives[step.node]
        sender, incarnation, number = parsed(exchange)
        met = life.met.get(sender, 0)
        if sender != record.peer or incarnation != met:
            self.ground.fail(
                step.node,
                expected=f"vectors from the latest known incarnation of `{record.peer}` ({met})",
                got=f"`{exchange}`",
            )
        key, this = (sender, tuple(record.nets)), (incarnation, number)
        before = life.latest.get(key, (0, 0))
        if this <= before:
            self.ground.fail(
                step.node,
                expected=f"a number above {before[1]} in incarnation {before[0]} of `{sender}`",
                got=f"`{exchange}`, which is repeated or out of order",
            )
        life.latest[key] = this
        life.held.add(exchange)
        self._answers(step, exchange)
        theirs = self._lives[sender].sent.get(exchange) if sender in self._lives else None
        if theirs is not None:
            theirs.is_taken = True

    def _answers(self, step: MachineStep, exchange: str) -> None:
        if _acknowledges(step, exchange, accepts=True):
            return
        self.ground.fail(
            step.node,
            expected="every accepted network to be acknowledged at once",
            got=f"no acknowledgment of `{exchange}`",
        )

    def _ends(self, step: MachineStep, record: schema.VectorBody) -> None:
        if record.purpose is not None:
            return
        held, exchange = self._lives[step.node].held, record.exchange
        if exchange not in held:
            self.ground.fail(
                step.node,
                expected="every accepted network to be merged, scored or dropped once",
                got=f"`{schema.kind_of(type(record))}` of `{exchange}`, which is not held",
            )
        held.discard(exchange)

    # -- both --------------------------------------------------------------------------------------

    def _drops(self, step: MachineStep, record: schema.VectorDropped) -> None:
        if record.purpose is not None:
            return
        life, exchange = self._lives[step.node], record.exchange
        if exchange in life.sent:
            del life.sent[exchange]
        elif record.reason not in REJECTIONS and not _acknowledges(step, exchange, accepts=False):
            self._ends(step, record)

    def _stops(self, step: MachineStep, record: schema.NodeStopped) -> None:
        life = self._lives[step.node]
        left = sorted(life.sent.keys() | life.held)
        if left:
            self.ground.fail(
                step.node,
                expected="a node to finish or drop every transfer before it stops",
                got=f"`{left[0]}` and {len(left) - 1} others still open",
            )


def parsed(exchange: str) -> tuple[str, int, int]:
    """Splits a weight transfer's id into its sender, the sender's start count and a counter."""
    sender, boot, number = exchange.rsplit(".", 2)
    return sender, int(boot, 16), int(number)


def _acknowledges(step: MachineStep, exchange: str, *, accepts: bool) -> bool:
    replies = (one.message for one in step.instructions if isinstance(one, do.Reply))
    acks = (one for one in replies if isinstance(one, VectorAck))
    return any((ack.exchange, ack.accepted) == (exchange, accepts) for ack in acks)


def _welcomes(step: MachineStep) -> bool:
    return any(
        isinstance(one, do.Reply) and isinstance(one.message, Welcome) for one in step.instructions
    )
