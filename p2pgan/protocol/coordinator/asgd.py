"""The coordinator of asynchronous SGD, which waits for no worker.

The coordinator applies each update on arrival and replies with the current model. A model's `slot`
is its version (the number of updates so far), and the update repeats it. A round has as many
updates as the run had workers at the start, so fast workers contribute more than slow ones. The
workers are the same as in FL-GAN.

Source: thesis, chapter 3, algorithm 2.
"""

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import CoordinatorMachine, CoordinatorState, Key
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator
from p2pgan.protocol.coordinator.settings import MODEL_NETS
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.phases import Cause
from p2pgan.protocol.vectors.exchanges import Parcel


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
