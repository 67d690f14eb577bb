"""Defines the jobs of a training thread, and maps each job's result to an event."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple, NoReturn

from p2pgan.config.scorers import Uncertainty
from p2pgan.errors import CheckpointError, RecordError, RemoteProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.record.schema import Body, Recognition, SamplesSaved, SiteChecked, SitesCompared
from p2pgan.types import Net

Judging = do.Judge | do.Adopt | do.Describe | do.Score | do.Save
"""The jobs for scoring, voting and saving."""

Federated = do.Pack | do.Average
Masked = do.Mask | do.Relay | do.Unmask
Split = do.Generate | do.Learn | do.MakeDiscriminator | do.TakeDiscriminator | do.Criticise

Job = do.Train | do.Draw | do.Mix | Judging | Federated | Masked | Split


@dataclass(frozen=True, kw_only=True)
class NodeScores:
    """The scores of a node's generator."""

    fid: float | None = None
    ms: float | None = None
    samples: int
    """Number of generated images; 0 if there is no reference to score against."""
    epsilon: float | None = None
    """The privacy budget spent; `None` without differential privacy."""
    fid_all: float | None = None
    """FID against the shared statistics of all nodes' test images, once they are known."""
    images_all: int | None = None
    """Number of images in those statistics."""
    saved: SamplesSaved | None = None
    """The record of the sample images saved during this scoring, if any."""
    recognition: Recognition | None = None
    """The discriminator's results by class, if `score.discriminators` is on."""
    compared: SitesCompared | None = None
    """Whether the sites' images disagree, if the generator can tell."""
    is_single: bool = False
    """Whether the scores are the loss and accuracy of a single network rather than of a GAN."""
    metrics: dict[str, float | None] | None = None
    uncertainty: Uncertainty | None = None
    initial_fid: float | None = None

    @property
    def beside(self) -> tuple[Body, ...]:
        """The extra log records of this scoring: discriminator results, sites and samples."""
        bodies = self.recognition, self.compared, self.saved
        return tuple(body for body in bodies if body is not None)


class Criticised(NamedTuple):
    """An MD-GAN worker's result of one iteration: feedback for the generator, losses and time."""

    feedback: bytes
    loss_g: float
    loss_d: float
    train_s: float


class NodeWork:
    """The base class for a node's computations on its networks: training, mixing, scoring, saving.

    Each kind of node (peer, coordinator, worker) implements only the methods that it needs. Only
    the training thread may call them.
    """

    is_result = False
    """Whether the run ends with the generator that `score` is asked to score."""

    def train(self, iterations: int) -> tuple[float, float]:
        """Trains, and returns the mean losses of generator and discriminator."""
        self._cannot(iterations)

    def begin_round(self, iterations: int) -> None:
        """Makes the next round have this length, instead of the run's usual one."""
        self._cannot(iterations)

    def end_training(self) -> None:
        """Notes that training is over, although iterations are left."""
        self._cannot()

    def step_metrics(self) -> dict[str, float | None] | None:
        """Returns what the `step` of a user's `Task` has reported in this round, by name."""
        return None

    def fingerprint(self) -> str:
        """Returns the fingerprint of a peer's generator in its last step, and else nothing."""
        return ""

    def verdicts(self) -> tuple[SiteChecked, ...]:
        """Checks the saved generator against the site's images, and returns what others learn."""
        return ()

    def merge_details(self) -> Mapping[str, Mapping[str, Any]]:
        """Returns further log fields for the messages of the last `mix`, by their id."""
        return {}

    def out_of_line(self) -> tuple[str, ...]:
        """Returns the ids of the messages that the last merge has found out of line."""
        return ()

    def check(self, order: do.GuardedJudge) -> bool:
        """Returns whether a last mean is in line with the node's own networks."""
        self._cannot(order)

    def is_news(self) -> bool:
        """Returns whether the networks have changed enough after a round to be sent again."""
        return True

    def snapshot(self) -> Mapping[Net, bytes]:
        """Returns a copy of each network's weights for sending, as little-endian float32 bytes.

        The result is empty for nodes that build their payload with `pack` instead.
        """
        return {}

    def images(self) -> bytes:
        """Returns the generated images to send after this round, if any."""
        return b""

    def draw(self, order: do.Draw) -> ev.Drawn:
        """Returns the receivers and the message that a user's code chooses for each group."""
        self._cannot(order)

    def mix(self, order: do.Mix) -> Mapping[str, float]:
        """Mixes received weights into the node's networks.

        Returns the mixing coefficient that each received message got, by the message's id.
        """
        self._cannot(order)

    def judge(self, arrival: Arrival) -> float:
        """Scores a received generator on this node's training images; lower is better."""
        self._cannot(arrival)

    def adopt(self, arrival: Arrival) -> None:
        """Replaces the node's network weights with those received in `arrival`."""
        self._cannot(arrival)

    def describe(self) -> bytes:
        """Returns the statistics of the local test images, to be summed over all nodes."""
        self._cannot()

    def learn_of(self, totals: Sequence[do.Total]) -> None:
        """Stores the combined statistics of all nodes' test images.

        Later scores then include an FID against those statistics.
        """
        self._cannot(totals)

    def score(self) -> NodeScores:
        self._cannot()

    def save(self, state: bytes) -> Path | None:
        """Writes a checkpoint with the networks and `state`, the state machine's serialized state.

        Returns its path, or `None` if nothing was written.
        """
        self._cannot(state)

    def pack(self) -> tuple[bytes, int]:
        """Returns a worker's payload to send, and a count that goes with it.

        In FL-GAN, these are the model update and the number of training images. In MD-GAN, they are
        the discriminator and its number of optimizer steps.
        """
        self._cannot()

    def keep_models(self, rounds: Sequence[int]) -> None:
        """Keeps the models that were sent in these rounds, for updates that come late."""

    def average(self, updates: Sequence[Arrival]) -> Mapping[str, float]:
        """Combines the workers' updates into the coordinator's next model.

        Returns the coefficient that each update got, by the id of its message.
        """
        self._cannot(updates)

    def steps(self) -> Mapping[str, float]:
        """Returns how far each update of the last `average` had moved, if that was measured."""
        return {}

    def mask(self, relayed: Arrival) -> tuple[bytes, int]:
        """Runs a worker's next step of secure aggregation, as requested by the coordinator.

        Returns the reply to send, and the number of update values that had to be clipped.

        Raises:
            RemoteProtocolError: if the request is invalid or unsafe to answer.
        """
        self._cannot(relayed)

    def relay(self, answers: Sequence[Arrival]) -> Mapping[str, bytes]:
        """Runs the coordinator's next step of secure aggregation on the workers' `answers`.

        Returns the next message for each worker, by the worker's id.

        Raises:
            RemoteProtocolError: if the aggregation cannot be completed with these answers.
        """
        self._cannot(answers)

    def unmask(self, updates: Sequence[Arrival], shares: Sequence[Arrival]) -> Mapping[str, float]:
        """Finishes secure aggregation: computes the next model from the workers' masked updates.

        `shares` holds the secret shares that remove the masks. Returns the coefficient that each
        update has in the mean, by the id of its message.

        Raises:
            RemoteProtocolError: if the sum cannot be unmasked or is unusable.
        """
        self._cannot(updates, shares)

    def generate(self, slots: Sequence[int]) -> tuple[bytes, ...]:
        """Returns encoded generated images for each MD-GAN discriminator index in `slots`."""
        self._cannot(slots)

    def generate_for(self, slots: Sequence[int], workers: Sequence[str]) -> tuple[bytes, ...]:
        """Does what `generate` does, knowing the worker that holds each discriminator."""
        del workers
        return self.generate(slots)

    def learn(self, feedback: Sequence[do.Feedback]) -> Sequence[int]:
        """Updates MD-GAN's generator with the feedback (image gradients) of the discriminators.

        Returns the indices of the discriminators whose feedback was malformed and was ignored.
        """
        self._cannot(feedback)

    def make(self, slot: int) -> None:
        """Creates the MD-GAN discriminator with the index `slot` on this worker, untrained."""
        self._cannot(slot)

    def take(self, arrival: Arrival) -> None:
        """Makes a discriminator that another MD-GAN worker has sent this worker's own."""
        self._cannot(arrival)

    def criticise(self, arrival: Arrival) -> Criticised:
        """Trains an MD-GAN worker's discriminator for one iteration on received generated images.

        The result includes the feedback to send back to the generator.
        """
        self._cannot(arrival)

    def _cannot(self, *asked: object) -> NoReturn:
        raise AssertionError(f"{type(self).__name__} does not implement this job: {asked}")


@dataclass(slots=True, kw_only=True)
class JobDone:
    """A job's result: an event for the state machine, and any new weights or images to send."""

    event: ev.Event
    snapshot: Mapping[Net, bytes] = field(default_factory=dict, repr=False)
    """The networks to send from now on; empty if they have not changed."""
    images: bytes = field(default=b"", repr=False)
    """The generated images to send from now on; empty if they have not changed."""
    error: BaseException | None = None
    """The exception that the job raised, if it failed."""
    beside: tuple[Body, ...] = ()
    """Records to log after the job's scores."""
    is_single: bool = False
    """Whether the scores are those of a single network; see `NodeScores.is_single`."""
    metrics: dict[str, float | None] | None = None
    """What a task's `step` has reported, to log with the round."""
    details: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    """Further log fields for each message that was merged, by its id."""


def trained(work: NodeWork, event: ev.TrainingDone) -> JobDone:
    """Builds the result of a finished training job from its event and the node's new weights."""
    return JobDone(
        event=event,
        snapshot=work.snapshot(),
        images=work.images(),
        metrics=work.step_metrics(),
    )


def perform(work: NodeWork, job: Job) -> JobDone:
    """Runs any job except training, and returns its result."""
    match job:
        case do.Train():
            raise AssertionError("training is sliced by the shell")
        case do.Draw():
            return JobDone(event=work.draw(job))
        case do.Mix():
            weights = work.mix(job)
            return JobDone(
                event=ev.MixingDone(weights=tuple(weights.items()), out_of_line=work.out_of_line()),
                snapshot=work.snapshot(),
                details=work.merge_details(),
            )
        case do.Average():
            work.keep_models(job.late_rounds)
            weights = work.average(job.updates)
            event = ev.AveragingDone(
                weights=tuple(weights.items()), steps=tuple(work.steps().items())
            )
            return JobDone(event=event, snapshot=work.snapshot())
        case do.Pack():
            data, number = work.pack()
            return JobDone(event=ev.Packed(data=data, number=number))
        case do.Mask() | do.Relay() | do.Unmask():
            return _masked(work, job)
        case do.Generate() | do.Learn() | do.MakeDiscriminator() | do.TakeDiscriminator():
            return JobDone(event=_split(work, job))
        case do.Criticise():
            done = work.criticise(job.arrival)
            return JobDone(
                event=ev.CriticismDone(
                    data=done.feedback,
                    loss_g=done.loss_g,
                    loss_d=done.loss_d,
                    train_s=done.train_s,
                )
            )
        case _:
            return _judging(work, job)


def _masked(work: NodeWork, job: Masked) -> JobDone:
    """Runs one step of secure aggregation.

    Invalid input from another node does not raise: it is reported in the returned event.
    """
    try:
        match job:
            case do.Mask():
                data, clipped = work.mask(job.relayed)
                return JobDone(event=ev.Packed(data=data, number=clipped))
            case do.Relay():
                parcels = work.relay(job.answers)
                return JobDone(event=ev.Relayed(parcels=tuple(parcels.items())))
            case do.Unmask():
                weights = work.unmask(job.updates, job.shares)
                return JobDone(
                    event=ev.AveragingDone(weights=tuple(weights.items())), snapshot=work.snapshot()
                )
    except RemoteProtocolError as error:
        if isinstance(job, do.Mask):
            return JobDone(event=ev.Packed(data=b"", objection=str(error)))
        return JobDone(event=ev.SumFailed(reason=str(error)))


def _split(
    work: NodeWork, job: do.Generate | do.Learn | do.MakeDiscriminator | do.TakeDiscriminator
) -> ev.Event:
    match job:
        case do.Generate():
            return ev.Generated(payloads=work.generate_for(job.slots, job.workers))
        case do.Learn():
            return ev.LearningDone(refused=tuple(work.learn(job.feedback)))
        case do.MakeDiscriminator():
            work.make(job.slot)
        case do.TakeDiscriminator():
            work.take(job.arrival)
    return ev.DiscriminatorReady()


def _judging(work: NodeWork, job: Judging) -> JobDone:
    match job:
        case do.GuardedJudge():
            return JobDone(event=ev.JudgingDone(score=float(not work.check(job))))
        case do.Judge():
            return JobDone(event=ev.JudgingDone(score=work.judge(job.arrival)))
        case do.Adopt():
            work.adopt(job.arrival)
            return JobDone(event=ev.AdoptingDone())
        case do.Describe():
            return JobDone(event=ev.Described(sums=work.describe()))
        case do.Score():
            if isinstance(job, do.FinalScore):
                work.end_training()
            if job.totals:
                work.learn_of(job.totals)
            work.is_result = job.is_result
            scores = work.score()
            event = ev.ScoringDone(
                samples=scores.samples,
                fid=scores.fid,
                ms=scores.ms,
                epsilon=scores.epsilon,
                fid_all=scores.fid_all,
                nodes_all=sum(len(total.nodes) for total in job.totals) or None,
                images_all=scores.images_all,
                metrics=scores.metrics,
                uncertainty=scores.uncertainty,
                initial_fid=scores.initial_fid,
            )
            return JobDone(
                event=event,
                snapshot=work.snapshot(),
                beside=scores.beside,
                is_single=scores.is_single,
            )
        case do.Save():
            return _saving(work, job)


def _saving(work: NodeWork, job: do.Save) -> JobDone:
    """Saves a checkpoint.

    A failure is returned as an event, so that the state machine can decide whether to go on.
    """
    try:
        path = work.save(job.state)
        verdicts = work.verdicts() if job.checks else ()
    except (CheckpointError, RecordError) as error:
        return JobDone(event=ev.SavingFailed(text=str(error)), error=error)
    done = ev.SavingDone(path=str(path or ""), fingerprint=work.fingerprint(), verdicts=verdicts)
    return JobDone(event=done)
