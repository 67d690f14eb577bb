"""Builds the report of a study's state, for `p2pgan study status` and for exports."""

from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Any

from p2pgan.study.members import Members
from p2pgan.study.replica import Replica, Result, Status
from p2pgan.study.signing import decoded, digest_of


def site_report(
    replica: Replica, iterations: int, state: str, present: Collection[str]
) -> dict[str, Any]:
    """Returns the data that `p2pgan study status` shows for a running site.

    `iterations` is the number that each site should train, `state` says in words what this site is
    doing, and `present` names the sites that are online.
    """
    confirmed, contributed, digest = replica.status.vote.confirmed, replica.iterations(), None
    if confirmed:
        digest, contributed = _opened(replica.results[confirmed])
    rows = {}
    for site in replica.members.admitted:
        status = replica.statuses.get(site, Status())
        rows[site] = {
            "is_online": site in present,
            "iterations": contributed.get(site, 0),
            "share": contributed.get(site, 0) / max(1, sum(contributed.values())),
            "fid": status.score and status.score[1],
            "confirmed": bool(confirmed) and status.vote.confirmed == confirmed,
        }
    own = {"site": replica.name, "state": state, "digest": digest, "iterations": iterations}
    return listed_report(replica.members, own, rows)


@lru_cache(maxsize=1)
def _opened(data: bytes) -> tuple[str, dict[str, int]]:
    result = decoded(data, Result, "result")
    return digest_of(result.generator), result.iterations


def listed_report(
    members: Members, own: Mapping[str, Any], rows: Mapping[str, Mapping[str, Any]]
) -> dict[str, Any]:
    """Returns a study's status report, with one row for each site that was ever admitted.

    `own` holds the top-level fields about this site. `rows` holds what is known of each site's
    progress; missing values get defaults.
    """
    blank = {"is_online": False, "iterations": 0, "share": 0.0, "fid": None, "confirmed": False}
    return {
        **own,
        "fingerprint": members.fingerprint,
        "sites": members.terms.sites,
        "list_number": members.number,
        "members": [
            {"name": site, **blank, **rows.get(site, {})}
            | {"is_steward": one.is_steward, "is_removed": site in members.removed}
            for site, one in members.admitted.items()
        ],
    }
