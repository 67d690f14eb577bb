"""Each node's state over time, and when each link was lost.

A node's state comes from its own records, from a simulator, or from its accounts. Its peers can
only say that it is out of reach, since a cut, a sleep and a death look alike to them. A node counts
as dead once it has started anew, or its process is known to be gone. A log that lacks its start or
its end proves nothing about that part. What later records reveal corrects the past.

Times are seconds on the run's clock.
"""

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from operator import itemgetter
from typing import Final, get_args

from p2pgan.record import schema
from p2pgan.record.schema import NodeState
from p2pgan.types import COORDINATOR

Span = tuple[float, float]
"""A start and an end in seconds."""

Change = tuple[float, NodeState]

STATES: Final[tuple[NodeState, ...]] = get_args(NodeState)
"""The states by numeric code."""

ENDED: Final = frozenset({"dead", "stopped", "finished"})

_BY_FAULT: Final[Mapping[str, NodeState]] = {
    "freeze": "asleep",
    "absence": "asleep",
    "pause": "paused",
}

_time: Final = itemgetter(0)


@dataclass(slots=True)
class _Presence:
    own: NodeState = "unknown"
    """Its state without the faults that a simulator holds it in, and without its peers' doubts."""
    faults: list[NodeState] = field(default_factory=list)
    changes: list[Change] = field(default_factory=list)
    seen_s: float = 0.0
    """The time of its latest record."""
    missed_s: float = math.inf
    """When a peer first lost it since that record, unless one has met it again."""
    valid_s: float = math.inf
    """Until when its latest account holds."""
    heard: NodeState | None = None
    """How it has ended since its latest round, by a vote or by its farewell to a peer."""


class Presence:
    """Follows the nodes and links through the records of any of them."""

    def __init__(self) -> None:
        self.ends: dict[str, str] = {}
        """The stop reason of each started node; empty until the node stops."""
        self.logged: set[str] = set()
        """The nodes whose own records are there."""
        self.accounts: dict[str, schema.Account] = {}
        """The latest account of each node without a log."""
        self.doubts: dict[str, set[str]] = {}
        """The peers that cannot reach each node."""
        self.lost: defaultdict[tuple[str, str], list[Span]] = defaultdict(list)
        """When a node had lost a peer. The last span is endless if it still has."""
        self.restarts, self.deaths = Counter[str](), Counter[str]()
        """How often each node was started again, and how often it had died before."""
        self.outrun: set[str] = set()
        """The nodes whose logs break off before the run's end, with no sign of a death."""
        self.headless: set[str] = set()
        """The nodes whose logs lack their first records."""
        self._nodes: defaultdict[str, _Presence] = defaultdict(_Presence)
        self._settled: dict[str, Change] = {}
        self._broken: set[tuple[str, str]] = set()
        """The links that have no connection, so that no rumor ends their loss."""
        self._running: set[str] = set()
        """The nodes whose processes are known to run."""
        self.now_s = 0.0
        """The time of the latest record."""

    # -- queries -----------------------------------------------------------------------------------

    def state(self, node: str, at_s: float = math.inf) -> NodeState:
        """Returns a node's state at a moment, by default the latest."""
        if (settled := self._settled.get(node)) and at_s >= settled[0]:
            return settled[1]
        changes = self._nodes[node].changes if node in self._nodes else []
        count = bisect_right(changes, at_s, key=_time)
        return changes[count - 1][1] if count else "unknown"

    def changes(self, node: str) -> list[Change]:
        """Returns when a node has entered each of its states."""
        changes = [*self._nodes[node].changes] if node in self._nodes else []
        if settled := self._settled.get(node):
            _rewrite(changes, *settled)
        return changes

    def spans(self, node: str, *states: NodeState) -> list[Span]:
        """Returns when a node was in one of these states. The last span may be endless."""
        changes = self.changes(node)
        ends_s = [*map(_time, changes[1:]), math.inf]
        spans = zip(changes, ends_s, strict=False)
        return [(from_s, to_s) for (from_s, state), to_s in spans if state in states]

    def lives(self, node: str) -> list[Span]:
        """Returns when a node's process was there, up to its latest sign of life."""
        spans = self.spans(node, *{*STATES} - ENDED - {"unknown"})
        seen_s = self.now_s if node in self.accounts else self._nodes[node].seen_s
        return [(max(0.0, a), min(b, seen_s)) for a, b in spans if a <= seen_s]

    @property
    def known(self) -> set[str]:
        """The nodes with a log or an account. The figures of all others are unknown, and not 0."""
        return {*self.logged, *self.accounts}

    @property
    def gone(self) -> set[str]:
        """The nodes without a stop that are dead, or that were lost and have been silent since."""
        return {
            node
            for node, end in self.ends.items()
            if not end
            and node not in self._running
            and node not in self.outrun
            and (self.state(node) == "dead" or self._nodes[node].missed_s < math.inf)
        }

    # -- records -----------------------------------------------------------------------------------

    def add(self, node: str, body: object, at_s: float) -> None:
        """Takes the body of the next record, which `node` wrote at `at_s`."""
        self.now_s = max(self.now_s, at_s)
        if isinstance(body, schema.FaultInjected):  # a simulator writes it in the node's name
            self._inject(node, body)
        elif node:
            self._of_itself(node, body)
            self.has_written(node)
            self._nodes[node].seen_s = self.now_s
            self._of_others(node, body)

    def add_round(self, node: str, at_s: float) -> None:
        """Takes the end of a round, which is the most frequent sign of life."""
        one = self._nodes[node]
        if at_s > self.now_s:
            self.now_s = at_s
        one.seen_s, one.heard = self.now_s, None
        if one.own == "unknown" or node in self.accounts:  # the start of its log may be deleted
            self.presume(node, "up")
            if node in self.headless:
                self.ends.setdefault(node, "")
        if node in self.doubts or node not in self.logged:
            self.has_written(node)
            if (COORDINATOR, node) not in self._broken:  # stored logs may lack the end of its wait
                self._trust(node, [COORDINATOR])

    def has_written(self, node: str) -> None:
        """Notes that a node lives. The doubts of peers that have ended since no longer count."""
        self.logged.add(node)
        self.accounts.pop(node, None)
        if node in self.doubts:
            self._nodes[node].missed_s = math.inf
            self._trust(node, [by for by in self.doubts[node] if self._nodes[by].own in ENDED])

    def presume(self, node: str, state: NodeState) -> None:
        """Sets a node's state from now on."""
        self._nodes[node].own = state
        self._update(node)

    def _of_itself(self, node: str, body: object) -> None:
        one = self._nodes[node]
        match body:
            case schema.NodeStarted():
                self.restarts[node] += node in self.ends
                if self.ends.get(node) == "":
                    self.deaths[node] += 1
                    if one.own != "dead":
                        _rewrite(one.changes, _death_s(one), "dead")
                self.ends[node], one.missed_s, one.heard = "", math.inf, None
                self.doubts.pop(node, None)
                self.presume(node, "up")
            case schema.CheckpointRestored() | schema.RunStarted() if self.ends.get(node) == "":
                if one.own != "dead":  # its next process writes these before its start
                    _rewrite(one.changes, _death_s(one), "dead")
                    one.own = "dead"
            case schema.NodeStopped():
                self.ends[node] = body.reason
                ends: dict[str, NodeState] = {"crash": "dead", "finished": "finished"}
                self.presume(node, ends.get(body.reason, "stopped"))
            case schema.NodeDegraded():
                self.presume(node, "degraded" if body.is_degraded else "up")
            case schema.StateChanged():
                if body.slept_s:
                    _rewrite(one.changes, self.now_s - body.slept_s, "asleep")
                self.presume(node, body.state)

    def _of_others(self, node: str, body: object) -> None:
        match body:
            case schema.PeerSuspected():
                self._doubt(body.peer, node)
            case schema.PeerLost(reason="left"):
                if self.state(body.peer) != "finished":
                    self._hear(body.peer, "stopped")
            case schema.PeerLost() if body.reason != "detached":
                peer, lost = self._nodes[body.peer], self.lost[node, body.peer]
                peer.missed_s = min(peer.missed_s, self.now_s)
                if not (lost and lost[-1][1] == math.inf):
                    lost.append((self.now_s - (body.silent_s or 0.0), math.inf))
                if body.reason == "disconnected":
                    self._broken.add((node, body.peer))
                self._doubt(body.peer, node)
            case schema.PeerJoined() | schema.PeerRecovered():
                way = node, body.peer
                if isinstance(body, schema.PeerJoined):
                    self._broken.discard(way)
                if (spans := self.lost.get(way)) and way not in self._broken:
                    spans[-1] = spans[-1][0], min(spans[-1][1], self.now_s)
                    self._nodes[body.peer].missed_s = math.inf
                if self._nodes[body.peer].own in ENDED:
                    self._hear(body.peer, "unknown")
                self._trust(body.peer, [node])
            case schema.PeerDegraded() if body.peer not in self.accounts:
                self._hear(body.peer, "degraded" if body.is_degraded else "unknown")
            case schema.Confirmed():
                for holder in body.nodes:
                    self._hear(holder, "finished")
            case schema.Account() if body.site not in self.logged:
                self._take(body)

    def _hear(self, node: str, state: NodeState) -> None:
        if node not in self.logged:
            self.presume(node, state)
        elif state in ENDED and not self._nodes[node].heard:
            self._nodes[node].heard = state

    def _take(self, account: schema.Account) -> None:
        site, one, now_s = account.site, self._nodes[account.site], self.now_s
        self.accounts[site], one.valid_s = account, now_s + account.valid_s
        one.changes = sorted(((now_s - ago_s, state) for ago_s, state in account.states), key=_time)
        for peer in account.links:
            self.lost.pop((site, peer), None)
        for peer, from_s, to_s in account.lost:
            until_s = math.inf if to_s is None else now_s - to_s
            self.lost[site, peer].append((now_s - from_s, until_s))
        if one.changes:
            self.presume(site, "finished" if one.own == "finished" else one.changes[-1][1])

    def _inject(self, node: str, body: schema.FaultInjected) -> None:
        one, has_ended = self._nodes[node], (body.detail or "").startswith("ends")
        if body.fault == "crash" and not has_ended and not self.ends.get(node):
            one.own = "dead"
        elif (state := _BY_FAULT.get(body.fault)) and not has_ended:
            one.faults.append(state)
        elif state in one.faults:
            one.faults.remove(state)
        self._update(node)

    def _doubt(self, node: str, by: str) -> None:
        self.doubts.setdefault(node, set()).add(by)
        self._update(node)

    def _trust(self, node: str, by: Collection[str]) -> None:
        if doubts := self.doubts.get(node):
            doubts.difference_update(by)
            if not doubts:
                del self.doubts[node]
                self._update(node)

    def _update(self, node: str) -> None:
        one = self._nodes[node]
        state = one.own
        if state not in ENDED:
            if one.faults and state != "unknown":
                state = min(one.faults)  # asleep rather than paused
            elif node in self.doubts:
                state = "suspect"
        _rewrite(one.changes, self.now_s, state)

    # -- the end of the log ------------------------------------------------------------------------

    def settle(
        self,
        now_s: float,
        running: Mapping[str, bool],
        *,
        is_live: bool,
        is_over: bool,
        ahead: Collection[str] = (),
    ) -> None:
        """Judges the nodes whose records break off. Call it again whenever the facts change.

        Args:
            now_s: the present, on the run's clock.
            running: whether a node's process runs, where that is known.
            is_live: whether records may still come.
            is_over: whether the nodes have ended the run.
            ahead: the nodes that are known to have gone on after their last records.
        """
        self.unsettle()
        self._running = {node for node in running if running[node]}
        lost = self.gone.difference(ahead)
        for node, one in self._nodes.items():
            if one.own in ENDED:
                continue
            if node not in self.logged:
                if not is_live or is_over or now_s > one.valid_s:
                    self._settled[node] = min(one.valid_s, self.now_s), "unknown"
            elif running.get(node):
                continue
            elif one.heard and not (is_live or node in running):
                self._settled[node] = self.now_s, one.heard
                self.outrun.add(node)
            elif node in running:
                self._settled[node] = _death_s(one), "dead"
            elif is_over and not one.faults:
                self._settled[node] = one.seen_s, "unknown"
                self.outrun |= {node} - lost
            elif not (is_live or one.faults):
                self._settled[node] = self.now_s, "unknown"

    def settle_stuck(self, nodes: Iterable[str]) -> None:
        """Notes, after `settle`, that these nodes run but make no progress."""
        self._settled |= dict.fromkeys(nodes, (self.now_s, "degraded"))

    def unsettle(self) -> None:
        """Forgets what `settle` has found, before further records come."""
        self._settled, self._running, self.outrun = {}, set(), set()


def _death_s(node: _Presence) -> float:
    """Returns when a node has died at the earliest, or when a peer has noticed it."""
    return node.seen_s if node.missed_s == math.inf else node.missed_s


def _rewrite(changes: list[Change], from_s: float, state: NodeState) -> None:
    """Makes `state` hold from `from_s` on."""
    del changes[bisect_right(changes, from_s, key=_time) :]
    if not changes or changes[-1][1] != state:
        changes.append((from_s, state))
