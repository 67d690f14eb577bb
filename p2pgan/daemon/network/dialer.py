"""Manages a node's outgoing connections: one DEALER per peer, retried until the peer answers.

ZeroMQ retries a single numeric address by itself. For a peer with a host name or several addresses,
this module does the retrying: it tries each IP address in turn, and resolves the name again on
every pass.
"""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.network.intake import Intake
from p2pgan.daemon.network.keys import Keyring
from p2pgan.daemon.network.names import ONLY_DIALS_OUT, Resolver, name_in
from p2pgan.daemon.network.sockets import (
    LINGER_MS,
    REBUFFS,
    Connection,
    Context,
    CurveKeys,
    Heard,
    call,
    descriptor,
    has_message,
    has_room,
    messages,
    too_few,
)
from p2pgan.errors import TransportError
from p2pgan.node.wire import RECONNECT_MAX_MS, RECONNECT_MS, Frames, Outbox
from p2pgan.overlay.group_file import dials_out
from p2pgan.protocol import events as ev

AGAIN_S: Final = 1.0
"""Pause before retrying a rejected handshake; the peer may have received our key by then."""

REBUFFS_BORNE: Final = 3
"""Consecutive rejections before a warning."""


@dataclass(slots=True)
class PeerSocket:
    """This node's outgoing connection to a neighbor, with its queue of unsent messages."""

    name: str
    connection: Connection
    fd: int
    monitor_fd: int
    outbox: Outbox = field(default_factory=Outbox)
    unsent: Frames | None = None
    """Frames that the socket did not accept; they are sent first next time."""
    is_watched: bool = False
    """Whether the poller is watching for the socket to become writable."""
    stream_fd: int | None = None
    """Descriptor of the TCP connection, while it is open."""

    def forget(self) -> None:
        """Discards all unsent messages, after the connection has broken."""
        self.outbox, self.unsent = Outbox(), None

    def flush(self, now: float) -> None:
        """Sends queued messages until none is left, or the send window or the socket is full."""
        while (frames := self.unsent or self.outbox.next(now)) is not None:
            self.unsent = None if self.write(frames) else frames
            if self.unsent is not None:
                return

    def write(self, frames: Frames) -> bool:
        """Sends a message and returns whether the socket accepted it."""
        try:
            self.connection.dealer.send_multipart(frames, zmq.NOBLOCK)
        except zmq.Again:
            return False
        return True

    @property
    def has_more(self) -> bool:
        """Whether any data is still waiting to be sent to this neighbor."""
        return self.unsent is not None or self.outbox.has_items


@dataclass(slots=True)
class DialedPeer:
    """The addresses and retry state of a peer that this node wants to be connected to."""

    addresses: tuple[str, ...]
    """The peer's possible addresses, the most likely first."""
    untried: list[str] = field(default_factory=list)
    """IP addresses that have not been tried yet in this pass."""
    pause_s: float = RECONNECT_MS / 1000
    """Pause after this pass; it doubles each time."""
    rebuffs: int = 0
    """Consecutive rejected handshakes."""
    problem: str = ""
    """The reason why there is no connection; empty if there is simply no answer."""
    is_resting: bool = False
    """Whether calls are suspended, because a circuit reaches the peer."""

    @property
    def is_plain(self) -> bool:
        """Whether the peer has a single numeric address, which ZeroMQ can retry by itself."""
        return len(self.addresses) == 1 and name_in(self.addresses[0]) is None


class Dialer:
    """Keeps a connection to each peer, encrypted unless `keys` is `None`."""

    def __init__(
        self,
        context: Context,
        poller: zmq.Poller,
        intake: Intake,
        keys: Keyring | None,
        clock: Callable[[], float],
        say: Callable[[str], None],
    ) -> None:
        self._context, self._poller, self._intake = context, poller, intake
        self._keys, self._clock, self._say = keys, clock, say
        self._resolver = Resolver()
        self.targets: dict[str, DialedPeer] = {}
        self.sockets: dict[str, PeerSocket] = {}
        self._names: dict[int, str] = {}
        """The peer of each socket's and monitor's descriptor."""
        self._touched: dict[str, None] = {}
        """Peers whose connections have been used since the last check."""
        self._again: dict[str, float] = {}
        """The time of the next connection attempt for each peer without a socket."""
        self._is_short = False
        """Whether the user has been warned that there are too few file descriptors."""

    def dial(self, peer: str, addresses: Iterable[str]) -> None:
        """Starts connecting to a new peer.

        Raises:
            TransportError: if ZeroMQ rejects the address.
        """
        self.targets[peer] = DialedPeer(tuple(dict.fromkeys(addresses)))
        self._call(peer)

    def hang_up(self, peer: str) -> None:
        """Closes our connection to a peer; messages that the socket accepted are still sent."""
        if self.targets.pop(peer, None) is not None:
            self._let_go(peer, LINGER_MS)
            self._resolver.keep(one for to in self.targets.values() for one in to.addresses)

    def rest(self, peer: str) -> None:
        """Suspends connection attempts to a peer until `hurry` is called."""
        self.targets[peer].is_resting = True
        self._let_go(peer)

    def hurry(self, peer: str) -> None:
        """Resets the retry delay for a peer, and connects at once unless a connection is open."""
        target, there = self.targets[peer], self.sockets.get(peer)
        target.is_resting, target.pause_s = False, RECONNECT_MS / 1000
        if there is None or there.stream_fd is None:
            self._call_later(peer, 0.0)

    def try_elsewhere(self, peer: str) -> bool:
        """Gives up a peer's first address, because a different node answered at it.

        Returns `True` if the peer has other addresses, which are then tried. If it has none, the
        address is kept and the result is `False`.
        """
        target = self.targets[peer]
        target.problem = "another node answers there"
        if len(target.addresses) == 1:
            return False
        self.targets[peer] = DialedPeer(target.addresses[1:])
        self._call_later(peer, 0.0)
        return True

    def rekey(self, peers: Collection[str]) -> Iterator[ev.LinkDown]:
        """Reconnects to `peers`, whose public keys have changed.

        Yields a `LinkDown` event for each connection that is closed in the process.
        """
        for peer in sorted(self.targets.keys() & peers):
            was_called = peer in self.sockets
            if not self.targets[peer].is_resting:
                self._call_later(peer, 0.0)
            if was_called:
                yield ev.LinkDown(peer=peer)

    def problem(self, peer: str) -> str:
        """Returns a message for the user that says why a peer is not connected."""
        target = self.targets[peer]
        if dials_out(target.addresses[0]):  # that address is made up
            return ONLY_DIALS_OUT
        return f"{target.addresses[0]}: {target.problem or 'no answer'}"

    def close(self, linger_ms: int) -> None:
        for peer in self.sockets.values():
            peer.connection.close(linger_ms)

    # -- one iteration of the event loop -----------------------------------------------------------

    def attend(self) -> float:
        """Makes the connection attempts that are due, and sends queued data.

        Returns the time at which it should be called again.
        """
        now = self._clock()
        for name in [name for name, at_s in self._again.items() if at_s <= now]:
            del self._again[name]
            try:
                self._call(name)
            except TransportError:  # no descriptors left
                self._again[name] = now + AGAIN_S
        due_s = min(self._again.values(), default=math.inf)
        for peer in self.sockets.values():
            if peer.is_watched or peer.has_more:
                self.flush(peer)
                if peer.unsent is None and peer.outbox.resumes_s is not None:
                    due_s = min(due_s, peer.outbox.resumes_s)
        return due_s

    def flush(self, peer: PeerSocket) -> None:
        """Sends queued data, and polls for writability while the socket is full."""
        if peer.has_more:
            peer.flush(self._clock())
            self._touched[peer.name] = None
        is_refused = peer.unsent is not None
        if is_refused != peer.is_watched:
            peer.is_watched = is_refused
            if peer.is_watched:
                self._poller.register(peer.connection.dealer, zmq.POLLOUT)
            else:
                self._poller.unregister(peer.connection.dealer)

    def write(self, name: str, frames: Frames) -> bool:
        """Sends a message to the peer `name` at once, ahead of any queued ones.

        Returns whether the socket accepted it.
        """
        self._touched[name] = None
        return name in self.sockets and self.sockets[name].write(frames)

    def half_heard(self) -> list[str]:
        """Returns the peers whose sockets hold unread messages that polling would not report.

        ZeroMQ's file descriptors are edge-triggered: input that arrives during a send, or is left
        unread, is not signaled again. Asking a socket directly is costly, so only the sockets used
        since the last call are asked.
        """
        touched, self._touched = self._touched, {}
        there = (self.sockets[name] for name in touched if name in self.sockets)
        return [peer.name for peer in there if has_message(peer.connection.dealer)]

    def signalled(self, ready: Mapping[Any, int]) -> list[str]:
        """Returns the ids of the peers whose file descriptors are in the poll result `ready`."""
        return [self._names[source] for source in ready if source in self._names]

    def answers(self, name: str) -> list[Heard]:
        """Reads the pending replies on our outgoing connection to the peer `name`."""
        if name not in self.sockets:
            return []
        self._touched[name] = None  # there may be more than are read at once
        answers = list(messages(self.sockets[name].connection.dealer))
        for heard in answers:
            self._intake.read(heard.descriptor, heard.size)
        return answers

    def changes(self, name: str, ready: Mapping[Any, int]) -> list[ev.LinkUp | ev.LinkDown]:
        """Returns an event for each time that the connection to the peer `name` came up or broke.

        It reads ZeroMQ's socket monitor if that is in the poll result `ready`, and schedules a
        retry after a failed attempt.
        """
        peer, events = self.sockets.get(name), list[ev.LinkUp | ev.LinkDown]()
        if peer is None or peer.monitor_fd not in ready:
            return events
        target = self.targets[name]
        while name in self.sockets and has_message(peer.connection.monitor):
            report = recv_monitor_message(peer.connection.monitor)
            event = report["event"]
            if event == zmq.EVENT_CONNECTED:
                peer.stream_fd = report["value"]
                self._intake.opened(report["value"], name)
            elif event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                target = self.targets[name] = DialedPeer(target.addresses)
                events.append(ev.LinkUp(peer=name))
            elif event == zmq.EVENT_DISCONNECTED:
                peer.stream_fd = None
                self._intake.closed(report["value"])
                events.append(ev.LinkDown(peer=name))
            elif event == zmq.EVENT_CONNECT_RETRIED:
                self._call_next(name)
            elif event != zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL or self._keys is not None:
                self._rebuffed(name, REBUFFS[event])
        return events

    # -- calls -------------------------------------------------------------------------------------

    def _call(self, peer: str) -> None:
        """Opens a socket to the next untried address of a peer.

        If the peer's public key is missing or too few file descriptors are left, it only warns.
        """
        target, keys = self.targets[peer], None
        if self._keys is not None:
            theirs = self._keys.key_of(peer)
            if theirs is None:
                target.problem = "its public key is missing here"
                place = self._keys.folder / f"{peer}.key"
                self._say(f"warning: cannot connect to `{peer}` until its public key is at {place}")
                return
            keys = CurveKeys(self._keys.own, theirs)
        if not has_room(len(self.sockets) + 1, len(self.targets)):
            target.problem = "this process may open no more sockets"
            if not self._is_short:
                self._is_short = True
                self._say(too_few(len(self.sockets)))
            return
        if not target.untried:
            found = [self._resolver.find(address) for address in target.addresses]
            target.untried = [address for one in found for address in one.addresses]
            target.problem = target.problem if target.rebuffs else found[0].problem
        if not target.untried:
            self._call_next(peer)
            return
        address = target.untried.pop(0)
        try:
            connection = call(self._context, peer, address, keys, tells_retries=not target.is_plain)
        except TransportError:
            if target.is_plain:
                raise
            self._call_next(peer)
            return
        self._touched[peer] = None
        fds = descriptor(connection.dealer), descriptor(connection.monitor)
        for fd in fds:
            self._poller.register(fd, zmq.POLLIN)
            self._names[fd] = peer
        self.sockets[peer] = PeerSocket(peer, connection, *fds)

    def _call_next(self, peer: str) -> None:
        """Schedules the next attempt to connect to a peer.

        The attempt is made at once if an address is still untried, and otherwise after a pause that
        doubles each time.
        """
        target = self.targets[peer]
        self._call_later(peer, 0.0 if target.untried else target.pause_s)
        if not target.untried:
            target.pause_s = min(2 * target.pause_s, RECONNECT_MAX_MS / 1000)

    def _rebuffed(self, peer: str, why: str) -> None:
        """Schedules a retry after `AGAIN_S`, following a failed handshake.

        ZeroMQ by itself never retries a refused handshake, and retries a broken one ten times a
        second.
        """
        target = self.targets[peer]
        target.rebuffs, target.problem = target.rebuffs + 1, why
        if target.rebuffs == REBUFFS_BORNE:  # a single failure may only mean that it was busy
            self._say(f"warning: no connection to `{peer}`: {why}")
        self._call_later(peer, AGAIN_S)

    def _call_later(self, peer: str, pause_s: float) -> None:
        self._let_go(peer)
        self._again[peer] = self._clock() + pause_s

    def _let_go(self, peer: str, linger_ms: int = 0) -> None:
        self._again.pop(peer, None)
        gone = self.sockets.pop(peer, None)
        if gone is None:
            return
        for source in (gone.fd, gone.monitor_fd):
            self._poller.unregister(source)
            del self._names[source]
        if gone.is_watched:
            self._poller.unregister(gone.connection.dealer)
        gone.connection.close(linger_ms)
