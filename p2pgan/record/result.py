"""The one rule for whether a generator is the group's result, and whom it lacks.

The daemons' vote, the last mean in lockstep and the assessment of a log all ask this module.
"""

from collections.abc import Collection, Mapping

from p2pgan.record.schema import MissingReason


def is_majority(count: int, members: int) -> bool:
    """Returns whether so many votes make a result, among `members` that include broken ones."""
    return 2 * count > members


def missing_from(
    in_mean: Collection[str], reports: Mapping[str, MissingReason], holders: Collection[str] = ()
) -> dict[str, MissingReason]:
    """Returns the nodes that a generator lacks, each with the reason.

    Args:
        in_mean: the nodes with a share in the generator, against which no report counts.
        reports: the nodes that any neighbor has missed or left out.
        holders: the nodes that are known to hold it. They are missing only if they were left out.
    """
    return {
        node: reason
        for node, reason in reports.items()
        if node not in in_mean and (reason == "left_out" or node not in holders)
    }
