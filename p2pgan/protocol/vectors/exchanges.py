"""Tracks every vector: sent and unanswered, accepted and waiting, mixed or dropped.

Every vector logged as sent ends in exactly one acknowledgment or one `vector_dropped` record.
"""

import math
from collections.abc import Mapping
from typing import Final, Protocol, TypedDict

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival, VectorError
from p2pgan.protocol.instructions import Reply, SendVector
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Chunk, Nets, Purpose, VectorAck
from p2pgan.protocol.statistics import CountsByPeer, VectorCounts
from p2pgan.protocol.structs import Value
from p2pgan.protocol.vectors.gate import (
    DETACHED,
    INCOMPLETE,
    LASTING,
    Assembler,
    Decisions,
    LatestDecisions,
    Look,
    ReplayWindow,
    SavedWindow,
    VectorGate,
    id_counter,
    id_prefix,
)
from p2pgan.record import schema
from p2pgan.types import Net

QUIET: Final[frozenset[Purpose]] = frozenset({"batches", "feedback", "relay", "shares"})
"""The purposes of frequent vectors, for which only a refusal is logged and answered. The next
message implies success.
"""

UNLOGGED: Final[frozenset[Purpose]] = frozenset({"sums"})
"""The purposes of vectors that are acknowledged but not logged."""

KEPT: Final[frozenset[Purpose]] = LASTING | {"pair", "answer"}
"""The purposes of vectors whose bytes the sender keeps, because it needs them again."""

NAMED: Final[frozenset[Purpose]] = KEPT | {
    *("gift", "model", "update", "masked", "move", "images", "sums", *QUIET)
}
"""Purposes that appear in records; the others are ordinary gossip."""

UNDECIDED: Final = "not_welcomed"
"""The answer to a vector that came without a handshake. It is not a final decision, since the
receiver may have accepted the same vector earlier.
"""

MAX_UNACKNOWLEDGED: Final = 1024
"""Unanswered vectors per peer; a slow honest peer has about a hundred in flight."""


class Outgoing(Value, frozen=True, kw_only=True):
    """A vector that we sent and that its receiver has not acknowledged."""

    peer: str
    exchange: str
    nets: Nets
    round: int
    bytes: int
    purpose: Purpose = "mix"
    origin: str = ""


class Parcel(Value, frozen=True, kw_only=True):
    """The purpose, further header fields (see `Chunk`) and payload of a vector to send."""

    PAYLOAD = "data"

    purpose: Purpose = "mix"
    origin: str = ""
    slot: int = 0
    number: int = 0
    weight: float = 0.0
    answers: str = ""
    trail: tuple[int, ...] = ()
    data: bytes = b""
    """The bytes to send; if empty, the node's own networks are sent."""


OWN: Final = Parcel()
"""The default parcel: the node's own networks, for the receiver to mix."""


class Admission(Protocol):
    """The interface by which a role describes the vectors that it accepts and sends."""

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Calls `gate.check_header` with the role's expectations, and returns the size."""

    def bytes_of(self, nets: Nets) -> int:
        """Returns the size in bytes of these networks as they are sent."""


class Exchanges:
    """Tracks all vectors between this node and its neighbors.

    Invariants: the ids of sent vectors are ours and unique; at most one vector waits per sender,
    group and purpose; those of `VectorGate`.
    """

    __slots__ = ("_begun", "_bytes_of", "_core", "_counter", "_gate", "_prefix", "_quiet",
                 "_unanswered", "_unwanted", "inbox", "outstanding", "traffic")  # fmt: skip

    def __init__(
        self,
        core: Core,
        gate: Admission,
        unwanted: Look = lambda arrival: "",
        inspect: Look = lambda arrival: "",
    ) -> None:
        """Takes two callbacks: `inspect` finds invalid values, `unwanted` declines valid ones."""
        self._core, self._bytes_of, self._unwanted = core, gate.bytes_of, unwanted
        self._gate = VectorGate(gate.admit, inspect, core.settings.new_digest)
        self._counter = 0
        self._prefix = id_prefix(core.us.node, core.us.boot)
        self.outstanding: dict[str, Outgoing] = {}
        self._unanswered: dict[str, dict[str, Outgoing]] = {p: {} for p in core.settings.neighbors}
        """Outstanding vectors that are not `LASTING`, by peer, oldest first."""
        self.inbox: dict[tuple[str, Nets, Purpose], Arrival] = {}
        self.traffic = CountsByPeer(core.settings.neighbors)
        self._quiet: dict[str, Outgoing] = {}
        """The latest `QUIET` vector to each peer."""
        self._begun: list[str] = []
        """Vectors sent since the last validation."""

    def recall(
        self, sent: int, met: Mapping[str, SavedWindow], decided: Mapping[str, LatestDecisions]
    ) -> None:
        """Restores `sent`, `met` and `decided` from a checkpoint."""
        self._counter = sent
        self._gate.windows = {peer: ReplayWindow.of(of_peer) for peer, of_peer in met.items()}
        self._gate.decisions = Decisions(dict(decided))

    @property
    def life(self) -> str:
        """The node id and boot id with which this node's exchange ids begin."""
        return self._prefix[:-1]

    @property
    def sent(self) -> int:
        """The number of vectors sent, including those before restarts."""
        return self._counter

    @property
    def met(self) -> dict[str, SavedWindow]:
        """The replay window of each sender."""
        return {peer: window.met for peer, window in self._gate.windows.items()}

    @property
    def decided(self) -> dict[str, LatestDecisions]:
        """The latest answers to each sender's `LASTING` vectors."""
        return self._gate.decisions.latest

    def send(self, peer: str, nets: Nets, *, round: int, parcel: Parcel = OWN) -> str:
        """Sends a vector to a ready peer, and returns its exchange id."""
        self._counter += 1
        exchange = f"{self._prefix}{self._counter}"
        size = len(parcel.data) or self._bytes_of(nets)
        out = Outgoing(
            peer=peer,
            exchange=exchange,
            nets=nets,
            round=round,
            bytes=size,
            purpose=parcel.purpose,
            origin=parcel.origin,
        )
        self.traffic[peer].sent += 1
        self.traffic[peer].sent_bytes += size
        if parcel.purpose in QUIET:
            self._quiet[peer] = out
        else:
            self.outstanding[exchange] = out
            if parcel.purpose not in LASTING:
                self._limit_outstanding(peer)
                self._unanswered[peer][exchange] = out
            self._begun.append(exchange)
            self._log(schema.VectorSent(**_about(peer, out), bytes=size))
        self._core.emit(
            SendVector(
                peer=peer,
                exchange=exchange,
                nets=nets,
                round=round,
                clock=self._core.tick(),
                purpose=parcel.purpose,
                origin=parcel.origin,
                slot=parcel.slot,
                number=parcel.number,
                weight=parcel.weight,
                answers=parcel.answers,
                trail=parcel.trail,
                data=parcel.data,
                keep=parcel.purpose in KEPT,
            )
        )
        return exchange

    def _limit_outstanding(self, peer: str) -> None:
        """Drops the oldest vector to a peer that does not answer."""
        unanswered = self._unanswered[peer]
        if len(unanswered) >= MAX_UNACKNOWLEDGED:
            self._drop(self._end(peer, next(iter(unanswered))), "unacknowledged")

    def _end(self, peer: str, exchange: str) -> Outgoing:
        self._unanswered[peer].pop(exchange, None)
        return self.outstanding.pop(exchange)

    def meet(self, peer: str) -> None:
        """Starts tracking a new peer."""
        self._unanswered.setdefault(peer, {})
        self.traffic.setdefault(peer, VectorCounts())

    def forget(self, peer: str, routes: dict[bytes, str]) -> None:
        """Stops tracking a peer that owes no answer and has no route any more."""
        self.prune(routes)
        waiting = [key for key in self.inbox if key[0] == peer]
        self.discard(tuple(self.inbox.pop(key) for key in waiting), DETACHED)
        del self._unanswered[peer]
        self._gate.windows.pop(peer, None)
        self._gate.decisions.latest.pop(peer, None)
        self.traffic.forget(peer)

    def owes(self, peer: str) -> bool:
        """Returns whether any vector to that peer is unanswered."""
        return any(out.peer == peer for out in self.outstanding.values()) or peer in self._quiet

    def awaits(self, peer: str, exchange: str) -> bool:
        """Returns whether this vector to that peer is unanswered."""
        out = self.outstanding.get(exchange) or self._quiet.get(peer)
        return out is not None and (out.peer, out.exchange) == (peer, exchange)

    def acknowledged(self, peer: str, ack: VectorAck) -> Outgoing | None:
        """Closes and returns the acknowledged vector; `None` if the ack is stale or undecided."""
        out = self.outstanding.get(ack.exchange)
        if out is not None and out.peer == peer:
            if out.purpose in LASTING and ack.reason == UNDECIDED:
                return None
            self._end(peer, ack.exchange)
        else:
            quiet = self._quiet.get(peer)
            if quiet is None or quiet.exchange != ack.exchange:
                return None
            out = self._quiet.pop(peer)
        if not ack.accepted:
            self._drop(out, ack.reason or "refused")
        return out

    def replaced(self, peer: str, exchange: str) -> None:
        """Drops a vector that a newer one replaced in the send queue."""
        if exchange in self._unanswered[peer]:
            self._drop(self._end(peer, exchange), "superseded")

    def lose(self, peer: str) -> None:
        """Drops the unanswered vectors of a broken connection, except `LASTING` ones."""
        self._quiet.pop(peer, None)
        for exchange in list(self._unanswered[peer]):
            self._drop(self._end(peer, exchange), "peer_lost")

    def give_up(self, out: Outgoing, reason: str) -> None:
        """Drops an unanswered vector."""
        self._drop(self._end(out.peer, out.exchange), reason)

    def take(self, purpose: Purpose | None = None) -> tuple[Arrival, ...]:
        """Removes the arrivals for one purpose, or all, in order of senders.

        Vectors of the training and of the last step must not be mixed together: with `train.ema`
        they hold different networks.
        """
        keys = [key for key in sorted(self.inbox) if purpose in (None, key[2])]
        return tuple(self.inbox.pop(key) for key in keys)

    def judged(self, arrival: Arrival, *, score: float) -> None:
        """Logs the score of an arrival on our shard."""
        self.traffic[arrival.peer].judged += 1
        about = _about(arrival.peer, arrival)
        self._log(schema.VectorJudged(**about, bytes=len(arrival.data), score=score))

    def mixed(self, arrival: Arrival, *, weight: float, round: int, base: str = "") -> None:
        """Logs a mixed arrival. One without data is a refused vector of ours, merged back."""
        about, staleness = _about(arrival.peer, arrival), round - arrival.round
        share = None if math.isnan(weight) else weight  # NaN: a user's mixer made no mean
        if not arrival.data:
            self._log(schema.VectorReturned(**about, weight=share, staleness_rounds=staleness))
            return
        self.traffic[arrival.peer].mixed += 1
        self._log(
            schema.VectorMixed(
                **about,
                weight=share,
                staleness_rounds=staleness,
                bytes=len(arrival.data),
                base=base or None,
            )
        )

    def discard(self, arrivals: tuple[Arrival, ...], reason: str) -> None:
        """Drops accepted arrivals that will not be mixed."""
        for arrival in arrivals:
            self._drop(arrival, reason)

    def refuse(self, link: Link, arrival: Arrival, reason: str) -> None:
        """Drops an arrival, and tells its sender."""
        self._drop(arrival, reason)
        self._answer(link, arrival, reason)

    def prune(self, routes: dict[bytes, str]) -> None:
        """Drops unfinished vectors whose connections are gone."""
        for vector in self._gate.pop_orphans(routes):
            self._drop_unfinished(vector)

    def close(self) -> None:
        """Drops every vector that is still in flight."""
        self.prune({})
        self.discard(self.take(), "finished")
        for out in list(self.outstanding.values()):
            self._drop(self._end(out.peer, out.exchange), "unacknowledged")

    def cut_off(self, link: Link, chunk: Chunk) -> bool:
        """Drops the unfinished vector that a chunk interrupts, and tells the sender.

        Returns:
            Whether there was one. The caller counts that as a fault, since otherwise each small
                chunk could add a line to the log.
        """
        former = self._gate.pop_interrupted(link, chunk)
        if former is not None:
            self._drop_unfinished(former)
            self._answer(link, former.head, INCOMPLETE)
        return former is not None

    def chunk(
        self, link: Link, chunk: Chunk, payload: bytes | memoryview, *, finite: bool
    ) -> Arrival | None:
        """Passes a chunk through the gate. Returns the vector once it is complete and wanted.

        Raises:
            VectorError: after the refusal is logged and answered. The machine counts the fault.
        """
        assert link.route is not None, "a chunk came without a route"
        if (decided := self._gate.decision(link, chunk)) is not None:
            if chunk.is_last:
                self._ack(link.route, chunk.exchange, decided)
            return None
        finite = finite or not self._core.settings.is_plain
        try:
            arrival = self._gate.add(link, chunk, payload, finite=finite, now=self._core.now)
        except VectorError as error:
            self._reject(link, chunk, error.reason)
            raise
        if arrival is None:
            return None
        if reason := self._unwanted(arrival):
            self.refuse(link, arrival, reason)
            return None
        self._accept(link, arrival)
        return arrival

    def unwelcome(self, route: bytes, chunk: Chunk) -> None:
        """Tells a caller without a valid handshake that its vector was not received."""
        if chunk.is_last:
            self._ack(route, chunk.exchange, UNDECIDED)

    def keep(self, arrival: Arrival) -> None:
        """Puts an arrival into the inbox, in the place of an older one of the same sender."""
        key = (arrival.peer, arrival.nets, arrival.purpose)
        older = self.inbox.get(key)
        if older is not None:
            self._drop(older, "superseded")
        self.inbox[key] = arrival

    def _accept(self, link: Link, arrival: Arrival) -> None:
        traffic, size = self.traffic[link.peer], len(arrival.data)
        traffic.received += 1
        traffic.received_bytes += size
        if arrival.purpose not in QUIET:
            self._log(schema.VectorReceived(**_about(link.peer, arrival), bytes=size))
            self._answer(link, arrival, "")

    def _reject(self, link: Link, chunk: Chunk, reason: str) -> None:
        self.traffic[link.peer].drop(reason)
        if reason != DETACHED:  # not a fault, so nothing would stop it from filling the log
            self._core.log(_dropped(link.peer, chunk, chunk.total_bytes, reason))
        self._answer(link, chunk, reason)

    def _drop_unfinished(self, vector: Assembler) -> None:
        if vector.head.purpose not in LASTING:  # else the sender accounts for it
            self.traffic[vector.peer].drop(INCOMPLETE)
            self._core.log(_dropped(vector.peer, vector.head, vector.head.total_bytes, INCOMPLETE))

    def _answer(self, link: Link, vector: Chunk | Arrival, reason: str) -> None:
        """Tells the sender our final decision; an empty reason accepts the vector."""
        self._gate.decide(link, vector, reason)
        if link.route is not None:
            self._ack(link.route, vector.exchange, reason)

    def _ack(self, route: bytes, exchange: str, reason: str) -> None:
        clock = self._core.tick()
        ack = VectorAck(clock=clock, exchange=exchange, accepted=not reason, reason=reason)
        self._core.emit(Reply(route=route, message=ack))

    def _drop(self, vector: Outgoing | Arrival, reason: str) -> None:
        self.traffic[vector.peer].drop(reason)
        size = vector.bytes if isinstance(vector, Outgoing) else len(vector.data)
        self._log(_dropped(vector.peer, vector, size, reason))

    def _log(self, body: schema.VectorBody) -> None:
        if body.purpose not in UNLOGGED:
            self._core.log(body)

    def held_bytes(self) -> int:
        """Returns the bytes of complete and incomplete vectors in memory."""
        waiting = sum(len(arrival.data) for arrival in self.inbox.values())
        return waiting + self._gate.held_bytes()

    def validate(self, routes: dict[bytes, str]) -> None:
        """Asserts the invariants for everything that changed since the last call."""
        for exchange in self._begun:
            if exchange in self.outstanding:
                self._validate_sent(exchange)
        self._begun.clear()
        self._gate.validate(routes)

    def validate_all(self, routes: dict[bytes, str]) -> None:
        unanswered = [out for outs in self._unanswered.values() for out in outs.values()]
        passing = [e for e, out in self.outstanding.items() if out.purpose not in LASTING]
        assert sorted(out.exchange for out in unanswered) == sorted(passing)
        for exchange in self.outstanding:
            self._validate_sent(exchange)
        for (peer, nets, purpose), arrival in self.inbox.items():
            filed = (arrival.peer, arrival.nets, arrival.purpose)
            assert (peer, nets, purpose) == filed, "an arrival is filed wrongly"
        self._gate.validate(routes, everything=True)

    def _validate_sent(self, exchange: str) -> None:
        out, counter = self.outstanding[exchange], id_counter(exchange, self._prefix)
        assert exchange == out.exchange, "an outgoing vector is filed under another id"
        filed = None if out.purpose in LASTING else out
        assert self._unanswered[out.peer].get(exchange) is filed, "filed under another peer"
        assert counter is not None, f"`{exchange}` is not an id of ours"
        assert 0 < counter <= self._counter, f"`{exchange}` was never sent"


class _About(TypedDict):
    """The fields that every record of a vector has."""

    peer: str
    round: int
    nets: list[Net]
    exchange: str
    purpose: str | None
    origin: str | None


def _about(peer: str, vector: Outgoing | Arrival | Chunk) -> _About:
    return {
        "peer": peer,
        "round": vector.round,
        "nets": list(vector.nets),
        "exchange": vector.exchange,
        "purpose": vector.purpose if vector.purpose in NAMED else None,
        "origin": vector.origin if vector.purpose == "swap" else None,
    }


def _dropped(
    peer: str, vector: Outgoing | Arrival | Chunk, size: int, reason: str
) -> schema.VectorDropped:
    return schema.VectorDropped(**_about(peer, vector), bytes=size, reason=reason)
