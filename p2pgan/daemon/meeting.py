"""Holds the meeting of `protocol.links.meeting` on a daemon's own sockets, before it trains."""

import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import Future, as_completed
from contextlib import closing
from queue import SimpleQueue
from typing import Final, NamedTuple, Self

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.sites import edition_number
from p2pgan.daemon.network.names import ONLY_DIALS_OUT
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import ConfigError, P2PGanError, TransportError
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links.charter import Giver, Taker
from p2pgan.protocol.links.meeting import NO_IMAGES, Meeting
from p2pgan.protocol.messages import SiteImages
from p2pgan.text.escaping import printable
from p2pgan.text.wording import left_text, names_text

_POLL_S: Final = 0.05

READING_PATIENCE: Final = 20
"""How many times longer a node waits for one that is reading its images than for a silent one."""

_SETTLE_S: Final = 3.0
"""A wait is told once the same nodes have been awaited so long, which lets calls get through."""

_PARTING_S: Final = 3.0
"""How long a node that fails stays connected, from the last reply before its failure."""

_REMINDER_S, _REMINDER_MAX_S = 60.0, 600.0
"""It is told again after the first of these times, which then doubles up to the second."""

Orders = list[Send | Reply]


class _Step(NamedTuple):
    """Something that a node tells the others, and what it then waits for."""

    tell: Callable[[], Orders]
    awaited: Callable[[], Collection[str]]
    limit_s: Callable[[], float]
    end: Callable[[], Orders] = list
    is_told: bool = True
    """Whether the user learns of a long wait."""
    text: str = ""
    """What the user then reads, if the wait is not for certain nodes."""


class Attendance:
    """A context in which a thread answers the other nodes, while this one prepares its run.

    The node's address is free again when the context ends.
    """

    def __init__(
        self,
        meeting: Meeting,
        open_transport: Callable[[], Transport],
        settings: DaemonConfig,
        say: Callable[[str], None],
        note: Callable[[str], None] = lambda text: None,
    ) -> None:
        self._note = note
        """Is told again and again for whom the node waits, and gets "" when it waits no more."""
        self.meeting, self._settings, self._say = meeting, settings, say
        self.giver: Giver | None = None
        """Hands out the agreed start, once this node has it."""
        self._taker: Taker | None = None
        self._steps = SimpleQueue[tuple[_Step, Future[None]]]()
        self._leaving, self._ended = threading.Event(), Future[None]()
        self._has_failed, self._replied_s = False, -math.inf
        self._thread = threading.Thread(
            target=self._attend, args=[open_transport], name="p2pgan-meeting", daemon=True
        )

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        self._has_failed = isinstance(error, P2PGanError)
        self._leaving.set()
        self._thread.join()

    def compare(
        self,
        images: SiteImages,
        classes: Collection[str],
        units: tuple[str, ...],
        masks: Collection[str] = (),
    ) -> None:
        """Tells this node's images and the marks of their `masks`, and waits for all others'.

        Raises:
            P2PGanError: if the node cannot listen at its address.
        """
        meeting = self.meeting
        self._take(
            _Step(
                tell=lambda: meeting.tell(images, classes, units, masks),
                awaited=lambda: () if meeting.is_over else meeting.unheard,
                limit_s=self._comparing_s,
                # The findings of a node that is late must not bind those who are later.
                end=lambda: [] if meeting.running else meeting.conclude(),
            )
        )

    def gather(self, classes: Collection[str]) -> None:
        """Waits to hear of all nodes, in a run whose settings do not depend on their images.

        The findings stay open for the `classes` of later nodes, unless some node has not come.
        """
        meeting = self.meeting
        self._take(
            _Step(
                tell=lambda: meeting.tell(NO_IMAGES, classes),
                awaited=lambda: () if meeting.is_over or meeting.has_begun else meeting.absent,
                limit_s=self._comparing_s,
                end=lambda: meeting.conclude() if meeting.absent and not meeting.has_begun else [],
            )
        )

    def fetch(self, taker: Taker) -> None:
        """Lets `taker` get its file from a neighbor.

        Raises:
            TransportError: if none has sent it in time.
        """
        self._taker = taker
        limit_s = self._settings.start_wait_s + READING_PATIENCE * self._settings.wait_s
        text = (
            "waiting for the generator; if the site that has proposed it was stopped, as after a "
            "wrong `--from`, stop all nodes before you start any again"
        )
        self._take(_Step(list, lambda: () if taker.file else [""], lambda: limit_s, text=text))
        if taker.file is None:
            raise TransportError(
                message="no neighbor has sent the generator that the run starts from",
                at="--overlay",
                hint="check that a site which has it is running, and start all nodes again",
            )

    def earlier_classes(self) -> tuple[str, ...]:
        """Returns the class names of the nodes that are ready already, if they answer soon."""
        meeting = self.meeting

        def awaited() -> Collection[str]:
            return () if meeting.findings.classes or meeting.has_begun else meeting.absent

        self._take(_Step(list, awaited, lambda: _SETTLE_S, is_told=False))
        return meeting.findings.classes or ()

    def start_together(self, classes: Collection[str]) -> None:
        """Says that this node is ready with these classes, and waits for the others to be.

        Raises:
            P2PGanError: if the node cannot listen at its address.
        """
        meeting, wait_s = self.meeting, self._settings.start_wait_s
        self._take(
            _Step(lambda: meeting.get_ready(classes), lambda: meeting.unready, lambda: wait_s)
        )

    def _comparing_s(self) -> float:
        wait_s = self._settings.wait_s
        long_s = 0.0 if self.meeting.has_begun else self._settings.start_wait_s
        return long_s + READING_PATIENCE * wait_s if self.meeting.reading else max(long_s, wait_s)

    def _take(self, step: _Step) -> None:
        done = Future[None]()
        self._steps.put((step, done))
        next(as_completed([done, self._ended])).result()

    def _attend(self, open_transport: Callable[[], Transport]) -> None:
        try:
            with closing(open_transport()) as transport:
                try:
                    self._serve(transport)
                except P2PGanError:
                    self._part(transport)
                    raise
                if self._has_failed:
                    self._part(transport)
        except BaseException as error:  # noqa: BLE001 - the waiting thread raises it
            self._ended.set_exception(error)

    def _serve(self, transport: Transport) -> None:
        while not self._leaving.is_set():
            if not self._steps.empty():
                step, done = self._steps.get()
                self._follow(step, transport)
                done.set_result(None)
            self._answer(transport)

    def _part(self, transport: Transport) -> None:
        """Gives the neighbors time to read what this node has told them, before it fails.

        ZeroMQ drops a reply that is unread when its connection closes. A node that goes on to train
        is asked again, but one that fails would seem never to have come.
        """
        until_s = self._replied_s + _PARTING_S
        while time.monotonic() < until_s:
            for event in transport.poll(_POLL_S):
                self._send(transport, self.meeting.handle(event))

    def _follow(self, step: _Step, transport: Transport) -> None:
        self._send(transport, step.tell())
        began_s, reminder = time.monotonic(), WaitNotices()
        noted_s = began_s - _SETTLE_S + 1
        is_long = step.is_told and self._settings.start_wait_s > 0
        while (awaited := step.awaited()) and not self._leaving.is_set():
            now = time.monotonic()
            if (left_s := began_s + step.limit_s() - now) <= 0:
                if is_long and not step.text:
                    self._say(f"warning: waiting no longer for {names_text(awaited)}")
                break
            meeting = self.meeting
            state = *awaited, *meeting.absent, *meeting.strangers, *meeting.refusals
            if is_long and reminder.is_due(state, now):
                reasons = {peer: way.reason or "" for peer, way in transport.ways().items()}
                lines = waiting_lines(meeting, awaited, left_s, reasons)
                for line in [step.text] if step.text else lines:
                    self._say(line)
            if is_long and now > noted_s + _SETTLE_S:
                noted_s = now
                self._note(step.text or waiting_lines(meeting, awaited, left_s, {})[0])
            self._answer(transport)
        self._note("")
        if not self._leaving.is_set():
            self._send(transport, step.end())

    def _answer(self, transport: Transport) -> None:
        for event in transport.poll(_POLL_S):
            self._send(transport, self.meeting.handle(event))
            self._send(transport, self.giver.part_for(event) if self.giver else [])
            if self._taker is not None:
                self._send(transport, self._taker.handle(event, time.monotonic()))
        if self._taker is not None:
            self._send(transport, self._taker.search(self.meeting.connections, time.monotonic()))
        check_latest(self.meeting)

    def _send(self, transport: Transport, orders: Orders) -> None:
        send_all(transport, orders)
        if any(isinstance(order, Reply) for order in orders):
            self._replied_s = time.monotonic()


def check_latest(meeting: Meeting) -> None:
    """Raises `ConfigError` if a neighbor has a later edition of the group file."""
    if later := meeting.later:
        node = max(later, key=later.__getitem__)
        raise ConfigError(
            message=f"this site has edition {edition_number(meeting.findings.edition or '')} of "
            f"the group file, but `{node}` has edition {later[node]}",
            at="--overlay",
            hint="get the latest file from the organizer, and start again",
        )


class WaitNotices:
    """Decides when a wait is told: soon after it has changed, and then ever more rarely."""

    def __init__(self) -> None:
        self._state: object = None
        self._due_s, self._pause_s = math.inf, _REMINDER_S

    def is_due(self, state: object, now: float) -> bool:
        if state != self._state:
            self._state, self._due_s, self._pause_s = state, now + _SETTLE_S, _REMINDER_S
        if now < self._due_s:
            return False
        self._due_s, self._pause_s = now + self._pause_s, min(2 * self._pause_s, _REMINDER_MAX_S)
        return True


def waiting_lines(
    meeting: Meeting, awaited: Collection[str], left_s: float, reasons: Mapping[str, str]
) -> list[str]:
    """Returns for whom a node waits, and the `reasons` why it cannot call those that are absent."""
    absent = [node for node in awaited if node in meeting.absent]
    groups = {"to start": absent, "to get ready": [*{*awaited} - {*absent}]}
    who = " and for ".join(f"{names_text(nodes)} {what}" for what, nodes in groups.items() if nodes)
    limit = f", for up to {left_text(left_s)} more" if math.isfinite(left_s) else ""
    lines = [f"waiting for {who}{limit}"]
    for node in absent:
        if node in meeting.refusals:
            lines.append(f"  {meeting.refusals[node]}")
        elif node in meeting.strangers:
            number, own = meeting.strangers[node], edition_number(meeting.findings.edition or "")
            what = f"edition {number}" if 0 < number < own else "other nodes, edges or settings"
            lines.append(f"  `{node}` has {what}; all need the same file and version")
        elif ONLY_DIALS_OUT in reasons.get(node, ""):
            lines.append(f"  `{node}` only dials out, and has not called")
        elif reasons.get(node):
            lines.append(f"  `{node}` at {reasons[node]}")
    return [*map(printable, lines)]


def send_all(transport: Transport, orders: Iterable[Send | Reply]) -> None:
    for order in orders:
        if isinstance(order, Send):
            transport.send(order.peer, order.message)
        else:
            transport.reply(order.route, order.message)
