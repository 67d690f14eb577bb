"""An envelope is the first frame of every message on a circuit.

caller                relay (if any)               callee
Open            ->                        ->
                <-                        <-       Accept
Data, frames    <->                       <->      Data, frames
Close           <->        Close          <->      Close
"""

from typing import Annotated, Final

import msgspec

from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol.frames import CHECKSUM_BYTES, MAX_HEADER_BYTES, sealed
from p2pgan.protocol.messages import PUBLIC_KEY_BYTES, Name

MARK: Final = b"\xc1"
"""Begins an envelope; no msgpack, and so no message, begins with it."""

ID_BYTES: Final = 8

CircuitId = Annotated[bytes, msgspec.Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
Short = Annotated[bytes, msgspec.Meta(max_length=PUBLIC_KEY_BYTES)]


class Open(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """Requests a circuit."""

    circuit: CircuitId
    caller: Name
    callee: Name
    public: Short = b""
    """The caller's key for this circuit alone, if it passes a relay."""


class Accept(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The callee's acceptance."""

    circuit: CircuitId
    public: Short = b""
    proof: Short = b""
    """Its first sealed frame, which is empty."""


class Data(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The frames of a message follow; a single empty one is a heartbeat."""

    circuit: CircuitId


class Close(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The circuit is refused, or has ended."""

    circuit: CircuitId
    code: Name


Envelope = Open | Accept | Data | Close

_decoder: msgspec.msgpack.Decoder[Envelope] = msgspec.msgpack.Decoder(Envelope)


def is_envelope(frame: bytes | memoryview) -> bool:
    """Whether the first frame of a message is meant as an envelope."""
    return frame[:1] == MARK


def encode(envelope: Envelope) -> bytes:
    """The envelope's frame: mark, msgpack, checksum."""
    return sealed(MARK + msgspec.msgpack.encode(envelope))


def decode(frame: bytes | memoryview) -> Envelope:
    """The envelope in a frame.

    Raises:
        RemoteProtocolError: if the frame is no valid envelope.
    """
    body = bytes(frame[:MAX_HEADER_BYTES][:-CHECKSUM_BYTES])
    try:
        if sealed(body) == frame:
            return _decoder.decode(body[len(MARK) :])
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        pass
    raise RemoteProtocolError(expected="an envelope", got="other bytes", at="frame 0")
