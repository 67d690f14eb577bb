"""The base of both lockstep engines: the loop over rounds, the log and time accounting."""

import math
import multiprocessing
import os
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Literal

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.config.scorers import as_numbers, of_numbers
from p2pgan.devices import wait_for
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.gan.model import Model
from p2pgan.gan.scoring.quality import MeasuredQuality
from p2pgan.gan.scoring.scores import Scores
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.mixing.averaging import consensus_of
from p2pgan.plan import extending
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.reading import has_secrets
from p2pgan.plan.scoring import as_logged, scores_record
from p2pgan.plan.start import attacks
from p2pgan.protocol.stopping import Patience
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.scores import OfAll, spread
from p2pgan.record.writer import RecordWriter
from p2pgan.results.gaps import sites_compared, warn_of
from p2pgan.results.scoring_step import keep_if_best, scores_for_log
from p2pgan.results.summary import Costs, LastStepResult, Standings, consensus_record
from p2pgan.seeds import EVERYONE
from p2pgan.sim.output import save_node_samples, with_relative_path
from p2pgan.sim.parallel.ranks import RankNodes
from p2pgan.types import Net


@dataclass
class Simulation(ABC):
    """Base class of the synchronous simulations, in which all nodes train and then all exchange.

    `run` trains to the end and may be interrupted; `save` then stores the current networks.
    """

    plan: LoadedPlan
    rank: RankNodes
    """The nodes of this process."""
    directory: RunDirectory
    records: RecordWriter | None
    """`None` at all ranks but the first."""
    time_s: Callable[[], float]
    """A monotonic clock, for the speed in the summary."""
    on_round: Callable[[Simulation], None]
    """Called after every round."""

    round: int = 0
    """Rounds finished, without those of the last step."""
    last_rounds: int = 0
    """Rounds of the last step. The log continues their numbers from `round`."""
    last_step: LastStepResult | None = None
    """The result of the last step, once it is over."""
    _apart: tuple[str, ...] = field(default=(), init=False)
    """The honest nodes that the last step has left without a majority."""
    iterations: int = 0
    """Iterations of each node so far."""
    repeated: int = 0
    """Further iterations that earlier starts have taken and lost, but whose ε is spent."""
    messages: int = 0
    """Vectors sent. Only the first rank counts traffic."""
    bytes_total: int = 0
    kinds: dict[str, schema.Tally] = field(default_factory=dict)
    """Traffic by kind of message."""
    costs: Costs = field(default_factory=Costs)
    saved_iterations: int | None = None
    """Iterations of each node in the checkpoints on disk; `None`: there are none."""
    scores: list[Scores] = field(default_factory=list)
    """The latest scores of all honest generators."""
    scored_round: int | None = None
    """The round that `scores` and `consensus` belong to."""
    distances: dict[Net, np.ndarray] = field(default_factory=dict)
    """How far the networks of each honest node are from their mean, in the run's order."""
    quality: dict[str, MeasuredQuality] = field(default_factory=dict)
    """The latest quality of every measured node."""
    recognition: dict[str, list[float]] = field(default_factory=dict)
    """How well each honest node's discriminator recognized each class at the latest scoring."""
    on_state: Callable[[Simulation], None] = lambda simulation: None
    """Called between two rounds when `state` should be saved."""

    def __post_init__(self) -> None:
        self.length = self.plan.length
        """The planned length, as far as a time limit has not corrected it."""
        self.patience = Patience(self.plan.config.score.patience)
        self._is_resumed = self.is_diverged = False

    def state(self) -> Iterator[bytes]:
        """Yields, as a series of byte strings, all state that this process needs to resume."""
        counts = [self.round, self.iterations, self.messages, self.bytes_total]
        yield packed([counts, self.kinds, self.costs, self.patience])
        yield packed([self.scores, self.scored_round, self.distances, self.recognition])

    def restore(self, pieces: Iterator[bytes]) -> None:
        """Loads the byte strings that `state` yielded, so that the run continues from there."""
        counts, kinds, costs, patience = unpacked(next(pieces), self.plan.device)
        self.round, self.iterations, self.messages, self.bytes_total = counts
        self.kinds, self.costs = msgspec.convert(kinds, dict[str, schema.Tally]), Costs(**costs)
        restored(self.patience, patience)
        scores, self.scored_round, self.distances, self.recognition = unpacked(
            next(pieces), self.plan.device
        )
        self.scores = msgspec.convert(scores, list[Scores])
        self._is_resumed = True

    def run(self) -> None:
        """Runs the remaining rounds, then any final quality measurement and final vote or
        averaging."""
        with self._timed("log_s"):
            if not self._is_resumed:
                for node in self._nodes():
                    self._record(schema.NodeStarted(), node)
                    if node in self.plan.attackers:
                        self._record(attacks(self.plan.config), node)
            self._flush()  # a first round may be long
        while self.round < self.length.rounds and not self.patience.is_over:
            if self.round == self.length.rounds - 1:
                self.offer_state()
            self._play_round()
            if has_secrets(self.plan.config) and self.plan.price.is_once:
                self._save()  # before anything shows them, so that a restart draws no new noise
            if self._has_diverged():  # the last checkpoint and the best networks stay as they are
                self.score()
                return self.on_round(self)
            if self.length.is_scored(self.round):
                self.score()
            if self.scored_round == self.round and self.scores:
                self._keep_best()
                fids = [one.fid for one in self.scores]
                if self.plan.model.kind.is_site_model:  # the sound sites go on alone
                    fids = [*filter(math.isfinite, fids)] or fids
                self.patience.note(spread(fids).mean)
            with self._timed("log_s"):
                if self._is_saved_now():
                    self._save()
                self._flush()  # for live readers, and in case of a crash
            if self._is_saved_now() or self.patience.is_over:
                self.offer_state()
            self.on_round(self)
        if self.patience.is_over and self.scored_round != self.round:  # resumed with lower limit
            self.score()
        if self.plan.config.final == "none" and self._unite():
            self.score()
        if self.plan.config.score.final_samples:
            self.measure()
        if self.plan.config.final != "none":
            self._take_last_step()
        return None

    def checkpoint(self) -> None:
        """Saves the networks, and the state to resume from, between two rounds."""
        if self.round < self.length.rounds and not (self.last_rounds or self.is_diverged):
            self.offer_state()  # first, so that saved networks always have a state to resume
            with self._timed("log_s"):
                self._save()

    def _unite(self) -> bool:
        """Gives every node the work of all sites, if the run ends without its usual last step.

        Returns whether the generators have changed, which outdates their scores.
        """
        return False

    def _has_diverged(self) -> bool:
        """Returns whether no honest generator is finite, in which case training cannot recover."""
        is_sound = any(vector_P.sum().isfinite() for vector_P in self._honest_generators())
        self.is_diverged = not self.rank.anywhere(is_sound)
        return self.is_diverged

    def _honest_generators(self) -> Iterable[Tensor]:
        try:
            return [self.generator]
        except NotImplementedError:  # a subclass that shows no generator is taken to be sound
            return [torch.zeros(1)]

    def end_at(self, iterations: int) -> None:
        """Gives the run another total length, beyond the finished rounds, and stores it."""
        self.length = self.length._replace(iterations=iterations)
        assert self.length.rounds > self.round
        extending.store_values({"iterations": iterations}, self.directory)

    @property
    @abstractmethod
    def generator(self) -> Tensor:
        """The flattened weights of this process's first generator: its EMA, if one is kept."""

    def offer_state(self) -> None:
        """Calls the `on_state` callback, which saves the state needed to resume the run.

        It does nothing after divergence or after the last round. The last round differs from the
        others (it may be shorter, for example), so a run that is extended later resumes from before
        it.
        """
        if self.round < self.length.rounds and not (self.last_rounds or self.is_diverged):
            with self._timed("log_s"):
                self.on_state(self)

    def _keep_best(self) -> None:
        """Saves a "best" checkpoint for every node whose latest FID is its lowest so far."""
        plan = self.plan
        scored = [node for node in plan.generators if node not in plan.attackers]
        fids = {node: scores.fid for node, scores in zip(scored, self.scores, strict=True)}
        with self._timed("log_s"):
            for networks in self._checkpoints():
                last = self.directory.checkpoint(networks.node)
                keep_if_best(plan, last, networks, fids.get(networks.node))

    def _checkpoints(self) -> Iterator[Checkpoint]:
        """Yields a checkpoint for every node with a generator; only process 0 gets any."""
        return iter(())

    @abstractmethod
    def _nodes(self) -> Iterable[str]:
        """Returns the nodes that appear in the log."""

    @abstractmethod
    def _play_round(self) -> None:
        """Trains and exchanges for one round."""

    @abstractmethod
    def _save(self) -> None:
        """Writes every node's checkpoint."""

    @abstractmethod
    def _take_last_step(self) -> None:
        """Makes the nodes converge after training, by vote or averaging (the setting `final`)."""

    @abstractmethod
    def measure(self) -> None:
        """Computes and logs all generator quality metrics, on `score.final_samples` images."""

    @abstractmethod
    def score(self) -> None:
        """Computes and logs the generators' scores, such as FID, and how far the nodes disagree."""

    @abstractmethod
    def save(self, reason: str) -> None:
        """Writes all checkpoints and logs that the nodes have stopped.

        Raises:
            CheckpointError: if a checkpoint cannot be written.
        """

    @abstractmethod
    def close(self) -> None:
        """Ends the worker processes, if any."""

    @property
    def busy_s(self) -> float:
        """Seconds of training and exchanging; scoring, logging and start-up left out."""
        return self.costs.train_s + self.costs.exchange_s

    @property
    def consensus(self) -> dict[Net, float]:
        """For each network, the root-mean-square distance of the nodes' weights from their mean."""
        return {net: consensus_of(distances_N) for net, distances_N in self.distances.items()}

    def standing(self, *, measured: bool = True) -> Standings:
        """Returns the latest scores and how far the nodes disagree, for the run's summary.

        With `measured`, the result also includes the full quality metrics.
        """
        return Standings(
            scores=[(scores.fid, scores.ms) for scores in self.scores],
            of_all=[of_all for scores in self.scores if (of_all := self._of_all(scores))],
            consensus=self.consensus,
            quality=dict(self.quality) if measured else {},
            recognition=dict(self.recognition),
        )

    def _of_all(self, scores: Scores) -> OfAll | None:
        """Returns the FID in `scores` that was computed against all nodes' test images together.

        The result is `None` unless the nodes share statistics of their test images.
        """
        shared = self.plan.scoring.shared_reference
        if shared is None or scores.fid_all is None:
            return None
        return OfAll(scores.fid_all, shared.nodes, shared.real.samples)

    @property
    def epsilon(self) -> float | None:
        """The largest privacy budget that a node has spent; `None` without privacy."""
        spent = [self._epsilon(node) for node in self.plan.generators]
        return max((epsilon for epsilon in spent if epsilon is not None), default=None)

    def _is_saved_now(self) -> bool:
        """Returns whether a checkpoint is due after this round. `save` handles the last round."""
        every = self.plan.config.engine.checkpoint_every
        return every > 0 and self.round % every == 0 and self.round < self.length.rounds

    def _score_generator(self, vector_P: Tensor, node: str) -> Scores:
        plan, shared = self.plan, self.plan.scoring.shared_reference
        is_result = self.round >= self.length.rounds if plan.system.hubs else self.last_rounds > 0
        return scores_for_log(plan, vector_P, node, shared, is_result=is_result)

    def _of_all_ranks(self, own: Sequence[Scores]) -> dict[str, Scores]:
        """Returns the scores of every honest node, given those of this process's nodes."""
        plan = self.plan
        figures = [
            [
                one.fid,
                one.ms,
                one.samples,
                one.fid_all,
                one.initial_fid,
                *as_numbers(one.uncertainty),
            ]
            for one in own
        ]
        rows = self.rank.gather(np.array(figures, dtype=np.float64)).tolist()
        metrics = {plan.nodes[at]: one.metrics for at, one in zip(self.rank.own, own, strict=True)}
        is_shared = plan.scoring.shared_reference is not None
        return {
            node: Scores(
                fid,
                ms,
                int(samples),
                fid_all if is_shared else None,
                metrics.get(node),
                of_numbers(margins),
                None if math.isnan(initial) else initial,
            )
            for node, (fid, ms, samples, fid_all, initial, *margins) in zip(
                plan.nodes, rows, strict=True
            )
            if node not in plan.attackers
        }

    def _finish_scoring(self, scores: Mapping[str, Scores], sampled: Mapping[str, Tensor]) -> None:
        """Stores and logs this round's `scores`, and saves sample images.

        `sampled` holds the weights of the generators to save images of, by node.
        """
        self.scores = list(scores.values())
        with self._timed("log_s"):
            self._record_scores(scores)
            self._record_recognition()
        self._save_samples(sampled)
        self._compare_sites()
        self.scored_round = self.round

    def _compare_sites(self) -> None:
        """Logs whether the sites' images disagree, by the first generator."""
        if self.records is None or not self.plan.model.sites:
            return
        with self._timed("score_s"):
            if compared := sites_compared(self.plan, self.generator, self.iterations):
                self._record(compared, self.plan.generators[0])
                warn_of(compared, self.directory)

    def _record_scores(self, scores: Mapping[str, Scores]) -> None:
        """Logs each node's scores, and how far the nodes' weights are from their mean."""
        final = self.plan.config.final
        after = final if self.last_rounds and final != "none" else None
        shared, round_ = self.plan.scoring.shared_reference, self._log_round
        for node, own in scores.items():
            body = scores_record(
                own,
                shared,
                round_=round_,
                iterations=self.iterations,
                epsilon=self._epsilon(node),
                after=after,
            )
            self._record(as_logged(body, self.plan.model), node)
        self._record(consensus_record(self.plan.honest, self.distances, round_, self.iterations))

    def _save_samples(self, generators: Mapping[str, Tensor]) -> None:
        """Saves sample images from `generators` (flattened weights by node), in process 0 only."""
        if self.records is None:
            return
        with self._timed("score_s"):
            for node, vector_P in generators.items():
                saved = save_node_samples(
                    self.plan, self.directory, node, vector_P, self.iterations
                )
                if saved is not None:
                    self._record(saved, node)

    def _checkpoint(
        self, node: str, vectors: Mapping[Net, Tensor], ema: Tensor | None = None
    ) -> Checkpoint:
        run = self.directory.path.name
        return Checkpoint(vectors=vectors, ema=ema, run=run, node=node, iterations=self.iterations)

    def _write_checkpoint(self, checkpoint: Checkpoint, model: Model) -> None:
        path = self.directory.checkpoint(checkpoint.node)
        save(path, checkpoint, model)
        saved = schema.CheckpointSaved(path=str(path), iterations=self.iterations)
        self._record(with_relative_path(saved, self.directory), checkpoint.node)

    @abstractmethod
    def _epsilon(self, node: str) -> float | None:
        """Returns the privacy budget that a node has spent; `None` without privacy."""

    def _record_recognition(self) -> None:
        samples = self.plan.config.score.samples
        for node, classes in self.recognition.items():
            body = schema.Recognition(
                iterations=self.iterations, samples=samples, classes=list(classes)
            )
            self._record(body, node)

    def _record_quality(self) -> None:
        with self._timed("log_s"):
            for node, quality in self.quality.items():
                metrics = asdict(quality)
                body = schema.Quality(round=self._log_round, iterations=self.iterations, **metrics)
                self._record(body, node)
            self._flush()

    @property
    def _log_round(self) -> int:
        return self.round + self.last_rounds

    def _record(self, body: schema.Body, node: str = EVERYONE) -> None:
        # All nodes step together, so one count of rounds is a Lamport clock for all of them.
        if self.records is not None:
            self.records.write(body, node=node, clock=self._log_round)

    def _flush(self) -> None:
        if self.records is not None:
            self.records.flush()

    @contextmanager
    def _timed(self, part: Literal["train_s", "exchange_s", "score_s", "log_s"]) -> Iterator[None]:
        """Adds the duration of the `with` block to the field of `self.costs` named `part`."""
        is_busy = part in ("train_s", "exchange_s")
        start_s, used_s = self.time_s(), processor_s() if is_busy else 0.0
        yield
        wait_for(self.plan.device)  # queued GPU work belongs to this part
        parts = asdict(self.costs)
        parts["processor_s"] += processor_s() - used_s if is_busy else 0.0
        self.costs = Costs(**parts | {part: parts[part] + self.time_s() - start_s})


def processor_s() -> float:
    """Returns the processor seconds that this process and its child processes have used."""
    total_s = time.process_time()
    for child in multiprocessing.active_children():
        with suppress(OSError):  # it has just ended, or this is not Linux, where workers fork
            fields = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()
            user_ticks, system_ticks = map(int, fields[11:13])
            total_s += (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")
    ended = os.times()
    return total_s + ended.children_user + ended.children_system
