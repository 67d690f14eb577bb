"""What has gone wrong at each node, and the faults that a simulator injects."""

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

import msgspec

from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.history import RunHistory
from p2pgan.record.presence import Span
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, duration_text, names_text
from p2pgan.views.diagnosis.findings import Diagnosis, Finding, nodes_text, warning
from p2pgan.views.terminal.sentences import refusal_text

FAILURES: Final = frozenset({"failed", "refused"})
"""Stop reasons that count as failures."""

SHADED_MAX: Final = 20
"""The most faults that a chart shades. More would cover it."""

_FAULTS: Final = {
    "absence": "{} offline",
    "attack": "{} attacking",
    "crash": "{} down",
    "cut": "the link between {} cut",
    "freeze": "{} frozen",
    "full_disk": "{} without disk space",
    "late": "{} not started yet",
    "partition": "{} cut off from the rest",
    "pause": "{} paused",
}
"""What each fault does to its nodes."""

IncidentKind = Literal["suspected", "recovered", "lost", "refused", "stuck", "failed"]


class NodeTroubles(msgspec.Struct, kw_only=True):
    """What went wrong for one node: crashes, restarts, hangs, failed saves and lost contact."""

    node: str
    deaths: int = 0
    """Times that it was killed or crashed."""
    is_gone: bool = False
    """Whether it died and has not come back."""
    restarts: int = 0
    """Times that it restarted, whether or not it had died."""
    suspected_by: list[str] = []
    """Peers that suspected it of being dead."""
    recovered: int = 0
    """Times that a peer withdrew a suspicion."""
    lost_by: list[str] = []
    """Peers that lost it to a broken connection or a timeout."""
    degraded: int = 0
    """Times that its training hung."""
    unsaved: int = 0
    """Times that it could not save."""


class InjectedFault(msgspec.Struct, kw_only=True):
    """A fault that a simulator has injected, by a scenario or by chance."""

    fault: str
    nodes: list[str]
    """The node, both ends of a cut link, or one side of a partition."""
    from_s: float
    to_s: float | None = None
    """`None` if it has not ended."""
    text: str

    def __str__(self) -> str:
        until = "on" if self.to_s is None else f"to {duration_text(self.to_s)}"
        return f"{self.text} from {duration_text(self.from_s)} {until}"

    def holds(self, at_s: float) -> bool:
        return self.from_s <= at_s and (self.to_s is None or at_s < self.to_s)


def to_shade(outages: list[InjectedFault], diagnosis: Diagnosis, end_s: float) -> list[Span]:
    """Returns the times of the faults that a chart shades: simulated ones, or else cuts."""
    spans = [(one.from_s, one.to_s or end_s) for one in outages if one.fault != "attack"]
    spans = spans or [span for one in diagnosis.findings for span in one.spans]
    return spans if len(spans) <= SHADED_MAX else []


class Incident(NamedTuple):
    """A moment at which something has happened to a node."""

    kind: IncidentKind
    node: str
    at_s: float


class Troubles:
    """Collects incidents and outages. Give it each record before `history` gets that."""

    def __init__(self, history: RunHistory) -> None:
        self._history = history
        self.incidents: list[Incident] = []
        self.outages: list[InjectedFault] = []
        self._lasting: dict[tuple[str, ...], InjectedFault] = {}
        """The outages that have not ended, by their fault and nodes."""
        self._nodes: dict[str, NodeTroubles] = {}
        self._refused: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The nodes that still refuse a peer, by peer and reason."""
        self._anew: set[str] = set()
        self._sums: Counter[str] = Counter()
        self._clipped = 0
        self._unwritten: Counter[str] = Counter()
        """Records that each node left out."""

    def add(self, record: schema.Record, at_s: float) -> None:
        """Takes a record that was written `at_s` seconds after the run began."""
        node, body = record.node, record.body
        match body:
            case schema.FaultInjected():
                self._inject(node, body, at_s)
            case schema.NodeStopped() if body.reason in FAILURES:
                self._note("failed", node, at_s)
            case schema.NodeDegraded() if body.is_degraded:
                self._of(node).degraded += 1
                self._note("stuck", node, at_s)
            case schema.PeerSuspected():
                self._of(body.peer).suspected_by.append(node)
                self._note("suspected", body.peer, at_s)
            case schema.PeerRecovered():
                self._of(body.peer).recovered += 1
                self._note("recovered", body.peer, at_s)
            case schema.PeerLost() if body.reason not in ("left", "detached"):
                self._of(body.peer).lost_by.append(node)
                self._note("lost", body.peer, at_s)
            case schema.PeerRefused() if body.reason != "leaving":
                who, whom = (node, body.peer) if body.by == "us" else (body.peer, node)
                self._refused[whom, body.reason].add(who)
                self._note("refused", whom, at_s)
            case schema.PeerJoined():
                for (peer, _), by in self._refused.items():
                    if peer == body.peer:
                        by.discard(node)
            case schema.CheckpointFailed():
                self._of(node).unsaved += 1
                self._note("failed", node, at_s)
            case schema.RunStarted() if body.is_anew:
                self._anew.add(node)
            case schema.SumFailed():
                self._sums[body.reason] += 1
                self._note("failed", node, at_s)
            case schema.UpdateClipped():
                self._clipped += 1
            case schema.RecordsDropped():
                self._unwritten[node] += sum(body.kinds.values())

    def _note(self, kind: IncidentKind, node: str, at_s: float) -> None:
        if not self._history.ends.get(node):  # to miss a node that has stopped is no incident
            self.incidents.append(Incident(kind, node, at_s))

    def _inject(self, node: str, body: schema.FaultInjected, at_s: float) -> None:
        """Ends any such outage of the same nodes, and begins the one that a record announces."""
        nodes = body.nodes or [name for name in (node, body.peer) if name]
        turn, _, how = (body.detail or "").partition(": ")
        if earlier := self._lasting.pop((body.fault, *nodes), None):
            earlier.to_s = at_s
        if turn != "ends" and how != "speed 1":
            who = nodes_text(nodes) if nodes else "some nodes"
            wording = _FAULTS.get(body.fault)
            text = wording.format(who) if wording else f"{who} at {printable(how or body.fault)}"
            self.outages.append(
                InjectedFault(fault=body.fault, nodes=nodes, from_s=at_s, text=text)
            )
            self._lasting[body.fault, *nodes] = self.outages[-1]

    def _of(self, node: str) -> NodeTroubles:
        return self._nodes.setdefault(node, NodeTroubles(node=node))

    def nodes(self) -> list[NodeTroubles]:
        """Returns the nodes with troubles, in natural order."""
        presence = self._history.presence
        gone = {node for node in presence.gone if presence.state(node) == "dead"}
        troubled = {node: NodeTroubles(node=node) for node in (*gone, *+presence.restarts)}
        troubled |= self._nodes
        return [
            msgspec.structs.replace(
                one,
                deaths=presence.deaths[one.node] + (one.node in gone),
                restarts=presence.restarts[one.node],
                is_gone=one.node in gone,
                suspected_by=sorted({*one.suspected_by}, key=natural),
                lost_by=sorted({*one.lost_by}, key=natural),
            )
            for one in sorted(troubled.values(), key=lambda one: natural(one.node))
        ]

    def warnings(self) -> Iterator[Finding]:
        """Yields a finding for each kind of trouble, the worst first."""
        nodes, ends = self.nodes(), self._history.ends
        for lines in self._history.warnings.values():
            yield from (warning("reported", printable(line)) for line in lines)
        if gone := [one.node for one in nodes if one.is_gone]:
            yield warning("died", "died and did not come back", gone)
        if silent := self._history.gone - {*gone}:
            yield warning("silent", "out of reach, and without a record since", silent)
        if back := {one.node: one.deaths for one in nodes if one.deaths and not one.is_gone}:
            times = f", up to {often} times" if (often := max(back.values())) > 1 else ""
            yield warning("restarted", f"died and was started again{times}", back)
        for reason in sorted(FAILURES.intersection(ends.values())):
            yield warning(reason, f"stopped, {reason}", [n for n in ends if ends[n] == reason])
        if self._anew:
            yield warning(
                "anew", "found no checkpoint to resume from, and started over", self._anew
            )
        if degraded := [one.node for one in nodes if one.degraded]:
            yield warning("stuck", "got stuck in training", degraded)
        if unsaved := Counter({one.node: one.unsaved for one in nodes if one.unsaved}):
            times = count_text(unsaved.total(), "time")
            yield warning("unsaved", f"could not save, {times}", unsaved)
        if unwritten := self._unwritten:
            count = count_text(unwritten.total(), "minor record")
            yield warning("slow_disk", f"did not log {count} because of a slow disk", unwritten)
        for why, rounds in self._sums.items():
            count = count_text(rounds, "round")
            yield warning("sum_failed", f"the secure sum failed in {count}: {printable(why)}")
        if self._clipped:
            count = count_text(self._clipped, "update")
            yield warning("clipped", f"{count} clipped to `fl.secure_limit`")
        lasting = {key: by for key, by in self._refused.items() if by}
        for reason in sorted({reason for _, reason in lasting}):
            by = set[str]().union(*(who for (_, why), who in lasting.items() if why == reason))
            peers = names_text(peer for peer, why in lasting if why == reason)
            yield warning("refusal", f"{names_text(by, 3)} refused {peers}: {refusal_text(reason)}")
