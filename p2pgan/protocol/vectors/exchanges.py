"""Tracks every vector: sent and unanswered, accepted and waiting, mixed or dropped.

Every vector logged as sent ends in exactly one acknowledgment or one `vector_dropped` record.
"""

import math
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Protocol, TypedDict

from p2pgan.protocol.core import Core
from p2pgan.protocol.events import Value
from p2pgan.protocol.frames import Arrival, VectorError
from p2pgan.protocol.instructions import Forget, Reply, Resend, SendVector, SetTimer
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Chunk, Nets, Purpose, VectorAck
from p2pgan.protocol.statistics import CountsByPeer, VectorCounts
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
    *("gift", "result", "model", "update", "masked", "move", "images", "sums", *QUIET)
}
"""Purposes that appear in records; the others are ordinary gossip."""

UNDECIDED: Final = "not_welcomed"
"""The answer to a vector that came without a handshake. It is not a final decision, since the
receiver may have accepted the same vector earlier.
"""

MAX_UNACKNOWLEDGED: Final = 1024
"""Unanswered vectors per peer; a slow honest peer has about a hundred in flight."""

_SENDING_MAX_S: Final = 15.0
"""The time after which an unanswered transfer holds up no others, as it may have been lost."""


class Outgoing(Value, frozen=True, kw_only=True):
    """A transfer of weights or other bulk data that this node sent, and that is not acknowledged
    yet."""

    peer: str
    exchange: str
    nets: Nets
    round: int
    bytes: int
    purpose: Purpose = "mix"
    origin: str = ""


class Parcel(Value, frozen=True, kw_only=True):
    """The content and header fields of a transfer to send. `Chunk` documents the header fields."""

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
    is_kept: bool = False
    """Whether the shell keeps the node's networks until `Forget`, whatever the purpose."""
    shares: tuple[tuple[str, float], ...] = ()


OWN: Final = Parcel()
"""The default parcel: the node's own networks, for the receiver to mix."""


class Admission(Protocol):
    """Says which weights or other bulk data a node accepts, and how large its own networks are."""

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of data arriving from a peer, and returns the size that
        it must have."""

    def bytes_of(self, nets: Nets) -> int:
        """Returns the size in bytes of the encoded weights of `nets` ("G", "D" or both)."""


class Exchanges:
    """Tracks and logs all transfers of weights and other bulk data to and from the neighbors.

    Invariants, in addition to those of `VectorGate`: every sent transfer has a unique id of this
    node; the inbox holds at most one received transfer per sender, set of networks and purpose.
    """

    __slots__ = ("_begun", "_bytes_of", "_core", "_counter", "_gate", "_latest", "_moved_s",
                 "_prefix", "_quiet", "_unanswered", "_unwanted", "inbox", "outstanding",
                 "traffic")  # fmt: skip

    def __init__(
        self,
        core: Core,
        gate: Admission,
        unwanted: Look = lambda arrival: "",
        inspect: Look = lambda arrival: "",
    ) -> None:
        """`inspect` and `unwanted` each return a reason to refuse received data, or an empty
        string.

        `inspect` looks for invalid values. `unwanted` declines valid data that the node cannot use
        now.
        """
        self._core, self._bytes_of, self._unwanted = core, gate.bytes_of, unwanted
        self._gate = VectorGate(gate.admit, inspect, core.settings.new_digest)
        self._counter = 0
        self._prefix = id_prefix(core.us.node, core.us.boot)
        self.outstanding: dict[str, Outgoing] = {}
        self._unanswered: defaultdict[str, dict[str, Outgoing]] = defaultdict(dict)
        """Outstanding vectors that are not `LASTING`, by peer, oldest first."""
        self.inbox: dict[tuple[str, Nets, Purpose], Arrival] = {}
        self.traffic = CountsByPeer(core.settings.neighbors)
        self._quiet: dict[str, Outgoing] = {}
        """The latest `QUIET` vector to each peer."""
        self._begun: list[str] = []
        """Vectors sent since the last validation."""
        self._latest: dict[Nets, tuple[str, float]] = {}
        """The id and the time of the latest transfer of each bundle of networks."""
        self._moved_s: dict[str, float] = {}
        """When a transfer to or from each peer last made progress."""

    def recall(
        self, sent: int, met: Mapping[str, SavedWindow], decided: Mapping[str, LatestDecisions]
    ) -> None:
        """Restores from a checkpoint the state that keeps transfers from being counted twice.

        The arguments are saved values of the properties with the same names.
        """
        self._counter = sent
        self._gate.windows = {peer: ReplayWindow.of(of_peer) for peer, of_peer in met.items()}
        self._gate.decisions = Decisions(dict(decided))

    @property
    def life(self) -> str:
        """The prefix of this process's transfer ids: the node id and a random id
        chosen at startup."""
        return self._prefix[:-1]

    @property
    def sent(self) -> int:
        """The number of transfers that this node has sent, including those before restarts."""
        return self._counter

    @property
    def met(self) -> dict[str, SavedWindow]:
        """The transfer ids recently seen from each sender, which are used to detect duplicates."""
        return {peer: window.met for peer, window in self._gate.windows.items()}

    @property
    def decided(self) -> dict[str, LatestDecisions]:
        """For each sender, the last accepted and last refused of the transfers that
        it may resend."""
        return self._gate.decisions.latest

    def send(self, peer: str, nets: Nets, *, round: int, parcel: Parcel = OWN) -> str:
        """Sends the weights of `nets`, or the data in `parcel`, to a peer. Returns the transfer's
        id."""
        self._counter += 1
        exchange = f"{self._prefix}{self._counter}"
        self._latest[nets] = exchange, self._core.now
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
                keep=parcel.is_kept or parcel.purpose in KEPT,
                shares=parcel.shares,
            )
        )
        return exchange

    def _limit_outstanding(self, peer: str) -> None:
        """Gives up the oldest unacknowledged transfer to `peer` if there are too many of them."""
        unanswered = self._unanswered[peer]
        if len(unanswered) >= MAX_UNACKNOWLEDGED:
            self._drop(self._end(peer, next(iter(unanswered))), "unacknowledged")

    def _end(self, peer: str, exchange: str) -> Outgoing:
        self._unanswered[peer].pop(exchange, None)
        return self.outstanding.pop(exchange)

    def meet(self, peer: str) -> None:
        """Starts tracking a new peer."""
        self.traffic.setdefault(peer, VectorCounts())

    def forget(self, peer: str, routes: dict[bytes, str]) -> None:
        """Drops all transfer state of a peer that is disconnected and has nothing left to
        acknowledge.

        `routes` maps the incoming connections that are still open to their peers.
        """
        self.prune(routes)
        waiting = [key for key in self.inbox if key[0] == peer]
        self.discard(tuple(self.inbox.pop(key) for key in waiting), DETACHED)
        self._unanswered.pop(peer, None)
        self._moved_s.pop(peer, None)
        self._gate.windows.pop(peer, None)
        self._gate.decisions.latest.pop(peer, None)
        self.traffic.forget(peer)

    def is_sending(self, nets: Nets, for_s: float = 0.0) -> bool:
        """Returns whether the latest transfer of `nets` is under way and `for_s` seconds old."""
        exchange, sent_s = self._latest.get(nets, ("", 0.0))
        return self.is_under_way(exchange, sent_s) and for_s <= self._core.now - sent_s

    def is_under_way(self, exchange: str, sent_s: float) -> bool:
        """Returns whether a transfer is unanswered, and too young to count as lost."""
        return exchange in self.outstanding and self._core.now - sent_s < _SENDING_MAX_S

    def moved(self, peer: str) -> None:
        """Notes that a peer has sent or confirmed a part of a transfer."""
        self._moved_s[peer] = self._core.now

    def moved_s(self, peer: str) -> float:
        """Returns when a transfer with `peer` has last made progress."""
        return self._moved_s.get(peer, -math.inf)

    def is_moving(self, peer: str, sent_s: float = -math.inf) -> bool:
        """Returns whether a transfer with `peer` has lately begun (`sent_s`) or made progress."""
        return self._core.now - max(sent_s, self._moved_s.get(peer, sent_s)) < _SENDING_MAX_S

    def owes(self, peer: str) -> bool:
        """Returns whether `peer` has yet to acknowledge any transfer from this node."""
        return any(out.peer == peer for out in self.outstanding.values()) or peer in self._quiet

    def awaits(self, peer: str, exchange: str) -> bool:
        """Returns whether `peer` has yet to acknowledge the transfer with the id `exchange`."""
        out = self.outstanding.get(exchange) or self._quiet.get(peer)
        return out is not None and (out.peer, out.exchange) == (peer, exchange)

    def acknowledged(self, peer: str, ack: VectorAck) -> Outgoing | None:
        """Handles a peer's acceptance or refusal of a transfer, and returns that transfer.

        Returns `None` if the transfer is not pending, or if it must be resent after a new
        handshake.
        """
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
        """Logs the transfer `exchange` as dropped, because newer weights replaced it in the send
        queue."""
        if exchange in self._unanswered.get(peer, ()):
            self._drop(self._end(peer, exchange), "superseded")

    def lose(self, peer: str) -> None:
        """Gives up the unacknowledged transfers to a peer whose connection broke.

        Transfers that are resent after a reconnection (push-sum and swaps) are kept.
        """
        self._quiet.pop(peer, None)
        for exchange in list(self._unanswered.get(peer, ())):
            self._drop(self._end(peer, exchange), "peer_lost")

    def give_up(self, out: Outgoing, reason: str) -> None:
        """Stops waiting for a sent transfer to be acknowledged, and logs it as dropped for
        `reason`."""
        self._drop(self._end(out.peer, out.exchange), reason)

    def take(self, purpose: Purpose | None = None, until: float = math.inf) -> tuple[Arrival, ...]:
        """Removes and returns the received transfers in the inbox, sorted by sender.

        With `purpose`, only those with that purpose are taken. Weights sent during training and
        after it must not be averaged together, because with `train.ema` they belong to different
        networks. Those whose `number` is above `until` stay.
        """
        keys = [key for key in sorted(self.inbox) if purpose in (None, key[2])]
        return tuple(self.inbox.pop(key) for key in keys if self.inbox[key].number <= until)

    def judged(self, arrival: Arrival, *, score: float) -> None:
        """Logs the score that a received generator got on this node's own data."""
        self.traffic[arrival.peer].judged += 1
        about = _about(arrival.peer, arrival)
        self._log(schema.VectorJudged(**about, bytes=len(arrival.data), score=score))

    def mixed(self, arrival: Arrival, *, weight: float, round: int, base: str = "") -> None:
        """Logs that received weights were merged into this node's networks with coefficient
        `weight`.

        An `arrival` without data stands for weights that this node sent and took back after a
        refusal. In pairwise averaging, `base` is the id of the transfer that this node sent to the
        same peer.
        """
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
        """Logs that received transfers were dropped unused for `reason`. Their senders are not
        told."""
        for arrival in arrivals:
            self._drop(arrival, reason)

    def refuse(self, link: Link, arrival: Arrival, reason: str) -> None:
        """Logs a received transfer as dropped for `reason`, and sends the refusal to its sender."""
        self._drop(arrival, reason)
        self._answer(link, arrival, reason)

    def prune(self, routes: dict[bytes, str]) -> None:
        """Drops partly received transfers whose connection is not among the open
        ones in `routes`."""
        for vector in self._gate.pop_orphans(routes):
            self._drop_unfinished(vector)

    def close(self) -> None:
        """Drops and logs all unfinished, unused and unacknowledged transfers, at shutdown."""
        self.prune({})
        self.discard(self.take(), "finished")
        for out in list(self.outstanding.values()):
            self._drop(self._end(out.peer, out.exchange), "unacknowledged")

    def cut_off(self, link: Link, chunk: Chunk) -> bool:
        """Drops a partly received transfer if `chunk` begins a different one, and tells the sender.

        Returns:
            Whether a transfer was dropped. That should be counted against the sender, which could
                otherwise add a line to the log with every small chunk.
        """
        former = self._gate.pop_interrupted(link, chunk)
        if former is not None:
            self._drop_unfinished(former)
            self._answer(link, former.head, INCOMPLETE)
        return former is not None

    def chunk(
        self, link: Link, chunk: Chunk, payload: bytes | memoryview, *, finite: bool
    ) -> Arrival | None:
        """Validates and stores one chunk of an incoming transfer.

        Returns the whole transfer once it is complete and accepted, and otherwise `None`. `finite`
        says whether the chunk's values are free of NaN and infinity.

        Raises:
            VectorError: if validation fails. The refusal has then been logged and sent.
        """
        assert link.route is not None, "a chunk came without a route"
        self.moved(link.peer)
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
        """Tells a peer that sent data without a valid handshake that the data was not accepted."""
        if chunk.is_last:
            self._ack(route, chunk.exchange, UNDECIDED)

    def keep(self, arrival: Arrival) -> None:
        """Stores a received transfer until it is used, replacing an older one of its sender and
        kind."""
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
        """Tells the sender that its transfer is refused for `reason`, or accepted if
        that is empty."""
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
        """Returns the size in bytes of the fully and partly received transfers that
        are in memory."""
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
    """The fields that all log records about a transfer of weights or other data have in common."""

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


# Retransmission of vectors that must be neither lost nor doubled.
#
# A vector is in doubt until its receiver accepts or refuses it. It is sent again under the same id
# after a timeout and on each reconnection, and the gate gives the same answer every time. If the
# receiver restarts, the vector counts as lost, since the previous boot may have taken it.

RESEND_TIMER: Final = "resend"

RESEND_FIRST_S: Final = 5.0
"""The timeout before any response time is known."""

RESEND_MIN_S: Final = 0.5
RESEND_MAX_S: Final = 60.0
"""Waits double from one repetition to the next, up to this."""

ANSWERS: Final = 4
"""The timeout in multiples of the longest recent response time; a needless resend is costly."""

FADING: Final = 0.9
"""The decay of the longest response time per answer, so that one freeze is forgotten."""


@dataclass(slots=True, kw_only=True)
class Undecided:
    """Sent weights that the receiver has neither accepted nor refused yet, and when
    to resend them."""

    out: Outgoing
    weight: float
    boot: str
    """The receiver's boot when the vector was sent."""
    sent_s: float
    due_s: float
    """When it is sent again."""
    wait_s: float
    is_repeated: bool = False


class Retransmitter:
    """Resends weights until their receiver accepts or refuses them.

    Invariant: at most one such transfer is pending per receiver, and `Exchanges` lists it as
    unacknowledged.
    """

    __slots__ = ("_answer_s", "_core", "_exchanges", "_neighborhood", "by_peer")

    def __init__(self, core: Core, neighborhood: Neighborhood, exchanges: Exchanges) -> None:
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self.by_peer: dict[str, Undecided] = {}
        self._answer_s = 0.0
        """The longest recent response time."""

    def begin(self, exchange: str, weight: float = 0.0) -> None:
        """Starts tracking the transfer `exchange`, which was just sent. Call `set_timer`
        afterwards.

        `weight` is the push-sum mixing weight that was sent with it, if any.
        """
        out = self._exchanges.outstanding[exchange]
        wait_s = max(RESEND_MIN_S, ANSWERS * self._answer_s) if self._answer_s else RESEND_FIRST_S
        wait_s = min(wait_s, RESEND_MAX_S)
        self.by_peer[out.peer] = Undecided(
            out=out,
            weight=weight,
            boot=self._neighborhood.links[out.peer].boot or "",
            sent_s=self._core.now,
            due_s=self._core.now + wait_s,
            wait_s=wait_s,
        )

    def accepted(self, out: Outgoing) -> None:
        """Stops resending a transfer that its receiver has accepted, and frees the kept copy."""
        doubt = self.by_peer.pop(out.peer)
        assert doubt.out == out, "two vectors to one receiver were in doubt"
        if not doubt.is_repeated:  # else it is unknown which copy was answered (Karn's rule)
            took_s = self._core.now - doubt.sent_s
            self._answer_s = max(took_s, FADING * self._answer_s)
        self._core.emit(Forget(exchange=out.exchange))

    def answered(self, answer: Arrival) -> None:
        """Treats a transfer as accepted because the peer has sent its own weights in reply to it.

        The explicit acknowledgment travels on another connection, and may arrive later.
        """
        doubt = self.by_peer.get(answer.peer)
        if doubt is not None and doubt.out.exchange == answer.answers:
            clock, exchange = self._core.clock, doubt.out.exchange
            ack = VectorAck(clock=clock, exchange=exchange, accepted=True)
            self._exchanges.acknowledged(answer.peer, ack)
            self.accepted(doubt.out)

    def returned(self, out: Outgoing) -> Arrival:
        """Stops resending weights that a peer refused, and returns them for this node to merge
        back.

        The returned `Arrival` has no data, because the I/O layer still has a copy of the bytes.
        """
        doubt = self.by_peer.pop(out.peer)
        assert doubt.out == out, "two vectors to one receiver were in doubt"
        return Arrival(
            peer=out.peer,
            exchange=out.exchange,
            nets=out.nets,
            round=out.round,
            data=b"",
            purpose=out.purpose,
            origin=out.origin,
            weight=doubt.weight,
        )

    def welcomed(self, link: Link) -> None:
        """Resends the pending transfer to a peer that has reconnected, or drops it if the peer
        restarted."""
        doubt = self.by_peer.get(link.peer)
        if doubt is None or link.outward is not Outward.READY:
            return
        if doubt.boot == link.boot:
            self._resend(doubt)
            self.set_timer()
        else:
            self.lose(link.peer, "restarted")

    def fired(self, name: str) -> None:
        if name != RESEND_TIMER:
            return
        for doubt in self._reachable():
            if doubt.due_s <= self._core.now:
                self._resend(doubt)
        self.set_timer()

    def lose(self, peer: str, reason: str) -> None:
        """Stops resending the pending transfer to `peer`, if any, and logs it as dropped for
        `reason`."""
        doubt = self.by_peer.pop(peer, None)
        if doubt is not None:
            self._exchanges.give_up(doubt.out, reason)
            self._core.emit(Forget(exchange=doubt.out.exchange))

    def lose_unreachable(self) -> None:
        reachable = {doubt.out.peer for doubt in self._reachable()}
        for peer in [peer for peer in self.by_peer if peer not in reachable]:
            self.lose(peer, "peer_lost")

    def set_timer(self) -> None:
        """Sets the timer for the next resend to a reachable peer."""
        if due_s := [doubt.due_s for doubt in self._reachable()]:
            self._core.emit(SetTimer(name=RESEND_TIMER, at_s=min(due_s)))

    def _reachable(self) -> list[Undecided]:
        links = self._neighborhood.links
        return [d for d in self.by_peer.values() if links[d.out.peer].outward is Outward.READY]

    def _resend(self, doubt: Undecided) -> None:
        doubt.is_repeated = True
        doubt.wait_s = min(2 * doubt.wait_s, RESEND_MAX_S)
        doubt.due_s = self._core.now + doubt.wait_s
        self._core.emit(Resend(exchange=doubt.out.exchange, clock=self._core.tick()))

    def validate(self) -> None:
        for peer, doubt in self.by_peer.items():
            assert doubt.out.peer == peer, "a vector is filed under another receiver"
            assert doubt.out.exchange in self._exchanges.outstanding, (
                "an answered vector is pending"
            )
