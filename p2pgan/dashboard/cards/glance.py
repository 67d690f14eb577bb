"""The status strip and the diagnosis: whether a run learns, and what is in its way."""

import math
from collections.abc import Container
from functools import cached_property
from typing import Any, Final

import msgspec
import numpy as np
import numpy.typing as npt

from p2pgan.dashboard.state.timeline import SENT
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record.history import figure_in
from p2pgan.record.schema import NodeState, RunOutcome
from p2pgan.record.verdict import Ranked, RunStatus, Trend, status_and_title
from p2pgan.text.escaping import printable
from p2pgan.text.wording import duration_text, figure_text, left_text, time_left_s
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import stored_tables
from p2pgan.views.summary import progress_of, result_of
from p2pgan.views.troubles import to_shade

Mask = npt.NDArray[np.bool_]

_SITES_MAX: Final = 200
_OUTAGES_MAX: Final = 500


class Glance(msgspec.Struct, frozen=True, kw_only=True):
    """A run's progress, scores and problems at one moment, for the dashboard's status bar.

    A field is `None` if its value is unknown.
    """

    standing: RunStatus
    title: str
    iterations: int
    total: int
    share: float
    spent_s: float
    """Real seconds spent, without the pauses of a resumed run."""
    left_s: float | None
    time: str
    """Time spent or left, in words."""
    time_note: str
    traffic: str
    trend: Trend
    verdict: str
    tone: str = ""
    fid: float | None
    """The mean over the nodes that count."""
    margin: float | None = None
    """That of `fid`."""
    basis: str = ""
    """The samples behind `fid`, and any final score on more of them."""
    first_fid: float | None
    lowest_fid: float | None
    real_fid: float | None
    best: Ranked | None
    worst: Ranked | None
    """`best` and `worst` are `None` where there is only one generator."""
    unranked: str = ""
    """Why the nodes' scores cannot be ranked, if so."""
    is_shared: bool
    """Whether a coordinator has the one generator."""
    nodes: int
    """The node count without the coordinator."""
    troubles: dict[str, list[str]]
    """Nodes that are `dead`, `stopped` early, `diverged`, `stuck`, `suspect`, `paused`, `asleep`
    or `waiting`."""
    unlogged: list[str] = []
    """Nodes of which only their accounts or their peers tell."""
    outages: list[str] = []
    """The simulated faults that hold at this moment."""
    outcome: RunOutcome | None = None


def glance(run: WatchedRun, at_s: float | None) -> Glance:
    """Returns a run's progress, scores and problems as of `at_s` seconds after it began.

    With `at_s=None` it returns the current status.
    """
    look = _Look(run, at_s, run.clock())
    verdict = look.verdict
    time_text, time_note = look.times()
    return Glance(
        standing=look.standing,
        title=look.title,
        outcome=look.outcome,
        iterations=look.iterations,
        total=look.total,
        share=look.share,
        spent_s=look.spent_s,
        left_s=look.left_s,
        time=time_text,
        time_note=time_note,
        traffic=run.whole.traffic_text(look.payload_bytes),
        trend=verdict.trend,
        verdict=verdict.title,
        tone=verdict.tone,
        fid=verdict.fid.mean if verdict.fid and math.isfinite(verdict.fid.mean) else None,
        margin=verdict.margin,
        basis=look.basis(),
        first_fid=verdict.first_fid,
        lowest_fid=verdict.lowest_fid,
        real_fid=verdict.real_fid,
        best=None if look.is_shared else verdict.best,
        worst=None if look.is_shared else verdict.worst,
        unranked=verdict.unranked,
        is_shared=look.is_shared,
        nodes=int((look.ids != COORDINATOR).sum()),
        troubles=look.troubles,
        unlogged=[node for node in look.ids if node not in run.timeline.state.presence.logged],
        outages=[one.text for one in run.whole.troubles.outages if one.holds(look.at_s)],
    )


class _Look:
    """Computes a run's progress and its nodes' problems at one moment, for the status bar."""

    def __init__(self, run: WatchedRun, at_s: float | None, now_s: float) -> None:
        self._run, timeline = run, run.timeline
        self._timeline = timeline
        self.at_s = timeline.end_s if at_s is None else min(max(at_s, 0), timeline.end_s)
        self._end = end = timeline.number_at(self.at_s)
        self._is_last = run.has_ended and end == timeline.count
        self._silent_s = 0.0
        """Time since the last record of a live run."""
        if at_s is None and end and not self._is_last:
            self._silent_s = max(now_s - timeline.state.walls[-1].timestamp(), 0.0)
        count = timeline.known(end)
        self.ids = np.array(timeline.nodes[:count], dtype=object)
        self._rounds = timeline.rounds.latest(end, count)
        self._states = np.array(timeline.states(end), dtype=object)
        self._diverged = timeline.divergences.latest(end, count)["diverged"]
        self._costs = timeline.costs.between(0, end)[-1:]
        self.is_shared = timeline.state.course.has_coordinator
        self.summary = result_of(run.log)
        real_fid = figure_in(self.summary, "real", "fid")
        self.verdict = timeline.verdict(end, is_live=run.is_live, real_fid=real_fid)
        self.outcome = timeline.state.outcome() if self._is_last else None
        self.standing, self.title = status_and_title(self.verdict, self.outcome)
        if not end and (timeline.count or run.is_live):
            self.standing, self.title = "running", "Starting"
        elif not self._is_last and self.standing != "running":
            self.standing, self.title = "running", "Finishing"

    @property
    def payload_bytes(self) -> float:
        if self._end == self._timeline.count:
            return self._timeline.state.payload_bytes
        vectors = self._timeline.vectors.between(0, self._end)
        sent_bytes = vectors["bytes"][vectors["step"] == SENT].sum()
        return float(sent_bytes + self._costs["other_bytes"].sum())

    def basis(self) -> str:
        counted = self._timeline.history.counted()
        samples = {one.samples for one in counted.values()} - {0}
        is_of_one = len(counted) == 1 < len(self.ids) and not self.is_shared
        whose = f" of node {printable(min(counted))}" if is_of_one else ""
        notes = [f"on {min(samples):,} samples{whose}"] if samples else []
        final = figure_in(self.summary, "quality", "fid", "mean") * self._is_last
        if final and (count := figure_in(self.summary, "quality", "samples")):
            notes.append(f"final score {figure_text(final)} on {count:,} samples")
        return " · ".join(notes)

    def _among(self, nodes: Container[str]) -> Mask:
        return np.array([node in nodes for node in self.ids], dtype=bool)

    def _are(self, *states: NodeState) -> Mask:
        return np.isin(self._states, states)

    def _planned(self, key: str = "iterations") -> float:
        """Returns the planned length from `run.toml`, or 0 if that cannot be read."""
        return figure_in(stored_tables(self._run.log), key)

    # -- nodes -------------------------------------------------------------------------------------

    @cached_property
    def _pacers(self) -> Mask:
        """The nodes at work on which the run's end depends: the coordinator, or else all."""
        pacers = self._are("up", "suspect") & (self._rounds["iterations"] > 0)
        hub: Mask = pacers & (self.ids == COORDINATOR)
        return hub if hub.any() else pacers

    @cached_property
    def troubles(self) -> dict[str, list[str]]:
        # A stop is a trouble only if other nodes go on or have finished.
        has_others = self._are("up", "finished").any() and not self._timeline.history.cut_s
        masks = {
            "dead": self._are("dead"),
            "stopped": self._are("stopped") & self._among(self._timeline.history.ends) & has_others,
            "diverged": self._diverged & ~self._among(self._timeline.history.hostile),
            "stuck": self._are("degraded"),
            **{state: self._are(state) for state in ("suspect", "asleep", "paused", "waiting")},
        }
        return {name: self.ids[mask].tolist() for name, mask in masks.items() if mask.any()}

    # -- progress ----------------------------------------------------------------------------------

    @cached_property
    def iterations(self) -> int:
        """The coordinator's iterations, or else the most of any node, as in the summary."""
        if self.outcome:
            return progress_of(self._timeline.state.nodes())[1]
        made = self._rounds["iterations"]
        return int(made[self.ids == COORDINATOR].max(initial=0) or made.max(initial=0))

    @cached_property
    def total(self) -> int:
        """The planned number of iterations, or 0 if it is unknown.

        It comes from the log, or from `run.toml` if the run was extended beyond the logged number.
        """
        starts = self._timeline.starts
        configs = [start.config for record, start in starts if record < max(self._end, 1)]
        total = figure_in(configs[-1], "iterations") if configs else 0
        if not total or self._rounds["iterations"].max(initial=0) > total:
            total = self._planned()
        elif self._is_last and self.standing == "finished":
            total = min(total, self._planned() or total)  # a time limit may have shortened the run
        return int(total) if total >= self.iterations else 0

    @cached_property
    def _limit_s(self) -> float:
        """The run's time limit, which a resume may have raised, or 0 if it has none."""
        logged = figure_in(self._timeline.history.settings, "minutes")
        return logged and 60 * max(logged, self._planned("minutes"))

    @cached_property
    def _used_s(self) -> float:
        if self.standing == "finished":
            return self._limit_s
        return float(np.fmax.reduce(self._rounds["used_s"], initial=0))

    @property
    def share(self) -> float:
        parts = (
            (self.iterations, self.total),
            (self.at_s, self._timeline.history.cut_s),
            (self._used_s, self._limit_s),
        )
        return min(max((done / whole for done, whole in parts if whole), default=0.0), 1.0)

    @cached_property
    def spent_s(self) -> float:
        """The history's time at the latest record, and while nodes run, what has passed since."""
        if not len(self._costs):
            return 0.0
        record, spent_s, _ = self._costs[0].item()
        if self._is_last or self._timeline.clock.is_virtual:
            return float(spent_s)
        silent_s = self._silent_s if self.standing == "running" else 0
        return float(spent_s + self.at_s - self._timeline.at_s(record) + silent_s)

    @cached_property
    def left_s(self) -> float | None:
        """The estimated seconds until the run ends, or `None` if unknown or not running.

        The slowest node that still makes progress decides. In a simulation with a virtual clock,
        the estimate is extrapolated from the completed fraction of the whole run.
        """
        if self.standing != "running" or not (self.total or self._limit_s):
            return None
        if self._timeline.clock.is_virtual:
            return time_left_s(self.share, 1, self.spent_s)
        if self._limit_s:
            return max(0.0, self._limit_s - self._used_s)
        rounds = self._rounds[self._pacers]
        each_s = [
            time_left_s(done - first, self.total - first, spent_s)
            for done, first, spent_s in rounds[["iterations", "first", "spent_s"]].tolist()
        ]
        return max((left_s for left_s in each_s if left_s is not None), default=None)

    def times(self) -> tuple[str, str]:
        """Returns the status bar's two time labels, like "About 5 min left" and "2 min so
        far"."""
        spent = duration_text(self.spent_s)
        notes = [f"{duration_text(self.at_s)} virtual"] if self._timeline.clock.is_virtual else []
        if self.standing != "running":
            return f"{'Took' if self.standing == 'finished' else 'Ran'} {spent}", "".join(notes)
        left = (
            "Time left unknown" if self.left_s is None else f"About {left_text(self.left_s)} left"
        )
        return "Finishing" if self.left_s == 0 else left, " · ".join([f"{spent} so far", *notes])


def diagnosis_of(run: WatchedRun) -> dict[str, Any]:
    """Returns the advice and the faults of the whole log so far, and the links to mark, by id."""
    diagnosis, ids = run.whole.diagnosis(), {name: node for node, name in run.sites.items()}
    links = [
        [ids.get(one, one), ids.get(other, other), look]
        for (one, other), look in diagnosis.troubled_links().items()
    ]
    outages = run.whole.troubles.outages[-_OUTAGES_MAX:]
    return {
        "findings": run.advice(),
        "note": diagnosis.note,
        "table": diagnosis.table(_SITES_MAX),
        "links": links,
        "shaded": to_shade(run.whole.troubles.outages, diagnosis, run.timeline.end_s),
        "outages": [msgspec.structs.asdict(one) | {"text": str(one)} for one in outages],
    }
