"""The health of a node and its links, as snapshots that other threads may read.

The loop publishes a `Health` about once a second. Totals are counted from log records, so they
never decrease when peers leave.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

from p2pgan.daemon.reach import Gap
from p2pgan.protocol.instructions import Record
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.statistics import PeerMachineStatistics, reason_of

LOOP_SILENCE_S: Final = 10.0
"""Ten times the loop's longest wait; a loop that is silent for longer is stuck."""

STARTING: Final = frozenset(phase.value for phase in (Phase.IDLE, Phase.GATHERING))
ENDING: Final = frozenset(phase.value for phase in (Phase.SAVING, Phase.LEAVING, Phase.CLOSED))
"""Phases before and after a node takes part."""

Standing = Literal["starting", "taking part", "ending"]


def standing(phase: str) -> Standing:
    """Reduces a phase to the three states that monitors know."""
    if phase in STARTING:
        return "starting"
    return "ending" if phase in ENDING else "taking part"


@dataclass(frozen=True, slots=True, kw_only=True)
class Entrance:
    """The state of a node's authentication."""

    is_encrypted: bool = False
    """Whether all connections are encrypted, and callers known by their keys."""
    turned_away: int = 0
    """Callers rejected for an unknown key."""


OPEN: Final = Entrance()
"""The entrance of a node without keys."""

VECTOR: Final = "vector_"
"""Prefix of the kinds of all vector records."""


@dataclass(frozen=True, kw_only=True)
class Health:
    """A node at one moment; times are of the loop's clock."""

    at_s: float
    uptime_s: float
    statistics: PeerMachineStatistics
    records: Mapping[str, int]
    """Number of records so far, by kind."""
    vector_bytes: Mapping[str, int]
    """Bytes of vectors so far, by kind of record."""
    dropped: Mapping[str, int]
    """Vectors dropped so far, by a closed set of reasons."""
    saved_s: float | None
    """Time of the latest checkpoint."""
    entrance: Entrance = OPEN
    gaps: tuple[Gap, ...] = ()
    """Links that lack a direction."""

    def problem(self, now: float) -> str:
        """Why the node is unhealthy; empty if it is healthy."""
        silent_s = now - self.at_s
        if silent_s > LOOP_SILENCE_S:
            return f"the loop has not turned for {silent_s:.0f} s"
        return "the training hangs" if self.statistics.is_degraded else ""

    @property
    def standing(self) -> Standing:
        """Whether it takes part in the run."""
        return standing(self.statistics.phase)


Watcher = Callable[[Health], None]
"""Receives each snapshot in the loop's thread, so it must be quick and must not raise."""


@dataclass(slots=True)
class Observed:
    """Running totals of a node's records, owned by the loop."""

    records: Counter[str] = field(default_factory=Counter)
    vector_bytes: Counter[str] = field(default_factory=Counter)
    dropped: Counter[str] = field(default_factory=Counter)
    saved_s: float | None = None

    def note(self, record: Record, now: float) -> None:
        self.records[record.kind] += 1
        if record.kind.startswith(VECTOR):
            self.vector_bytes[record.kind] += record.fields.get("bytes") or 0
            if record.kind == "vector_dropped":
                self.dropped[reason_of(record.fields["reason"])] += 1
        elif record.kind == "checkpoint_saved":
            self.saved_s = now

    def health(
        self,
        statistics: PeerMachineStatistics,
        entrance: Entrance = OPEN,
        *,
        now: float,
        begun_s: float,
    ) -> Health:
        """An immutable snapshot."""
        return Health(
            at_s=now,
            uptime_s=now - begun_s,
            statistics=statistics,
            records=dict(self.records),
            vector_bytes=dict(self.vector_bytes),
            dropped=dict(self.dropped),
            saved_s=self.saved_s,
            entrance=entrance,
        )
