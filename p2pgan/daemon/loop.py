"""The daemon's event loop, and the training thread that keeps it from blocking.

Only the loop's thread touches the sockets and the machine. Every input becomes an event, and
`p2pgan.node.host` carries out the machine's instructions in order. About once a second the loop
checks the training thread and publishes the node's health.
"""

import ctypes
import math
import platform
import queue
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from dataclasses import replace
from typing import Final, NamedTuple

import msgspec

from p2pgan.daemon import control
from p2pgan.daemon.accounts import Accounts
from p2pgan.daemon.health import Health, Observed, Reach, WaitMeter, Watcher, standing
from p2pgan.daemon.log_server import LogServer, is_of_log
from p2pgan.daemon.meeting import send_all
from p2pgan.daemon.network.transport import ControlRequest, Transport
from p2pgan.errors import out_of_memory
from p2pgan.node.host import Ended, Host, Recorder, Surroundings
from p2pgan.node.jobs import Job, JobDone, NodeWork, perform, trained
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.instructions import Record
from p2pgan.protocol.links.charter import Giver
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.messages import AskStart, ReadLog, StartPart, Telling
from p2pgan.protocol.statistics import PeerMachineStatistics
from p2pgan.record.schema import PeerRefused

# Runs jobs one at a time in a training thread, so that the event loop never blocks.
#
# The loop owns the sockets and the machine; this thread owns the networks. Each job returns an
# event and, if needed, a snapshot of the networks, so the loop never reads them while they change.
#
# The thread gives a heartbeat at every job and slice, and the loop watches it. Silence counts only
# while the loop runs, since a suspended process has not hung. Native code that hangs while holding
# the GIL stops the loop too, and only other processes notice.

SLICE_S: Final = 0.5
"""Interval at which training checks for a stop."""

THREAD_NAME: Final = "trainer"

OTHER_WORK: Final = 12
"""Multiplier of the stall limit for unsliced jobs, such as scoring, and for the first slice, in
which a site model prepares its images."""

CHECKING: Final = 10 * OTHER_WORK
"""The multiplier for the last check of a generator, which searches all of a site's images."""

SLOWER_MAX: Final = 8
"""A slice may take so many times as long as the one before it, up to the limit of other work. On a
slow machine, an iteration that loads or fits something exceeds the stall limit."""

TURN_MAX_S: Final = 2.0
"""A longer gap between the loop's checks means that the process was suspended or starved."""

TRIM_EVERY_S: Final = 30.0
"""Trims are rare, because they also release what `keep_freed_memory` holds for the next step."""

FIRST_SLICE: Final = 4
"""Iterations of the first slice, before their speed is known."""


class Heartbeat(NamedTuple):
    """A sign of progress from the training thread, used to detect that it hangs."""

    at_s: float
    patience: float
    """Multiplier of the stall limit that applies until the next heartbeat."""


class Trainer:
    """Runs a node's jobs (training, mixing, scoring, saving) one at a time in a separate thread.

    Args:
        make_work: builds the networks. It is called in the training thread, which owns them.
        wake: called in the training thread when a job has finished.
        stalled_s: the time without a heartbeat after which training counts as stalled.
        together: the number of iterations that the networks compute at once.
    """

    def __init__(
        self,
        make_work: Callable[[], NodeWork],
        wake: Callable[[], None],
        stalled_s: float = math.inf,
        together: int = 1,
    ) -> None:
        self._together = together
        self._make_work, self._wake, self._stalled_s = make_work, wake, stalled_s
        self._sign: Heartbeat | None = None
        """The latest heartbeat, replaced atomically; `None` while idle."""
        self._seen: Heartbeat | None = None
        """The heartbeat at the loop's latest check."""
        self._looked_s = -math.inf
        self._silence_s = 0.0
        """The age of that heartbeat, excluding time during which the loop did not run."""
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._outcomes: queue.SimpleQueue[JobDone] = queue.SimpleQueue()
        self._stop = threading.Event()
        self._slice = FIRST_SLICE
        self._slice_patience: float = OTHER_WORK
        self._thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
        self._thread.start()

    def give(self, job: Job) -> None:
        self._stop.clear()
        self._jobs.put(job)

    def stop_training(self) -> None:
        """Makes the running training job end early, after its current group of iterations."""
        self._stop.set()

    def is_stalled(self) -> bool:
        """Returns whether the thread is busy and has given no heartbeat for too long.

        Call it in every turn of the loop.
        """
        now, sign = time.monotonic(), self._sign
        if sign is not self._seen:
            self._seen, self._silence_s = sign, 0.0
            since_s = now if sign is None else max(sign.at_s, self._looked_s)
        else:
            since_s = self._looked_s
        if now - since_s <= TURN_MAX_S:
            self._silence_s += now - since_s
        self._looked_s = now
        return sign is not None and self._silence_s > sign.patience * self._stalled_s

    def outcomes(self) -> list[JobDone]:
        """Returns the results of the jobs that have ended since the last call."""
        ended = []
        while not self._outcomes.empty():
            ended.append(self._outcomes.get())
        return ended

    def close(self, timeout_s: float) -> None:
        """Asks the training thread to end, and waits at most `timeout_s` for it.

        Training is cut short, but other jobs are finished first. A thread that takes longer is left
        running; as a daemon thread, it dies with the process.
        """
        self._stop.set()
        self._jobs.put(None)
        self._thread.join(timeout_s)

    def _run(self) -> None:
        work: NodeWork | None = None
        heap = HeapTrimmer()
        while (job := self._jobs.get()) is not None:
            checks = isinstance(job, do.Save) and job.checks
            self._sign = Heartbeat(time.monotonic(), CHECKING if checks else OTHER_WORK)
            try:
                work = work or self._make_work()
                outcome = (
                    self._train(work, job) if isinstance(job, do.Train) else perform(work, job)
                )
            # Every failure must reach the loop, or the node would answer and never train.
            except BaseException as error:  # noqa: BLE001
                failure = out_of_memory(error) or error
                outcome = JobDone(event=ev.WorkFailed(text=_in_a_line(error)), error=failure)
            self._sign = None
            self._outcomes.put(outcome)
            self._wake()
            heap.trim_if_due()

    def _train(self, work: NodeWork, job: do.Train) -> JobDone:
        """Runs a training job in groups of iterations, and checks for a stop between the groups.

        The size of the groups is adapted so that each takes about `SLICE_S` seconds.
        """
        if isinstance(job, do.TrainRound):
            work.begin_round(job.iterations)
        begun_s, done, losses = time.monotonic(), 0, (0.0, 0.0)
        while done < job.iterations and not self._stop.is_set():
            count = min(self._slice, job.iterations - done)
            slice_s = time.monotonic()
            self._sign = Heartbeat(slice_s, self._slice_patience)
            loss_g, loss_d = work.train(count)
            took_s = time.monotonic() - slice_s
            self._slice_patience = min(OTHER_WORK, max(1, SLOWER_MAX * took_s / self._stalled_s))
            losses = (losses[0] + count * loss_g, losses[1] + count * loss_d)
            done += count
            self._resize(count, took_s)
        event = ev.TrainingDone(
            iterations=done,
            loss_g=losses[0] / done if done else None,
            loss_d=losses[1] / done if done else None,
            train_s=time.monotonic() - begun_s,
            is_news=work.is_news(),
        )
        return trained(work, event)

    def _resize(self, count: int, took_s: float) -> None:
        """Sets how many iterations to run between stop checks, given that `count` took `took_s`.

        The number at most doubles, so that one fast measurement cannot cause a long wait.
        """
        fitting = int(count * SLICE_S / max(took_s, 1e-6))
        wanted = min(fitting, 2 * max(count, self._slice))
        self._slice = max(1, wanted // self._together) * self._together


def _in_a_line(error: BaseException) -> str:
    return traceback.format_exception_only(error)[-1].strip().replace("\n", " ")


class HeapTrimmer:
    """Releases the heap's unused pages from time to time. It does nothing without glibc.

    PyTorch asks for aligned blocks, and glibc often cannot reuse a freed one for the next request.
    It keeps such holes, so a daemon would grow with its rounds.
    """

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None) if platform.libc_ver()[0] == "glibc" else None
        self._trimmed_s = time.monotonic()

    def trim_if_due(self) -> None:
        if self._libc is not None and time.monotonic() - self._trimmed_s >= TRIM_EVERY_S:
            self._libc.malloc_trim(ctypes.c_size_t(0))
            self._trimmed_s = time.monotonic()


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
    accounts: Accounts | None = None
    """Tells the other members of a group how this site fares, and hears how they do."""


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
        self._accounts = services.accounts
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
            self._serve_log()
            self._publish_health()

    def serve_readers(self) -> None:
        """Stays for a few seconds after the node's end if anyone follows its log."""
        self._timers.clear()
        ended_s = time.monotonic()
        while self._log_server and self._log_server.is_read(ended_s) and not self._requests:
            self._poll()
            self._serve_log()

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
        if self._accounts is not None:
            send_all(self._transport, self._accounts.due(time.time()))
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
        if self._accounts is not None:
            send_all(self._transport, self._accounts.follow(record.body, time.time()))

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
            elif isinstance(item, ev.Received) and isinstance(item.message, Telling):
                self._hear(self._machine.sender_of(item), item.message)
            elif isinstance(item, ev.Answered) and is_of_log(item.message):
                if self._log_server is not None:
                    self._log_server.pass_back(item.peer, item.message)
            else:
                send_all(self._transport, self._giver.while_running(item) if self._giver else [])
                if not isinstance(getattr(item, "message", None), AskStart | StartPart):
                    events.append(item)
        return events

    def _hear(self, sender: str | None, told: Telling) -> None:
        if self._accounts is not None and sender is not None and self.host.ended is None:
            account, onward = self._accounts.hear(sender, told, time.time())
            send_all(self._transport, onward)
            if account is not None:
                self.host.note(account)

    def _serve_log(self) -> None:
        if self._log_server is not None:
            send_all(self._transport, [*self._log_server.orders()])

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
