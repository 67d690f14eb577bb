"""The base of FL-GAN's and MD-GAN's workers.

A worker acts only on its coordinator's requests. If the coordinator goes, the worker keeps its
networks and waits for a restart, which voids all earlier requests. It saves and leaves on `Done`,
or after `alone_s` without a coordinator.
"""

from abc import abstractmethod
from typing import ClassVar, Final

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import WorkerSettings
from p2pgan.protocol.links.charter import closed
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.messages import Chunk, Done, Elapsed, Leave, LeaveAck, Member, Message, Refuse
from p2pgan.protocol.phases import Cause, Phase
from p2pgan.protocol.stopping import TimeLimit
from p2pgan.record.schema import Problem, SiteChecked

ALONE_TIMER: Final = "alone"

HOPELESS: Final = ("protocol", "run", "images", "classes", "architecture", "scorer", "not_neighbor")
"""Refusals that a retry cannot resolve."""


class WorkerMachine(Machine):
    """The base state machine of a worker, a node that acts only on its coordinator's requests."""

    CHECKS_LAST = True
    HAS_GENERATOR: ClassVar = True
    """Whether it could release a generator, and so must learn of the other workers' leaks."""

    __slots__ = ("_address", "_alone", "_awaits_leaks", "_boot", "_coordinator", "_is_unsure",
                 "_limit", "_settings")  # fmt: skip

    def __init__(self, settings: WorkerSettings) -> None:
        super().__init__(settings, self)
        self._settings = settings
        self._coordinator = self._neighborhood.links[settings.coordinator]
        self._boot: str | None = None
        """The coordinator's last known boot."""
        self._alone = False
        """Whether the timer for an unreachable coordinator is running."""
        self._awaits_leaks = False
        """Whether it stays until the coordinator has told what the other workers have found."""
        self._is_unsure = False
        """Whether it has ended by its own clock, without the coordinator's word."""
        self._limit = TimeLimit(settings.limit_s)
        self._address = settings.address
        self._neighborhood.own = self._own
        others_are = f"`{settings.coordinator}` lets workers in: ask there"
        self._neighborhood.invitation = lambda inquire: closed(self._core, others_are)

    # -- methods that a subclass implements --------------------------------------------------------

    @abstractmethod
    def bytes_of(self, nets: tuple[str, ...]) -> int:
        """Returns the size in bytes of the encoded weights of `nets` ("G", "D" or both)."""

    @abstractmethod
    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of data arriving from a peer, and returns the size that
        it must have."""

    @abstractmethod
    def _void(self) -> None:
        """Discards all pending requests from the coordinator, so that none of them is answered."""

    @abstractmethod
    def _met(self, *, is_new: bool) -> None:
        """Called after each handshake with the coordinator; `is_new` if it has restarted."""

    @abstractmethod
    def _next(self) -> None:
        """Starts the next job of an idle worker, if there is one."""

    def _obey(self, message: Message) -> bool:
        """Handles a message from the coordinator. Returns `False` if the message is unexpected."""
        del message
        return False

    # -- life cycle --------------------------------------------------------------------------------

    def _start(self, event: ev.Started) -> None:
        if self._settings.since and not self._address:
            self._address = event.address or ""
        super()._start(event)

    def _own(self) -> Member:
        """Returns this node's entry for the member list: its id, address and order of joining."""
        us, since = self._core.us, self._settings.since
        return Member(node=us.node, boot=us.boot, address=self._address, since=since)

    def _gather(self) -> None:
        self._go_on()

    def _go_on(self) -> None:
        if self._reason:
            return
        self._watch_coordinator()
        if self.phase is Phase.GATHERING and self._coordinator.is_ready:
            self._enter(Cause.GATHERED)
        if self.phase is Phase.WAITING:
            self._next()

    def _watch_coordinator(self) -> None:
        is_alone = not self._coordinator.is_ready
        if is_alone and not self._alone:
            self._set_timer(ALONE_TIMER, self._settings.alone_s)
            if self._limit.is_over(self._core.now) and not self._coordinator.left:
                self._is_unsure = True
                self._finish()  # on a slow link, `Done` may have been stuck behind a transfer
        elif self._alone and not is_alone:
            self._core.emit(do.CancelTimer(name=ALONE_TIMER))
        self._alone = is_alone

    def _timer(self, name: str) -> None:
        if name == ALONE_TIMER and self._alone and not self._reason:
            coordinator, wait_s = self._settings.coordinator, self._settings.alone_s
            self._failure = f"coordinator gone: `{coordinator}` was unreachable for {wait_s:g} s"
            self._hint = f"restart `{coordinator}`, then restart this node"
            self._stop("coordinator gone")

    def _problems(self) -> list[Problem]:
        return [Problem(code="unconfirmed", nodes=[self._core.us.node])] if self._is_unsure else []

    def _waits_for(self) -> list[str]:
        return [self._coordinator.peer] if self.phase is Phase.WAITING else []

    def _halt(self) -> None:
        if self.phase in (Phase.GATHERING, Phase.WAITING):
            self._save(Cause.HALTED)

    # -- the coordinator ---------------------------------------------------------------------------

    def _is_coordinator(self, link: Link) -> bool:
        return link is self._coordinator

    def _hear(self, link: Link, message: Message) -> bool:
        if not self._is_coordinator(link):
            return False
        if isinstance(message, Done):
            self._finish()
            return True
        if isinstance(message, Elapsed):
            self._limit = TimeLimit(self._settings.limit_s, message.used_s)
            self._limit.start(self._core.now)
            return True
        return self._obey(message)

    def _finish(self) -> None:
        if not self._reason:
            self._void()
            self._stop("finished")

    def _has_last_generator(self) -> bool:
        return self._reason == "finished"

    def _answer_leave(self, link: Link) -> None:
        """The answer to the coordinator has the worker's verdict, and so waits for its check."""
        is_checking = self._settings.check_s and self._has_last_generator()
        if not (is_checking and self._is_coordinator(link)):
            super()._answer_leave(link)

    def _leave(self, cause: Cause) -> None:
        for verdict in self._saves.verdicts:
            self._core.log(verdict)
        if self._settings.check_s and self._has_last_generator():
            outcome = next((one.outcome for one in self._saves.verdicts), None)
            answer = LeaveAck(clock=self._core.tick(), verdict=outcome)
            self._neighborhood.say(self._coordinator, answer)
            self._awaits_leaks = self.HAS_GENERATOR and bool(self._saves.verdicts)
        super()._leave(cause)

    def _close_if_drained(self) -> None:
        if not (self._awaits_leaks and self._coordinator.outward is Outward.READY):
            super()._close_if_drained()

    def _farewell(self, link: Link, message: Leave | LeaveAck) -> None:
        if isinstance(message, Leave) and message.has_finished and self._is_coordinator(link):
            self._finish()
        if self._awaits_leaks and isinstance(message, LeaveAck) and self._is_coordinator(link):
            self._awaits_leaks = False
            for site in sorted({*message.leaks} - {self._core.us.node}):
                self._core.log(SiteChecked(site=site, outcome="leak"))
        super()._farewell(link, message)

    def used_s(self, now: float) -> float:
        return self._limit.used_s(now)

    def _called(self, link: Link) -> None:
        self._meet(link)

    def _welcomed(self, link: Link) -> None:
        self._meet(link)

    def _meet(self, link: Link) -> None:
        if self._is_coordinator(link):
            is_new, self._boot = link.boot != self._boot, link.boot
            self._met(is_new=is_new)

    def _refused(self, link: Link, refuse: Refuse) -> None:
        """Handles a refused handshake.

        A worker that is still starting stops at once if the coordinator refuses it for a reason
        that a retry cannot fix, such as different settings.
        """
        super()._refused(link, refuse)
        if (
            self._is_coordinator(link)
            and self.phase is Phase.GATHERING
            and refuse.code in HOPELESS
            and not self._reason
        ):
            self._failure = f"coordinator `{link.peer}` refuses this node: {refuse.text}"
            self._hint = "start this node with the same settings as the coordinator"
            self._reason = "refused"
            self._close(Cause.ABORTED)
