"""Creates, configures and reads ZeroMQ sockets, and bounds their descriptors.

Every socket that faces other nodes is made here, so that none lacks a limit.
"""

import errno
import functools
import operator
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

import zmq

from p2pgan.daemon.network.keys import KeyPair
from p2pgan.daemon.network.names import interface_names, look_up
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
from p2pgan.system.limits import allow_open_files, open_files

Context = zmq.Context["zmq.Socket[bytes]"]
Socket = zmq.Socket[bytes]

LINGER_MS: Final = 1_000
"""Time for which a closing socket keeps sending, so that the last acknowledgments get out."""

HANDSHAKE_MS: Final = 5_000
"""Timeout of ZeroMQ's handshake."""

CONNECT_TIMEOUT_MS: Final = 5_000
"""Timeout after which a connection attempt that gets no response is retried."""

MESSAGES_AT_ONCE: Final = 64
"""Messages read from one socket before the others get their turn."""

_PORT_TRIES: Final = 8
"""Ports that are tried for a node that may listen on any."""

BACKLOG: Final = 1024
"""Size of the accept queue. It is large because all workers of a coordinator connect at once."""


def new_context() -> Context:
    """Returns a context that allows as many sockets as the process has descriptors.

    ZeroMQ's default is 1,023 sockets, and each neighbor takes three.
    """
    context: Context = zmq.Context()
    most = context.get(zmq.SOCKET_LIMIT)
    context.set(zmq.MAX_SOCKETS, int(min(most, descriptors())))
    return context


class Connection(NamedTuple):
    """The ZeroMQ socket of an outgoing connection, and the monitor that reports its state."""

    dealer: Socket
    monitor: Socket
    """Reports connects and disconnects."""

    def close(self, linger_ms: int) -> None:
        """Closes both sockets; queued messages get `linger_ms` to leave."""
        self.dealer.disable_monitor()
        self.monitor.close(linger=0)
        self.dealer.close(linger=linger_ms)


DOMAIN: Final = b"p2pgan"
"""The ZAP domain. Without one, ZeroMQ accepts every caller that no authenticator refuses."""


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
    """Opens a ZeroMQ ROUTER socket that listens at `address`, and returns it with its monitor.

    Args:
        context: the ZeroMQ context; if `own` is given, it must already have an `Authenticator`.
        own: our key pair, or `None` for no encryption and no authentication.
        others: further addresses to listen at with the same port, such as the host's IPv6 address.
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
    # A port that is free at one address may be taken at another.
    tries = _PORT_TRIES if address.endswith((":*", ":0")) else 1
    while failure := _bind_all(bound, [*reversed(others), address]):
        tries -= 1
        if not tries:
            listening.close()
            raise failure
    return listening


def _bind_all(bound: Socket, places: Sequence[str]) -> TransportError | None:
    """Listens on one port at all `places` that the machine has, or else nowhere.

    The last place that is bound becomes `endpoint`. Returns the error if it fails.
    """
    endpoints: list[str] = []
    for place in places:
        port = (endpoints[0] if endpoints else place).rpartition(":")[2]
        try:
            _bind(bound, f"{place.rpartition(':')[0]}:{port}")
            endpoints.append(endpoint(bound))
        except zmq.ZMQError as error:
            if error.errno == zmq.EADDRINUSE or (not endpoints and place == places[-1]):
                for one in endpoints:
                    bound.unbind(one)
                return _cannot_bind(place, error)
    return None


def _bind(bound: Socket, address: str) -> None:
    """Makes a socket listen at `address`. The host `*` covers both IPv4 and IPv6."""
    if host_of(address) not in interface_names():
        address = next(iter(look_up(address).addresses), address)
    bound.setsockopt(zmq.IPV6, "[" in address or host_of(address) == "*")
    bound.bind(address)


def _arrivals(context: Context, bound: Socket) -> Socket:
    """Returns a monitor socket that reports accepted and closed connections.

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
"""The message for each kind of failed handshake, by ZeroMQ event.

ZeroMQ never retries after the first two kinds. After the third it retries ten times a second,
forever.
"""

LINK_EVENTS: Final = zmq.EVENT_CONNECTED | zmq.EVENT_HANDSHAKE_SUCCEEDED | zmq.EVENT_DISCONNECTED


def call(
    context: Context,
    peer: str,
    address: str,
    keys: CurveKeys | None = None,
    *,
    tells_retries: bool = False,
) -> Connection:
    """Opens a ZeroMQ DEALER socket to a peer, and returns it with its monitor.

    ZeroMQ reconnects by itself, except after the peer has rejected the handshake.

    Args:
        address: the peer's address. It must be numeric, or a name lookup blocks ZeroMQ's I/O
            thread.
        keys: the CURVE keys, or `None` for no encryption.
        tells_retries: whether the monitor reports each failed connection attempt.
    Raises:
        TransportError: if ZeroMQ rejects the address or has no descriptors left.
    """
    opened: list[Socket] = []
    try:
        dealer = context.socket(zmq.DEALER)
        opened.append(dealer)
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
        opened.append(monitor)
        has_message(monitor)  # this first check arms the edge-triggered descriptor
        dealer.connect(address)
    except zmq.ZMQError as error:
        for gone in reversed(opened):
            gone.close(linger=0)
        raise _cannot_connect(peer, address, error) from None
    return Connection(dealer, monitor)


def _configure(made: Socket) -> None:
    made.setsockopt(zmq.LINGER, LINGER_MS)
    made.setsockopt(zmq.MAXMSGSIZE, MAX_FRAME_BYTES)
    made.setsockopt(zmq.SNDHWM, HIGH_WATER_MARK)
    # libzmq aborts the process if a connection with heartbeats breaks while its receive queue is
    # full (zeromq/libzmq 3937 and 4767). `intake` bounds what is unread instead.
    made.setsockopt(zmq.RCVHWM, 0)
    made.setsockopt(zmq.HANDSHAKE_IVL, HANDSHAKE_MS)
    made.setsockopt(zmq.HEARTBEAT_IVL, HEARTBEAT_MS)
    made.setsockopt(zmq.HEARTBEAT_TIMEOUT, HEARTBEAT_TIMEOUT_MS)


def descriptor(made: Socket) -> int:
    """Returns the file descriptor that signals a socket's events."""
    fd = made.getsockopt(zmq.FD)
    assert isinstance(fd, int)
    return fd


def endpoint(bound: Socket) -> str:
    """Returns the address at which a socket listens, with the port that was actually bound."""
    address = bound.getsockopt(zmq.LAST_ENDPOINT)
    assert isinstance(address, bytes)
    return address.rstrip(b"\0").decode()


# -- reading ---------------------------------------------------------------------------------------


def has_message(source: Socket) -> bool:
    events = source.getsockopt(zmq.EVENTS)
    assert isinstance(events, int)
    return bool(events & zmq.POLLIN)


class Heard(NamedTuple):
    """A message read from a ZeroMQ socket, with its size and the connection that it came from."""

    parts: list[bytes | memoryview]
    frame: zmq.Frame
    """The last frame, which identifies the connection."""
    size: int
    """Bytes of all parts, discarded ones included."""

    @property
    def descriptor(self) -> int | None:
        """The file descriptor of the connection that delivered the message, possibly closed.

        It is `None` if the sender used the obsolete ZeroMQ protocol 1.0, or sent garbage that looks
        like it. ZeroMQ accepts both when the run uses no keys.
        """
        try:
            fd = self.frame.get(zmq.SRCFD)
        except zmq.ZMQError:
            return None
        assert isinstance(fd, int)
        return fd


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
"""Parts kept per message: route, envelope, header, payload, and one more to detect extras."""


def hear(source: Socket) -> Heard:
    """Reads one multipart message without blocking, and discards parts beyond `PARTS_KEPT`."""
    parts: list[bytes | memoryview] = []
    size = 0
    while True:
        part = source.recv(zmq.NOBLOCK, copy=False)
        size += len(part)
        if len(parts) < PARTS_KEPT:
            parts.append(part.buffer if len(part) >= COPIED_BYTES else part.bytes)
        if not part.more:
            return Heard(parts, part, size)


# -- diagnostics -----------------------------------------------------------------------------------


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
        message=f"cannot connect to neighbor `{peer}`: too many files are open"
        if is_full
        else f"cannot connect to neighbor `{peer}` at `{address}`",
        at=error.strerror or "connect",
        hint="raise the limit of open files (`ulimit -n`)"
        if is_full
        else "give every node an address such as `tcp://10.0.0.3:5550` in the overlay file",
    )


def _cannot_bind(address: str, error: zmq.ZMQError) -> TransportError:
    taken = error.errno == zmq.EADDRINUSE
    anywhere = "'tcp://[::]:PORT'" if "[" in address else "tcp://0.0.0.0:PORT"
    return TransportError(
        message="the address is already in use"
        if taken
        else f"cannot listen at this address: {error.strerror or error}",
        at=f"`{address}`",
        hint="another process listens there: stop it, or choose another port"
        if taken
        else f"if this machine is behind NAT, listen on all interfaces with `--address {anywhere}`",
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
"""Position of `tcpi_bytes_received`, a u64 that counts each stream byte once (Linux 4.1+)."""

AT_ONCE: Final = struct.pack("ii", 1, 0)
"""Makes closing reset the connection. Otherwise a blocked sender could wait for a minute."""


def cut(fd: int, port: int | None = None) -> None:
    """Shuts down the TCP connection `fd`, which makes ZeroMQ free any half-received message.

    Args:
        port: cut the connection only if it has this local port; `None` matches any port.
    """
    with suppress(OSError), _borrowed(fd) as connection:
        local = connection.getsockname()
        connection.getpeername()  # raises for a listening socket, which must stay open
        if port in (None, local[1]):
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, AT_ONCE)
            connection.shutdown(socket.SHUT_RDWR)


def received_bytes(fd: int) -> int | None:
    """Returns the bytes received on a connection, read or not; `None` if they are not counted."""
    if not hasattr(socket, "TCP_INFO"):
        return None
    with suppress(OSError), _borrowed(fd) as connection:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, INFO_BYTES)
        return int.from_bytes(info[RECEIVED], "little") if len(info) == INFO_BYTES else None
    return None


@contextmanager
def _borrowed(fd: int) -> Iterator[socket.socket]:
    """Yields a socket object for a descriptor, without closing the descriptor afterwards.

    Raises:
        OSError: if the descriptor is closed or is not a TCP socket.
    """
    copy = socket.dup(fd)  # under Windows, a socket is not a file
    try:
        connection = socket.socket(fileno=copy)
    except OSError:
        socket.close(copy)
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
"""Descriptors reserved per node: 22 for itself, the rest for open files and control clients."""

DESCRIPTORS_TO_PEER: Final = 4
"""Descriptors per outgoing connection: the socket, its two mailboxes and its monitor's mailbox."""


MACOS_DESCRIPTORS: Final = 10_240
"""`OPEN_MAX`: macOS has no hard limit, and refuses an unlimited soft one."""


def has_room(connections: int, callers: int) -> bool:
    """Returns whether the limit on open files allows this many connections.

    `connections` counts the outgoing ones and `callers` the incoming ones. The check matters
    because ZeroMQ busy-loops when it has no file descriptor for accepting a connection.
    """
    return DESCRIPTORS + DESCRIPTORS_TO_PEER * connections + callers <= descriptors()


def descriptors() -> float:
    """Returns the number of files and sockets that this process may have open."""
    return open_files()[0]


def allow_descriptors() -> None:
    """Raises the soft limit of descriptors as far as allowed."""
    allow_open_files(MACOS_DESCRIPTORS)


def too_few(reached: int) -> str:
    """Returns the warning that the descriptor limit allows only `reached` connections."""
    return (
        f"warning: {descriptors():g} open files are too few for all neighbors; connecting to only "
        f"{reached} (hint: raise the limit with `ulimit -n`, or LimitNOFILE= in the systemd unit)"
    )
