"""The network of a large, complete overlay, whose nodes start connected.

Such an overlay has a million connections for a thousand nodes, and gossip uses few of them. On
ideal links, handshakes take no time and cannot fail, so they are left out. A connection then comes
into being when it is first used, or when a fault strikes it. The nodes compute the same networks as
on `SimulatedWire`.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final, Protocol

import numpy as np

from p2pgan.node.wire import QueuedVector
from p2pgan.protocol import events as ev
from p2pgan.protocol.messages import Leave, Message
from p2pgan.sim.virtual.links import Links
from p2pgan.sim.virtual.network import (
    Endpoint,
    Session,
    SimulatedConnection,
    SimulatedWire,
    WireNodes,
)
from p2pgan.sim.virtual.timeline import Agenda

FEW_NODES: Final = 32
"""Up to this many nodes shake hands on any overlay, since that costs little."""


def first_routes(nodes: Sequence[str]) -> dict[str, bytes]:
    """Returns the route that each node's first connections have at all its neighbors."""
    return {node: f"{node}#1".encode() for node in nodes}


class LeavingNodes(WireNodes, Protocol):
    def is_leaving(self, node: str) -> bool:
        """Returns whether the node has said that it stops."""


class ConnectedWire(SimulatedWire):
    """Simulates connections that are all established at time 0, and keeps only the used ones."""

    def __init__(
        self,
        timeline: Agenda,
        links: Links,
        neighbors: Mapping[str, Sequence[str]],
        ends: LeavingNodes,
        rng: np.random.Generator,
    ) -> None:
        super().__init__(timeline, links, dict.fromkeys(neighbors, ()), ends, rng)
        self._neighbors, self._is_leaving = neighbors, ends.is_leaving
        self._first_routes = first_routes([*neighbors])
        self._ended: set[str] = set()
        """The nodes whose first process is over."""
        self._farewells: dict[str, tuple[Leave, list[str]]] = {}
        """What each leaving node has just said on unused connections, and to whom."""

    def _open(self, caller: str, callee: str) -> SimulatedConnection:
        if (connection := self._connections.get((caller, callee))) is not None:
            return connection
        connection = self._add(caller, callee)
        if caller not in self._ended and callee not in self._ended:
            route = self._first_routes[caller]
            connection.session = self._routes[callee, route] = Session(caller, callee, route)
            connection.sessions = 1
        return connection

    def _open_around(self, node: str) -> None:
        """Opens all connections of a node, in the order in which `SimulatedWire` has them."""
        peers = self._neighbors[node]
        own, theirs = [self._open(node, p) for p in peers], [self._open(p, node) for p in peers]
        self._own[node], self._theirs[node] = own, theirs

    # -- faults ------------------------------------------------------------------------------------

    def start(self, node: str) -> Endpoint:
        if node in self._ended:
            self._open_around(node)
        return super().start(node)

    def stop(self, node: str, *, has_crashed: bool) -> None:
        self._bid_farewell(node)
        if not self._is_leaving(node):
            self._open_around(node)
        self._ended.add(node)
        super().stop(node, has_crashed=has_crashed)

    def suspend(self, node: str) -> None:
        self._open_around(node)
        super().suspend(node)

    def part(self, side: frozenset[str]) -> None:
        self._connections = {
            (caller, callee): self._open(caller, callee)
            for caller, callees in self._neighbors.items()
            for callee in callees
        }
        super().part(side)

    def cut_link(self, ends: frozenset[str]) -> None:
        one, other = sorted(ends)
        self._open(one, other)
        self._open(other, one)
        super().cut_link(ends)

    # -- messages ----------------------------------------------------------------------------------

    def send(self, caller: str, callee: str, message: Message) -> None:
        if type(message) is Leave and (caller, callee) not in self._connections:
            if caller not in self._farewells:
                self._farewells[caller] = message, []
                self._timeline.after(0.0, partial(self._bid_farewell, caller))
            self._farewells[caller][1].append(callee)
        else:
            self._open(caller, callee)
            super().send(caller, callee, message)

    def send_vector(self, caller: str, callee: str, vector: QueuedVector) -> str | None:
        self._open(caller, callee)
        return super().send_vector(caller, callee, vector)

    def _bid_farewell(self, node: str) -> None:
        """Sends a node's farewells, but not to nodes that leave too and have sent it nothing."""
        if node not in self._farewells:
            return
        leave, peers = self._farewells.pop(node)
        silent = []
        for peer in peers:
            if self._is_leaving(peer) and (peer, node) not in self._connections:
                silent.append(peer)
            else:
                self._open(node, peer)
                super().send(node, peer, leave)
        if silent:
            self._ends.tell(node, ev.LeftToo(peers=tuple(silent)))
