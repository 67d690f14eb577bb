"""The status strip: whether a run learns, which nodes are in trouble, and the time left."""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np
import numpy.typing as npt
from starlette.requests import Request
from starlette.responses import Response

from p2pgan.dashboard.answers import Json, number
from p2pgan.dashboard.cards.class_mix import mix_of
from p2pgan.dashboard.state.timeline import figure_in
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.errors import P2PGanError
from p2pgan.inspect.liveness import STATUSES, Status
from p2pgan.inspect.progress import (
    STEPS,
    Trend,
    left_text,
    mean_fid,
    time_left_s,
    trend,
    trend_text,
)
from p2pgan.inspect.report.verdict import TITLES, RunStatus
from p2pgan.inspect.text import duration_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.types import COORDINATOR

Mask = npt.NDArray[np.bool_]

STUCK_ROUNDS: Final = 10
"""A node is stuck after this many of its round times without finishing a round."""

STUCK_S: Final = 60.0
"""In real time it must also be silent this long, since scoring and saving take time."""

SWAP_HINT: Final = "the shards are uneven: try `--algorithm gossip-swap`"
"""For plain gossip that is level far from real images."""


class Ranked(msgspec.Struct, frozen=True):
    """A node with its latest score."""

    id: str
    fid: float


class Glance(msgspec.Struct, frozen=True, kw_only=True):
    """A run's status at one moment; `None` stands for unknown."""

    standing: RunStatus
    title: str
    iterations: int
    total: int
    share: float
    spent_s: float
    """Real seconds, as `left_s`; without the pauses of a run that was resumed."""
    left_s: float | None
    time: str
    """Time spent or left, in words."""
    time_note: str
    trend: Trend
    verdict: str
    fid: float | None
    """Mean of the honest nodes that are neither dead nor diverged."""
    first_fid: float | None
    lowest_fid: float | None
    real_fid: float | None
    best: Ranked | None
    worst: Ranked | None
    """`best` and `worst` are `None` where there is only one generator."""
    is_shared: bool
    """Whether a coordinator has the one generator."""
    nodes: int
    """The node count without the coordinator."""
    troubles: dict[str, list[str]]
    """Nodes that are `dead`, `diverged`, `stuck` or `suspect`."""
    finished: list[str] = []
    """Nodes that completed their training."""
    warnings: list[str]
    """The warnings of the summary, once the run is over, and what to try."""


def glance(run: WatchedRun, at_s: float | None, clock: Callable[[], float] = time.time) -> Glance:
    """The status at `at_s`; `None`: now, by the wall `clock`."""
    look = _Look(run, at_s, clock())
    fids, ranked, is_over = look.fids(), look.ranked(), look.standing != "running"
    tendency = "diverged" if "diverged" in look.troubles else trend(fids, look.real_fid())
    verdict = trend_text(tendency, is_over=is_over, has_sound=bool(ranked) and not look.is_shared)
    if run.timeline.is_stand_in:
        tendency, verdict = "unknown", "No networks trained"
    has_ranks = len(ranked) > 1 and not look.is_shared
    told = look.summary.get("warnings") if is_over else None
    warnings = [str(line) for line in told] if isinstance(told, list) else []
    is_plain = run.timeline.settings.get("algorithm") == "gossip"
    if tendency == "far" and is_plain and mix_of(run.timeline)["is_uneven"]:
        warnings.append(SWAP_HINT)
    time_text, time_note = look.times()
    return Glance(
        standing=look.standing,
        title=TITLES[look.standing],
        iterations=look.iterations,
        total=look.total,
        share=look.share,
        spent_s=look.spent_s,
        left_s=look.left_s,
        time=time_text,
        time_note=time_note,
        trend=tendency,
        verdict=verdict,
        fid=mean_fid(one.fid for one in ranked),
        first_fid=fids[0] if len(fids) > 1 else None,
        lowest_fid=min(fids, default=None),
        real_fid=look.real_fid(),
        best=ranked[0] if has_ranks else None,
        worst=ranked[-1] if has_ranks else None,
        is_shared=look.is_shared,
        nodes=int((look.ids != COORDINATOR).sum()),
        troubles=look.troubles,
        finished=look.finished(),
        warnings=warnings,
    )


class _Look:
    """Derives the status from each node's latest rows in the timeline."""

    def __init__(self, run: WatchedRun, at_s: float | None, now_s: float) -> None:
        self._run, timeline = run, run.timeline
        self._timeline = timeline
        self._at_s = timeline.end_s if at_s is None else min(max(at_s, 0), timeline.end_s)
        self._end = end = timeline.number_at(self._at_s)
        self._is_last = end == timeline.count and not run.is_live
        self._silent_s = 0.0
        """Time since the last record of a live run."""
        if at_s is None and end and not self._is_last:
            self._silent_s = max(now_s - timeline.wall.timestamp(), 0.0)
        count = timeline.known(end)
        self.ids = np.array(timeline.nodes[:count], dtype=object)
        self._rounds = timeline.rounds.latest(end, count)
        self._scores = timeline.scores.latest(end, count)
        self._statuses = timeline.statuses.latest(end, count)
        self._stops = timeline.stops.latest(end, count)
        self._diverged = timeline.divergences.latest(end, count)["diverged"]
        self._honest: Mask = np.array(
            [node not in timeline.hostile for node in self.ids], dtype=bool
        )
        self.is_shared = timeline.traits.has_coordinator

    def _are(self, *statuses: Status) -> Mask:
        return np.isin(self._statuses["status"], [STATUSES.index(one) for one in statuses])

    @cached_property
    def summary(self) -> dict[str, Any]:
        return self._read(RunDirectory.read_summary)

    def _read(self, read: Callable[[RunDirectory], dict[str, Any]]) -> dict[str, Any]:
        with suppress(P2PGanError):
            if isinstance(self._run.log, RunDirectory):
                return read(self._run.log)
        return {}

    # -- nodes -------------------------------------------------------------------------------------

    @cached_property
    def _at_work(self) -> Mask:
        """Running nodes, without those whose logs are elsewhere."""
        told = np.array([node in self._timeline.started for node in self.ids], dtype=bool)
        return self._are("up", "degraded", "suspect") & (told | (self._rounds["record"] >= 0))

    @cached_property
    def standing(self) -> RunStatus:
        if not self._timeline.count:
            return "empty"
        stops = self._stops[self._are("stopped") & (self._stops["record"] >= 0)]
        if not self._is_last and (self._at_work.any() or not len(stops)):
            return "running"
        if not len(stops):
            return "silent"
        is_whole = stops["is_finished"].all() or 0 < self._duration_s <= self._at_s
        return "finished" if is_whole else "stopped"

    @cached_property
    def _dead(self) -> Mask:
        """Dead nodes, including those that never stopped in a run that has ended."""
        return self._are("dead") | (self._at_work & (self.standing in ("finished", "stopped")))

    @cached_property
    def _stuck(self) -> Mask:
        if self.standing != "running":
            return self._at_work & (self.standing == "silent")
        rounds, timeline = self._rounds, self._timeline
        since_s = np.full(len(rounds), 0.0 if timeline.is_virtual else self._silent_s)
        if not timeline.is_lockstep:  # where no node can fall behind
            since_s += self._at_s - rounds["at_s"]
        limit_s = np.maximum(
            STUCK_ROUNDS * rounds["round_s"], 0 if timeline.is_virtual else STUCK_S
        )
        is_due = self._pacers & self._at_work & (rounds["iterations"] < self.total)
        restarts = timeline.restarts.latest(self._end, len(rounds))
        # A node that has just come back has no pace yet.
        is_due &= rounds["record"] > np.maximum(self._statuses["record"], restarts["record"])
        is_late: Mask = is_due & (since_s > limit_s)
        return self._are("degraded") | is_late

    @cached_property
    def troubles(self) -> dict[str, list[str]]:
        masks = {
            "dead": self._dead,
            "diverged": self._diverged & self._honest,
            "stuck": self._stuck,
            "suspect": self._are("suspect") & ~self._stuck & ~self._dead,
        }
        return {name: self.ids[mask].tolist() for name, mask in masks.items() if mask.any()}

    def finished(self) -> list[str]:
        is_whole = self._stops["is_finished"] | (self.standing == "finished")
        return list(self.ids[self._are("stopped") & is_whole])

    # -- progress ----------------------------------------------------------------------------------

    @cached_property
    def _pacers(self) -> Mask:
        return self._timeline.pacers(self._rounds["iterations"], self._dead)

    @cached_property
    def iterations(self) -> int:
        return round(self._rounds["iterations"][self._pacers].mean()) if self._pacers.any() else 0

    @cached_property
    def total(self) -> int:
        """The planned iterations; for extended daemon runs only `run.toml` has them."""
        starts = self._timeline.starts
        configs = [start.config for record, start in starts if record < max(self._end, 1)]
        total = figure_in(configs[-1], "iterations") if configs else 0
        if not total or self._rounds["iterations"].max(initial=0) > total:
            total = figure_in(self._read(RunDirectory.read_run_toml), "iterations")
        return int(total) if total >= self.iterations else 0

    @property
    def _duration_s(self) -> float:
        timeline = self._timeline
        return figure_in(timeline.settings, "virtual", "duration_s") if timeline.is_virtual else 0

    @property
    def share(self) -> float:
        parts = (self.iterations, self.total), (self._at_s, self._duration_s)
        return min(max((done / whole for done, whole in parts if whole), default=0.0), 1.0)

    @cached_property
    def spent_s(self) -> float:
        if not self._timeline.is_virtual:
            paused_s = float(self._timeline.restarts.between(0, self._end)["paused_s"].sum())
            return self._at_s - paused_s + (self._silent_s if self.standing == "running" else 0)
        return float(np.fmax.reduce(self._rounds["real_s"], initial=0))

    @cached_property
    def left_s(self) -> float | None:
        """Estimated from the slowest advancing node; in virtual time from overall progress."""
        if self.standing != "running" or not self.total:
            return None
        if self._timeline.is_virtual:
            return time_left_s(self.share, 1, self.spent_s)
        rounds = self._rounds[self._pacers & self._at_work & ~self._stuck]
        each_s = [
            time_left_s(done - first, self.total - first, spent_s)
            for done, first, spent_s in rounds[["iterations", "first", "spent_s"]].tolist()
        ]
        return max((left_s for left_s in each_s if left_s is not None), default=None)

    def times(self) -> tuple[str, str]:
        """How long it takes or took, and a note."""
        spent = duration_text(self.spent_s)
        notes = [f"{duration_text(self._at_s)} virtual"] if self._timeline.is_virtual else []
        if self.standing != "running":
            return f"{'Took' if self.standing == 'finished' else 'Ran'} {spent}", "".join(notes)
        left = (
            "Time left unknown" if self.left_s is None else f"About {left_text(self.left_s)} left"
        )
        return "Finishing" if self.left_s == 0 else left, " · ".join([f"{spent} so far", *notes])

    # -- scores ------------------------------------------------------------------------------------

    @cached_property
    def _scored(self) -> Mask:
        is_sound: Mask = np.isfinite(self._scores["fid"]) & ~self._diverged
        return is_sound & self._honest & ~self._dead

    def ranked(self) -> list[Ranked]:
        """The scored nodes, best first."""
        nodes = map(Ranked, self.ids[self._scored], self._scores["fid"][self._scored].tolist())
        return sorted(nodes, key=lambda one: one.fid)

    def fids(self) -> list[float]:
        """Mean FID at first, on the way and now, of the nodes that were scored more than once."""
        rows = self._timeline.scores.between(0, self._end)
        rows = rows[self._scored[rows["node"]] & np.isfinite(rows["fid"])]
        rows = rows[rows["scored"] < self._scores["scored"][rows["node"]]]
        if not len(rows):
            return []
        nodes, firsts = np.unique(rows["node"], return_index=True)
        between = np.delete(rows, firsts)
        steps = between["scored"] * STEPS // self._scores["scored"][between["node"]].clip(1)
        parts = rows[firsts], *(between[steps == s] for s in np.unique(steps)), self._scores[nodes]
        return [float(part["fid"].mean()) for part in parts]

    def real_fid(self) -> float | None:
        told = [start.real_fid for _, start in self._timeline.starts]
        known = mean_fid(fid for fid in told if fid is not None and math.isfinite(fid))
        return known or figure_in(self.summary, "real", "fid") or None


async def get_glance(run: WatchedRun, request: Request) -> Response:
    """With `live`, the silence since the last record counts, if that is the moment asked for."""
    at_s = number(request, "at_s")
    is_now = "live" in request.query_params and at_s == run.timeline.end_s
    return Json(glance(run, None if is_now else at_s))
