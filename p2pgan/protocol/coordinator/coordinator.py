"""The base of FL-GAN's and MD-GAN's coordinators: requests, deadlines and rounds.

A request is pending until the worker answers, refuses or disconnects. The coordinator waits until
an adaptive `Deadline`, which is longer for a worker that is known to be slow. A worker that is
silent for `lost_after_s` and for several deadlines counts as lost until it answers again. Before
there is an estimate, only a broken connection makes a worker count as lost. If there is no worker
to ask or to wait for, the coordinator stops after `alone_s`.

Under a time limit, a round ends soon after the fastest workers have answered (see `WorkerPace`).
The coordinator's clock is the run's, and the round that is open when the time is over is dropped.

A round ends with a record, then scores and a checkpoint if they are due. After a restart, workers
see the new boot and drop the requests of the previous one.
"""

from abc import abstractmethod
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

import msgspec
from msgspec import UNSET, UnsetType

from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import decoded
from p2pgan.protocol.coordinator.roster import Register, RoundPlan, WorkerPace, round_plan
from p2pgan.protocol.coordinator.settings import CoordinatorSettings
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.machine import GATHER_TIMER, Machine
from p2pgan.protocol.messages import MAX_LEAKS, Chunk, Done, Elapsed, Leave, LeaveAck, Member
from p2pgan.protocol.phases import Cause, Phase
from p2pgan.protocol.statistics import ScoreStatistics
from p2pgan.protocol.stopping import Patience, TimeLimit
from p2pgan.protocol.timers import SLACK, Deadline
from p2pgan.protocol.vectors.exchanges import Outgoing
from p2pgan.protocol.vectors.gate import OVERTAKEN, REPEATED, UNASKED
from p2pgan.record import schema
from p2pgan.text.wording import count_text

ANSWER_TIMER: Final = "answer"
SILENCE_TIMER: Final = "silence"
ALONE_TIMER: Final = "alone"
_PACE_TIMER: Final = "pace"
_LIMIT_TIMER: Final = "limit"

MAX_OPEN: Final = 8
"""Unanswered requests remembered per worker; older ones count as lost."""

_ABSENT_SHARE: Final = 0.1
"""A worker is named if it was left out of more than this share of the rounds, and of several."""

_WORK_SHARE: Final = 1 / 6
"""A worker of a timed run is named if it has done less than this share of the most work."""

Key = tuple[int, int]
"""Round and slot of a request."""


@dataclass(slots=True, kw_only=True)
class WorkerRequests:
    """Tracks the requests that the coordinator has sent to one worker, and which one
    it waits for."""

    open: dict[Key, float] = field(default_factory=dict)
    """The time of each unanswered request, oldest first."""
    asked: deque[Key] = field(default_factory=lambda: deque(maxlen=MAX_OPEN))
    """The latest requests, answered or not: a repeated request may be answered twice."""
    owed: Key | None = None
    """The request whose answer we wait for."""
    is_late: bool = False
    """Whether that answer has missed its round."""
    since_s: float = 0.0
    """When the worker's silence began."""
    missed: int = 0
    """The rounds that have ended in this silence, and do not count as absences yet."""
    pace: WorkerPace = field(default_factory=WorkerPace)

    def ask(self, key: Key, now: float) -> None:
        """Records a request sent at time `now`, and waits for its answer instead of any earlier
        one.

        If the worker still owed an answer, the time for which it has been silent is not reset.
        """
        if self.owed is None:
            self.since_s, self.missed = now, 0
        self.asked.append(key)
        self.open.pop(key, None)
        if len(self.open) >= MAX_OPEN:
            del self.open[next(iter(self.open))]
        self.open[key] = now
        self.owed, self.is_late = key, False

    def wait_again(self, key: Key, now: float) -> None:
        """Resumes waiting for the answer to the request `key`, on which the coordinator had given
        up."""
        self.owed, self.is_late, self.since_s = key, False, now

    def forgive(self) -> None:
        """Stops waiting for the worker's answer. If it still arrives, it counts as late."""
        self.owed, self.is_late = None, False


class CoordinatorState(msgspec.Struct, frozen=True, kw_only=True):
    """The protocol state that a coordinator saves in a checkpoint, such as
    its progress counters."""

    round: int
    """Rounds finished."""
    updates: int
    """Generator updates (MD-GAN) or iterations (FL-GAN)."""
    clock: int
    places: dict[int, str]
    """The worker that held each discriminator, by slot."""
    moves_due: bool
    """Whether the discriminators were about to move."""
    joined: tuple[Member, ...] = ()
    """Workers that joined after the run began, in the order of joining."""
    used_s: float | UnsetType = UNSET
    """How much of the time limit has passed."""
    requests: dict[str, int] = {}
    """The rounds (FL-GAN) or iterations (MD-GAN) in which each worker was asked."""
    contributions: dict[str, int] = {}
    """How many of each worker's answers were used."""
    absences: dict[str, int] = {}
    """The rounds that each worker was left out of, because it had missed a deadline."""
    work: dict[str, int] = {}
    """The iterations in each worker's answers that were used."""


class CoordinatorMachine(Machine):
    """The base state machine of a coordinator, which sends work to workers and awaits answers.

    Invariants, in addition to those of `Machine`: the counts of rounds and iterations never exceed
    the configured totals; only unanswered requests are waited for, and none during shutdown.
    """

    CHECKS_LAST = True

    __slots__ = ("_absences", "_alone", "_asked_at_s", "_closes_s", "_contributions", "_deadline",
                 "_debtors", "_is_gathered", "_is_overdue", "_is_watching", "_laggards", "_leaks",
                 "_limit",
                 "_moves_due", "_patience", "_register", "_requests", "_round_at_s",
                 "_scored_parts", "_settings", "_silent", "_updates", "_work")  # fmt: skip

    def __init__(self, settings: CoordinatorSettings) -> None:
        super().__init__(settings, self)
        self._settings = settings
        self._patience = Patience(settings.patience)
        self._debtors = {worker: WorkerRequests() for worker in settings.neighbors}
        """All workers, in the run's order."""
        parts = self._core, self._neighborhood, self._exchanges
        self._register = Register(*parts, settings.arrivals, self._add)
        self._deadline = Deadline(settings.deadline)
        self._asked_at_s = 0.0
        """When the current deadline began."""
        self._is_overdue = False
        self._is_watching = False
        self._is_gathered = False
        """Whether the wait for all workers is over."""
        self._alone = False
        self._silent: dict[str, Literal["suspect", "dead"]] = {}
        """Workers that have missed the last deadline, and have not answered since."""
        self._round_at_s = 0.0
        self._updates = 0
        self._moves_due = False
        """Whether discriminators are about to move; FL-GAN has none."""
        self._limit = TimeLimit(settings.limit_s)
        self._leaks: list[str] = []
        self._scored_parts = 0
        """The parts of the time limit that had passed at the last scoring."""
        self._laggards: frozenset[str] = frozenset()
        self._closes_s: float | None = None
        """When a round under a time limit ends, once a quorum has answered."""
        self._requests, self._contributions = Counter[str](), Counter[str]()
        self._absences, self._work = Counter[str](), Counter[str]()
        if settings.state:
            self._restore(settings.state)

    # -- methods that a subclass implements --------------------------------------------------------

    @abstractmethod
    def _assemble(self) -> None:
        """Sends requests to the available workers."""

    @abstractmethod
    def _collect(self) -> None:
        """Starts processing the workers' answers if enough of them have arrived."""

    @abstractmethod
    def _ready(self) -> list[str]:
        """Returns the workers that can be sent a request now, in the order in which the run lists
        them."""

    @abstractmethod
    def _places(self) -> Mapping[int, str]:
        """Returns a map from each discriminator's index to the worker that holds it."""

    @abstractmethod
    def bytes_of(self, nets: tuple[str, ...]) -> int:
        """Returns the size in bytes of the encoded weights of `nets` ("G", "D" or both)."""

    @abstractmethod
    def admit(self, link: Link, chunk: Chunk) -> int:
        """Checks the header of data arriving from a worker, and returns the size that
        it must have."""

    def _add(self, worker: str) -> None:
        """Adds a worker that has joined the run."""
        self._debtors[worker] = WorkerRequests()

    def _begin(self) -> None:
        """Called when the initial wait for the workers is over."""

    def _settled(self) -> bool:
        """Returns whether the wait at startup can end, since each worker is connected or
        unavailable."""
        return self._neighborhood.is_settled()

    def _absent(self) -> str:
        """Returns the words that precede "been available for N s" in the error about missing
        workers."""
        return "no worker has"

    def _given_up(self, worker: str) -> None:
        """Called when a worker has been silent for too long."""

    def _tells_usual(self, key: Key) -> bool:
        """Returns whether to use the response time of request `key` to
        estimate future deadlines."""
        del key
        return True

    # -- life cycle --------------------------------------------------------------------------------

    def _gather(self) -> None:
        self._register.begin()
        self._set_timer(GATHER_TIMER, self._settings.wait_s)
        self._go_on()

    def _timer(self, name: str) -> None:
        if name == GATHER_TIMER:
            self._is_gathered = True
        elif name == ANSWER_TIMER:
            self._missed()
        elif name == SILENCE_TIMER:
            self._is_watching = False
            self._give_up()
        elif name == ALONE_TIMER and self._alone:
            self._abandoned()
        elif name == _LIMIT_TIMER:
            self._watch_limit()
        self._go_on()

    def _abandoned(self) -> None:
        self._alone = False
        if not self._reason:
            wait_s = self._settings.alone_s
            self._failure = f"{self._absent()} been available for {wait_s:g} s"
            self._hint = "start the workers, then restart the coordinator with `--resume`"
            self._stop("alone")

    def _halt(self) -> None:
        if self.phase in (Phase.GATHERING, Phase.ASSEMBLING, Phase.COLLECTING):
            self._save(Cause.HALTED)

    def _go_on(self) -> None:
        self._notice_loss()
        if self._reason:
            return
        if self.phase is Phase.GATHERING and self._may_begin():
            self._core.emit(do.CancelTimer(name=GATHER_TIMER))
            self._enter(Cause.GATHERED)
            self._round_at_s = self._core.now
            self._start_clock()
            self._begin()
        if self.phase in (Phase.ASSEMBLING, Phase.COLLECTING) and self._is_out_of_time():
            self._end_on_time()
        elif self.phase is Phase.ASSEMBLING and self._is_finished():
            self._reason = "finished"
            self._save(Cause.FINISHED)
        elif self.phase is Phase.ASSEMBLING:
            self._assemble()
        elif self.phase is Phase.COLLECTING:
            self._collect()
        self._watch_company()

    def _may_begin(self) -> bool:
        return bool(self._ready()) and (self._is_gathered or self._settled())

    def _notice_loss(self) -> None:
        """Stops waiting for answers from workers that are no longer connected."""
        for worker, debtor in self._debtors.items():
            if debtor.owed is not None and not self._neighborhood.links[worker].is_ready:
                debtor.forgive()

    def _watch_company(self) -> None:
        """Starts or cancels the timer that stops the coordinator after `alone_s` without workers.

        The timer runs while no worker can take a request and none is expected to answer.
        """
        waits = self.phase in (Phase.GATHERING, Phase.ASSEMBLING, Phase.COLLECTING)
        is_alone = waits and not self._ready() and not self._is_hopeful()
        if is_alone and not self._alone:
            self._set_timer(ALONE_TIMER, self._settings.alone_s)
        elif self._alone and not is_alone:
            self._core.emit(do.CancelTimer(name=ALONE_TIMER))
        self._alone = is_alone

    def _waits_for(self) -> list[str]:
        if self.phase is Phase.ASSEMBLING:
            return [*self._debtors.keys() - self._ready()]
        return self._owing() if self.phase is Phase.COLLECTING else []

    def _is_hopeful(self) -> bool:
        """Returns whether the coordinator is still waiting for an answer from any worker."""
        return any(debtor.owed is not None for debtor in self._debtors.values())

    # -- the time limit ----------------------------------------------------------------------------

    def used_s(self, now: float) -> float:
        return self._limit.used_s(now)

    def _lose_time(self, lost_s: float) -> None:
        self._limit.skip(lost_s, self._core.now)

    def _start_clock(self) -> None:
        limit, now = self._limit, self._core.now
        if limit.is_set:
            limit.start(now)
            self._scored_parts = limit.parts_over(self._settings.timed_scores, now)
            self._watch_limit()
            for worker in self._neighborhood.ready():
                self._tell_time(worker)

    def _watch_limit(self) -> None:
        """Sets the timer to just after the time limit, or once that is over, after the grace."""
        left_s = self._limit.left_s(self._core.now)
        if left_s <= 0:
            left_s += self._grace_s
        if left_s > 0:
            self._set_timer(_LIMIT_TIMER, left_s + 1e-6)

    def _tell_time(self, worker: str) -> None:
        message = Elapsed(clock=self._core.tick(), used_s=self.used_s(self._core.now))
        self._core.emit(do.Send(peer=worker, message=message))

    @property
    def _grace_s(self) -> float:
        """The extra time of a run that has not learned anything yet."""
        return 0.0 if self._updates else self._settings.lost_after_s

    def _is_out_of_time(self) -> bool:
        return self.used_s(self._core.now) >= self._limit.limit_s + self._grace_s

    def _end_on_time(self) -> None:
        if not self._updates:
            self._failure = "the time was over before any worker had delivered usable work"
            self._hint = "give more `--minutes`, or lower `--exchange-every`"
            self._stop("failed")
            return
        if self.phase is Phase.COLLECTING:
            self._enter(Cause.AGAIN)
        self._reason = "finished"
        self._score()

    def _plan(self, workers: Iterable[str], iterations: int) -> RoundPlan:
        """Plans a round of at most so many iterations by the workers' speeds."""
        paces = {worker: self._debtors[worker].pace for worker in workers}
        pacing = self._settings.pacing
        return round_plan(paces, iterations, pacing.quorum, uses_late=pacing.uses_late)

    def _may_hurry(self, answers: Iterable[Arrival]) -> bool:
        """Returns whether a round should end with these answers, so as not to waste limited time.

        Once a quorum has done a whole round's work, the others get half as long again.
        """
        if not self._limit.is_set:
            return False
        now, awaited = self._core.now, {*self._owing()} - self._laggards
        most = max((self._debtors[worker].pace.iterations for worker in awaited), default=0)
        whole = sum(self._debtors[one.peer].pace.iterations >= most for one in answers)
        if whole < self._settings.pacing.quorum:
            return False
        if awaited and self._closes_s is None:
            self._closes_s = self._asked_at_s + SLACK * (now - self._asked_at_s)
            self._core.emit(do.SetTimer(name=_PACE_TIMER, at_s=self._closes_s))
        return not awaited or now >= (self._closes_s or 0.0)

    # -- requests and answers ----------------------------------------------------------------------

    def _ask(self, worker: str, key: Key) -> None:
        self._requests[worker] += self._tells_usual(key)
        self._debtors[worker].ask(key, self._core.now)
        self._watch_silence()

    def _watch_silence(self) -> None:
        if not self._is_watching and self._is_hopeful():
            self._is_watching = True
            self._set_timer(SILENCE_TIMER, self._settings.lost_after_s)

    def _await_answers(self) -> None:
        """Starts the timer within which workers must answer the requests just sent."""
        self._is_overdue, self._asked_at_s, self._closes_s = False, self._core.now, None
        self._set_timer(ANSWER_TIMER, self._deadline.limit_s)

    def _await_longer(self) -> None:
        """Extends the running deadline for answers if new response times have
        raised its estimate."""
        end_s = self._asked_at_s + self._deadline.limit_s
        if self._owing() and end_s > self._core.now:
            self._is_overdue = False
            self._core.emit(do.SetTimer(name=ANSWER_TIMER, at_s=end_s))

    def _own_limit_s(self, worker: str) -> float:
        """Returns how long a worker may take because it is slow, or has yet to show its speed."""
        return min(self._debtors[worker].pace.limit_s, self._deadline.longest_s)

    def _owing(self) -> list[str]:
        """Returns the workers whose answer is awaited and would still be in time."""
        return [w for w, d in self._debtors.items() if d.owed is not None and not d.is_late]

    def _missed(self) -> None:
        """Handles an expired deadline by marking the workers that have not
        answered as suspected."""
        if not self._deadline.is_begun:
            return  # no answer yet: all workers may be this slow
        ends_s = []
        for worker in self._owing():
            if (end_s := self._asked_at_s + self._own_limit_s(worker)) > self._core.now:
                ends_s.append(end_s)
            elif worker not in self._silent:
                self._silent[worker] = "suspect"
                self._core.log(schema.PeerSuspected(peer=worker))
        self._is_overdue = not ends_s
        if ends_s:
            self._core.emit(do.SetTimer(name=ANSWER_TIMER, at_s=min(ends_s)))

    def _too_late(self) -> None:
        """Marks the answers that workers still owe as late, so that they do not count
        as in time."""
        for debtor in self._debtors.values():
            debtor.is_late = debtor.owed is not None

    def _give_up(self) -> None:
        """Marks the workers that have been silent for too long as lost."""
        now = self._core.now
        if not self._deadline.is_known:
            return
        limit_s = max(self._settings.lost_after_s, self._deadline.patience_s)
        ends_s = []
        for worker, debtor in self._debtors.items():
            if debtor.owed is None:
                continue
            end_s = debtor.since_s + max(limit_s, 2 * self._own_limit_s(worker))
            if end_s > now:
                ends_s.append(end_s)
                continue
            debtor.forgive()
            self._silent[worker] = "dead"
            self._core.log(schema.PeerLost(peer=worker, reason="silent"))
            self._given_up(worker)
        if ends_s:
            self._is_watching = True
            self._core.emit(do.SetTimer(name=SILENCE_TIMER, at_s=min(ends_s)))

    def _questions_to(self, link: Link) -> set[Key]:
        """Returns the keys of the requests that the worker on `link` may still answer."""
        debtor = self._debtors[link.peer]
        return {*debtor.open, *debtor.asked}

    def _answered_by(self, arrival: Arrival) -> bool:
        """Records that a worker has answered a request, and returns whether it did so in time."""
        key = (arrival.round, arrival.slot)
        debtor = self._debtors[arrival.peer]
        since_s = debtor.open.pop(key, None)
        self._trust(arrival.peer)
        debtor.since_s, debtor.missed = self._core.now, 0
        if since_s is not None and self._tells_usual(key):
            self._deadline.observe(self._core.now - since_s)
            debtor.pace.observe(self._core.now - since_s)
        in_time = debtor.owed == key and not debtor.is_late
        if debtor.owed == key:
            debtor.forgive()
        if not self._deadline.is_known:
            self._await_longer()
        self._watch_silence()
        return in_time

    def _spoiled(self, link: Link, reason: str) -> None:
        """Stops waiting for a worker whose answer failed validation for `reason`.

        The wait continues if the data was unrequested, a duplicate or out of order, since the real
        answer may still come.
        """
        owed = self._debtors[link.peer].owed
        if owed is not None and reason not in (UNASKED, REPEATED, OVERTAKEN):
            self._settle_debt(link.peer, owed)
            self._debtors[link.peer].pace = WorkerPace()  # useless answers must not set the pace

    def _returned(self, out: Outgoing, reason: str) -> None:
        """Stops waiting for the answer to a request that the worker has refused."""
        del reason
        owed = self._debtors[out.peer].owed
        if owed is not None and owed[0] == out.round:
            self._settle_debt(out.peer, owed)

    def _settle_debt(self, worker: str, key: Key) -> None:
        debtor = self._debtors[worker]
        if debtor.open.pop(key, None) is not None:
            self._trust(worker)
        if debtor.owed == key:
            debtor.forgive()

    def _trust(self, worker: str) -> None:
        """Ends any doubt about a worker, in the log too."""
        if state := self._silent.pop(worker, None):
            self._core.log(schema.PeerRecovered(peer=worker, state=state))

    def _called(self, link: Link) -> None:
        """Stops waiting for a worker that has reconnected, since its pending answer is lost."""
        self._debtors[link.peer].forgive()
        self._trust(link.peer)

    def _lost(self, peer: str) -> None:
        self._debtors[peer].forgive()
        self._silent.pop(peer, None)
        self._register.lost(peer)

    # -- rounds ------------------------------------------------------------------------------------

    def _is_finished(self) -> bool:
        is_complete = self._iterations >= self._settings.iterations
        return is_complete or self._patience.is_over or self._is_out_of_time()

    def _finish_round(self) -> None:
        self._round += 1
        self._count_absences()
        self._core.log(
            schema.RoundFinished(
                round=self._round,
                iterations=self._iterations,
                exchange_s=self._core.now - self._round_at_s,
                used_s=self._logged_used_s(),
            )
        )

    def _count_absences(self) -> None:
        """A timed round does not await a deadline, so missed rounds count once that has passed."""
        for worker, debtor in self._debtors.items():
            is_owed = debtor.owed is not None
            debtor.missed += is_owed or worker in self._silent
            is_overdue = 0 < self._own_limit_s(worker) < self._core.now - debtor.since_s
            if worker in self._silent or (is_owed and is_overdue):
                self._absences[worker] += debtor.missed
                debtor.missed = 0

    def _count_use(self, worker: str) -> None:
        self._contributions[worker] += 1
        self._work[worker] += self._debtors[worker].pace.iterations

    def _after_round(self, cause: Cause) -> None:
        """Starts what follows a round: a stop, scoring or a checkpoint if due, or else the next
        round."""
        if self._reason:
            self._save(Cause.HALTED)
        elif self._is_finished() or self._is_score_due():
            self._score()
        else:
            self._keep_or(cause)

    def _is_score_due(self) -> bool:
        parts = self._limit.parts_over(self._settings.timed_scores, self._core.now)
        return parts > self._scored_parts or self._settings.is_scored(self._round)

    def _score(self) -> None:
        self._scored_parts = self._limit.parts_over(self._settings.timed_scores, self._core.now)
        self._enter(Cause.SCORE_DUE)
        self._core.emit(do.Score(totals=self.totals(), is_result=self._is_finished()))

    def _keep_or(self, cause: Cause) -> None:
        if self._saves.is_due(self._round, self._core.now):
            self._keep()
        else:
            self._next_round(cause)

    def _next_round(self, cause: Cause) -> None:
        self._enter(cause)
        self._round_at_s = self._core.now
        self._go_on()

    def _scoring_done(self, event: ev.ScoringDone) -> None:
        if event.samples:  # 0 without reference images
            scores = ScoreStatistics.of(event, round=self._round, iterations=self._iterations)
            self._core.log(scores.as_record())
            self._patience.note(event.fid)
        if self._reason:
            self._save(Cause.HALTED)
        elif self._is_finished():
            self._reason = "finished"
            self._save(Cause.FINISHED)
        else:
            self._keep_or(Cause.SCORED)

    def _kept(self) -> None:
        self._next_round(Cause.KEPT)

    def _saved(self) -> None:
        if self._reason == "finished":
            for worker in self._neighborhood.ready():
                self._say_done(worker)

    def _farewell(self, link: Link, message: Leave | LeaveAck) -> None:
        is_awaited = link.peer in self._awaiting and self._settings.check_s
        if is_awaited and isinstance(message, LeaveAck) and message.verdict:
            self._core.log(schema.SiteChecked(site=link.peer, outcome=message.verdict))
            self._leaks += [link.peer] * (message.verdict == "leak")
        super()._farewell(link, message)

    def _answer_leave(self, link: Link) -> None:
        if not (self._settings.check_s and self._reason == "finished"):
            super()._answer_leave(link)

    def _close(self, cause: Cause) -> None:
        """Tells the workers, who wait for that, which of them have found a leak."""
        if self._settings.check_s and self._reason == "finished":
            answer = LeaveAck(clock=self._core.tick(), leaks=tuple(self._leaks[:MAX_LEAKS]))
            for link in self._neighborhood.links.values():
                self._neighborhood.say(link, answer)
        super()._close(cause)

    def _say_done(self, worker: str) -> None:
        self._core.emit(do.Send(peer=worker, message=Done(clock=self._core.tick())))

    def _welcomed(self, link: Link) -> None:
        """Sends a newly connected worker what it may have missed: peer addresses and
        the run's end."""
        self._register.tell(link)
        if self.phase is Phase.LEAVING and self._reason == "finished":
            self._say_done(link.peer)
        elif self._limit.is_set and self.phase is not Phase.GATHERING:
            self._tell_time(link.peer)

    def _problems(self) -> list[schema.Problem]:
        """Names the workers that were often left out, or of whose work little was used."""
        if self._reason != "finished":
            return []
        faults, most = {}, max(self._work.values(), default=0)
        for worker, asked in self._requests.items():
            used, absences = self._contributions[worker], self._absences[worker]
            if not used or 2 * used < asked - 1:  # the end may cut off one request
                faults[worker] = (
                    f"most of the work of `{worker}` was not used: it was asked "
                    f"{count_text(asked, 'time')}, and {used or 'none'} of its answers came in "
                    "time and passed the checks"
                )
            elif absences > max(1, _ABSENT_SHARE * self._round):
                faults[worker] = (
                    f"`{worker}` was not used in {absences} of {self._round} rounds: it took far "
                    "longer to answer than expected"
                )
            elif self._limit.is_set and (work := self._work[worker]) < _WORK_SHARE * most:
                faults[worker] = (
                    f"`{worker}` has contributed only {count_text(work, 'iteration')}, against "
                    f"{most} of the fastest worker"
                )
        return [
            schema.Problem(
                code="counts_little",
                nodes=[worker],
                text=f"{fault}, so the result may lack its data",
                remedy="check its machine and its link",
            )
            for worker, fault in faults.items()
        ]

    def _let_go(self) -> None:
        for debtor in self._debtors.values():
            debtor.forgive()

    # -- resuming from a checkpoint ----------------------------------------------------------------

    def _state(self) -> bytes:
        return msgspec.msgpack.encode(
            CoordinatorState(
                round=self._round,
                updates=self._updates,
                clock=self._core.clock,
                places=dict(self._places()),
                moves_due=self._moves_due,
                joined=self._register.joined,
                used_s=self.used_s(self._core.now) if self._limit.is_set else UNSET,
                requests=dict(self._requests),
                contributions=dict(self._contributions),
                absences=dict(self._absences),
                work=dict(self._work),
            )
        )

    def _restore(self, data: bytes) -> None:
        state = decoded(data, CoordinatorState)
        if state.round > self._settings.rounds:
            raise LocalProtocolError(
                message=f"the checkpoint is at round {state.round}, "
                f"but the run has only {self._settings.rounds} rounds",
                at="checkpoint",
                hint="resume with the run's original settings",
            )
        self._core.clock = self._seen_clock = state.clock
        self._round, self._updates = state.round, state.updates
        self._moves_due = state.moves_due
        self._limit = TimeLimit(self._settings.limit_s, state.used_s or 0.0)
        self._requests.update(state.requests)
        self._contributions.update(state.contributions)
        self._absences.update(state.absences)
        self._work.update(state.work)
        self._register.recall(state.joined)
        self._debtors |= {row.node: WorkerRequests() for row in self._register.joined}
        self._restored(state)

    @abstractmethod
    def _restored(self, state: CoordinatorState) -> None:
        """Lets a subclass restore its own fields from the state in a checkpoint."""

    def validate(self) -> None:
        super().validate()
        self._register.validate()
        settings = self._settings
        assert 0 <= self._iterations <= settings.iterations, "too many iterations"
        assert 0 <= self._round <= settings.rounds, "too many rounds"
        for worker, debtor in self._debtors.items():
            assert len(debtor.open) <= MAX_OPEN, f"{worker} has too many open requests"
            assert debtor.owed is None or debtor.owed in debtor.open, (
                f"{worker}'s request is not open"
            )
            is_over = self.phase in (Phase.LEAVING, Phase.CLOSED)
            assert debtor.owed is None or not is_over, f"{worker} is still awaited during shutdown"
