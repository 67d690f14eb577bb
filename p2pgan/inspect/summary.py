"""The one reading of a log that all views share, and the summary that it gives."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Protocol, Self

import msgspec

from p2pgan.config._metrics import own_title
from p2pgan.config.scorers import metrics_of, scorer_of
from p2pgan.errors import P2PGanError
from p2pgan.files import natural
from p2pgan.inspect._diagnosis.diagnosis import diagnose
from p2pgan.inspect._diagnosis.evidence import Evidence
from p2pgan.inspect._diagnosis.findings import Diagnosis
from p2pgan.inspect._diagnosis.flow import TOO_LARGE_REMEDY
from p2pgan.inspect._diagnosis.timings import Timings
from p2pgan.inspect._named import ids_in
from p2pgan.inspect._stored_outcome import outcome_of
from p2pgan.inspect.troubles import NodeTroubles, Troubles
from p2pgan.inspect.vectors.accounts import OpenVector, OpenVectors
from p2pgan.inspect.vectors.exchanges import NodeTraffic, VectorTally, tally
from p2pgan.record._problems import warnings_of
from p2pgan.record.history import RunHistory, figure_in
from p2pgan.record.recognition import Recognitions
from p2pgan.record.rundir import Log, RunDirectory, skimmed_gulps
from p2pgan.record.schema import (
    UNRECORDED,
    VECTORS,
    Agreed,
    Consensus,
    FaultInjected,
    NodeStarted,
    NodeStopped,
    PeerLost,
    PeerRefused,
    Quality,
    Record,
    RoundFinished,
    RunOutcome,
    Scores,
    Tally,
)
from p2pgan.record.scores import (
    OfAll,
    Score,
    ScorePoint,
    quality_statistics,
    score_statistics,
)
from p2pgan.record.traffic import count_sent
from p2pgan.record.verdict import RunVerdict
from p2pgan.stored.summaries import unlogged_warnings
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, names_text
from p2pgan.types import COORDINATOR

SILENT_AFTER_S = 120.0
"""An unfinished run counts as running while its last record is younger than this."""


SETTINGS = ("algorithm", "dataset", "partition", "seed", "minutes")
"""Keys of the configuration that a summary repeats."""


class ConsensusPoint(msgspec.Struct, frozen=True, kw_only=True):
    """How far the nodes' generators (`g`) and discriminators (`d`) are from their mean."""

    round: int
    iterations: int | None
    """Iterations per node, if the log has them."""
    time_s: float | None = None
    """Virtual seconds, if the run is in virtual time."""
    g: float | None
    d: float | None


class Curves(msgspec.Struct, frozen=True, kw_only=True):
    """Scores and consensus distance over the run."""

    scores: list[ScorePoint]
    consensus: list[ConsensusPoint]
    scorer: str = ""
    """The scorer's name, which determines the names of the scores."""
    metric: str = ""
    """The name of the main score, if a task has given it one."""


class NodeSummary(msgspec.Struct, kw_only=True):
    """A node's progress, latest losses and scores, and counts of weight transfers."""

    node: str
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
        return {None: "no end on record", "crash": "died"}.get(self.stopped, self.stopped or "")

    @property
    def fid_all(self) -> float | None:
        """FID against all nodes' test images."""
        return None if self.of_all is None else self.of_all.fid


class PeerEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A report by `node` that it lost contact with `peer`, or that their handshake was refused."""

    node: str
    peer: str
    reason: str


class RunSummary(msgspec.Struct, frozen=True, kw_only=True):
    """Totals, scores and warnings of a run."""

    run: str
    settings: dict[str, Any]
    """Algorithm, data set, partition, seed and minutes, if the log or `run.toml` has them."""
    nodes: list[NodeSummary]
    rounds: int
    """The coordinator's rounds if it has a log, else the maximum over nodes."""
    iterations: int
    """The coordinator's iterations if it has a log, else the maximum over nodes."""
    wall_s: float
    """Seconds from the first record to the last."""
    spent_s: float = 0.0
    """The same without pauses, which is how long the run has taken."""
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
    """The run's traffic: `bytes_sent`, and the images and feedback in `unrecorded`."""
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
    peers_lost: list[PeerEvent]
    peers_refused: list[PeerEvent]
    troubled: list[NodeTroubles]
    """Nodes that died, restarted, were suspected or lost by peers, or could not save."""
    faults: int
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
    return RunState.read(log, *others).judged()


def read_summary(log: Log) -> tuple[RunSummary, RunHistory]:
    """Returns the summary of a run whose outcome is still to be found, and its history."""
    state = RunState.read(log)
    return state.summary(), state.history


def result_of(log: Log) -> dict[str, Any]:
    """Returns the content of the run's `summary.json`, or `{}` if it is missing or unreadable."""
    with suppress(P2PGanError):
        if isinstance(log, RunDirectory):
            return log.read_summary()
    return {}


def unaccounted(log: Log) -> list[OpenVector]:
    """Returns the weight transfers whose outcome was never logged, although no process died.

    Any such transfer indicates a bug or an incomplete log.

    Raises:
        RecordError: if the log cannot be read.
    """
    return tally(log).loose().unaccounted


def gate_warnings(refused: int) -> list[str]:
    """Returns a list with one warning if any received weights were rejected as too large.

    `refused` is the number of transfers that exceeded the limit `gate.norm`.
    """
    if refused <= 0:
        return []
    count = count_text(refused, "vector")
    return [f"{count} refused as too large (`gate.norm`); {TOO_LARGE_REMEDY}"]


class RunState:
    """What a run's log has told so far. Every view takes its figures from here.

    It is given the records in batches, and may be asked between any two of them.
    """

    def __init__(self, log: Log) -> None:
        self.log, self._run = log, ""
        self.tally, self._timings = VectorTally(ids=ids_in(log)), Timings()
        self._diagnosis: Diagnosis | None = None
        self._kinds: dict[str, Tally] = {}
        self._rounds: dict[str, RoundFinished] = {}
        self._busy_s: defaultdict[str, float] = defaultdict(float)
        self._stopped: dict[str, NodeStopped] = {}
        self._troubles = Troubles()
        self.history = self._troubles.history
        self._quality: dict[str, Quality] = {}
        self._recognitions = Recognitions()
        self._scores_after: dict[str, Scores] = {}
        self._origins: dict[str, str] = {}
        self._consensus: list[ConsensusPoint] = []
        self._iterations_at: dict[int, int] = {}
        self._lost: list[PeerEvent] = []
        self._refused: list[PeerEvent] = []
        self._faults = self._records = 0
        self._first: datetime | None = None
        self._last: datetime | None = None

    @classmethod
    def read(cls, log: Log, *others: Reader) -> Self:
        """Reads a whole log, and passes each record to the `others` too.

        Raises:
            RecordError: if the log cannot be read.
            ConfigError: if it does not hold the configuration, and `run.toml` cannot be read.
        """
        state = cls(log)
        for records in map(list, skimmed_gulps(log)):  # a batch stays in the processor's cache
            state.add(records)
            for reader in others:
                for record in records:
                    reader.add(record)
        if not state.history.settings and isinstance(log, RunDirectory):
            state.history.settings = log.read_run_toml()
        return state

    @property
    def payload_bytes(self) -> int:
        """The run's traffic: all networks, images and feedback that were sent."""
        unrecorded = (self._kinds[kind] for kind in UNRECORDED if kind in self._kinds)
        vectors = sum(row.bytes_sent for row in self.tally.node_traffic())
        return vectors + sum(tally.payload_bytes for tally in unrecorded)

    def evidence(self) -> Evidence:
        """Returns the measured times of the nodes and links."""
        return Evidence(self.log, self._timings, self.history, self.tally)

    def diagnosis(self) -> Diagnosis:
        """Returns what holds the run back."""
        self._diagnosis = self._diagnosis or diagnose(self.evidence())
        return self._diagnosis

    def judged(self) -> RunSummary:
        """Returns the summary with the run's outcome, if it has one."""
        summary = self.summary()
        if (outcome := outcome_of(self.log, self.history)) is None:
            return summary
        # The outcome has judged what single nodes have warned of, and words it for all of them.
        told = {printable(line) for lines in self.history.warnings.values() for line in lines}
        told |= {printable(problem.text) for problem in outcome.problems}
        further = [line for line in summary.warnings if line not in told]
        warnings = dict.fromkeys([*further, *map(printable, warnings_of(outcome.problems))])
        return msgspec.structs.replace(summary, outcome=outcome, warnings=[*warnings])

    def add(self, records: Sequence[Record]) -> None:
        """Consumes the next batch of records, in log order."""
        self._records, self._diagnosis = self._records + len(records), None
        self._timings.add_all(records)
        walls = [record.wall for record in records]
        if self._first is None or self._last is None:
            self._run, self._first, self._last = records[0].run, walls[0], walls[0]
        self._first, self._last = min(self._first, *walls), max(self._last, *walls)
        self.tally.add_all(records)
        for record in [record for record in records if record.kind not in VECTORS]:
            self._troubles.add(record)
            body: Any = record.body
            if record.kind == "round_finished":  # the two frequent kinds skip the slow `match`
                self._add_round(record.node, body)
            elif record.kind == "traffic":
                if not body.sent.keys().isdisjoint(UNRECORDED):
                    count_sent(self._kinds, body)
            else:
                self._add(record)
        self._troubles.saw(records)

    def _add_round(self, node: str, body: RoundFinished) -> None:
        self._rounds[node] = body
        self._busy_s[node] += (body.train_s or 0.0) + (body.exchange_s or 0.0)
        self._iterations_at.setdefault(body.round, body.iterations)

    def _add(self, record: Record) -> None:
        self._recognitions.add(record)
        node, body = record.node, record.body
        match body:
            case Scores() if body.after is not None:
                self._scores_after[node] = body  # not part of the training curve
            case NodeStarted():
                self._stopped.pop(node, None)
            case NodeStopped():
                self._stopped[node] = body
            case Agreed():
                self._origins[node] = body.origin
            case Quality():
                self._quality[node] = body
            case Consensus():
                point = ConsensusPoint(
                    round=body.round,
                    iterations=body.iterations,
                    time_s=record.time_s if self.history.is_virtual else None,
                    g=body.g,
                    d=body.d,
                )
                self._consensus.append(point)
            case PeerLost():
                self._lost.append(PeerEvent(node=node, peer=body.peer, reason=body.reason))
            case PeerRefused():
                who = "refused them" if body.by == "us" else "refused by them"
                reason = f"{who}: {body.reason}"
                self._refused.append(PeerEvent(node=node, peer=body.peer, reason=reason))
            case FaultInjected() if not (body.detail or "").startswith("ends"):
                self._faults += 1

    def summary(self) -> RunSummary:
        """Returns the summary without an outcome."""
        history, gone, result = self.history, self.history.gone, result_of(self.log)
        config = history.settings
        silent_s = (datetime.now(UTC) - self._last).total_seconds() if self._last else 0
        is_live = not result and silent_s < SILENT_AFTER_S
        every = {node: Score.of(one) for node, one in history.latest.without(gone).items()}
        last_scores = {node: every[node] for node in history.counted()}
        rows = self.tally.node_traffic()
        nodes = [self._node(row, every) for row in rows]
        for node in nodes:
            if node.node in gone:
                node.stopped = "crash"
        edges = self.tally.edges()
        loose = self.tally.loose()
        # An FL-GAN worker also counts the rounds that it missed.
        hub = [n for n in nodes if n.node == COORDINATOR and (n.rounds or n.stopped is not None)]
        iterations = max((node.iterations for node in hub or nodes), default=0)
        stored = map(printable, unlogged_warnings(result, iterations))
        return RunSummary(
            run=self._run,
            settings={key: config[key] for key in SETTINGS if key in config},
            nodes=nodes,
            rounds=max((node.rounds for node in hub or nodes), default=0),
            iterations=iterations,
            wall_s=(self._last - self._first).total_seconds() if self._first and self._last else 0,
            spent_s=history.spent_s,
            virtual_s=history.virtual_s,
            records=self._records,
            sent=sum(row.sent for row in rows),
            received=sum(row.received for row in rows),
            mixed=sum(edge.mixed for edge in edges),
            judged=sum(edge.judged for edge in edges),
            discarded=sum(edge.discarded for edge in edges),
            discarded_reasons=dict(self.tally.discarded.most_common()),
            dropped=sum(edge.dropped for edge in edges),
            dropped_reasons=dict((+self.tally.reasons).most_common()),
            copies=self.tally.copies,
            bytes_sent=sum(row.bytes_sent for row in rows),
            unrecorded={kind: self._kinds[kind] for kind in UNRECORDED if kind in self._kinds},
            on_way=loose.on_way,
            held=loose.held,
            elsewhere=loose.elsewhere,
            unaccounted=loose.unaccounted,
            peers_lost=self._lost,
            peers_refused=self._refused,
            troubled=self._troubles.nodes(),
            faults=self._faults,
            scorer=scorer_of(config),
            scores=score_statistics(
                [(scores.fid, scores.ms) for scores in last_scores.values()],
                min((scores.samples for scores in last_scores.values()), default=0),
                [scores.of_all for scores in last_scores.values() if scores.of_all is not None],
            ),
            quality=self._quality_statistics(),
            recognition={node: list(row) for node, row in self._recognitions.last.items()},
            curves=Curves(
                scores=history.points(),
                consensus=self._consensus_curve(),
                scorer=scorer_of(config),
                metric=own_title(scorer_of(config), history.task_metrics()),
            ),
            warnings=[*dict.fromkeys([*self._warnings(nodes, last_scores, loose), *stored])],
            metrics=history.task_metrics(),
            ranks_by_all=not history.comparability.obstacle(history.counted(), of_all=True),
            too_large=self._too_large,
            diagnosis=self.diagnosis(),
            payload_bytes=self.payload_bytes,
            hostile=sorted(history.hostile, key=natural),
            verdict=history.verdict(is_live=is_live, real_fid=figure_in(result, "real", "fid")),
        )

    @property
    def _too_large(self) -> int:
        unrecorded = [times for (_, why), times in self.tally.refused.items() if why == "norm"]
        return self.tally.reasons["norm"] + sum(unrecorded)

    def _node(self, row: NodeTraffic, last_scores: Mapping[str, Score]) -> NodeSummary:
        summary = NodeSummary(node=row.node, traffic=row, busy_s=self._busy_s[row.node])
        if (finished := self._rounds.get(row.node)) is not None:
            summary.rounds, summary.iterations = finished.round, finished.iterations
            summary.loss_d, summary.loss_g = finished.loss_d, finished.loss_g
        if (stopped := self._stopped.get(row.node)) is not None:
            summary.stopped = stopped.reason
            summary.rounds, summary.iterations = stopped.rounds, stopped.iterations
        if (scores := last_scores.get(row.node)) is not None:
            summary.is_scored, summary.fid, summary.ms = True, scores.fid, scores.ms
            summary.of_all = scores.of_all
        return summary

    def _quality_statistics(self) -> dict[str, Any] | None:
        nodes = sorted(self._quality, key=natural)
        rows = {node: msgspec.structs.asdict(self._quality[node]) for node in nodes}
        return quality_statistics(rows) if rows else None

    def _consensus_curve(self) -> list[ConsensusPoint]:
        return [
            msgspec.structs.replace(
                point, iterations=point.iterations or self._iterations_at.get(point.round)
            )
            for point in self._consensus
        ]

    def _warnings(
        self, nodes: list[NodeSummary], last: Mapping[str, Score], loose: OpenVectors
    ) -> Iterable[str]:
        """Yields the summary's warnings, one line per kind of problem, most serious first.

        `last` holds each node's latest score, and `loose` the transfers without a logged outcome.
        """
        yield from self._warnings_of_vectors(loose)
        yield from self._troubles.warnings()
        yield from self._warnings_of_scores(last)
        yield from gate_warnings(self._too_large)
        if any(node.traffic.sent for node in nodes):
            # MD-GAN's coordinator gets feedback, which is no vector; dead nodes get nothing.
            writers = self.tally.writers - {COORDINATOR}
            listening = [
                node.traffic for node in nodes if node.node in writers and node.stopped != "crash"
            ]
            if deaf := [of.node for of in listening if not of.received]:
                yield f"nodes that received no vectors: {names_text(deaf)}"
            if mute := [of.node for of in listening if of.received and not of.sent]:
                yield f"nodes that sent no vectors: {names_text(mute)}"
        yield from self._warnings_of_the_last_step(nodes)

    def _warnings_of_scores(self, last: Mapping[str, Score]) -> Iterable[str]:
        if diverged := self.history.diverged - self.history.hostile:
            yield f"nodes that diverged (no finite score): {names_text(diverged)}"
        dead = self._troubles.gone | self._troubles.crashed
        if unscored := self.history.curve.last().keys() - last.keys() - dead:
            yield f"not scored since a restart, so not in the mean: {names_text(unscored)}"

    def _warnings_of_vectors(self, loose: OpenVectors) -> Iterable[str]:
        """Yields warnings about weight transfers that were refused or are not fully logged.

        `loose` lists the transfers without a logged outcome.
        """
        for vectors, what in (
            (loose.unaccounted, "no outcome was logged, although no node died"),
            (loose.unsent, "missing from the sender's log"),
        ):
            if vectors:
                one = vectors[0]
                yield (
                    f"{what}: {count_text(len(vectors), 'vector')}, the first `{one.exchange}` "
                    f"from `{one.sender}` to `{one.receiver}` in round {one.round}"
                )
        if not loose.unsent and (wrong := self.tally.unbalanced()):
            names = names_text({f"{edge.sender}→{edge.receiver}" for edge in wrong})
            yield f"the counts of sent, received and dropped vectors do not add up: {names}"
        if loose.elsewhere and len(self.tally.writers) > 1:  # a site has only its own log
            receivers = {one.receiver for one in loose.elsewhere}
            count = count_text(len(loose.elsewhere), "vector")
            yield f"sent to nodes whose logs are missing: {count} to {names_text(receivers)}"
        for (kind, reason), times in self.tally.refused.items():
            yield f"{kind} refused {count_text(times, 'time')}: {printable(reason)}"

    def _warnings_of_the_last_step(self, nodes: list[NodeSummary]) -> Iterable[str]:
        """Yields warnings on the phase after training that gives all nodes the same
        networks.

        A node may have missed that phase, found no partner for it, or ended with different
        networks.
        """
        absent, alone = [], []
        for node in nodes:
            scores = self._scores_after.get(node.node)
            if scores is None and self._scores_after and node.is_scored:
                absent.append(node.node)
            elif scores is not None and scores.round <= node.rounds:
                alone.append(node.node)
        if absent:
            yield f"did not take the last step: {names_text(absent)}"
        if alone:
            yield f"found nobody to take the last step with: {names_text(alone)}"
        holders = Counter(self._origins.values())
        if len(holders) > 1:
            counts = ", ".join(
                f"{count} with the pair of `{origin}`" for origin, count in holders.most_common()
            )
            yield f"after the last step not all nodes hold the same pair: {counts}"
