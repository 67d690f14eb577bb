"""Incidents by node: deaths, restarts, suspicions, refusals and failed saves."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from p2pgan.files import natural
from p2pgan.inspect.terminal.sentences import refusal_text
from p2pgan.record.history import RunHistory
from p2pgan.record.schema import (
    VECTORS,
    CheckpointFailed,
    Evaluated,
    NodeDegraded,
    NodeStarted,
    PeerJoined,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
    Record,
    RecordsDropped,
    RoundFinished,
    RunStarted,
    Scores,
    SumFailed,
    Traffic,
    UpdateClipped,
    kind_of,
)
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, names_text

FAILURES: Final = frozenset({"failed", "refused"})
"""Stop reasons that count as failures."""


_ORDINARY: Final = VECTORS | {kind_of(body) for body in (RoundFinished, Traffic, Scores, Evaluated)}
"""Frequent kinds of record that never report an incident."""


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


class Troubles:
    """Collects crashes, restarts, refused handshakes and other problems from a log.

    It must be given every record, because it needs to know when each node last logged anything.
    """

    def __init__(self) -> None:
        self.history = RunHistory()
        self.seen, self.crashed = self.history.seen, self.history.crashed
        self._nodes: dict[str, NodeTroubles] = {}
        self._suspected: defaultdict[str, set[str]] = defaultdict(set)
        self._missed: defaultdict[str, set[str]] = defaultdict(set)
        self._refused: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        """The nodes that still refuse a peer, by peer and reason."""
        self._anew: set[str] = set()
        self._sums: Counter[str] = Counter()
        self._clipped = 0
        self._unwritten: Counter[str] = Counter()
        """Records that each node left out."""

    def add(self, record: Record) -> None:
        if record.kind not in _ORDINARY:  # the fast path for most records
            self._add(record)
        self.history.add(record)

    def _add(self, record: Record) -> None:
        node, body = record.node, record.body
        match body:
            case NodeStarted() if node in self.history.ends:
                self._of(node).restarts += 1
                self._of(node).deaths += not self.history.ends[node]
            case NodeDegraded() if body.is_degraded:
                self._of(node).degraded += 1
            case PeerSuspected():
                self._suspected[body.peer].add(node)
            case PeerRecovered():
                self._of(body.peer).recovered += 1
            case PeerLost() if body.reason not in ("left", "detached"):
                self._missed[body.peer].add(node)
            case PeerRefused() if body.reason != "leaving":
                who, whom = (node, body.peer) if body.by == "us" else (body.peer, node)
                self._refused[whom, body.reason].add(who)
            case PeerJoined():
                for (peer, _), by in self._refused.items():
                    if peer == body.peer:
                        by.discard(node)
            case CheckpointFailed():
                self._of(node).unsaved += 1
            case RunStarted() if body.is_anew:
                self._anew.add(node)
            case SumFailed():
                self._sums[body.reason] += 1
            case UpdateClipped():
                self._clipped += 1
            case RecordsDropped():
                self._unwritten[node] += sum(body.kinds.values())

    def saw(self, records: Iterable[Record]) -> None:
        """Updates when each node was last active, from the weight-transfer records in a batch.

        This is a fast substitute for calling `add` with these very frequent records.
        """
        self.seen.update({one.node: one.wall for one in records if one.kind in VECTORS})

    def _of(self, node: str) -> NodeTroubles:
        return self._nodes.setdefault(node, NodeTroubles(node=node))

    @property
    def gone(self) -> set[str]:
        """The ids of the nodes that died without logging a stop, and have not come back."""
        return self.history.gone

    def nodes(self) -> list[NodeTroubles]:
        """Returns the nodes with incidents, in natural order."""
        troubles = dict(self._nodes)
        gone = self.gone
        for node in gone | self._suspected.keys() | self._missed.keys():
            troubles.setdefault(node, NodeTroubles(node=node))
        return [
            msgspec.structs.replace(
                troubles[node],
                deaths=troubles[node].deaths + (node in gone),
                is_gone=node in gone,
                suspected_by=sorted(self._suspected.get(node, ()), key=natural),
                lost_by=sorted(self._missed.get(node, ()), key=natural),
            )
            for node in sorted(troubles, key=natural)
        ]

    def warnings(self) -> Iterator[str]:
        """Yields one line per kind of incident, worst first."""
        nodes = self.nodes()
        yield from dict.fromkeys(
            printable(one) for lines in self.history.warnings.values() for one in lines
        )
        if gone := [one.node for one in nodes if one.is_gone]:
            yield f"died and did not come back: {names_text(gone)}"
        if back := {one.node: one.deaths for one in nodes if one.deaths and not one.is_gone}:
            often = max(back.values())
            times = f", up to {often} times" if often > 1 else ""
            yield f"died and was started again{times}: {names_text(back)}"
        for reason in sorted(FAILURES.intersection(self.history.ends.values())):
            failed = [node for node, why in self.history.ends.items() if why == reason]
            yield f"stopped, {printable(reason)}: {names_text(failed)}"
        if self._anew:
            yield f"found no checkpoint to resume from, and started over: {names_text(self._anew)}"
        if degraded := [one.node for one in nodes if one.degraded]:
            yield f"got stuck in training: {names_text(degraded)}"
        if unsaved := {one.node: one.unsaved for one in nodes if one.unsaved}:
            times = count_text(sum(unsaved.values()), "time")
            yield f"could not save, {times}: {names_text(unsaved)}"
        if self._unwritten:
            left_out = count_text(self._unwritten.total(), "minor record")
            yield f"did not log {left_out} because of a slow disk: {names_text(self._unwritten)}"
        for why, count in self._sums.items():
            yield f"the secure sum failed in {count_text(count, 'round')}: {printable(why)}"
        if self._clipped:
            yield f"{count_text(self._clipped, 'update')} clipped to `fl.secure_limit`"
        yield from self._warnings_of_refusals()

    def _warnings_of_refusals(self) -> Iterator[str]:
        """Yields one warning for each reason for which nodes still refuse a peer's handshake."""
        lasting = {key: by for key, by in self._refused.items() if by}
        for reason in sorted({reason for _, reason in lasting}):
            by = set[str]().union(*(who for (_, why), who in lasting.items() if why == reason))
            peers = names_text(peer for peer, why in lasting if why == reason)
            yield f"{names_text(by, 3)} refused {peers}: {refusal_text(reason)}"
