"""Finds the trunks among a node's connections.

The state machine decides who is a member. A connection becomes a trunk with its `Welcome`. It stops
being one when it is refused or closed.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from p2pgan.daemon.network.circuits.switch import Switch, Trunk
from p2pgan.node.wire import Frames
from p2pgan.protocol import events as ev
from p2pgan.protocol.messages import Hello, Message, Refuse, Welcome


@dataclass(slots=True, kw_only=True)
class Caller:
    """An incoming connection on which a peer has begun the handshake by sending `Hello`."""

    peer: str
    trunk: Trunk | None = None


class Handshakes:
    """Watches handshakes to find the direct connections that may carry virtual ones.

    A connection is added to `switch` once its handshake succeeds, and removed when it is refused or
    closed.

    Args:
        to_peer: sends on our outgoing connection to a peer, and returns whether the socket accepted
            the message.
        to_caller: does the same for an incoming connection, given its ZeroMQ routing id.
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
        self._callers: dict[bytes, Caller] = {}
        self._welcomed: dict[str, bytes] = {}
        """The route of each peer whose call was accepted."""

    def inward(self, route: bytes, key_owner: str | None = None) -> Trunk | None:
        """Returns the switch's entry for the incoming connection with the routing id `route`.

        Returns `None` if it has no entry, or if `key_owner`, the authenticated sender, is given and
        is not the node that made the handshake.
        """
        caller = self._callers.get(route)
        return caller.trunk if caller and key_owner in (None, caller.peer) else None

    def caller(self, peer: str) -> Caller | None:
        """Returns a peer's accepted incoming connection, if it is open."""
        return self._callers[self._welcomed[peer]] if peer in self._welcomed else None

    def is_calling(self, peer: str) -> bool:
        """Returns whether an open connection has sent `Hello` as `peer`, accepted or not."""
        return any(caller.peer == peer for caller in self._callers.values())

    def answered(self, peer: str, message: Message) -> None:
        """Examines a peer's reply on our outgoing connection for the result of the handshake.

        A `Welcome` adds the connection to the switch. A refusal removes it, unless it only says
        that the peer is leaving.
        """
        if _dismisses(message):
            self.lost(peer)
        is_trunk = isinstance(message, Welcome) and message.node == peer
        if is_trunk and peer not in self.outward:
            self.outward[peer] = self._switch.add(peer, partial(self._to_peer, peer))

    def lost(self, peer: str) -> None:
        """Removes our outgoing connection to `peer` from the switch, after it has ended."""
        if peer in self.outward:
            self._switch.remove(self.outward.pop(peer))

    def greeted(self, event: ev.Received, hello: Hello) -> None:
        """Records which peer has sent `Hello` on an incoming connection.

        If the run uses keys, the connection's key identifies the peer, not the id in the message.
        """
        peer, known = event.caller or hello.node, self._callers.get(event.route)
        if known is None or known.peer != peer:
            self.left(event.route)
            self._callers[event.route] = Caller(peer=peer)

    def replying(self, route: bytes, message: Message) -> None:
        """Examines a reply that is about to be sent on the incoming connection `route`.

        A `Welcome` adds the connection to the switch, in place of the peer's earlier one. A refusal
        removes it, unless it only says that this node is leaving.
        """
        caller = self._callers.get(route)
        if caller is None:
            return
        if _dismisses(message):
            self._dismiss(route)
        elif isinstance(message, Welcome) and self._welcomed.get(caller.peer) != route:
            if caller.peer in self._welcomed:
                self._dismiss(self._welcomed[caller.peer])
            self._welcomed[caller.peer] = route
            caller.trunk = self._switch.add(caller.peer, partial(self._to_caller, route))

    def left(self, route: bytes) -> None:
        """Forgets an incoming connection that has ended."""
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
    """Returns whether a message is a refusal after which a connection may no longer be used.

    A refusal by a node that is leaving does not count, since data in transit must still arrive.
    """
    return isinstance(message, Refuse) and message.code != "leaving"
