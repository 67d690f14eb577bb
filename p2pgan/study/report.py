"""Builds the report of a study's state, for `p2pgan study status` and for exports."""

from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Any

import msgspec

from p2pgan.run import _guarantee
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
    members, vote, digest = replica.members, replica.status.vote, None
    confirmed, contributed, guarantees = vote.confirmed, replica.iterations(), replica.guarantees()
    if confirmed:
        digest, contributed, guarantees = _opened(replica.results[confirmed])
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
    forced_by = replica.decisions.forced_by if confirmed else ()
    own = {
        "site": replica.name,
        "state": state,
        "digest": digest,
        "iterations": iterations,
        "results": vote.epoch[0] + bool(confirmed),
        "voters": replica.electorate(),
        "is_forced": bool(forced_by),
        "forced_by": [members.name_of(key) or "?" for key in forced_by],
        "dissenters": replica.dissenters,
        "removals": {site: status.removals for site, status in replica.statuses.items()},
        "has_keyed_slots": members.protocol > 1,
    }
    if members.protocol > 1:
        is_private = members.terms.guarantee is not None
        weakest = _guarantee.of_study(guarantees, is_private=is_private)
        own["guarantee"] = msgspec.to_builtins(weakest if guarantees else members.terms.guarantee)
    return listed_report(members, own, rows)


@lru_cache(maxsize=1)
def _opened(data: bytes) -> tuple[str, dict[str, int], list[_guarantee.Guarantee | None]]:
    result = decoded(data, Result, "result")
    return digest_of(result.generator), result.iterations, result.guarantees


def listed_report(
    members: Members, own: Mapping[str, Any], rows: Mapping[str, Mapping[str, Any]]
) -> dict[str, Any]:
    """Returns a study's status report, with one row for each site that was ever admitted.

    `own` holds the top-level fields about this site. `rows` holds what is known of each site's
    progress; missing values get defaults.
    """
    blank = {"is_online": False, "iterations": 0, "share": 0.0, "fid": None, "confirmed": False}
    applied = {site: one for site, one in own.get("removals", {}).items() if site != own["site"]}
    return {
        **own,
        "unaware": [
            site
            for site in members.current
            if members._removals and applied.get(site, members._removals) != members._removals
        ],
        "fingerprint": members.fingerprint,
        "late_orders": members._late_orders,
        "sites": members.terms.sites,
        "list_number": members.number,
        "members": [
            {"name": site, **blank, **rows.get(site, {})}
            | {"is_steward": one.is_steward, "is_removed": site in members.removed}
            for site, one in members.admitted.items()
        ],
    }
