"""What a peer does after its training: the last step, and the vote on its result.

The peer scores its own generator, takes the last step, adopts and scores what that gives, saves it,
and then votes (`Confirmation`). An `Ending` takes note of events, and `next_step` tells the peer
what follows from them. Its two subclasses add a last step: the exact mean along a tree
(`LastMean`), or rounds of an election or of averaging (`LastStep`).
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import ClassVar, Final, Literal, NamedTuple

from msgspec import UNSET
from msgspec.structs import replace

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.confirmation import Confirmation
from p2pgan.protocol.gossip.contacts import FEW_NEIGHBORS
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
from p2pgan.record.schema import Problem, SiteChecked

ROUND_TIMER: Final = "round"

_NEWS_TIMER: Final = "news"

type Step = Cause | Mix | Adopt
"""What a peer does next: it enters another phase, merges networks, or loads them."""

type Rows = Callable[[], Sequence[Member]]
"""Returns the table of members."""


class Stand(NamedTuple):
    """Where a peer is when it asks for its next step."""

    phase: Phase
    round: int
    """The number of the round in progress. The rounds of the last step count too."""
    iterations: int
    is_stopping: bool
    is_mixing: bool


class Ending:
    """The ending of a run without a last step, and the base of the others."""

    SAVES_FIRST: ClassVar = False
    """Whether a checkpoint comes before the last step, so that a failure loses no training."""
    MAY_BEGIN_EARLY: ClassVar = True
    """Whether early stopping, or the end of its partners, may end a node's training."""

    def __init__(self, trade: Strategy, pace: Pace, rows: Rows, watch: PushWatch | None) -> None:
        self._trade, self._pace, self._watch = trade, pace, watch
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
            self._vote.is_again, self._vote.rows = self._settings.is_again, rows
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

    def scored(self, running_s: float) -> Cause:
        """Returns what follows the scores of the trained generator, or of the result."""
        if self._step and not self._step.is_over:
            self._begin_step(running_s)
            return Cause.LAST_STEP
        return Cause.KEEP_DUE if self._vote else Cause.FINISHED  # a vote must survive a crash

    def next_step(self, stand: Stand) -> Step | None:
        """Does what has become possible, and returns the peer's part in it; `None` is to wait."""
        match stand.phase:
            case Phase.SETTLING if stand.is_stopping:
                self._core.emit(CancelTimer(name=SETTLE_TIMER))
                return Cause.HALTED
            case Phase.SETTLING:
                return Cause.BEGUN if self._settle() else None
            case Phase.CONCLUDING:
                return self._advance_step(stand)
            case Phase.CONFIRMING:
                return Cause.HALTED if stand.is_stopping else self._advance_vote(stand)
        return None

    def defers_news(self, phase: Phase) -> bool:
        """Returns whether the next step waits until all messages that have arrived are read.

        A step looks at all neighbors, which for each message of many would take too long.
        """
        is_ending = phase in (Phase.CONCLUDING, Phase.CONFIRMING)
        if not is_ending or len(self._trade.neighborhood.links) <= FEW_NEIGHBORS:
            return False
        if not self._has_news:
            self._has_news = True
            self._core.emit(SetTimer(name=_NEWS_TIMER, at_s=self._core.now))
        return True

    def _set_round_timer(self) -> None:
        assert self._step is not None
        at_s = self._core.now + self._step.settings.round_s
        self._core.emit(SetTimer(name=ROUND_TIMER, at_s=at_s))

    @property
    def is_judging(self) -> bool:
        return self._step is not None and self._step.judging is not None

    def judged(self, score: float) -> None:
        assert self._step is not None
        self._step.judged(score)

    def _end_step(self, stand: Stand) -> Step:
        assert self._step is not None
        self._core.emit(CancelTimer(name=ROUND_TIMER))
        self._step.end()
        if self._step.held is not None:
            return Adopt(arrival=self._step.held)
        return self.adopted(stand)

    @property
    def fetched(self) -> Arrival | None:
        """A neighbor's final networks, which a node that has missed the last step takes instead."""
        return self._vote.arrival if self._vote else None

    def adopted(self, stand: Stand) -> Cause:
        """Returns what follows once the node has the last step's networks, or a fetched result."""
        if self._vote and self._vote.arrival:
            # Readers of the log take the merges of one round as one mean, so this has its own.
            self._vote.adopted(stand.round + 1)
        else:
            self._record_step(stand)
        return Cause.HALTED if stand.is_stopping else Cause.SCORE_DUE

    def begin_vote(self, fingerprint: str | None, verdicts: Sequence[SiteChecked]) -> bool:
        """Votes with the generator just saved, if that is due. Returns whether it was."""
        if not (self._vote and self.step_taken):
            return False
        if fingerprint:
            self._vote.verdicts.begin(fingerprint, verdicts)
        self._vote.begin(fingerprint)
        self._set_round_timer()
        return True

    def _advance_vote(self, stand: Stand) -> Step | None:
        assert self._vote is not None
        if self._vote.arrival:
            return Adopt(arrival=self._vote.arrival)
        self._vote.iterations = stand.iterations
        action = self._vote.advance(stand.round)
        if action != "end":
            return Cause.KEEP_DUE if action == "save" else None
        self._core.emit(CancelTimer(name=ROUND_TIMER))
        self._vote.record()
        return Cause.FINISHED

    @property
    def failure(self) -> str:
        """Why the node has ended without its neighbors' result, if the last step can tell."""
        return ""

    # -- events ------------------------------------------------------------------------------------

    def fired(self, name: str, phase: Phase) -> None:
        if name == ROUND_TIMER and phase in (Phase.CONCLUDING, Phase.CONFIRMING):
            self._set_round_timer()
        elif name == _NEWS_TIMER:
            self._has_news = False

    def hear(self, link: Link, message: Message, phase: Phase, *, answers: bool) -> bool:
        """Returns `False` for an unexpected message. A paused or stuck node gives no `answers`."""
        del phase
        if not (self._vote and isinstance(message, Confirm)):
            return False
        self._vote.hear(link.peer, message, answers=answers)
        return True

    def welcomed(self, link: Link) -> None:
        if self._vote:
            self._vote.welcomed(link.peer)

    def unwanted(self, arrival: Arrival, phase: Phase) -> str:
        """Returns the reason to refuse networks with one of the `purposes`, if there is one."""
        if self._vote and arrival.purpose == "result":
            return self._vote.unwanted(arrival) if phase is Phase.CONFIRMING else "not_asked"
        return ""

    def take(self, arrival: Arrival, round: int) -> None:
        if self._vote and arrival.purpose == "result":
            self._vote.take(arrival)
        else:
            self._keep(arrival, round)

    def let_go(self, reason: str) -> None:
        if self._vote:
            self._vote.let_go(reason)

    def waits_for(self, phase: Phase) -> list[str]:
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
        if not (settings.bundles and trade.neighborhood.links and self._pace.is_out_of_time):
            return []
        # Gifts and shared statistics count as sent too, but only a whole round is pushed.
        has_no_round = iterations < settings.exchange_every and step is None
        is_unsent = has_no_round or not trade.exchanges.sent
        return [Problem(code="unsent", nodes=[self._core.us.node])] if is_unsent else []

    # -- what a last step adds ---------------------------------------------------------------------

    def _begin_step(self, running_s: float) -> None:
        """Tells the neighbors that this node's training is over."""

    def _settle(self) -> bool:
        """Returns whether the last step begins now."""
        return True

    def _advance_step(self, stand: Stand) -> Step | None:
        """Advances the last step as far as running jobs allow, and ends it if that is due."""
        raise NotImplementedError

    def mixed(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        """Takes the result of a merge that `next_step` has asked for."""

    def _record_step(self, stand: Stand) -> None:
        """Logs the result of the last step, and tells the vote who has taken part."""

    def _keep(self, arrival: Arrival, round: int) -> None:
        """Takes networks of the last step."""

    def left(self, peer: str) -> None:
        """Called when a neighbor announces that it is about to stop."""

    def lost(self, peer: str) -> None:
        """Called when the connection to a neighbor breaks."""

    def failed_gate(self, peer: str, reason: str) -> None:
        """Called when a neighbor's networks fail validation during the last step."""

    def answered(self, out: Outgoing, reason: str) -> None:
        """Takes a neighbor's answer to networks; an empty `reason` says that it has them."""

    def validate(self, phase: Phase) -> None:
        """Asserts the invariants of the last step."""


class _MeanEnding(Ending):
    """The default ending, whose last step is the exact mean."""

    SAVES_FIRST = True

    _step: LastMean
    _vote: Confirmation

    def __init__(self, trade: Strategy, pace: Pace, rows: Rows, watch: PushWatch | None) -> None:
        super().__init__(trade, pace, rows, watch)
        assert self._settings.last_step is not None
        self._step = LastMean(self._core, self._settings.last_step, *self._links)
        self.purposes.update(OF_THE_MEAN)

    def _begin_step(self, running_s: float) -> None:
        del running_s
        trade, transfer_s = self._trade, 0.0
        if isinstance(trade, FreshPairs):
            transfer_s = trade.transfers.slowest_s
            suspects = trade.suspicions.suspects if self._settings.is_guarded else None
            self._step.count_by(trade.record, suspects)
        elif self._watch and self._watch.drops:
            self._step.count_by(EQUAL, self._watch.suspicions.suspects)
        used_s = self._pace.limit.used_s(self._core.now)
        self._step.begin(used_s, transfer_s, is_sound=not self.has_diverged)
        self._vote.report_missing(self._step.left_out)
        self._set_round_timer()

    def _advance_step(self, stand: Stand) -> Step | None:
        if stand.is_mixing or self.is_judging:
            return None
        if not stand.is_stopping and (mix := self._step.advance(stand.round)):
            return mix
        is_over = stand.is_stopping or (self._step.is_over and self._step.judging is None)
        return self._end_step(stand) if is_over else None

    def mixed(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        self._step.merged(mix, shares, out_of_line)

    def _record_step(self, stand: Stand) -> None:
        self._step.record()
        if not stand.is_stopping:
            self._vote.concluded(self._step.participants, self._step.in_mean)
            self._vote.report_missing(self._step.left_out)

    @property
    def failure(self) -> str:
        return "" if self._vote.is_sure or self._vote.is_unasked else self._step.failure

    def hear(self, link: Link, message: Message, phase: Phase, *, answers: bool) -> bool:
        if not isinstance(message, Branch):
            return super().hear(link, message, phase, answers=answers)
        # A node that is confirming sends no networks for the mean, so none may wait for it.
        is_past = self.skips_training or phase is Phase.CONFIRMING
        self._step.hear(link.peer, message, answers=answers and not is_past)
        return True

    def welcomed(self, link: Link) -> None:
        self._step.welcomed(link.peer)
        super().welcomed(link)

    def lost(self, peer: str) -> None:
        self._step.lost(peer)

    def failed_gate(self, peer: str, reason: str) -> None:
        self._step.failed_gate(peer, reason)

    def answered(self, out: Outgoing, reason: str) -> None:
        if out.purpose in OF_THE_MEAN:
            self._step.answered(out, reason)

    def unwanted(self, arrival: Arrival, phase: Phase) -> str:
        is_of_mean = arrival.purpose in OF_THE_MEAN
        return self._step.unwanted(arrival) if is_of_mean else super().unwanted(arrival, phase)

    def _keep(self, arrival: Arrival, round: int) -> None:
        self._step.keep(arrival, round)

    def let_go(self, reason: str) -> None:
        self._step.let_go()
        super().let_go(reason)


class _EndingInRounds(Ending):
    """The ending whose last step is an election or a pushed average, paced by a timer."""

    MAY_BEGIN_EARLY = False

    _step: LastStep
    _vote: Confirmation

    def __init__(self, trade: Strategy, pace: Pace, rows: Rows, watch: PushWatch | None) -> None:
        super().__init__(trade, pace, rows, watch)
        self._step = LastStep(self._core, self._settings, *self._links)
        self._step.rows = rows
        self.purposes.update(("judge", "adopt"))
        self._is_due = False
        """Whether a round is due but waits for running work."""
        self._has_waited = False
        """Whether the wait for nodes that still train is over."""

    def _begin_step(self, running_s: float) -> None:
        self._vote.report_missing()
        self._step.settle(running_s)

    def fired(self, name: str, phase: Phase) -> None:
        step = self._step
        if name == SETTLE_TIMER and phase is Phase.SETTLING:
            self._has_waited = step.is_wait_over()
        elif name != ROUND_TIMER or phase is not Phase.CONCLUDING:
            super().fired(name, phase)
        elif step.may_wait() and any(map(self._trade.exchanges.is_sending, step.settings.bundles)):
            self._set_round_timer()
        else:
            self._is_due = True

    def _settle(self) -> bool:
        if not (self._has_waited or self._step.may_begin()):
            return False
        self._core.emit(CancelTimer(name=SETTLE_TIMER))
        self._step.begin()
        self._is_due = True
        return True

    def _advance_step(self, stand: Stand) -> Step | None:
        step = self._step
        if not stand.is_stopping:
            step.judge_next()
        if stand.is_stopping or (self._is_due and step.has_ended()):
            return None if stand.is_mixing or self.is_judging else self._end_step(stand)
        if not self._is_due or stand.is_mixing or not step.is_next_due():
            return None
        self._is_due = False
        self._set_round_timer()
        step.play(stand.round)
        if not (arrivals := self._trade.exchanges.take("average")):
            return None
        mix = Mix(arrivals=arrivals)
        return self._watch.guarded(mix, stand.round) if self._watch and self._watch.drops else mix

    def _record_step(self, stand: Stand) -> None:
        if self._step.held is not None:
            self._step.adopted(stand.round - 1)
        self._step.record()
        if not stand.is_stopping:
            self._vote.concluded(self._step.participants)
            self._vote.report_missing()

    def hear(self, link: Link, message: Message, phase: Phase, *, answers: bool) -> bool:
        if isinstance(message, News):
            return self._step.hear(link, message)
        if isinstance(message, Confirm) and message.state in ("voted", "sure"):
            self._step.overtaken()
        return super().hear(link, message, phase, answers=answers)

    def welcomed(self, link: Link) -> None:
        self._step.greeted(link)
        super().welcomed(link)

    def left(self, peer: str) -> None:
        self._step.trained((peer,))

    def _keep(self, arrival: Arrival, round: int) -> None:
        del round
        self._step.keep(arrival)

    def let_go(self, reason: str) -> None:
        self._step.discard("finished")
        super().let_go(reason)

    def validate(self, phase: Phase) -> None:
        self._step.validate()
        assert phase is Phase.CONCLUDING or not self.is_judging, "judging in wrong phase"


def ending_of(trade: Strategy, pace: Pace, rows: Rows, watch: PushWatch | None) -> Ending:
    """Returns the ending that the settings ask for. It shares the links of the peer's `trade`."""
    if trade.settings.last_step is None:
        return Ending(trade, pace, rows, watch)
    kind = _MeanEnding if trade.settings.has_last_mean else _EndingInRounds
    return kind(trade, pace, rows, watch)
