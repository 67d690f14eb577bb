"""The wire format: messages as frames, and vectors as chunks.

A message is a msgpack header with a checksum; a chunk has its bytes in a second frame. Sizes and
checksum are checked first, and decoding yields only the closed union of `messages`.

Chunks of a few hundred KiB let heartbeats through on slow links. `vectors.gate` joins them.
"""

import zlib
from collections.abc import Iterator, Sequence
from typing import Final, Protocol

import msgspec
import xxhash

from p2pgan.errors import LocalProtocolError, RemoteProtocolError
from p2pgan.protocol.events import Value
from p2pgan.protocol.messages import MAX_CHUNK_BYTES, NET_WORD_BYTES, Chunk, Message, Nets, Purpose

MAX_HEADER_BYTES: Final = 8_192
"""Enough for a `Hello` that outlines a user's networks and lists every shared setting."""

MAX_FRAMES: Final = 2
"""Header and payload."""

MAX_FRAME_BYTES: Final = 1_048_576
"""The transport's limit: a chunk and generous room for its header."""

CHECKSUM_BYTES: Final = 4
"""The size of the big-endian CRC-32 that follows the header. TCP's 16-bit checksum misses one
corrupt message in 65,536, and a header with a flipped bit may still decode. Payloads are covered by
the vector's digest instead.
"""

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[Message] = msgspec.msgpack.Decoder(Message)


def encode(message: Message, payload: bytes | memoryview = b"") -> list[bytes | memoryview]:
    """Encodes a message as ZeroMQ frames: a header and, for a `Chunk`, its payload.

    Args:
        message: any message of the protocol.
        payload: the data bytes if the message is a `Chunk`; empty for all others.
    Raises:
        LocalProtocolError: if payload and message do not belong together, or are too large.
    """
    header = sealed(_encoder.encode(message))
    size = len(payload)
    if (type(message) is Chunk) != (size > 0):
        raise _local("a payload with `Chunk` messages and with no others", f"{size} bytes")
    if size > MAX_CHUNK_BYTES or len(header) > MAX_HEADER_BYTES:
        limits = f"at most {MAX_HEADER_BYTES} header and {MAX_CHUNK_BYTES} payload bytes"
        raise _local(limits, f"{len(header)} and {size}")
    return [header, payload] if size else [header]


def sealed(body: bytes | bytearray) -> bytes:
    """Returns an encoded message header with its CRC-32 checksum appended."""
    return bytes(body) + zlib.crc32(body).to_bytes(CHECKSUM_BYTES)


def decode(frames: Sequence[bytes | memoryview]) -> tuple[Message, bytes | memoryview]:
    """Decodes received ZeroMQ frames into a message and its payload (empty except for a `Chunk`).

    Raises:
        RemoteProtocolError: unless the frames hold exactly one well-formed message. The error never
            quotes the received bytes.
    """
    if not 1 <= len(frames) <= MAX_FRAMES:
        raise _remote("a ZeroMQ message of one or two frames", f"{len(frames)}", "message")
    header, payload = frames[0], frames[1] if len(frames) == MAX_FRAMES else b""
    if len(header) > MAX_HEADER_BYTES:
        raise _remote(f"a header of at most {MAX_HEADER_BYTES} bytes", f"{len(header)}", "frame 0")
    if len(payload) > MAX_CHUNK_BYTES:
        raise _remote(f"a payload of at most {MAX_CHUNK_BYTES} bytes", f"{len(payload)}", "frame 1")
    body = memoryview(header)[:-CHECKSUM_BYTES]
    if zlib.crc32(body) != int.from_bytes(header[-CHECKSUM_BYTES:]):
        raise _remote("a header with a valid checksum", "a checksum mismatch", "frame 0")
    try:
        message = _decoder.decode(body)
    except msgspec.ValidationError as error:
        raise _remote("a valid p2pgan message", _place_of(error), "frame 0") from None
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        raise _remote("a valid p2pgan message", "invalid msgpack", "frame 0") from None
    if isinstance(message, Chunk) != bool(len(payload)):
        raise _remote(
            "a payload with `Chunk` messages and with no others", f"{len(payload)} bytes", "frame 1"
        )
    return message, payload


def _place_of(error: msgspec.ValidationError) -> str:
    """Returns text that names the invalid field of a message, without the
    peer's untrusted value."""
    _, _, path = str(error).rpartition(" - at ")
    return f"an invalid value at {path}" if path.startswith("`$") else "an invalid message"


def _remote(expected: str, got: str, at: str) -> RemoteProtocolError:
    return RemoteProtocolError(expected=expected, got=got, at=at)


def _local(expected: str, got: str) -> LocalProtocolError:
    return LocalProtocolError(expected=expected, got=got, at="frames.encode")


class VectorError(RemoteProtocolError):
    """Weights or other bulk data from a peer failed validation.

    `reason` is a short code, which `vectors.gate.MEANINGS` explains.
    """

    def __init__(self, reason: str, *, expected: str, got: str, at: str) -> None:
        self.reason = reason
        super().__init__(expected=expected, got=got, at=at)


class Arrival(Value, frozen=True, kw_only=True):
    """Weights or other bulk data from `peer`, completely received and validated.

    The `Chunk` message documents the header fields.
    """

    PAYLOAD = "data"

    peer: str
    exchange: str
    nets: Nets
    round: int
    data: bytes
    """The networks of `nets`, concatenated as little-endian float32. If the purpose is `masked`,
    the data holds masked integers instead.
    """
    purpose: Purpose = "mix"
    origin: str = ""
    slot: int = 0
    number: int = 0
    weight: float = 0.0
    answers: str = ""
    trail: tuple[int, ...] = ()
    shares: tuple[tuple[str, float], ...] = ()


class Digest(Protocol):
    """An incremental hasher."""

    def update(self, data: bytes | memoryview) -> None:
        """Adds the next bytes to the hash."""

    def digest(self) -> bytes:
        """Returns the digest of the bytes so far."""


def new_digest() -> Digest:
    """Returns a new XXH3-128 hasher."""
    return xxhash.xxh3_128()


def digest_of(data: bytes | memoryview) -> bytes:
    """Returns the XXH3-128 digest of the data."""
    return xxhash.xxh3_128_digest(data)


class VectorHeader(Protocol):
    """The header fields of weights or other bulk data to be sent. `SendVector` implements this."""

    @property
    def exchange(self) -> str: ...
    @property
    def nets(self) -> Nets: ...
    @property
    def round(self) -> int: ...
    @property
    def clock(self) -> int: ...
    @property
    def purpose(self) -> Purpose: ...
    @property
    def origin(self) -> str: ...
    @property
    def slot(self) -> int: ...
    @property
    def number(self) -> int: ...
    @property
    def weight(self) -> float: ...
    @property
    def answers(self) -> str: ...
    @property
    def trail(self) -> tuple[int, ...]: ...
    @property
    def shares(self) -> tuple[tuple[str, float], ...]: ...


class Splitter:
    """Splits the bytes of weights or other bulk data into `Chunk` messages, one at a time."""

    __slots__ = ("_data", "_digest", "_order", "_sent")

    def __init__(self, data: bytes, order: VectorHeader) -> None:
        self._data, self._order = memoryview(data), order
        self._digest = b""
        self._sent = 0

    @property
    def left(self) -> int:
        """The number of bytes that have not been put into a chunk yet."""
        return len(self._data) - self._sent

    def cut(self, chunk_bytes: int, *, asks: bool = False) -> tuple[Chunk, memoryview]:
        """Returns the next `Chunk` message and its bytes, which are a view into the data.

        Args:
            chunk_bytes: the chunk's maximum size; rounded down to a multiple of 4.
            asks: whether the receiver should confirm this chunk, for flow control.
        """
        assert self.left, "the whole vector has already been sent"
        self._digest = self._digest or digest_of(self._data)
        order, begin = self._order, self._sent
        step = max(NET_WORD_BYTES, chunk_bytes - chunk_bytes % NET_WORD_BYTES)
        self._sent = min(begin + step, len(self._data))
        head = Chunk(
            clock=order.clock,
            exchange=order.exchange,
            nets=order.nets,
            round=order.round,
            begin=begin,
            end=self._sent,
            total_bytes=len(self._data),
            digest=self._digest,
            purpose=order.purpose,
            origin=order.origin,
            slot=order.slot,
            number=order.number,
            weight=order.weight,
            answers=order.answers,
            trail=order.trail,
            asks=asks,
            shares=order.shares or msgspec.UNSET,
        )
        return head, self._data[begin : self._sent]


def split(
    data: bytes, order: VectorHeader, *, chunk_bytes: int
) -> Iterator[tuple[Chunk, memoryview]]:
    """Yields `data` as `Chunk` messages, each with its at most `chunk_bytes` bytes.

    `order` supplies the header fields that every chunk repeats.
    """
    splitter = Splitter(data, order)
    while splitter.left:
        yield splitter.cut(chunk_bytes)
