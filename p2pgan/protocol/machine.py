"""The base of all roles: dispatch of events, checkpoints, handshakes and shutdown.

A machine makes all of a node's decisions. It takes one event at a time and returns instructions;
the result of slow work comes back as an event. A role overrides the abstract methods and `Hooks`.

Every role ends alike. It saves, sends `Leave` to its peers, and drains: it waits until they have
acknowledged the leave and all its vectors, or until the drain timer fires.

A failed checkpoint during the run is logged and tolerated. After a restart, peers may still see the
previous boot as the owner of the id, so the node keeps greeting them for `RETURN_S`.
"""

import math
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Mapping, Sequence
from typing import ClassVar, Final, Literal, NamedTuple

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import FINAL_TRIES, CheckpointSchedule
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival, VectorError
from p2pgan.protocol.hooks import Hooks
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.links.neighborhood import GREET_TIMER, Neighborhood
from p2pgan.protocol.links.partial import Attachment, attachment_of
from p2pgan.protocol.membership.swim import TIMERS
from p2pgan.protocol.messages import (
    Chunk,
    Credit,
    Hello,
    Inquire,
    Leave,
    LeaveAck,
    Member,
    Message,
    Refuse,
    Talk,
    VectorAck,
    Welcome,
)
from p2pgan.protocol.phases import Cause, Phase
from p2pgan.protocol.settings import NodeSettings
from p2pgan.protocol.statistics import PeerMachineStatistics, PeerStatistics
from p2pgan.protocol.vectors.exchanges import UNDECIDED, Admission, Exchanges
from p2pgan.protocol.vectors.gate import FAULTS
from p2pgan.record import schema

GATHER_TIMER: Final = "gather"
DRAIN_TIMER: Final = "drain"
SAVE_TIMER: Final = "save"

RETURN_S: Final = 20.0
"""Time in which peers notice the end of our previous boot; heartbeats time out after 15 s."""

_LAST_LEAVES: Final = 3
"""The copies of a node's last message, which it cannot send again if a link loses it."""

WAITING_S: Final = 3.0
"""A shorter wait for the peers is a part of every start."""

STORY_EVENTS: Final = 16
"""The number of recent events that a `LocalProtocolError` lists."""


class Position(NamedTuple):
    """A node's finished rounds and iterations, and its Lamport time."""

    round: int
    iterations: int
    clock: int


class Machine(Hooks, ABC):
    """The base state machine of a node: it takes events and returns actions, and does no I/O.

    Invariants, which `validate` asserts after every event: phases change only as `TRANSITIONS`
    allows; the Lamport clock never goes back; only a node that is leaving waits for neighbors to
    confirm that; a closed node holds no received data. The invariants of `Neighborhood` and
    `Exchanges` hold too.
    """

    TRANSITIONS: ClassVar[Mapping[Phase, Mapping[Cause, Phase]]]

    CHECKS_LAST: ClassVar = False
    """Whether the sites check the generator while they leave, and not before a vote."""

    __slots__ = ("_attachment", "_awaiting", "_common", "_core", "_exchanges", "_failure", "_hint",
                 "_is_degraded", "_iterations", "_logged_state", "_lonely_rounds", "_malformed",
                 "_neighborhood", "_reason", "_round", "_saves", "_seen_clock", "_started_s",
                 "_story", "_tries", "phase")  # fmt: skip

    def __init__(self, settings: NodeSettings, gate: Admission) -> None:
        self._core = Core(settings)
        self._neighborhood = Neighborhood(self._core)
        self._round = 0
        looks = self._unwanted, lambda came: settings.inspect(came, self._round)
        self._exchanges = Exchanges(self._core, gate, *looks)
        self._attachment: Attachment | None = None
        if settings.around is not None:
            parts = self._neighborhood, self._exchanges
            self._attachment = attachment_of(self._core, settings.around, *parts)
        self._saves = CheckpointSchedule(
            settings.checkpoint_every, settings.checkpoint_s, is_timed=settings.limit_s < math.inf
        )
        self.phase = Phase.IDLE
        self._iterations = 0
        self._awaiting: set[str] = set()
        self._reason = ""
        """The reason why the node stops; empty until it is known."""
        self._failure = ""
        self._hint = ""
        self._tries = 0
        """Failed attempts at the final save."""
        self._malformed = 0
        self._is_degraded = False
        """Whether the training thread has stalled."""
        self._logged_state = "up"
        self._lonely_rounds = 0
        self._seen_clock = 0
        self._started_s = 0.0
        self._story: deque[tuple[float, Phase, ev.Kinds]] = deque(maxlen=STORY_EVENTS)

    def handle(self, event: ev.Event, now: float) -> list[do.Instruction]:
        """Processes one event, and returns the actions that the daemon or simulator must perform.

        Args:
            now: seconds on the monotonic clock that timers use.

        Raises:
            LocalProtocolError: for an impossible event, such as a `TrainingDone` without a `Train`.
                No input from a peer raises.
        """
        self._core.now = now
        self._story.append((now, self.phase, ev.kinds(event)))
        if isinstance(event, ev.FromNetwork):
            if self.phase is not Phase.CLOSED:
                self._on_network(event)
        elif isinstance(event, ev.WorkDone):
            self._on_work(event)
        else:
            self._on_control(event)
        self._follow()
        self._log_state(event.lost_s if isinstance(event, ev.Thawed) else None)
        self.validate()
        return self._core.take()

    # -- methods that a role implements ------------------------------------------------------------

    @abstractmethod
    def _gather(self) -> None:
        """Begins to wait for the peers. Called once the node has started."""

    @abstractmethod
    def _halt(self) -> None:
        """Handles a request to stop, by saving a checkpoint as soon as the running job ends."""

    @abstractmethod
    def _work_done(self, event: ev.Event) -> None:
        """Handles the result of a job such as training or scoring. Checkpoints are handled
        elsewhere."""

    @abstractmethod
    def _timer(self, name: str) -> None:
        """Handles the expiry of the timer `name`, which the subclass has set."""

    @abstractmethod
    def _take(self, arrival: Arrival, link: Link) -> None:
        """Handles weights or other bulk data that this node has accepted from a peer."""

    # -- life cycle --------------------------------------------------------------------------------

    def _on_control(self, event: ev.Event) -> None:
        match event:
            case ev.Started():
                self._start(event)
            case ev.StopRequested():
                self._stop(event.reason)
            case ev.Abort() if self.phase is not Phase.CLOSED:
                self._reason = event.reason
                self._close(Cause.ABORTED)
            case ev.WorkFailed():
                self._failure, self._reason = event.text, "failed"
                self._leave(Cause.FAILED)
            case ev.TimerFired():
                self._fired(event.name)
            case ev.CheckpointRequested():
                self._want_checkpoint()
            case ev.VectorReplaced():
                self._exchanges.replaced(event.peer, event.exchange)
                self._close_if_drained()
            case ev.Thawed():
                self._lose_time(event.lost_s)
            case ev.WorkStalled():
                self._stalled(event)
            case ev.PauseRequested() | ev.ResumeRequested() | ev.ScoresRequested():
                if not self.objection(event):
                    self._grant(event)
            case ev.Abort():
                pass
            case _:
                raise self._impossible(event)

    def objection(self, wish: ev.Event) -> str:
        """Returns why the node cannot pause, resume, score or save as `wish` asks; empty
        if it can."""
        ends = (Phase.SAVING, Phase.LEAVING, Phase.CLOSED)
        if self.phase is Phase.IDLE:
            return "it has not started yet"
        if self._reason or self.phase in ends:
            return "it is shutting down"
        return "" if isinstance(wish, ev.CheckpointRequested) else self._objection(wish)

    def _stalled(self, event: ev.WorkStalled) -> None:
        """Logs that the training thread has stalled or recovered, and lets the other nodes know."""
        if self.phase is not Phase.CLOSED and event.is_stalled != self._is_degraded:
            self._is_degraded = event.is_stalled
            if self._attachment is not None:
                self._attachment.membership.set_degraded(event.is_stalled)
            self._core.log(schema.NodeDegraded(is_degraded=event.is_stalled))

    def _log_state(self, slept_s: float | None) -> None:
        """Logs that the node waits long for its peers, has paused, goes on or has woken up."""
        state: Literal["waiting", "up", "paused"] = "up"
        if self.phase is Phase.GATHERING and self._core.now > self._started_s + WAITING_S:
            state = "waiting"
        elif self.phase is Phase.PAUSED or (self._logged_state == "paused" and self._is_paused()):
            state = "paused"  # also while it scores or saves
        if (slept_s or state != self._logged_state) and self.phase not in (
            Phase.IDLE,
            Phase.CLOSED,
        ):
            self._logged_state = state
            self._core.log(schema.StateChanged(state=state, slept_s=slept_s))

    def _start(self, event: ev.Started) -> None:
        self._enter(Cause.STARTED)
        self._started_s = self._core.now
        self._saves.start(self._core.now)
        is_connected = self._core.settings.first_routes is not None
        self._core.log(
            schema.NodeStarted(
                pid=event.pid,
                address=event.address,
                control=event.control,
                is_connected=is_connected or None,
            )
        )
        for link in self._neighborhood.links.values() if is_connected else ():
            self._welcomed(link)
        if self._attachment is not None:
            self._attachment.start(event.address or "")
        self._gather()

    def _fired(self, name: str) -> None:
        if self._neighborhood.is_disputed:
            self._heed_refusals()
        if name == GREET_TIMER:
            if self.phase is not Phase.CLOSED:
                self._neighborhood.greet_again()
        elif self._attachment is not None and name in TIMERS:
            if self.phase is not Phase.CLOSED:
                self._attachment.membership.fired(name)
        elif name == SAVE_TIMER and self.phase is Phase.SAVING:
            self._core.emit(self._saving())
        elif name == SAVE_TIMER:
            self._want_checkpoint()
        elif name != DRAIN_TIMER:
            self._timer(name)
        elif self.phase is Phase.LEAVING:
            self._repeat_leave()
            self._close(Cause.DRAINED)

    def _stop(self, reason: str) -> None:
        """Begins a graceful stop."""
        if self._reason or self.phase in (Phase.LEAVING, Phase.CLOSED):
            return
        if self.phase is Phase.IDLE:
            raise self._impossible(ev.StopRequested(reason=reason))
        self._reason = reason
        self._halt()

    def _on_work(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.SAVING, ev.SavingDone():
                self._record_saved(event)
                self._saved()
                self._leave(Cause.SAVED)
            case Phase.SAVING, ev.SavingFailed():
                self._saving_failed(event)
            case Phase.KEEPING, (ev.SavingDone() | ev.SavingFailed()):
                self._keeping_done(event)
            case _:
                self._work_done(event)

    def _want_checkpoint(self) -> None:
        """Requests a checkpoint, unless the node is saving or stopping."""
        busy = (Phase.KEEPING, Phase.SAVING, Phase.LEAVING, Phase.CLOSED)
        if not self._reason and self.phase not in busy:
            self._saves.is_wanted = True
            self._save_soon()

    def _keep(self) -> None:
        """Writes a checkpoint during the run."""
        self._enter(Cause.KEEP_DUE)
        self._saves.begin(self._core.now)
        self._core.emit(self._saving())

    def _saving(self) -> do.Save:
        checks = self._core.settings.check_s > 0 and self._has_last_generator()
        return do.Save(state=self._state(), checks=checks)

    def _keeping_done(self, event: ev.SavingDone | ev.SavingFailed) -> None:
        if isinstance(event, ev.SavingDone):
            self._record_saved(event)
        else:
            self._record_unsaved(event)
            if self._saves.retry_s is not None and not self._reason:
                self._set_timer(SAVE_TIMER, self._saves.retry_s)
        if self._reason:
            self._save(Cause.HALTED)
        else:
            self._kept()

    def _saving_failed(self, event: ev.SavingFailed) -> None:
        """Retries the final save, since a full disk may have room again soon."""
        self._tries += 1
        wait_s = self._core.settings.drain_s / FINAL_TRIES
        if self._tries < FINAL_TRIES and wait_s > 0:
            self._record_unsaved(event)
            self._set_timer(SAVE_TIMER, wait_s)
        else:
            self._failure, self._reason = event.text, "failed"
            self._leave(Cause.FAILED)

    def _record_unsaved(self, event: ev.SavingFailed) -> None:
        self._saves.failed(event.text, self._core.now)
        self._core.log(schema.CheckpointFailed(reason=event.text))

    def _record_saved(self, event: ev.SavingDone) -> None:
        self._saves.done(self._core.now)
        self._saves.fingerprint, self._saves.verdicts = event.fingerprint, event.verdicts
        if event.path:
            self._core.log(schema.CheckpointSaved(path=event.path, iterations=self._iterations))

    # -- shutdown ----------------------------------------------------------------------------------

    def _save(self, cause: Cause) -> None:
        self._enter(cause)
        self._core.emit(do.CancelTimer(name=SAVE_TIMER))
        self._core.emit(self._saving())

    def _leave(self, cause: Cause) -> None:
        """Starts the shutdown: tells the peers that this node is leaving, and waits for them to
        confirm.

        It waits only for peers to which it has an outgoing connection, because only the loss of
        that connection would show that a peer has stopped and will never confirm.
        """
        self._enter(cause)
        self._let_go()
        self._exchanges.discard(self._exchanges.take(), "finished")
        for peer, link in self._neighborhood.links.items():
            # One that has left may still be draining, and would take a sudden end for a crash.
            if self._neighborhood.say_leave(link) and link.outward is not Outward.DOWN:
                self._awaiting.add(peer)
        if self._attachment is not None:
            self._attachment.leave()
        settings = self._core.settings
        checks_s = settings.check_s * (self._reason == "finished" and self.CHECKS_LAST)
        self._set_timer(DRAIN_TIMER, settings.drain_s + checks_s)
        self._close_if_drained()

    def _repeat_leave(self) -> None:
        """Tells the peers that have not confirmed once more, lest they take the end for a crash.

        The first `Leave` may be lost, or queued behind a transfer that ends with the process. These
        go back over the peers' own connections, which carry no transfers from this node.
        """
        for peer in sorted(self._awaiting):
            if (route := self._neighborhood.links[peer].route) is None:
                continue
            for _ in range(_LAST_LEAVES):
                leave = Leave(clock=self._core.tick(), has_finished=self._reason == "finished")
                self._core.emit(do.Reply(route=route, message=leave))

    def _close_if_drained(self) -> None:
        if self.phase is Phase.LEAVING and not self._awaiting and not self._exchanges.outstanding:
            self._core.emit(do.CancelTimer(name=DRAIN_TIMER))
            self._close(Cause.DRAINED)

    def _close(self, cause: Cause) -> None:
        self._enter(cause)
        self._awaiting.clear()
        if self._attachment is not None:
            self._attachment.membership.stop()
        self._let_go()
        self._exchanges.close()
        self._core.log(
            schema.NodeStopped(
                reason=self._reason,
                iterations=self._iterations,
                rounds=self._round,
                problems=[*self._failures(), *self._problems()] or None,
            )
        )
        self._core.emit(do.Close(reason=self._reason, failure=self._failure, hint=self._hint))

    def _failures(self) -> list[schema.Problem]:
        """Returns the error that ends the node, if any. Only a last step fails after training."""
        code = {"refused": "refused", "finished": "apart"}.get(self._reason, "failed")
        nodes, text = [self._core.us.node], self._failure
        return [schema.Problem(code=code, nodes=nodes, text=text, remedy=self._hint)] * bool(text)

    # -- peers -------------------------------------------------------------------------------------

    def _follow(self) -> None:
        """Updates this node's connections after members have joined, left or failed."""
        if self._attachment is None or self.phase in (Phase.LEAVING, Phase.CLOSED):
            return
        self._attachment.follow()
        self._attachment.tidy()

    def _on_network(self, event: ev.Event) -> None:
        match event:
            case ev.Received() if self._neighborhood.is_itself(event):
                self._received(event)
            case ev.Answered() | ev.LinkUp() | ev.LinkDown() if self._is_closed(event.peer):
                return
            case ev.Answered():
                self._answered(self._neighborhood.link_of(event.peer), event.message)
            case ev.Malformed():
                self._malformed += 1
                self._neighborhood.malformed(event)
            case ev.Flooded():
                self._neighborhood.flooded(event)
            case ev.LeftToo():
                self._awaiting = self._awaiting.difference(event.peers)
            case ev.LinkUp():
                self._neighborhood.greet(event.peer)
            case ev.LinkDown():
                self._neighborhood.lose(event.peer)
                self._exchanges.lose(event.peer)
                self._awaiting.discard(event.peer)
                self._lost(event.peer)
                if self._attachment is not None:
                    self._attachment.lost(event.peer)
        if self._neighborhood.routes_lost:
            self._neighborhood.routes_lost = False
            self._exchanges.prune(self._neighborhood.routes)
        if self._neighborhood.is_disputed:
            self._heed_refusals()
        self._go_on()
        self._close_if_drained()

    def _is_closed(self, peer: str) -> bool:
        """Returns whether this node has closed its connection to `peer`, so late events can be
        ignored."""
        return self._attachment is not None and not self._attachment.is_dialled(peer)

    def _received(self, event: ev.Received) -> None:
        """Dispatches a message that arrived on an incoming connection.

        Until the sender has completed a handshake, only its handshake (`Hello`) and requests for
        the run's description (`Inquire`) are handled.
        """
        message, route = event.message, event.route
        if isinstance(message, Inquire):
            invitation = self._neighborhood.invitation(message)
            self._core.emit(do.Reply(route=route, message=invitation))
            return
        if isinstance(message, Hello):
            is_leaving = self.phase is Phase.LEAVING
            if self._attachment is not None and not is_leaving:
                self._attachment.called(route, message)
            caller = self._neighborhood.answer_hello(
                route, message, round=self._round, is_leaving=is_leaving
            )
            if caller is not None:
                self._called(caller)
            return
        link = self._neighborhood.caller(route)
        if link is None:
            if isinstance(message, Chunk):
                self._exchanges.unwelcome(route, message)
            return
        self._core.observe(message.clock)
        self._heard(link)
        if isinstance(message, Chunk):
            self._chunk(link, message, event)
        elif isinstance(message, Talk) and self._attachment is not None:
            self._attachment.hear(link.peer, message)
        elif isinstance(message, Leave | LeaveAck):
            self._farewell(link, message)
        elif not self._hear(link, message):
            self._neighborhood.blame(link)

    def _answered(self, link: Link, message: Message) -> None:
        """Dispatches a reply that arrived on an outgoing connection, unless that has since gone
        down."""
        if link.outward is Outward.DOWN:
            return
        self._core.observe(message.clock)
        self._heard(link)
        match message:
            case Credit():
                self._exchanges.moved(link.peer)
            case Welcome():
                if self._neighborhood.welcomed(link, message):
                    if self._attachment is not None:
                        self._attachment.welcomed(link, message)
                    self._welcomed(link)
            case _ if isinstance(message, Talk) and self._attachment is not None:
                self._attachment.hear(link.peer, message)
            case Refuse():
                self._refused(link, message)
            case VectorAck():
                is_due = self._exchanges.awaits(link.peer, message.exchange)
                if is_due and message.reason == UNDECIDED:
                    self._neighborhood.introduce(link)
                out = self._exchanges.acknowledged(link.peer, message)
                if out is not None and message.accepted:
                    self._accepted(out)
                elif out is not None:
                    self._returned(out, message.reason)
            case Leave() | LeaveAck():
                self._farewell(link, message)
            case _:
                self._neighborhood.blame(link)

    def _heard(self, link: Link) -> None:
        link.heard_s = self._core.now
        if self._attachment is not None:
            self._attachment.membership.heard(link.peer)

    def _refused(self, link: Link, refuse: Refuse) -> None:
        """Records a refused handshake. One refusal does not stop the node; see `_heed_refusals`."""
        is_new = self._core.now < self._started_s + RETURN_S and not self._reason
        self._neighborhood.refused(link, refuse, is_new=is_new)

    def _heed_refusals(self) -> None:
        """Stops this node if most neighbors say that another process already uses its node id.

        A node that has begun to train saves a checkpoint first, since the neighbors may be wrong.
        """
        awaited = [Outward.GREETED]
        if self.phase is Phase.GATHERING:
            waits = self._core.now < self._started_s + self._core.settings.wait_s
            awaited = [Outward.GREETED, Outward.DOWN] if waits else []
        peer, us = self._neighborhood.disowned_by(awaited), self._core.us
        if not peer or self._reason:
            return
        self._failure = (
            f"node id `{us.node}` is already taken in run `{us.run}`, according to `{peer}`"
        )
        self._hint = "stop the other process, or start this one with another `--id`"
        if self.phase is Phase.GATHERING:
            self._reason = "refused"
            self._close(Cause.ABORTED)
        else:
            self._stop("refused")

    def _chunk(self, link: Link, chunk: Chunk, event: ev.Received) -> None:
        if self._exchanges.cut_off(link, chunk):
            self._neighborhood.blame(link)
            if link.route is None:
                return  # `blame` has just closed the link
        try:
            arrival = self._exchanges.chunk(link, chunk, event.payload, finite=event.finite)
        except VectorError as error:
            if error.reason in FAULTS:  # the sender is not to blame for other reasons
                self._neighborhood.blame(link)
            self._spoiled(link, error.reason)
            return
        if arrival is None:
            return
        self._neighborhood.forgive(link)
        if self.phase is Phase.LEAVING:
            self._exchanges.discard((arrival,), "finished")
        else:
            self._take(arrival, link)

    def _farewell(self, link: Link, message: Leave | LeaveAck) -> None:
        if isinstance(message, Leave):
            self._neighborhood.leaves(link)
            self._answer_leave(link)
            self._left(link)
        else:
            self._awaiting.discard(link.peer)

    def _answer_leave(self, link: Link) -> None:
        self._neighborhood.say_leave_ack(link)

    # -- inspection --------------------------------------------------------------------------------

    def is_ready(self, peer: str) -> bool:
        """Returns whether weights may be sent to the neighbor `peer` now."""
        link = self._neighborhood.links.get(peer)
        return link is not None and link.is_ready

    def ready(self) -> tuple[str, ...]:
        """Returns the neighbors that are connected."""
        return self._neighborhood.ready()

    def sender_of(self, call: ev.Received) -> str | None:
        """Returns the neighbor from which a message has come, if that has shaken hands."""
        peer = self._neighborhood.routes.get(call.route)
        return peer if call.caller in (None, peer) else None

    def awaits(self, peer: str) -> bool:
        """Returns whether this node still expects to be connected to `peer`.

        It does not if the peer has left, the handshake was refused, or the peer is no longer a
        neighbor.
        """
        link = self._neighborhood.links.get(peer)
        if link is None or link.left or link.outward is Outward.REFUSED:
            return False
        return link.is_attached or (link.boot is None and not self._neighborhood.is_open)

    @property
    def waiting_for(self) -> tuple[str, ...]:
        """The nodes that keep this one from going on right now, sorted by id."""
        if self.phase is Phase.GATHERING:
            links = self._neighborhood.links.values()
            return tuple(sorted(link.peer for link in links if not link.is_settled))
        return tuple(sorted({*self._waits_for()}))

    def members(self) -> Sequence[Member]:
        """Returns the run's known past and present nodes; empty if the run does not track
        membership."""
        return () if self._attachment is None else self._attachment.membership.rows()

    @property
    def position(self) -> Position:
        """The node's progress. This is much cheaper to compute than `statistics`."""
        return Position(self._round, self._iterations, self._core.clock)

    @property
    def held_bytes(self) -> int:
        """The size in bytes of the received weights and other bulk data that wait in memory."""
        return self._exchanges.held_bytes() + self._held_bytes()

    def _logged_used_s(self) -> float | None:
        """Returns `RoundFinished.used_s`."""
        return self.used_s(self._core.now) if self._core.settings.limit_s < math.inf else None

    def statistics(self, now: float | None = None) -> PeerMachineStatistics:
        """Returns a snapshot of the node for status pages, by default as of its latest event."""
        settings, exchanges = self._core.settings, self._exchanges
        is_timed = settings.limit_s < math.inf
        left_s = max(0.0, settings.limit_s - self.used_s(now or self._core.now))
        believed = self._attachment.believed if self._attachment is not None else lambda peer: ""
        peers = [
            PeerStatistics.of(link, exchanges.traffic[peer], believed(peer))
            for peer, link in self._neighborhood.links.items()
        ]
        return PeerMachineStatistics(
            node=self._core.us.node,
            run=self._core.us.run,
            phase=self.phase.value,
            round=self._round,
            iterations=self._iterations,
            iterations_total=0 if is_timed else settings.iterations,
            left_s=left_s if is_timed else None,
            clock=self._core.clock,
            unacknowledged=len(exchanges.outstanding),
            waiting=len(exchanges.inbox),
            held_bytes=self.held_bytes,
            lonely_rounds=self._lonely_rounds,
            refusals=self._neighborhood.refusals,
            strangers=self._neighborhood.strangers,
            malformed=self._malformed,
            save_problem=self._saves.problem,
            is_paused=self._is_paused(),
            is_degraded=self._is_degraded,
            scores=self._scores(),
            members=self._attachment.statistics() if self._attachment is not None else None,
            peers=tuple(peers if self._attachment is None else self._attachment.shown(peers)),
        )

    def validate(self) -> None:
        """Asserts the invariants for everything that changed since the last call."""
        core = self._core
        assert core.clock >= self._seen_clock, "the Lamport clock went back"
        self._seen_clock = core.clock
        if self._awaiting:
            assert self.phase is Phase.LEAVING, "awaits a LeaveAck but is not leaving"
            assert self._awaiting <= self._neighborhood.links.keys(), (
                "awaits a LeaveAck from a non-neighbor"
            )
        self._neighborhood.validate()
        if self._attachment is not None:
            self._attachment.validate()
        self._exchanges.validate(self._neighborhood.routes)
        if self.phase is Phase.CLOSED:
            assert not self._exchanges.outstanding, "closed with unacknowledged vectors"
            assert not self._exchanges.held_bytes(), "closed with vectors in memory"
            assert not self._held_bytes(), "closed while the role still holds vectors"

    def validate_all(self) -> None:
        """Asserts the invariants for the whole state. `validate` is faster and
        checks only changes."""
        self._neighborhood.validate_all()
        if self._attachment is not None:
            self._attachment.validate_all()
        self._exchanges.validate_all(self._neighborhood.routes)
        self.validate()

    def _enter(self, cause: Cause) -> None:
        after = self.TRANSITIONS[self.phase].get(cause)
        if after is None:
            raise self._impossible(cause)
        self.phase = after

    def _set_timer(self, name: str, delay_s: float) -> None:
        self._core.emit(do.SetTimer(name=name, at_s=self._core.now + delay_s))

    def _impossible(self, what: ev.Event | Cause) -> LocalProtocolError:
        name = what.value if isinstance(what, Cause) else ev.in_short(ev.kinds(what))
        story = "; ".join(
            f"{now:.3f} {phase.value} {ev.in_short(kinds)}" for now, phase, kinds in self._story
        )
        return LocalProtocolError(
            message=f"internal error: `{name}` is not allowed in phase `{self.phase.value}`",
            at=f"machine of `{self._core.us.node}` after: {story}",
        )
