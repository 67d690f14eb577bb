"""FL-GAN and its asynchronous variant: a coordinator sends its model, and merges updates.

More workers are asked than needed, and the first answers form the round. A worker that joins gets
the model with its first request. A worker that missed a deadline is not asked again until it
answers, because a newer model would cancel its training and rounds must not wait for it again. Its
late update joins the next average. A round without any answer is repeated. A worker that receives a
newer model drops its work and takes that model.

Source: thesis, chapter 4.
"""

from typing import Final

import msgspec

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import (
    ANSWER_TIMER,
    CoordinatorMachine,
    CoordinatorState,
    Key,
)
from p2pgan.protocol.coordinator.settings import (
    MODEL_NETS,
    CoordinatorSettings,
    FlGan,
    Places,
    Selection,
    WorkerSettings,
)
from p2pgan.protocol.coordinator.worker import WorkerMachine
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Chunk, Elapsed, Message, Nets
from p2pgan.protocol.phases import FEDERATED_COORDINATOR, FEDERATED_WORKER, Cause, Phase
from p2pgan.protocol.suspicions import GATE_REASONS, Steps
from p2pgan.protocol.vectors.exchanges import Parcel
from p2pgan.protocol.vectors.gate import Expected, check_header
from p2pgan.record import schema

_STALE_ROUNDS: Final = 32
"""An update that is later than this is dropped if the model has meanwhile doubled its rounds, since
it was made for a very different one."""


class FlGanCoordinator(CoordinatorMachine):
    """The state machine of FL-GAN's coordinator: it sends out the model and averages the updates.

    Invariants, in addition to those of `CoordinatorMachine`: at most one update of the current
    round per worker is held, and only while updates are collected or averaged.
    """

    TRANSITIONS = FEDERATED_COORDINATOR

    __slots__ = ("_averaging", "_late", "_needed", "_select", "_steps", "_system", "_taken")

    def __init__(self, settings: CoordinatorSettings) -> None:
        assert isinstance(settings.system, FlGan)
        assert isinstance(settings.rule, Selection)
        self._system, self._select = settings.system, settings.rule.select
        self._needed = 0
        self._taken: dict[str, Arrival] = {}
        self._late: dict[str, Arrival] = {}
        """The updates of earlier rounds that wait for the next average."""
        self._averaging: tuple[Arrival, ...] = ()
        self._steps = Steps(is_defended=settings.is_defended)
        super().__init__(settings)

    def bytes_of(self, nets: tuple[str, ...]) -> int:
        assert nets == MODEL_NETS, "FL-GAN sends both networks"
        return self._system.model_bytes

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks that arriving data is a requested model update, and returns its required size."""
        size = self._system.update_bytes(chunk.total_bytes)
        expected = Expected("update", [MODEL_NETS], size, questions=self._questions_to(link))
        return check_header(link.peer, chunk, expected)

    def _ready(self) -> list[str]:
        ready = (w for w in self._connected() if w not in self._silent)
        return [w for w in ready if not self._debtors[w].is_late]

    def _connected(self) -> list[str]:
        links = self._neighborhood.links
        ready = {w for w in self._neighborhood.ready() if links[w].route is not None}
        return [w for w in self._debtors if w in ready]

    def _places(self) -> Places:
        return {}

    def _assemble(self) -> None:
        if self._taken:
            self._resume()
            return
        ready = self._ready()
        if not ready:
            return
        asked, self._needed = self._select(ready, self._round + 1)
        assert 0 < self._needed <= len(asked), "needs between 1 and all of the asked workers"
        assert {*asked} <= {*ready}, "selected a worker that is not ready"
        self._enter(Cause.ASKED)
        shares: dict[str, int] = {}
        if self._limit.is_set:
            shares, self._laggards = self._plan(asked, self._settings.exchange_every)
        for worker in asked:
            self._debtors[worker].pace.iterations = shares.get(worker, 1)
            self._pose(worker, MODEL_NETS, Parcel(purpose="model", number=shares.get(worker, 0)))
        self._await_answers()

    def _hear(self, link: Link, message: Message) -> bool:
        """Takes a worker's training time. The rest of its answer's time is that of its link."""
        if not isinstance(message, Elapsed):
            return False
        self._debtors[link.peer].pace.train_s = message.used_s
        return True

    def _pose(self, worker: str, nets: Nets, parcel: Parcel) -> str:
        """Sends `parcel` to a worker as a request, and returns the id of that transfer."""
        exchange = self._exchanges.send(worker, nets, round=self._round + 1, parcel=parcel)
        self._ask(worker, self._question)
        return exchange

    def _resume(self) -> None:
        """Resumes collecting updates for a round that was given up, because a late
        one has arrived."""
        self._enter(Cause.ASKED)
        key = self._question
        for worker in self._connected():
            if key in self._debtors[worker].open:
                self._debtors[worker].wait_again(key, self._core.now)
        self._watch_silence()
        self._await_answers()
        self._collect()

    def _take(self, arrival: Arrival, link: Link) -> None:
        del link
        is_awaited = arrival.round == self._awaited_round(arrival.peer)
        self._answered_by(arrival)
        # An update counts even if we stopped waiting for it when its connection broke.
        is_collecting = self.phase in (Phase.ASSEMBLING, Phase.COLLECTING) and not self._reason
        is_current = is_collecting and (arrival.round, arrival.slot) == self._question
        if is_current and arrival.peer not in self._taken:
            self._taken[arrival.peer] = arrival
        elif is_awaited and arrival.peer not in self._late:
            self._late[arrival.peer] = arrival
        else:
            self._exchanges.discard((arrival,), "late")

    def _awaited_round(self, worker: str) -> int | None:
        """Returns the round of the late update that a worker owes, if that would still be used."""
        debtor = self._debtors[worker]
        if not (self._settings.pacing.uses_late and debtor.is_late and debtor.owed):
            return None
        asked_in = debtor.owed[0]
        return asked_in if self._round - asked_in < max(_STALE_ROUNDS, asked_in) else None

    @property
    def _question(self) -> Key:
        """The key of the request that workers should now answer: its round and its step in the
        round."""
        return self._round + 1, 0

    def _collect(self) -> None:
        if self._taken and (self._is_enough() or not self._owing()):
            self._core.emit(do.CancelTimer(name=ANSWER_TIMER))
            self._enter(Cause.HEARD)
            self._too_late()
            outdated = tuple(late for late in self._late.values() if late.peer in self._taken)
            self._exchanges.discard(outdated, "superseded")
            self._taken, self._late = self._late | self._taken, {}
            # Use the run's order, so that the sum does not depend on the order of arrival.
            workers = [worker for worker in self._debtors if worker in self._taken]
            self._use(tuple(self._taken.pop(worker) for worker in workers))
        elif not self._owing():
            self._core.emit(do.CancelTimer(name=ANSWER_TIMER))
            self._play_again()

    def _is_enough(self) -> bool:
        if len(self._taken) >= self._needed or self._is_overdue:
            return True
        return self._tells_usual(self._question) and self._may_hurry(self._taken.values())

    def _use(self, answers: tuple[Arrival, ...]) -> None:
        """Starts averaging the workers' updates, once enough of them have arrived."""
        self._averaging = answers
        rounds = {*filter(None, map(self._awaited_round, self._debtors))}
        rounds |= {update.round for update in answers if update.round <= self._round}
        self._core.emit(do.Average(updates=answers, late_rounds=tuple(sorted(rounds))))

    def _play_again(self) -> None:
        """Starts the current round again, because it has produced no usable update."""
        self._enter(Cause.AGAIN)
        self._assemble()

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.AVERAGING, ev.AveragingDone():
                self._averaging_done(event)
            case Phase.SCORING, ev.ScoringDone():
                self._scoring_done(event)
            case _:
                raise self._impossible(event)

    def _log_averaged(self, event: ev.AveragingDone) -> int:
        """Logs each worker update that went into the finished average, and returns their number."""
        weights = dict(event.weights)
        if weights.keys() != {arrival.exchange for arrival in self._averaging}:
            raise self._impossible(event)
        for arrival in self._averaging:
            weight = weights[arrival.exchange]
            self._count_use(arrival.peer)
            self._exchanges.mixed(arrival, weight=weight, round=self._round + 1)
        lengths = dict(event.steps)
        steps = {
            one.peer: (lengths[one.exchange], self._debtors[one.peer].pace.iterations)
            for one in self._averaging
            if one.exchange in lengths and one.peer in self._debtors
        }
        for news in self._steps.note(steps, self._round + 1):
            self._core.log(news)
        self._averaging = ()
        return len(weights)

    def _spoiled(self, link: Link, reason: str) -> None:
        super()._spoiled(link, reason)
        if self._settings.is_watchful and reason in GATE_REASONS:
            news = self._steps.suspicions.note(link.peer, self._round + 1, GATE_REASONS[reason])
            if news is not None:  # the gate keeps these updates out
                self._core.log(msgspec.structs.replace(news, is_left_out=True))

    def _iterations_after(self, rounds: int) -> int:
        return min(rounds * self._settings.exchange_every, self._settings.iterations)

    def _averaging_done(self, event: ev.AveragingDone) -> None:
        self._log_averaged(event)
        self._updates = self._iterations = self._iterations_after(self._round + 1)
        self._finish_round()
        self._after_round(Cause.AVERAGED)

    def _finish_round(self) -> None:
        super()._finish_round()
        for worker, debtor in self._debtors.items():
            # A worker that has not confirmed the model is held up by its link, not by training.
            if debtor.is_late and not self._exchanges.owes(worker) and debtor.pace.miss_round():
                debtor.forgive()

    def _restored(self, state: CoordinatorState) -> None:
        self._iterations = state.updates

    def _let_go(self) -> None:
        super()._let_go()
        self._exchanges.discard(self._held(), self._reason)
        self._taken, self._late, self._averaging = {}, {}, ()

    def _held(self) -> tuple[Arrival, ...]:
        return (*self._taken.values(), *self._late.values(), *self._averaging)

    def _held_bytes(self) -> int:
        return sum(len(arrival.data) for arrival in self._held())

    def validate(self) -> None:
        super().validate()
        collects = self.phase is Phase.COLLECTING or self._reason
        assert not self._taken or collects, "updates are held outside of collection"
        assert not self._averaging or self._holds_updates(), "averaging in the wrong phase"

    def _holds_updates(self) -> bool:
        """Returns whether, in the current phase, updates may be held for averaging."""
        return self.phase is Phase.AVERAGING


class FlGanWorker(WorkerMachine):
    """The state machine of an FL-GAN worker: it trains the received model and returns an update.

    Invariants, in addition to those of `Machine`: a received model is held only while it is being
    loaded, and training always belongs to a round of the run.
    """

    TRANSITIONS = FEDERATED_WORKER

    __slots__ = ("_adopting", "_asked", "_is_cut", "_is_void", "_playing", "_system", "_version")

    def __init__(self, settings: WorkerSettings) -> None:
        assert isinstance(settings.system, FlGan)
        super().__init__(settings)
        self._system = settings.system
        self._adopting: Arrival | None = None
        self._playing = 0
        """The round of the current model."""
        self._version = 0
        """The current model's version (its `slot`), which the update repeats."""
        self._asked = 0
        self._is_cut = False
        """Whether the training was told to end early."""
        self._is_void = False
        """Whether the coordinator no longer waits for the current update."""

    def bytes_of(self, nets: tuple[str, ...]) -> int:
        assert nets == MODEL_NETS, "FL-GAN sends both networks"
        return self._system.model_bytes

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks that arriving data is the coordinator's model for a valid round.
        Returns its size."""
        bundles = [MODEL_NETS] if self._is_coordinator(link) else []
        rounds = range(1, self._settings.rounds + 1)
        expected = Expected("model", bundles, self._system.model_bytes, rounds=rounds)
        return check_header(link.peer, chunk, expected)

    def _iterations_of(self, round_: int) -> int:
        """Returns how many iterations round `round_` (from 1) has. The last round
        may be shorter."""
        settings = self._settings
        before = (round_ - 1) * settings.exchange_every
        return min(settings.exchange_every, settings.iterations - before) if round_ else 0

    def _take(self, arrival: Arrival, link: Link) -> None:
        del link
        self._exchanges.keep(arrival)
        if self.phase is Phase.TRAINING:
            self._cut_short()

    def _cut_short(self) -> None:
        self._is_cut = True
        self._core.emit(do.StopTraining())

    def _next(self) -> None:
        if self._exchanges.inbox:
            self._adopt(Cause.MODEL_CAME)

    def _adopt(self, cause: Cause) -> None:
        self._enter(cause)
        (self._adopting,) = self._exchanges.take("model")
        self._is_void = False
        self._core.emit(do.Adopt(arrival=self._adopting))

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.ADOPTING, ev.AdoptingDone():
                self._adopted()
            case Phase.TRAINING, ev.TrainingDone():
                self._training_done(event)
            case Phase.PACKING, ev.Packed():
                self._packed(event)
            case _:
                raise self._impossible(event)

    def _adopted(self) -> None:
        model = self._adopting
        assert model is not None
        self._adopting = None
        self._exchanges.mixed(model, weight=1.0, round=model.round)
        self._playing, self._version = model.round, model.slot
        if self._reason:
            self._save(Cause.HALTED)
        elif self._exchanges.inbox:
            self._adopt(Cause.NEWER_CAME)
        else:
            self._enter(Cause.ADOPTED)
            whole = self._iterations_of(self._playing)
            self._asked = min(model.number or whole, whole) if self._limit.is_set else whole
            self._is_cut = False
            job = do.TrainRound if self._limit.is_set else do.Train
            self._core.emit(job(iterations=self._asked))

    def _training_done(self, event: ev.TrainingDone) -> None:
        if not 0 <= event.iterations <= self._asked:
            raise self._impossible(event)
        self._iterations += event.iterations
        is_newer = bool(self._exchanges.inbox)
        if event.iterations < self._asked and not self._is_cut:
            raise self._impossible(event)
        if event.iterations == self._asked:
            self._finish_round(event)
        if self._reason:
            self._save(Cause.HALTED)
        elif is_newer:
            self._adopt(Cause.NEWER_CAME)
        else:
            self._enter(Cause.TRAINED)
            self._tell_time(event.train_s)
            self._core.emit(do.Pack())

    def _tell_time(self, train_s: float | None) -> None:
        if self._limit.is_set and train_s and self._coordinator.is_ready:
            message = Elapsed(clock=self._core.tick(), used_s=train_s)
            self._core.emit(do.Send(peer=self._coordinator.peer, message=message))

    def _finish_round(self, event: ev.TrainingDone) -> None:
        self._round = self._playing
        self._core.log(
            schema.RoundFinished(
                round=self._round,
                iterations=self._iterations,
                loss_d=event.loss_d,
                loss_g=event.loss_g,
                train_s=event.train_s,
                used_s=self._logged_used_s(),
            )
        )

    def _packed(self, event: ev.Packed) -> None:
        nets, parcel = self._parcel(event)
        if self._reason:
            self._save(Cause.HALTED)
            return
        self._enter(Cause.PACKED)
        # Training that was cut short yields no update, even if the newer model was discarded.
        is_waited_for = not (self._is_void or self._is_cut or self._exchanges.inbox)
        if parcel.data and is_waited_for and self._coordinator.is_ready:
            self._exchanges.send(self._coordinator.peer, nets, round=self._playing, parcel=parcel)
        self._go_on()

    def _parcel(self, event: ev.Packed) -> tuple[Nets, Parcel]:
        """Returns the names of the networks in the reply to the coordinator, and the reply's
        content."""
        if len(event.data) != self._system.update_bytes(len(event.data)):
            raise self._impossible(event)
        parcel = Parcel(purpose="update", slot=self._version, number=event.number, data=event.data)
        return MODEL_NETS, parcel

    def _halt(self) -> None:
        super()._halt()
        if self.phase is Phase.TRAINING:
            self._cut_short()

    def _met(self, *, is_new: bool) -> None:
        if is_new:
            self._void()

    def _void(self) -> None:
        self._is_void = True
        self._exchanges.discard(self._exchanges.take(), "void")

    def _let_go(self) -> None:
        if self._adopting is not None:
            self._exchanges.discard((self._adopting,), self._reason)
            self._adopting = None

    def _held_bytes(self) -> int:
        return len(self._adopting.data) if self._adopting is not None else 0

    def validate(self) -> None:
        super().validate()
        adopts = self.phase is Phase.ADOPTING
        assert adopts or self._adopting is None, "a model is held outside of the adopting phase"
        assert self._iterations_of(self._playing) >= 1 or not self._playing, "an unknown round"


# The coordinator of asynchronous SGD, which waits for no worker.
#
# The coordinator applies each update on arrival and replies with the current model. A model's
# `slot` is its version (the number of updates so far), and the update repeats it. A round has as
# many updates as the run had workers at the start, so fast workers contribute more than slow ones.
# The workers are the same as in FL-GAN.
#
# Source: thesis, chapter 3, algorithm 2.


class AsgdCoordinator(FlGanCoordinator):
    """The coordinator of asynchronous SGD, which applies each worker's update as it arrives.

    Invariant, in addition to those of `CoordinatorMachine`: a worker whose update is waiting to be
    applied has no pending request.
    """

    __slots__ = ()

    @property
    def _question(self) -> Key:
        return self._round + 1, self._updates

    @property
    def _updates_due(self) -> int:
        """The number of worker updates that are still needed to complete the current round."""
        return (self._round + 1) * len(self._settings.neighbors) - self._updates

    def _assemble(self) -> None:
        if self._taken or self._ready():
            self._enter(Cause.ASKED)
            self._collect()

    def _collect(self) -> None:
        for worker in self._ready():
            if self._debtors[worker].owed is None and worker not in self._taken:
                self._pose(worker, MODEL_NETS, Parcel(purpose="model", slot=self._updates))
        if self._taken:
            self._enter(Cause.HEARD)
            self._averaging = tuple(map(self._taken.pop, list(self._taken)[: self._updates_due]))
            self._core.emit(do.Average(updates=self._averaging))

    def _await_longer(self) -> None:
        """Does nothing, because asynchronous SGD has no deadline for workers that could be
        extended."""

    def _take(self, arrival: Arrival, link: Link) -> None:
        del link
        debtor = self._debtors[arrival.peer]
        is_new = (arrival.round, arrival.slot) in debtor.open and arrival.peer not in self._taken
        self._answered_by(arrival)
        if is_new and debtor.owed is None and not self._reason:
            self._taken[arrival.peer] = arrival
        else:
            self._exchanges.discard((arrival,), "late")

    def _averaging_done(self, event: ev.AveragingDone) -> None:
        self._updates += self._log_averaged(event)
        if not self._updates_due:
            self._iterations = self._iterations_after(self._round + 1)
            self._finish_round()
            self._after_round(Cause.AVERAGED)
        elif self._reason:
            self._save(Cause.HALTED)
        else:
            self._enter(Cause.AVERAGED)
            self._go_on()

    def _restored(self, state: CoordinatorState) -> None:
        self._iterations = self._iterations_after(state.round)

    def validate(self) -> None:
        CoordinatorMachine.validate(self)
        assert self._updates_due > 0, "too many updates in a round"
        assert all(self._debtors[worker].owed is None for worker in self._taken), (
            "a worker was asked before its update was applied"
        )
