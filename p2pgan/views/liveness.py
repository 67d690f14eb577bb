"""Tracks which nodes are alive, from their own records and those of their peers.

A killed node writes nothing more, so only its peers report it. A node that is cut off keeps
writing: it is suspect, not dead.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Final, Literal

from p2pgan.record import schema
from p2pgan.record.schema import Record

Status = Literal["waiting", "up", "degraded", "suspect", "dead", "stopped"]

STATUSES: Final[tuple[Status, ...]] = (
    "waiting",
    "up",
    "degraded",
    "suspect",
    "dead",
    "stopped",
)
"""The statuses by numeric code."""


class Liveness:
    """Tracks whether each node is up, suspected, dead or stopped, from all nodes' logs."""

    def __init__(self) -> None:
        self._own: defaultdict[str, Status] = defaultdict(lambda: "waiting")
        """Status by the node's own records or, until it has any, by its peers'."""
        self.doubts: dict[str, dict[str, Status]] = {}
        """For each node, the peers that consider it `suspect` or `dead`. Any record by such a node
        is a sign of life."""
        self._writes_on: set[str] = set()
        """Doubted nodes that have written since."""
        self._speaks: set[str] = set()
        """Nodes whose own records say whether they are there."""

    def status(self, node: str) -> Status:
        """Returns the node's current status."""
        own, doubts = self._own[node], self.doubts.get(node)
        if own in ("stopped", "dead") or not doubts:
            return own
        is_dead = "dead" in doubts.values() and node not in self._writes_on
        return "dead" if is_dead else "suspect"

    def own_status(self, node: str) -> Status | None:
        """Returns a node's status without its peers' suspicions; `None` if it never started."""
        return self._own[node] if node in self._speaks else None

    def add(self, record: Record) -> Iterable[str]:
        """Applies a record and returns the nodes whose status may have changed."""
        node, body = record.node, record.body
        changed: tuple[str, ...] = ()
        if node in self.doubts:
            self._write_on(node)
            changed = (node,)
        match body:
            case schema.NodeStarted():
                self.doubts.pop(node, None)
                self._speaks.add(node)
                return self._is(node, "up")
            case schema.NodeStopped():
                return self._is(node, "dead" if body.reason == "crash" else "stopped")
            case schema.NodeDegraded():
                return self._is(node, "degraded" if body.is_degraded else "up")
            case schema.FaultInjected(fault="crash") if node and self._own[node] != "stopped":
                return self._is(node, "up" if (body.detail or "").startswith("ends") else "dead")
            case schema.PeerSuspected():
                return self._doubt(node, body.peer, "suspect")
            case schema.PeerLost(reason="silent"):
                return self._doubt(node, body.peer, "dead")
            case schema.PeerLost(reason="disconnected"):
                if "dead" not in self.doubts.get(body.peer, {}).values():
                    self._writes_on.discard(body.peer)  # an old doubt must not hide a death
                return self._doubt(node, body.peer, "suspect")
            case schema.PeerLost(reason="left") if body.peer not in self._speaks:
                return self._is(body.peer, "stopped")
            case schema.PeerRecovered() | schema.PeerJoined():
                return self._trust(node, body.peer)
            case schema.PeerDegraded() if self._own[body.peer] in ("up", "degraded"):
                return self._is(body.peer, "degraded" if body.is_degraded else "up")
        return changed

    def _is(self, node: str, status: Status) -> Iterable[str]:
        self._own[node] = status
        return (node,)

    def _doubt(self, by: str, peer: str, status: Status) -> Iterable[str]:
        if peer not in self.doubts:
            self.doubts[peer] = {}
            self._writes_on.discard(peer)
        self.doubts[peer][by] = status
        return (peer,)

    def _trust(self, by: str, peer: str) -> Iterable[str]:
        if peer not in self._speaks:
            self._own[peer] = "up"
        doubts = self.doubts.get(peer, {})
        doubts.pop(by, None)
        if not doubts:
            self.doubts.pop(peer, None)
        return (peer,)

    def _write_on(self, node: str) -> None:
        """Notes that a node which peers suspect to be dead has logged a record, and so is alive.

        Suspicions raised by peers that have since stopped or died are forgotten.
        """
        self._writes_on.add(node)
        doubts = self.doubts[node]
        for by in [by for by in doubts if self._own[by] in ("stopped", "dead")]:
            del doubts[by]
        if not doubts:
            del self.doubts[node]
