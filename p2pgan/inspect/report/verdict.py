"""The overall state of a run and of each node, as the report words it."""

import math
from datetime import datetime
from typing import Final, Literal

import msgspec

from p2pgan.config.scorers import titles_of
from p2pgan.inspect.drawing.overlay_map import State
from p2pgan.inspect.progress import Trend, in_steps, trend, trend_text
from p2pgan.inspect.summary import NodeSummary, RunSummary
from p2pgan.inspect.text import count_text, figure_text
from p2pgan.types import COORDINATOR

RunStatus = Literal["finished", "stopped", "running", "silent", "empty"]
"""`finished`: all surviving nodes completed; `stopped`: ended early; `silent`: the log breaks off;
`empty`: no records."""

SILENT_AFTER_S: Final = 120.0
"""An unfinished run counts as running while its last record is younger than this."""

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
    standing = _standing(summary, is_live=not is_over and silent_s < SILENT_AFTER_S)
    return Verdict(standing=standing, title=TITLES[standing], told=_told(standing, summary, last))


class Learning(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the run has learned, by the rule of the dashboard's strip."""

    trend: Trend
    title: str
    told: str
    """The scores behind it; empty without any."""


def learning(summary: RunSummary, real_fid: float | None, standing: RunStatus) -> Learning | None:
    """`None` for a run without scores."""
    diverged, scored = diverged_of(summary)
    if not scored:
        return None
    curve = [(point.iterations, point.fid.mean) for point in summary.curves.scores]
    fids = in_steps([point for point in curve if math.isfinite(point[1])])
    tendency = "diverged" if diverged else trend(fids, real_fid)
    title = trend_text(tendency, is_over=standing != "running", has_sound=diverged < scored)
    told = ""
    if fids and not diverged:
        way = " → ".join(map(figure_text, [fids[0], *fids[1:][-1:]]))
        real = f"; real images score {figure_text(real_fid)}" if real_fid else ""
        told = f"{titles_of(summary.scorer)['fid']} {way}{real}"
    return Learning(trend=tendency, title=title, told=told)


def diverged_of(summary: RunSummary) -> tuple[int, int]:
    """How many nodes have diverged, and how many have scores."""
    fids = [node.fid for node in summary.nodes if node.is_scored]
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


def _standing(summary: RunSummary, *, is_live: bool) -> RunStatus:
    if not summary.records:
        return "empty"
    reasons = {node.stopped for node in _workers(summary) if node.rounds or node.stopped}
    if None in reasons or not reasons:
        if is_live:
            return "running"
        return "finished" if "finished" in reasons else "silent"
    return "finished" if reasons <= {"finished", "crash"} else "stopped"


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
