"""What the log of one site can tell about a study, and what it cannot."""

from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from p2pgan.inspect._named import keeps_newest
from p2pgan.record.rundir import Log, RunDirectory, skimmed
from p2pgan.record.schema import RunStarted, VectorBody, VectorMixed
from p2pgan.text.wording import count_text, natural, printable

NO_MIXING: Final = (
    "a study has no spectral gap and no mixing matrix, because its sites do not average: each "
    "holds all sites' latest contributions, whichever way they reach it"
)


class _Row(msgspec.Struct):
    name: str
    iterations: int = 0
    is_removed: bool = False


class _Status(msgspec.Struct):
    members: list[_Row]


def is_study(log: Log) -> bool:
    """Returns whether `log` is that of a site of a study."""
    if isinstance(log, RunDirectory) and log.study_status.is_file():
        return True
    return _begins_study(log)


def _begins_study(log: Log) -> bool:
    """Returns whether the log's first record names a study, which version 0.2 did not write."""
    first = next(skimmed(log), None)
    return first is not None and isinstance(first.body, RunStarted) and bool(first.body.study)


def is_rotation(config: Mapping[str, Any], body: VectorBody) -> bool:
    """Returns whether a transfer in a study shows that its sites train each other's parts.

    Only then does a site with a `parts-` model send a discriminator. Its settings do not say.
    """
    return "D" in body.nets and keeps_newest(config)


def has_rotated(log: Log, config: Mapping[str, Any]) -> bool:
    """Returns whether `log` is of a study whose sites have trained each other's parts."""
    if not (keeps_newest(config) and is_study(log)):
        return False
    bodies = (record.body for record in skimmed(log))
    return any(isinstance(body, VectorBody) and is_rotation(config, body) for body in bodies)


def as_trained(settings: Mapping[str, Any], *, rotates: bool) -> dict[str, Any]:
    """Returns settings for display, in which a study's rotation stands in for the algorithm."""
    return {**settings, "algorithm": "rotation of parts"} if rotates else dict(settings)


def sites_of(log: Log) -> list[str]:
    """Returns the names of the sites that a study's folder knows; none for any other log."""
    return [row.name for row in _members(log)]


def contributions_of(log: Log) -> dict[str, int]:
    """Returns the iterations of each current site of a study; nothing for any other log."""
    return {row.name: row.iterations for row in _members(log) if not row.is_removed}


def _members(log: Log) -> list[_Row]:
    with suppress(OSError, ValueError):
        if isinstance(log, RunDirectory):
            return msgspec.json.decode(log.study_status.read_bytes(), type=_Status).members
    return []


def scope_note(log: Log) -> str:
    """Returns what a site's log leaves out."""
    if not _begins_study(log):
        return (
            "this study began under version 0.2, which logged no links or transfers, only the "
            "bytes sent to each site"
        )
    return (
        "each site of a study keeps its own log, so transfers between other sites are not shown, "
        "and weights that were sent count as received unless the connection broke"
    )


def sites_text(members: Iterable[Mapping[str, Any]]) -> str:
    """Returns each site's iterations, given the rows of a study's status."""
    parts = [f"`{one.get('name')}` {one.get('iterations')}" for one in members]
    return printable(f"{', '.join(parts)} iterations")


def arrivals_text(log: Log, rounds: range) -> str:
    """Returns whose changes have reached a site in `rounds`, and through which sites."""
    arrivals = Counter[tuple[str, str, str]]()
    for record in skimmed(log):
        body = record.body
        if isinstance(body, VectorMixed) and body.origin and body.round in rounds:
            arrivals[record.node, body.origin, body.peer] += 1
    lines = []
    for node, origin, peer in sorted(arrivals, key=lambda key: [*map(natural, key)]):
        way = "directly" if peer == origin else f"through `{peer}`"
        times = count_text(arrivals[node, origin, peer], "time")
        lines.append(printable(f"changes of `{origin}` reached `{node}` {times} {way}"))
    return "\n".join(lines) or "no changes of other sites on record"
