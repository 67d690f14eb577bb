"""What a peer does after its training: the last step, and the vote on its result.

The peer scores its own generator, takes the last step, adopts and scores what that gives, saves it,
and then votes (`Confirmation`). `Ending` leads it through those phases. Its two subclasses add a
last step: the exact mean along a tree (`LastMean`), or rounds of an election or of averaging
(`LastStep`).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import ClassVar, Final, Literal, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.confirmation import Confirmation
from p2pgan.protocol.gossip.fresh_pairs import FreshPairs
from p2pgan.protocol.gossip.last_mean import OF_THE_MEAN, LastMean
from p2pgan.protocol.gossip.last_step import SETTLE_TIMER, LastStep
from p2pgan.protocol.gossip.pace import Pace
from p2pgan.protocol.gossip.shared_work import EQUAL
from p2pgan.protocol.gossip.strategies import Strategy
from p2pgan.protocol.instructions import Adopt, CancelTimer, Mix, SetTimer
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Branch, Confirm, Member, Message, News, Stage
from p2pgan.protocol.phases import Cause, Phase
from p2pgan.protocol.suspicions import PushWatch
from p2pgan.protocol.vectors.exchanges import Outgoing
from p2pgan.record.schema import Problem

ROUND_TIMER: Final = "round"

_NEWS_TIMER: Final = "news"

FEW_NEIGHBORS: Final = 16
"""A step of the ending looks at all neighbors. With more than these, a node therefore reads all
messages that have arrived before it takes one."""


class Peer(NamedTuple):
    """All that an ending may ask of its peer, and have it do."""

    phase: Callable[[], Phase]
    next_round: Callable[[], int]
    iterations: Callable[[], int]
    members: Callable[[], Sequence[Member]]
    is_stopping: Callable[[], bool]
    is_mixing: Callable[[], bool]
    mix: Callable[[Mix | None], None]
    go: Callable[[Cause], None]
    """Enters the next phase, and starts any scoring or saving that belongs to it."""
    watch: PushWatch | None


class Ending:
    """The ending of a run without a last step, and the base of the others."""

    SAVES_FIRST: ClassVar = False
    """Whether a checkpoint comes before the last step, so that a failure loses no training."""
    MAY_BEGIN_EARLY: ClassVar = True
    """Whether early stopping, or the end of its partners, may end a node's training."""

    def __init__(self, peer: Peer, trade: Strategy, pace: Pace) -> None:
        self._peer, self._trade, self._pace = peer, trade, pace
        self._core, self._settings = trade.core, trade.settings
        self._links = trade.neighborhood, trade.exchanges
        self._length = self._settings.iterations, self._settings.limit_s
        self._is_fresh = self._settings.is_fresh
        self.skips_training = False
        """Whether the node was started again only to hand out or to fetch the run's result."""
        self.has_diverged = False
        """Whether the latest round has left the generator without finite values."""
        self.purposes: set[str] = set()
        """The purposes of the networks that the ending takes."""
        self._step: LastStep | LastMean | None = None
        self._vote: Confirmation | None = None
        self._has_news = False
        if step := self._settings.last_step:
            around = self._settings.around
            has_partial_views = around is not None and around.views is not None
            awaited = () if has_partial_views else self._settings.neighbors
            self._vote = Confirmation(self._core, step, *self._links, awaited)
            self._vote.is_again, self._vote.rows = self._settings.is_again, peer.members
            self._vote.iterations = peer.iterations
            self.purposes.add("result")

    @property
    def rounds(self) -> int:
        """The rounds of the last step that are over."""
        return self._step.round if self._step else 0

    @property
    def step_taken(self) -> Literal["agree", "average"] | None:
        """The name of the last step, once that is over."""
        return self._step.settings.name if self._step and self._step.is_over else None

    # -- at the start ------------------------------------------------------------------------------

    def tell_stage(self, *, is_trained: bool) -> None:
        """Lets handshakes keep a new run apart from a finished one of the same name."""
        is_done = self.skips_training

        def stage(peer: str) -> Stage | None:
            is_new = self._is_fresh and peer not in self._trade.exchanges.met
            if is_new and not (is_done or self._settings.inherits):
                return "new"
            return "done" if is_done else "trained" if is_trained else None

        self._trade.neighborhood.stage = stage

    def look_for_result(self) -> None:
        """Skips the training if a neighbor holds the run's result already."""
        links = self._trade.neighborhood.links.values() if self._vote else ()
        self.skips_training |= any(link.is_ready and link.stage == "done" for link in links)

    def gathered(self) -> None:
        if self.skips_training and self._step:
            self._step.end()

    def remembered(self, state: PeerState) -> PeerState:
        vote = self._vote.saved(self._length) if self._vote and self._vote.has_vote else UNSET
        return replace(state, vote=vote, is_fresh=self._is_fresh or UNSET)

    def recall(self, state: PeerState) -> None:
        self._is_fresh = bool(state.is_fresh)
        if self._vote and state.vote and state.vote.length == self._length:
            self._vote.recall(state.vote)
            self.skips_training = True
        elif self._vote:
            self._vote.resume(state.iterations)

    # -- from the last step to the vote ------------------------------------------------------------

    def scored(self, running_s: float) -> None:
        """Goes on once the trained generator or the result is scored, so long after the start."""
        if self._step and not self._step.is_over:
            self._peer.go(Cause.LAST_STEP)
            self._begin_step(running_s)
        else:  # a vote must survive a crash
            self._peer.go(Cause.KEEP_DUE if self._vote else Cause.FINISHED)

    def _set_round_timer(self) -> None:
        assert self._step is not None
        at_s = self._core.now + self._step.settings.round_s
        self._core.emit(SetTimer(name=ROUND_TIMER, at_s=at_s))

    @property
    def is_judging(self) -> bool:
        return self._step is not None and self._step.judging is not None

    @property
    def _is_busy(self) -> bool:
        return self._peer.is_mixing() or self.is_judging

    def judged(self, score: float) -> None:
        assert self._step is not None
        self._step.judged(score)
        self._advance_step()

    def mixed(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        del mix, shares, out_of_line
        self._advance_step()

    def _end_step(self) -> None:
        assert self._step is not None
        self._core.emit(CancelTimer(name=ROUND_TIMER))
        self._step.end()
        if self._step.held is not None:
            self._peer.go(Cause.CHOSEN)
            self._core.emit(Adopt(arrival=self._step.held))
        else:
            self.adopted()

    @property
    def fetched(self) -> Arrival | None:
        """The run's result that the node is loading, because it has missed the end."""
        return self._vote.arrival if self._vote else None

    def adopted(self) -> None:
        """Goes on once the node has the networks of the last step, or a fetched result."""
        if self._vote and self._vote.arrival:
            # Readers of the log take the merges of one round as one mean, so this has its own.
            self._vote.adopted(self._peer.next_round() + 1)
        else:
            self._record_step()
        self._peer.go(Cause.HALTED if self._peer.is_stopping() else Cause.SCORE_DUE)

    def begin_vote(self, fingerprint: str | None) -> bool:
        """Votes with the generator just saved, if that is due. Returns whether it was."""
        if not (self._vote and self.step_taken):
            return False
        self._peer.go(Cause.LAST_STEP)
        self._vote.begin(fingerprint)
        self.fired(ROUND_TIMER)
        return True

    def go_on_soon(self) -> None:
        """Does what a message or a change of a link has made possible."""
        is_ending = self._peer.phase() in (Phase.CONCLUDING, Phase.CONFIRMING)
        if not is_ending or len(self._trade.neighborhood.links) <= FEW_NEIGHBORS:
            self.go_on()
        elif not self._has_news:
            self._has_news = True
            self._core.emit(SetTimer(name=_NEWS_TIMER, at_s=self._core.now))

    def go_on(self) -> None:
        """Does what an event has made possible."""
        if self._vote and self._peer.phase() is Phase.CONFIRMING:
            action = self._vote.advance(self._peer.next_round())
            if action == "save":
                self._peer.go(Cause.KEEP_DUE)
            elif action == "end":
                self._core.emit(CancelTimer(name=ROUND_TIMER))
                self._vote.record()
                self._peer.go(Cause.FINISHED)

    @property
    def failure(self) -> str:
        """Why the node has ended without its neighbors' result, if the last step can tell."""
        return ""

    # -- events ------------------------------------------------------------------------------------

    def fired(self, name: str) -> None:
        if name == ROUND_TIMER and self._peer.phase() in (Phase.CONCLUDING, Phase.CONFIRMING):
            self._set_round_timer()
            self.go_on()
        elif name == _NEWS_TIMER:
            self._has_news = False
            self.go_on()

    def halt(self) -> None:
        """Saves and stops as soon as no job of the ending runs."""
        if self._peer.phase() is Phase.SETTLING:
            self._core.emit(CancelTimer(name=SETTLE_TIMER))
        if self._peer.phase() in (Phase.SETTLING, Phase.CONFIRMING):
            self._peer.go(Cause.HALTED)
        elif self._peer.phase() is Phase.CONCLUDING:
            self._advance_step()

    def hear(self, link: Link, message: Message, *, answers: bool) -> bool:
        """Returns `False` for an unexpected message. A paused or stuck node gives no `answers`."""
        if not (self._vote and isinstance(message, Confirm)):
            return False
        self._vote.hear(link.peer, message, answers=answers)
        return True

    def welcomed(self, link: Link) -> None:
        if self._vote:
            self._vote.welcomed(link.peer)

    def unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse networks with one of the `purposes`, if there is one."""
        if self._vote and arrival.purpose == "result":
            is_due = self._peer.phase() is Phase.CONFIRMING
            return self._vote.unwanted(arrival) if is_due else "not_asked"
        return ""

    def take(self, arrival: Arrival) -> None:
        if self._vote and arrival.purpose == "result":
            self._peer.go(Cause.CHOSEN)
            self._vote.take(arrival)
        else:
            self._keep(arrival)

    def let_go(self, reason: str) -> None:
        if self._vote:
            self._vote.let_go(reason)

    def waits_for(self) -> list[str]:
        phase = self._peer.phase()
        if self._step and phase in (Phase.SETTLING, Phase.CONCLUDING):
            return self._step.waits_for()
        return self._vote.waits_for() if self._vote and phase is Phase.CONFIRMING else []

    def held_bytes(self) -> int:
        return sum(part.held_bytes() for part in (self._step, self._vote) if part)

    def problems(self, rounds: int, iterations: int) -> list[Problem]:
        """Returns why the training of a node that has finished may count little."""
        settings, trade, step = self._settings, self._trade, self._step
        if isinstance(trade, FreshPairs):
            return trade.problems(rounds, step.lead if isinstance(step, LastMean) else None)
        if not (settings.groups and trade.neighborhood.links and self._pace.is_out_of_time):
            return []
        # Gifts and shared statistics count as sent too, but only a whole round is pushed.
        has_no_round = iterations < settings.exchange_every and step is None
        is_unsent = has_no_round or not trade.exchanges.sent
        return [Problem(code="unsent", nodes=[self._core.us.node])] if is_unsent else []

    # -- what a last step adds ---------------------------------------------------------------------

    def _begin_step(self, running_s: float) -> None:
        """Tells the neighbors that this node's training is over."""

    def _advance_step(self) -> None:
        """Advances the last step as far as running jobs allow, and ends it if that is due."""

    def _record_step(self) -> None:
        """Logs the result of the last step, and tells the vote who has taken part."""

    def _keep(self, arrival: Arrival) -> None:
        """Takes networks of the last step."""

    def left(self, peer: str) -> None:
        """Called when a neighbor announces that it is about to stop."""

    def lost(self, peer: str) -> None:
        """Called when the connection to a neighbor breaks."""

    def failed_gate(self, peer: str, reason: str) -> None:
        """Called when a neighbor's networks fail validation."""

    def answered(self, out: Outgoing, reason: str) -> None:
        """Takes a neighbor's answer to networks; an empty `reason` says that it has them."""

    def validate(self) -> None:
        """Asserts the invariants of the last step."""


class _MeanEnding(Ending):
    """The default ending, whose last step is the exact mean."""

    SAVES_FIRST = True

    _step: LastMean
    _vote: Confirmation

    def __init__(self, peer: Peer, trade: Strategy, pace: Pace) -> None:
        super().__init__(peer, trade, pace)
        assert self._settings.last_step is not None
        self._step = LastMean(self._core, self._settings.last_step, *self._links)
        self.purposes.update(OF_THE_MEAN)

    def _begin_step(self, running_s: float) -> None:
        del running_s
        self._peer.go(Cause.BEGUN)
        trade, transfer_s = self._trade, 0.0
        if isinstance(trade, FreshPairs):
            transfer_s = trade.transfers.slowest_s
            suspects = trade.suspicions.suspects if self._settings.is_guarded else None
            self._step.count_by(trade.record, suspects)
        elif (watch := self._peer.watch) and watch.drops:
            self._step.count_by(EQUAL, watch.suspicions.suspects)
        used_s = self._pace.limit.used_s(self._core.now)
        self._step.begin(used_s, transfer_s, is_sound=not self.has_diverged)
        self._vote.report_missing(self._step.left_out)
        self.fired(ROUND_TIMER)

    def go_on(self) -> None:
        if self._peer.phase() is Phase.CONCLUDING:
            self._advance_step()
        super().go_on()

    def _advance_step(self) -> None:
        if not (self._is_busy or self._peer.is_stopping()):
            self._peer.mix(self._step.advance(self._peer.next_round()))
        if not self._is_busy and (self._peer.is_stopping() or self._step.is_over):
            self._end_step()

    def mixed(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        self._step.merged(mix, shares, out_of_line)
        self._advance_step()

    def _record_step(self) -> None:
        self._step.record()
        if not self._peer.is_stopping():
            self._vote.concluded(self._step.participants, self._step.in_mean)
            self._vote.report_missing(self._step.left_out)

    @property
    def failure(self) -> str:
        return "" if self._vote.is_sure or self._vote.is_unasked else self._step.failure

    def hear(self, link: Link, message: Message, *, answers: bool) -> bool:
        if not isinstance(message, Branch):
            return super().hear(link, message, answers=answers)
        # A node that is confirming sends no networks for the mean, so none may wait for it.
        is_past = self.skips_training or self._peer.phase() is Phase.CONFIRMING
        self._step.hear(link.peer, message, answers=answers and not is_past)
        return True

    def welcomed(self, link: Link) -> None:
        self._step.welcomed(link.peer)
        super().welcomed(link)

    def lost(self, peer: str) -> None:
        self._step.lost(peer)

    def failed_gate(self, peer: str, reason: str) -> None:
        if self._peer.phase() is Phase.CONCLUDING:
            self._step.failed_gate(peer, reason)

    def answered(self, out: Outgoing, reason: str) -> None:
        if out.purpose in OF_THE_MEAN:
            self._step.answered(out, reason)

    def unwanted(self, arrival: Arrival) -> str:
        is_of_mean = arrival.purpose in OF_THE_MEAN
        return self._step.unwanted(arrival) if is_of_mean else super().unwanted(arrival)

    def _keep(self, arrival: Arrival) -> None:
        self._step.keep(arrival, self._peer.next_round())

    def let_go(self, reason: str) -> None:
        self._step.let_go()
        super().let_go(reason)


class _EndingInRounds(Ending):
    """The ending whose last step is an election or a pushed average, paced by a timer."""

    MAY_BEGIN_EARLY = False

    _step: LastStep
    _vote: Confirmation

    def __init__(self, peer: Peer, trade: Strategy, pace: Pace) -> None:
        super().__init__(peer, trade, pace)
        self._step = LastStep(self._core, self._settings, *self._links)
        self._step.rows = peer.members
        self.purposes.update(("judge", "adopt"))
        self._is_due = False
        """Whether a round is due but waits for running work."""

    def _begin_step(self, running_s: float) -> None:
        self._vote.report_missing()
        self._step.settle(running_s)
        self.go_on()

    def go_on(self) -> None:
        if self._peer.phase() is Phase.SETTLING and self._step.may_begin():
            self._core.emit(CancelTimer(name=SETTLE_TIMER))
            self._begin_rounds()
        super().go_on()

    def fired(self, name: str) -> None:
        phase = self._peer.phase()
        if name == SETTLE_TIMER and phase is Phase.SETTLING:
            if self._step.is_wait_over():
                self._begin_rounds()
        elif name == ROUND_TIMER and phase is Phase.CONCLUDING:
            self._end_round()
        else:
            super().fired(name)

    def _begin_rounds(self) -> None:
        self._peer.go(Cause.BEGUN)
        self._step.begin()
        self._is_due = True
        self._advance_step()

    def _end_round(self) -> None:
        step = self._step
        if step.may_wait() and any(map(self._trade.exchanges.is_sending, step.settings.groups)):
            self._set_round_timer()
        else:
            self._is_due = True
            self._advance_step()

    def _advance_step(self) -> None:
        peer, step = self._peer, self._step
        if not peer.is_stopping():
            step.judge_next()
        if peer.is_stopping() or (self._is_due and step.has_ended()):
            if not self._is_busy:
                self._end_step()
        elif self._is_due and not peer.is_mixing() and step.is_next_due():
            self._is_due = False
            self._set_round_timer()
            step.play(peer.next_round())
            if arrivals := self._trade.exchanges.take("average"):
                mix = Mix(arrivals=arrivals)
                if peer.watch and peer.watch.drops:
                    mix = peer.watch.guarded(mix, peer.next_round() - 1)
                peer.mix(mix)

    def _record_step(self) -> None:
        if self._step.held is not None:
            self._step.adopted(self._peer.next_round() - 1)
        self._step.record()
        if not self._peer.is_stopping():
            self._vote.concluded(self._step.participants)
            self._vote.report_missing()

    def hear(self, link: Link, message: Message, *, answers: bool) -> bool:
        if isinstance(message, News):
            return self._step.hear(link, message)
        if isinstance(message, Confirm) and message.state in ("voted", "sure"):
            self._step.overtaken()
        return super().hear(link, message, answers=answers)

    def welcomed(self, link: Link) -> None:
        self._step.greeted(link)
        super().welcomed(link)

    def left(self, peer: str) -> None:
        self._step.trained((peer,))

    def _keep(self, arrival: Arrival) -> None:
        self._step.keep(arrival)
        if self._peer.phase() is Phase.CONCLUDING:
            self._advance_step()

    def let_go(self, reason: str) -> None:
        self._step.discard("finished")
        super().let_go(reason)

    def validate(self) -> None:
        self._step.validate()
        is_concluding = self._peer.phase() is Phase.CONCLUDING
        assert is_concluding or not self.is_judging, "judging in wrong phase"


def ending_of(peer: Peer, trade: Strategy, pace: Pace) -> Ending:
    """Returns the ending that the settings ask for. It shares the links of the peer's `trade`."""
    if trade.settings.last_step is None:
        return Ending(peer, trade, pace)
    return (_MeanEnding if trade.settings.has_last_mean else _EndingInRounds)(peer, trade, pace)
