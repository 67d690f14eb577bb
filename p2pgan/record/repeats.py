"""Keeps a live view from repeating a condition that comes and goes.

A trouble and its end are told the first time. When it returns, it is told only if it lasts, so the
latest line about a subject is never wrong for long.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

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
