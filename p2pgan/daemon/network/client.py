"""A blocking client for short exchanges with a node: joining, reading logs and `doctor`."""

import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, Literal
from urllib.parse import urlsplit

import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.network.keys import Keyring, visitor_keys
from p2pgan.daemon.network.names import look_up
from p2pgan.daemon.network.sockets import Connection, Context, CurveKeys, call, hear
from p2pgan.errors import TransportError
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.messages import Message

HandshakeResult = Literal["welcome", "unknown_key", "unlike", "other_key", "silent"]
"""The result of a handshake.

In order: accepted; our key is unknown; only one side has keys; the node's key is not the expected
one; no answer.
"""

VERDICTS: Final[dict[int, HandshakeResult]] = {
    zmq.EVENT_HANDSHAKE_SUCCEEDED: "welcome",
    zmq.EVENT_HANDSHAKE_FAILED_AUTH: "unknown_key",
    zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL: "unlike",
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL: "other_key",
}


SIGNATURE: Final = b"\xff" + bytes(8) + b"\x7f"
GREETING_BYTES: Final = 32


@contextmanager
def conversation(
    address: str, timeout_s: float, keys: Keyring | None = None, node: str | None = None
) -> Iterator[Callable[[Message], Message]]:
    """Connects to a node and yields a function that sends a message and returns the answer.

    Args:
        timeout_s: the timeout for the handshake and for each answer.
        keys: our key pair and the known public keys. `None` connects without encryption, or to
            one of this user's own daemons with the keys that it has made unasked.
        node: the id of the node at `address`; with `None`, all known public keys are tried in turn.
    """
    with zmq.Context() as context:
        welcome, connection = knock(context, address, timeout_s, _pairs(keys, node))
        if welcome == "unlike" and keys is None and (own := visitor_keys(address)):
            _, connection = knock(context, address, timeout_s, _pairs(own, None))
        if connection is None:
            raise _shut(welcome, address, timeout_s, keys)

        # A send blocks while nobody is connected, and the node may be gone for good.
        timeout_ms = round(timeout_s * 1000)
        connection.dealer.setsockopt(zmq.SNDTIMEO, timeout_ms)

        def say(message: Message) -> Message:
            try:
                connection.dealer.send_multipart(encode(message))
            except zmq.Again:
                raise _silent(address, timeout_s) from None
            if not connection.dealer.poll(timeout_ms):
                raise _silent(address, timeout_s)
            return decode(hear(connection.dealer).parts)[0]

        try:
            yield say
        finally:
            connection.close(linger_ms=0)


def welcome_of(address: str, timeout_s: float, keys: CurveKeys | None) -> HandshakeResult:
    """Tests whether the node at `address` accepts a connection with `keys`, then disconnects.

    Returns "welcome" if it does, or else a code that says why the handshake failed.

    Raises:
        TransportError: if the address is malformed.
    """
    with zmq.Context() as context:
        welcome, connection = knock(context, address, timeout_s, [keys])
        if connection is not None:
            connection.close(linger_ms=0)
    return welcome


def numeric(address: str, timeout_s: float) -> str:
    """Returns `address` with its host name replaced by an IP address.

    If the name has several IP addresses, the first one at which a node answers is preferred.

    Raises:
        TransportError: if the name does not resolve.
    """
    resolved = look_up(address, timeout_s)
    if not resolved.addresses:
        raise TransportError(
            message=f"cannot resolve the host name: {resolved.problem}",
            got=resolved.problem,
            at=f"`{address}`",
            hint="check its spelling, or give its IP address",
        )
    others = len(resolved.addresses) - 1
    share_s = timeout_s / (others + 2)
    heard = (one for one in resolved.addresses if others and _wants_key(one, share_s) is not None)
    return next(heard, resolved.addresses[0])


def _pairs(keys: Keyring | None, node: str | None) -> Sequence[CurveKeys | None]:
    """Returns the combinations of our key pair and a server's public key to try when connecting.

    With `node`, only that node's public key is used; otherwise those of all other known nodes are.
    Without a keyring, the result is `[None]`, which means no encryption.
    """
    if keys is None:
        return [None]
    known = (keys.key_of(node) for node in ([node] if node else sorted(keys.nodes())))
    return [CurveKeys(keys.own, key) for key in known if key and (node or key != keys.own.public)]


def knock(
    context: Context, address: str, timeout_s: float, tried: Sequence[CurveKeys | None]
) -> tuple[HandshakeResult, Connection | None]:
    """Connects to `address`, trying the keys in `tried` until one matches the server's key.

    Returns the result of the handshake, and the connection if it succeeded.
    """
    ends_s = time.monotonic() + timeout_s
    address = numeric(address, timeout_s)
    welcome: HandshakeResult = "other_key"
    for pair in tried:
        connection = call(context, "member", address, pair)
        welcome = _verdict(connection, ends_s)
        if welcome == "welcome":
            return welcome, connection
        connection.close(linger_ms=0)
        if welcome != "other_key":
            break
    if welcome == "other_key" and _wants_key(address, timeout_s) == (tried == [None]):
        welcome = "unlike"  # the node hung up before ZeroMQ reported the mismatch
    return welcome, None


def _wants_key(address: str, timeout_s: float) -> bool | None:
    """Returns whether the server at `address` requires CURVE encryption.

    Returns `None` if no ZeroMQ server answers at that address.
    """
    parts = urlsplit(address)
    if parts.scheme != "tcp" or parts.hostname is None or parts.port is None:
        return None
    with suppress(OSError):
        greeting = greeting_of(parts.hostname, parts.port, timeout_s)
        return greeting[12:].rstrip(b"\0") == b"CURVE" if greeting else None
    return None


def greeting_of(host: str, port: int, timeout_s: float) -> bytes:
    """Returns the ZMTP greeting at a port, or empty bytes if the listener is not ZeroMQ.

    The greeting has 12 bytes, then 20 that name the mechanism (ZMTP 3.1, section 3.2).

    Raises:
        OSError: if the connection fails or times out.
    """
    heard = b""
    with socket.create_connection((host, port), timeout=timeout_s) as asking:
        asking.sendall(SIGNATURE + b"\3\0")
        with suppress(ConnectionError):
            while len(heard) < GREETING_BYTES and (
                part := asking.recv(GREETING_BYTES - len(heard))
            ):
                heard += part
                if heard[:1] != SIGNATURE[:1]:
                    return b""
    is_whole = len(heard) == GREETING_BYTES and heard[9:10] == SIGNATURE[9:]
    return heard if is_whole else b""


def _verdict(connection: Connection, ends_s: float) -> HandshakeResult:
    while connection.monitor.poll(max(0, round(1000 * (ends_s - time.monotonic())))):
        event = int(recv_monitor_message(connection.monitor)["event"])
        if event in VERDICTS:
            return VERDICTS[event]
    return "silent"


def _shut(
    welcome: HandshakeResult, address: str, timeout_s: float, keys: Keyring | None
) -> TransportError:
    """Returns the error for a failed handshake."""
    message, hint = {
        "unknown_key": (
            "the remote node does not accept this machine's public key",
            f"give your public key, which is in {keys and keys.folder}, to every node of the run",
        ),
        "other_key": (
            "the remote node's public key is not among those stored on this machine",
            f"put the public keys of all nodes of the run into {keys and keys.folder}",
        ),
        "unlike": (
            "this run does not use keys" if keys else "this run requires keys",
            "leave out `--keys`"
            if keys
            else "run `p2pgan keys new`, give the public key to the members, and use `--keys`",
        ),
    }.get(welcome, ("", ""))
    if not message:
        return _silent(address, timeout_s)
    return TransportError(message=message, at=f"`{address}`", hint=hint)


def _silent(address: str, timeout_s: float) -> TransportError:
    return TransportError(
        message=f"the remote node gave no answer within {timeout_s:g} s",
        at=f"`{address}`",
        hint="check that a node listens at this address, and, to join, that its run admits nodes",
    )
