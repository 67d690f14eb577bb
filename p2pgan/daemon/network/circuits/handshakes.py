"""`Handshakes` finds the trunks among a node's connections.

The machine decides who is a member. A connection becomes a trunk with its `Welcome`, if both
sides have said that they know circuits, and ceases to be one with a refusal or with its end.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from p2pgan.daemon.network.circuits.switch import Switch, Trunk
from p2pgan.node.sending import Frames
from p2pgan.protocol import events as ev
from p2pgan.protocol.messages import Hello, Message, Refuse, Welcome


@dataclass(slots=True, kw_only=True)
class Caller:
    """A connection that a peer has opened, and said hello over."""

    peer: str
    knows_circuits: bool
    trunk: Trunk | None = None


class Handshakes:
    """Adds trunks to a switch, and removes them.

    Args:
        to_peer: writes to our connection to a peer; returns whether the socket took the message.
        to_caller: the same for the connection of a route.
    """

    def __init__(
        self,
        switch: Switch,
        to_peer: Callable[[str, Frames], bool],
        to_caller: Callable[[bytes, Frames], bool],
    ) -> None:
        self._switch, self._to_peer, self._to_caller = switch, to_peer, to_caller
        self.outward: dict[str, Trunk] = {}
        """Our own connections, by peer."""
        self.outdated: set[str] = set()
        """Peers that have welcomed our connection, and know no circuits."""
        self._callers: dict[bytes, Caller] = {}
        self._welcomed: dict[str, bytes] = {}
        """The route of each peer whose call was accepted."""

    def inward(self, route: bytes, key_owner: str | None = None) -> Trunk | None:
        """The trunk of a route, unless the owner of another key has claimed that route."""
        caller = self._callers.get(route)
        return caller.trunk if caller and key_owner in (None, caller.peer) else None

    def caller(self, peer: str) -> Caller | None:
        """A peer's welcomed connection, if it is open."""
        return self._callers[self._welcomed[peer]] if peer in self._welcomed else None

    def is_calling(self, peer: str) -> bool:
        """Whether an open connection has said hello in that name, welcomed or not."""
        return any(caller.peer == peer for caller in self._callers.values())

    def answered(self, peer: str, message: Message) -> None:
        """Notes an answer on our own connection."""
        if _dismisses(message):
            self.lost(peer)
        if isinstance(message, Welcome) and not message.circuits:
            self.outdated.add(peer)
        is_trunk = isinstance(message, Welcome) and message.circuits and message.node == peer
        if is_trunk and peer not in self.outward:
            self.outward[peer] = self._switch.add(peer, partial(self._to_peer, peer))

    def lost(self, peer: str) -> None:
        """Our own connection has ended."""
        self.outdated.discard(peer)
        if peer in self.outward:
            self._switch.remove(self.outward.pop(peer))

    def greeted(self, event: ev.Received, hello: Hello) -> None:
        """A caller has said hello; where nodes have keys, its key says who it is."""
        peer, known = event.caller or hello.node, self._callers.get(event.route)
        if known is None or known.peer != peer:
            self.left(event.route)
            self._callers[event.route] = Caller(peer=peer, knows_circuits=bool(hello.circuits))

    def replying(self, route: bytes, message: Message) -> None:
        """The machine is about to answer a caller."""
        caller = self._callers.get(route)
        if caller is None:
            return
        if _dismisses(message):
            self._dismiss(route)
        elif isinstance(message, Welcome) and self._welcomed.get(caller.peer) != route:
            if caller.peer in self._welcomed:
                self._dismiss(self._welcomed[caller.peer])
            self._welcomed[caller.peer] = route
            if caller.knows_circuits:
                caller.trunk = self._switch.add(caller.peer, partial(self._to_caller, route))

    def left(self, route: bytes) -> None:
        """A caller's connection has ended."""
        if route in self._callers:
            self._dismiss(route)
            del self._callers[route]

    def _dismiss(self, route: bytes) -> None:
        caller = self._callers[route]
        if self._welcomed.get(caller.peer) == route:
            del self._welcomed[caller.peer]
        trunk, caller.trunk = caller.trunk, None
        if trunk is not None:
            self._switch.remove(trunk)


def _dismisses(message: Message) -> bool:
    """A node that leaves still needs its circuits, to drain them."""
    return isinstance(message, Refuse) and message.code != "leaving"
