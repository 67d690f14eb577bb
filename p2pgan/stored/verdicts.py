"""Reads what runs up to 0.8.0 have stored about leaks, as verdicts.

They kept an audit's verdict beside the checkpoint, and a finding of the last search only in the
run's outcome. Their `joint-` generators have a prior that tells who was among the patients.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from p2pgan.config.toml import RUN_TABLE
from p2pgan.errors import RecordError
from p2pgan.gan.checkpoint import about_of
from p2pgan.overlay import files
from p2pgan.overlay.group_file import history_of
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import RunDirectory, earlier_runs
from p2pgan.record.schema import CheckOutcome, RunOutcome
from p2pgan.text.reading import read_json

HAS_VERDICTS: Final = "has_verdicts"
"""The entry of the table `[run]` that those runs lack."""


class _Audit(msgspec.Struct):
    outcome: CheckOutcome
    digest: str
    scope: str = ""


def has_verdicts(directory: RunDirectory) -> bool:
    is_run = directory.run_toml.is_file()
    return is_run and HAS_VERDICTS in directory.read_run_toml().get(RUN_TABLE, {})


def audits(directory: RunDirectory, checked: Verdict) -> Iterator[Verdict]:
    """Yields a run's audits. `checked` has the sites and the images of the run's folder."""
    for path in sorted(directory.path.glob("nodes/*/audit*.json")):
        with suppress(RecordError):
            audit = read_json(path, _Audit, RecordError)
            if audit and (audit.scope or audit.outcome == "leak"):
                is_narrow = audit.scope == "one site" and audit.outcome != "leak"
                yield Verdict(
                    outcome=audit.outcome,
                    check="audit",
                    generator=audit.digest[:16],
                    sites=(path.parent.name,) if is_narrow else checked.sites,
                    images=() if is_narrow else checked.images,
                    text="an audit has found a leak",
                    is_personal=path.name == "audit.personal.json",
                )


def searches(checkpoints: Iterable[Path], checked: Verdict) -> Iterator[Verdict]:
    """Yields what the search at the end of a run has found in any of its nodes' generators."""
    for path in checkpoints:
        with suppress(msgspec.ValidationError):  # the run has not ended with that checkpoint
            header = about_of(path)
            for problem in msgspec.convert(header and header.outcome, RunOutcome).problems:
                # One without nodes is about the images of the run before.
                own = checked if problem.nodes else Verdict(outcome="leak", check="search")
                if problem.code == "nears_images":
                    yield msgspec.structs.replace(own, text=problem.text)


def exact_priors(directory: RunDirectory) -> Iterator[Verdict]:
    """Yields a finding for each former site whose prior of that time the group still replays."""
    if not (earlier := earlier_runs(directory)) or not directory.overlay_json.is_file():
        return
    for site in history_of(files.read(directory.overlay_json)).kept:
        last = next((run for run in earlier if site in files.read(run.overlay_json).nodes), None)
        if last and not has_verdicts(last):
            text = (
                "it has left before its part of the prior got noise, so that part may tell who its "
                "patients were; remove it in a next edition"
            )
            yield Verdict(outcome="leak", check="attacks", sites=(site,), text=text)
