"""Decides which of the runs in a directory has the result to sample from, or to go on with."""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from p2pgan.errors import P2PGanError
from p2pgan.gan.checkpoint import about_of
from p2pgan.record.rundir import RunDirectory, earlier_runs
from p2pgan.record.schema import RunOutcome
from p2pgan.text.escaping import printable
from p2pgan.views.summary import outcome_of


def stored_outcome(directory: RunDirectory, node: str) -> RunOutcome | None:
    """Returns the outcome that a node has stored with its last checkpoint, or else the run's."""
    with suppress(P2PGanError, msgspec.ValidationError):
        header = about_of(directory.checkpoint(node))
        if header and header.outcome:
            return msgspec.convert(header.outcome, RunOutcome)
        return outcome_of(directory)
    return None


def is_result(outcome: RunOutcome | None) -> bool:
    """Returns whether a run has ended with the group's generator, even if it lacks some sites."""
    if outcome is None or outcome.state not in ("finished", "incomplete"):
        return False
    return outcome.state == "finished" or not {"alone", "apart"} & {
        p.code for p in outcome.problems
    }


def to_sample(path: Path, checkpoint: str, say: Callable[[str], None]) -> Path:
    """Returns `path`, or its last finished result if the training after that has none to offer."""
    directory = RunDirectory(path)
    finished = (one for one in earlier_runs(directory) if any(map(is_result, _outcomes(one))))
    if checkpoint != "last" or (last := next(finished, None)) is None:
        return path
    outcomes = _outcomes(directory) if directory.run_toml.is_file() else []
    if any(map(is_result, outcomes)):
        return path
    if any(one is None or one.state == "interrupted" for one in outcomes):
        taken, choice = path, "its latest networks; the last finished result is"
    else:
        taken, choice = last.path, "the last finished result,"
    note = f"the latest training has no result, so a command like `sample` takes {choice} {last}"
    say(printable(f"note: {note}"))
    return taken


def _outcomes(directory: RunDirectory) -> list[RunOutcome | None]:
    nodes = (folder.name for folder in directory.path.glob("nodes/*/"))
    return [stored_outcome(directory, one) for one in nodes if directory.checkpoint(one).is_file()]
