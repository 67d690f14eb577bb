"""Runs a node's jobs in virtual time, and batches the training of several nodes.

A training depends only on its own node. So none is computed until one is due, and then all that
have begun are computed in one call, which is exact at any mix of speeds. A training that
`minutes` or `virtual.duration_s` may cut short waits, and is computed as far as it gets. After an
unplanned stop, trainings that are already computed count in full.
"""

import math
from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from torch import Tensor

from p2pgan.config.virtual import SPLIT_SHARE
from p2pgan.gan.cohort import Trainees
from p2pgan.node.jobs import Criticised, Job, JobDone, NodeWork, perform, trained
from p2pgan.node.work.gossip import CohortWork
from p2pgan.node.work.md_gan import CriticWork
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.sim.virtual.timeline import Action, Agenda, Due

LossPair = tuple[float | None, float | None]
"""The generator's and the discriminator's loss."""


class Computer(Protocol):
    """A function that trains several simulated nodes, either one by one or in a batch."""

    def __call__(self, orders: Sequence[tuple[NodeWork, int]]) -> Sequence[LossPair]:
        """Trains each `(node, iterations)` in `orders`; returns each node's G and D loss."""


def one_by_one(orders: Sequence[tuple[NodeWork, int]]) -> Sequence[LossPair]:
    """Trains each `(node, iterations)` in `orders` separately; returns each node's G and D loss."""
    return [work.train(iterations) for work, iterations in orders]


def together(cohort: Trainees) -> Computer:
    """Returns a function that trains several nodes in batches, using the shared trainer `cohort`.

    Nodes that need the same number of iterations are trained in one call.
    """

    def compute(orders: Sequence[tuple[NodeWork, int]]) -> Sequence[LossPair]:
        losses: list[LossPair] = [(None, None)] * len(orders)
        counts: dict[int, list[int]] = {}
        for number, (work, iterations) in enumerate(orders):
            if isinstance(work, CohortWork) and work.row.cohort is cohort and not work.is_idle:
                work.begin(iterations)
                counts.setdefault(iterations, []).append(number)
            else:
                losses[number] = work.train(iterations)
        for iterations, numbers in counts.items():
            works = {n: work for n in numbers if isinstance(work := orders[n][0], CohortWork)}
            trained = cohort.train(iterations, [work.row.place for work in works.values()])
            for number, work in works.items():
                losses[number] = work.trained(iterations, trained)
        return losses

    return compute


@dataclass(slots=True, eq=False)
class Training:
    """A node's round of training that has begun in simulated time, and may be computed later."""

    work: NodeWork
    iterations: int
    losses: LossPair | None = None
    """`None` until it is computed."""
    ends_s: float = math.inf
    """The end time; infinite while a current or upcoming outage makes it uncertain."""


@dataclass(slots=True, eq=False)
class RunningJob:
    """A node's running job, such as training, and the scheduled action that completes it."""

    begun_s: float
    due: Due
    finish: Action
    held_s: float = 0.0
    """Time spent paused."""


class Criticisms:
    """Computes the iterations of MD-GAN's workers in batches of at most `block_nodes`, if set."""

    def __init__(self, block_nodes: int | None) -> None:
        self._block_nodes = block_nodes
        self.waiting: dict[CriticWork, Arrival] = {}
        self._done: dict[CriticWork, Criticised] = {}

    def drop(self, work: CriticWork) -> None:
        self.waiting.pop(work, None)
        self._done.pop(work, None)

    def result_of(self, work: CriticWork) -> Criticised:
        """Returns the result of an iteration that ends now, computed with all that have begun."""
        if work in self.waiting:
            kind, first = work.kind, self.waiting.pop(work)
            alike = [other for other in self.waiting if other.kind == kind]
            others = [work, *alike][1 : self._block_nodes]
            if not others:
                return work.criticise(first)
            orders = [(work, first), *((other, self.waiting.pop(other)) for other in others)]
            self._done.update(zip([work, *others], work.criticise_all(orders), strict=True))
        return self._done.pop(work)


class TrainingQueue:
    """Delays computing the nodes' training rounds, so that several can be computed in one batch.

    A round waits here from its simulated start until some node's result is needed. `until_s` is the
    time from which a round may be cut short.
    """

    def __init__(
        self, compute: Computer, until_s: float = math.inf, block_nodes: int | None = None
    ) -> None:
        self.criticisms = Criticisms(block_nodes)
        self._compute, self._until_s = compute, until_s
        self._waiting: dict[Training, None] = {}
        """The waiting trainings, in the order in which they began."""
        self.means_before: dict[int, Tensor] = {}
        """The generator's moving average before a training that is computed but not yet due, by
        cohort row.
        """
        self.calls = 0
        """Number of batched calls."""
        self.trainings = 0
        self.trained = 0
        """The iterations computed, summed over all nodes."""

    def begin(self, training: Training) -> None:
        self._waiting[training] = None

    def drop(self, training: Training) -> None:
        """Forgets a training round because it has ended or its node has crashed."""
        self._waiting.pop(training, None)
        if isinstance(training.work, CohortWork):
            self.means_before.pop(training.work.row.place, None)

    def losses_of(self, training: Training) -> LossPair:
        """Returns the losses of a training round that ends now, and computes it if necessary.

        All other waiting rounds that are certain to finish are computed in the same batch.
        """
        if training.losses is None:
            ready = [one for one in self._waiting if one is training or one.ends_s <= self._until_s]
            for one in ready:
                del self._waiting[one]
                if isinstance(one.work, CohortWork) and (mean := one.work.ema()) is not None:
                    self.means_before[one.work.row.place] = mean
            results = self._compute([(one.work, one.iterations) for one in ready])
            for one, losses in zip(ready, results, strict=True):
                one.losses = losses
            self.calls += 1
            self.trainings += len(ready)
            self.trained += sum(one.iterations for one in ready)
        assert training.losses is not None, "a training that never began"
        self.drop(training)
        return training.losses


class VirtualWorker:
    """Runs one node's jobs in simulated time, in place of a real node's `Worker`.

    Training and MD-GAN's steps take simulated time; all other jobs finish instantly.

    Args:
        together: the queue that batches the training of all nodes.
        work: the object that computes this node's jobs.
        iteration_s: the simulated seconds per training iteration.
        outcome: called with each job's result, and with `True` if the job finished later rather
            than during the call to `give`.
        standstills_s: the start times of the planned faults that will pause this node, ascending.
    """

    def __init__(
        self,
        timeline: Agenda,
        together: TrainingQueue,
        work: NodeWork,
        iteration_s: float,
        outcome: Callable[[JobDone, bool], None],
        standstills_s: Sequence[float] = (),
    ) -> None:
        self._timeline, self._trainings, self._work = timeline, together, work
        self.iteration_s, self._outcome = iteration_s, outcome
        self._iteration_s = iteration_s
        """That of the current job, which a change of `iteration_s` does not affect."""
        self._standstills_s = standstills_s
        self._task: RunningJob | None = None
        self._training: Training | None = None
        """Set while the task is a training."""
        self._stood_s: float | None = None
        """The start of the current pause."""

    def give(self, job: Job) -> None:
        if self._task is None:
            self._iteration_s = self.iteration_s
        match job:
            case do.Train():
                if isinstance(job, do.TrainRound):
                    self._work.begin_round(job.iterations)
                self._training = Training(self._work, job.iterations)
                self._trainings.begin(self._training)
                self._begin(job.iterations * self._iteration_s, self._trained)
            case do.Criticise() | do.Learn():
                if isinstance(job, do.Criticise) and isinstance(self._work, CriticWork):
                    self._trainings.criticisms.waiting[self._work] = job.arrival
                self._begin(SPLIT_SHARE * self._iteration_s, partial(self._stepped, job))
            case _:
                self._outcome(perform(self._work, job), False)

    def stop_training(self) -> None:
        """Cuts the current training round short, keeping the iterations that fit in the time so
        far.

        If the round has already been computed as part of a batch, it counts in full.
        """
        task, training = self._task, self._training
        if task is None or training is None:
            return
        if training.losses is None:
            until_s = self._timeline.now if self._stood_s is None else self._stood_s
            spent_s = until_s - task.begun_s - task.held_s
            done = int(spent_s / self._iteration_s + 1e-9)
            training.iterations = min(training.iterations, max(0, done))
            if not training.iterations:  # keeps it out of another node's batch
                self._trainings.drop(training)
        task.due.call_off()
        task.due = self._timeline.after(0.0, task.finish)
        self._foresee()

    def hold(self) -> None:
        """Pauses the node's current and future jobs in simulated time, until `go_on` is called."""
        if self._stood_s is None:
            self._stood_s = self._timeline.now
            if self._task is not None:
                self._task.due.call_off()
                self._foresee()

    def go_on(self) -> None:
        """Resumes after `hold`. The current job finishes later by the length of the pause."""
        if self._stood_s is None:
            return
        stood_s, self._stood_s = self._timeline.now - self._stood_s, None
        task = self._task
        if task is not None and task.due.is_off:  # else it was stopped meanwhile
            task.held_s += stood_s
            task.due = self._timeline.at(task.due.at_s + stood_s, task.finish)
            self._foresee()

    def vanish(self) -> None:
        """Cancels the current job, because the node's simulated process has ended or crashed."""
        if self._task is not None:
            self._task.due.call_off()
        if self._training is not None:
            self._trainings.drop(self._training)
        if isinstance(self._work, CriticWork):
            self._trainings.criticisms.drop(self._work)
        self._task = self._training = None

    def _begin(self, lasts_s: float, finish: Action) -> None:
        now = self._timeline.now
        self._task = RunningJob(now, self._timeline.at(now + lasts_s, finish), finish)
        if self._stood_s is not None:  # the pause also covers the gap between two jobs
            self._stood_s = now
            self._task.due.call_off()
        self._foresee()

    def _foresee(self) -> None:
        """Updates the predicted end time of the current training round.

        It is set to infinity if the node is paused, or will be before the round ends.
        """
        task, training, planned = self._task, self._training, self._standstills_s
        if task is None or training is None:
            return
        place = bisect_left(planned, self._timeline.now)
        stands_s = planned[place] if place < len(planned) else math.inf
        is_certain = not task.due.is_off and task.due.at_s < stands_s
        training.ends_s = task.due.at_s if is_certain else math.inf

    def _end(self) -> float:
        """Clears the current job, and returns how many simulated seconds it took."""
        task, self._task = self._task, None
        assert task is not None
        return self._timeline.now - task.begun_s

    def _stepped(self, job: Job) -> None:
        train_s = self._end()
        if not isinstance(job, do.Criticise):
            self._outcome(perform(self._work, job), True)
            return
        work, queue = self._work, self._trainings.criticisms
        done = (
            queue.result_of(work) if isinstance(work, CriticWork) else work.criticise(job.arrival)
        )
        event = ev.CriticismDone(
            data=done.feedback, loss_g=done.loss_g, loss_d=done.loss_d, train_s=train_s
        )
        self._outcome(JobDone(event=event), True)

    def _trained(self) -> None:
        train_s = self._end()
        training, self._training = self._training, None
        assert training is not None
        loss_g, loss_d = (None, None)
        if training.iterations:
            loss_g, loss_d = self._trainings.losses_of(training)
        event = ev.TrainingDone(
            iterations=training.iterations,
            loss_g=loss_g,
            loss_d=loss_d,
            train_s=train_s,
            is_news=self._work.is_news(),
        )
        self._outcome(trained(self._work, event), True)
