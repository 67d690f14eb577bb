"""The coordinator's view of where MD-GAN's discriminators are, and its orders to move them.

Each discriminator has a number, its slot. Only a worker's own report establishes which slot it
holds. Orders are numbered, and a report that predates the worker's last order is stale, so its slot
is unknown until it reports again. An overdue move no longer blocks iterations, but may still
complete. Canceling a transfer releases both ends, and the discriminator is lost unless its worker
reports that it still has it.
"""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.messages import Assign, Expect, Move, Release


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


class Placement:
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
