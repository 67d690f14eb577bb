"""The gate: every check of an arriving vector, in order, and the reasons for dropping one.

1. Sender: only a welcomed caller has a `Link` and gets here (`handshake.check_hello`).
2. Header: `frames.decode` checks checksum and bounds, `check_header` the fields against what the
   node's role expects.
3. Freshness: `check_new`, and `check_neighbor` for an edge that the overlay has lost.
4. Size: `check_size` before a byte is kept, `check_continues` for each chunk.
5. Digest: `check_digest`.
6. Numbers: `check_finite`, then `check_norms`.

`VectorGate.add` runs them. A failed check raises `VectorError`; `Exchanges` logs the reason and
tells the sender. The score gate, the seventh check, is a rule of mixing (`mixing.robust`).
"""

from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from p2pgan.protocol.frames import Arrival, Digest, VectorError, new_digest
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import NET_WORD_BYTES, OPAQUE, Chunk, Nets, Purpose
from p2pgan.types import LEAST_WEIGHT

SPAN: Final = 1024
"""The size of a replay window. A sender has no more unanswered vectors than this."""

OVERTAKEN: Final = "overtaken"

REPEATED: Final = "repeated"


def id_prefix(node: str, boot: str | None) -> str:
    """Returns the prefix of all transfer ids of one process of `node`; `boot` is
    that process's id."""
    return f"{node}.{(boot or '')[:8]}."


def id_counter(exchange: str, prefix: str) -> int | None:
    """Returns the sequence number that ends the transfer id `exchange`.

    Returns `None` if the id is not `prefix` followed by a number.
    """
    digits = exchange.removeprefix(prefix)
    well_formed = exchange.startswith(prefix) and digits.isascii() and digits.isdigit()
    return int(digits) if well_formed and len(digits) < 20 else None


class SavedWindow(msgspec.Struct, frozen=True, kw_only=True):
    """The recently seen transfer numbers of one sender (a `ReplayWindow`), saved
    in a checkpoint."""

    prefix: str
    latest: int
    bits: bytes
    """The bitmap of the counters seen, little-endian."""


@dataclass(slots=True)
class ReplayWindow:
    """Detects duplicate transfers from one sender process by their sequence numbers.

    It is a sliding bitmap as in IPsec (RFC 4303, section 3.4.3). That distinguishes a transfer that
    merely arrives out of order from a duplicate, which is counted against the sender.
    """

    prefix: str
    latest: int = 0
    """The highest counter seen so far. Senders count from 1."""
    _met: int = 1
    """A bitmap in which bit k is set if the counter `latest - k` was seen."""

    @property
    def met(self) -> SavedWindow:
        size = (self._met.bit_length() + 7) // 8
        bits = self._met.to_bytes(size, "little")
        return SavedWindow(prefix=self.prefix, latest=self.latest, bits=bits)

    @classmethod
    def of(cls, met: SavedWindow) -> ReplayWindow:
        bits = int.from_bytes(met.bits[: SPAN // 8], "little")
        return cls(met.prefix, met.latest, bits | 1)

    def has(self, number: int) -> bool:
        """Returns whether the sequence number was seen before, or is too old to tell."""
        age = self.latest - number
        return age >= SPAN or (age >= 0 and bool(self._met >> age & 1))

    def meet(self, number: int) -> str:
        """Marks a sequence number as seen, and returns why to refuse its transfer, if at all.

        The result is `REPEATED` for a duplicate, `OVERTAKEN` if a higher number came first, and
        otherwise an empty string.
        """
        if self.has(number):
            return REPEATED
        ahead = number - self.latest
        if ahead <= 0:
            self._met |= 1 << -ahead
            return OVERTAKEN
        # A sender can choose any counter, so a large jump must not create a huge bitmap.
        self._met = 1 if ahead >= SPAN else (self._met << ahead | 1) & ((1 << SPAN) - 1)
        self.latest = number
        return ""


@dataclass(slots=True)
class LatestDecisions:
    """The sequence numbers of the last accepted and the last refused transfer from one sender."""

    prefix: str
    accepted: int = 0
    """Counter of the latest vector that was accepted."""
    refused: int = 0
    """Counter of the latest vector that was refused."""
    reason: str = ""


@dataclass(slots=True)
class Decisions:
    """Remembers whether transfers were accepted or refused, so that a resent one gets the same
    reply.

    A reply may be lost, and a different second reply would duplicate or lose a push-sum share or a
    swapped network. A peer resends one transfer at a time, so only the latest replies are kept.
    """

    latest: dict[str, LatestDecisions] = field(default_factory=dict)

    def of(self, peer: str, prefix: str, counter: int) -> str | None:
        """Returns the earlier reply to transfer number `counter` from `peer`, or `None` if it is
        new.

        The reply is an empty string if the transfer was accepted, and otherwise the reason for
        refusing it. `prefix` identifies the sender's process.
        """
        latest = self.latest.get(peer)
        if latest is None or latest.prefix != prefix:
            return None
        if counter == latest.accepted:
            return ""
        if counter == latest.refused:
            return latest.reason
        # An older vector is settled: its sender has received the answer and ignores this one.
        return REPEATED if counter < max(latest.accepted, latest.refused) else None

    def decide(self, peer: str, prefix: str, counter: int, reason: str) -> None:
        """Records that a transfer was refused for `reason`, or accepted if `reason` is empty."""
        latest = self.latest.get(peer)
        if latest is None or latest.prefix != prefix:
            latest = self.latest[peer] = LatestDecisions(prefix)
        if reason:
            latest.refused, latest.reason = counter, reason
        else:
            latest.accepted = counter


FAULTS: Final[Mapping[str, str]] = {
    "nets": "it carries unexpected networks, or has a purpose that this run does not use",
    "origin": "it names an origin that is not allowed",
    "weight": "its mixing weight is missing or unexpected",
    "answers": "its reference to an earlier vector is missing or unexpected",
    "round": "it is for a round that the run does not have",
    "slot": "it is for a discriminator that the receiver does not have",
    "unasked": "it answers no request",
    "exchange": "its id does not belong to the sender's current process",
    "repeated": "it was received before, or is too old to check",
    "size": "the vector or one of its parts has the wrong size",
    "changed": "its parts contradict each other",
    "order": "a part is missing, or comes twice",
    "digest": "its bytes do not match its checksum",
    "not_finite": "it has a NaN or an infinity",
    "norm": "a part of it is many times as large as usual",
    "malformed": "its bytes are not a valid update of these networks",
    "positions": "the feedback names positions outside the image",
}
"""The reasons that count as a fault of the sender. An honest peer causes only `size` to
`not_finite`, through a bad connection or diverged training.
"""

ACCIDENTS: Final[Mapping[str, str]] = {
    "overtaken": "a later vector from the same sender arrived first",
    "incomplete": "some of its parts never arrived",
    "busy": "the receiver is busy with another vector",
    "late": "its receiver no longer waits for it",
    "not_asked": "it holds initial networks, which the receiver no longer needs",
    "finished": "its receiver has stopped mixing",
    "stale": "it is a discriminator from an earlier round than expected",
    "void": "it is a model that the coordinator sent before it restarted",
    "superseded": "a newer vector from the same sender has replaced it",
    "not better": "its networks scored no better than those that the receiver holds",
    "out_of_line": "it is a last mean that is far from its receiver's own networks",
    "judged before": "the receiver has already voted on its networks",
    "unanswered": "its answer could not be sent, or was refused",
    "not_welcomed": "it came over a connection without a handshake",
    "detached": "its sender and its receiver are no longer neighbors",
    "peer_lost": "the connection broke before its receiver had answered",
    "unacknowledged": "its receiver did not answer in time",
    "restarted": "its receiver restarted before it had answered",
    "no_copy": "it is the difference from a copy that its receiver does not have",
    "no_sum": "the secure sum of its round failed, so the round is repeated",
    "unanswerable": "it is a secure-aggregation request that is unsafe to answer",
}
"""Reasons that do not count against the sender."""

MEANINGS: Final[Mapping[str, str]] = {**FAULTS, **ACCIDENTS}

OTHER: Final = "other"
"""Stands for every unlisted reason, so that a peer cannot create new counters."""

UNASKED: Final = "unasked"
WRONG_SLOT: Final = "slot"
INCOMPLETE: Final = "incomplete"
DETACHED: Final = "detached"
NO_COPY: Final = "no_copy"

LASTING: Final[frozenset[Purpose]] = frozenset({"mass", "swap"})
"""The purposes of vectors that are retransmitted, also over a new connection, until the receiver
accepts or refuses them. A retransmission gets the same answer as the original.
"""

Look = Callable[[Arrival], str]
"""Returns the reason to refuse a complete vector, or an empty string."""


def reason_of(told: str) -> str:
    """Returns `told` if it is a known code for why a transfer was dropped,
    and otherwise "other"."""
    return told if told in FAULTS or told in ACCIDENTS else OTHER


class Expected(NamedTuple):
    """The header values that an incoming transfer must have. A field that is `None` allows any."""

    purpose: Purpose
    bundles: Container[Nets]
    """The networks that it may carry; empty: no such vector is taken."""
    total_bytes: int
    origins: Container[str] = ("",)
    has_weight: bool = False
    is_answer: bool | None = False
    """Whether it names a vector that it answers."""
    rounds: Container[int] | None = None
    slots: Container[int] | None = None
    questions: Container[tuple[int, int]] | None = None
    """Round and slot of each request to the sender."""


def check_header(peer: str, chunk: Chunk, expected: Expected) -> int:
    """Raises `VectorError` unless a chunk's header matches `expected`. Returns
    the required size."""
    if chunk.purpose != expected.purpose or chunk.nets not in expected.bundles:
        raise _refusal("nets", peer, chunk)
    if chunk.origin not in expected.origins:
        raise _refusal("origin", peer, chunk)
    if chunk.weight < LEAST_WEIGHT if expected.has_weight else chunk.weight:
        raise _refusal("weight", peer, chunk)
    if expected.is_answer not in (None, bool(chunk.answers)):
        raise _refusal("answers", peer, chunk)
    if expected.rounds is not None and chunk.round not in expected.rounds:
        raise _refusal("round", peer, chunk)
    if expected.slots is not None and chunk.slot not in expected.slots:
        raise _refusal(WRONG_SLOT, peer, chunk)
    if expected.questions is not None and (chunk.round, chunk.slot) not in expected.questions:
        raise _refusal(UNASKED, peer, chunk)
    return expected.total_bytes


def check_new(peer: str, chunk: Chunk, window: ReplayWindow) -> None:
    """Raises `VectorError` if a transfer's id is malformed, a duplicate or out of order.

    The id is marked as seen in `window`. Transfers of a kind that is resent may repeat their id.
    """
    counter = id_counter(chunk.exchange, window.prefix)
    if counter is None:
        raise _refusal("exchange", peer, chunk)
    reason = window.meet(counter)
    if reason and chunk.purpose not in LASTING:
        raise _refusal(reason, peer, chunk, (f"a sequence number above {window.latest}", counter))


def check_neighbor(link: Link, chunk: Chunk, now: float) -> None:
    """Checks that the sender is a neighbor in the overlay, or was one a short time ago."""
    if not link.is_heeded(now):
        raise _refusal(DETACHED, link.peer, chunk)


def check_size(peer: str, chunk: Chunk, expected_bytes: int) -> None:
    """Raises `VectorError` unless the total size in a chunk's header equals `expected_bytes`."""
    if chunk.total_bytes != expected_bytes:
        raise _refusal("size", peer, chunk, (f"{expected_bytes} bytes", chunk.total_bytes))


def check_continues(vector: Assembler, chunk: Chunk, payload_bytes: int) -> None:
    """Raises `VectorError` unless `chunk` is the next piece of the partly received `vector`.

    It must have the same header as the first chunk, leave no gap, and hold whole 4-byte values.
    """
    head = vector.head
    if head != replace(chunk, clock=head.clock, asks=head.asks, begin=head.begin, end=head.end):
        raise _refusal("changed", vector.peer, head)
    if chunk.begin != vector.held_bytes:
        raise _refusal(
            "order",
            vector.peer,
            head,
            (f"a chunk starting at byte {vector.held_bytes}", chunk.begin),
        )
    is_whole = 0 < payload_bytes == chunk.end - chunk.begin and not payload_bytes % NET_WORD_BYTES
    if not is_whole or chunk.end > head.total_bytes:
        raise _refusal("size", vector.peer, head)


def check_digest(peer: str, head: Chunk, digest: bytes) -> None:
    """Checks that the received bytes match the digest in the header."""
    if digest != head.digest:
        raise _refusal("digest", peer, head)


def check_finite(peer: str, head: Chunk, *, is_finite: bool) -> None:
    """Raises `VectorError` if received floating-point data contains NaN or infinity.

    It runs after the checksum was verified, so such values come from the sender, not the network.
    """
    if not is_finite and head.purpose not in OPAQUE:
        raise _refusal("not_finite", peer, head)


def check_norms(arrival: Arrival, inspect: Look) -> None:
    """Raises `VectorError` if the `inspect` callback rejects received data, as for huge weights."""
    if reason := inspect(arrival):
        raise _refusal(reason, arrival.peer, arrival)


def _refusal(
    reason: str, peer: str, vector: Chunk | Arrival, mismatch: tuple[str, object] | None = None
) -> VectorError:
    expected, got = mismatch or (
        "valid data from the peer",
        f"a bad transfer (`{reason}`): {MEANINGS.get(reason, OTHER)}",
    )
    at = f"peer `{peer}`, exchange `{vector.exchange}`"
    return VectorError(reason, expected=expected, got=str(got), at=at)


class Assembler:
    """Reassembles one incoming transfer from its chunks, and checks its size, hash and values.

    Args:
        first: the header of the first chunk. Pass that chunk to `add` too, like all others.
        expected_bytes: the total size that the transfer must have.
        digest: an unused hasher; by default, `new_digest()` creates one.
    Raises:
        VectorError: here and in `add`, if a check fails.
    """

    __slots__ = ("_hash", "_is_finite", "_parts", "head", "held_bytes", "peer")

    def __init__(
        self, peer: str, first: Chunk, *, expected_bytes: int, digest: Digest | None = None
    ) -> None:
        check_size(peer, first, expected_bytes)
        self.peer, self.head = peer, first
        self.held_bytes = 0
        self._parts: list[bytes | memoryview] = []
        self._hash = digest or new_digest()
        self._is_finite = True

    @property
    def exchange(self) -> str:
        return self.head.exchange

    def add(self, chunk: Chunk, payload: bytes | memoryview, *, finite: bool) -> Arrival | None:
        """Appends the next chunk without copying it. Returns the whole transfer once it is
        complete."""
        check_continues(self, chunk, len(payload))
        self._parts.append(payload)
        self._hash.update(payload)
        self._is_finite &= finite
        self.held_bytes += len(payload)
        if not chunk.is_last:
            return None
        check_digest(self.peer, chunk, self._hash.digest())
        check_finite(self.peer, chunk, is_finite=self._is_finite)
        return Arrival(
            peer=self.peer,
            exchange=chunk.exchange,
            nets=chunk.nets,
            round=chunk.round,
            data=b"".join(self._parts),
            purpose=chunk.purpose,
            origin=chunk.origin,
            slot=chunk.slot,
            number=chunk.number,
            weight=chunk.weight,
            answers=chunk.answers,
            trail=chunk.trail,
            shares=chunk.shares or (),
        )


class VectorGate:
    """Reassembles and validates all incoming transfers of weights and other bulk data.

    Invariants: at most one transfer is partly received per connection and set of networks; its
    connection is open; it holds no more bytes than its header announced.

    Args:
        admit: checks a transfer's first header, and returns the size that the transfer must have.
        inspect: returns a reason to reject a complete transfer's values, or an empty string.
    """

    __slots__ = ("_admit", "_inspect", "_new_digest", "_rejected", "_touched", "_unfinished",
                 "decisions", "windows")  # fmt: skip

    def __init__(
        self, admit: Callable[[Link, Chunk], int], inspect: Look, new_digest: Callable[[], Digest]
    ) -> None:
        self._admit, self._inspect, self._new_digest = admit, inspect, new_digest
        self.windows: dict[str, ReplayWindow] = {}
        self.decisions = Decisions()
        self._unfinished: dict[tuple[bytes, Nets], Assembler] = {}
        self._rejected: dict[str, str] = {}
        """The id of each sender's latest refused vector, whose other chunks are ignored."""
        self._touched: list[tuple[bytes, Nets]] = []
        """Keys of `_unfinished` that got a chunk since the last validation."""

    def add(
        self, link: Link, chunk: Chunk, payload: bytes | memoryview, *, finite: bool, now: float
    ) -> Arrival | None:
        """Adds a received chunk. Returns the whole transfer once it is complete and valid, else
        `None`.

        Raises:
            VectorError: if a check fails. Later chunks of that transfer are then ignored.
        """
        key, vector = _key(link, chunk), self._continued_by(link, chunk)
        if self._rejected.get(link.peer) == chunk.exchange:
            return None
        if vector is None and self._is_leftover(link, chunk):
            return None
        if vector is not None and vector.head.purpose in LASTING and not chunk.begin:
            del self._unfinished[key]  # its rest was lost, and it is sent again
            vector = None
        self._touched.append(key)
        try:
            if vector is None:
                vector = self._unfinished[key] = self._begin(link, chunk, now)
            arrival = vector.add(chunk, payload, finite=finite)
            if arrival is not None:
                check_norms(arrival, self._inspect)
                del self._unfinished[key]
        except VectorError:
            self._rejected[link.peer] = chunk.exchange
            if vector is not None:
                del self._unfinished[key]
            raise
        return arrival

    def _begin(self, link: Link, chunk: Chunk, now: float) -> Assembler:
        size = self._admit(link, chunk)
        check_new(link.peer, chunk, self._window(link))
        check_neighbor(link, chunk, now)
        if (former := self._unfinished.get(_key(link, chunk))) is not None:
            mismatch = f"the rest of transfer `{former.exchange}`", f"byte {chunk.begin} of another"
            raise _refusal("order", link.peer, chunk, mismatch)
        return Assembler(link.peer, chunk, expected_bytes=size, digest=self._new_digest())

    def _continued_by(self, link: Link, chunk: Chunk) -> Assembler | None:
        vector = self._unfinished.get(_key(link, chunk))
        return vector if vector is not None and vector.exchange == chunk.exchange else None

    def _is_leftover(self, link: Link, chunk: Chunk) -> bool:
        """Returns whether `chunk` is a late piece of a transfer that was already completed or
        dropped."""
        window = self._window(link)
        if not chunk.begin or chunk.purpose in LASTING:
            return False
        counter = id_counter(chunk.exchange, window.prefix)
        return counter is not None and window.has(counter)

    def _window(self, link: Link) -> ReplayWindow:
        prefix = id_prefix(link.peer, link.boot)
        window = self.windows.get(link.peer)
        if window is None or window.prefix != prefix:
            window = self.windows[link.peer] = ReplayWindow(prefix)
        return window

    def decision(self, link: Link, chunk: Chunk) -> str | None:
        """Returns the reply already given to the transfer that `chunk` resends, or `None` if it is
        new.

        The reply is an empty string for an acceptance, and otherwise the reason for the refusal.
        """
        if chunk.purpose not in LASTING:
            return None
        prefix = id_prefix(link.peer, link.boot)
        counter = id_counter(chunk.exchange, prefix)
        return None if counter is None else self.decisions.of(link.peer, prefix, counter)

    def decide(self, link: Link, vector: Chunk | Arrival, reason: str) -> None:
        """Records the reply to a transfer that may be resent: refused for `reason`, accepted if
        empty."""
        if vector.purpose in LASTING:
            prefix = id_prefix(link.peer, link.boot)
            if (counter := id_counter(vector.exchange, prefix)) is not None:
                self.decisions.decide(link.peer, prefix, counter, reason)

    def pop_interrupted(self, link: Link, chunk: Chunk) -> Assembler | None:
        """Removes and returns the partly received transfer that its sender has abandoned, if any.

        That shows when `chunk` belongs to a newer or a resent transfer on the same connection.
        """
        key = _key(link, chunk)
        former = self._unfinished.get(key)
        if former is None or former.exchange == chunk.exchange:
            return None
        # A sender has at most one `LASTING` vector in flight.
        may_be_resent = chunk.purpose in LASTING and former.head.purpose not in LASTING
        is_resent = may_be_resent and not chunk.begin and self.decision(link, chunk) is None
        window = self._window(link)
        is_later = (id_counter(chunk.exchange, window.prefix) or 0) > window.latest
        return self._unfinished.pop(key) if is_resent or is_later else None

    def pop_orphans(self, routes: Container[bytes]) -> list[Assembler]:
        """Removes and returns the partly received transfers whose connection is no longer in
        `routes`."""
        return [self._unfinished.pop(key) for key in [*self._unfinished] if key[0] not in routes]

    def held_bytes(self) -> int:
        return sum(vector.held_bytes for vector in self._unfinished.values())

    def validate(self, routes: Mapping[bytes, str], *, everything: bool = False) -> None:
        """Asserts the class's invariants for transfers with new chunks, or for all with
        `everything`."""
        for key in self._unfinished if everything else self._touched:
            if (vector := self._unfinished.get(key)) is not None:
                assert routes.get(key[0]) == vector.peer, "chunks come in without a route"
                assert vector.held_bytes <= vector.head.total_bytes, "more bytes than announced"
        self._touched.clear()


def _key(link: Link, chunk: Chunk) -> tuple[bytes, Nets]:
    assert link.route is not None, "a chunk came without a route"
    return link.route, chunk.nets
