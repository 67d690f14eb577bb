"""Creates, configures and reads ZeroMQ sockets, and manages their descriptors.

Every socket that faces other nodes is made here, so that none lacks a limit.
"""

import errno
import functools
import math
import operator
import os
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

import zmq

from p2pgan.daemon.network.keys import KeyPair
from p2pgan.daemon.network.names import look_up
from p2pgan.daemon.system import require_unix
from p2pgan.errors import TransportError
from p2pgan.node.wire import (
    HEARTBEAT_MS,
    HEARTBEAT_TIMEOUT_MS,
    HIGH_WATER_MARK,
    RECONNECT_MAX_MS,
    RECONNECT_MS,
)
from p2pgan.overlay.addresses import host_of
from p2pgan.protocol.frames import MAX_FRAME_BYTES

require_unix()

import resource  # noqa: E402

Context = zmq.Context["zmq.Socket[bytes]"]
Socket = zmq.Socket[bytes]

LINGER_MS: Final = 1_000
"""How long a closing socket may still send: the last acknowledgments are on their way."""

HANDSHAKE_MS: Final = 5_000
"""Timeout of ZeroMQ's handshake."""

CONNECT_TIMEOUT_MS: Final = 5_000
"""An address that swallows packets is given up and tried again."""

MESSAGES_AT_ONCE: Final = 64
"""Messages read from one socket before the others get their turn."""


BACKLOG: Final = 1024
"""Callers that may wait to be accepted: all workers of a coordinator call at once."""


def new_context() -> Context:
    """A context with as many sockets as descriptors. ZeroMQ's default is 1,023, and a neighbor
    takes three."""
    context: Context = zmq.Context()
    most = context.get(zmq.SOCKET_LIMIT)
    context.set(zmq.MAX_SOCKETS, int(min(most, descriptors())))
    return context


class Connection(NamedTuple):
    """An outgoing connection."""

    dealer: Socket
    monitor: Socket
    """Reports connects and disconnects."""

    def close(self, linger_ms: int) -> None:
        """Closes both sockets; queued messages get `linger_ms` to leave."""
        self.dealer.disable_monitor()
        self.monitor.close(linger=0)
        self.dealer.close(linger=linger_ms)


DOMAIN: Final = b"p2pgan"
"""Without a ZAP domain, ZeroMQ accepts every caller that no authenticator refuses."""


class Listening(NamedTuple):
    """A listening socket and its monitor."""

    router: Socket
    monitor: Socket

    def close(self) -> None:
        self.router.disable_monitor()
        self.monitor.close(linger=0)
        self.router.close(linger=0)


def listen(
    context: Context, address: str, own: KeyPair | None = None, others: Sequence[str] = ()
) -> Listening:
    """Binds a ROUTER.

    Args:
        context: needs an `Authenticator` if there is a key.
        own: our key pair; `None`: no encryption and no authentication.
        others: further addresses of the same name and port, such as that of the other IP family.
    Raises:
        TransportError: if one is in use, or none is this machine's.
    """
    bound = context.socket(zmq.ROUTER)
    _configure(bound)
    # An unroutable answer raises. Without handover, no caller can take over another's route.
    bound.setsockopt(zmq.ROUTER_MANDATORY, 1)
    if own is not None:
        bound.setsockopt(zmq.CURVE_SERVER, 1)
        bound.setsockopt(zmq.CURVE_SECRETKEY, own.secret.encode())
        # Without both options, a caller is accepted when no authenticator answers.
        bound.setsockopt(zmq.ZAP_DOMAIN, DOMAIN)
        bound.setsockopt(zmq.ZAP_ENFORCE_DOMAIN, 1)
    listening = Listening(bound, _arrivals(context, bound))
    bound.setsockopt(zmq.BACKLOG, BACKLOG)
    errors = []
    for place in (*reversed(others), address):  # the last is the socket's `endpoint`
        try:
            _bind(bound, place)
        except zmq.ZMQError as error:
            errors.append(error)
            if error.errno == zmq.EADDRINUSE or len(errors) > len(others):
                listening.close()
                raise _cannot_bind(place, error) from None
    return listening


def _bind(bound: Socket, address: str) -> None:
    """`*` is all interfaces of both families. All binds of a socket have one port."""
    if host_of(address) not in dict(socket.if_nameindex()).values():
        address = next(iter(look_up(address).addresses), address)
    if before := endpoint(bound):
        address = f"{address.rpartition(':')[0]}:{before.rpartition(':')[2]}"
    bound.setsockopt(zmq.IPV6, "[" in address or host_of(address) == "*")
    bound.bind(address)


def _arrivals(context: Context, bound: Socket) -> Socket:
    """A monitor of accepted and closed connections.

    Its queue is unbounded: a full monitor would block ZeroMQ's thread, even on close.
    """
    place = f"inproc://arrivals.{descriptor(bound)}"
    bound.monitor(place, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED)
    watching = context.socket(zmq.PAIR)
    watching.setsockopt(zmq.RCVHWM, 0)
    watching.connect(place)
    return watching


class CurveKeys(NamedTuple):
    """The CURVE keys of an outgoing connection."""

    own: KeyPair
    theirs: str
    """The peer's public key; only its holder can answer."""


REBUFFS: Final[Mapping[int, str]] = {
    zmq.EVENT_HANDSHAKE_FAILED_AUTH: "it does not let our key in",
    zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL: "one side has keys and the other has none",
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL: "it has another key than we know of it, or is busy",
}
"""How handshakes fail, by ZeroMQ's event. After the first two ZeroMQ never tries again; after the
third it does so ten times a second, for ever."""

LINK_EVENTS: Final = zmq.EVENT_CONNECTED | zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED


def call(
    context: Context,
    peer: str,
    address: str,
    keys: CurveKeys | None = None,
    *,
    tells_retries: bool = False,
) -> Connection:
    """Connects a DEALER to a peer. It reconnects by itself, except as `REBUFFS` says.

    Args:
        address: where it listens; numeric, or ZeroMQ's I/O thread waits for the name server.
        keys: `None`: nothing is encrypted.
        tells_retries: whether the monitor tells of each call that has failed.
    Raises:
        TransportError: if ZeroMQ does not take the address, or has no descriptors left.
    """
    made: list[Socket] = []
    try:
        dealer = context.socket(zmq.DEALER)
        made.append(dealer)
        _configure(dealer)
        dealer.setsockopt(zmq.IMMEDIATE, 1)  # queue nothing for a peer that is not there
        dealer.setsockopt(zmq.RECONNECT_IVL, RECONNECT_MS)
        dealer.setsockopt(zmq.RECONNECT_IVL_MAX, RECONNECT_MAX_MS)
        dealer.setsockopt(zmq.CONNECT_TIMEOUT, CONNECT_TIMEOUT_MS)
        dealer.setsockopt(zmq.IPV6, "[" in address)
        if keys is not None:
            dealer.setsockopt(zmq.CURVE_PUBLICKEY, keys.own.public.encode())
            dealer.setsockopt(zmq.CURVE_SECRETKEY, keys.own.secret.encode())
            dealer.setsockopt(zmq.CURVE_SERVERKEY, keys.theirs.encode())
        events = LINK_EVENTS | (zmq.EVENT_CONNECT_RETRIED if tells_retries else 0)
        monitor = dealer.get_monitor_socket(functools.reduce(operator.or_, REBUFFS, events))
        made.append(monitor)
        has_message(monitor)  # it has none: from now on it signals
        dealer.connect(address)
    except zmq.ZMQError as error:
        for gone in reversed(made):
            gone.close(linger=0)
        raise _cannot_connect(peer, address, error) from None
    return Connection(dealer, monitor)


def _configure(made: Socket) -> None:
    made.setsockopt(zmq.LINGER, LINGER_MS)
    made.setsockopt(zmq.MAXMSGSIZE, MAX_FRAME_BYTES)
    made.setsockopt(zmq.SNDHWM, HIGH_WATER_MARK)
    made.setsockopt(zmq.RCVHWM, HIGH_WATER_MARK)
    made.setsockopt(zmq.HANDSHAKE_IVL, HANDSHAKE_MS)
    made.setsockopt(zmq.HEARTBEAT_IVL, HEARTBEAT_MS)
    made.setsockopt(zmq.HEARTBEAT_TIMEOUT, HEARTBEAT_TIMEOUT_MS)


def descriptor(made: Socket) -> int:
    """The descriptor that signals a socket's events."""
    found = made.getsockopt(zmq.FD)
    assert isinstance(found, int)
    return found


def endpoint(bound: Socket) -> str:
    """Where a socket listens, with the port that was really bound."""
    found = bound.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(found, bytes)
    return found.rstrip(b"\0").decode()


# -- reading ---------------------------------------------------------------------------------------


def has_message(source: Socket) -> bool:
    events = source.getsockopt(zmq.EVENTS)
    assert isinstance(events, int)
    return bool(events & zmq.POLLIN)


class Heard(NamedTuple):
    """A received message."""

    parts: list[bytes | memoryview]
    frame: zmq.Frame
    """The last frame, which identifies the connection."""
    size: int
    """Bytes of all parts, discarded ones included."""

    @property
    def descriptor(self) -> int | None:
        """The connection's descriptor, possibly closed by now. `None` for ZMTP 1.0 or garbage that
        passes for it, which ZeroMQ accepts without keys."""
        try:
            found = self.frame.get(zmq.SRCFD)
        except zmq.ZMQError:
            return None
        assert isinstance(found, int)
        return found


def messages(source: Socket) -> Iterator[Heard]:
    """Reads up to `MESSAGES_AT_ONCE` messages without blocking."""
    for _ in range(MESSAGES_AT_ONCE):
        try:
            yield hear(source)
        except zmq.Again:
            return


COPIED_BYTES: Final = 16_384
"""Smaller parts are copied, which costs less than keeping ZeroMQ's allocation."""

PARTS_KEPT: Final = 5
"""A route, an envelope, a header, a payload, and one that proves that there are too many."""


def hear(source: Socket) -> Heard:
    """Reads one message and keeps its first `PARTS_KEPT` parts."""
    parts: list[bytes | memoryview] = []
    size = 0
    while True:
        part = source.recv(zmq.NOBLOCK, copy=False)
        size += len(part)
        if len(parts) < PARTS_KEPT:
            parts.append(part.buffer if len(part) >= COPIED_BYTES else part.bytes)
        if not part.more:
            return Heard(parts, part, size)


# -- what can go wrong ---------------------------------------------------------------------------


class Capabilities(NamedTuple):
    """Version and features of the installed libzmq."""

    libzmq: str
    has_ipc: bool
    has_curve: bool


def capabilities() -> Capabilities:
    return Capabilities(zmq.zmq_version(), zmq.has("ipc"), zmq.has("curve"))


def _cannot_connect(peer: str, address: str, error: zmq.ZMQError) -> TransportError:
    is_full = error.errno in (errno.EMFILE, errno.ENFILE)
    return TransportError(
        expected=f"a free file descriptor for neighbor `{peer}`"
        if is_full
        else f"an address of neighbor `{peer}`, such as `tcp://10.0.0.3:5550`",
        got="none" if is_full else f"`{address}`",
        at=error.strerror or "connect",
        hint="raise the limit of open files (`ulimit -n`)"
        if is_full
        else "give every node an address in the overlay file",
    )


def _cannot_bind(address: str, error: zmq.ZMQError) -> TransportError:
    taken = error.errno == zmq.EADDRINUSE
    anywhere = "'tcp://[::]:PORT'" if "[" in address else "tcp://0.0.0.0:PORT"
    return TransportError(
        expected="an address of this machine that is free",
        got="one in use" if taken else error.strerror or str(error),
        at=f"`{address}`",
        hint="another process listens there: stop it, or choose another port"
        if taken
        else f"`--address {anywhere}` listens on all interfaces, as is needed behind a router",
    )


# -- single TCP connections ------------------------------------------------------------------------
#
# ZeroMQ cannot close one connection of a socket, nor report a partial message. These functions
# borrow its descriptors, known from `ZMQ_SRCFD` and monitors, and never close them.
#
# A descriptor may have been reused, so anything but a TCP connection to the given port is left
# alone.

INFO_BYTES: Final = 136
"""Size of `struct tcp_info` (linux/tcp.h) up to the end of `tcpi_bytes_received`."""

RECEIVED: Final = slice(128, 136)
"""Where `tcpi_bytes_received` lies, a u64: bytes of the stream, each once, since Linux 4.1."""

AT_ONCE: Final = struct.pack("ii", 1, 0)
"""`SO_LINGER` for a reset on close. Otherwise a blocked sender could wait for a minute."""


def cut(fd: int, port: int | None = None) -> None:
    """Shuts a connection down, which makes ZeroMQ discard its partial message.

    Args:
        port: the local port that it must have; `None`: any.
    """
    with suppress(OSError), _borrowed(fd) as connection:
        local = connection.getsockname()
        connection.getpeername()  # fails for a socket that listens, which must go on
        if port in (None, local[1]):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
            connection.shutdown(socket.SHUT_RDWR)


def received_bytes(fd: int) -> int | None:
    """Bytes received on a connection, read or not; `None` if the kernel does not count them."""
    if not hasattr(socket, "TCP_INFO"):
        return None
    with suppress(OSError), _borrowed(fd) as connection:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, INFO_BYTES)
        return int.from_bytes(info[RECEIVED], "little") if len(info) == INFO_BYTES else None
    return None


@contextmanager
def _borrowed(fd: int) -> Iterator[socket.socket]:
    """The connection behind a descriptor, which stays open.

    Raises:
        OSError: if it is closed, or no TCP socket.
    """
    copy = os.dup(fd)
    try:
        connection = socket.socket(fileno=copy)
    except OSError:
        os.close(copy)
        raise
    with connection:
        is_tcp = connection.type == socket.SOCK_STREAM and connection.family in (
            socket.AF_INET,
            socket.AF_INET6,
        )
        if not is_tcp:
            raise OSError("no TCP socket")
        yield connection


# -- the limit of descriptors ----------------------------------------------------------------------

DESCRIPTORS: Final = 32
"""A node without neighbors uses 22; the rest is for a file being written and control clients."""

DESCRIPTORS_TO_PEER: Final = 4
"""For a connection of ours: the socket, its two mailboxes, and its monitor's."""


MACOS_DESCRIPTORS: Final = 10_240
"""`OPEN_MAX`: macOS has no hard limit, and refuses an unlimited soft one."""


def has_room(connections: int, callers: int) -> bool:
    """Whether descriptors suffice for our connections and all callers. ZeroMQ spins if it cannot
    accept a caller."""
    return DESCRIPTORS + DESCRIPTORS_TO_PEER * connections + callers <= descriptors()


def descriptors() -> float:
    """How many files and sockets this process may have open."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return math.inf if soft == resource.RLIM_INFINITY else soft


def allow_descriptors() -> None:
    """Raises the soft limit of descriptors as far as allowed."""
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    for wanted in (most, MACOS_DESCRIPTORS) if descriptors() < MACOS_DESCRIPTORS else (most,):
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
            return


def too_few(reached: int) -> str:
    """The warning of a node that cannot call more neighbors than that."""
    return (
        f"warning: {descriptors():g} open files and sockets are too few for all neighbors: no more "
        f"than {reached} are called (hint: `ulimit -n`, or LimitNOFILE= in a unit)"
    )
