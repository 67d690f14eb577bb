"""Chooses the route to each peer, and translates circuit activity into state machine events.

    direct    our own connection
    reverse   the peer's connection, once ours has not come about within `REVERSE_AFTER_S`
    relayed   through a member that is connected with both, after `RELAY_AFTER_S`

A reverse link is as good as a direct one: it stays, and the peer is not called meanwhile. A relayed
link gives way to either as soon as it can, by a `LinkDown` and a `LinkUp`.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from p2pgan.daemon.network.circuits.switch import OWN_BYTES, CircuitEnd, Switch, Trunk
from p2pgan.node.wire import Frames, NodeKeys, Outbox, Tallies, answered, received
from p2pgan.protocol import events as ev

HURRY_AFTER_S: Final = 0.5
"""Delay before we retry a pending connection to a peer that has connected to us, and so is up."""

REVERSE_AFTER_S: Final = 2.0
"""Time allowed for a direct connection (name lookup, TCP, handshake) before we go in reverse."""

RELAY_AFTER_S: Final = 2.0
"""Delay of the first search for a relay, after a link ends or a trunk appears."""

SEARCH_S: Final = 6.0
"""Interval between searches for a relay.

Searches are six times as frequent shortly after a link ends or a trunk appears.
"""

RELAYS_ASKED: Final = 16
"""Relays asked per search; the next search continues with other members."""

CALLS_AT_ONCE: Final = 16
"""Maximum number of relay requests per check, over all peers; each one generates a key pair."""

LOOK_S: Final = 0.25
"""Interval between checks of links without a route."""

RELAY_PROBLEMS: Final[Mapping[str, str]] = {
    "no_relay": "`{}` does not relay (`daemon.relays=0`)",
    "full": "`{}` has no room to relay (`daemon.relays`)",
    "unknown_key": "through `{}`, one of the two lacks the other's key",
    "tampered": "what came through `{}` had been changed",
    "silent": "nothing comes through `{}`",
}


class Station(NamedTuple):
    """A node's settings for indirect connections: its id, how many it relays, and its keys."""

    node: str
    relays: int
    """Maximum number of circuits that the node relays for others."""
    keys: NodeKeys | None = None


class Calls(Protocol):
    """The interface for pausing and retrying direct connections to peers; see `Dialer`."""

    def rest(self, peer: str) -> None:
        """Suspends connection attempts to a peer until `hurry` is called."""

    def hurry(self, peer: str) -> None:
        """Connects to a peer now, unless it is already connected."""


@dataclass(slots=True)
class PeerPath:
    """How one peer is currently reached, and the state of the search for another route to it."""

    down_s: float
    """The time at which our direct connection was lost."""
    search_s: float
    """The time of the next relay request."""
    is_connected: bool = False
    """Whether our direct connection is up and carries the link."""
    is_astray: bool = False
    """Whether the wrong node answers at the peer's address, as can happen with private addresses.
    """
    hurried_for: Trunk | None = None
    circuit: CircuitEnd | None = None
    outbox: Outbox = field(default_factory=Outbox)
    asked: int = 0
    """Number of relays asked so far."""
    problem: str = ""
    """The reason why the latest relay that could reach the peer failed."""

    @property
    def detour(self) -> CircuitEnd | None:
        """The open indirect connection (circuit) that carries messages to the peer, or `None`."""
        return self.circuit if self.circuit is not None and self.circuit.is_open else None


class Routing:
    """Finds a way to reach each peer when a direct connection to it fails.

    It first tries the connection that the peer has opened to this node, and otherwise a third node
    as a relay.
    """

    def __init__(
        self, station: Station, calls: Calls, tallies: Tallies, clock: Callable[[], float]
    ) -> None:
        self._calls, self._tallies, self._clock = calls, tallies, clock
        self._has_keys = station.keys is not None
        self.switch = Switch(station.node, station.keys, station.relays, self, clock)
        self.paths: dict[str, PeerPath] = {}
        self.callers: dict[bytes, CircuitEnd] = {}
        """Circuits that others have opened to us, by route."""
        self.events: list[ev.Event] = []
        """Pending events for the machine; the transport empties the list."""
        self._waiting: set[str] = set()
        """Peers with unsent data for their circuits."""
        self._look_s = -math.inf
        self._is_searching = False

    def want(self, peer: str) -> None:
        """Adds a peer to those that this node tries to reach, directly or indirectly."""
        now = self._clock()
        self.paths[peer] = PeerPath(down_s=now, search_s=now + RELAY_AFTER_S)

    def give_up(self, peer: str) -> None:
        """Stops routing to a peer and discards its pending events."""
        path = self.paths.pop(peer, None)
        if path is not None and path.circuit is not None:
            self.switch.close(path.circuit)
        self.events[:] = [event for event in self.events if getattr(event, "peer", None) != peer]

    def changed(self, event: ev.LinkUp | ev.LinkDown) -> None:
        """Records that our direct connection to a peer has come up or gone down."""
        path, now = self.paths[event.peer], self._clock()
        if isinstance(event, ev.LinkUp) and path.circuit is not None:
            self.switch.close(path.circuit)
        if path.is_connected:
            path.down_s, path.search_s = now, now + RELAY_AFTER_S
        path.is_connected, path.is_astray = isinstance(event, ev.LinkUp), False
        if path.detour is None:
            self.events.append(event)

    def flush(self, peer: str) -> None:
        """Sends the data queued for a peer over the indirect connection to it.

        It stops early if the send window or the underlying connection is full.
        """
        path = self.paths.get(peer)
        while path is not None and (end := path.detour) is not None and path.outbox.has_items:
            has_room = end.trunk.queued_bytes < OWN_BYTES
            frames = path.outbox.next(self._clock()) if has_room else None
            if frames is None:
                self._waiting.add(peer)
                return
            self.switch.send(end, frames)
        self._waiting.discard(peer)

    def attend(self) -> float:
        """Looks for routes to unreachable peers, sends heartbeats and flushes queued data.

        Returns the time at which it should be called again, which is infinite if no peer is
        connected.
        """
        if not self.switch.trunks:
            return math.inf
        now = self._clock()
        if now >= self._look_s:
            self._look_s = now + LOOK_S
            self.switch.beat()
            self._search(now)
        for peer in list(self._waiting):
            self.flush(peer)
        return min(self.switch.flush(), self._look_s if self._is_searching else now + 1)

    def _search(self, now: float) -> None:
        self._is_searching = False
        due = []
        for peer, path in self.paths.items():
            is_reverse = path.circuit is not None and path.circuit.relay is None
            if is_reverse or (path.is_connected and not path.is_astray):
                continue
            if peer in self.switch.trunks:
                self._is_searching = True
                self._reverse(peer, path, self.switch.trunks[peer][-1], now)
            elif path.circuit is None:
                if now < self.switch.added_s + RELAY_AFTER_S:
                    path.search_s = min(path.search_s, self.switch.added_s + RELAY_AFTER_S)
                self._is_searching |= path.search_s < now + 1
                if now >= path.search_s:
                    due.append((path.search_s, peer))
        for _, peer in sorted(due)[:CALLS_AT_ONCE]:
            self._ask_relay(peer, self.paths[peer], now)

    def _reverse(self, peer: str, path: PeerPath, trunk: Trunk, now: float) -> None:
        waited_s = now - max(trunk.since_s, path.down_s)
        if waited_s >= HURRY_AFTER_S and path.hurried_for is not trunk:
            path.hurried_for, path.down_s = trunk, now - HURRY_AFTER_S
            self._calls.hurry(peer)
        elif waited_s >= REVERSE_AFTER_S:
            if path.circuit is not None:
                self.switch.close(path.circuit)
            path.circuit = self.switch.open(peer, trunk)

    def _ask_relay(self, peer: str, path: PeerPath, now: float) -> None:
        relays = list(self.switch.trunks.values())
        path.circuit = self.switch.open(peer, relays[path.asked % len(relays)][-1])
        path.asked += 1
        is_last = path.asked % min(len(relays), RELAYS_ASKED) == 0
        is_recent = now < max(path.down_s, self.switch.added_s) + SEARCH_S
        pause_s = SEARCH_S / 6 if is_recent else SEARCH_S
        path.search_s = now + pause_s if is_last else now

    # -- callbacks of the switch -------------------------------------------------------------------

    def opened(self, end: CircuitEnd) -> None:
        if not end.is_caller:
            self.callers[end.route] = end
            if end.peer in self.paths:  # the peer is up and reachable
                self.paths[end.peer].search_s = self._clock()
            return
        path = self.paths[end.peer]
        if end.relay is None or path.is_connected:
            self._calls.rest(end.peer)
        if path.is_connected:
            self.events.append(ev.LinkDown(peer=end.peer))
        path.is_connected, path.outbox, path.problem = False, Outbox(), ""
        self.events.append(ev.LinkUp(peer=end.peer))

    def arrived(self, end: CircuitEnd, frames: Frames) -> None:
        if end.is_caller:
            self.events.append(answered(end.peer, frames, self._tallies))
        else:
            caller = end.peer if self._has_keys else None
            self.events.append(received(end.route, frames, self._tallies, caller))
        if isinstance(self.events[-1], ev.Malformed):
            self.switch.close(end)

    def closed(self, end: CircuitEnd, code: str) -> None:
        self.callers.pop(end.route, None)
        path = self.paths.get(end.peer)
        if path is None or path.circuit is not end:
            return
        path.circuit, path.outbox = None, Outbox()
        if end.is_open or end.relay is None:
            path.down_s = self._clock()
        if end.relay is not None and code in RELAY_PROBLEMS:
            path.problem = RELAY_PROBLEMS[code].format(end.relay)
        if end.is_open:
            self.events.append(ev.LinkDown(peer=end.peer))
            self._calls.hurry(end.peer)
