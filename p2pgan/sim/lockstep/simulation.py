"""What simulated runs have in common: where a run stands, its log, and where its time goes."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.scoring.quality import Quality
from p2pgan.gan.scoring.scores import Scores
from p2pgan.gan.state import packed, restored, unpacked
from p2pgan.inspect.scores import OfAll
from p2pgan.mixing.rules import consensus_of
from p2pgan.node.saving import save_samples
from p2pgan.protocol.patience import Patience
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import RecordWriter
from p2pgan.run.experiment import Experiment
from p2pgan.run.keeping import keep_if_best
from p2pgan.run.summary import Costs, LastStep, Standing, attacks, consensus_record
from p2pgan.seeds import EVERYONE
from p2pgan.sim.parallel.shares import Shares
from p2pgan.types import Net


@dataclass
class Simulation(ABC):
    """One simulated run, and where it stands.

    `run` trains to the end and may be interrupted anywhere between two rounds' instructions;
    `save` then keeps what there is.
    """

    experiment: Experiment
    shares: Shares
    """Which nodes are trained here."""
    directory: RunDirectory
    records: RecordWriter | None
    """`None`: another process keeps the log."""
    time_s: Callable[[], float]
    """A monotonic clock, for the speed in the summary."""
    on_round: Callable[["Simulation"], None]
    """Told after every round."""

    round: int = 0
    """Rounds finished; those of the last step are not among them."""
    last_rounds: int = 0
    """Rounds of the last step, which are numbered on from the others."""
    last_step: LastStep | None = None
    """Once it is over, if there is one."""
    iterations: int = 0
    """Iterations of each node so far."""
    messages: int = 0
    """Vectors sent; counted where the log is kept."""
    bytes_total: int = 0
    """Their bytes."""
    kinds: dict[str, schema.Tally] = field(default_factory=dict)
    """The same by kind; counted where the log is kept."""
    costs: Costs = field(default_factory=Costs)
    """Where the time went so far."""
    saved_iterations: int | None = None
    """Iterations of each node in the checkpoints on disk; `None`: there are none."""
    scores: list[Scores] = field(default_factory=list)
    """The last ones, of everybody who has a generator."""
    scored_round: int | None = None
    """The round that `scores` and `consensus` belong to; `None`: nobody has been scored."""
    distances: dict[Net, np.ndarray] = field(default_factory=dict)
    """How far the networks of each honest node are from their mean, in the run's order."""
    quality: dict[str, Quality] = field(default_factory=dict)
    """The last one of every measured node; empty: nobody has been measured."""
    recognition: dict[str, list[float]] = field(default_factory=dict)
    """What the discriminator of each honest node knew of each class, when it was last tried."""
    on_state: Callable[["Simulation"], None] = lambda simulation: None
    """Told between two rounds when `state` is worth saving."""

    def __post_init__(self) -> None:
        self.patience = Patience(self.experiment.config.score.patience)
        self._is_resumed = False

    def state(self) -> Iterator[bytes]:
        """All that the further rounds depend on, of this process, piece by piece."""
        counts = [self.round, self.iterations, self.messages, self.bytes_total]
        yield packed([counts, self.kinds, self.costs, self.patience])
        yield packed([self.scores, self.scored_round, self.distances, self.recognition])

    def restore(self, pieces: Iterator[bytes]) -> None:
        """Goes on from a `state`."""
        counts, kinds, costs, patience = unpacked(next(pieces), self.experiment.device)
        self.round, self.iterations, self.messages, self.bytes_total = counts
        self.kinds, self.costs = msgspec.convert(kinds, dict[str, schema.Tally]), Costs(**costs)
        restored(self.patience, patience)
        scores, self.scored_round, self.distances, self.recognition = unpacked(
            next(pieces), self.experiment.device
        )
        self.scores = msgspec.convert(scores, list[Scores])
        self._is_resumed = True

    def run(self) -> None:
        """All rounds that are left; scores after those that are due."""
        with self._timed("log_s"):
            for node in () if self._is_resumed else self._nodes():
                self._record(schema.NodeStarted(), node)
                if node in self.experiment.attackers:
                    self._record(attacks(self.experiment.config), node)
            self._flush()  # a first round may be long
        while self.round < self.experiment.rounds and not self.patience.is_over:
            if self.round == self.experiment.rounds - 1:
                self.offer_state()
            self._play_round()
            if self.experiment.is_scored(self.round):
                self.score()
            if self.scored_round == self.round and self.scores:
                self._keep_best()
                self.patience.note(sum(one.fid for one in self.scores) / len(self.scores))
            with self._timed("log_s"):
                if self._is_saved_now():
                    self._save()
                self._flush()  # who follows the log, now or after a crash, has the round
            if self._is_saved_now() or self.patience.is_over:
                self.offer_state()
            self.on_round(self)
        if self.patience.is_over and self.scored_round != self.round:  # resumed with less of it
            self.score()
        if self.experiment.config.score.final_samples:
            self.measure()
        if self.experiment.config.final != "none":
            self._take_last_step()

    def offer_state(self) -> None:
        """Has the state saved, between two rounds. The last round is like no other (shorter,
        scored, without moves), so a run that is trained on resumes from before it."""
        if self.round < self.experiment.rounds and not self.last_rounds:
            with self._timed("log_s"):
                self.on_state(self)

    def _keep_best(self) -> None:
        """Keeps the networks that were just scored, of nodes that have had no better ones."""
        experiment = self.experiment
        scored = [node for node in experiment.generators if node not in experiment.attackers]
        fids = {node: scores.fid for node, scores in zip(scored, self.scores, strict=True)}
        with self._timed("log_s"):
            for networks in self._checkpoints():
                last = self.directory.checkpoint(networks.node)
                keep_if_best(experiment, last, networks, fids.get(networks.node))

    def _checkpoints(self) -> Iterator[Checkpoint]:
        """The networks of all nodes with a generator, where the log is kept."""
        return iter(())

    @abstractmethod
    def _nodes(self) -> Iterable[str]:
        """Who keeps a log."""

    @abstractmethod
    def _play_round(self) -> None:
        """The next round, but for its scores."""

    @abstractmethod
    def _save(self) -> None:
        """Saves all networks as they are now."""

    @abstractmethod
    def _take_last_step(self) -> None:
        """What is done once all iterations are made, if anything is."""

    @abstractmethod
    def measure(self) -> None:
        """Quality of those that are to be measured, as they are now, into the log."""

    @abstractmethod
    def score(self) -> None:
        """Scores and consensus distance, into the log."""

    @abstractmethod
    def save(self, reason: str) -> None:
        """Saves all networks and closes every node's story in the log.

        Raises:
            CheckpointError: if the disk refuses.
        """

    @abstractmethod
    def close(self) -> None:
        """Ends the processes that train, if there are any."""

    @property
    def busy_s(self) -> float:
        """Seconds of training and exchanging; scoring, logging and start-up left out."""
        return self.costs.train_s + self.costs.exchange_s

    @property
    def consensus(self) -> dict[Net, float]:
        """The consensus distance of each network that has one."""
        return {net: consensus_of(distances_N) for net, distances_N in self.distances.items()}

    def standing(self, *, measured: bool = True) -> Standing:
        """What the nodes were worth when they were last looked at, with or without the quality."""
        return Standing(
            scores=[(scores.fid, scores.ms) for scores in self.scores],
            of_all=[of_all for scores in self.scores if (of_all := self._of_all(scores))],
            consensus=self.consensus,
            quality=dict(self.quality) if measured else {},
            recognition=dict(self.recognition),
        )

    def _of_all(self, scores: Scores) -> OfAll | None:
        """The score against everybody's test images, if those are known."""
        everybody = self.experiment.scoring.shared_reference
        if everybody is None or scores.fid_all is None:
            return None
        return OfAll(scores.fid_all, everybody.nodes, everybody.real.samples)

    @property
    def epsilon(self) -> float | None:
        """Of the node that has paid most, if anything bounds it."""
        spent = [self._epsilon(node) for node in self.experiment.generators]
        return max((epsilon for epsilon in spent if epsilon is not None), default=None)

    def _is_saved_now(self) -> bool:
        """Whether a checkpoint is due after this round; the last round's is `save`'s."""
        every = self.experiment.config.engine.checkpoint_every
        return every > 0 and self.round % every == 0 and self.round < self.experiment.rounds

    def _record_scores(self, scores: Mapping[str, Scores]) -> None:
        """Of each node, and the consensus distance."""
        when = {"round": self.round + self.last_rounds, "iterations": self.iterations}
        final = self.experiment.config.final
        after = final if self.last_rounds and final != "none" else None
        for node, own in scores.items():
            of_all = self._of_all(own)
            body = schema.Scores(
                fid=own.fid,
                ms=own.ms,
                samples=own.samples,
                fid_all=own.fid_all,
                nodes_all=of_all.nodes if of_all else None,
                images_all=of_all.images if of_all else None,
                after=after,
                epsilon=self._epsilon(node),
                **when,
            )
            self._record(body, node)
        self._record(
            consensus_record(self.experiment.honest, self.distances, when["round"], self.iterations)
        )

    def _save_samples(self, generators: Mapping[str, Tensor]) -> None:
        """Images of some generators `(P,)`, as they are now, where the log is kept."""
        if self.records is None:
            return
        with self._timed("score_s"):
            for node, vector_P in generators.items():
                folder = self.directory.checkpoint(node).parent
                saved = save_samples(self.experiment, node, vector_P, folder, self.iterations)
                if saved is not None:
                    path = str(Path(saved.path).relative_to(self.directory.path))
                    self._record(msgspec.structs.replace(saved, path=path), node)

    @abstractmethod
    def _epsilon(self, node: str) -> float | None:
        """What its training has cost the images of a node, if anything bounds it."""

    def _record_recognition(self) -> None:
        samples = self.experiment.config.score.samples
        for node, classes in self.recognition.items():
            body = schema.Recognition(
                iterations=self.iterations, samples=samples, classes=list(classes)
            )
            self._record(body, node)

    def _record_quality(self) -> None:
        for node, quality in self.quality.items():
            figures: dict[str, Any] = asdict(quality)
            round_ = self.round + self.last_rounds
            body = schema.Quality(round=round_, iterations=self.iterations, **figures)
            self._record(body, node)

    def _record(self, body: schema.Body, node: str = EVERYONE) -> None:
        # All nodes step together, so one count of rounds is a Lamport clock for all of them.
        if self.records is not None:
            self.records.write(body, node=node, clock=self.round + self.last_rounds)

    def _flush(self) -> None:
        if self.records is not None:
            self.records.flush()

    @contextmanager
    def _timed(self, part: Literal["train_s", "exchange_s", "score_s", "log_s"]) -> Iterator[None]:
        """Adds the time of what is done within to a part of the costs."""
        start_s = self.time_s()
        yield
        if self.experiment.device.type == "cuda":
            torch.cuda.synchronize()  # what was asked of the GPU belongs here
        parts = asdict(self.costs)
        self.costs = Costs(**parts | {part: parts[part] + self.time_s() - start_s})
