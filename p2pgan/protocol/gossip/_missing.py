"""Spreads the news of which nodes are missing from the result, and why.

Only its neighbors see that a node never came, has left, or is out of line. They say so when their
training ends, and the others pass it on, so that all nodes report the same of one generator. No
report counts against a node that has a share in the last mean.
"""

from collections.abc import Collection, Iterable
from typing import Final, get_args

from p2pgan.protocol.messages import MAX_MISSING, Missing
from p2pgan.record._result import missing_from
from p2pgan.record.absences import Absences
from p2pgan.record.schema import MissingReason

_REASONS: Final[tuple[MissingReason, ...]] = get_args(MissingReason)
"""The mildest comes first. It holds if reports differ, since any one link may have failed."""


class MissingNodes:
    """What one node knows of the missing nodes, by itself and from others."""

    def __init__(self, neighbors: Iterable[str]) -> None:
        self.absences = Absences(neighbors)
        """Takes the node's records since its start."""
        self.in_mean: Collection[str] = ()
        """The nodes that have a share in the last mean, if those are known."""
        self._reasons: dict[str, MissingReason] = {}
        self._final: Missing | None = None

    def look(self, met: Collection[str], left_out: Iterable[str]) -> bool:
        """Adds what the node has seen, given whom it has ever `met`. Returns if that is news."""
        codes = {(node, one.code) for one in self.absences.problems() for node in one.nodes}
        codes -= {(node, "absent") for node in met}
        seen = {node: reason for reason in _REASONS for node, code in codes if code == reason}
        for node in left_out:
            seen[node] = "left_out"
        return self.hear(seen.items())

    def hear(self, reports: Iterable[tuple[str, MissingReason]]) -> bool:
        """Adds some reports, and returns whether they change the list."""
        before = self.listed()
        for node, reason in reports:
            self._reasons[node] = min(reason, self._reasons.get(node, reason), key=_REASONS.index)
        return self.listed() != before

    def settle(self, missing: Missing) -> None:
        """Takes the list of a finished result, which no later meeting changes."""
        self._final = missing

    def listed(self, holders: Collection[str] = ()) -> Missing:
        """Returns the gravest cases. Of the result's `holders`, only one left out is missing."""
        if self._final is not None:
            return self._final
        missing = missing_from(self.in_mean, self._reasons, holders)
        cases = sorted(missing.items(), key=lambda case: (-_REASONS.index(case[1]), case[0]))
        return tuple(cases[:MAX_MISSING])

    def __bool__(self) -> bool:
        return bool(self._reasons or self._final)
