"""What an ethics board asks of a whole run: the terms, the sites, the dates and the verdicts."""

from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from p2pgan.daemon.network.keys import Keyring, folder_of
from p2pgan.daemon.network.site_lines import key_word
from p2pgan.daemon.start.protection import VERDICT, terms
from p2pgan.data.datasets import OWN
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.files import write_atomic
from p2pgan.overlay.group_file import code_of, is_group, settings_in, settings_text
from p2pgan.plan.findings import findings_in, verdicts_on
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.record import release
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import skimmed
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import sites_of
from p2pgan.stored.results import recorded_keys
from p2pgan.stored.verdicts import has_verdicts
from p2pgan.views.report.page import filled
from p2pgan.views.site_names import shared_names


def group_record(run: Run, node: str) -> dict[str, Any]:
    """Returns the record of a run, with the verdicts on the generator of `node`."""
    generator = fingerprint_of(run.checkpoint(node).generator)
    known = release.by_site(verdicts_on(run.file(node)), generator)
    names, keys = shared_names(run.directory), public_keys(run, node)
    sites = [
        {
            "name": names.get(site, site),
            "key": keys.get(site),
            "outcome": known[site].outcome if site in known else None,
            "verdict": _words(known.get(site), is_private=run.config.privacy.is_on),
            "date": _date(known[site].time_s) if site in known else "",
        }
        for site in dict.fromkeys([*sites_of(run), *known])
    ]
    logs = run.directory.event_files()
    walls = [record.wall.timestamp() for record in skimmed(run.directory)] if logs else []
    record = {
        "site": names.get(node, node),
        "fingerprint": generator,
        "began": _date(min(walls, default=0)) or "an unknown day",
        "ended": _date(max(walls, default=0)) or "an unknown day",
        "edition": "",
        "terms": _terms(run, node) if run.config.dataset == OWN else [],
        "sites": sites,
        "conclusion": _conclusion(sites, has_finding=bool(findings_in(run.file(node)))),
    }
    if is_group(run.overlay):
        settings = settings_text(settings_in(run.overlay, run.overlay.name))
        record |= {"edition": code_of(run.overlay), "settings": settings}
    return record


def write_page(record: dict[str, Any], out: Path) -> None:
    write_atomic(out, filled("group.html", group=record).encode(), RecordError)


def _terms(run: Run, node: str) -> list[str]:
    lines = terms(run.config, [one for one in run.overlay.nodes if one != node])
    unsent = "" if has_verdicts(run.directory) else f"; {VERDICT}"
    return [line.replace(unsent, "") for line in lines]


def _date(time_s: float) -> str:
    return f"{datetime.fromtimestamp(time_s, UTC):%Y-%m-%d at %H:%M} UTC" if time_s else ""


def _words(verdict: Verdict | None, *, is_private: bool) -> str:
    if verdict is None:
        return (
            "none, since the run has differential privacy" if is_private else "none is known here"
        )
    by = "its audit" if verdict.check == "audit" else "its check"
    if verdict.outcome == "leak":
        return "a leak" if verdict.is_told else f"a leak: {verdict}"
    if verdict.outcome == "inconclusive":
        return f"{by} has found no leak, but was too weak to tell"
    return f"{by} has found no leak"


def _conclusion(sites: list[dict[str, Any]], *, has_finding: bool) -> str:
    if has_finding:
        return "Do not release this generator: a leak has been found, and is not cleared."
    outcomes = [site["outcome"] for site in sites]
    if not any(outcomes):
        return "No site is known to have checked this generator."
    passed, weak = outcomes.count("no leak found"), outcomes.count("inconclusive")
    text = f"{passed} of {len(sites)} sites have checked this generator, and found no leak."
    return text + f" At {weak} more, the check was too weak to tell." * bool(weak)


def public_keys(run: Run, node: str) -> dict[str, str]:
    """Returns the nodes' public keys that are known on this machine."""
    if recorded := recorded_keys(run.directory.path):
        return recorded
    keys = {site: key for site, key in run.overlay.public_keys.items() if key}
    with suppress(P2PGanError, OSError):
        if folder := folder_of(run.config.keys, run.directory.keys):
            ring = Keyring(folder, node, keys)
            keys |= {site: key for site in run.overlay.nodes if (key := ring.key_of(site))}
    return {site: key_word(key) for site, key in keys.items()}
