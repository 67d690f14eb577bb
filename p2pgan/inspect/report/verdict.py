"""The overall state of a run and of each node, as the report words it."""

import math
from datetime import datetime
from typing import Final

import msgspec

from p2pgan.inspect.drawing.overlay_map import State
from p2pgan.inspect.summary import SILENT_AFTER_S as SILENT_AFTER_S
from p2pgan.inspect.summary import NodeSummary, RunSummary
from p2pgan.record.verdict import RunStatus as RunStatus
from p2pgan.record.verdict import Trend
from p2pgan.text.wording import count_text
from p2pgan.types import COORDINATOR

TITLES: Final[dict[RunStatus, str]] = {
    "finished": "Finished",
    "stopped": "Stopped early",
    "running": "Still running",
    "silent": "Ended without a word",
    "empty": "Nothing on record",
}


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The report's opening statement."""

    standing: RunStatus
    title: str
    told: str
    """A sentence or two, with node names unescaped."""


def verdict(summary: RunSummary, last: datetime | None, now: datetime, *, is_over: bool) -> Verdict:
    """The state of a run whose last record is from `last`; `is_over`: it has a summary file."""
    silent_s = (now - last).total_seconds() if last else 0.0
    standing = summary.verdict.standing
    if standing in ("running", "silent"):
        standing = "running" if not is_over and silent_s < SILENT_AFTER_S else "silent"
    return Verdict(standing=standing, title=TITLES[standing], told=_told(standing, summary, last))


class Learning(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the run has learned, by the rule of the dashboard's strip."""

    trend: Trend
    title: str
    told: str
    """The scores behind it; empty without any."""


def learning(summary: RunSummary, real_fid: float | None, standing: RunStatus) -> Learning | None:
    """The summary's verdict, which has the other arguments too; `None` for a run without scores."""
    del real_fid, standing
    said = summary.verdict
    return Learning(trend=said.trend, title=said.title, told=said.detail) if said.fid else None


def diverged_of(summary: RunSummary) -> tuple[int, int]:
    """How many nodes have diverged, and how many have scores."""
    fids = [node.fid for node in summary.counted]
    return sum(fid is None or not math.isfinite(fid) for fid in fids), len(fids)


def state_of(node: NodeSummary, standing: RunStatus, *, has_log: bool) -> State:
    """A node's state in a run of this `standing`; `has_log`: it wrote records itself."""
    if not has_log:
        return "unheard"
    if node.stopped is None:
        # Where nodes are simulated, their coordinator is a matrix and says nothing of itself.
        is_silent = node.node != COORDINATOR or standing == "silent"
        return "up" if standing == "running" else "gone" if is_silent else "ended"
    if node.stopped == "crash":
        return "gone"
    return "ended" if node.stopped == "finished" else "stopped"


def _told(standing: RunStatus, summary: RunSummary, last: datetime | None) -> str:
    nodes = _workers(summary)
    made = f"{count_text(summary.iterations, 'iteration')} in {count_text(summary.rounds, 'round')}"
    silent = [node for node in nodes if node.stopped in (None, "crash")]
    when = f"{last:%Y-%m-%d %H:%M:%S} UTC" if last else ""
    match standing:
        case "empty":
            return "The log is there, but no record is in it yet."
        case "running":
            return f"So far {made}; the last record is from {when}."
        case "silent":
            return f"Its log breaks off at {when}, after {made}."
        case "finished" if not silent:
            return f"{count_text(len(nodes), 'node')} made {made}."
        case "finished":
            gone = f"{len(silent)} of {count_text(len(nodes), 'node')}"
            return f"{made[:1].upper()}{made[1:]}; {gone} did not come to the end."
        case "stopped":
            reasons = sorted({node.stopped for node in nodes if node.stopped} - {"finished"})
            return f"After {made}: {', '.join(reasons)}."


def _workers(summary: RunSummary) -> list[NodeSummary]:
    return [node for node in summary.nodes if node.node != COORDINATOR]
