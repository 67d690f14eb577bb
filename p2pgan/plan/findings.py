"""Lets findings follow the weights: into checkpoints, later editions, and runs that start there.

`record/release.py` has the verdicts themselves, and the rule that clears a finding.
"""

import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import OF_SINGLE
from p2pgan.data.datasets import OWN, Dataset, is_public
from p2pgan.errors import CheckpointError, RecordError
from p2pgan.gan.checkpoint import about_of, load, mark
from p2pgan.gan.checkpoint_header import CheckpointHeader
from p2pgan.overlay import files
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.inheritance import StartFile
from p2pgan.plan.splits import stored_splits
from p2pgan.record import release
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import RunDirectory, earlier_runs
from p2pgan.record.schema import SiteChecked
from p2pgan.stored import verdicts as earlier
from p2pgan.system.locks import is_in_use
from p2pgan.types import COORDINATOR

ITERATIONS_MIN: Final = 200
"""A shorter run cannot have learned images by heart, unless it has started from another."""


_TOLD: Final = "has found a leak in it"

_FOUND_BY_SEARCH: Final = Verdict(outcome="leak", check="search")

CHECK_S: Final = 300.0
"""For how long a coordinator waits for its workers' checks."""


def checks_at_the_end(config: RunConfig) -> bool:
    """Returns whether each daemon checks a common last generator, and tells the others its verdict.

    A verdict depends on the images, so it would be outside a private run's guarantee.
    """
    return config.dataset == OWN and has_verdicts(config)


def has_verdicts(config: RunConfig) -> bool:
    """Returns whether a run's generators are checked against its images."""
    return not (is_public(config) or config.privacy.is_on or config.scorer in OF_SINGLE)


def digests_of(data: Dataset) -> tuple[str, ...]:
    """Returns what `Verdict.images` has for a check against these images."""
    return tuple(sorted({split.training for split in data.splits}))


def verdicts_on(checkpoint: Path) -> list[Verdict]:
    """Returns all verdicts that bear on a checkpoint: its run's, and those in the file itself.

    Raises:
        RecordError: if one cannot be read.
    """
    return RunVerdicts(_home_of(checkpoint)).on(checkpoint)


def findings_in(checkpoint: Path) -> list[Verdict]:
    """Returns the findings that stop a checkpoint's generator from leaving."""
    return _open_in(checkpoint, verdicts_on(checkpoint))


class RunVerdicts:
    """What a run's folder holds for all its checkpoints, which is read once.

    Raises:
        RecordError: if a verdict cannot be read.
    """

    def __init__(self, directory: RunDirectory) -> None:
        self._is_run, checked = directory.run_toml.is_file(), of_own_images(directory)
        self._verdicts: list[Verdict] = []
        self._if_unsearched: list[Verdict] = []
        if not self._is_run:
            return
        self._verdicts += [*release.stored(directory), *earlier.audits(directory, checked)]
        self._verdicts += [*_of_last_edition(directory), *earlier.exact_priors(directory)]
        if not earlier.has_verdicts(directory):
            if release.is_private(directory):
                saved = sorted(directory.path.glob("nodes/*/[!.]*.safetensors"))
                self._verdicts += earlier.searches(saved, checked)
        elif checked.images:
            text = "its run was cut off, or still runs, and so has not searched it for copies"
            self._if_unsearched = [msgspec.structs.replace(checked, text=text)]

    def on(self, checkpoint: Path) -> list[Verdict]:
        """Returns the verdicts that bear on one of the run's checkpoints."""
        verdicts = _in_header(about_of(checkpoint), checkpoint) + self._verdicts
        if not self._is_run:
            return [*dict.fromkeys([*verdicts, *earlier.searches([checkpoint], _FOUND_BY_SEARCH)])]
        is_personal = checkpoint.stem == "personal"
        # Fine-tuned networks are as suspect as the last ones, from which they come.
        trained = about_of(checkpoint.with_stem("checkpoint") if is_personal else checkpoint)
        searched = max(release.searched_until(verdicts), ITERATIONS_MIN - 1)
        if trained and trained.iterations > searched:
            verdicts += self._if_unsearched
        return [one for one in dict.fromkeys(verdicts) if is_personal or not one.is_personal]


def _open_in(checkpoint: Path, verdicts: list[Verdict]) -> list[Verdict]:
    if not any(one.outcome == "leak" for one in verdicts):
        return []
    generator = ""
    with suppress(CheckpointError):  # without a generator, no check can have passed the file
        generator = fingerprint_of(load(checkpoint, None).generator)
    return release.open_findings(verdicts, generator)


def _home_of(checkpoint: Path) -> RunDirectory:
    """Returns the run in which a checkpoint lies. A copy elsewhere gets a folder without a run."""
    folder = checkpoint.resolve().parent
    return RunDirectory(folder.parent.parent if folder.parent.name == "nodes" else checkpoint)


def of_own_images(directory: RunDirectory) -> Verdict:
    """Returns a finding of the search without a text, in the images that have trained here."""
    if not directory.run_toml.is_file():
        return _FOUND_BY_SEARCH
    sites = tuple(sorted(path.parent.name for path in directory.path.glob("nodes/*/split.json")))
    if directory.read_run_toml().get("dataset") != OWN and directory.overlay_json.is_file():
        sites = tuple(
            node for node in files.read(directory.overlay_json).nodes if node != COORDINATOR
        )
    images = tuple(sorted({split.training for split in stored_splits(directory)} - {""}))
    return Verdict(outcome="leak", check="search", sites=sites, images=images)


def _in_header(header: CheckpointHeader | None, at: Path) -> list[Verdict]:
    try:
        return msgspec.convert((header and header.findings) or [], list[Verdict])
    except msgspec.ValidationError as error:
        raise RecordError(message=f"cannot read its findings: {error}", at=str(at)) from None


def _of_last_edition(directory: RunDirectory) -> list[Verdict]:
    """Returns what has been found in the last edition's result, also after this one has begun."""
    start = directory.read_run_toml().get("start_fingerprint", "")
    for verdicts in map(release.stored, earlier_runs(directory) if start else ()):
        if any(one.generator == start for one in verdicts):
            return _inherited(release.open_findings(verdicts, start))
    return []


def _inherited(findings: Iterable[Verdict]) -> list[Verdict]:
    fields: dict[str, Any] = {"generator": "", "iterations": 0, "is_personal": False}
    return [msgspec.structs.replace(one, **fields) for one in findings]


def inherit(config: RunConfig, directory: RunDirectory) -> None:
    """Gives a new run the findings in the checkpoint that it starts from.

    Raises:
        RecordError: if they cannot be read or stored.
    """
    start = Path(config.start_from or "").expanduser()
    for finding in _inherited(findings_in(start)) if config.start_from else ():
        release.store(directory, dated(finding))


def start_file(checkpoint: Path, site: str) -> StartFile:
    """Reads a checkpoint that a daemon starts from, with its findings.

    Only the daemon's `site` can clear those that were made in images, so they get its name.
    """
    file, own = StartFile.read(checkpoint), (site,) * bool(site)
    found = (
        msgspec.structs.replace(one, sites=own or one.sites) if one.images else one
        for one in findings_in(checkpoint)
    )
    return replace(file, networks=replace(file.networks, findings=_as_fields(found)))


def keep(directory: RunDirectory, found: Iterable[Verdict]) -> None:
    """Stores the open findings that lie elsewhere with the run, whose pictures follow only that."""
    with suppress(RecordError):  # they stay where they are
        for finding in {*found} - {*release.stored(directory)}:
            if finding.check != "search":
                release.store(directory, finding)


def forget_images(directory: RunDirectory, digests: Collection[str], node: str) -> None:
    """Erases the digests of a withdrawing site's images. An open finding stays, under its name."""
    checkpoints = [
        path for path in directory.path.glob("nodes/*/[!.]*.safetensors") if about_of(path)
    ]
    standing = {one for path in checkpoints for one in findings_in(path) if one.time_s}
    for verdict in (one for one in release.stored(directory) if {*one.images} & {*digests}):
        if verdict in standing:
            told = msgspec.structs.replace(verdict, images=(), sites=(node,), text=_TOLD)
            release.store(directory, told)
        release.file_of(directory, verdict).unlink()
    for path in (path for path in checkpoints if _in_header(about_of(path), path)):
        mark(path, findings=())


def dated(verdict: Verdict) -> Verdict:
    return msgspec.structs.replace(verdict, time_s=verdict.time_s or time.time())


def record(directory: RunDirectory, verdict: Verdict) -> None:
    """Stores a verdict, and brings the checkpoints of the nodes that do not run up to date.

    Raises:
        RecordError: if the verdict cannot be stored.
    """
    release.store(directory, dated(verdict))
    mark_idle(directory)


def mark_idle(directory: RunDirectory) -> None:
    """Writes the findings into the checkpoints of the nodes that do not run."""
    if not is_in_use(directory.path):
        idle = (folder for folder in directory.path.glob("nodes/*/") if not is_in_use(folder))
        mark_checkpoints(directory, idle)


def record_told(directory: RunDirectory, node: str, told: SiteChecked) -> None:
    """Stores another site's verdict on the generator that `node` has saved."""
    generator = fingerprint_of(load(directory.checkpoint(node), None).generator)
    text = _TOLD * (told.outcome == "leak")
    verdict = Verdict(
        outcome=told.outcome, check="attacks", generator=generator, sites=(told.site,), text=text
    )
    release.store(directory, dated(verdict))


def mark_checkpoints(directory: RunDirectory, folders: Iterable[Path]) -> None:
    """Writes each checkpoint's findings into its header, so that a copy of the file has them."""
    of_run = RunVerdicts(directory)
    for path in (path for folder in folders for path in folder.glob("[!.]*.safetensors")):
        with suppress(CheckpointError):  # the run's folder has them in any case
            header = about_of(path)
            known = of_run.on(path) if header else []
            found = [one for one in _open_in(path, known) if one.time_s]
            if {*found} != {*_in_header(header, path)}:
                mark(path, findings=_as_fields(found))


def _as_fields(findings: Iterable[Verdict]) -> tuple[dict[str, Any], ...]:
    return tuple(map(msgspec.to_builtins, findings))
