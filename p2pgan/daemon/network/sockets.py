"""Creates, configures and reads ZeroMQ sockets, and bounds their descriptors and memory.

Every socket that faces other nodes is made here, so that none lacks a limit.
"""

import errno
import functools
import math
import mmap
import operator
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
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


# Bounds the memory that incoming data may hold, and cuts connections that exceed it.
#
# ZeroMQ buffers all parts of a message until the last one arrives, and its limit on unread messages
# is unsafe beside heartbeats. Unchecked, a flood would fill the memory. The kernel counts the bytes
# of each connection, and this module counts those that were read: the difference is buffered. Flow
# control bounds it for honest peers. A connection above the bound is cut, which frees its buffers.
# `RLIMIT_AS` is no substitute: it counts address space, of which PyTorch reserves far more than it
# uses.
#
# ZeroMQ's headers and heartbeats would add up in the difference over days, so a small difference is
# reset after each read.
#
# Callers that stay silent or send garbage are cut too. Strangers never get the descriptors that
# neighbors and files need.
#
# A check costs microseconds per connection. It runs once a second, and earlier if the process has
# grown.

HELD_BYTES: Final = HIGH_WATER_MARK * 262_144
"""Maximum buffered bytes per connection (16 MiB), a full queue of default-sized chunks.

An honest peer has at most half of that in flight: its 4 MiB window, plus one earlier window that it
has given up on.
"""

TRUNK_SHARES: Final = 3
"""Multiple of `HELD_BYTES` allowed for a connection with several circuits.

It holds more than a relay ever queues for one connection (`switch.TRUNK_BYTES`).
"""

LEAST_PEERS: Final = 4
"""Minimum neighbor count used for the total limit, which is `HELD_BYTES` per neighbor.

An attacker therefore gains nothing by opening more connections.
"""

DRIFT_BYTES: Final = 65_536
"""Unread bytes up to this size are taken to be headers, heartbeats or data about to be read."""

LOOK_S: Final = 1.0
"""Interval between checks while the process does not grow."""

STRANGERS: Final = 0.25
"""Fraction of all descriptors allowed for callers that have not sent a message yet.

Neighbors take at most a fifth (`sockets.has_room`), so all of them can connect at once.
"""

SILENT_S: Final = 30.0
"""Timeout for a caller's first message. Honest callers send `Hello` right after the handshake."""

RUBBISH_MAX: Final = 64
"""Number of malformed messages after which a caller is disconnected.

State machines refuse a neighbor after eight, but further messages still cost time.
"""

WATCH_S: Final = 0.1
"""Interval between checks of the process's size. At 500 MB/s it lets 50 MB in; fifty checks a
second cost an idle node 1 % of a processor."""

GROWTH_BYTES: Final = 4_194_304
"""Growth of the process that triggers an early check."""

STATUS: Final = "/proc/self/statm"
"""The Linux file with this process's memory sizes in pages; the second is the resident size."""


@dataclass(slots=True)
class ConnectionCounts:
    """The counts of bytes read and of malformed messages for one connection."""

    peer: str = ""
    """The peer that we called; empty for an incoming connection."""
    route: bytes = b""
    """A caller's route, known from its first message."""
    read: int = 0
    """Bytes read so far, plus protocol overhead that is no longer counted as buffered."""
    is_stranger: bool = False
    """Whether this is a caller that has not sent a message yet and may have no key."""
    since_s: float = math.inf
    """The time of the first check that saw this connection."""
    has_spoken: bool = False
    """Whether a message has been read since the last check."""
    rubbish: int = 0
    """Number of malformed messages."""
    shares: int = 1
    """The multiple of `HELD_BYTES` that the connection may buffer."""


class Intake:
    """Limits the memory that unread incoming data can take, by closing connections that flood.

    Connections are identified by their file descriptors. The limit is enforced only on systems
    whose kernel reports the bytes received per connection.
    """

    def __init__(self) -> None:
        self._connections: dict[int, ConnectionCounts] = {}
        self._early: set[int] = set()
        """Callers whose first message was read before the monitor reported them."""
        self._size = resident_bytes()
        """Resident size of the process at the latest check."""
        self.watch_s = WATCH_S if self._size else LOOK_S
        """The interval at which `look` should be called."""
        self._watched_s = self._looked_s = -math.inf

    def opened(self, descriptor: int, peer: str = "") -> None:
        """Starts tracking the connection with this file descriptor.

        `peer` is the node that we connected to, or empty for an incoming connection.
        """
        is_known = bool(peer) or descriptor in self._early
        self._early.discard(descriptor)
        self._connections[descriptor] = ConnectionCounts(peer, is_stranger=not is_known)

    def closed(self, descriptor: int) -> None:
        self._connections.pop(descriptor, None)

    def read(self, descriptor: int | None, size: int, route: bytes = b"") -> None:
        """Records that a message of `size` bytes was read from the connection `descriptor`.

        `route` is the sender's ZeroMQ routing id if the connection is an incoming one.
        """
        if descriptor is None:
            return
        source = self._connections.get(descriptor)
        if source is None:
            self._early.add(descriptor)
            return
        source.read += size
        source.has_spoken, source.is_stranger, source.route = True, False, route

    def widen(self, descriptor: int | None) -> None:
        """Raises the limit on unread data for a connection that carries several virtual ones."""
        if descriptor is not None and descriptor in self._connections:
            self._connections[descriptor].shares = TRUNK_SHARES

    def spoilt(self, descriptor: int | None) -> dict[int, ConnectionCounts]:
        """Counts a malformed message, and closes its connection after more than `RUBBISH_MAX`.

        Returns `{descriptor: counters}` if the connection was closed, and an empty dict otherwise.
        """
        source = self._connections.get(descriptor) if descriptor is not None else None
        if descriptor is None or source is None:
            return {}
        source.rubbish += 1
        if source.rubbish <= RUBBISH_MAX:
            return {}
        cut(descriptor)
        return {descriptor: self._connections.pop(descriptor)}

    def _is_due(self, now: float) -> bool:
        if now < self._watched_s + self.watch_s:
            return False
        self._watched_s = now
        return now >= self._looked_s + LOOK_S or resident_bytes() > self._size + GROWTH_BYTES

    def look(self, now: float, neighbors: int) -> dict[int, ConnectionCounts]:
        """Closes connections that hold too much unread data, if a periodic check is due.

        Incoming connections that have not sent a message yet are also closed, oldest first, if
        there are too many or they stay silent for too long.

        If all connections together hold too much, those without a message are closed first and then
        the largest. Otherwise an outsider could get real neighbors banned by opening many small
        connections.

        Args:
            neighbors: the number of neighbors, with which the total limit grows.

        Returns:
            The counters of the connections closed for holding too much, by file descriptor.
        """
        if not self._is_due(now):
            return {}
        self._looked_s = now
        self._cut_strangers(now)
        held = {fd: _held(fd, c) // c.shares for fd, c in self._connections.items()}
        total, floods = sum(held.values()), {}

        def harm(descriptor: int) -> tuple[bool, bool, int]:
            size = held[descriptor]
            is_stranger = self._connections[descriptor].is_stranger
            return size > HELD_BYTES, is_stranger and size > DRIFT_BYTES, size

        for descriptor in sorted(held, key=harm, reverse=True):
            if max(held[descriptor], total / max(neighbors, LEAST_PEERS)) <= HELD_BYTES:
                break
            total -= held[descriptor]
            floods[descriptor] = self._connections.pop(descriptor)
            cut(descriptor)
        self._size = resident_bytes()
        return floods

    def _cut_strangers(self, now: float) -> None:
        strangers = [(fd, source) for fd, source in self._connections.items() if source.is_stranger]
        left = len(strangers)
        for descriptor, source in strangers:
            source.since_s = min(source.since_s, now)
            if left > STRANGERS * descriptors() or now - source.since_s > SILENT_S:
                left -= 1
                del self._connections[descriptor]
                cut(descriptor)


def resident_bytes() -> int:
    """Returns the process's resident size, or 0 if the system does not report it."""
    with suppress(OSError), open(STATUS, "rb", buffering=0) as status:
        return int(status.read().split()[1]) * mmap.PAGESIZE
    return 0


def _held(descriptor: int, connection: ConnectionCounts) -> int:
    """Returns the number of bytes that a connection has received but we have not read."""
    came, spoke = received_bytes(descriptor), connection.has_spoken
    if came is None:
        return 0
    held, connection.has_spoken = came - connection.read, False
    # The difference is negative if we just read messages from an earlier connection that had the
    # same descriptor.
    if held < 0 or (spoke and held <= DRIFT_BYTES):
        connection.read = came
        return 0
    return held
