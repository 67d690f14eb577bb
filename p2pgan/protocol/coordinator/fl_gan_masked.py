"""FL-GAN with secure aggregation: the coordinator learns only the sum of the updates.

A round has four requests, called questions here. Workers answer the model with public keys, and the
first to answer become the participants. These are then asked for key shares, for masked updates,
and for the shares that unmask the sum. The machines only pass bytes along. The jobs `Pack`, `Mask`,
`Relay` and `Unmask` compute them and decide what a worker may reveal.

A worker that misses a question is out of the round. If too few remain, the round is repeated from
the model. So a question may be asked twice, and every answer names its question.

Source: Bonawitz et al. 2017, figure 4.
"""

from typing import Final

from msgspec.structs import replace

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.coordinator import Key
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator, FlGanWorker
from p2pgan.protocol.coordinator.settings import MODEL_NETS, CoordinatorSettings, WorkerSettings
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Chunk, Nets
from p2pgan.protocol.phases import MASKED_COORDINATOR, MASKED_WORKER, Cause, Phase
from p2pgan.protocol.vectors.exchanges import Outgoing, Parcel
from p2pgan.protocol.vectors.gate import Expected, check_header
from p2pgan.record import schema

UPDATE_SLOT: Final = 2
"""The slot of the request for masked updates. A round's requests count from 0, the model."""

LAST_SLOT: Final = 3
"""The slot of the request for the shares that unmask the sum."""


class MaskedCoordinator(FlGanCoordinator):
    """The state machine of FL-GAN's coordinator with secure aggregation.

    Invariant, in addition to those of `FlGanCoordinator`: the workers' masked updates are kept
    until their sum is unmasked or the round fails.
    """

    TRANSITIONS = MASKED_COORDINATOR

    __slots__ = ("_posed", "_slot")

    def __init__(self, settings: CoordinatorSettings) -> None:
        self._slot = 0
        self._posed: dict[str, str] = {}
        """The exchange id of each worker's current request."""
        super().__init__(settings)

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks that arriving keys, key shares or masked updates were requested. Returns their
        size."""
        if chunk.slot == UPDATE_SLOT:
            expected = Expected("masked", [MODEL_NETS], self._system.model_bytes)
        else:  # the exact size depends on the number of workers, and the work checks it
            expected = Expected("shares", [()], min(chunk.total_bytes, self._system.masks_bytes))
        expected = expected._replace(is_answer=None, questions=self._questions_to(link))
        return check_header(link.peer, chunk, expected)

    @property
    def _question(self) -> Key:
        return self._round + 1, self._slot

    def _tells_usual(self, key: Key) -> bool:
        """Returns whether to use this request's response time to estimate future deadlines.

        Only the first request of a round is used, since only its response time includes training.
        """
        return key[1] == 0

    def _ready(self) -> list[str]:
        """Returns the available workers, or none if they are too few for a secure sum."""
        ready = super()._ready()
        return ready if len(ready) >= self._system.least else []

    def _absent(self) -> str:
        return f"secure aggregation needs {self._system.least} workers, but fewer have"

    def _pose(self, worker: str, nets: Nets, parcel: Parcel) -> str:
        self._posed[worker] = super()._pose(worker, nets, parcel)
        return self._posed[worker]

    def _take(self, arrival: Arrival, link: Link) -> None:
        posed = self._posed.get(arrival.peer)
        if posed == arrival.answers and (arrival.slot or arrival.number):
            super()._take(arrival, link)
            return
        if posed in (None, arrival.answers):  # else the answer to the last question will come
            self._answered_by(arrival)
        # A worker whose networks have diverged reports 0 training images.
        reason = "not_finite" if posed == arrival.answers else "late"
        self._exchanges.discard((arrival,), reason)

    def _returned(self, out: Outgoing, reason: str) -> None:
        if self._posed.get(out.peer) == out.exchange:
            super()._returned(out, reason)

    def _is_enough(self) -> bool:
        """Returns whether enough workers have answered to go on to the next step.

        Below the minimum for secure aggregation this is false even after the deadline.
        """
        return super()._is_enough() and len(self._taken) >= self._system.least

    def _use(self, answers: tuple[Arrival, ...]) -> None:
        if self._slot == LAST_SLOT:
            self._core.emit(do.Unmask(updates=self._averaging, shares=answers))
            return
        if self._slot == UPDATE_SLOT:
            self._averaging = answers
        self._core.emit(do.Relay(answers=answers))

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.AVERAGING, ev.Relayed() if self._slot < LAST_SLOT:
                self._relayed(event)
            case Phase.AVERAGING, ev.SumFailed():
                self._failed(event.reason)
            case _:
                super()._work_done(event)

    def _relayed(self, event: ev.Relayed) -> None:
        """Sends the next secure-aggregation request to the workers that are still in the round."""
        if self._reason:
            self._save(Cause.HALTED)
            return
        self._slot += 1
        self._posed.clear()
        self._needed = len(event.parcels)
        self._enter(Cause.ASKED)
        connected = {*self._connected()}
        for worker, data in event.parcels:
            if worker in connected:
                self._pose(worker, (), Parcel(purpose="relay", slot=self._slot, data=data))
        self._await_answers()
        self._go_on()

    def _failed(self, reason: str) -> None:
        """Logs why secure aggregation failed, and repeats the round unless the node is stopping."""
        self._drop_round(reason)
        if self._reason:
            self._save(Cause.HALTED)
        else:
            super()._play_again()
            self._go_on()

    def _play_again(self) -> None:
        if self._slot:
            self._drop_round("nobody has answered")
        super()._play_again()

    def _drop_round(self, reason: str) -> None:
        self._core.log(schema.SumFailed(round=self._round + 1, reason=reason))
        self._exchanges.discard(self._averaging, "no_sum")
        self._averaging, self._slot = (), 0
        self._posed.clear()

    def _averaging_done(self, event: ev.AveragingDone) -> None:
        if self._slot != LAST_SLOT:
            raise self._impossible(event)
        self._slot = 0
        self._posed.clear()
        super()._averaging_done(event)

    def _holds_updates(self) -> bool:
        return super()._holds_updates() or self._slot == LAST_SLOT or bool(self._reason)


class MaskedWorker(FlGanWorker):
    """The state machine of an FL-GAN worker with secure aggregation.

    Invariant, in addition to those of `FlGanWorker`: a secure-aggregation request is never queued;
    it is answered at once or refused.
    """

    TRANSITIONS = MASKED_WORKER

    __slots__ = ("_question",)

    def __init__(self, settings: WorkerSettings) -> None:
        super().__init__(settings)
        self._question: Arrival | None = None
        """The current request without its data. A round's first request is the model."""

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of the coordinator's model or secure-aggregation request. Returns its
        size."""
        if chunk.purpose != "relay" or not self._is_coordinator(link):
            return super().admit(link, chunk)
        expected = Expected("relay", [()], min(chunk.total_bytes, self._system.masks_bytes))
        return check_header(link.peer, chunk, expected)

    def _unwanted(self, arrival: Arrival) -> str:
        """Returns "late" to refuse a secure-aggregation request, or an empty string to accept the
        data.

        A request is refused if it is not for the current round, or if the worker is busy or
        stopping.
        """
        is_next = self.phase is Phase.WAITING and arrival.round == self._playing
        is_answered = is_next and not (self._is_void or self._reason)
        return "late" if arrival.purpose == "relay" and not is_answered else ""

    def _next(self) -> None:
        relayed = self._exchanges.take("relay")
        if not relayed:
            super()._next()
            return
        self._question = replace(relayed[0], data=b"")
        self._enter(Cause.ASKED)
        self._core.emit(do.Mask(relayed=relayed[0]))

    def _adopt(self, cause: Cause) -> None:
        super()._adopt(cause)
        assert self._adopting is not None
        self._question = replace(self._adopting, data=b"")

    def _parcel(self, event: ev.Packed) -> tuple[Nets, Parcel]:
        question, data = self._question, event.data
        assert question is not None
        if event.objection:
            self._core.log(schema.SumFailed(round=self._playing, reason=event.objection))
            self._exchanges.refuse(self._coordinator, question, "unanswerable")
            return (), Parcel()
        answer = Parcel(slot=question.slot, answers=question.exchange, data=data)
        if question.slot != UPDATE_SLOT:
            if not 0 < len(data) <= self._system.masks_bytes:
                raise self._impossible(event)
            return (), replace(answer, purpose="shares", number=event.number)
        if len(data) != self._system.model_bytes:
            raise self._impossible(event)
        if event.number:
            self._core.log(schema.UpdateClipped(round=self._playing, values=event.number))
        return MODEL_NETS, replace(answer, purpose="masked")
