"""The frames of a circuit: envelopes, and end-to-end encryption across a relay.

The ends agree on a secret as Noise's KK pattern does: by X25519 between every pair of their
long-lived keys and of keys made for this circuit. BLAKE2b turns it, with both names and the fresh
public keys, into an AES-256-GCM key for each direction. Nonces count the frames, so a frame that is
changed, repeated, reordered or left out does not open.

Nodes without long-lived keys have the fresh ones alone. That hides their traffic from a relay that
listens, not from one that poses as each end to the other.
"""

import secrets
from collections.abc import Sequence
from hashlib import blake2b
from itertools import count
from typing import Annotated, Final, NamedTuple

import msgspec
from Crypto.Cipher import AES

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import KeyPair
from p2pgan.node.wire import Frames
from p2pgan.protocol.frames import CHECKSUM_BYTES, MAX_HEADER_BYTES, sealed
from p2pgan.protocol.messages import PUBLIC_KEY_BYTES, Name

# An envelope is the first frame of every message on a circuit.
#
# caller                relay (if any)               callee
# Open            ->                        ->
#                 <-                        <-       Accept
# Data, frames    <->                       <->      Data, frames
# Close           <->        Close          <->      Close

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


KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12
TAG_BYTES: Final = 16


class Identities(NamedTuple):
    """The long-lived keys of a circuit's ends."""

    own: KeyPair
    theirs: bytes


class Seal:
    """The keys of one end, and how many frames each has served."""

    def __init__(self, sending: bytes, receiving: bytes) -> None:
        self._sending, self._receiving = sending, receiving
        self._sent, self._received = count(), count()

    def wrap(self, frames: Sequence[bytes | memoryview]) -> Frames:
        """Encrypts a message."""
        wrapped: Frames = []
        for frame in frames:
            nonce = _nonce(next(self._sent), len(frames))
            cipher = AES.new(self._sending, AES.MODE_GCM, nonce=nonce)
            wrapped.append(b"".join(cipher.encrypt_and_digest(frame)))
        return wrapped

    def unwrap(self, frames: Sequence[bytes | memoryview]) -> Frames:
        """Decrypts a message.

        Raises:
            RemoteProtocolError: if it is not the other end's next one.
        """
        opened: Frames = []
        for frame in frames:
            nonce = _nonce(next(self._received), len(frames))
            cipher = AES.new(self._receiving, AES.MODE_GCM, nonce=nonce)
            try:
                opened.append(cipher.decrypt_and_verify(frame[:-TAG_BYTES], frame[-TAG_BYTES:]))
            except ValueError:
                raise RemoteProtocolError(
                    expected="a sealed frame", got="other bytes", at="relayed circuit"
                ) from None
        return opened


def fresh_pair() -> KeyPair:
    """Keys for one circuit."""
    return KeyPair(secrets.token_bytes(KEY_BYTES))


def agree(call: Open, fresh: KeyPair, theirs: bytes, identities: Identities | None) -> Seal:
    """Derives the seal of one end.

    Args:
        call: what has opened the circuit.
        fresh: our keys for it.
        theirs: the other end's public key for it.
        identities: `None`: nodes have no keys.
    Raises:
        RemoteProtocolError: if a public key is invalid.
    """
    is_caller = call.public == fresh.public
    shared = [fresh.agree(theirs)]
    if identities is not None:
        mixed = [fresh.agree(identities.theirs), identities.own.agree(theirs)]
        shared += [*(mixed if is_caller else mixed[::-1]), identities.own.agree(identities.theirs)]
    transcript = msgspec.msgpack.encode([call, theirs if is_caller else fresh.public, shared])
    keys = blake2b(transcript, digest_size=2 * KEY_BYTES, person=b"p2pgan circuit").digest()
    forth, back = keys[:KEY_BYTES], keys[KEY_BYTES:]
    return Seal(forth, back) if is_caller else Seal(back, forth)


def _nonce(number: int, frames: int) -> bytes:
    """Holds the length of the message as well, so that no frame can be cut off it."""
    return number.to_bytes(NONCE_BYTES - 1) + bytes([frames])
