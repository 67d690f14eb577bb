"""Derives from a log which nodes count, whether the run has finished, and its verdict."""

import math
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final

from msgspec.structs import asdict, replace

from p2pgan.config.scorers import FEW_TESTS, scorer_of, shown_metrics
from p2pgan.files import natural
from p2pgan.record import schema, verdict
from p2pgan.record.order import RecordClock
from p2pgan.record.presence import Presence
from p2pgan.record.rundir import Log, skimmed
from p2pgan.record.schema import VECTORS, Record, RunStarted, Scores, Shard
from p2pgan.record.scores import (
    LatestScores,
    LoggedScore,
    ScoreCurve,
    ScorePoint,
    initial_fid,
    lack_tests,
    mean_fid,
    mean_uncertainty,
    point_of,
    spread,
    stand_apart,
)
from p2pgan.record.verdict import Ranked, RunStatus, RunVerdict, is_young, mean_course
from p2pgan.text.wording import figure_text, names_text
from p2pgan.types import COORDINATOR

_SERIES_MAX: Final = 100
"""The most scores kept per node for the trend. Above it, every second score is dropped."""

PAUSE_S: Final = 60.0
"""If all logs are silent for longer than this before a start, the run was paused, although
some nodes have logged no stop."""

_BEFORE_START: Final = frozenset({"run_started", "checkpoint_restored", "node_started"})

_FEW_TESTS: Final = "Too few test images to say"

SAME_GENERATOR: Final = "all nodes hold the same generator"
OWN_TESTS: Final = "each node scores on its own test images"
OTHER_SAMPLES: Final = "the nodes score different numbers of samples"
BY_CHANCE: Final = "no score stands apart from the others by more than its uncertainty"


class RunHistory:
    """Works out a run's status, scores and overall assessment from its log records.

    Pass the records to `add` in order. Memory use does not grow with the number of messages sent.
    """

    def __init__(self) -> None:
        self.settings: dict[str, Any] = {}
        self.starts: list[RunStarted] = []
        self.clock, self.presence = RecordClock(), Presence()
        self.hostile: set[str] = set()
        self.diverged: set[str] = set()
        """Nodes whose latest score or losses are not finite."""
        self.ends = self.presence.ends
        """The stop reason of each started node; empty until the node stops."""
        self.warnings: dict[str, list[str]] = {}
        """What each node has warned of when it last stopped."""
        self.controls: dict[str, str] = {}
        """The control address of each daemon that has not stopped."""
        self.stopped_s = 0.0
        """The time of the last stop, on the run's clock."""
        self.spent_s = 0.0
        """Real seconds from the first record to the last work, without pauses before resumes."""
        self._worked: datetime | None = None
        self.latest, self.curve = LatestScores(), ScoreCurve()
        self._has_own_tests = False
        self._origins: dict[str, str] = {}
        """For each node that has taken the last step, the node from which its networks came."""
        self.is_ending = False
        """Whether a node has taken the last step since the latest round."""
        self._restored: dict[str, int] = {}
        """The iterations of each node that has resumed, until it ends a round."""
        self._used_s: dict[str, float] = {}
        """The part of the time limit that had passed at each node's latest round."""
        self._times = 1.0
        """The largest `score.times`, which each node may choose for itself."""
        self._had_losses: set[str] = set()
        self._looks: set[float] = set()
        """The moments in virtual time at which all nodes were scored."""
        self._stepped_s = 0.0
        """When the latest score after a last step was taken."""
        self._series: defaultdict[str, list[tuple[int, float]]] = defaultdict(list)
        """The iterations and finite FIDs of each node."""

    @classmethod
    def of(cls, log: Log) -> RunHistory:
        """Returns the history of a whole log. Raises `RecordError` if the log cannot be read."""
        history = cls()
        for record in skimmed(log):
            history.add(record)
        return history

    def add(self, record: Record) -> None:
        """Updates the history with the next record."""
        node, kind = record.node, record.kind
        if kind in VECTORS or kind == "traffic":
            if node in self.presence.doubts:
                self.presence.has_written(node)
            return
        self._spend(record)
        self.clock.see(record)
        if isinstance(body := record.body, schema.RoundFinished):
            self._add_round(node, body, record)
            return
        self.presence.add(node, body, self.clock.since_s(record))
        self.latest.add(record)
        match body:
            case Scores():
                self._add_scores(node, body, record.time_s)
            case schema.Consensus():
                self._looks.add(record.time_s)
            case RunStarted():
                self._has_own_tests |= _has_own_tests(body.config)
                self.starts.append(body)
                self.settings = self.settings or body.config
                self._times = max(self._times, figure_in(body.config, "score", "times"))
            case schema.Averaged() | schema.Agreed():
                self._origins[node], self.is_ending = body.origin, True
            case schema.CheckpointRestored():
                self._restored[node] = body.iterations
            case schema.NodeStarted():
                self.diverged.discard(node)
                self.controls |= {node: body.control} if body.control else {}
            case schema.NodeStopped():
                self.controls.pop(node, None)
                self.stopped_s, self.warnings[node] = record.time_s, body.warnings or []
            case schema.FaultInjected(fault="attack"):
                self.hostile.add(node)

    def _add_round(self, node: str, body: schema.RoundFinished, record: Record) -> None:
        self.presence.add_round(node, self.clock.since_s(record))
        self._used_s[node], self.is_ending = body.used_s or 0.0, False
        # After a resume, only the exchange of a round may be left, which has no losses.
        has_trained = body.iterations != self._restored.pop(node, None)
        if _is_finite(body.loss_d) or _is_finite(body.loss_g):
            self._had_losses.add(node)
        elif has_trained and node in self._had_losses and node != COORDINATOR:
            self.diverged.add(node)

    def _spend(self, record: Record) -> None:
        if record.kind == "run_outcome":  # a simulation logs it after it has judged the result
            return
        passed_s = (record.wall - (self._worked or record.wall)).total_seconds()
        if passed_s >= 0:  # else a clock is behind
            is_resume = record.kind in _BEFORE_START and bool(self.ends)
            is_pause = is_resume and (passed_s > PAUSE_S or self._have_all_ended())
            self.spent_s, self._worked = self.spent_s + passed_s * (not is_pause), record.wall

    def _have_all_ended(self) -> bool:
        return self.gone >= {node for node, end in self.ends.items() if not end}

    def _add_scores(self, node: str, body: Scores, time_s: float) -> None:
        if body.fid is not None and math.isfinite(body.fid):
            self.diverged.discard(node)
            series = self._series[node]
            # A restart or a last step replaces the scores from these iterations on.
            series[bisect_right(series, (body.iterations,)) :] = [(body.iterations, body.fid)]
            if len(series) > _SERIES_MAX:
                del series[1:-1:2]
        elif body.samples:
            self.diverged.add(node)
        if body.after is not None:
            self._stepped_s = time_s
        elif node not in self.hostile:
            self.curve.add(time_s if self.clock.is_virtual else self.moment(node, body), node, body)

    def moment(self, node: str, body: Scores | schema.RoundFinished) -> float:
        """Returns a number that is the same for the scores that belong to one point of a curve."""
        minutes = figure_in(self.settings, "minutes")
        if not minutes or node == COORDINATOR:
            return body.iterations
        if figure_in(self.settings, "score", "every"):
            return body.round
        share = self._used_s.get(node, 0.0) / (60 * minutes)
        # As shares of the time, moments stay in order when a late node scores more often.
        return (int(min(share * self._times, 2**31)) if share > 0 else 0) / self._times

    @property
    def virtual_s(self) -> float | None:
        """Virtual seconds until the last node stopped, if the run is in virtual time."""
        return self.stopped_s if self.clock.is_virtual else None

    @property
    def cut_s(self) -> float:
        """When a run in virtual time is to stop its nodes, or 0 if it is not."""
        return figure_in(self.settings, "virtual", "duration_s") if self.clock.is_virtual else 0

    @property
    def has_stand_ins(self) -> bool:
        """Whether the run only plays the protocol, without training networks."""
        virtual = self.settings.get("virtual") if self.clock.is_virtual else None
        return isinstance(virtual, dict) and virtual.get("train", "networks") != "networks"

    @property
    def gone(self) -> set[str]:
        return self.presence.gone

    def scores(self) -> dict[str, Scores]:
        """Returns each node's latest scores, or its checkpoint's if others go on without it.

        A log that breaks off before the run's end does not have its node's latest scores.
        """
        gone = self.gone
        is_killed = gone == self.ends.keys() and not self.clock.is_virtual
        latest = self.latest.without(() if is_killed else gone)
        return {node: one for node, one in latest.items() if node not in self.presence.outrun}

    def counted(self) -> dict[str, Scores]:
        """Returns, by node id, the latest scores that count toward the run's mean score.

        Simulated attackers are left out. A node that died is represented by the scores of its last
        checkpoint. Ids are in natural order (`2` before `10`).
        """
        last = self.scores()
        return {node: last[node] for node in sorted(last.keys() - self.hostile, key=natural)}

    def task_metrics(self) -> dict[str, dict[str, float]]:
        """Returns the mean, deviation and range over the nodes of each metric of a user's task."""
        values: defaultdict[str, list[float | None]] = defaultdict(list)
        for scores in self.counted().values():
            for name, value in (scores.metrics or {}).items():
                values[name].append(value)
        return {name: asdict(spread(each)) for name, each in values.items()}

    def points(self) -> list[ScorePoint]:
        """Returns the scores over the course of training, aggregated over the nodes.

        It leaves out simulated attackers. Its last point is the run's score, which is taken after
        any last step (`final`).
        """
        is_of_all = not self.clock.is_virtual or self.curve.last().keys() == {COORDINATOR}
        last = [*map(LoggedScore.of, self.counted().values())]
        points = self.curve.points_at(None if is_of_all else self._looks, last)
        if not self.clock.is_virtual:
            return [replace(one, time_s=None) for one in points]
        # Over bad links, the last step may end long after the training.
        ends = [replace(one, time_s=max(one.time_s or 0.0, self._stepped_s)) for one in points[-1:]]
        return [*points[:-1], *ends]

    def before_last_step(self) -> ScorePoint | None:
        """Returns the scores with which the training has ended, if a last step has followed."""
        counted, trained = self.counted(), self.curve.last()
        stepped = [trained[n] for n, one in counted.items() if one.after and n in trained]
        return point_of(stepped) if stepped else None

    def standing(self, *, is_live: bool) -> RunStatus:
        """Returns the run's status, such as `running`, `finished` or `stopped`.

        `is_live` says whether records may still be appended to the log.
        """
        ends = {end for node, end in self.ends.items() if end != "crash"} - {""}
        awaited = {node for node, end in self.ends.items() if not end} - self.gone
        awaited -= self.presence.outrun
        is_open = not ends or bool(awaited)
        if not self.clock.has_begun:
            return "empty"
        if is_open and (is_live or not ends):
            have_died = {*map(self.presence.state, self.ends)} == {"dead"}
            return "running" if is_live else "killed" if have_died else "silent"
        return "finished" if ends == {"finished"} or 0 < self.cut_s <= self.stopped_s else "stopped"

    def shards(self) -> tuple[list[str], dict[str, Shard]]:
        """Returns the names of all image classes, and a description of each node's training data.

        Each node's per-class image counts are rearranged to match the order of the returned names.
        """
        held = {
            node: (shard, dict(zip(start.class_names or (), shard.classes or (), strict=False)))
            for start in self.starts
            for node, shard in (start.shards or {}).items()
        }
        names = list(dict.fromkeys(name for _, counts in held.values() for name in counts))
        return names, {
            node: replace(
                shard, classes=[counts.get(name, 0) for name in names] if counts else None
            )
            for node, (shard, counts) in held.items()
        }

    def verdict(self, *, is_live: bool = False, real_fid: float | None = None) -> RunVerdict:
        """Assesses how well the run has trained so far, from the trend and level of its FID.

        Args:
            is_live: whether records may still be appended to the log.
            real_fid: the FID of real images, as a baseline; used only if the log lacks it.
        """
        standing, last = self.standing(is_live=is_live), self.counted()
        logged = (start.real_fid for start in self.starts if start.real_fid is not None)
        real_fid = mean_fid(fid for fid in logged if math.isfinite(fid)) or real_fid or None
        sound = [node for node in last if node not in self.diverged and self._series.get(node)]
        fids, has_diverged = self._mean_course(sound, last), bool(self.diverged - self.hostile)
        course = [*fids, math.nan] if has_diverged else fids
        floor = real_fid and real_fid * verdict.LEEWAY.get(scorer_of(self.settings), 1)
        initial, unsure = initial_fid(last.values()), mean_uncertainty(last.values())
        margin = unsure.margin if unsure else None
        iterations = max((scores.iterations for scores in last.values()), default=0)
        is_early = is_young(self.settings, iterations)
        trend, tone = verdict.judged(
            course,
            floor,
            is_over=standing != "running",
            initial=initial,
            margin=margin or 0.0,
            is_young=is_early,
        )
        fids = [initial, *fids] if fids and initial is not None else fids
        if trend == "failed" and standing != "finished":  # more iterations might have helped
            trend, tone = "far", "warn"
        has_sound = bool(sound) and COORDINATOR not in last
        title = verdict.trend_text(trend, is_over=standing != "running", has_sound=has_sound)
        if trend == "plateau" and initial and fids[-1] > initial * (1 - verdict.NOISE):
            title = "About as good as at its start"
        is_noise = is_early and verdict.trend(course) == "worse"
        if (is_early and trend == "plateau") or (is_noise and trend == "worse"):
            trend, tone, title = "unknown", "", verdict.VERDICTS["unknown"][0]
        way = " → ".join(map(figure_text, [*fids[:1], *fids[1:][-1:]]))
        main = shown_metrics(scorer_of(self.settings), self.task_metrics())["fid"]
        detail = f"{main.title} {way}" + (f" ± {figure_text(margin)}" if margin else "")
        detail += f" at {names_text(last)}" if self.presence.accounts else ""
        has_floor = real_fid is not None and math.isfinite(real_fid)
        detail += f"; real images score {figure_text(real_fid)}" if has_floor else ""
        if self.has_stand_ins or (last and not any(one.samples for one in last.values())):
            trend, tone, title, has_diverged, fids = "unknown", "", "No networks trained", False, []
        if lacks_tests := lack_tests(last.values()) and not has_diverged:
            trend, tone, title, fids, is_noise = "unknown", "", _FEW_TESTS, [], False
        unranked = self.obstacle(last)
        ranked, advice = [] if unranked else self._ranked(sound, last), ""
        as_ranked = {one.id: replace(last[one.id], fid=one.fid) for one in ranked}
        has_best, has_worst = stand_apart(as_ranked)
        unranked = unranked if has_best or has_worst else BY_CHANCE
        if tone in ("warn", "bad") or (is_noise and standing != "running"):
            shards, shown = self.shards()[1].values(), [] if is_noise else course
            has_attackers = bool(self.hostile)
            advice = verdict.remedy(shown, self.settings, shards, has_attackers, is_young=is_early)
        if standing not in ("running", "finished") and verdict.asks_for_more(advice):
            advice = ""  # the run has not made the training that it was given
        return RunVerdict(
            standing=standing,
            trend=trend,
            title=title,
            tone=tone,
            detail=detail if fids and not has_diverged else "",
            remedy=advice,
            fid=spread([scores.fid for scores in last.values()]) if last else None,
            ms=spread([scores.ms for scores in last.values()]) if last else None,
            margin=margin,
            lacks_tests=lacks_tests,
            first_fid=fids[0] if len(fids) > 1 else None,
            lowest_fid=min(fids, default=None),
            real_fid=real_fid,
            best=ranked[0] if len(ranked) > 1 and has_best else None,
            worst=ranked[-1] if len(ranked) > 1 and has_worst else None,
            unranked=unranked,
        )

    def obstacle(self, scores: Mapping[str, Scores], *, of_all: bool = False) -> str:
        """Returns why a lower score of these nodes shows no better generator, or else nothing.

        With `of_all`, the question is about their scores against the pooled test images.
        """
        if len(scores) < 2:
            return ""
        pools = {(one.nodes_all, one.images_all) for one in scores.values()}
        is_pooled = of_all and len(pools) == 1 and (None, None) not in pools
        origins = {one.after and self._origins.get(node) for node, one in scores.items()}
        reasons = {
            SAME_GENERATOR: len(origins) == 1 and None not in origins,
            OWN_TESTS: self._has_own_tests and not is_pooled,
            OTHER_SAMPLES: len({one.samples for one in scores.values()}) > 1,
        }
        if found := [reason for reason, holds in reasons.items() if holds]:
            return ", and ".join(found[:2])
        if lack_tests(scores.values()) and not is_pooled:
            return FEW_TESTS
        return "" if any(stand_apart(scores, of_all=is_pooled)) else BY_CHANCE

    def _up_to(self, node: str, iterations: float) -> list[tuple[int, float]]:
        series = self._series[node]
        return series[: bisect_right(series, (iterations, math.inf))] or series[:1]

    def _mean_course(self, nodes: list[str], last: dict[str, Scores]) -> list[float]:
        """Returns a short series of FIDs, averaged over `nodes`, that shows the run's trend.

        Nodes differ in speed, so each one's training is divided separately, up to the iteration of
        its latest scores in `last`.
        """
        return mean_course(self._up_to(node, last[node].iterations) for node in nodes)

    def _ranked(self, nodes: list[str], last: dict[str, Scores]) -> list[Ranked]:
        """Returns those of `nodes` that have not died, with their FIDs, best first.

        To be fair to slow nodes, all are compared at about the iteration that the slowest has
        reached, unless they had the same time. `last` holds each node's latest scores.
        """
        gone = self.gone
        living = [node for node in nodes if node not in gone]
        common = (1 + verdict.NOISE) * min((last[node].iterations for node in living), default=0)
        if figure_in(self.settings, "minutes"):
            common = math.inf
        ranked = (Ranked(node, self._up_to(node, common)[-1][1]) for node in living)
        return sorted(ranked, key=lambda one: one.fid)


def _has_own_tests(settings: Mapping[str, Any]) -> bool:
    kind = str(settings.get("dataset")).split(":")[0]
    return kind == "own" or (kind == "sites" and not figure_in(settings, "score", "all_sites"))


def _is_finite(value: float | None) -> bool:
    return value is not None and math.isfinite(value)


def figure_in(tables: object, *keys: str) -> float:
    """Looks up `tables[keys[0]][keys[1]]...` in nested dictionaries that may be malformed.

    Returns the value if it is a positive number below 2**31, and 0 otherwise.
    """
    for key in keys:
        tables = tables.get(key) if isinstance(tables, Mapping) else None
    return tables if isinstance(tables, int | float) and 0 < tables <= 2**31 - 1 else 0
