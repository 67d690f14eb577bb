"""Implements the connection logic that daemons and virtual-time simulations share.

Messages become frames and wait in an outbox under flow control; received frames become events. Both
directions are counted.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import cache
from typing import Final, get_args

import msgspec
import numpy as np

from p2pgan.errors import RemoteProtocolError
from p2pgan.node.flow_control import FlowControl
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import Splitter, decode, encode
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import (
    NET_WORD_BYTES,
    Chunk,
    Credit,
    Message,
    Nets,
    Purpose,
    Talk,
    VectorAck,
)
from p2pgan.record.schema import Tally

HIGH_WATER_MARK: Final = 64
"""Maximum messages buffered per connection and direction, besides a node's own queue.

With chunks of 256 KiB, that is 16 MiB.
"""

HEARTBEAT_MS: Final = 2_000
HEARTBEAT_TIMEOUT_MS: Final = 15_000
"""Time after which a silent connection is cut.

Shorter timeouts cut slow links in the middle of a frame; 15 s lets 256 KiB through at 20 KB/s.
"""

RECONNECT_MS: Final = 100
RECONNECT_MAX_MS: Final = 5_000
"""Bounds of the reconnect backoff, so that a dead peer is not retried ten times a second."""


@dataclass(frozen=True, kw_only=True)
class NodeKeys:
    """A node's secret key and its peers' public keys: X25519, 32 bytes each."""

    secret: bytes = field(repr=False)
    public_of: Callable[[str], bytes | None]
    """Returns a node's current public key, if it is known."""


# -- traffic by kind of message --------------------------------------------------------------------
#
# Chunks are counted by their vector's purpose, which separates models, batches and gossip.

CountedFrames = Sequence[bytes | memoryview]


class _Count(msgspec.Struct, gc=False):
    """Running counts of the messages and bytes of one kind of message."""

    messages: int = 0
    payload_bytes: int = 0
    bytes: int = 0


class Tallies:
    """Counts the messages and bytes that a node sends and receives, by kind of message.

    A payload sent in chunks counts as one message, at its last chunk; its bytes are counted chunk
    by chunk. Malformed messages are not counted.
    """

    def __init__(self) -> None:
        self._sent: dict[str, _Count] = {}
        self._received: dict[str, _Count] = {}

    def sent(self, message: Message, frames: CountedFrames) -> None:
        """Adds an outgoing message to the traffic counts.

        Args:
            frames: the encoded message (header and payload), without any ZeroMQ routing id.
        """
        _add(self._sent, message, frames)

    def received(self, message: Message, frames: CountedFrames) -> None:
        """Adds an incoming message to the traffic counts; `frames` is its encoded form."""
        _add(self._received, message, frames)

    def take(self) -> tuple[dict[str, Tally], dict[str, Tally]]:
        """Returns and resets the sent and received counts."""
        taken = _tallies(self._sent), _tallies(self._received)
        self._sent, self._received = {}, {}
        return taken


PURPOSES: Final = frozenset(get_args(Purpose))


def kind_of(message: Message) -> str:
    """Returns the name under which a message is counted in the traffic statistics.

    A chunk of a large payload is counted under the payload's purpose, such as `mix`. Any other
    message is counted under its type, such as `hello`. If a type has the same name as a purpose, it
    gets the suffix `_order`: `move` is a discriminator in transit, and `move_order` is the request
    to send it.
    """
    return message.purpose if type(message) is Chunk else _name_of(type(message))


@cache
def _name_of(message: type[msgspec.Struct]) -> str:
    name = str(message.__struct_config__.tag)
    return f"{name}_order" if name in PURPOSES else name


def _add(counts: dict[str, _Count], message: Message, frames: CountedFrames) -> None:
    kind, size = kind_of(message), sum(map(len, frames))
    count = counts.get(kind)
    if count is None:
        count = counts[kind] = _Count()
    count.messages += type(message) is not Chunk or message.is_last
    count.payload_bytes += size - len(frames[0])
    count.bytes += size


def _tallies(counts: dict[str, _Count]) -> dict[str, Tally]:
    return {
        kind: Tally(messages=count.messages, payload_bytes=count.payload_bytes, bytes=count.bytes)
        for kind, count in counts.items()
    }


# -- the bounded queue of one peer -----------------------------------------------------------------

Frames = list[bytes | memoryview]
"""The frames of one message, as the transport sends them."""

CONTROL_QUEUE_MAX: Final = 1024
"""Maximum number of non-vector messages queued for one peer, each of at most 8 KiB.

The protocol has only a handful in flight, plus a round's votes (20 messages for a thousand nodes).
"""

TALK_QUEUE_MAX: Final = 64
"""Maximum queued membership messages. They go stale quickly, so the oldest are dropped."""


@dataclass(slots=True)
class QueuedVector:
    """A large payload, such as network weights, that waits in a queue to be sent in chunks."""

    exchange: str
    nets: Nets
    purpose: Purpose
    splitter: Splitter
    chunk_bytes: int
    """The chunk size to use if the link is fast enough."""
    seal: Callable[[Chunk, memoryview], Frames]
    """Encodes a chunk into frames at the moment it is sent."""
    is_begun: bool = False


@dataclass(slots=True)
class Outbox:
    """The queue of outgoing messages and large payloads for one peer, with its flow control.

    It uses lists rather than deques: the queues are short and mostly empty, and an empty deque
    takes 600 bytes.
    """

    items: list[Frames | QueuedVector] = field(default_factory=list)
    talk: list[Frames] = field(default_factory=list)
    """Membership messages, which go first."""
    flow: FlowControl = field(default_factory=FlowControl)
    under_way: QueuedVector | None = None
    """The vector that the latest frames belong to, if any."""

    @property
    def has_items(self) -> bool:
        return bool(self.items or self.talk)

    @property
    def vectors(self) -> int:
        """The number of large payloads, such as network weights, that are queued or partly sent."""
        return sum(isinstance(item, QueuedVector) for item in self.items)

    def push(self, frames: Frames) -> None:
        """Appends a message, or drops it if the queue is full."""
        if (
            len(self.items) < CONTROL_QUEUE_MAX
            or len(self.items) - self.vectors < CONTROL_QUEUE_MAX
        ):
            self.items.append(frames)

    def push_talk(self, frames: Frames) -> None:
        """Queues a membership message, which is sent before all others."""
        self.talk.append(frames)
        del self.talk[:-TALK_QUEUE_MAX]

    def push_vector(self, vector: QueuedVector) -> str | None:
        """Queues a large payload, and returns the id of the older one that it replaces, if any.

        It replaces a queued payload with the same networks and purpose, unless sending that one has
        begun. Otherwise nothing would ever arrive complete on a slow link.
        """
        self.items.append(vector)
        for place, older in enumerate(self.items[:-1]):
            if isinstance(older, QueuedVector) and _gives_way(older, vector):
                del self.items[place]
                return older.exchange
        return None

    def next(self, now: float) -> Frames | None:
        """Takes the next message or chunk to send; `None` if none is queued or may be sent yet."""
        self.under_way = None
        if self.talk:
            return self.talk.pop(0)
        if not self.items:
            return None
        item = self.items[0]
        if isinstance(item, QueuedVector):
            return self._chunk(item, now)
        del self.items[0]
        return item

    def _chunk(self, vector: QueuedVector, now: float) -> Frames | None:
        splitter, flow = vector.splitter, self.flow
        most = flow.size(vector.chunk_bytes)
        size = min(most, splitter.left)
        if not flow.has_room(size, now):
            return None
        chunk, payload = splitter.cut(most, asks=flow.asks(size))
        flow.send(chunk, now)
        self.under_way, vector.is_begun = vector, True
        if chunk.is_last:
            del self.items[0]
        return vector.seal(chunk, payload)

    def credit(self, answer: Credit | VectorAck, now: float) -> None:
        """Passes a peer's confirmation on to the send window."""
        self.flow.credit(answer, now)

    @property
    def resumes_s(self) -> float | None:
        """The time at which a payload held back by flow control is sent even without confirmation.

        It is `None` unless a large payload is next in the queue.
        """
        is_held = not self.talk and self.items and isinstance(self.items[0], QueuedVector)
        return self.flow.resumes_s if is_held else None


def _gives_way(older: QueuedVector, vector: QueuedVector) -> bool:
    return not older.is_begun and (older.nets, older.purpose) == (vector.nets, vector.purpose)


# -- sending ---------------------------------------------------------------------------------------


def counted(message: Message, tallies: Tallies, payload: bytes | memoryview = b"") -> Frames:
    """Encodes an outgoing message into frames, and adds it to the traffic counts `tallies`."""
    frames = encode(message, payload)
    tallies.sent(message, frames)
    return frames


def post(message: Message, outbox: Outbox, tallies: Tallies) -> None:
    """Encodes and queues a message.

    Membership messages go first. Others keep their order, since they may refer to earlier ones.
    """
    frames = counted(message, tallies)
    if isinstance(message, Talk):
        outbox.push_talk(frames)
    else:
        outbox.push(frames)


def queued(order: SendVector, data: bytes, chunk_bytes: int, tallies: Tallies) -> QueuedVector:
    """Wraps the payload `data` for a peer's queue, to be sent in chunks of at most `chunk_bytes`.

    Each chunk is added to the traffic counts `tallies` only when it is sent, so a payload that is
    replaced in the queue is never counted.
    """
    return QueuedVector(
        exchange=order.exchange,
        nets=order.nets,
        purpose=order.purpose,
        splitter=Splitter(data, order),
        chunk_bytes=chunk_bytes,
        seal=lambda chunk, payload: counted(chunk, tallies, payload),
    )


# -- receiving -------------------------------------------------------------------------------------

INFINITY: Final = 0x7F800000
MINUS_INFINITY: Final = 0xFF800000
"""Bit patterns of ±infinity in float32; a NaN of the same sign is larger."""

SHORT_BYTES: Final = 4_096
"""Up to this size, searching a payload's bytes is faster than calling NumPy."""


def received(
    route: bytes, frames: CountedFrames, tallies: Tallies, caller: str | None = None
) -> ev.Received | ev.Malformed:
    """Decodes a message from an incoming connection into an event for the state machine.

    Args:
        route: the routing id of the connection, which a reply needs.
        frames: the message's frames, without the routing id.
        tallies: the traffic counts, to which a well-formed message is added.
        caller: the id of the authenticated sender, or `None` if the run uses no keys.
    """
    try:
        message, payload = decode(frames)
    except RemoteProtocolError:
        return ev.Malformed(route=route, caller=caller)
    tallies.received(message, frames)
    return ev.Received(
        route=route, message=message, payload=payload, finite=is_finite(payload), caller=caller
    )


def answered(peer: str, frames: CountedFrames, tallies: Tallies) -> ev.Answered | ev.Malformed:
    """Decodes a reply on our outgoing connection to `peer` into an event for the state machine.

    A well-formed reply is added to the traffic counts `tallies`.
    """
    try:
        message, _ = decode(frames)
    except RemoteProtocolError:
        return ev.Malformed(peer=peer)
    tallies.received(message, frames)
    return ev.Answered(peer=peer, message=message)


def is_finite(payload: bytes | memoryview) -> bool:
    """Returns whether the bytes, read as float32, contain neither NaN nor infinity."""
    whole = len(payload) - len(payload) % NET_WORD_BYTES
    if not whole:
        return True
    if whole <= SHORT_BYTES:
        highest = bytes(payload)[NET_WORD_BYTES - 1 :: NET_WORD_BYTES]
        if INFINITY >> 24 not in highest and MINUS_INFINITY >> 24 not in highest:
            return True
    # Floats of one sign are ordered like their bits, so integer maxima suffice, without a copy.
    above_0 = np.frombuffer(payload, dtype="<i4", count=whole // NET_WORD_BYTES).max()
    below_0 = np.frombuffer(payload, dtype="<u4", count=whole // NET_WORD_BYTES).max()
    return bool(above_0 < INFINITY and below_0 < MINUS_INFINITY)
