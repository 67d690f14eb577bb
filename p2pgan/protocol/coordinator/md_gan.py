"""MD-GAN's coordinator: it generates batches, and learns from the discriminators' feedback.

Synchronous: batches go to all placed discriminators. The generator learns when all have answered,
or at the deadline if at least one has. A late worker gets no batches until it answers, and its
feedback joins the next step.
Asynchronous: each worker is served on its own, and each feedback is one update.

Discriminators may move at the end of a round. Iterations wait until all have arrived or the
deadline for moves has passed. Lost discriminators are replaced on idle workers by copies
of responsive ones. A refused discriminator is lost at once, and a worker that copies do not reach
gets a new one.

Source: thesis, sections 5.2 and 5.5.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Final

from msgspec import UNSET

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import (
    ANSWER_TIMER,
    CoordinatorMachine,
    CoordinatorState,
)
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, MdGan, Places, Placing
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.messages import Assign, Chunk, Expect, Holding, Message, Move, Release
from p2pgan.protocol.phases import SPLIT_COORDINATOR, Cause, Phase
from p2pgan.protocol.timers import Deadline
from p2pgan.protocol.vectors.exchanges import Outgoing, Parcel
from p2pgan.protocol.vectors.gate import WRONG_SLOT, Expected, check_header
from p2pgan.record import schema

# The coordinator's view of where MD-GAN's discriminators are, and its orders to move them.
#
# Each discriminator has a number, its slot. Only a worker's own report establishes which slot it
# holds. Orders are numbered, and a report that predates the worker's last order is stale, so its
# slot is unknown until it reports again. An overdue move no longer blocks iterations, but may still
# complete. Canceling a transfer releases both ends, and the discriminator is lost unless its worker
# reports that it still has it.


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """A pending transfer: a discriminator is being created, copied or moved to `target`."""

    slot: int
    target: str
    mover: str = ""
    """The worker that gives the discriminator away; empty for a new one or a copy."""
    copier: str = ""
    """The worker that sends a copy of its own; empty for a new one or a move."""
    since_s: float
    is_awaited: bool
    """Whether iterations wait for it."""


class Holders:
    """Tracks which worker holds each discriminator.

    Invariants: a discriminator has at most one holder, and none during a transfer; a worker is the
    target of at most one transfer, and then holds nothing.
    """

    __slots__ = ("_core", "_number", "_read", "errands", "failed_copies", "holding", "slots")

    def __init__(self, core: Core, slots: int) -> None:
        self._core, self.slots = core, slots
        self._number = 0
        """The number of the last order."""
        self._read: dict[str, int] = {}
        """The number of the order that each worker must have read for its report to be current."""
        self.holding: dict[str, int | None] = {}
        """The slot of each worker that has a current report."""
        self.errands: dict[int, Transfer] = {}
        self.failed_copies: Counter[str] = Counter()
        """Copies that have not reached each worker since it last held a discriminator."""

    # -- queries -----------------------------------------------------------------------------------

    def places(self) -> dict[int, str]:
        """Returns a map from discriminator index to the worker that holds it, sorted by index."""
        return dict(sorted((slot, w) for w, slot in self.holding.items() if slot is not None))

    def lost(self) -> list[int]:
        """Returns the indices of the discriminators that no worker holds or is about to receive."""
        covered = {*self.holding.values(), *self.errands}
        return [slot for slot in range(self.slots) if slot not in covered]

    def is_idle(self, worker: str) -> bool:
        """Returns whether a worker is connected, holds no discriminator, and expects none."""
        expects = any(errand.target == worker for errand in self.errands.values())
        return self.holding.get(worker, 0) is None and not expects

    def is_awaited(self) -> bool:
        """Returns whether training must wait for a discriminator to reach its worker."""
        return any(errand.is_awaited for errand in self.errands.values())

    # -- ordering ----------------------------------------------------------------------------------

    def assign(self, slot: int, worker: str, *, is_awaited: bool) -> None:
        """Orders an idle worker to create a new discriminator."""
        self._errand(
            Transfer(slot=slot, target=worker, since_s=self._core.now, is_awaited=is_awaited)
        )
        order = self._order_to(worker)
        message = Assign(clock=self._core.tick(), slot=slot, order=order)
        self._core.emit(Send(peer=worker, message=message))

    def copy(self, source: int, slot: int, worker: str, *, round: int) -> None:
        """Orders that discriminator `source` be copied to the idle `worker`, under the index
        `slot`."""
        holder = self.places()[source]
        self._errand(
            Transfer(
                slot=slot, target=worker, copier=holder, since_s=self._core.now, is_awaited=False
            )
        )
        self._number += 1
        message = Move(
            clock=self._core.tick(),
            slot=slot,
            to=worker,
            keep=True,
            round=round,
            order=self._number,
        )
        self._core.emit(Send(peer=holder, message=message))
        self._expect(slot, holder, worker, round)

    def move(self, after: Mapping[int, str], *, round: int) -> None:
        """Orders the workers to pass on their discriminators; `after` maps each index to its new
        worker.

        Each worker is told to send its own before it is told to receive another.
        """
        before = self.places()
        moving = {slot: to for slot, to in sorted(after.items()) if before[slot] != to}
        for slot, to in moving.items():
            order = self._order_to(before[slot])
            message = Move(
                clock=self._core.tick(), slot=slot, to=to, keep=False, round=round, order=order
            )
            self._core.emit(Send(peer=before[slot], message=message))
        for slot, to in moving.items():
            mover = before[slot]
            self._errand(
                Transfer(slot=slot, target=to, mover=mover, since_s=self._core.now, is_awaited=True)
            )
            self._expect(slot, mover, to, round)

    def release(self, worker: str) -> None:
        """Orders a worker to drop the discriminator that it holds or expects."""
        order = self._order_to(worker)
        message = Release(clock=self._core.tick(), order=order)
        self._core.emit(Send(peer=worker, message=message))

    def leave_alone(self, errand: Transfer) -> None:
        """Lets training continue without waiting for a discriminator transfer, which may still
        finish."""
        self.errands[errand.slot] = replace(errand, is_awaited=False)

    def take_back(self, errand: Transfer) -> None:
        """Cancels the transfer of a discriminator, and tells the workers involved to drop it."""
        self._give_up(errand)
        # Without a current report, the sender may or may not still have it.
        if errand.mover and errand.mover not in self.holding:
            self.release(errand.mover)

    def refused(self, sender: str, target: str) -> None:
        """Cancels the transfer of a discriminator that `target` has refused to
        take from `sender`."""
        for errand in list(self.errands.values()):
            if errand.target == target and sender in (errand.mover, errand.copier):
                self._give_up(errand)

    def _give_up(self, errand: Transfer) -> None:
        del self.errands[errand.slot]
        self.failed_copies[errand.target] += bool(errand.copier)
        self.release(errand.target)

    def _expect(self, slot: int, sender: str, worker: str, round: int) -> None:
        order = self._order_to(worker)
        message = Expect(
            clock=self._core.tick(), slot=slot, sender=sender, round=round, order=order
        )
        self._core.emit(Send(peer=worker, message=message))

    def _errand(self, errand: Transfer) -> None:
        self.errands[errand.slot] = errand

    def _order_to(self, worker: str) -> int:
        """Returns the sequence number for a new order to `worker`.

        Which discriminator that worker holds is then unknown until it reports back on the order.
        """
        self._number += 1
        self._read[worker] = self._number
        self.holding.pop(worker, None)
        return self._number

    # -- reports from workers ----------------------------------------------------------------------

    def told(self, worker: str, slot: int | None, order: int) -> Transfer | None:
        """Handles a worker's report that it holds discriminator `slot` (`None`: it holds none).

        `order` is the number of the last order that the worker has read; outdated reports are
        ignored. A worker is told to drop a discriminator that belongs to another by now. Two
        workers that failed to trade discriminators each keep their own. Returns the
        transfer that the report completes, if any.
        """
        if order < self._read.get(worker, 0):
            return None
        errand = self.errands.get(slot) if slot is not None else None
        if slot is not None and self._is_elsewhere(worker, slot, errand):
            self.release(worker)
            return None
        self.holding[worker] = slot
        if slot is None:
            return None
        del self.failed_copies[worker]
        for other in [e for e in self.errands.values() if e.target == worker and e.slot != slot]:
            del self.errands[other.slot]  # the worker is occupied, so that transfer will fail
        if errand is None:
            return None
        del self.errands[slot]
        if errand.target == worker:
            return errand
        # A target that has not reported yet may also have failed to send its own discriminator.
        if errand.target in self.holding:
            self.release(errand.target)
        return None

    def _is_elsewhere(self, worker: str, slot: int, errand: Transfer | None) -> bool:
        if errand is not None:
            return worker not in (errand.target, errand.mover)
        return any(held == slot and w != worker for w, held in self.holding.items())

    def gone(self, worker: str) -> None:
        """Forgets an unreachable worker's discriminator, and any transfer of one to that worker."""
        self.holding.pop(worker, None)
        self._read.pop(worker, None)
        for errand in [e for e in self.errands.values() if e.target == worker]:
            del self.errands[errand.slot]

    def met(self, worker: str) -> None:
        """Stops expecting a reconnected worker to confirm earlier orders, which may
        have been lost."""
        self._read.pop(worker, None)

    def validate(self) -> None:
        held = [slot for slot in self.holding.values() if slot is not None]
        assert len(held) == len({*held}), "a discriminator is at two places"
        assert not {*held} & self.errands.keys(), "a discriminator is both held and in transfer"
        targets = [errand.target for errand in self.errands.values()]
        assert len(targets) == len({*targets}), "a worker expects two discriminators"
        assert all(self.holding.get(t) is None for t in targets), "an occupied worker expects one"
        assert all(0 <= slot < self.slots for slot in (*held, *self.errands)), "an unknown slot"


ERRAND_TIMER: Final = "errand"

COPIES_MAX: Final = 2
"""A worker gets a new discriminator after this many copies were refused or did not arrive."""


class MdGanCoordinator(CoordinatorMachine):
    """The state machine of MD-GAN's coordinator, which trains the only generator.

    It sends generated batches to the workers, whose discriminators return gradients (feedback).
    Invariant, in addition to those of `CoordinatorMachine` and `Holders`: at most one feedback
    per discriminator is held, and it is either waiting or being applied.
    """

    TRANSITIONS = SPLIT_COORDINATOR

    __slots__ = ("_first", "_generating", "_learning", "_moves_deadline",
                 "_placement", "_rule", "_system", "_taken")  # fmt: skip

    def __init__(self, settings: CoordinatorSettings) -> None:
        assert isinstance(settings.system, MdGan)
        assert isinstance(settings.rule, Placing)
        self._system, self._rule = settings.system, settings.rule
        self._first: Places = settings.rule.first
        self._moves_deadline = Deadline(settings.deadline)
        self._generating: tuple[int, ...] = ()
        self._learning: tuple[Arrival, ...] = ()
        self._taken: dict[int, Arrival] = {}
        """The received feedback by slot, in the order of arrival."""
        super().__init__(settings)
        self._placement = Holders(self._core, self._slots)

    # -- gate --------------------------------------------------------------------------------------

    def bytes_of(self, nets: tuple[str, ...]) -> int:
        """Raises, because MD-GAN's coordinator never sends its generator."""
        raise AssertionError(f"MD-GAN's coordinator does not send {nets}")

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks that arriving data is requested discriminator feedback, and returns its size."""
        size = self._system.feedback_bytes
        expected = Expected("feedback", [()], size, questions=self._questions_to(link))
        return check_header(link.peer, chunk, expected)

    # -- workers and places ------------------------------------------------------------------------

    @property
    def _slots(self) -> int:
        """The number of discriminators, which may grow as workers join."""
        joined = len(self._register.joined) if self._system.grows else 0
        return min(self._system.slots + joined, self._system.most_slots)

    def _add(self, worker: str) -> None:
        """Adds a worker that has joined the run.

        If the run gains a discriminator for it, that one is treated as lost, so it is created as a
        copy of an existing one.
        """
        super()._add(worker)
        self._placement.slots = self._slots

    def _settled(self) -> bool:
        known = self._placement.holding
        return super()._settled() and all(w in known for w in self._neighborhood.ready())

    def _ready(self) -> list[str]:
        links, known = self._neighborhood.links, self._placement.holding
        return [w for w in self._debtors if links[w].is_ready and w in known]

    def _live(self) -> dict[int, str]:
        """Returns a map from discriminator index to worker, for the workers that are connected."""
        links = self._neighborhood.links
        return {s: w for s, w in self._placement.places().items() if links[w].is_ready}

    def _places(self) -> Places:
        return self._placement.places() if self.phase is not Phase.GATHERING else self._first

    def _restored(self, state: CoordinatorState) -> None:
        self._iterations = state.updates // self._system.updates_per_iteration
        is_known = {*state.places.values()} <= {*self._debtors}
        if is_known and {*state.places} <= {*range(self._slots)}:
            self._first = {**self._first, **state.places}

    def _begin(self) -> None:
        """Tells the workers to create the initial discriminators.

        This is skipped if workers still hold discriminators from before the coordinator restarted.
        """
        if self._placement.places():
            return
        for slot, worker in sorted(self._first.items()):
            if self._placement.is_idle(worker) and worker in self._ready():
                self._placement.assign(slot, worker, is_awaited=True)
        self._time_errands()

    def _is_hopeful(self) -> bool:
        return super()._is_hopeful() or bool(self._placement.errands)

    def _hear(self, link: Link, message: Message) -> bool:
        if not isinstance(message, Holding):
            return False
        if message.slot is not None and message.slot >= self._placement.slots:
            return False
        if link.outward is Outward.DOWN:
            return True  # the worker reports again once we have reconnected
        self._trust(link.peer)
        done = self._placement.told(link.peer, message.slot, message.order)
        if done is not None and (done.is_awaited or done.mover):
            self._moves_deadline.observe(self._core.now - done.since_s)
        if message.refused_by is not UNSET:
            self._placement.refused(link.peer, message.refused_by)
        return True

    def _replace(self) -> None:
        """Gives idle workers a copied or new discriminator in place of each one that was lost.

        Does nothing while training is waiting for discriminators to move between workers.
        """
        lost = self._placement.lost()
        if not lost or self._placement.is_awaited():
            return
        live = self._live()
        sources = {slot: worker for slot, worker in live.items() if worker not in self._silent}
        if live and not sources:
            return
        for slot in lost:
            idle = {w for w in self._ready() if self._placement.is_idle(w)}
            available = [w for w in self._debtors if w in idle or w in sources.values()]
            chosen = self._rule.replacement(slot, sources, available) if idle else None
            if chosen is None:
                return
            source, worker = chosen
            assert worker in idle, "a lost discriminator goes to an idle worker"
            is_cut_off = self._placement.failed_copies[worker] >= COPIES_MAX
            if source is None or is_cut_off:
                self._placement.assign(slot, worker, is_awaited=False)
            else:
                self._placement.copy(source, slot, worker, round=self._round)
        self._time_errands()

    def _move(self) -> None:
        """Reassigns the discriminators among the workers, skipping workers that
        have not answered."""
        self._moves_due = False
        assert self._rule.moved is not None
        movers = self._movers()
        available = [w for w in self._ready() if w in movers and self._is_free(w)]
        before = {slot: w for slot, w in self._live().items() if w in available}
        if not before:
            return
        after = self._rule.moved(before, available)
        assert after.keys() == before.keys(), "the move changed the set of slots"
        assert {*after.values()} <= {*available}, "a move to an unavailable worker"
        assert len({*after.values()}) == len(after), "two moves to one worker"
        self._placement.move(after, round=self._round)
        self._time_errands()

    def _movers(self) -> set[str]:
        """Returns the workers that take part in moves.

        Under a time limit, a worker keeps its discriminator if its answers suggest a link on which
        a move would cost the others over a quarter of a round.
        """
        if not self._limit.is_set:
            return {*self._debtors}
        times_s = {worker: self._debtors[worker].pace.expected_s(1) for worker in self._ready()}
        least_s, settings = min(times_s.values(), default=0.0), self._settings
        spare_s = max(settings.deadline.min_s, settings.exchange_every * least_s / 4)
        slow = {w for w in times_s if (times_s[w] - least_s) * self._answers_per_move > spare_s}
        untried = {worker for worker in times_s if not self._debtors[worker].asked}
        return (times_s.keys() - slow) | untried

    @property
    def _answers_per_move(self) -> float:
        """The size of a discriminator, as a multiple of the bytes of a request and its answer."""
        system = self._system
        return max(system.move_bytes) / (system.batches_bytes + system.feedback_bytes)

    def _is_free(self, worker: str) -> bool:
        """Returns whether a worker can send or receive a discriminator now.

        It cannot if it owes feedback, has missed a deadline, or already expects a discriminator.
        Nor can it while its feedback waits to be used.
        """
        placement = self._placement
        expects = placement.holding[worker] is None and not placement.is_idle(worker)
        is_late = self._debtors[worker].owed is not None or worker in self._silent
        return not expects and not is_late and placement.holding[worker] not in self._taken

    def _time_errands(self) -> None:
        ends_s = [self._end_s(errand) for errand in self._placement.errands.values()]
        if ends_s:
            self._core.emit(do.SetTimer(name=ERRAND_TIMER, at_s=min(ends_s)))

    def _end_s(self, errand: Transfer) -> float:
        """Returns the time at which the transfer of a discriminator to a worker times out."""
        deadline, slow_s = self._moves_deadline, self._slow_move_s(errand)
        if errand.is_awaited or not self._has_mover(errand):
            return errand.since_s + max(deadline.limit_s, slow_s)
        return errand.since_s + max(self._settings.lost_after_s, deadline.patience_s, slow_s)

    def _slow_move_s(self, errand: Transfer) -> float:
        """Returns how long a transfer may take if a slow link is what delays a worker's answers."""
        source = errand.mover or errand.copier
        if not (source and self.is_ready(source)):
            return 0.0
        if errand.is_awaited and self._limit.is_set:
            return 0.0
        times_s = [self._debtors[worker].pace.expected_s(1) for worker in (source, errand.target)]
        answer_s = max((one for one in times_s if one <= self._deadline.longest_s), default=0.0)
        return 2 * self._answers_per_move * answer_s

    def _has_mover(self, errand: Transfer) -> bool:
        """Returns whether a discriminator is being moved from a worker that is still connected."""
        return bool(errand.mover) and self._neighborhood.links[errand.mover].is_ready

    def _timer(self, name: str) -> None:
        if name == ERRAND_TIMER:
            self._take_back()
        super()._timer(name)

    def _take_back(self) -> None:
        """Cancels the discriminator transfers that have timed out.

        A move between connected workers first gets more time, during which training continues,
        since canceling it could destroy the only copy of a trained discriminator.
        """
        for errand in list(self._placement.errands.values()):
            if self._end_s(errand) > self._core.now:
                continue
            if errand.is_awaited and self._has_mover(errand):
                self._placement.leave_alone(errand)
            else:
                self._placement.take_back(errand)
        self._time_errands()

    def _lost(self, peer: str) -> None:
        super()._lost(peer)
        self._placement.gone(peer)
        self._take_back()

    def _called(self, link: Link) -> None:
        super()._called(link)
        self._placement.gone(link.peer)

    def _welcomed(self, link: Link) -> None:
        super()._welcomed(link)
        self._placement.met(link.peer)

    def _given_up(self, worker: str) -> None:
        self._placement.release(worker)

    def _returned(self, out: Outgoing, reason: str) -> None:
        super()._returned(out, reason)
        if reason == WRONG_SLOT:
            self._placement.release(out.peer)

    def _notice_loss(self) -> None:
        for worker in filter(self.is_ready, self._rule.lost(self._iterations)):
            self._core.log(schema.FaultInjected(fault="crash", nodes=[worker]))
            self._say_done(worker)
            self._neighborhood.leaves(self._neighborhood.links[worker])
        super()._notice_loss()
        for worker in self._debtors:
            link = self._neighborhood.links[worker]
            if link.left or link.outward is Outward.REFUSED:
                self._placement.gone(worker)

    # -- iterations --------------------------------------------------------------------------------

    def _free(self) -> list[int]:
        """Returns the indices of the discriminators whose workers are ready for new batches."""
        return [slot for slot, w in self._live().items() if self._debtors[w].owed is None]

    def _assemble(self) -> None:
        self._replace()
        if self._serves_each() and self._generate_for_free():
            return
        if self._taken and self._system.is_asynchronous:
            self._learn()
            return
        if self._moves_due:
            if {*self._owing()} & self._movers() and not self._is_overdue:
                return
            self._move()
        if not (self._placement.is_awaited() or self._generate_for_free()) and self._taken:
            self._learn()  # late feedback is all there is

    def _find_laggards(self) -> None:
        """Notes the workers for which no iteration waits under a time limit."""
        if self._limit.is_set:
            workers = [worker for worker in self._live().values() if worker not in self._silent]
            self._laggards = self._plan(workers, 1).laggards

    def _serves_each(self) -> bool:
        """Returns whether each worker gets its next batches without waiting for the others."""
        is_steady = not self._moves_due and not self._placement.is_awaited()
        return self._system.is_asynchronous and is_steady

    def _generate_for_free(self) -> bool:
        """Starts generating batches for all idle discriminators. Returns whether there were any."""
        free = [slot for slot in self._free() if slot not in self._taken]
        if free:
            self._generate(free)
        return bool(free)

    def _generate(self, slots: list[int]) -> None:
        self._enter(Cause.PLACED)
        self._generating, live = tuple(slots), self._live()
        workers = tuple(live[slot] for slot in slots)
        self._core.emit(
            do.Generate(iteration=self._updates + 1, slots=self._generating, workers=workers)
        )

    def _generated(self, event: ev.Generated) -> None:
        if len(event.payloads) != len(self._generating):
            raise self._impossible(event)
        slots, self._generating = self._generating, ()
        if self._reason:
            self._save(Cause.HALTED)
            return
        self._enter(Cause.GENERATED)
        live, iteration = self._live(), self._updates + 1
        for slot, data in zip(slots, event.payloads, strict=True):
            worker = live.get(slot)
            if worker is None or self._debtors[worker].owed is not None:
                continue
            parcel = Parcel(purpose="batches", slot=slot, data=data)
            self._exchanges.send(worker, (), round=iteration, parcel=parcel)
            self._ask(worker, (iteration, slot))
        self._find_laggards()
        self._await_answers()
        self._go_on()

    def _take(self, arrival: Arrival, link: Link) -> None:
        is_owed = self._debtors[arrival.peer].owed == (arrival.round, arrival.slot)
        is_held = self._live().get(arrival.slot) == arrival.peer
        is_usable = self._settings.pacing.uses_late and is_owed and is_held
        in_time = self._answered_by(arrival)
        if (in_time or is_usable) and not self._reason:
            self._taken[arrival.slot] = arrival
        else:
            self._exchanges.refuse(link, arrival, "finished" if self._reason else "late")

    def _may_learn(self) -> bool:
        is_enough = self._system.is_asynchronous or self._is_overdue or not self._owing()
        fresh = (one for one in self._taken.values() if one.round > self._updates)
        return bool(self._taken) and (is_enough or self._may_hurry(fresh))

    def _collect(self) -> None:
        self._replace()
        if self._may_learn():
            self._learn()
            return
        asynchronous = self._system.is_asynchronous
        waits = bool(self._owing())
        serves_new = self._serves_each() and bool(self._free())
        begins_anew = not asynchronous and self._is_overdue and bool(self._free())
        if serves_new or begins_anew or not waits:
            if not asynchronous:
                self._too_late()
                self._core.emit(do.CancelTimer(name=ANSWER_TIMER))
            self._enter(Cause.AGAIN)
            self._assemble()

    def _learn(self) -> None:
        """Starts a generator update from the gradients (feedback) that the discriminators returned.

        A synchronous run uses all feedback, ordered by discriminator so that the sum is
        reproducible. An asynchronous run uses only the oldest.
        """
        self._enter(Cause.HEARD)
        slots = sorted(self._taken)
        if self._system.is_asynchronous:
            slots = [next(iter(self._taken))]
        else:
            self._too_late()
            self._core.emit(do.CancelTimer(name=ANSWER_TIMER))
        self._learning = tuple(self._taken.pop(slot) for slot in slots)
        feedback = tuple(do.Feedback(slot=a.slot, data=a.data) for a in self._learning)
        self._core.emit(do.Learn(iteration=self._learning[0].round, feedback=feedback))

    def _refuse(self, slots: tuple[int, ...]) -> None:
        """Rejects the feedback of the discriminators in `slots`, and counts a fault for their
        workers.

        Their sparse gradients had indices outside the image, so the generator update skipped them.
        """
        for arrival in self._learning:
            if arrival.slot in slots:
                link = self._neighborhood.links[arrival.peer]
                self._exchanges.refuse(link, arrival, "positions")
                self._neighborhood.blame(link)
            else:
                self._count_use(arrival.peer)

    def _learned(self) -> None:
        self._learning = ()
        self._updates += 1
        per_iteration = self._system.updates_per_iteration
        self._iterations = self._updates // per_iteration
        per_round = self._settings.exchange_every * per_iteration
        if self._updates % per_round == 0 or self._is_finished():
            self._finish_round()
            self._moves_due = self._rule.moved is not None and not self._is_finished()
            if self._moves_due and self._system.is_asynchronous:
                self._await_answers()
            self._after_round(Cause.LEARNED)
        elif self._reason:
            self._save(Cause.HALTED)
        else:
            self._enter(Cause.LEARNED)
            self._go_on()

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.GENERATING, ev.Generated():
                self._generated(event)
            case Phase.LEARNING, ev.LearningDone():
                self._refuse(event.refused)
                self._learned()
            case Phase.SCORING, ev.ScoringDone():
                self._scoring_done(event)
            case _:
                raise self._impossible(event)

    # -- inspection --------------------------------------------------------------------------------

    def _let_go(self) -> None:
        super()._let_go()
        self._taken, self._learning, self._generating = {}, (), ()

    def _held_bytes(self) -> int:
        held = (*self._taken.values(), *self._learning)
        return sum(len(arrival.data) for arrival in held)

    def validate(self) -> None:
        super().validate()
        self._placement.validate()
        assert not self._learning or self.phase is Phase.LEARNING, "learning in wrong phase"
        assert not self._generating or self.phase is Phase.GENERATING, "generating in wrong phase"
