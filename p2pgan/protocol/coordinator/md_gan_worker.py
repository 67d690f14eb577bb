"""MD-GAN's worker: it trains at most one discriminator, and returns feedback on generated images.

The worker does one thing at a time, so moves and batches never overlap. It handles the
coordinator's orders first, then an expected discriminator, then batches. A discriminator may arrive
before its `Expect`; it waits in the inbox (one per sender) until it is expected or stale.

A newcomer reports only once it is connected to all live workers; an earlier move would be lost.

Source: thesis, section 5.2.
"""

from collections import deque
from typing import Final

from msgspec import UNSET, UnsetType

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.roster import Roster
from p2pgan.protocol.coordinator.settings import MOVE_NETS, MdGan, WorkerSettings
from p2pgan.protocol.coordinator.worker import WorkerMachine
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import (
    Assign,
    Chunk,
    Expect,
    Holding,
    Message,
    Move,
    Orders,
    Release,
    Rumors,
)
from p2pgan.protocol.phases import SPLIT_WORKER, Cause, Phase
from p2pgan.protocol.vectors.exchanges import Outgoing, Parcel
from p2pgan.protocol.vectors.gate import REPEATED, Expected, check_header
from p2pgan.record import schema

MAX_ORDERS: Final = 64
"""The length of the order queue; an honest coordinator needs a handful."""


class MdGanWorker(WorkerMachine):
    """The state machine of an MD-GAN worker, which trains a discriminator on its own data.

    Invariants, in addition to those of `Machine`: the worker holds at most one discriminator; it
    queues generated batches only for that one; it loads or sends one discriminator at a time.
    """

    TRANSITIONS = SPLIT_WORKER

    HAS_GENERATOR = False

    __slots__ = ("_batches", "_expected", "_held", "_is_strange", "_is_void",
                 "_judging", "_losses", "_orders", "_owed", "_playing", "_read", "_refusers",
                 "_roster", "_sending", "_system", "_taking", "_there", "_train_s")  # fmt: skip

    def __init__(self, settings: WorkerSettings) -> None:
        assert isinstance(settings.system, MdGan)
        super().__init__(settings)
        self._system = settings.system
        self._roster = Roster(self._core, self._neighborhood, self._exchanges)
        self._is_strange = settings.since > 0
        """Whether we are a newcomer that is not yet connected to all workers."""
        self._neighborhood.knocks = lambda hello: self._knows(hello.node)
        self._there: dict[str, bool] = {}
        """Whether each other worker is alive, according to the coordinator."""
        self._held: int | None = None
        self._orders: deque[Orders] = deque(maxlen=MAX_ORDERS)
        self._read = 0
        """Number of the last order that was carried out, or given up."""
        self._expected: Expect | None = None
        self._batches: Arrival | None = None
        """The next batches."""
        self._judging: Arrival | None = None
        """The batches being processed."""
        self._is_void = False
        """Whether the coordinator no longer waits for the result of the running work."""
        self._sending: Move | None = None
        self._owed: tuple[int, Move] | None = None
        """Our slot and a copy order that waits for the connection to its target."""
        self._taking: tuple[int, Arrival | None] | None = None
        """The slot being loaded, with the received discriminator or `None` for a new one."""
        self._refusers: list[str] = []
        """Workers that have refused a discriminator of ours, until the coordinator is told."""
        self._playing = 0
        self._losses: list[tuple[float, float]] = []
        """Discriminator and generator loss of each iteration in this round."""
        self._train_s = 0.0

    # -- gate --------------------------------------------------------------------------------------

    def bytes_of(self, nets: tuple[str, ...]) -> int:
        raise AssertionError(f"MD-GAN's workers do not send {nets} as they are")

    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of arriving data, and returns the size that the data must have.

        The coordinator may send generated batches, and other workers may send a discriminator.
        """
        if self._is_coordinator(link):
            held = () if self._held is None else (self._held,)
            expected = Expected("batches", [()], self._system.batches_bytes, slots=held)
        else:
            size, slots = self._system.bytes_of_move(chunk.slot), range(self._system.most_slots)
            expected = Expected("move", [MOVE_NETS], size, slots=slots)
        return check_header(link.peer, chunk, expected)

    def _take(self, arrival: Arrival, link: Link) -> None:
        if arrival.purpose == "move":
            self._exchanges.keep(arrival)
        elif self._held != arrival.slot or self._batches is not None or self._reason:
            self._exchanges.refuse(link, arrival, "busy")
        else:
            self._batches = arrival

    def _returned(self, out: Outgoing, reason: str) -> None:
        super()._returned(out, reason)
        if out.purpose == "move" and reason != REPEATED:
            self._refusers.append(out.peer)

    # -- orders from the coordinator ---------------------------------------------------------------

    def _obey(self, message: Message) -> bool:
        if isinstance(message, Rumors):
            for row in message.rows:
                self._there[row.node] = row.state == "alive"
                self._roster.take(row)
            return True
        if not isinstance(message, Orders) or len(self._orders) >= MAX_ORDERS:
            return False
        if not self._makes_sense(message):
            return False
        self._orders.append(message)
        return True

    def _makes_sense(self, order: Orders) -> bool:
        others = self._neighborhood.links.keys() - {self._settings.coordinator}
        slots = self._system.most_slots
        match order:
            case Assign():
                return order.slot < slots
            case Move():
                return order.slot < slots and order.to in others
            case Expect():
                return order.slot < slots and order.sender in others
            case Release():
                return True

    def _go_on(self) -> None:
        if self._is_strange and self._there and all(map(self._has_met, self._there)):
            self._is_strange = False
            self._report()
        super()._go_on()

    def _has_met(self, other: str) -> bool:
        """Returns whether there is no need to wait for worker `other`: it is fully connected, or
        gone."""
        link = self._neighborhood.links.get(other)
        is_met = link is not None and link.is_ready and link.route is not None
        return is_met or not self._there[other]

    def _knows(self, node: str) -> bool:
        """Returns whether this worker knows enough to accept or refuse a connection from `node`.

        A worker that joined late may be contacted before the coordinator has sent it the worker
        list.
        """
        return node in self._neighborhood.links or bool(self._there) or not self._is_strange

    def _report(self, refused_by: str | UnsetType = UNSET) -> None:
        if self._coordinator.is_ready and not self._is_strange:
            message = Holding(
                clock=self._core.tick(), slot=self._held, order=self._read, refused_by=refused_by
            )
            self._core.emit(do.Send(peer=self._coordinator.peer, message=message))

    def _met(self, *, is_new: bool) -> None:
        """Drops pending orders after a handshake with the coordinator, and reports what we hold.

        The coordinator forgets its requests when it reconnects. If it has restarted (`is_new`), it
        also numbers its orders from the beginning, so this worker's count is reset.
        """
        if is_new:
            self._read = 0
        self._void()
        self._report()

    def _lost(self, peer: str) -> None:
        if peer == self._settings.coordinator:
            self._void()
        self._roster.call(peer)

    def _void(self) -> None:
        self._orders.clear()
        self._refusers.clear()
        self._expected = self._batches = self._owed = None
        self._is_void = True

    # -- one thing at a time -----------------------------------------------------------------------

    def _next(self) -> None:
        # A report during an order would be wrong.
        while self._refusers and self.phase is Phase.WAITING:
            self._report(self._refusers.pop())
        while self._orders and self.phase is Phase.WAITING:
            self._carry_out(self._orders.popleft())
        if self.phase is Phase.WAITING and self._owed is not None:
            slot, order = self._owed
            if self._held != slot:
                self._owed = None
            elif self._neighborhood.links[order.to].is_ready:
                self._send_away(order)
        if self.phase is Phase.WAITING:
            self._take_expected()
        if self.phase is Phase.WAITING and self._batches is not None:
            self._criticise()

    def _carry_out(self, order: Orders) -> None:
        self._read = order.order
        match order:
            case Assign():
                self._expected = None
                self._begin_with(order.slot, None)
                return
            case Move():
                is_ours = self._held is not None and (order.keep or order.slot == self._held)
                if is_ours and self._neighborhood.links[order.to].is_ready:
                    self._send_away(order)
                    return
                if self._held is not None and order.keep:
                    self._owed = self._held, order
            case Expect():
                self._expected = order if self._held is None else None
            case Release():
                self._held = self._expected = self._batches = None
        self._report()

    def _send_away(self, order: Move) -> None:
        self._enter(Cause.SENDS)
        self._sending, self._owed, self._is_void = order, None, False
        self._core.emit(do.Pack())

    def _begin_with(self, slot: int, arrival: Arrival | None) -> None:
        self._enter(Cause.TAKES)
        self._held = self._batches = None
        self._taking = (slot, arrival)
        if arrival is None:
            self._core.emit(do.MakeDiscriminator(slot=slot))
        else:
            self._core.emit(do.TakeDiscriminator(arrival=arrival))

    def _take_expected(self) -> None:
        """Starts loading the discriminator that the coordinator announced, if it has arrived.

        Received discriminators from earlier rounds are dropped.
        """
        expected = self._expected
        if expected is None:
            return
        arrived = {arrival.peer: arrival for arrival in self._exchanges.take()}
        chosen = None
        for peer, arrival in arrived.items():
            wanted = (expected.sender, expected.slot, expected.round)
            if (peer, arrival.slot, arrival.round) == wanted:
                chosen = arrival
            elif arrival.round < expected.round:
                self._exchanges.discard((arrival,), "stale")
            else:
                self._exchanges.keep(arrival)
        if chosen is not None:
            self._expected = None
            self._begin_with(chosen.slot, chosen)

    def _criticise(self) -> None:
        batches, self._batches = self._batches, None
        assert batches is not None
        self._enter(Cause.BATCHES_CAME)
        self._judging, self._is_void = batches, False
        if self._round_of(batches.round) > self._playing:
            self._finish_round()
        self._playing = self._round_of(batches.round)
        self._core.emit(do.Criticise(arrival=batches))

    # -- finished work -----------------------------------------------------------------------------

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.TRAINING, ev.CriticismDone():
                self._criticised(event)
            case Phase.ADOPTING, ev.DiscriminatorReady():
                self._taken()
            case Phase.PACKING, ev.Packed():
                self._packed(event)
            case _:
                raise self._impossible(event)

    def _criticised(self, event: ev.CriticismDone) -> None:
        batches, self._judging = self._judging, None
        assert batches is not None
        if len(event.data) != self._system.feedback_bytes:
            raise self._impossible(event)
        self._iterations += 1
        self._losses.append((event.loss_d, event.loss_g))
        self._train_s += event.train_s
        if not self._is_void and self._coordinator.is_ready:
            parcel = Parcel(purpose="feedback", slot=batches.slot, data=event.data)
            self._exchanges.send(self._coordinator.peer, (), round=batches.round, parcel=parcel)
        if self._round_of(batches.round + 1) > self._playing:
            self._finish_round()
        self._done(Cause.TRAINED)

    def _taken(self) -> None:
        assert self._taking is not None
        (slot, arrival), self._taking = self._taking, None
        self._held = slot
        if arrival is not None:
            self._exchanges.mixed(arrival, weight=1.0, round=arrival.round)
        self._report()
        self._done(Cause.ADOPTED)

    def _packed(self, event: ev.Packed) -> None:
        move, self._sending = self._sending, None
        assert move is not None
        assert self._held is not None
        if len(event.data) != self._system.bytes_of_move(self._held):
            raise self._impossible(event)
        # If the order was canceled, the target does not expect the discriminator.
        if not self._is_void and self._neighborhood.links[move.to].is_ready:
            parcel = Parcel(purpose="move", slot=move.slot, number=event.number, data=event.data)
            self._exchanges.send(move.to, MOVE_NETS, round=move.round, parcel=parcel)
            if not move.keep:
                self._held = self._batches = None
        self._report()
        self._done(Cause.PACKED)

    def _done(self, cause: Cause) -> None:
        if self._reason:
            self._save(Cause.HALTED)
        else:
            self._enter(cause)
            self._go_on()

    # -- rounds ------------------------------------------------------------------------------------

    def _round_of(self, iteration: int) -> int:
        """Returns the round that generator update number `iteration` belongs to; both
        count from 1."""
        updates = self._settings.exchange_every * self._system.updates_per_iteration
        return (max(1, iteration) - 1) // updates + 1

    def _finish_round(self) -> None:
        """Logs the round's mean losses, if this worker trained a discriminator in it."""
        if not self._losses:
            return
        self._round += 1
        losses_d, losses_g = zip(*self._losses, strict=True)
        self._core.log(
            schema.RoundFinished(
                round=self._playing,
                iterations=self._iterations,
                loss_d=sum(losses_d) / len(losses_d),
                loss_g=sum(losses_g) / len(losses_g),
                train_s=self._train_s,
                used_s=self._logged_used_s(),
            )
        )
        self._losses, self._train_s = [], 0.0

    # -- the end -----------------------------------------------------------------------------------

    def _saved(self) -> None:
        self._finish_round()

    def _state(self) -> bytes:
        """Returns the index of this worker's discriminator for a checkpoint; empty if
        it has none."""
        return b"" if self._held is None else b"%d" % self._held

    def _let_go(self) -> None:
        if self._taking is not None and self._taking[1] is not None:
            self._exchanges.discard((self._taking[1],), self._reason)
        self._taking = self._sending = self._expected = None
        self._batches = self._judging = None
        self._orders.clear()

    def _held_bytes(self) -> int:
        taking = self._taking[1] if self._taking is not None else None
        held = (self._batches, self._judging, taking)
        return sum(len(arrival.data) for arrival in held if arrival is not None)

    def validate(self) -> None:
        super().validate()
        self._roster.validate()
        assert self._held is None or self._held < self._system.most_slots, (
            "an unknown discriminator"
        )
        if self._batches is not None and self.phase is Phase.WAITING:
            assert self._batches.slot == self._held, "batches for another discriminator"
        judges = self.phase is Phase.TRAINING
        assert (self._judging is not None) == judges, "computing feedback in the wrong phase"
        assert (self._sending is not None) == (self.phase is Phase.PACKING), (
            "sending in wrong phase"
        )
        assert (self._taking is not None) == (self.phase is Phase.ADOPTING), (
            "loading in wrong phase"
        )
