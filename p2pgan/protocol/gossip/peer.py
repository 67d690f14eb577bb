"""The machine of one node in a gossip run.

A peer waits for its neighbors, then repeats rounds: train, send its networks to the drawn peers,
mix what has arrived. Only in pairs and swaps does it wait for a partner. A pause, scores or a
checkpoint may interrupt a round, which then continues. A newcomer first fetches a neighbor's
networks.

When its iterations or its time are over, it scores, takes any last step, saves and leaves.
`phases.TRANSITIONS` is its transition table. The peer holds two parts: its exchange, which is a
`Strategy`, and its last step, which is played in rounds (`LastStep`) or along a tree (`LastMean`).
A third part then confirms that the node holds the group's result (`Confirmation`).
"""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from p2pgan import optional
from p2pgan.errors import LocalProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import PeerState, Vote, decoded
from p2pgan.protocol.early_stopping import Patience
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip._confirmation import Confirmation
from p2pgan.protocol.gossip._fresh_pairs import FreshPairs
from p2pgan.protocol.gossip._last_mean import OF_THE_MEAN, LastMean
from p2pgan.protocol.gossip._pace import TIME_NEWS_S, Pace
from p2pgan.protocol.gossip._shares import EQUAL
from p2pgan.protocol.gossip.gifts import FETCH_TIMER, Gifts
from p2pgan.protocol.gossip.pairs import Pairs
from p2pgan.protocol.gossip.push_sum import PushSum
from p2pgan.protocol.gossip.strategies import Held, ImagePush, OwnPush, Push, Strategy
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.machine import GATHER_TIMER, Machine
from p2pgan.protocol.messages import (
    MAX_COUNT,
    Branch,
    Confirm,
    Elapsed,
    Fetch,
    Message,
    News,
    Offer,
    Readiness,
    Stage,
    Standing,
)
from p2pgan.protocol.phases import TRANSITIONS, Cause, Phase
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.statistics import ScoreStatistics
from p2pgan.protocol.vectors.exchanges import KEPT, Outgoing
from p2pgan.record import schema

ROUND_TIMER: Final = "round"
_OVERTIME_TIMER: Final = "overtime"

_TIME_BEHIND_S: Final = 5.0
"""A node answers a neighbor whose time is so far behind its own, which no delay explains."""

STRATEGIES: Final[Mapping[str, Callable[..., Strategy]]] = {
    "push": Push,
    "mass": PushSum,
    "pair": Pairs,
    "swap": lambda *parts, **named: optional.swaps.Swaps(*parts, **named),
    "images": ImagePush,
}
"""The strategy for each value of `PeerSettings.exchange`."""


class PeerMachine(Machine):
    """The state machine of a gossip node, which trains and exchanges weights with its neighbors.

    Invariants, in addition to those of `Machine`, `LastStep` and `Strategy`: received weights are
    merged only in the phases `MIXING` and `CONCLUDING`; other nodes' models are scored only in
    `CONCLUDING`, the phase after training.
    """

    TRANSITIONS = TRANSITIONS

    __slots__ = ("_asked", "_confirmation", "_gifts", "_has_diverged", "_has_exchanged",
                 "_has_trained", "_is_cut", "_is_due", "_is_fresh", "_last", "_last_scores",
                 "_last_step", "_mean", "_mixing", "_pace", "_patience", "_round_end", "_settings",
                 "_skips_to_end", "_trade", "_trained", "_trained_at_s", "_wants_pause",
                 "_wants_scores")  # fmt: skip

    def __init__(self, settings: PeerSettings) -> None:
        super().__init__(settings, settings)
        self._settings, self._pace = settings, Pace(settings)
        self._last_step: optional.last_step_machine.LastStep | None = None
        """The last step, if it is played in rounds."""
        self._mean: LastMean | None = None
        """The last step, if it is the exact mean."""
        self._last = self._new_last_step() if settings.last_step else None
        """The last step of either kind."""
        self._trade = self._new_strategy()
        self._round_end: int | None = None
        """The iterations at the end of the current round; `None` until that has begun."""
        is_new = settings.around is not None and settings.around.is_new
        self._gifts = Gifts(self._core, self._neighborhood, self._exchanges, is_wanted=is_new)
        self._has_trained = False
        """Whether there are trained networks to give to a newcomer."""
        self._has_diverged = False
        self._has_exchanged = False
        """Whether the current round's exchange has begun. Late networks are merged before it."""
        self._is_due = False
        """Whether a round of the last step is due but waits for running work."""
        self._asked = 0
        self._patience = Patience(settings.patience)
        self._is_cut = False
        """Whether the running training was told to end early."""
        self._wants_pause = False
        self._wants_scores = False
        self._last_scores: ScoreStatistics | None = None
        self._trained = ev.TrainingDone(iterations=0)
        """The training of the current round so far."""
        self._trained_at_s = 0.0
        self._mixing: do.Mix | None = None
        self._confirmation = self._new_confirmation()
        self._skips_to_end = False
        """Whether the node was started again only to hand out or to fetch the run's result."""
        self._is_fresh = bool(settings.is_fresh)
        if settings.state:
            self._restore(decoded(settings.state, PeerState))
        if settings.is_fresh is not None:
            self._tell_stage()

    def _new_confirmation(self) -> Confirmation | None:
        step = self._settings.last_step
        if step is None or not step.result_bytes:
            return None
        has_partial_views = step.is_exact and self._settings.pairing is None
        awaited = () if has_partial_views else self._settings.neighbors
        confirmation = Confirmation(self._core, step, self._neighborhood, self._exchanges, awaited)
        confirmation.is_again = self._settings.is_again
        if self._attachment is not None:
            confirmation.rows = self._attachment.membership.rows
        return confirmation

    def _tell_stage(self) -> None:
        """Lets handshakes keep a new run apart from a finished one of the same name."""
        is_done, is_trained = self._skips_to_end, self._settings.state and self._is_finished()

        def stage(peer: str) -> Stage | None:
            is_new = self._is_fresh and peer not in self._exchanges.met
            if is_new and not (is_done or self._settings.inherits):
                return "new"
            return "done" if is_done else "trained" if is_trained else None

        self._neighborhood.stage = stage

    def _new_strategy(self) -> Strategy:
        settings, links = self._settings, (self._neighborhood, self._exchanges)
        if settings.pairing is not None:
            return FreshPairs(self._core, settings, *links, self._pace)
        kind = STRATEGIES[settings.exchange] if settings.own is None else OwnPush
        return kind(self._core, settings, *links)

    def _new_last_step(self) -> "optional.last_step_machine.LastStep | LastMean":
        step, links = self._settings.last_step, (self._neighborhood, self._exchanges)
        if step is not None and self._settings.has_last_mean:
            self._mean = LastMean(self._core, step, *links)
            return self._mean
        self._last_step = optional.last_step_machine.LastStep(self._core, self._settings, *links)
        if self._attachment is not None:
            self._last_step.rows = self._attachment.membership.rows
        return self._last_step

    @property
    def weight(self) -> float:
        """The coefficient of this node's own networks when they are averaged with received ones."""
        rule = self._settings.weighting
        return 1.0 if rule is None else rule.own

    @property
    def held(self) -> Held:
        """Which network this node holds now, in runs where neighbors swap networks."""
        return self._trade.held

    def used_s(self, now: float) -> float:
        return self._pace.limit.used_s(now)

    # -- life cycle --------------------------------------------------------------------------------

    def _gather(self) -> None:
        settings = self._settings
        sends = settings.groups or settings.last_step
        is_settled = self._neighborhood.is_settled() and not self._gifts.is_wanted
        if not sends or settings.wait_s <= 0 or is_settled:
            self._begin()
        else:
            self._set_timer(GATHER_TIMER, settings.wait_s)

    def _timer(self, name: str) -> None:
        if name == GATHER_TIMER and self.phase is Phase.GATHERING:
            self._begin_unless_alone()
        elif name == FETCH_TIMER and self.phase is Phase.GATHERING:
            self._gifts.ask_again()
        elif name == optional.last_step_machine.SETTLE_TIMER and self.phase is Phase.SETTLING:
            self._begin_if_wait_is_over()
        elif name == ROUND_TIMER and self.phase is Phase.CONCLUDING:
            self._end_round_of_last_step()
        elif name == ROUND_TIMER and self.phase is Phase.CONFIRMING:
            self._confirm()
        elif name == _OVERTIME_TIMER:
            if self.phase is Phase.TRAINING and self._asked > 1:  # an iteration cannot be cut
                self._cut()
        elif self.phase is not Phase.CLOSED:
            self._trade.fired(name)
            self._mix_if_swapped()

    def _go_on(self) -> None:
        self._gathered_if_settled()
        self._mix_if_swapped()
        self._begin_if_settled()
        if self._mean is not None and self.phase is Phase.CONCLUDING:
            self._go_on_concluding()
        elif self.phase is Phase.CONFIRMING:
            self._go_on_confirming()

    def _gathered_if_settled(self) -> None:
        if self.phase is Phase.GATHERING and self._confirmation is not None:
            links = self._neighborhood.links.values()
            self._skips_to_end |= any(link.is_ready and link.stage == "done" for link in links)
        is_waiting = self._gifts.is_wanted and not self._skips_to_end
        waits = self.phase is Phase.GATHERING and not is_waiting
        if waits and self._neighborhood.is_settled():
            self._core.emit(do.CancelTimer(name=GATHER_TIMER))
            self._begin()

    def _begin_unless_alone(self) -> None:
        """Starts training, or stops with an error if a resumed site can reach no neighbor.

        A site is a node with data that the others lack. Alone, it would spend the run's iterations
        on its own images, and a generator that does not replay the others' would forget them.
        """
        was_shared = self._settings.is_site and bool(self._exchanges.met) and self._iterations > 0
        if was_shared and not (self._neighborhood.ready() or self._is_finished()):
            self._failure = (
                "cannot resume: no neighbor is reachable; the shared generator is unchanged"
            )
            self._hint = "start another site first, or train alone with `--set daemon.wait_s=0`"
            self._stop("alone")
        else:
            self._begin()

    def _begin(self) -> None:
        """Starts training, or scores at once if the iterations are already complete."""
        self._gifts.end()
        self._trade.begin(self._round)
        self._pace.begin(self._core.now)
        if self._attachment is not None:
            self._attachment.begin()
        if self._skips_to_end and self._last is not None:
            self._last.end()
        if self._is_finished():
            self._trade.finish()
            self._score()
        else:
            self._train(Cause.GATHERED)
        self._tell_time(self._neighborhood.links.values())

    def _halt(self) -> None:
        if self.phase is Phase.GATHERING:
            self._core.emit(do.CancelTimer(name=GATHER_TIMER))
            self._save(Cause.HALTED)
        elif self.phase is Phase.TRAINING:
            self._core.emit(do.StopTraining())
        elif self.phase is Phase.SWAPPING:
            self._hurry()
        elif self.phase in (Phase.PAUSED, Phase.CONFIRMING):
            self._save(Cause.HALTED)
        elif self.phase is Phase.SETTLING:
            self._core.emit(do.CancelTimer(name=optional.last_step_machine.SETTLE_TIMER))
            self._save(Cause.HALTED)
        elif self.phase is Phase.CONCLUDING:
            self._go_on_concluding()

    # -- the time limit ----------------------------------------------------------------------------

    def _tell_time(self, links: Iterable[Link]) -> None:
        """Tells neighbors for how long the run has trained. Pairs say so in their offers."""
        if not self._pace.limit.is_running or self._settings.pairing is not None:
            return
        used_s = min(self.used_s(self._core.now), MAX_COUNT)
        for link in links:
            if link.is_ready and link.route is not None and not link.is_older:
                message = Elapsed(clock=self._core.tick(), used_s=used_s)
                self._core.emit(do.Send(peer=link.peer, message=message))

    def _hear_time(self, link: Link, used_s: float) -> None:
        if not self._settings.trusts_time or self._pace.limit.is_held:
            return
        if self._settings.stops_clock and used_s < self.used_s(self._core.now) - _TIME_BEHIND_S:
            self._tell_time([link])
        is_news = used_s > self.used_s(self._core.now) + TIME_NEWS_S
        self._pace.limit.hear(used_s, self._core.now)
        if is_news:
            self._watch_limit()
            self._tell_time(self._neighborhood.links.values())

    def _lose_time(self, lost_s: float) -> None:
        self._pace.limit.skip(lost_s, self._core.now)
        self._ask_time()

    def _ask_time(self) -> None:
        """Lets a node whose clock has stood still learn whether the others have trained on."""
        self._trade.stood_still()
        self._tell_time(self._neighborhood.links.values())

    def _watch_limit(self) -> None:
        if self._pace.limit.is_set and self.phase is Phase.TRAINING:
            self._set_timer(_OVERTIME_TIMER, self._pace.until_cut_s(self._core.now))

    def _problems(self) -> list[schema.Problem]:
        settings = self._settings
        if self._reason != "finished":
            return []
        if isinstance(self._trade, FreshPairs):
            return self._trade.problems(self._round, self._mean.lead if self._mean else None)
        if not (settings.groups and self._neighborhood.links and self._pace.is_out_of_time):
            return []
        # Gifts and shared statistics count as sent too, but only a whole round is pushed.
        has_no_round = self._iterations < settings.exchange_every and self._last is None
        is_unsent = has_no_round or not self._exchanges.sent
        return [schema.Problem(code="unsent", nodes=[self._core.us.node])] if is_unsent else []

    # -- requests from the operator ----------------------------------------------------------------

    def _objection(self, request: ev.Event) -> str:
        trains = isinstance(request, ev.PauseRequested | ev.ScoresRequested)
        return "it has already finished training" if trains and self._is_finished() else ""

    def _grant(self, request: ev.Event) -> None:
        match request:
            case ev.PauseRequested():
                self._wants_pause = True
                self._cut()
            case ev.ResumeRequested():
                self._wants_pause = False
                if self.phase is Phase.PAUSED:
                    self._train(Cause.RESUMED)
            case ev.ScoresRequested() if self.phase is Phase.PAUSED:
                self._score()
            case ev.ScoresRequested() if self.phase is not Phase.SCORING:
                self._wants_scores = True
                self._cut()

    def _cut(self) -> None:
        """Interrupts the running training or swap; the round continues later."""
        if self.phase is Phase.TRAINING and not self._is_cut:
            self._is_cut = True
            self._core.emit(do.StopTraining())
        elif self.phase is Phase.SWAPPING:
            self._hurry()

    def _is_paused(self) -> bool:
        return self._wants_pause

    def _waits_for(self) -> list[str]:
        last = self._last
        if self._confirmation is not None and self.phase is Phase.CONFIRMING:
            return self._confirmation.waits_for()
        if last is not None and self.phase in (Phase.SETTLING, Phase.CONCLUDING):
            return last.waits_for()
        return self._trade.waits_for() if self.phase is Phase.SWAPPING else []

    def _scores(self) -> ScoreStatistics | None:
        return self._last_scores

    # -- rounds ------------------------------------------------------------------------------------

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.TRAINING, ev.TrainingDone():
                self._training_done(event)
            case ((Phase.MIXING | Phase.CONCLUDING), ev.MixingDone()):
                self._mixing_done(event)
            case Phase.CONCLUDING, ev.JudgingDone():
                self._judging_done(event)
            case Phase.ADOPTING, ev.AdoptingDone() if self._gifts.is_wanted:
                self._gift_adopted()
            case Phase.ADOPTING, ev.AdoptingDone() if self._is_fetching:
                self._result_adopted()
            case Phase.ADOPTING, ev.AdoptingDone():
                self._adopting_done()
            case Phase.SCORING, ev.ScoringDone():
                self._scoring_done(event)
            case _:
                raise self._impossible(event)

    def _train(self, cause: Cause) -> None:
        """Trains the rest of the round, unless scores or a pause are requested."""
        if self._wants_scores:
            self._score()
            return
        if self._wants_pause:
            self._enter(Cause.PAUSED)
            if self._settings.stops_clock:
                self._pace.limit.hold(self._core.now)
            return
        self._enter(cause)
        if self._pace.limit.is_held:
            self._pace.limit.start(self._core.now)
            self._ask_time()
        self._is_cut = False
        job = do.Train
        if self._round_end is None:
            self._round_end = self._iterations + self._pace.length(self._round, self._iterations)
            job = do.Train if self._pace.is_regular else do.TrainRound
        # The rest of an interrupted round may be 0, if only its exchange is missing.
        self._asked = self._round_end - self._iterations
        self._watch_limit()
        self._core.emit(job(iterations=self._asked))

    def _training_done(self, event: ev.TrainingDone) -> None:
        if not 0 <= event.iterations <= self._asked:
            raise self._impossible(event)
        self._iterations += event.iterations
        self._has_trained = self._has_trained or event.iterations > 0
        self._trained = ev.joined(self._trained, event)
        if self._reason:
            self._save(Cause.HALTED)
            return
        if event.iterations < self._asked and self._saves.is_wanted:
            self._keep()
            return
        if event.iterations < self._asked:
            if not self._is_cut:
                raise self._impossible(event)
            if not self._pace.limit.is_over(self._core.now):
                self._train(Cause.RESUMED)
                return
            # The round ends here. Nothing is pushed, since some payloads need a whole round.
            self._trained = msgspec.structs.replace(self._trained, is_news=False)
        self._trained_at_s = self._core.now
        self._pace.trained(self._trained.iterations, self._trained.train_s)
        self._has_diverged, self._has_exchanged = self._trained.loss_g == math.inf, False
        self._trade.trained(self._trained.iterations)
        if late := self._trade.take_late():
            self._enter(Cause.TRAINED)
            self._mix(late)
        else:
            self._exchange()

    def _exchange(self) -> None:
        """Sends this node's networks to neighbors after a round, and merges theirs when it can."""
        self._has_exchanged, ready = True, self._neighborhood.ready()
        if self._settings.groups and not self._reason:
            self._lonely_rounds += not ready
            if self._trade.is_due(ready, is_news=self._trained.is_news):
                self._trade.send(ready, self._next_round())
        if self._trade.is_waiting:
            self._enter(Cause.SWAP_DUE)
        else:
            self._mix_arrivals(Cause.TRAINED)

    def _mix_if_swapped(self) -> None:
        if self.phase is Phase.SWAPPING and not self._trade.is_waiting:
            self._mix_arrivals(Cause.SWAPPED)

    def _hurry(self) -> None:
        self._trade.hurry()
        self._mix_if_swapped()

    def _mix_arrivals(self, cause: Cause) -> None:
        self._round = max(self._round, self._trade.rounds_over)
        self._enter(cause)
        self._lonely_rounds += self._trade.is_alone
        self._mix(self._trade.take(self._next_round()))
        if self._mixing is None:
            self._finish_round()

    def _give(self, link: Link) -> None:
        """Sends this node's weights to a joining node that asked for them, if it has trained at
        all."""
        if self._has_trained and not self._reason:
            nets = self._settings.gift_nets
            self._gifts.give(link, round=self._round, iterations=self._iterations, nets=nets)

    def _gift_adopted(self) -> None:
        """Continues training at the iteration of the neighbor that sent the initial networks."""
        arrival = self._gifts.adopted()
        self._core.emit(do.CancelTimer(name=GATHER_TIMER))
        settings = self._settings
        self._iterations = min(arrival.number, settings.iterations)
        self._round = self._iterations // settings.exchange_every
        if self._iterations == settings.iterations:  # the last round may be shorter
            self._round = settings.rounds
        if self._pace.limit.is_set:  # no number of iterations is due, so it counts only its own
            self._round, self._iterations = min(arrival.round, settings.rounds - 1), 0
        if self._reason:
            self._save(Cause.HALTED)
        else:
            self._begin()

    def _mix(self, mix: do.Mix | None) -> None:
        self._mixing = mix
        if mix is not None:
            self._core.emit(mix)
            for exchange in sorted(mix.needed):
                self._core.emit(do.Forget(exchange=exchange))

    def _mixing_done(self, event: ev.MixingDone) -> None:
        mix, weights = self._mixing, dict(event.weights)
        if mix is None or weights.keys() != {arrival.exchange for arrival in mix.arrivals}:
            raise self._impossible(event)
        self._mixing = None
        for arrival in mix.arrivals:
            weight, base = weights[arrival.exchange], mix.bases.get(arrival.exchange, "")
            self._exchanges.mixed(arrival, weight=weight, round=self._next_round(), base=base)
        if self.phase is Phase.CONCLUDING:
            if self._mean is not None:
                self._mean.merged(mix, weights, event.out_of_line)
            self._go_on_concluding()
            return
        self._trade.used(mix, weights, event.out_of_line)
        self._trade.mixed(mix)
        if self._has_exchanged:
            self._finish_round()
        else:
            self._exchange()

    def _finish_round(self) -> None:
        self._round, self._round_end = self._round + 1, None
        self._pace.finish_round(self._round, self._core.now)
        self._core.log(
            schema.RoundFinished(
                round=self._round,
                iterations=self._iterations,
                loss_d=self._trained.loss_d,
                loss_g=self._trained.loss_g,
                train_s=self._trained.train_s,
                exchange_s=self._core.now - self._trained_at_s,
                used_s=self._logged_used_s(),
            )
        )
        self._trained = ev.TrainingDone(iterations=0)
        if self._reason:
            self._save(Cause.HALTED)
            return
        if self._is_finished():
            self._end_training()
            return
        self._trade.go_on(self._neighborhood.ready(), self._round)
        if self._is_finished() or self._pace.is_scored:
            self._score()
        else:
            self._keep_or_train(Cause.MIXED)

    def _end_training(self) -> None:
        self._trade.finish()
        if self._mean is None:
            self._score()
        else:
            self._keep()  # a failure in the last step must not lose the training

    def _ends_early(self) -> bool:
        """Returns whether a last step follows although the iterations are not complete."""
        is_impatient = self._mean is not None and self._patience.is_over
        return self._pace.is_out_of_time or is_impatient or self._skips_to_end

    def _score(self) -> None:
        self._wants_scores = False
        self._enter(Cause.SCORE_DUE)
        job = do.FinalScore if self._ends_early() else do.Score
        is_result = self._last is not None and self._last.is_over
        self._core.emit(job(totals=self.totals(), is_result=is_result))

    def _keep_or_train(self, cause: Cause) -> None:
        if self._saves.is_due(self._round, self._core.now):
            self._keep()
        else:
            self._train(cause)

    def _kept(self) -> None:
        if self._confirmation is not None and self._last is not None and self._last.is_over:
            self._enter(Cause.LAST_STEP)
            self._confirmation.begin(None if self._saves.problem else self._saves.fingerprint)
            self._confirm()
        elif self._mean is not None and self._is_finished():
            self._score()
        else:
            self._train(Cause.KEPT)

    def _save_soon(self) -> None:
        if self.phase is Phase.PAUSED:
            self._keep()
        else:
            self._cut()

    def _scoring_done(self, event: ev.ScoringDone) -> None:
        last = self._last
        after = last.settings.name if last is not None and last.is_over else None
        round_ = self._round + (last.round if last is not None else 0)
        self._last_scores = ScoreStatistics.of(event, round=round_, iterations=self._iterations)
        self._core.log(self._last_scores.as_record(after))
        is_final = self._is_finished()
        if self._pace.is_scored and not (is_final or self._trained.iterations or self._wants_pause):
            self._patience.note(event.fid)
        if self._reason:
            self._save(Cause.HALTED)
        elif self._ends_early() and not is_final:
            self._end_training()
        elif self._is_finished() and last is not None and not last.is_over:
            self._settle()
        elif self._is_finished() and self._confirmation is not None:
            self._keep()  # a vote must survive a crash
        elif self._is_finished():
            self._finish()
        else:
            self._keep_or_train(Cause.SCORED)

    def _finish(self) -> None:
        is_confirmed = self._confirmation is not None and self._confirmation.is_sure
        if self._mean is not None and self._mean.failure and not is_confirmed:
            self._failure = self._mean.failure
            self._hint = "check the links, and start all nodes again with `--resume`"
        self._trade.finish()  # others may have ended while we scored
        self._reason = "finished"
        self._save(Cause.FINISHED)

    def _is_finished(self) -> bool:
        settings = self._settings
        is_over = self._last_step is None and (self._trade.is_over or self._patience.is_over)
        is_trained = self._iterations >= settings.iterations and self._round_end is None
        has_all_rounds = self._round >= settings.rounds or not self._pace.is_regular
        is_cut_off = self._pace.is_out_of_time or self._skips_to_end
        return (is_trained and has_all_rounds) or is_over or is_cut_off

    # -- the last step -----------------------------------------------------------------------------

    def _settle(self) -> None:
        self._enter(Cause.LAST_STEP)
        if self._last_step is not None:
            self._report_missing()
            self._last_step.settle(self._core.now - self._started_s)
            self._begin_if_settled()
            return
        assert self._mean is not None
        self._enter(Cause.BEGUN)
        trade, progress, transfer_s = self._trade, 0, 0.0
        if isinstance(trade, FreshPairs):
            progress, transfer_s = trade.progress[0], trade.slowest_transfer_s
            if self._settings.counts_shared_work:
                suspects = trade.suspicions.suspects if self._settings.is_guarded else None
                self._mean.count_by(trade.record, suspects)
        else:
            self._mean.count_by(EQUAL, None)
        trained_s = self.used_s(self._core.now)
        self._mean.begin(None if self._has_diverged else progress, trained_s, transfer_s)
        self._report_missing()
        self._end_round_of_last_step()

    def _report_missing(self) -> None:
        if self._confirmation is not None:
            self._confirmation.report_missing(self._mean.left_out if self._mean else ())

    def _begin_if_settled(self) -> None:
        last = self._last_step
        if self.phase is Phase.SETTLING and last is not None and last.may_begin():
            self._core.emit(do.CancelTimer(name=optional.last_step_machine.SETTLE_TIMER))
            self._begin_last_step()

    def _begin_if_wait_is_over(self) -> None:
        if self._last_step is not None and self._last_step.is_wait_over():
            self._begin_last_step()

    def _begin_last_step(self) -> None:
        assert self._last_step is not None
        self._enter(Cause.BEGUN)
        self._last_step.begin()
        self._is_due = True
        self._go_on_concluding()

    def _end_round_of_last_step(self) -> None:
        last = self._settings.last_step
        assert last is not None
        may_wait = self._last_step is not None and self._last_step.may_wait()
        is_paced = may_wait and (last.is_paced or self._settings.is_paced)
        if self._mean is not None:
            self._set_timer(ROUND_TIMER, last.round_s)
            self._go_on_concluding()
        elif is_paced and any(map(self._exchanges.is_sending, last.groups)):
            self._set_timer(ROUND_TIMER, last.round_s)
        else:
            self._is_due = True
            self._go_on_concluding()

    def _go_on_concluding(self) -> None:
        """Advances the last step as far as running jobs allow, and ends it if that is due."""
        if self._mean is not None:
            self._advance_mean(self._mean)
        else:
            self._advance_rounds()

    def _advance_mean(self, mean: LastMean) -> None:
        if self._mixing is None and mean.judging is None and not self._reason:
            self._mix(mean.advance(self._next_round()))
        if self._mixing is None and mean.judging is None and (self._reason or mean.is_over):
            self._conclude()

    def _advance_rounds(self) -> None:
        """Scores the next candidate model, and starts the next round if that is due."""
        last = self._last_step
        assert last is not None
        if not self._reason:
            last.judge_next()
        is_busy = self._mixing is not None or last.judging is not None
        if self._reason or (self._is_due and last.has_ended()):
            if not is_busy:
                self._conclude()
        elif self._is_due and self._mixing is None and last.is_next_due():
            self._is_due = False
            self._set_timer(ROUND_TIMER, last.settings.round_s)
            last.play(self._next_round())
            arrivals = self._exchanges.take("average")
            self._mix(do.Mix(arrivals=arrivals) if arrivals else None)

    def _next_round(self) -> int:
        """Returns the number of the round in progress, from 1.

        The rounds of the vote or averaging that follows training continue the same count.
        """
        last = self._last
        return self._round + 1 + (last.round if last is not None else 0)

    def _judging_done(self, event: ev.JudgingDone) -> None:
        last = self._last
        if last is None or last.judging is None:
            raise self._impossible(event)
        last.judged(event.score)
        self._go_on_concluding()

    def _conclude(self) -> None:
        assert self._last is not None
        self._core.emit(do.CancelTimer(name=ROUND_TIMER))
        self._last.end()
        if self._last.held is not None:
            self._enter(Cause.CHOSEN)
            self._core.emit(do.Adopt(arrival=self._last.held))
        else:
            self._concluded()

    def _adopting_done(self) -> None:
        if self._last_step is not None:
            self._last_step.adopted(self._round + self._last_step.round)
        self._concluded()

    def _concluded(self) -> None:
        assert self._last is not None
        self._last.record()
        if self._reason:
            self._save(Cause.HALTED)
            return
        if self._confirmation is not None:
            in_mean = self._mean.in_mean if self._mean else ()
            self._confirmation.concluded(self._last.participants, in_mean)
            self._report_missing()
        self._score()

    # -- confirming the result ---------------------------------------------------------------------

    def _confirm(self) -> None:
        assert self._last is not None
        self._set_timer(ROUND_TIMER, self._last.settings.round_s)
        self._go_on_confirming()

    def _go_on_confirming(self) -> None:
        assert self._confirmation is not None
        action = self._confirmation.advance(self._next_round())
        if action == "save":
            self._keep()
        elif action == "end":
            self._core.emit(do.CancelTimer(name=ROUND_TIMER))
            self._confirmation.record()
            self._finish()

    @property
    def _is_fetching(self) -> bool:
        return self._confirmation is not None and self._confirmation.arrival is not None

    def _result_adopted(self) -> None:
        assert self._confirmation is not None
        # Readers of the log take the merges of one round as one mean, so this has its own round.
        self._confirmation.adopted(self._next_round() + 1)
        if self._reason:
            self._save(Cause.HALTED)
        else:
            self._score()

    # -- resuming from a checkpoint ----------------------------------------------------------------

    def _state(self) -> bytes:
        return msgspec.msgpack.encode(self._peer_state())

    def _peer_state(self) -> PeerState:
        exchanges, pace = self._exchanges, self._pace
        state = PeerState(
            round=self._round,
            iterations=self._iterations,
            clock=self._core.clock,
            lonely_rounds=self._lonely_rounds,
            weight=self.weight,
            sent=exchanges.sent,
            met=exchanges.met,
            decided=exchanges.decided,
            used_s=pace.used_s if pace.limit.is_set else msgspec.UNSET,
            is_fresh=self._is_fresh or msgspec.UNSET,
        )
        if (ending := self._confirmation) is not None and ending.has_vote:
            vote = Vote(
                length=self._length,
                holders=ending.holders,
                is_fetched=ending.is_fetched,
                missing=ending.missing,
            )
            state = msgspec.structs.replace(state, vote=vote)
        return self._trade.remembered(state)

    @property
    def _length(self) -> tuple[int, float]:
        return self._settings.iterations, self._settings.limit_s

    def _restore(self, state: PeerState) -> None:
        settings = self._settings
        every, done = settings.exchange_every, state.iterations
        is_short = done % every and state.round == done // every + 1
        if is_short and done < settings.iterations and self._pace.is_regular:
            # If a finished run is extended, its short last round is completed first.
            state = msgspec.structs.replace(state, round=state.round - 1)
        fits = 0 <= state.round <= settings.rounds and 0 <= done <= settings.iterations
        begun = min(state.round * every, settings.iterations)
        is_timed = self._pace.limit.is_set  # timed rounds may have any length
        is_behind = (is_timed or settings.pairing is not None) and 0 <= done <= begun
        if not is_behind and not (fits and (is_timed or begun <= done <= begun + every)):
            raise LocalProtocolError(
                message=f"the checkpoint has {done} iterations in {state.round} rounds, which does "
                f"not fit a run of {settings.iterations} iterations in rounds of {every}",
                at="checkpoint",
                hint="resume with the run's original settings",
            )
        self._round, self._iterations = state.round, done
        self._pace.restore(state.used_s or 0.0)
        self._core.clock = self._seen_clock = state.clock
        self._lonely_rounds = state.lonely_rounds
        if settings.weighting is not None:
            settings.weighting.recall(state.weight)
        self._exchanges.recall(state.sent, state.met, state.decided)
        self._trade.recall(state)
        self._is_fresh = bool(state.is_fresh)
        if self._confirmation is not None and state.vote and state.vote.length == self._length:
            self._confirmation.recall(state.vote)
            self._skips_to_end = True

    # -- shutdown and peers ------------------------------------------------------------------------

    def _let_go(self) -> None:
        if self._mixing is not None:
            self._exchanges.discard(self._mixing.came, self._reason)
            self._mixing = None
        if self._gifts.arrival is not None:
            self._exchanges.discard((self._gifts.arrival,), self._reason)
        self._gifts.end()
        self._trade.let_go(now=self.phase is Phase.CLOSED)
        if self._last_step is not None:
            self._last_step.discard("finished")
        if self._mean is not None:
            self._mean.let_go()
        if self._confirmation is not None:
            self._confirmation.let_go(self._reason)

    def _is_away(self) -> bool:
        return bool(self._reason) or self._wants_pause or self._is_finished()

    def _hear(self, link: Link, message: Message) -> bool:
        if isinstance(message, Fetch):
            self._give(link)
            return True
        if isinstance(message, Elapsed):
            self._hear_time(link, message.used_s)
            return True
        if isinstance(message, Readiness):
            return self._trade.hear(link, message, is_away=self._is_away())
        if isinstance(message, Offer) and isinstance(self._trade, FreshPairs):
            is_busy = self.phase is Phase.SCORING and self._pace.limit.is_set
            return self._trade.offered(link.peer, message, is_away=is_busy or self._is_away())
        answers = not (self.phase is Phase.PAUSED or self._is_degraded)
        if isinstance(message, Standing) and isinstance(self._trade, FreshPairs):
            return self._trade.told(link.peer, message)
        if isinstance(message, Branch) and self._mean is not None:
            # A node that is confirming sends no networks for the mean, so none may wait for it.
            is_past = self._skips_to_end or self.phase is Phase.CONFIRMING
            self._mean.hear(link.peer, message, answers=answers and not is_past)
            return True
        if isinstance(message, Confirm) and self._confirmation is not None:
            self._confirmation.hear(link.peer, message, answers=answers)
            if self._last_step is not None and message.state in ("voted", "sure"):
                self._last_step.overtaken()
            return True
        last = self._last_step
        return last is not None and isinstance(message, News) and last.hear(link, message)

    def _called(self, link: Link) -> None:
        self._tell_time([link])

    def _welcomed(self, link: Link) -> None:
        self._tell_time([link])
        self._trade.welcomed(link)
        if self._gifts.owes(link):
            self._give(link)
        if self.phase is Phase.GATHERING:
            is_late = self._settings.fetches_if_late and link.round > 0 and not self._iterations
            self._gifts.is_wanted |= is_late
            self._gifts.welcomed()
        if self._last_step is not None:
            self._last_step.greeted(link)
        if self._mean is not None:
            self._mean.welcomed(link.peer)
        if self._confirmation is not None:
            self._confirmation.welcomed(link.peer)

    def _left(self, link: Link) -> None:
        if self._last_step is not None:
            self._last_step.trained((link.peer,))
        self._trade.left(link.peer)

    def _lost(self, peer: str) -> None:
        self._trade.lost(peer)
        if self._mean is not None:
            self._mean.lost(peer)

    def _spoiled(self, link: Link, reason: str) -> None:
        self._trade.failed_gate(link.peer, reason)
        if self._mean is not None and self.phase is Phase.CONCLUDING:
            self._mean.failed_gate(link.peer, reason)

    def _unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse valid weights from a peer, or an empty string to accept
        them.

        A node that has finished training refuses weights whose sender relies on their being merged,
        as in push-sum, pairwise averaging and swaps.
        """
        if arrival.purpose == "gift":
            is_due = self.phase is Phase.GATHERING and not self._reason
            return self._gifts.unwanted(arrival) if is_due else "not_asked"
        if self._confirmation is not None and arrival.purpose == "result":
            is_due = self.phase is Phase.CONFIRMING
            return self._confirmation.unwanted(arrival) if is_due else "not_asked"
        if self._mean is not None and arrival.purpose in OF_THE_MEAN:
            return self._mean.unwanted(arrival)
        if self._settings.pairing is not None and arrival.purpose == "mix":
            return self._trade.unwanted(arrival)
        if arrival.purpose not in KEPT:
            return ""
        if self.phase is Phase.SWAPPING:  # a swap in progress is completed first
            return self._trade.unwanted(arrival)
        is_done = bool(self._reason) or self._iterations >= self._settings.iterations
        is_done |= self._pace.is_out_of_time
        return "finished" if is_done else self._trade.unwanted(arrival)

    def _accepted(self, out: Outgoing) -> None:
        self._trade.accepted(out)
        if self._mean is not None and out.purpose in OF_THE_MEAN:
            self._mean.answered(out, "")

    def _returned(self, out: Outgoing, reason: str) -> None:
        self._trade.refused(out, reason)
        if self._mean is not None and out.purpose in OF_THE_MEAN:
            self._mean.answered(out, reason or "refused")

    def _take(self, arrival: Arrival, link: Link) -> None:
        del link
        if arrival.purpose == "gift":
            self._enter(Cause.GIVEN)
            self._gifts.take(arrival)
            return
        if self._confirmation is not None and arrival.purpose == "result":
            self._enter(Cause.CHOSEN)
            self._confirmation.take(arrival)
            return
        if self._mean is not None and arrival.purpose in OF_THE_MEAN:
            self._mean.keep(arrival, self._next_round())
            return
        if arrival.purpose not in ("judge", "adopt"):
            self._trade.keep(arrival)
            return
        assert self._last_step is not None, "a pair without a last step is refused"
        self._last_step.keep(arrival)
        if self.phase is Phase.CONCLUDING:
            self._go_on_concluding()

    def _held_bytes(self) -> int:
        last = self._last
        judged = last.held_bytes() if last is not None else 0
        judged += self._confirmation.held_bytes() if self._confirmation is not None else 0
        return judged + self._gifts.held_bytes() + self._trade.held_bytes()

    def validate(self) -> None:
        super().validate()
        settings = self._settings
        assert 0 <= self._iterations <= settings.iterations, "too many iterations"
        assert self._round <= settings.rounds or settings.pairing is not None, "too many rounds"
        mixes = self.phase in (Phase.MIXING, Phase.CONCLUDING)
        assert self._mixing is None or mixes, "arrivals are held without mixing"
        assert self.phase is not Phase.PAUSED or self._wants_pause, "paused without a request"
        self._trade.validate()
        last = self._last_step
        if last is not None:
            last.validate()
            assert not last.judging or self.phase is Phase.CONCLUDING, "judging in wrong phase"
