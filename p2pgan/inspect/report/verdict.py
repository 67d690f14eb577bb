"""Describes the state of a run and of each node for the report."""

import math
from datetime import datetime
from typing import Final

import msgspec

from p2pgan.inspect.drawing.overlay_map import State
from p2pgan.inspect.summary import SILENT_AFTER_S, NodeSummary, RunSummary
from p2pgan.record.verdict import RunStatus
from p2pgan.text.wording import count_text
from p2pgan.types import COORDINATOR

TITLES: Final[dict[RunStatus, str]] = {
    "finished": "Finished",
    "stopped": "Interrupted",
    "running": "Still running",
    "silent": "Ended unexpectedly",
    "empty": "No records",
}


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The statement at the top of the report on whether the run finished, stopped or still runs."""

    standing: RunStatus
    title: str
    told: str
    """A sentence or two, with node names unescaped."""


def verdict(summary: RunSummary, last: datetime | None, now: datetime, *, is_over: bool) -> Verdict:
    """Returns the report's statement on whether the run finished, stopped or still runs.

    `last` is the time of the log's last record. `is_over` says that the run has written
    `summary.json`, and so cannot be running.
    """
    silent_s = (now - last).total_seconds() if last else 0.0
    standing = summary.verdict.standing
    if standing in ("running", "silent"):
        standing = "running" if not is_over and silent_s < SILENT_AFTER_S else "silent"
    if standing == "stopped" and summary.outcome and summary.outcome.state == "finished":
        standing = "finished"  # without the nodes that were stopped
    title = summary.outcome.state.capitalize() if summary.outcome else TITLES[standing]
    return Verdict(standing=standing, title=title, told=_told(standing, summary, last))


def diverged_of(summary: RunSummary) -> tuple[int, int]:
    """Returns how many nodes have diverged, and how many have scores."""
    fids = [node.fid for node in summary.counted]
    return sum(fid is None or not math.isfinite(fid) for fid in fids), len(fids)


def state_of(node: NodeSummary, standing: RunStatus, *, has_log: bool) -> State:
    """Returns whether a node is running, finished, stopped early, dead or without records.

    `standing` is the status of the whole run. `has_log` says that the node wrote records itself.
    """
    if not has_log:
        return "unheard"
    if node.stopped is None:
        # A simulated coordinator is only a mixing matrix, so it writes no stop record.
        is_silent = node.node != COORDINATOR or standing == "silent"
        return "up" if standing == "running" else "gone" if is_silent else "ended"
    if node.stopped == "crash":
        return "gone"
    return "ended" if node.stopped == "finished" else "stopped"


def _told(standing: RunStatus, summary: RunSummary, last: datetime | None) -> str:
    nodes = summary.workers
    progress = count_text(summary.iterations, "iteration")
    if not summary.is_timed:
        progress += f" in {count_text(summary.rounds, 'round')}"
    is_cut = not any(node.stopped == "finished" for node in nodes)  # as at a virtual time limit
    ends = ("finished", "stopped") if is_cut else ("finished",)
    silent = [node for node in nodes if node.stopped not in ends]
    when = f"{last:%Y-%m-%d %H:%M:%S} UTC" if last else ""
    match standing:
        case "empty":
            return "The log has no records yet."
        case "running":
            return f"So far {progress}; the last record is from {when}."
        case "silent":
            return f"Its log breaks off at {when}, after {progress}."
        case "finished" if not silent:
            return f"{count_text(len(nodes), 'node')} completed {progress}."
        case "finished":
            gone = f"{len(silent)} of {count_text(len(nodes), 'node')}"
            return f"{progress[:1].upper()}{progress[1:]}; {gone} did not finish."
        case "stopped":
            reasons = sorted({node.stopped for node in nodes if node.stopped} - {"finished"})
            return f"After {progress}: {', '.join(reasons)}."
