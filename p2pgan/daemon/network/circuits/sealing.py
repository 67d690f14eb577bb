"""Encodes the envelopes of a circuit, and encrypts its frames end to end across a relay.

The ends agree on a secret as Noise's KK pattern does: by X25519 between every pair of their
long-lived keys and of keys made for this circuit. BLAKE2b turns it, with both names and the fresh
public keys, into an AES-256-GCM key for each direction. Nonces count the frames, so a frame that is
changed, repeated, reordered or left out does not open.

Nodes without long-lived keys use only the ephemeral ones. That protects their traffic from a relay
that eavesdrops, but not from one that acts as a man in the middle.
"""

import secrets
from collections.abc import Sequence
from hashlib import blake2b
from itertools import count
from typing import Annotated, Final, NamedTuple

import msgspec
from Crypto.Cipher import AES

from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import AgreementKeys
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
"""The first byte of an envelope. Msgpack never uses it, so no ordinary message starts with it."""

ID_BYTES: Final = 8

CircuitId = Annotated[bytes, msgspec.Meta(min_length=ID_BYTES, max_length=ID_BYTES)]
Short = Annotated[bytes, msgspec.Meta(max_length=PUBLIC_KEY_BYTES)]


class Open(msgspec.Struct, frozen=True, array_like=True, tag=0):
    """The message that asks to open a circuit (a virtual connection) from `caller` to `callee`."""

    circuit: CircuitId
    caller: Name
    callee: Name
    public: Short = b""
    """The caller's ephemeral public key, if the circuit passes through a relay."""


class Accept(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """The reply by which a node accepts a request for a circuit (a virtual connection)."""

    circuit: CircuitId
    public: Short = b""
    proof: Short = b""
    """The callee's first encrypted frame, which is empty and proves that it has the key."""


class Data(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The header that precedes a message sent over a circuit (a virtual connection).

    If the message consists of one empty frame, it is a heartbeat.
    """

    circuit: CircuitId


class Close(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The message that refuses or closes a circuit (a virtual connection); `code` says why."""

    circuit: CircuitId
    code: Name


Envelope = Open | Accept | Data | Close

_decoder: msgspec.msgpack.Decoder[Envelope] = msgspec.msgpack.Decoder(Envelope)


def is_envelope(frame: bytes | memoryview) -> bool:
    """Returns whether a message's first frame marks it as traffic of a virtual connection."""
    return frame[:1] == MARK


def encode(envelope: Envelope) -> bytes:
    """Serializes the header of a virtual connection's message: marker byte, msgpack, checksum."""
    return sealed(MARK + msgspec.msgpack.encode(envelope))


def decode(frame: bytes | memoryview) -> Envelope:
    """Parses the header (envelope) of a virtual connection's message; the inverse of `encode`.

    Raises:
        RemoteProtocolError: if the frame is malformed or its checksum is wrong.
    """
    body = bytes(frame[:MAX_HEADER_BYTES][:-CHECKSUM_BYTES])
    try:
        if sealed(body) == frame:
            return _decoder.decode(body[len(MARK) :])
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        pass
    raise RemoteProtocolError(message="a peer sent a message with a malformed header", at="frame 0")


KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12
TAG_BYTES: Final = 16


class Identities(NamedTuple):
    """This node's long-term key pair, and the long-term public key of the node it talks to."""

    own: AgreementKeys
    theirs: bytes


class Seal:
    """Encrypts and decrypts the messages of one relayed connection, so the relay cannot read them.

    Each direction has its own AES-GCM key and its own nonce counter.
    """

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
            RemoteProtocolError: if the message was altered or is not the next one from the other
                end.
        """
        opened: Frames = []
        for frame in frames:
            nonce = _nonce(next(self._received), len(frames))
            cipher = AES.new(self._receiving, AES.MODE_GCM, nonce=nonce)
            try:
                opened.append(cipher.decrypt_and_verify(frame[:-TAG_BYTES], frame[-TAG_BYTES:]))
            except ValueError:
                raise RemoteProtocolError(
                    message="a message relayed by another node was altered or arrived out of order",
                    at="relayed circuit",
                ) from None
        return opened


def fresh_pair() -> AgreementKeys:
    """Returns a new ephemeral key pair, to be used for one relayed connection only."""
    return AgreementKeys(secrets.token_bytes(KEY_BYTES))


def agree(call: Open, fresh: AgreementKeys, theirs: bytes, identities: Identities | None) -> Seal:
    """Derives the keys of a relayed connection by Diffie-Hellman, and returns its cipher.

    Args:
        call: the request that opened the connection.
        fresh: our ephemeral key pair.
        theirs: the other node's ephemeral public key.
        identities: both nodes' long-term keys, or `None` if the run uses no keys.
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
    """Returns the AES-GCM nonce for the `number`th frame sent over a connection.

    It includes `frames`, the number of frames in the message, so that truncation is detected.
    """
    return number.to_bytes(NONCE_BYTES - 1) + bytes([frames])
