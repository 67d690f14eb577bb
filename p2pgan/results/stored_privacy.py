"""Reads what a run's directory says about privacy: its guarantee and an audit's verdict."""

from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from p2pgan import guarantee
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import ConfigError, DataError
from p2pgan.files import is_file
from p2pgan.gan.privacy import epsilon
from p2pgan.guarantee import Guarantee, Unit
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from p2pgan.stored.privacy import logged_epsilon, unrecorded
from p2pgan.text.notes import unheard
from p2pgan.types import COORDINATOR


def audit_of(run: Run, node: str, digest: str) -> dict[str, Any] | None:
    """Returns the stored verdict of an audit of the generator with this `digest`, if there is one.

    A leak counts at every node that has this generator. Any other verdict counts only at the
    audited node, and only if it says which sites it covers.
    """
    if leaks := found_leaks(run, node, digest):
        return next(iter(leaks.values()))
    own = _verdict_in(verdict_file(run, node))
    return own if own.get("digest") == digest and "scope" in own else None


def verdict_file(run: Run, node: str) -> Path:
    """Returns where the verdict on a node's generator is stored. Each checkpoint has its own."""
    path = run.file(node)
    return path.with_name("audit.json" if path.stem == "checkpoint" else f"audit.{path.stem}.json")


def found_leaks(run: Run, node: str, digest: str) -> dict[Path, dict[str, Any]]:
    """Returns the verdicts of a leak in the generator with this `digest`, by their files."""
    paths = [verdict_file(run, node), *sorted(run.directory.path.glob("nodes/*/audit*.json"))]
    verdicts = {path: _verdict_in(path) for path in paths}
    leak = {"outcome": "leak", "digest": digest}
    return {path: one for path, one in verdicts.items() if leak.items() <= one.items()}


def _verdict_in(path: Path) -> dict[str, Any]:
    with suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(path.read_bytes(), type=dict[str, Any])
    return {}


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
