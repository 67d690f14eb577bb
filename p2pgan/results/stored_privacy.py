"""Reads what a run's directory says about privacy: its guarantee and an audit's verdict."""

from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from p2pgan import guarantee
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import ConfigError, DataError
from p2pgan.files import is_file
from p2pgan.gan.privacy import epsilon
from p2pgan.guarantee import Guarantee, Unit
from p2pgan.plan.findings import has_verdicts, verdicts_on
from p2pgan.plan.fingerprint import digest_of, fingerprint_of
from p2pgan.record import release
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from p2pgan.stored.privacy import logged_epsilon, unrecorded
from p2pgan.text.notes import unheard
from p2pgan.types import COORDINATOR

VERDICTS: Final = {
    "leak": "Do not release this generator: the checks have found a leak.",
    "inconclusive": "The audit cannot tell whether this generator leaks: its checks were too weak.",
    "no leak found": "The checks have found no leak. That is no proof that there is none.",
}
"""What an audit says, by its outcome, the gravest first."""


def sites_of(run: Run) -> list[str]:
    """Returns the nodes that hold images."""
    return [node for node in run.overlay.nodes if node != COORDINATOR]


def audit_of(run: Run, node: str) -> dict[str, Any] | None:
    """Returns what an export tells of the audits of a node's generator, if it has had one."""
    digest = digest_of(run.checkpoint(node).generator)
    verdicts = verdicts_on(run.file(node))
    own = [one for one in verdicts if one.check == "audit" and digest.startswith(one.generator)]
    leaks = [one for one in release.open_findings(verdicts, digest[:16]) if one in own]
    passes = [one for one in own if one.outcome != "leak"]
    if not (told := leaks or sorted(passes, key=lambda one: len(one.sites))):
        return None
    outcome, is_whole = told[-1].outcome, {*sites_of(run)} <= {*told[-1].sites}
    scope = "all sites" if is_whole else "one site"
    return {"outcome": outcome, "verdict": VERDICTS[outcome], "digest": digest, "scope": scope}


def checks_of(run: Run, node: str) -> dict[str, int] | None:
    """Counts the sites by their verdict on a node's generator; `None` if sites make no checks."""
    if not has_verdicts(run.config):
        return None
    generator = fingerprint_of(run.checkpoint(node).generator)
    known = release.by_site(verdicts_on(run.file(node)), generator)
    outcomes = Counter(one.outcome for one in known.values())
    return {
        "sites": len({*sites_of(run), *known}),
        "passed": len(known) - outcomes["leak"],
        "of_them_with_too_few_test_images": outcomes["inconclusive"],
        "found_a_leak": outcomes["leak"],
    }


def guarantee_here(run: Run) -> Guarantee | None:
    """Returns the weakest guarantee of the nodes in a run's directory; `None` if one has none."""
    directory = run.directory
    folders = [path.parent for path in directory.path.glob("nodes/*/events.jsonl")]
    known = [guarantee.in_directory(directory)]
    for folder in folders:
        if folder.name == COORDINATOR:
            continue
        record = guarantee.stored(folder)
        spent = guarantee.read_ledger(folder / guarantee.LEDGER)
        if (record or spent) and guarantee.has_open_start(folder / "events.jsonl"):
            return None  # a stored run may have turned privacy on at a restart
        if record:
            continue
        if spent:
            known.append(_unrecorded(run, epsilon(spent, run.config.privacy.delta), folder.name))
        elif is_file(directory.checkpoint(folder.name)) and not guarantee.stored(directory.path):
            return None
    is_unrecorded = run.config.privacy.is_on and not any(known)
    if is_unrecorded and (logged := logged_epsilon(run.config, directory)):
        known.append(_unrecorded(run, logged, run.overlay.nodes[0]))
    return guarantee.weakest(one for one in known if one is not None)


def _unrecorded(run: Run, spent: float, node: str) -> Guarantee:
    """Returns the guarantee of a stored run that has spent ε = `spent` at `node` without a record.

    Its unit is larger than an image only if every start grouped the images alike, and if the images
    are here to show that each has an id.
    """
    config = run.config
    unit: Unit = "image"
    if guarantee.unit_of(config.site.together) != "image" and config.dataset not in DATASETS:
        with suppress(DataError, ConfigError):
            unit = guarantee.unit_in(config, training_images(run, node, None, Path(), unheard))
    return unrecorded(config, run.directory, spent, unit)
