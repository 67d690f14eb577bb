"""The one state of a run that all views draw, and the summary that it gives."""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import copy
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Literal, Protocol, Self

import msgspec
from msgspec.structs import asdict, replace

from p2pgan.config.scorers import metrics_of, own_title, scorer_of
from p2pgan.errors import P2PGanError
from p2pgan.files import natural
from p2pgan.record import schema
from p2pgan.record.history import RunHistory, figure_in
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.presence import Span
from p2pgan.record.problems import told_once, traffic_text, with_names, worded
from p2pgan.record.rundir import (
    Log,
    RunDirectory,
    event_files,
    is_live,
    is_summed_up,
    processes_of,
    quiet_s_of,
    skimmed_gulps,
    withdrawn,
)
from p2pgan.record.schema import UNRECORDED, VECTORS, NodeState, Record, RunOutcome, Tally
from p2pgan.record.scores import (
    LoggedScore,
    OfAll,
    Recognitions,
    ScorePoint,
    quality_statistics,
    score_statistics,
)
from p2pgan.record.traffic import MessageCounts
from p2pgan.record.verdict import RunStatus, RunVerdict, status_and_title
from p2pgan.stored.summaries import add_summary, outcome_in, tells_outcome, unlogged_warnings
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, count_text, names_text
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import edition_text, expected_facts, stored_tables
from p2pgan.views.course import Course
from p2pgan.views.diagnosis.diagnosis import TOO_LARGE_REMEDY, apart_findings, diagnose
from p2pgan.views.diagnosis.evidence import Evidence
from p2pgan.views.diagnosis.findings import Diagnosis, Finding, warning
from p2pgan.views.diagnosis.timings import Timings
from p2pgan.views.site_names import ids_in
from p2pgan.views.troubles import InjectedFault, NodeTroubles, Troubles, to_shade
from p2pgan.views.vectors.accounts import Drop, OpenVector, OpenVectors
from p2pgan.views.vectors.exchanges import Edge, NodeTraffic, VectorTally

SETTINGS = ("algorithm", "dataset", "partition", "seed", "minutes")
"""Keys of the configuration that a summary repeats."""


_TOTALS = ("sent", "received", "mixed", "judged", "discarded", "dropped", "bytes_sent")
"""The counts of a summary that are sums over all links."""


_ENDINGS = {"dead": "died", "degraded": "stuck", "suspect": "out of reach", "up": "running"}

_OF_PEERS = frozenset({"peer_suspected", "peer_lost"})
"""The kinds of record after which any record of the peer is news."""

_UNWEIGHED = frozenset({"vector_sent", "vector_mixed", "traffic"})
"""Frequent kinds of record that cannot change an outcome."""

STUCK_ROUNDS, STUCK_S = 10, 60.0
"""A round is overdue after both so many usual ones and this time, since scoring takes a while."""


class ConsensusPoint(msgspec.Struct, frozen=True, kw_only=True):
    """How far the nodes' generators (`g`) and discriminators (`d`) are from their mean."""

    round: int
    iterations: int | None
    """Iterations per node, if the log has them."""
    time_s: float | None = None
    """Virtual seconds, if the run is in virtual time."""
    g: float | None
    d: float | None
    is_after: bool = False
    """Whether the last step had begun, so that the training alone did not give it."""


class Curves(msgspec.Struct, frozen=True, kw_only=True):
    """Scores and consensus distance over the run."""

    scores: list[ScorePoint]
    consensus: list[ConsensusPoint]
    trained: ScorePoint | None = None
    """The scores at the end of the training, if a last step has given those that end `scores`."""
    scorer: str = ""
    """The scorer's name, which determines the names of the scores."""
    metric: str = ""
    """The name of the main score, if a task has given it one."""


class NodeSummary(msgspec.Struct, kw_only=True):
    """A node's progress, latest losses and scores, and counts of weight transfers."""

    node: str
    state: NodeState = "unknown"
    source: Literal["log", "account", "peers"] = "log"
    """What tells of it. An account has only its progress and traffic, and peers have no figure."""
    rounds: int = 0
    iterations: int = 0
    loss_d: float | None = None
    loss_g: float | None = None
    busy_s: float = 0.0
    """Seconds of training, exchanging and mixing."""
    is_scored: bool = False
    """Whether its generator was scored. A diverged generator is scored but has `None` scores."""
    fid: float | None = None
    ms: float | None = None
    of_all: OfAll | None = None
    """The score against all nodes' test images, if their statistics were shared."""
    stopped: str | None = None
    """The stop reason; `crash` if the node died, `None` if no end is recorded."""
    traffic: NodeTraffic

    @property
    def ending(self) -> str:
        """How the node ended, as text for the user, such as `finished` or `died`."""
        if self.state == "stopped" and self.stopped:
            return self.stopped
        return _ENDINGS.get(self.state, self.state)

    @property
    def fid_all(self) -> float | None:
        """FID against all nodes' test images."""
        return None if self.of_all is None else self.of_all.fid


class RunSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals, scores and warnings of a run."""

    run: str
    settings: dict[str, Any]
    """Algorithm, data set, partition, seed and minutes, if the log or `run.toml` has them."""
    edition: str = ""
    """The number of a group's edition, and where the earlier ones are."""
    nodes: list[NodeSummary]
    rounds: int
    """The coordinator's rounds if it has a log, else the maximum over nodes."""
    iterations: int
    """The coordinator's iterations if it has a log, else the maximum over nodes."""
    wall_s: float
    """Seconds from the first record to the last."""
    end_s: float = 0.0
    """The time of the last record on the run's clock, to which all other times refer."""
    spent_s: float = 0.0
    """`wall_s` without pauses, which is how long the run has taken."""
    virtual_s: float | None = None
    """Virtual seconds until the last node stopped, in virtual time."""
    records: int
    sent: int
    received: int
    mixed: int
    judged: int
    discarded: int
    """Vectors received but unused."""
    discarded_reasons: dict[str, int]
    dropped: int
    """Vectors sent but never received."""
    dropped_reasons: dict[str, int]
    copies: int
    """Duplicates refused."""
    bytes_sent: int
    payload_bytes: int = 0
    """The run's traffic: `bytes_sent`, the images and feedback in `unrecorded`, and what the
    accounts of other sites tell."""
    traffic: str = ""
    """The same in words, which say whose traffic is known."""
    unrecorded: dict[str, Tally]
    """Counts by kind of the messages without individual records, such as MD-GAN's batches."""
    on_way: list[OpenVector]
    """Vectors that were in flight when either end died, or still are if both are running."""
    held: list[OpenVector]
    """Vectors that were waiting to be mixed when their receiver died, or still are."""
    elsewhere: list[OpenVector]
    """Vectors sent to nodes whose logs are missing."""
    unaccounted: list[OpenVector]
    """Vectors without an outcome although no node died, which indicates a bug."""
    troubled: list[NodeTroubles]
    """Nodes that died, restarted, were suspected or lost by peers, or could not save."""
    scorer: str = ""
    """The scorer's name; empty if the log has none."""
    scores: dict[str, dict[str, float]]
    """`score_statistics` of each node's last scores."""
    quality: dict[str, Any] | None
    """`quality_statistics` of each node's last `quality` record; `None` without any."""
    recognition: dict[str, list[float | None]]
    """Each discriminator's final recognition of each class; empty if not measured."""
    curves: Curves
    warnings: list[str]
    too_large: int = 0
    """Vectors that the norm gate has refused, MD-GAN's feedback among them."""
    hostile: list[str] = []
    """The attackers, whose scores are left out of all means."""
    verdict: RunVerdict = RunVerdict()
    outcome: RunOutcome | None = None
    """How the run has ended; `None` while it runs, or if its log breaks off."""
    metrics: dict[str, dict[str, float]] = {}
    """The mean, deviation and range over the nodes of each metric of a user's task."""
    diagnosis: Diagnosis = Diagnosis()
    ranks_by_all: bool = True
    """Whether the scores against the pooled test images can be ranked."""
    outages: list[InjectedFault] = []
    advice: list[Finding] = []
    """What holds the run back, its warnings, and any remedy of its verdict."""

    @property
    def standing(self) -> RunStatus:
        return status_and_title(self.verdict, self.outcome)[0]

    @property
    def title(self) -> str:
        """How the run stands, as a heading."""
        return status_and_title(self.verdict, self.outcome)[1]

    @property
    def shaded(self) -> list[Span]:
        return to_shade(self.outages, self.diagnosis, self.virtual_s or self.end_s)

    @property
    def is_timed(self) -> bool:
        """Whether `minutes` limit the run. Peers then skip round numbers, so those say little."""
        return bool(self.settings.get("minutes"))

    @property
    def has_ms(self) -> bool:
        """Whether the run has an Inception score (MS), which needs a classifier for scoring."""
        return "ms" in metrics_of(self.scorer)

    @property
    def workers(self) -> list[NodeSummary]:
        """The nodes without any coordinator."""
        return [node for node in self.nodes if node.node != COORDINATOR]

    @property
    def counted(self) -> list[NodeSummary]:
        """The nodes that count toward the mean scores: all that were scored, except attackers."""
        return [node for node in self.nodes if node.is_scored and node.node not in self.hostile]

    def to_dict(self) -> dict[str, Any]:
        """Plain values, for JSON."""
        values: dict[str, Any] = msgspec.to_builtins(self)
        return values


class Reader(Protocol):
    """A consumer of records."""

    def add(self, record: Record) -> None:
        """Consumes the next record."""


def summarise(log: Log, *others: Reader) -> RunSummary:
    """Summarizes a run directory or a single log file. The arguments are `RunState.read`'s."""
    state = RunState.read(log, *others)
    return state.summary(state.outcome())


def outcome_of(log: Log) -> RunOutcome | None:
    """Returns a run's outcome as `RunState.outcome` does, from its summary if that tells it.

    Raises:
        RecordError: if the log cannot be read.
    """
    is_told = _summed_outcome(log) or not event_files(log)
    return (RunState(log) if is_told else RunState.read(log)).outcome()


def _summed_outcome(log: Log) -> RunOutcome | None:
    with suppress(msgspec.ValidationError):
        if is_summed_up(log) and (summary := result_of(log)) and tells_outcome(summary):
            return outcome_in(summary)
    return None


def progress_of(nodes: Sequence[NodeSummary]) -> tuple[int, int]:
    """Returns a run's rounds and iterations: the coordinator's, or else the most of any node."""
    # An FL-GAN worker also counts the rounds that it missed.
    hub = [n for n in nodes if n.node == COORDINATOR and (n.rounds or n.stopped is not None)]
    rounds = max((node.rounds for node in hub or nodes), default=0)
    return rounds, max((node.iterations for node in hub or nodes), default=0)


def result_of(log: Log) -> dict[str, Any]:
    """Returns the content of the run's `summary.json`, or `{}` if it is missing or unreadable."""
    with suppress(P2PGanError):
        if isinstance(log, RunDirectory):
            return log.read_summary()
    return {}


def gate_warnings(refused: int) -> list[str]:
    """Returns a line on the transfers that have exceeded `gate.norm`, if there are any."""
    return [str(_too_large(refused))] if refused > 0 else []


def _too_large(refused: int) -> Finding:
    what = f"{count_text(refused, 'vector')} refused as too large (`gate.norm`)"
    return Finding(kind="too_large", what=what, remedy=TOO_LARGE_REMEDY)


def _headless(records: Sequence[Record], known: set[str]) -> list[str]:
    """Returns the nodes not yet `known` whose first record here is not their first."""
    firsts = {record.node: record.seq for record in reversed(records)}
    return [node for node, seq in firsts.items() if seq and node and node not in known]


class RunState:
    """What a run's log has told so far. Every view takes its figures from here.

    It is given the records in batches, and may be asked between any two of them.

    Args:
        facts: what is known of the run's members before its first record, if more than its
            folder tells.
    """

    def __init__(self, log: Log, facts: Facts | None = None) -> None:
        self.log, self.run, self._records = log, "", 0
        self._facts = facts
        """What decides the outcome. It is not kept if the summary tells that, or if the records
        call the sites by name."""
        self._logged_outcome: RunOutcome | None = None
        self.history, self.course = RunHistory(), Course()
        self.clock, self.presence = self.history.clock, self.history.presence
        self.timings = Timings(self.clock)
        self.tally, self.troubles = VectorTally(ids=ids_in(log)), Troubles(self.history)
        self.recognitions = Recognitions()
        self._diagnosis: Diagnosis | None = None
        self.messages = MessageCounts()
        self._rounds: dict[str, schema.RoundFinished] = {}
        self._round_ends: dict[str, datetime] = {}
        self._round = timedelta()
        """The real time of the latest round."""
        self._busy_s: defaultdict[str, float] = defaultdict(float)
        self._stopped: dict[str, schema.NodeStopped] = {}
        self.quality: dict[str, schema.Quality] = {}
        self._origins: dict[str, str] = {}
        self._consensus: list[ConsensusPoint] = []
        self.walls: tuple[datetime, ...] = ()
        """The times of the earliest and the latest record."""

    @classmethod
    def read(cls, log: Log, *others: Reader, facts: Facts | None = None) -> Self:
        """Reads a whole log, and passes each record to the `others` too.

        Raises:
            RecordError: if the log cannot be read.
            ConfigError: if it does not hold the configuration, and `run.toml` cannot be read.
        """
        state = cls(log, facts)
        for records in map(list, skimmed_gulps(log)):  # a batch stays in the processor's cache
            state.add(records)
            for reader in others:
                for record in records:
                    reader.add(record)
        if not state.history.settings and isinstance(log, RunDirectory):
            state.history.settings = log.read_run_toml()
        state.settle(time.time())
        return state

    def add(self, records: Sequence[Record]) -> None:
        """Consumes the next batch of records, in log order."""
        self.count(records)
        others = [record for record in records if record.kind not in VECTORS]
        has_doubts = self.presence.doubts or not _OF_PEERS.isdisjoint([r.kind for r in others])
        for record in records if has_doubts else others:
            self.follow(record)

    def count(self, records: Sequence[Record]) -> dict[int, Drop]:
        """Counts and times the transfers of a batch, and returns the drops by their places in it.

        This is the first half of `add`. A view that replays the run then calls `follow` with each
        record, and may ask the `history` after each.
        """
        self._records, self._diagnosis = self._records + len(records), None
        self.run = self.run or records[0].run
        walls = sorted([*self.walls[:1], *[record.wall for record in records], *self.walls[1:]])
        self.walls = walls[0], walls[-1]
        if not self.clock.has_begun:
            self._begin(records)
        for node in _headless(records, self.tally.writers):
            self.presence.headless.add(node)
            if self._facts:
                self._facts.lack_start(node)
        if self._facts:
            for record in records:
                if record.kind not in _UNWEIGHED:
                    self._facts.add(record)
        self.presence.unsettle()
        self.timings.add_all(records)
        return self.tally.add_all(records)

    def _begin(self, records: Sequence[Record]) -> None:
        self.clock.see(records[0])
        if not (self._facts or ids_in(self.log) or _summed_outcome(self.log)):
            starts = (one.body.config for one in records if isinstance(one.body, schema.RunStarted))
            self._facts = expected_facts(self.log, next(starts, {}) or stored_tables(self.log))

    def follow(self, record: Record) -> None:
        """Notes what a counted record says of its node's progress, scores and health."""
        kind, node = record.kind, record.node
        body: Any = record.body
        if kind != "traffic" or self.presence.doubts:
            self.history.add(record)
        if kind == "round_finished":  # the frequent kinds skip the slow `match`
            self.course.add(node, body, self.presence.now_s)
            self._rounds[node] = body
            self._round = record.wall - self._round_ends.get(node, record.wall)
            self._round_ends[node] = record.wall
            self._busy_s[node] += (body.train_s or 0.0) + (body.exchange_s or 0.0)
        elif kind == "traffic":
            self.messages.add(node, body)
        elif kind not in VECTORS:
            self._add(record)

    def _add(self, record: Record) -> None:
        self.troubles.add(record, max(0.0, self.clock.since_s(record)))  # a clock may be set back
        self.recognitions.add(record)
        node, body = record.node, record.body
        match body:
            case schema.RunStarted():
                self.course.begin(body.config)
            case schema.NodeStarted():
                self._stopped.pop(node, None)
                self._round_ends.pop(node, None)
                self._mirror("up")
            case schema.NodeStopped():
                self._stopped[node] = body
                self._mirror(self.presence.state(node))
            case RunOutcome() if not node:
                self._logged_outcome = msgspec.convert(record.to_dict(), RunOutcome)
            case schema.Agreed():
                self._origins[node] = body.origin
            case schema.Quality():
                self.quality[node] = body
            case schema.Consensus():
                last_round = max(self.course.by_round, default=body.round)
                point = ConsensusPoint(
                    round=body.round,
                    iterations=body.iterations,
                    time_s=record.time_s if self.clock.is_virtual else None,
                    g=body.g,
                    d=body.d,
                    is_after=self.history.is_ending or body.round > last_round,
                )
                self._consensus.append(point)

    @property
    def has_matrix_coordinator(self) -> bool:
        """Whether the coordinator is only lockstep's mixing matrix, which logs no life."""
        is_unborn = COORDINATOR not in self.history.ends
        return self.clock.is_lockstep and self.course.has_coordinator and is_unborn

    def _mirror(self, state: NodeState) -> None:
        """Gives a worker's state to a coordinator that has none of its own."""
        if self.has_matrix_coordinator and state != "dead":
            self.presence.presume(COORDINATOR, state)
            self.presence.has_written(COORDINATOR)

    @property
    def told_bytes(self) -> int:
        """The payload that the sites without a log have sent, by their latest accounts."""
        return sum(
            one.other_bytes + sum(link[1] for link in one.links.values())
            for one in self.presence.accounts.values()
        )

    @property
    def payload_bytes(self) -> int:
        """The run's traffic, as far as it is known: all networks, images and feedback sent."""
        told = sum(one.other_bytes for one in self.presence.accounts.values())
        return sum(link.bytes_sent for link in self.links()) + self.messages.other_bytes + told

    def links(self) -> list[Edge]:
        """Returns what has crossed each link, by the logs, and by the accounts of other sites."""
        return self.tally.edges_with(self.presence.accounts.values())

    def traffic_text(self, sent_bytes: float) -> str:
        """Words the traffic of the nodes whose logs or accounts are there."""
        known = self.presence.known
        named = {*self.tally.nodes()}.union(*(one.links for one in self.presence.accounts.values()))
        if self.clock.is_simulated or known.issuperset(named):
            return traffic_text(sent_bytes, len((known | named) - {COORDINATOR}))
        return f"{bytes_text(sent_bytes)} sent by {names_text(known)}; the rest is unknown"

    def kinds(self) -> dict[str, Tally]:
        """Returns the messages that the logged nodes have sent, by kind."""
        return self.messages.kinds(self.tally.kinds())

    def curves(self) -> Curves:
        """Returns the scores and the consensus distance over the run."""
        scorer = scorer_of(self.history.settings)
        metric = own_title(scorer, self.history.task_metrics())
        if (counted := self.history.counted()) and not any(s.samples for s in counted.values()):
            metric = metric or "distance"  # stand-ins for networks make no images
        consensus = [
            replace(point, iterations=point.iterations or self.course.by_round.get(point.round))
            for point in self._consensus
        ]
        scores, trained = self.history.points(), self.history.before_last_step()
        return Curves(
            scores=scores, consensus=consensus, trained=trained, scorer=scorer, metric=metric
        )

    def partial(self) -> set[str]:
        """Returns the nodes whose logs lack a part. What these do not hold may have happened."""
        lagging = {node for node in self._lagging() if self.presence.state(node) != "dead"}
        return self.presence.headless | self.presence.outrun | lagging

    def _lagging(self) -> set[str]:
        """Returns the nodes without a stop from which others have more vectors than they logged."""
        going = {node for node, end in self.history.ends.items() if not end}
        return going and going & {one.sender for one in self.tally.loose().unsent}

    def evidence(self) -> Evidence:
        """Returns the measured times of the nodes and links."""
        outages = (one for one in self.troubles.outages if one.fault not in ("attack", "speed"))
        faulted = {node for one in outages if one.fault != "full_disk" for node in one.nodes}
        return Evidence(self.log, self.timings, self.history, self.tally, faulted, self.partial())

    def diagnosis(self) -> Diagnosis:
        """Returns what holds the run back."""
        self._diagnosis = self._diagnosis or diagnose(self.evidence())
        return self._diagnosis

    def advice(self, verdict: RunVerdict, warnings: Sequence[Finding] = ()) -> list[Finding]:
        """Returns what holds the run back, then the `warnings`, then any remedy of the verdict."""
        advice = [*self.diagnosis().findings, *warnings]
        if remedy := self.diagnosis().advice(verdict.remedy):
            advice.append(Finding(kind="verdict", what=verdict.title, remedy=remedy))
        return advice

    def settle(self, now_s: float, *, has_grown: bool = False, failed: Sequence[str] = ()) -> bool:
        """Judges the nodes whose records break off, and returns whether the log may still grow.

        `now_s` is the Unix time. A log that `has_grown` under our eyes is no old copy, whatever its
        writer's clock says. A supervisor has seen the processes of the `failed` nodes end.
        """
        recorded_s = self.walls[-1].timestamp() if self.walls and not has_grown else math.inf
        running = processes_of(self.log)
        has_finished = self.history.standing(is_live=True) == "finished"
        quiet_s = quiet_s_of(self._round.total_seconds(), has_finished=has_finished)
        may_grow = is_live(self.log, now_s, recorded_s, quiet_s)
        busy = {node for node in self._round_ends if running.get(node, running.get(""))}
        if "" in running and self.clock.is_simulated:
            running = {} if running[""] else dict.fromkeys(self.history.ends, False)
        at_s = self.clock.at_s(now_s) if may_grow else 0.0
        self.presence.settle(at_s, running, is_live=may_grow, is_over=False)
        standing = self.history.standing(is_live=may_grow)
        if standing in ("finished", "stopped") or (standing == "silent" and self._is_cut()):
            dead = dict.fromkeys([*self._summed_dead(), *failed], False)
            running, ahead = dead | running, self._lagging()
            self.presence.settle(at_s, running, is_live=may_grow, is_over=True, ahead=ahead)
        elif busy and not (self.clock.is_virtual or self.history.is_ending):
            self.presence.settle_stuck([*self._overdue(busy, at_s)])
        return may_grow

    def _is_cut(self) -> bool:
        """Returns whether the run's summary tells of more training than its log."""
        outcome, made = _summed_outcome(self.log), max(self.course.by_round.values(), default=0)
        return outcome is not None and outcome.iterations > made

    def _summed_dead(self) -> set[str]:
        """Returns the nodes without a stop whose processes were gone when the run was summed up."""
        going = {node for node, end in self.history.ends.items() if not end}
        if not (going and is_summed_up(self.log)):
            return set()
        if (outcome := _summed_outcome(self.log)) is None:
            return going
        return going & {n for one in outcome.problems if one.code == "died" for n in one.nodes}

    def _overdue(self, busy: set[str], at_s: float) -> Iterator[str]:
        """Yields those of the `busy` processes whose round takes very long without a cause."""
        settings, presence = self.history.settings, self.presence
        latest = {node: presence.changes(node)[-1] for node in presence.logged & {*presence.ends}}
        if any(state in ("paused", "asleep", "suspect") for _, state in latest.values()):
            return
        changed_s = max((since_s for since_s, _ in latest.values()), default=0.0)
        for node in busy & {COORDINATOR} or busy:  # a worker is not selected in every round
            body, end = self._rounds[node], self._round_ends[node]
            end = self.walls[-1] if self.clock.is_lockstep else end  # no node can fall behind
            has_more = body.iterations < (figure_in(settings, "iterations") or math.inf)
            has_time = (body.used_s or 0) < (60 * figure_in(settings, "minutes") or math.inf)
            idle_s = at_s - max(changed_s, self.clock.at_s(end.timestamp()))
            round_s = self.timings.nodes[node].round_s or self._round.total_seconds()
            limit_s = max(STUCK_S, STUCK_ROUNDS * round_s)
            if has_more and has_time and idle_s > limit_s and presence.state(node) == "up":
                yield node

    def outcome(self) -> RunOutcome | None:
        """Returns how the run has ended; `None` while it runs, or if its log breaks off."""
        log = self.log
        outcome = _summed_outcome(log) or self._assessed()
        if outcome and isinstance(log, RunDirectory) and withdrawn(log):  # that changes the weights
            outcome = replace(outcome, fingerprint=None, confirmed=[])
        return outcome and with_names(outcome, {node: name for name, node in ids_in(log).items()})

    def _assessed(self) -> RunOutcome | None:
        log, history = self.log, self.history
        summary = result_of(log) if is_summed_up(log) else {}
        is_over = summary or history.standing(is_live=True) in ("finished", "stopped")
        if not (is_over and self._records):
            return None
        if self._facts is None:
            return outcome_of(
                RunDirectory(log.path) if isinstance(log, RunDirectory) else Path(log)
            )
        facts, diverged = copy(self._facts), history.diverged - history.hostile
        facts.nodes = {n: one for n, one in facts.nodes.items() if n not in self.presence.outrun}
        facts.problems = [schema.Problem(code="diverged", nodes=[node]) for node in diverged]
        with suppress(msgspec.ValidationError):
            add_summary(facts, summary)
        return self._logged_outcome or assess(facts)

    def summary(self, outcome: RunOutcome | None = None) -> RunSummary:
        """Returns the summary of a run that has ended with `outcome`, if that is given."""
        history, tally, result = self.history, self.tally, result_of(self.log)
        first, last = self.walls or (datetime.now(UTC),) * 2
        real_fid = figure_in(result, "real", "fid")
        problems = outcome.problems if outcome else []
        failed = [node for one in problems if one.code == "process_failed" for node in one.nodes]
        is_live = self.settle(time.time(), failed=failed)
        verdict = history.verdict(is_live=is_live, real_fid=real_fid)
        nodes, edges, loose = self.nodes(), tally.edges(), tally.loose()
        scores = [*map(LoggedScore.of, history.counted().values())]
        rounds, iterations = progress_of(nodes)
        stored = [
            warning("reported", printable(one)) for one in unlogged_warnings(result, iterations)
        ]
        warnings = self._with_outcome([*self._warnings(nodes, loose), *stored], outcome)
        quality = {node: asdict(self.quality[node]) for node in sorted(self.quality, key=natural)}
        return RunSummary(
            run=self.run,
            settings={key: history.settings[key] for key in SETTINGS if key in history.settings},
            edition=edition_text(self.log, history.settings),
            nodes=nodes,
            rounds=rounds,
            iterations=iterations,
            wall_s=(last - first).total_seconds(),
            end_s=self.presence.now_s,
            spent_s=history.spent_s,
            virtual_s=history.virtual_s,
            records=self._records,
            **{name: sum(getattr(edge, name) for edge in edges) for name in _TOTALS},
            discarded_reasons=dict(tally.discarded.most_common()),
            dropped_reasons=dict((+tally.reasons).most_common()),
            copies=tally.copies,
            payload_bytes=self.payload_bytes,
            traffic=self.traffic_text(self.payload_bytes),
            unrecorded={kind: one for kind, one in self.kinds().items() if kind in UNRECORDED},
            on_way=loose.on_way,
            held=loose.held,
            elsewhere=loose.elsewhere,
            unaccounted=loose.unaccounted,
            troubled=self.troubles.nodes(),
            outages=self.troubles.outages,
            scorer=scorer_of(history.settings),
            scores=score_statistics(
                [(one.fid, one.ms) for one in scores],
                min((one.samples for one in scores), default=0),
                [one.of_all for one in scores if one.of_all is not None],
            ),
            quality=quality_statistics(quality) if quality else None,
            recognition={node: list(row) for node, row in self.recognitions.last.items()},
            curves=self.curves(),
            warnings=[*map(str, warnings)],
            too_large=self._too_large,
            hostile=sorted(history.hostile, key=natural),
            verdict=verdict,
            outcome=outcome,
            metrics=history.task_metrics(),
            diagnosis=self.diagnosis(),
            ranks_by_all=not history.obstacle(history.counted(), of_all=True),
            advice=self.advice(verdict, [*warnings, *apart_findings(result)]),
        )

    @property
    def _too_large(self) -> int:
        unrecorded = [times for (_, why), times in self.tally.refused.items() if why == "norm"]
        return self.tally.reasons["norm"] + sum(unrecorded)

    def nodes(self) -> list[NodeSummary]:
        """Returns each node's progress, scores and traffic."""
        presence, nodes = self.presence, []
        latest = self.history.scores()
        for row in self.tally.node_traffic(presence.accounts.values()):
            state, busy_s = presence.state(row.node), self._busy_s[row.node]
            node = NodeSummary(node=row.node, state=state, traffic=row, busy_s=busy_s)
            if account := presence.accounts.get(row.node):
                node.source = "account"
                node.rounds, node.iterations = account.round, account.iterations
            elif row.node not in presence.logged and row.node not in self.tally.writers:
                node.source = "peers"
            if (finished := self._rounds.get(row.node)) is not None:
                node.rounds, node.iterations = finished.round, finished.iterations
                node.loss_d, node.loss_g = finished.loss_d, finished.loss_g
            if (stop := self._stopped.get(row.node)) is not None:
                node.stopped = stop.reason
                node.rounds, node.iterations = stop.rounds, stop.iterations
            if node.state == "dead":
                node.stopped = "crash"
            if (scores := latest.get(row.node)) is not None:
                node.is_scored, node.fid, node.ms = True, scores.fid, scores.ms
                node.of_all = LoggedScore.of(scores).of_all
            nodes.append(node)
        return nodes

    def _with_outcome(self, warnings: list[Finding], outcome: RunOutcome | None) -> list[Finding]:
        """Returns each warning once. An outcome words for all nodes what single ones reported."""
        if outcome:
            problems = [
                Finding(
                    kind=p.code, nodes=p.nodes, what=printable(p.text), remedy=printable(p.remedy)
                )
                for p in told_once(outcome.problems)
            ]
            told = {printable(line) for lines in self.history.warnings.values() for line in lines}
            told |= {printable(one.text) for one in worded(outcome.problems)}
            missing = {*outcome.missing}
            told |= {str(one) for one in warnings if one.kind == "died" and missing >= {*one.nodes}}
            warnings = [one for one in warnings if str(one) not in told] + problems
        return [*{str(one): one for one in warnings}.values()]

    def _warnings(self, nodes: list[NodeSummary], loose: OpenVectors) -> Iterator[Finding]:
        """Yields a finding for each kind of problem that the log shows, the most serious first."""
        history, partial = self.history, self.partial()
        whole = [node for node in nodes if node.node not in partial]
        if partial:
            yield warning("outrun", "only a part of their logs is here", partial)
        else:
            yield from self._warnings_of_vectors(loose)
        for (kind, reason), times in self.tally.refused.items():
            what = f"{kind} refused {count_text(times, 'time')}: {printable(reason)}"
            yield warning("refused_messages", what)
        yield from self.troubles.warnings()
        if diverged := history.diverged - history.hostile:
            yield warning("diverged", "nodes that diverged (no finite score)", diverged)
        scored = history.curve.last().keys() - history.gone - partial
        if unscored := scored - history.counted().keys():
            yield warning("unscored", "not scored since a restart, so not in the mean", unscored)
        if self._too_large:
            yield _too_large(self._too_large)
        if any(node.traffic.sent for node in nodes if node.source == "log"):
            # MD-GAN's coordinator gets feedback, which is no vector; dead nodes get nothing.
            writers = self.tally.writers - {COORDINATOR} - history.gone
            living = [node.traffic for node in whole if node.node in writers]
            if deaf := [one.node for one in living if not one.received]:
                yield warning("deaf", "nodes that received no vectors", deaf)
            if mute := [one.node for one in living if one.received and not one.sent]:
                yield warning("mute", "nodes that sent no vectors", mute)
        yield from self._warnings_of_the_last_step(whole)

    def _warnings_of_vectors(self, loose: OpenVectors) -> Iterator[Finding]:
        """Yields the transfers that are not fully logged."""
        for kind, vectors, what in (
            ("unaccounted", loose.unaccounted, "no outcome was logged, although no node died"),
            ("unlogged_send", loose.unsent, "missing from the sender's log"),
        ):
            for one in vectors[:1]:
                way = f"from `{one.sender}` to `{one.receiver}` in round {one.round}"
                count = count_text(len(vectors), "vector")
                yield warning(kind, f"{what}: {count}, the first `{one.exchange}` {way}")
        if not loose.unsent and (wrong := self.tally.unbalanced()):
            names = names_text({f"{edge.sender}→{edge.receiver}" for edge in wrong})
            what = f"the counts of sent, received and dropped vectors do not add up: {names}"
            yield warning("unbalanced", what)
        if loose.elsewhere and len(self.tally.writers) > 1:  # a site has only its own log
            names = names_text({one.receiver for one in loose.elsewhere})
            count = count_text(len(loose.elsewhere), "vector")
            yield warning("elsewhere", f"sent to nodes whose logs are missing: {count} to {names}")

    def _warnings_of_the_last_step(self, nodes: list[NodeSummary]) -> Iterator[Finding]:
        """Yields the nodes that missed the last step, took it alone, or ended it differently."""
        scores = self.history.latest.current
        # A last step that further training has followed is that of a shorter run.
        after = {
            n.node: one
            for n in nodes
            if (one := scores.get(n.node)) and one.after and one.iterations >= n.iterations
        }
        ended = [n for n in nodes if n.is_scored and n.stopped]
        if absent := [n.node for n in ended if after and n.node not in after]:
            yield warning("missed_last_step", "did not take the last step", absent)
        if alone := [n.node for n in ended if n.node in after and after[n.node].round <= n.rounds]:
            yield warning("alone_in_last_step", "found nobody to take the last step with", alone)
        if len(holders := Counter(self._origins.values())) > 1:
            counts = ", ".join(f"{n} with the pair of `{one}`" for one, n in holders.most_common())
            what = f"after the last step not all nodes hold the same pair: {counts}"
            yield warning("unlike_pairs", what)
