"""Works out what the `summary.json` and `run.toml` of an earlier version do not say."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec.structs import replace

from p2pgan.config.sites import listed_names, names_by_node
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStopped, Problem, RunOutcome
from p2pgan.stored.logs import current_problems


class _Final(msgspec.Struct):
    apart: list[str] = []


class _OldSummary(msgspec.Struct):
    """The entries that decided the exit status up to 0.5.0, which stored no outcome."""

    dataset: str = ""
    nodes: int = 1
    iterations: int = 0
    minutes: float | None = None
    interrupted: bool = False
    unusable: dict[str, str] = {}
    failed: dict[str, str] = {}
    final: _Final | None = None


def tells_outcome(summary: Mapping[str, Any]) -> bool:
    """Returns whether the log can add nothing to a summary's outcome.

    In lockstep all nodes ended alike, and the sites of a study could come and go without harm.
    """
    is_study = summary.get("overlay") == "study"
    return "outcome" in summary or is_study or "node_iterations" not in summary


def outcome_in(summary: Mapping[str, Any]) -> RunOutcome:
    """Returns the outcome that a `summary.json` holds, or that its other entries imply.

    Raises:
        msgspec.ValidationError: if an entry has the wrong type.
    """
    if "outcome" in summary:
        outcome = msgspec.convert(summary["outcome"], RunOutcome)
        return replace(outcome, problems=current_problems(outcome.problems))
    stored = msgspec.convert(summary, _OldSummary)
    facts = Facts({"dataset": stored.dataset, "minutes": stored.minutes})
    reason = "interrupted" if stored.interrupted else "finished"
    for node in range(stored.nodes):
        facts.tell(str(node), NodeStopped(reason=reason, iterations=stored.iterations, rounds=0))
    add_summary(facts, summary)
    return assess(facts)


def add_summary(facts: Facts, summary: Mapping[str, Any]) -> None:
    """Adds what a summary without an outcome says about the end of its run.

    Raises:
        msgspec.ValidationError: if an entry has the wrong type.
    """
    stored = msgspec.convert(summary, _OldSummary)
    facts.is_interrupted = stored.interrupted
    codes = dict.fromkeys(stored.final.apart if stored.final else (), "apart")
    codes |= dict.fromkeys(stored.failed, "process_failed") | stored.unusable
    facts.problems += (Problem(code=code, nodes=[node]) for node, code in codes.items())


def unlogged_warnings(summary: Mapping[str, Any], iterations: int) -> list[str]:
    """Returns the warnings of a summary without an outcome, unless the run has trained on since."""
    is_valid = summary.get("iterations") == iterations and "outcome" not in summary
    lines = summary.get("warnings") if is_valid else None
    return [*map(str, lines)] if isinstance(lines, list) else []


def unlisted_sites(directory: RunDirectory, dataset: str) -> Mapping[str, str]:
    """Returns the sites' names by node, for a `run.toml` that has only their paths."""
    if not listed_names(dataset):
        return {}
    from p2pgan.overlay.files import read

    return names_by_node(dataset, read(directory.overlay_json).nodes)
