"""How connections of nodes behave: what daemons ask of ZeroMQ, and virtual time imitates."""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple, get_args

import numpy as np

from p2pgan.errors import RemoteProtocolError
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
"""Messages that wait on a connection in one direction, beyond a node's own queue: times 256 KiB,
16 MiB."""

HEARTBEAT_MS: Final = 2_000
HEARTBEAT_TIMEOUT_MS: Final = 15_000
"""A silent connection is cut after so long. Shorter ones were seen to cut slow links in the middle
of a frame; 15 s let 256 KiB through at 20 KB/s."""

RECONNECT_MS: Final = 100
RECONNECT_MAX_MS: Final = 5_000
"""Attempts back off from the first to the second: nobody knocks at a dead peer's door for ever ten
times a second."""


@dataclass(frozen=True, kw_only=True)
class Keys:
    """A node's own secret key, and what it knows of others; 32 bytes each, for X25519."""

    secret: bytes = field(repr=False)
    public_of: Callable[[str], bytes | None]
    """That of a node, as it is known now."""


# --------------------------------------------------------------------------------------------------
# How much of vectors may be on its way to one peer at a time.
#
# Theory of operation. Whatever has been handed to a connection stands in a line, in this machine,
# on the link and at its other end, and a message that is handed to it next waits behind all of
# that. So no more is handed over than what takes about half a second: a window of bytes that were
# sent and of which nobody has said yet that they have come. The receiver says so with the
# acknowledgment of a whole vector, or with a `Credit` for a chunk that asks; who asks is who has
# sent half a window since it has last heard. So small vectors cost no credit, and large ones two
# in a window.
#
# What came between a chunk's sending and its credit tells the rate. The window doubles as long as
# the rate is for more, and is cut down to what the rate allows when a chunk takes longer than
# half a second. On a way that is itself longer than that the least window is all there is.
#
# What has no credit after a multiple of the usual time is given up, and half as much is sent:
# credit or chunks may be lost, or come after all. It is a stop, not an end.

WINDOW_S: Final = 0.5
"""What is on its way should have come after so long: probes wait for it, with a second's patience
or more."""

START_WINDOW: Final = 1_048_576
"""What nobody knows anything of is no slow link, mostly: two of the largest chunks."""

LEAST_WINDOW: Final = 65_536
"""Less is mostly headers and waiting: a link of 128 KB/s is full with it."""

MOST_WINDOW: Final = 4_194_304
"""At 1 GB/s it takes 4 ms, far longer than a loop needs to look up."""

PIECES: Final = 2
"""Chunks of a window, at least, so that one comes while another is on its way."""

PATIENCE_S: Final = 15.0
"""Until anything is known; as long as a silent connection lives."""

LEAST_PATIENCE_S: Final = 2.0
PATIENCE: Final = 4
"""How long to wait for credit: so many times as long as it took, but not less than the first."""

MARKS_MAX: Final = 1024
"""Chunks whose answer is recognised; of vectors so small that more of them are on their way, the
oldest are answered with the later ones."""


class Mark(NamedTuple):
    """A chunk that will be answered."""

    chunk: Chunk
    sent: int
    """Bytes of all vectors up to its end."""
    sent_s: float
    credited: int
    """Bytes of all vectors that were known to have come when it was sent."""

    def is_meant(self, answer: Credit | VectorAck) -> bool:
        """Whether this is the answer; to the last chunk an acknowledgment is one as well."""
        chunk = self.chunk
        if chunk.exchange != answer.exchange:
            return False
        return chunk.end == answer.bytes if isinstance(answer, Credit) else chunk.is_last


@dataclass(slots=True)
class Flow:
    """What is on its way over one connection.

    Invariants: no more is credited than was sent; the window stays within its bounds; marks are in
    the order of their sending, and of what nothing was heard of.
    """

    window: int = START_WINDOW
    _sent: int = 0
    _credited: int = 0
    _asked: int = 0
    """Bytes up to the end of the latest chunk that asks."""
    _marks: deque[Mark] = field(default_factory=lambda: deque(maxlen=MARKS_MAX))
    _latest_s: float = 0.0
    """When something was last sent or credited."""
    _patience_s: float = PATIENCE_S

    @property
    def on_the_way(self) -> int:
        """Bytes that were sent and not credited."""
        return self._sent - self._credited

    def size(self, most: int) -> int:
        """Of the next chunk.

        Args:
            most: what it may be at most, and is on a fast link.
        """
        return min(most, self.window // PIECES)

    def has_room(self, size: int, now: float) -> bool:
        """Whether so many bytes may be sent now."""
        if not self.on_the_way or self.on_the_way + size <= self.window:
            return True
        if now < self.resumes_s:
            return False
        self._credited = self._asked = self._sent
        self.window = max(LEAST_WINDOW, self.window // 2)
        return True

    @property
    def resumes_s(self) -> float:
        """When what is on its way is given up, if nothing is heard until then."""
        return self._latest_s + self._patience_s

    def asks(self, size: int) -> bool:
        """Whether a chunk of so many bytes, sent next, asks for credit."""
        heard = max(self._credited, self._asked)
        return self._sent + size - heard >= self.window // 2

    def send(self, chunk: Chunk, now: float) -> None:
        """A chunk is sent."""
        self._sent += chunk.end - chunk.begin
        self._latest_s = now
        if chunk.asks:
            self._asked = self._sent
        if chunk.asks or chunk.is_last:
            self._marks.append(Mark(chunk, self._sent, now, self._credited))

    def credit(self, answer: Credit | VectorAck, now: float) -> None:
        """A chunk or a whole vector has come, and all that went before it."""
        found = next((mark for mark in self._marks if mark.is_meant(answer)), None)
        if found is None:
            return  # of a former connection, given up, overtaken, or made up
        while self._marks[0] is not found:
            self._marks.popleft()
        self._marks.popleft()
        self._credited, self._latest_s = max(self._credited, found.sent), now
        self._adapt(found, now)

    def _adapt(self, mark: Mark, now: float) -> None:
        took_s = now - mark.sent_s
        usual_s = min(PATIENCE_S, PATIENCE * took_s)
        self._patience_s = max(LEAST_PATIENCE_S, usual_s)
        came = mark.sent - mark.credited
        fitting = came * WINDOW_S / took_s if took_s > 0 else MOST_WINDOW
        if took_s > WINDOW_S:
            self.window = int(min(self.window, max(LEAST_WINDOW, fitting)))
        elif fitting > self.window:
            self.window = int(min(fitting, 2 * self.window, MOST_WINDOW))


# --------------------------------------------------------------------------------------------------
# What a node sends and receives, counted by kind of message.
#
# The kind of a chunk is what its vector is for, so that FL-GAN's models, MD-GAN's batches and the
# networks of gossip are told apart; that of any other message is its name.

CountedFrames = Sequence[bytes | memoryview]


class Tallies:
    """Counts both directions, and gives what came since it was last asked.

    A vector in many chunks is one message, which counts with its last chunk; bytes count chunk by
    chunk. What cannot be read as a message has no kind, and is not counted.
    """

    def __init__(self) -> None:
        self._sent: dict[str, Tally] = {}
        self._received: dict[str, Tally] = {}

    def sent(self, message: Message, frames: CountedFrames) -> None:
        """Counts what ZeroMQ is given.

        Args:
            message: what the frames say.
            frames: header and payload, without the route of an answer.
        """
        _add(self._sent, message, frames)

    def received(self, message: Message, frames: CountedFrames) -> None:
        """Counts what ZeroMQ gave; as `sent`."""
        _add(self._received, message, frames)

    def take(self) -> tuple[dict[str, Tally], dict[str, Tally]]:
        """What was sent and what was received, by kind, since the last call."""
        taken = self._sent, self._received
        self._sent, self._received = {}, {}
        return taken


PURPOSES: Final = frozenset(get_args(Purpose))


def kind_of(message: Message) -> str:
    """What a vector is for, or the name of any other message, such as `hello`.

    A message that is named as a vector's purpose, since it asks for such a vector, is an order: a
    `move` is a discriminator on its way, and a `move_order` sends it there.
    """
    if isinstance(message, Chunk):
        return message.purpose
    name = str(message.__struct_config__.tag)
    return f"{name}_order" if name in PURPOSES else name


def _add(counts: dict[str, Tally], message: Message, frames: CountedFrames) -> None:
    kind = kind_of(message)
    before = counts.get(kind) or Tally(messages=0, payload_bytes=0, bytes=0)
    is_whole = not isinstance(message, Chunk) or message.is_last
    counts[kind] = Tally(
        messages=before.messages + is_whole,
        payload_bytes=before.payload_bytes + sum(len(frame) for frame in frames[1:]),
        bytes=(before.bytes or 0) + sum(len(frame) for frame in frames),
    )


# --------------------------------------------------------------------------------------------------
# What waits for one peer, in order, and never more than a little of it.

Frames = list[bytes | memoryview]
"""One message as the transport sends it."""

CONTROL_QUEUE_MAX: Final = 1024
"""Messages other than vectors that wait for one peer, at most 8 KiB each. The protocol has a
handful in flight, and a round's votes: 20 messages for a thousand nodes."""

TALK_QUEUE_MAX: Final = 64
"""Messages that overtake vectors, of which the oldest are given up: what they ask or tell is of the
moment."""


@dataclass(slots=True)
class QueuedVector:
    """A vector on its way to the socket, chunk by chunk."""

    exchange: str
    nets: Nets
    purpose: Purpose
    splitter: Splitter
    chunk_bytes: int
    """Size of a chunk, where the link is fast enough."""
    seal: Callable[[Chunk, memoryview], Frames]
    """Makes the frames of a chunk that goes out now."""
    is_begun: bool = False


@dataclass(slots=True)
class Outbox:
    """What waits for one peer, in order: messages, and vectors in the making."""

    items: deque[Frames | QueuedVector] = field(default_factory=deque)
    talk: deque[Frames] = field(default_factory=lambda: deque(maxlen=TALK_QUEUE_MAX))
    """What goes ahead of all items."""
    flow: Flow = field(default_factory=Flow)
    under_way: QueuedVector | None = None
    """The vector that the latest frames were a chunk of; `None`: they were none."""

    @property
    def has_items(self) -> bool:
        """Whether anything waits."""
        return bool(self.items or self.talk)

    def push(self, frames: Frames) -> None:
        """Adds a message behind everything else; lost where the peer has not read for long, and
        so many wait."""
        if sum(not isinstance(item, QueuedVector) for item in self.items) < CONTROL_QUEUE_MAX:
            self.items.append(frames)

    def push_talk(self, frames: Frames) -> None:
        """Adds a message that needs no order with others: it overtakes what waits."""
        self.talk.append(frames)

    def push_vector(self, vector: QueuedVector) -> str | None:
        """Adds a vector behind everything else, so that no message that went before it comes after
        it; one of the same networks for the same purpose that has not begun is given up, and its
        exchange id returned. One that has begun goes on: its receiver has paid for a part of it,
        and on a slow link nothing would ever come whole.
        """
        older = next((item for item in self.items if _gives_way(item, vector)), None)
        if older is not None:
            self.items.remove(older)
        self.items.append(vector)
        return older.exchange if isinstance(older, QueuedVector) else None

    def next(self, now: float) -> Frames | None:
        """The next frames to send; `None` if nothing waits, or what waits has to until there is
        credit, or until `resumes_s`."""
        self.under_way = None
        if self.talk:
            return self.talk.popleft()
        if not self.items:
            return None
        item = self.items[0]
        if isinstance(item, QueuedVector):
            return self._chunk(item, now)
        self.items.popleft()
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
            self.items.popleft()
        return vector.seal(chunk, payload)

    def credit(self, answer: Credit | VectorAck, now: float) -> None:
        """The peer says that a chunk or a whole vector has come."""
        self.flow.credit(answer, now)

    @property
    def resumes_s(self) -> float | None:
        """When to ask for frames again without having heard of any credit; `None`: no vector waits
        for it."""
        is_held = not self.talk and self.items and isinstance(self.items[0], QueuedVector)
        return self.flow.resumes_s if is_held else None


def _gives_way(item: Frames | QueuedVector, vector: QueuedVector) -> bool:
    if not isinstance(item, QueuedVector) or item.is_begun:
        return False
    return (item.nets, item.purpose) == (vector.nets, vector.purpose)


# --------------------------------------------------------------------------------------------------
# Messages and vectors become frames, whoever carries them; what goes out is counted.


def counted(message: Message, tallies: Tallies, payload: bytes | memoryview = b"") -> Frames:
    """The frames of a message that goes out now."""
    frames = encode(message, payload)
    tallies.sent(message, frames)
    return frames


def post(message: Message, outbox: Outbox, tallies: Tallies) -> None:
    """Puts a message into an outbox. What members say of each other goes ahead of all else; other
    messages say something of what was sent before them."""
    frames = counted(message, tallies)
    if isinstance(message, Talk):
        outbox.push_talk(frames)
    else:
        outbox.push(frames)


def queued(order: SendVector, data: bytes, chunk_bytes: int, tallies: Tallies) -> QueuedVector:
    """A vector for an outbox. Its chunks are made one by one, as they are asked for, so that what
    is given up in the queue is not counted."""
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
"""Bits of the two as float32; a NaN has more, with the same sign."""


def received(
    route: bytes, frames: CountedFrames, tallies: Tallies, caller: str | None = None
) -> ev.Received | ev.Malformed:
    """What a caller said.

    Args:
        route: stands for its connection.
        frames: without the route.
        tallies: count it; what cannot be read is not counted.
        caller: whose key the connection has; `None`: nodes have no keys.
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
    """What came back over our own connection to a peer; counted as `received`."""
    try:
        message, _ = decode(frames)
    except RemoteProtocolError:
        return ev.Malformed(peer=peer)
    tallies.received(message, frames)
    return ev.Answered(peer=peer, message=message)


def is_finite(payload: bytes | memoryview) -> bool:
    """Whether the bytes, read as float32, have neither NaN nor infinity."""
    whole = len(payload) - len(payload) % NET_WORD_BYTES
    if not whole:
        return True
    # Compared as integers, which float32 numbers of one sign are ordered as: nothing is copied.
    above_0 = np.frombuffer(payload, dtype="<i4", count=whole // NET_WORD_BYTES).max()
    below_0 = np.frombuffer(payload, dtype="<u4", count=whole // NET_WORD_BYTES).max()
    return bool(above_0 < INFINITY and below_0 < MINUS_INFINITY)
