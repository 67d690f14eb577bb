"""The one rule for whether a generator is the group's result, and whom it lacks.

The daemons' vote, the last mean in lockstep and the assessment of a log all ask `decide`.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from p2pgan.record.schema import MissingReason


class Decision(NamedTuple):
    is_result: bool
    """Whether the holders have the group's result. No two generators can be that."""
    missing: dict[str, MissingReason]
    """The nodes that the generator lacks, each with the reason."""


def is_majority(count: int, members: int) -> bool:
    return 2 * count > members


def decide(
    *,
    votes: int = 0,
    members: int = 0,
    reports: Mapping[str, MissingReason] | None = None,
    in_mean: Collection[str] = (),
    holders: Collection[str] = (),
) -> Decision:
    """Judges a generator that has so many `votes` of the run's `members`, broken ones included.

    Args:
        reports: the nodes that any neighbor has missed or left out.
        in_mean: the nodes with a share in the generator, against which no report counts.
        holders: the nodes that are known to hold it. They are missing only if they were left out.
    """
    missing = {
        node: reason
        for node, reason in (reports or {}).items()
        if node not in in_mean and (reason == "left_out" or node not in holders)
    }
    return Decision(is_majority(votes, members), missing)
