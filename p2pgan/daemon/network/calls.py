"""Exchanges requests and answers of any size between authenticated sites, over ZeroMQ.

A message is sent in pieces, so that heartbeats get through on a slow link. Each piece starts with a
byte that says whether it is the first or the last.
"""

import hashlib
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final

import zmq
from zmq.utils import z85

from p2pgan.daemon.network import sockets
from p2pgan.daemon.network.auth import Authenticator
from p2pgan.daemon.network.client import HandshakeResult, knock
from p2pgan.daemon.network.keys import KeyPair
from p2pgan.errors import TransportError
from p2pgan.node.wire import HIGH_WATER_MARK

_PIECE_BYTES: Final = 524_288
MESSAGE_BYTES_MAX: Final = _PIECE_BYTES * (HIGH_WATER_MARK - 4)
"""Maximum size of a message, since an answer must fit into the queue of one connection."""

_FIRST, _LAST = 1, 2
_TIMEOUT_S: Final = 15.0
_SLOWEST_BYTES_S: Final = 10_000
_POLL_MS: Final = 100


def raw(key: str) -> bytes:
    """Returns the 32 bytes of a CURVE key."""
    return bytes(z85.decode(key))


def pair_of(secret: bytes) -> KeyPair:
    """Derives a CURVE key pair from a secret."""
    text = z85.encode(hashlib.sha256(secret).digest())
    return KeyPair(zmq.curve_public(text).decode(), text.decode())


def _pieces(data: bytes) -> Iterator[bytes]:
    for start in range(0, len(data) or 1, _PIECE_BYTES):
        marks = _FIRST * (start == 0) + _LAST * (start + _PIECE_BYTES >= len(data))
        yield bytes([marks]) + data[start : start + _PIECE_BYTES]


def _joined(buffer: bytearray, piece: bytes | memoryview, limit: int) -> bytes | None:
    """Appends a piece to `buffer` and returns the message once it is complete.

    A message longer than `limit` is returned as empty bytes.
    """
    if not piece or piece[0] & _FIRST:
        buffer.clear()
    buffer += piece[1:] if len(buffer) <= limit else b""
    if not piece or not piece[0] & _LAST:
        return None
    whole = bytes(buffer) if len(buffer) <= limit else b""
    buffer.clear()
    return whole


class Desk:
    """A request-reply server that accepts only clients with known public keys.

    Args:
        own: the server's key pair.
        limit_of: returns the maximum request size in bytes for a client's key; 0 rejects the
            client.
        answer: returns the reply, given the client's key, its host and its request.
        say: receives warnings about rejected clients.
    """

    def __init__(
        self,
        address: str,
        own: KeyPair,
        limit_of: Callable[[bytes], int],
        answer: Callable[[bytes, str, bytes], bytes],
        say: Callable[[str], None],
    ) -> None:
        self._limit_of, self._answer, self._say = limit_of, answer, say
        self._context, self._poller = sockets.new_context(), zmq.Poller()
        self._buffers: dict[str, tuple[bytes, bytearray]] = {}
        """The route and the unfinished request of each key."""
        self.folder = ""
        self._guard = Authenticator(self._context, self._poller, self, self._turned_away)
        try:
            self._router, arrivals = sockets.listen(self._context, address, own)
        except TransportError:
            self._context.destroy(linger=0)
            raise
        self._router.disable_monitor()
        arrivals.close(linger=0)
        self._failures = self._router.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)
        self.port = self._guard.port = int(sockets.endpoint(self._router).rpartition(":")[2])
        for socket in (self._router, self._failures):
            self._poller.register(socket, zmq.POLLIN)

    def node_of(self, key: str) -> str | None:
        """Returns `key` if it is authorized and `None` otherwise, for the authenticator."""
        return key if self._limit_of(raw(key)) else None

    def _turned_away(self, line: str) -> None:
        who = line.partition(" was turned away")[0]
        self._say(f"{who} was turned away: it has neither a member's key nor a ticket of this site")

    def serve(self, stop: threading.Event) -> None:
        """Answers requests until `stop` is set, and then closes the socket."""
        try:
            while not stop.is_set():
                self._poller.poll(_POLL_MS)
                self._guard.answer()
                for _ in sockets.messages(self._failures):
                    self._say("warning: a caller was turned away: it expected another study's key")
                for heard in sockets.messages(self._router):
                    if (key := self._guard.caller(heard.frame)) and len(heard.parts) == 2:
                        self._hear(key, heard)
        finally:
            self._router.disable_monitor()
            self._context.destroy(linger=sockets.LINGER_MS)

    def _hear(self, key: str, heard: sockets.Heard) -> None:
        route = bytes(heard.parts[0])
        if self._buffers.get(key, (b"",))[0] != route:
            self._buffers[key] = route, bytearray()
        request = _joined(self._buffers[key][1], heard.parts[1], self._limit_of(raw(key)))
        if request is not None:
            answer = self._answer(raw(key), str(heard.frame.get("Peer-Address")), request)
            with suppress(zmq.ZMQError):  # the caller has gone, or does not read
                for piece in _pieces(answer):
                    self._router.send_multipart([route, piece], zmq.NOBLOCK)


class RebuffError(TransportError):
    """A connection failed during its handshake; `result` gives the reason."""

    result: HandshakeResult = "silent"


class Line:
    """A client's encrypted connection to a request-reply server (a `Desk`).

    `theirs` is the server's public key. A request raises `TransportError` if it fails, or if the
    event `stop` is set while it waits.
    """

    def __init__(self, address: str, own: KeyPair, theirs: bytes, stop: threading.Event) -> None:
        self._address, self._stop, self._context = address, stop, sockets.new_context()
        keys = sockets.CurveKeys(own, z85.encode(theirs).decode())
        try:
            result, connection = knock(self._context, address, _TIMEOUT_S, [keys])
            if connection is None:
                error = RebuffError(
                    message="cannot connect to the study at this address", at=address
                )
                error.result = result
                raise error
        except TransportError:
            self.close()
            raise
        self._connection = connection
        connection.dealer.setsockopt(zmq.SNDTIMEO, round(1000 * _TIMEOUT_S))

    def ask(self, request: bytes, limit: int) -> bytes:
        """Sends a request and returns the answer, of at most `limit` bytes."""
        (dealer, monitor), buffer = self._connection, bytearray()
        polls = left = (
            1000 * (_TIMEOUT_S + max(len(request), _PIECE_BYTES) / _SLOWEST_BYTES_S) // _POLL_MS
        )
        with suppress(zmq.ZMQError):
            for piece in _pieces(request):
                dealer.send(piece)
            while left and not self._stop.is_set() and len(buffer) <= limit:
                if dealer.poll(_POLL_MS):
                    if (
                        answer := _joined(buffer, sockets.hear(dealer).parts[0], limit)
                    ) is not None:
                        return answer
                    left = polls
                elif sockets.has_message(monitor):  # the connection has broken
                    break
                left -= 1
        raise TransportError(message="the connection to the other site was lost", at=self._address)

    def close(self) -> None:
        self._context.destroy(linger=0)
