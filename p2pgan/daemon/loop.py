"""The daemon's event loop, which drives a state machine with sockets, timers and training.

Only the loop's thread touches the sockets and the machine. Every input becomes an event, and
`p2pgan.node.host` carries out the machine's instructions in order. About once a second the loop
checks the training thread and publishes the node's health.
"""

import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from p2pgan.daemon import control
from p2pgan.daemon.health import Health, Observed, Reach, WaitMeter, Watcher, standing
from p2pgan.daemon.meeting import send_all
from p2pgan.daemon.network.transport import ControlRequest, Transport
from p2pgan.daemon.remote_logs import LogServer
from p2pgan.daemon.trainer import Trainer
from p2pgan.node.host import Ended, Host, Recorder, Surroundings
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import Record
from p2pgan.protocol.links.handover import Giver
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.messages import AskStart, ReadLog, StartPart
from p2pgan.protocol.statistics import PeerMachineStatistics
from p2pgan.record.schema import PeerRefused

POLL_MAX_S: Final = 1.0
"""Maximum time that one poll waits; signals and the trainer wake the loop earlier."""

_STANDSTILL_S: Final = 5.0
"""A longer time between two polls is taken for a freeze of the process or its machine."""

LINKS_S: Final = 1.0
"""Interval between checks of the links."""

HEALTH_S: Final = 0.5
"""Minimum interval between health snapshots, unless the node's state changes."""


class Services(NamedTuple):
    """What a loop uses besides its machine, its sockets and its training thread."""

    record: Recorder
    chunk_bytes: int
    settle: Callable[[], None] = lambda: None
    """Flushes the log; it is called before messages are sent."""
    records_lost: Callable[[], int] = lambda: 0
    """Returns how many log records could not be written, for the status."""
    scorer: str = ""
    """The scorer's name, which labels the scores in control answers and metrics."""
    log_server: LogServer | None = None
    """Lets other machines fetch the log. Without one, they get no answer."""
    giver: Giver | None = None
    """Answers the nodes that start late."""


class NodeLoop:
    """A daemon's event loop, which runs the node's protocol state machine until the node ends.

    It feeds the state machine with network messages, timer events and training results.
    """

    def __init__(
        self,
        machine: Machine,
        transport: Transport,
        trainer: Trainer,
        services: Services,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._transport, self._trainer, self._clock = transport, trainer, clock
        self._services = services
        self._log_server, self._giver = services.log_server, services.giver
        self._timers: dict[str, float] = {}
        around = Surroundings(
            network=transport,
            worker=trainer,
            timers=self._timers,
            record=self._write,
            clock=clock,
            chunk_bytes=services.chunk_bytes,
            settle=services.settle,
        )
        self._observed = Observed()
        self._watchers: list[Watcher] = []
        self._health: Health | None = None
        self._is_stalled = False
        self._machine, self.host = machine, Host(machine, around)
        self._begun_s = self._polled_s = clock()
        self._pid = 0
        self._meter = WaitMeter(self._begun_s)
        self._reach, self._links_s = Reach(), self._begun_s
        self._requests: deque[ev.Event] = deque()

    @property
    def addresses(self) -> tuple[str, str]:
        """The address at which other nodes connect, and the address of the local control socket."""
        return self._transport.address, self._transport.control

    def watch(self, watcher: Watcher) -> None:
        """Registers a callback for health snapshots."""
        self._watchers.append(watcher)

    def wish(self, event: ev.Event) -> None:
        """Queues an event, such as a stop request, for the state machine and wakes the loop.

        It is safe to call from signal handlers and from other threads.
        """
        self._requests.append(event)
        self._transport.wake()

    def run(self, pid: int) -> Ended:
        self._pid = pid
        started = ev.Started(
            pid=pid, address=self._transport.address, control=self._transport.control
        )
        self.host.feed([started])
        self._polled_s = self._clock()
        self._publish_health()
        while self.host.ended is None:
            events = self._poll()
            self._check_clock()
            self.host.feed(events)
            for done in self._trainer.outcomes():
                self.host.take(done)
            self.host.feed(self._due())
            while self._requests:
                self.host.feed([self._requests.popleft()])
            self._check_trainer()
            self._check_links()
            self._check_waits()
            self._serve_log()
            self._publish_health()
        return self.host.ended

    def relay_on(self, most_s: float, say: Callable[[str], None]) -> None:
        """Keeps forwarding traffic between other nodes after this node has finished training.

        Returns when no relayed connection is left, after `most_s` seconds, or when a request such
        as a stop is queued.
        """
        if not self._transport.relayed[0]:
            return
        say(f"done; relaying between neighbors until they leave, for up to {most_s:g} s")
        self._timers.clear()
        until_s = self._clock() + most_s
        while self._transport.relayed[0] and not self._requests and self._clock() < until_s:
            self._poll()
            self._publish_health()

    def _check_clock(self) -> None:
        """Tells the state machine if the whole process has stood still since the last poll."""
        before_s, self._polled_s = self._polled_s, self._clock()
        if self._polled_s - before_s > _STANDSTILL_S:
            self.host.feed([ev.Thawed(lost_s=self._polled_s - before_s - POLL_MAX_S)])

    def _check_trainer(self) -> None:
        """Tells the state machine when the training thread stalls or recovers."""
        is_stalled = self._trainer.is_stalled()
        if is_stalled != self._is_stalled:
            self._is_stalled = is_stalled
            self.host.feed([ev.WorkStalled(is_stalled=is_stalled)])

    def _check_links(self) -> None:
        """Logs changes in how neighbors are reached, at most once a second.

        Neighbors that have left, died or refused this node are skipped.
        """
        now = self._clock()
        if now < self._links_s or standing(self._machine.phase.value) == "ending":
            return
        self._links_s = now + LINKS_S
        ways = self._transport.ways()
        awaited = {peer: link for peer, link in ways.items() if self._machine.awaits(peer)}
        for link in self._reach.look(awaited, now):
            self.host.note(link)

    def _check_waits(self) -> None:
        machine, now = self._machine, self._clock()
        self._meter.observe(machine.phase, machine.position.round, machine.waiting_for, now)

    def _publish_health(self) -> None:
        now, previous = self._clock(), self._health
        if not self._watchers:
            return
        stands = standing(self._machine.phase.value)
        state = stands, self._observed.is_diverged
        if (
            previous
            and (previous.standing, previous.is_diverged) == state
            and now < previous.at_s + HEALTH_S
        ):
            return
        statistics = self._machine.statistics(now)
        entrance = self._transport.entrance
        health = self._observed.health(statistics, entrance, now=now, begun_s=self._begun_s)
        self._health = replace(
            health,
            gaps=tuple(self._reach.gaps),
            scorer=self._services.scorer,
            waits=self._meter.waits(now),
        )
        for watcher in self._watchers:
            watcher(self._health)

    def _write(self, record: Record) -> None:
        if self._is_of_former_process(record):
            return
        self._observed.note(record, self._clock())
        self._services.record(record)

    def _is_of_former_process(self, record: Record) -> bool:
        """Returns whether a record is a false "node id already in use" refusal, not worth logging.

        Such a refusal concerns a connection that has already closed, left over from before a peer
        restarted.
        """
        match record.body:
            case PeerRefused(peer=peer, reason="identity_taken", by="us"):
                return self._transport.has_hung_up(peer)
        return False

    def _poll(self) -> list[ev.Event]:
        due = [at_s - self._clock() for at_s in self._timers.values()]
        events = []
        for item in self._transport.poll(min([POLL_MAX_S, *due])):
            if isinstance(item, ControlRequest):
                self._transport.answer_control(self._answer(item))
            elif isinstance(item, ev.Received) and isinstance(item.message, ReadLog):
                if self._log_server is not None:
                    self._log_server.ask(item.route, item.caller, item.message)
            else:
                send_all(self._transport, self._giver.while_running(item) if self._giver else [])
                if not isinstance(getattr(item, "message", None), AskStart | StartPart):
                    events.append(item)
        return events

    def _serve_log(self) -> None:
        if self._log_server is not None:
            for route, part in self._log_server.answers():
                self._transport.reply(route, part)

    def _due(self) -> list[ev.Event]:
        """Removes the expired timers and returns their events."""
        now = self._clock()
        due = [name for name, at_s in self._timers.items() if at_s <= now]
        for name in due:
            del self._timers[name]
        return [ev.TimerFired(name=name) for name in due]

    def _answer(self, request: ControlRequest) -> bytes:
        question = control.decode_request(request.body)
        statistics, entrance = self._machine.statistics(self._clock()), self._transport.entrance
        match question:
            case control.StatusRequest():
                return control.encode(self._status(statistics))
            case control.PeersRequest():
                ways = self._transport.ways()
                return control.encode(control.peers_answer(statistics, entrance, ways))
            case control.ScoresRequest():
                if question.now and (reason := self._take(ev.ScoresRequested())):
                    return control.encode(control.Declined(node=statistics.node, reason=reason))
                return control.encode(control.scores_answer(statistics, self._services.scorer))
            case control.Refused():
                return control.encode(question)
            case _:
                if reason := self._take(control.event_of(question)):
                    return control.encode(control.Declined(node=statistics.node, reason=reason))
                granted = control.Granted(node=statistics.node, phase=statistics.phase)
                return control.encode(granted)

    def _status(self, statistics: PeerMachineStatistics) -> control.StatusAnswer:
        status = control.status_answer(
            statistics,
            pid=self._pid,
            address=self._transport.address,
            uptime_s=self._clock() - self._begun_s,
            records_lost=self._services.records_lost(),
            entrance=self._transport.entrance,
        )
        gaps = tuple(gap.text for gap in self._reach.gaps[: control.GAPS_TOLD])
        relayed, size = self._transport.relayed
        return msgspec.structs.replace(
            status,
            gaps=gaps,
            relayed=relayed,
            relayed_bytes=size,
            waits=self._meter.waits(self._clock()),
            refused=dict([*self._observed.refused.items()][-control.GAPS_TOLD :]),
        )

    def _take(self, event: ev.Event) -> str:
        """Queues a control request, or returns the reason why the state machine declines it."""
        reason = "" if isinstance(event, ev.StopRequested) else self._machine.objection(event)
        if not reason:
            self._requests.append(event)
        return reason
