"""Selects the records that are worth showing during a run, and tells each change once."""

import time
from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from p2pgan.record import schema
from p2pgan.record.presence import ENDED, Presence
from p2pgan.record.schema import Record
from p2pgan.text.wording import count_text
from p2pgan.views.site_names import Names, renamed
from p2pgan.views.terminal.sentences import (
    LOSSES,
    OUTAGES,
    StatusChange,
    Weight,
    line_in_words,
    node_name,
    text_of,
    weigh,
    weight_of,
    words,
)
from p2pgan.views.terminal.tail import fields_of

PROGRESS_S: Final = 5.0
"""The minimum interval between progress lines of one kind and node."""

LINES_PER_S: Final = 20
"""The rate limit of a merged view. More lines are unreadable and would slow the supervisor."""

LINES_AT_ONCE: Final = 60
"""The burst allowance, as when twenty nodes start."""

ABOUT_PEERS: Final = frozenset(
    {"peer_joined", "peer_suspected", "peer_recovered", "peer_lost", "peer_degraded"}
)
"""Record kinds that every neighbor of a node writes about it."""

ABOUT_ITSELF: Final = frozenset(
    {"node_started", "node_stopped", "node_degraded", "state_changed", "fault_injected"}
)

_CUT_OFF: Final = "got cut off, but kept running"


class Narrator:
    """Reports each change in a node's status once, however many neighbors log it.

    A neighbor cannot tell a dead peer from a broken link. So a node is reported as dead only if
    `Presence` knows that.
    """

    def __init__(self) -> None:
        self._presence = Presence()
        self._told: dict[str, set[str]] = {}
        """The reports shown about each node since it was last healthy."""
        self._explained: set[str] = set()
        """Nodes whose silence has already been explained."""
        self._writes_on: set[str] = set()
        """Doubted nodes that have written since."""
        self._met: set[str] = set()
        self._overlay = ""

    def explain(self, node: str) -> None:
        """Suppresses peers' reports about `node` until it restarts.

        Call it when the user has already been told why the node is silent.
        """
        self._explained.add(node)

    def is_doubted(self, node: str) -> bool:
        return node in self._presence.doubts

    def retell(self, record: Record) -> Record | None:
        """Returns the record, its restatement as a `StatusChange`, or `None` if it is redundant."""
        if self.is_doubted(record.node) and record.kind != "fault_injected":
            self._writes_on.add(record.node)
            self._presence.has_written(record.node)
        if record.kind in ABOUT_PEERS:
            return self._of_peer(record, fields_of(record)["peer"])
        if record.kind in ABOUT_ITSELF and record.node:
            return self._of_itself(record)
        if record.kind == "overlay_changed":  # every member logs it
            before, self._overlay = self._overlay, text_of(record)
            return None if before == self._overlay else record
        return record

    def _of_itself(self, record: Record) -> Record | None:
        node, presence = record.node, self._presence
        before = presence.state(node) if node in presence.ends else None
        has_stopped = before in ("stopped", "finished")
        presence.add(node, record.body, 0.0)
        predicate = text_of(record)
        match record.body:
            case schema.NodeStarted():
                is_told = node in self._explained
                if before is not None:
                    again = "restarted" if is_told or has_stopped else "died and restarted"
                    predicate = predicate.replace("started", again)
                self._forget(node)
                self._explained.discard(node)
            case schema.NodeStopped() if before == "dead":
                return None
            case schema.NodeStopped():
                self.explain(node)
            case schema.FaultInjected() if has_stopped:
                return None
            case schema.FaultInjected(fault="crash", detail="ends"):
                return None  # its start follows
            case schema.FaultInjected(fault="absence" | "freeze", detail="ends"):
                self._explained.discard(node)
            case schema.FaultInjected(fault="crash" | "absence" | "freeze"):
                self.explain(node)
            case schema.FaultInjected() if record.body.fault not in (*OUTAGES, "speed"):
                return record
        return _turn(record, node, predicate, weigh(record))

    def _of_peer(self, record: Record, peer: str) -> Record | None:
        presence, before = self._presence, self._presence.state(peer)
        presence.add(record.node, record.body, 0.0)
        status = presence.state(peer)
        if peer in self._explained:
            return None
        if status in ("suspect", "dead"):
            return self._doubted(record, peer)
        if self._forget(peer) and status not in ENDED:
            return _turn(record, peer, "answered again", "news")
        is_new = record.kind == "peer_joined" and peer not in self._met
        self._met.add(peer)
        if peer not in presence.ends and (is_new or status != before):
            return _turn(record, peer, _predicate(record, peer), weigh(record))
        return None

    def _doubted(self, record: Record, peer: str) -> Record | None:
        """Handles a record in which a node suspects or loses `peer`, and returns what to show.

        The result is a status change for the first suspicion and for the final timeout, and `None`
        for repetitions.
        """
        reason = record.body.reason if isinstance(record.body, schema.PeerLost) else ""
        reported = self._told.setdefault(peer, set())
        if reason == "disconnected" and _CUT_OFF not in reported:
            self._writes_on.discard(peer)  # an old doubt must not hide a death
        if reason == "silent":
            predicate = self._verdict(peer)
        elif not reported and (reason == "disconnected" or record.kind == "peer_suspected"):
            predicate = LOSSES.get(reason, "stopped answering")
        else:
            return None
        if predicate in reported:
            return None
        reported.add(predicate)
        return _turn(record, peer, predicate, weigh(record))

    def _verdict(self, node: str) -> str:
        if node not in self._presence.ends:
            return "died or got cut off"
        if node not in self._writes_on:
            return "fell silent: dead, frozen or very slow"
        return _CUT_OFF

    def _forget(self, node: str) -> set[str]:
        self._writes_on.discard(node)
        return self._told.pop(node, set())


def _predicate(record: Record, peer: str) -> str:
    return text_of(record).removeprefix(f"{node_name(peer)} ")


def _turn(record: Record, about: str, predicate: str, weight: Weight) -> StatusChange:
    fields = {name: getattr(record, name) for name in Record.__struct_fields__}
    return StatusChange(**fields, about=about, predicate=predicate, weight=weight)


class Teller:
    """Selects the log records to print during a run: notable events, and occasional progress."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock, self._begun_s = clock, clock()
        self._told_s: dict[tuple[str, str], float] = {}
        self._is_ending = False

    def tell(self, node: str, kind: str, fields: Mapping[str, Any]) -> str | None:
        """Returns a record's line, with warnings marked, or `None` if it is not shown."""
        self._is_ending |= kind in ("averaged", "agreed")
        if kind == "overlay_changed" and (self._is_ending or fields["nodes"] == 1):
            return None  # every run ends so, and a neighbor that goes has its own line
        match weight_of(kind, fields):
            case "warning":
                return f"warning: {words(kind, fields)}"
            case "news":
                return words(kind, fields)
            case "progress" if self._is_due(node, kind):
                return words(kind, fields)
            case _:
                return None

    def _is_due(self, node: str, kind: str) -> bool:
        now = self._clock()
        if now - self._told_s.get((node, kind), self._begun_s) < PROGRESS_S:
            return False
        self._told_s[node, kind] = now
        return True


class MergedView:
    """Prints the log records of all nodes as one rate-limited stream, by calling `say` per line."""

    def __init__(
        self,
        say: Callable[[str], None],
        *,
        warnings_only: bool = False,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._say, self._warnings_only, self._clock = say, warnings_only, clock
        self._teller = Teller(clock)
        self._repeats = Repeats(self._print, clock)
        self.narrator = Narrator()
        self.names: Names = {}
        """What the lines call each node, if not by its id."""
        self._free, self._filled_s = float(LINES_AT_ONCE), clock()
        self._left_out = 0

    def show(self, records: Sequence[Record]) -> None:
        """Shows new records in the given order."""
        self._fill()
        for record in filter(None, map(self.narrator.retell, records)):
            if self._warnings_only and weigh(record) != "warning":
                continue
            is_turn = isinstance(record, StatusChange)
            if not (is_turn or self._teller.tell(record.node, record.kind, fields_of(record))):
                continue
            line = line_in_words(renamed(record, self.names))
            if record.kind in ABOUT_PEERS:  # the narrator has chosen among these
                self._print(line)
            else:
                owner = "" if record.kind == "overlay_changed" else record.node
                self._repeats.record(owner, record.kind, fields_of(record), line)
        self._repeats.tell_lasting()

    def _print(self, line: str) -> None:
        if self._free < 1:
            self._left_out += 1
        else:
            self._free -= 1
            self._say(line)

    def _fill(self) -> None:
        """Refills the rate limiter's token bucket, and prints how many lines it has suppressed."""
        now = self._clock()
        self._free = min(LINES_AT_ONCE, self._free + (now - self._filled_s) * LINES_PER_S)
        self._filled_s = now
        if self._left_out and self._free >= 1:
            self._free -= 1
            self._say(f"({count_text(self._left_out, 'line')} more: `p2pgan logs tail` shows all)")
            self._left_out = 0


# --------------------------------------------------------------------------------------------------
# Keeps a live view from repeating a condition that comes and goes.
#
# A trouble and its end are told the first time. When it returns, it is told only if it lasts, so
# the latest line about a subject is never wrong for long.

LASTING_S: Final = 30.0
"""How long a known trouble must last to be told again. The time doubles whenever it is."""


@dataclass
class _Subject:
    """What has been told about one thing that can be in trouble, such as a link."""

    known: set[str] = field(default_factory=set)
    told: str = ""
    """The trouble that the reader believes to hold, if any."""
    held: tuple[str, str] | None = None
    """A trouble that holds but has not been told, with its line."""
    held_s: float = 0.0
    is_quiet: bool = False
    """Whether the latest trouble went untold, so that its end is no news."""
    lasting_s: float = LASTING_S


class Repeats:
    """Passes lines on to `say`, except for those that repeat a condition."""

    def __init__(self, say: Callable[[str], None], clock: Callable[[], float]) -> None:
        self._say, self._clock = say, clock
        self._subjects: defaultdict[Hashable, _Subject] = defaultdict(_Subject)

    def record(self, node: str, kind: str, fields: Mapping[str, Any], line: str) -> None:
        """Takes the line that describes a record of `node`."""
        topic, trouble = _condition(kind, fields)
        key = node, topic, fields.get("peer")
        if not topic or fields.get("reason") == "left":
            self._subjects.pop(key, None)
            self._say(line)
        elif trouble:
            self.begin(key, trouble, line)
        else:
            self.end(key, line)

    def begin(self, key: Hashable, trouble: str, line: str) -> None:
        """Notes that the subject `key` has a `trouble` now, which `line` describes."""
        subject = self._subjects[key]
        if trouble not in subject.known:
            self._tell(subject, trouble, line)
        elif trouble == subject.told:
            subject.held = None
        else:
            if subject.held is None:
                subject.held_s = self._clock()
            subject.held, subject.is_quiet = (trouble, line), not subject.told

    def end(self, key: Hashable, line: str = "") -> None:
        """Notes that a subject is well, and says any `line` unless its trouble went untold."""
        subject = self._subjects[key]
        subject.told, subject.held = "", None
        if line and not subject.is_quiet:
            self._say(line)

    def tell_lasting(self) -> None:
        """Tells the known troubles that have returned and stayed. Call it every few seconds."""
        for subject in self._subjects.values():
            if subject.held and self._clock() - subject.held_s >= subject.lasting_s:
                subject.lasting_s *= 2
                self._tell(subject, *subject.held)

    def _tell(self, subject: _Subject, trouble: str, line: str) -> None:
        subject.known.add(trouble)
        subject.told, subject.held, subject.is_quiet = trouble, None, False
        self._say(line)


def _condition(kind: str, fields: Mapping[str, Any]) -> tuple[str, str]:
    """Returns the topic of a record that describes a condition, and its trouble if it has one."""
    match kind:
        case "node_degraded" | "peer_degraded":
            return "training", "stuck" if fields["is_degraded"] else ""
        case "peer_suspected" | "peer_lost":
            return "presence", fields.get("reason") or kind
        case "peer_joined" | "peer_recovered":
            return "presence", ""
        case "link_changed":
            ways = f"{fields['outward']} {fields['inward']}"
            return kind, "" if ways == "direct direct" else ways
        case "overlay_changed":
            return kind, f"{fields['nodes']} {fields['edges']}"
        case "checkpoint_failed" | "records_dropped" | "update_clipped":
            return kind, kind
        case "sites_compared":
            return kind, str(fields["disagreements"] or "")
        case "checkpoint_saved":
            return "checkpoint_failed", ""
    return "", ""
