"""ZeroMQ's sockets: how they are made and set, and how messages are read from them.

Every socket that faces other nodes is made here, so that none lacks a limit.
"""

import errno
import functools
import math
import operator
import os
import resource
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

import zmq

from p2pgan.daemon.network.keys import KeyPair
from p2pgan.daemon.network.names import look_up
from p2pgan.errors import TransportError
from p2pgan.node.sending import (
    HEARTBEAT_MS,
    HEARTBEAT_TIMEOUT_MS,
    HIGH_WATER_MARK,
    RECONNECT_MAX_MS,
    RECONNECT_MS,
)
from p2pgan.overlay.addresses import host_of
from p2pgan.protocol.frames import MAX_FRAME_BYTES

Context = zmq.Context["zmq.Socket[bytes]"]
Socket = zmq.Socket[bytes]

LINGER_MS: Final = 1_000
"""How long a closing socket may still send: the last acknowledgments are on their way."""

HANDSHAKE_MS: Final = 5_000
"""A caller that does not greet in ZeroMQ's own way by then is cut."""

CONNECT_TIMEOUT_MS: Final = 5_000
"""An address that swallows packets is given up and tried again."""

MESSAGES_AT_ONCE: Final = 64
"""Read from one socket before the others have their turn."""


BACKLOG: Final = 1024
"""Callers that may wait to be accepted: all workers of a coordinator call at once."""


def new_context() -> Context:
    """One with room for as many sockets as there are descriptors; ZeroMQ's default is 1,023, and a
    neighbor takes three."""
    context: Context = zmq.Context()
    most = context.get(zmq.SOCKET_LIMIT)
    context.set(zmq.MAX_SOCKETS, int(min(most, descriptors())))
    return context


class Connection(NamedTuple):
    """Our own connection to somebody."""

    dealer: Socket
    monitor: Socket
    """Tells when it stands, and when it breaks."""

    def close(self, linger_ms: int) -> None:
        """Closes both; what the dealer took has so long to leave."""
        self.dealer.disable_monitor()
        self.monitor.close(linger=0)
        self.dealer.close(linger=linger_ms)


DOMAIN: Final = b"p2pgan"
"""Without a name of the domain ZeroMQ would let everybody in whom no authenticator refuses."""


class Listening(NamedTuple):
    """A socket that others call, and what tells of their connections."""

    router: Socket
    monitor: Socket

    def close(self) -> None:
        """Ends all of them."""
        self.router.disable_monitor()
        self.monitor.close(linger=0)
        self.router.close(linger=0)


def listen(
    context: Context, address: str, own: KeyPair | None = None, others: Sequence[str] = ()
) -> Listening:
    """A ROUTER that others call.

    Args:
        context: where an `Authenticator` says who may, if there is a key.
        address: where.
        own: our key pair; without one, nothing is encrypted and everybody may call.
        others: further addresses of the same name and port, such as that of the other IP family.
    Raises:
        TransportError: if one is in use, or none is this machine's.
    """
    bound = context.socket(zmq.ROUTER)
    _configure(bound)
    # An answer to nobody is an error here, not a silent loss. Routes are made up by ZeroMQ (no
    # handover), so that no caller can take another one's.
    bound.setsockopt(zmq.ROUTER_MANDATORY, 1)
    if own is not None:
        bound.setsockopt(zmq.CURVE_SERVER, 1)
        bound.setsockopt(zmq.CURVE_SECRETKEY, own.secret.encode())
        # Both are needed: else a caller is let in when nobody answers ZeroMQ who it is.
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
    """Tells of every connection that is accepted, and of its end.

    However many call, ZeroMQ's own thread never waits until we have read that: a socket whose
    monitor is full can neither go on nor be closed.
    """
    place = f"inproc://arrivals.{descriptor(bound)}"
    bound.monitor(place, zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED)
    watching = context.socket(zmq.PAIR)
    watching.setsockopt(zmq.RCVHWM, 0)
    watching.connect(place)
    return watching


class Keys(NamedTuple):
    """What a connection of ours is encrypted with."""

    own: KeyPair
    theirs: str
    """The public key of whoever is called: nobody else can answer."""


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
    keys: Keys | None = None,
    *,
    tells_retries: bool = False,
) -> Connection:
    """A DEALER that connects to a peer, again and again if need be, but for what `REBUFFS` says.

    Args:
        context: of the process.
        peer: its id, for errors.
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
    """The file descriptor that signals when a socket has something to tell."""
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
    """Whether one can be read at once."""
    events = source.getsockopt(zmq.EVENTS)
    assert isinstance(events, int)
    return bool(events & zmq.POLLIN)


class Heard(NamedTuple):
    """A message that has come."""

    parts: list[bytes | memoryview]
    frame: zmq.Frame
    """Its last one, which tells over what connection it came."""
    size: int
    """Of all its parts, whether or not they are kept, in bytes."""

    @property
    def descriptor(self) -> int | None:
        """Of the connection that it came over, which may be closed by now. `None`: it is in ZMTP
        1.0, or garbage that passes for it, which ZeroMQ takes where there are no keys."""
        try:
            found = self.frame.get(zmq.SRCFD)
        except zmq.ZMQError:
            return None
        assert isinstance(found, int)
        return found


def messages(source: Socket) -> Iterator[Heard]:
    """Messages that are there, so many that other sockets have their turn soon."""
    for _ in range(MESSAGES_AT_ONCE):
        try:
            yield hear(source)
        except zmq.Again:
            return


COPIED_BYTES: Final = 16_384
"""Below, a copy costs less than to keep what ZeroMQ has allocated."""

PARTS_KEPT: Final = 5
"""A route, an envelope, a header, a payload, and one that proves that there are too many."""


def hear(source: Socket) -> Heard:
    """The parts of one message; of one with too many, the first few. Large ones are not copied."""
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
    """What the ZeroMQ library at hand can do."""

    libzmq: str
    has_ipc: bool
    has_curve: bool


def capabilities() -> Capabilities:
    """What the ZeroMQ library at hand can do."""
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


# --------------------------------------------------------------------------------------------------
# What the kernel knows of one TCP connection, and its end, by the connection's descriptor.
#
# ZeroMQ has no way to end one connection of a socket, and says nothing of a message before all of
# it has come. The descriptors are its own: a message tells over which it came (`ZMQ_SRCFD`), a
# monitor which were accepted. They are borrowed here for a moment, and never closed.
#
# A descriptor may belong to something else by the time that it is asked about: whatever is no
# connection is left alone, and so is, where a port is given, whatever does not lead there.

INFO_BYTES: Final = 136
"""Of the kernel's `struct tcp_info` (linux/tcp.h), up to the end of `tcpi_bytes_received`."""

RECEIVED: Final = slice(128, 136)
"""Where `tcpi_bytes_received` lies, a u64: bytes of the stream, each once, since Linux 4.1."""

AT_ONCE: Final = struct.pack("ii", 1, 0)
"""When its owner closes a connection, the other end hears of it, even if it only ever sends and
waits for room: without that it could wait for a minute."""


def cut(fd: int, port: int | None = None) -> None:
    """Ends a connection: both sides find it closed, and ZeroMQ forgets what was half there.

    Args:
        fd: its descriptor.
        port: which port of ours it must have; `None`: any.
    """
    with suppress(OSError), _borrowed(fd) as connection:
        local = connection.getsockname()
        connection.getpeername()  # fails for a socket that listens, which must go on
        if port in (None, local[1]):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
            connection.shutdown(socket.SHUT_RDWR)


def received_bytes(fd: int) -> int | None:
    """Bytes that have come over a connection since it began, whether or not anybody has read them;
    `None` where that is not known: it is no TCP connection, or the system does not count."""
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


# --------------------------------------------------------------------------------------------------
# How many files and sockets this process may have open, and whether that is enough.

DESCRIPTORS: Final = 32
"""Of a node without neighbors: 22, and some for the file that is written and the owner who asks."""

DESCRIPTORS_TO_PEER: Final = 4
"""For a connection of ours: the socket, its two mailboxes, and its monitor's."""


MACOS_DESCRIPTORS: Final = 10_240
"""`OPEN_MAX`: macOS has no hard limit, and refuses an unlimited soft one."""


def has_room(connections: int, callers: int) -> bool:
    """Whether there are descriptors for so many connections of ours, and for one of everybody who
    may call us: if ZeroMQ cannot accept a caller, it tries without end."""
    return DESCRIPTORS + DESCRIPTORS_TO_PEER * connections + callers <= descriptors()


def descriptors() -> float:
    """How many files and sockets this process may have open."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return math.inf if soft == resource.RLIM_INFINITY else soft


def allow_descriptors() -> None:
    """Lets this process open as many files and sockets as its owner may allow it."""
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
