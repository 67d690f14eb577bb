"""The machine of one node in a gossip run.

A peer waits for its neighbors, then repeats rounds: train, send its networks to the drawn peers,
mix what has arrived. In pairs, permutations and swaps it waits for a partner. A pause, scores or a
checkpoint may interrupt a round, which then continues. A newcomer first fetches a neighbor's
networks.

`phases.TRANSITIONS` is its transition table. The peer has two main parts: its exchange, which is a
`Strategy`, and its `Ending`, which names each step from the end of its training to the result.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final

import msgspec

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import PeerState, decoded
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.ending import Stand, Step, ending_of
from p2pgan.protocol.gossip.fresh_pairs import FreshPairs
from p2pgan.protocol.gossip.gifts import FETCH_TIMER, Gifts
from p2pgan.protocol.gossip.pace import Pace, TimeNews
from p2pgan.protocol.gossip.permutation import Permutation
from p2pgan.protocol.gossip.strategies import AdPsgd, Held, ImagePush, Push, PushSum, Strategy
from p2pgan.protocol.gossip.swaps import Swaps
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.machine import GATHER_TIMER, Machine
from p2pgan.protocol.messages import Elapsed, Fetch, Message, Offer, Readiness, Standing
from p2pgan.protocol.phases import TRANSITIONS, Cause, Phase
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.statistics import ScoreStatistics
from p2pgan.protocol.stopping import Patience
from p2pgan.protocol.suspicions import PushWatch
from p2pgan.protocol.vectors.exchanges import KEPT, Outgoing
from p2pgan.record import schema

_OVERTIME_TIMER: Final = "overtime"

_ENDING: Final = (Phase.SETTLING, Phase.CONCLUDING, Phase.CONFIRMING)
"""The phases in which the ending names the next step."""

STRATEGIES: Final[Mapping[str, Callable[..., Strategy]]] = {
    "push": Push,
    "mass": PushSum,
    "pair": AdPsgd,
    "swap": lambda *parts, **named: Swaps(*parts, **named),
    "images": ImagePush,
}
"""The strategy for each value of `PeerSettings.exchange`."""


class PeerMachine(Machine):
    """The state machine of a gossip node, which trains and exchanges weights with its neighbors.

    Invariants, in addition to those of `Machine`, `Ending` and `Strategy`: received weights are
    merged only in the phases `MIXING` and `CONCLUDING`; other nodes' models are scored only in
    `CONCLUDING`, the phase after training.
    """

    TRANSITIONS = TRANSITIONS

    __slots__ = ("_asked", "_ending", "_gifts", "_has_exchanged", "_has_trained", "_is_cut",
                 "_last_scores", "_mixing", "_pace", "_patience", "_round_end", "_settings",
                 "_time", "_trade", "_trained", "_trained_at_s", "_wants_pause",
                 "_wants_scores", "_watch")  # fmt: skip

    def __init__(self, settings: PeerSettings) -> None:
        super().__init__(replace(settings, inspect=self._inspect), settings)
        self._settings, self._pace = settings, Pace(settings)
        self._time = TimeNews(self._core, settings, self._pace)
        self._trade = self._new_strategy()
        self._watch: PushWatch | None = None
        if settings.push_guard != "off":
            drops = settings.push_guard == "drops"
            self._watch = PushWatch(self._core, self._neighborhood, drops=drops)
        self._round_end: int | None = None
        """The iterations at the end of the current round; `None` until that has begun."""
        is_new = settings.around is not None and settings.around.is_new
        self._gifts = Gifts(self._core, self._neighborhood, self._exchanges, is_wanted=is_new)
        self._has_trained = False
        """Whether there are trained networks to give to a newcomer."""
        self._has_exchanged = False
        """Whether the current round's exchange has begun. Late networks are merged before it."""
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
        self._ending = ending_of(self._trade, self._pace, self.members, self._watch)
        if settings.state:
            self._restore(decoded(settings.state, PeerState))
        self._ending.tell_stage(is_trained=bool(settings.state) and self._is_finished())

    def _new_strategy(self) -> Strategy:
        settings, links = self._settings, (self._neighborhood, self._exchanges)
        if settings.pairing is not None:
            return FreshPairs(self._core, settings, *links, self._pace)
        if settings.permutation is not None:
            return Permutation(self._core, settings, *links, self._pace)
        return STRATEGIES[settings.exchange](self._core, settings, *links)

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
        sends = settings.bundles or settings.last_step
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
        elif name == _OVERTIME_TIMER:
            if self.phase is Phase.TRAINING and self._asked > 1:  # an iteration cannot be cut
                self._cut()
        elif self.phase is not Phase.CLOSED:
            self._ending.fired(name, self.phase)
            self._trade.fired(name)
            self._mix_if_swapped()
            self._conclude()

    def _go_on(self) -> None:
        if self.phase is Phase.GATHERING:
            self._begin_if_settled()
        self._mix_if_swapped()
        if not self._ending.defers_news(self.phase):
            self._conclude()

    def _begin_if_settled(self) -> None:
        self._ending.look_for_result()
        is_waiting = self._gifts.is_wanted and not self._ending.skips_training
        if not is_waiting and self._neighborhood.is_settled():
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
        self._ending.gathered()
        if self._is_finished():
            self._trade.finish()
            self._score()
        else:
            self._train(Cause.GATHERED)
        self._time.tell(self._neighborhood.links.values())

    def _halt(self) -> None:
        if self.phase is Phase.GATHERING:
            self._core.emit(do.CancelTimer(name=GATHER_TIMER))
            self._save(Cause.HALTED)
        elif self.phase is Phase.TRAINING:
            self._core.emit(do.StopTraining())
        elif self.phase is Phase.SWAPPING:
            self._hurry()
        elif self.phase is Phase.PAUSED:
            self._save(Cause.HALTED)
        else:
            self._conclude()

    # -- the time limit ----------------------------------------------------------------------------

    def _lose_time(self, lost_s: float) -> None:
        self._pace.limit.skip(lost_s, self._core.now)
        self._ask_time()

    def _ask_time(self) -> None:
        """Lets a node whose clock has stood still learn whether the others have trained on."""
        self._trade.stood_still()
        self._time.tell(self._neighborhood.links.values())

    def _watch_limit(self) -> None:
        if self._pace.limit.is_set and self.phase is Phase.TRAINING:
            self._set_timer(_OVERTIME_TIMER, self._pace.until_cut_s(self._core.now))

    def _problems(self) -> list[schema.Problem]:
        is_finished = self._reason == "finished"
        return self._ending.problems(self._round, self._iterations) if is_finished else []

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
        is_swapping = self.phase is Phase.SWAPPING
        return self._trade.waits_for() if is_swapping else self._ending.waits_for(self.phase)

    def _scores(self) -> ScoreStatistics | None:
        return self._last_scores

    # -- rounds ------------------------------------------------------------------------------------

    def _work_done(self, event: ev.Event) -> None:
        match self.phase, event:
            case Phase.TRAINING, ev.TrainingDone():
                self._training_done(event)
            case Phase.MIXING, ev.Drawn() if self._mixing is None:
                self._drawn(event)
            case ((Phase.MIXING | Phase.CONCLUDING), ev.MixingDone()):
                self._mixing_done(event)
            case Phase.CONCLUDING, ev.JudgingDone() if self._ending.is_judging:
                self._ending.judged(event.score)
            case Phase.ADOPTING, ev.AdoptingDone() if self._gifts.is_wanted:
                self._gift_adopted()
            case Phase.ADOPTING, ev.AdoptingDone():
                self._result_adopted()
            case Phase.SCORING, ev.ScoringDone():
                self._scoring_done(event)
            case _:
                raise self._impossible(event)
        self._conclude()

    def _train(self, cause: Cause) -> None:
        """Trains the rest of the round, unless scores or a pause are requested."""
        if self._wants_scores:
            self._score()
            return
        if self._wants_pause:
            self._enter(Cause.PAUSED)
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
        self._ending.has_diverged, self._has_exchanged = self._trained.loss_g == math.inf, False
        self._trade.trained(self._trained.iterations)
        if late := self._trade.take_late():
            self._enter(Cause.TRAINED)
            self._mix_in_round(late)
        else:
            self._exchange()

    def _exchange(self) -> None:
        """Sends this node's networks to neighbors after a round, and merges theirs when it can."""
        self._has_exchanged, ready = True, self._neighborhood.ready()
        if self._settings.bundles and not self._reason:
            self._lonely_rounds += not ready
            if self._trade.is_due(ready, is_news=self._trained.is_news):
                own, view = self._settings.own, self._trade.own_view
                if own and (own.draws or own.sends) and view:  # it may block, so it runs as a job
                    self._enter(Cause.TRAINED)
                    scene = view.scene(self._next_round(), ready)
                    self._core.emit(do.Draw(bundles=self._settings.bundles, scene=scene))
                    return
                self._trade.send(ready, self._next_round())
        self._mix_or_wait()

    def _mix_or_wait(self) -> None:
        if self._trade.is_waiting:
            self._enter(Cause.SWAP_DUE)
        else:
            self._mix_arrivals(Cause.TRAINED)

    def _drawn(self, event: ev.Drawn) -> None:
        """Goes on with the receivers and the messages that a user's code has chosen."""
        bundles = self._settings.bundles
        self._trade.own_receivers = dict(zip(bundles, event.receivers, strict=False))
        self._trade.own_payloads = dict(zip(bundles, event.payloads, strict=False))
        ready = self._neighborhood.ready()
        if not self._reason and self._trade.is_due(ready, is_news=self._trained.is_news):
            self._trade.send(ready, self._next_round())
        self._mix_or_wait()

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
        self._mix_in_round(self._trade.take(self._next_round()))
        if self._mixing is None:
            self._finish_round()

    def _give(self, link: Link) -> None:
        """Sends the networks to a newcomer that has asked for them, if they are trained."""
        if self._has_trained and not self._reason:
            nets = self._settings.gift_nets
            self._gifts.give(link, round=self._round, iterations=self._iterations, nets=nets)

    def _gift_adopted(self) -> None:
        """Continues training at the iteration of the neighbor that sent the initial networks."""
        arrival = self._gifts.adopted()
        self._core.emit(do.CancelTimer(name=GATHER_TIMER))
        self._round, self._iterations = self._pace.joined_at(arrival.round, arrival.number)
        if self._reason:
            self._save(Cause.HALTED)
        else:
            self._begin()

    def _result_adopted(self) -> None:
        """Goes on after the last step. A fetched result brings its iterations, as a gift does."""
        result = self._ending.fetched
        if result and result.number > self._iterations and not self._pace.limit.is_set:
            rounds, self._iterations = self._pace.joined_at(self._round, result.number)
            self._round = max(self._round, rounds)
        self._go(self._ending.adopted(self._stand()))

    def _mix_in_round(self, mix: do.Mix | None) -> None:
        """Starts a merge during the training, through any guard and any mixer of the user's."""
        own, view, round_ = self._settings.own, self._trade.own_view, self._next_round()
        if mix and own and own.mixes and view:
            senders = [arrival.peer for arrival in mix.arrivals]
            scene = view.scene(round_, self._neighborhood.ready(), senders)
            mix = msgspec.structs.replace(mix, scene=scene)
        self._mix(self._watch.guarded(mix, round_) if mix and self._watch else mix)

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
            self._ending.mixed(mix, weights, event.out_of_line)
            return
        if self._watch:
            self._watch.judged(mix, event.out_of_line, self._next_round())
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
        elif self._is_finished():
            self._end_training()
        else:
            self._trade.go_on(self._neighborhood.ready(), self._round)
            if self._is_finished() or self._pace.is_scored:
                self._score()
            else:
                self._keep_or_train(Cause.MIXED)

    def _end_training(self) -> None:
        self._trade.finish()
        self._go(Cause.KEEP_DUE if self._ending.SAVES_FIRST else Cause.SCORE_DUE)

    def _ends_early(self) -> bool:
        """Returns whether a last step follows although the iterations are not complete."""
        is_impatient = self._settings.has_last_mean and self._patience.is_over
        return self._pace.is_out_of_time or is_impatient or self._ending.skips_training

    def _score(self) -> None:
        self._wants_scores = False
        self._enter(Cause.SCORE_DUE)
        job = do.FinalScore if self._ends_early() else do.Score
        self._core.emit(job(totals=self.totals(), is_result=bool(self._ending.step_taken)))

    def _keep_or_train(self, cause: Cause) -> None:
        if self._saves.is_due(self._round, self._core.now):
            self._keep()
        else:
            self._train(cause)

    def _has_last_generator(self) -> bool:
        return self.phase is Phase.KEEPING and self._ending.step_taken is not None

    def _kept(self) -> None:
        fingerprint = None if self._saves.problem else self._saves.fingerprint
        if self._ending.begin_vote(fingerprint, self._saves.verdicts):
            self._enter(Cause.LAST_STEP)
            self._conclude()
        elif self._ending.SAVES_FIRST and self._is_finished():
            self._score()
        else:
            self._train(Cause.KEPT)

    def _save_soon(self) -> None:
        if self.phase is Phase.PAUSED:
            self._keep()
        else:
            self._cut()

    def _scoring_done(self, event: ev.ScoringDone) -> None:
        round_ = self._round + self._ending.rounds
        self._last_scores = ScoreStatistics.of(event, round=round_, iterations=self._iterations)
        self._core.log(self._last_scores.as_record(self._ending.step_taken))
        is_final = self._is_finished()
        if self._pace.is_scored and not (is_final or self._trained.iterations or self._wants_pause):
            self._patience.note(event.fid)
        if self._reason:
            self._save(Cause.HALTED)
        elif self._ends_early() and not is_final:
            self._end_training()
        elif self._is_finished():
            self._go(self._ending.scored(self._core.now - self._started_s))
        else:
            self._keep_or_train(Cause.SCORED)

    def _stand(self) -> Stand:
        is_stopping, is_mixing = bool(self._reason), self._mixing is not None
        return Stand(self.phase, self._next_round(), self._iterations, is_stopping, is_mixing)

    def _conclude(self) -> None:
        """Takes the steps of the ending that have become possible."""
        while self.phase in _ENDING and (step := self._ending.next_step(self._stand())):
            self._go(step)

    def _go(self, step: Step) -> None:
        match step:
            case do.Mix():
                self._mix(step)
            case do.Adopt():
                self._enter(Cause.CHOSEN)
                self._core.emit(step)
            case Cause.SCORE_DUE:
                self._score()
            case Cause.KEEP_DUE:
                self._keep()
            case Cause.FINISHED:
                self._finish()
            case Cause.HALTED:
                self._save(step)
            case _:
                self._enter(step)

    def _finish(self) -> None:
        if failure := self._ending.failure:
            self._failure = failure
            self._hint = "check the links, and start all nodes again with `--resume`"
        self._trade.finish()  # others may have ended while we scored
        self._reason = "finished"
        self._save(Cause.FINISHED)

    def _is_finished(self) -> bool:
        is_over = self._ending.MAY_BEGIN_EARLY and (self._trade.is_over or self._patience.is_over)
        is_done = self._round_end is None and self._pace.is_complete(self._round, self._iterations)
        return is_done or is_over or self._pace.is_out_of_time or self._ending.skips_training

    def _next_round(self) -> int:
        """Returns the number of the round in progress, from 1. The last step's rounds count too."""
        return self._round + 1 + self._ending.rounds

    # -- resuming from a checkpoint ----------------------------------------------------------------

    def _state(self) -> bytes:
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
        )
        state = self._watch.remembered(state) if self._watch else state
        return msgspec.msgpack.encode(self._trade.remembered(self._ending.remembered(state)))

    def _restore(self, state: PeerState) -> None:
        self._round = self._pace.resumed_at(state.round, state.iterations)
        self._iterations = state.iterations
        self._pace.restore(state.used_s or 0.0)
        self._core.clock = self._seen_clock = state.clock
        self._lonely_rounds = state.lonely_rounds
        if self._settings.weighting is not None:
            self._settings.weighting.recall(state.weight)
        self._exchanges.recall(state.sent, state.met, state.decided)
        self._trade.recall(msgspec.structs.replace(state, round=self._round))
        self._ending.recall(state)
        if self._watch:
            self._watch.recall(state)

    # -- shutdown and peers ------------------------------------------------------------------------

    def _let_go(self) -> None:
        if self._mixing is not None:
            self._exchanges.discard(self._mixing.came, self._reason)
            self._mixing = None
        if self._gifts.arrival is not None:
            self._exchanges.discard((self._gifts.arrival,), self._reason)
        self._gifts.end()
        self._trade.let_go(now=self.phase is Phase.CLOSED)
        self._ending.let_go(self._reason)

    def _is_away(self) -> bool:
        return bool(self._reason) or self._wants_pause or self._is_finished()

    def _hear(self, link: Link, message: Message) -> bool:
        if isinstance(message, Fetch):
            self._give(link)
            return True
        if isinstance(message, Elapsed):
            if self._time.hear(link, message.used_s):
                self._watch_limit()
                self._time.tell(self._neighborhood.links.values())
            return True
        if isinstance(message, Readiness):
            return self._trade.hear(link, message, is_away=self._is_away())
        if isinstance(message, Offer):
            is_busy = self.phase is Phase.SCORING and self._pace.limit.is_set
            return self._trade.offered(link.peer, message, is_away=is_busy or self._is_away())
        if isinstance(message, Standing) and isinstance(self._trade, FreshPairs):
            return self._trade.told(link.peer, message)
        answers = not (self.phase is Phase.PAUSED or self._is_degraded)
        return self._ending.hear(link, message, self.phase, answers=answers)

    def _called(self, link: Link) -> None:
        self._time.tell([link])

    def _welcomed(self, link: Link) -> None:
        self._time.tell([link])
        self._trade.welcomed(link)
        if self._gifts.owes(link):
            self._give(link)
        if self.phase is Phase.GATHERING:
            is_late = self._settings.fetches_if_late and link.round > 0 and not self._iterations
            self._gifts.is_wanted |= is_late
            self._gifts.welcomed()
        self._ending.welcomed(link)

    def _left(self, link: Link) -> None:
        self._ending.left(link.peer)
        self._trade.left(link.peer)

    def _lost(self, peer: str) -> None:
        self._trade.lost(peer)
        self._ending.lost(peer)

    def _spoiled(self, link: Link, reason: str) -> None:
        self._trade.failed_gate(link.peer, reason)
        if self.phase is Phase.CONCLUDING:
            self._ending.failed_gate(link.peer, reason)
        if self._watch:
            self._watch.failed_gate(link.peer, reason, self._next_round())

    def _inspect(self, arrival: Arrival, round: int) -> str:
        """Lets the gate allow for the training that was done, which grown rounds understate."""
        age = self._pace.usual_rounds(arrival.round, round, self._iterations)
        return self._settings.inspect(msgspec.structs.replace(arrival, round=age), round)

    def _unwanted(self, arrival: Arrival) -> str:
        """After its training, a node refuses networks whose sender relies on their being merged."""
        if arrival.purpose == "gift":
            is_due = self.phase is Phase.GATHERING and not self._reason
            return self._gifts.unwanted(arrival) if is_due else "not_asked"
        if arrival.purpose in self._ending.purposes:
            return self._ending.unwanted(arrival, self.phase)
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
        self._ending.answered(out, "")

    def _returned(self, out: Outgoing, reason: str) -> None:
        self._trade.refused(out, reason)
        self._ending.answered(out, reason or "refused")

    def _take(self, arrival: Arrival, link: Link) -> None:
        del link
        if arrival.purpose == "gift":
            self._enter(Cause.GIVEN)
            self._gifts.take(arrival)
        elif arrival.purpose in self._ending.purposes:
            self._ending.take(arrival, self._next_round())
            if arrival.purpose == "result":  # it is loaded before a second one can arrive
                self._conclude()
        else:
            self._trade.keep(arrival)

    def _held_bytes(self) -> int:
        return self._ending.held_bytes() + self._gifts.held_bytes() + self._trade.held_bytes()

    def validate(self) -> None:
        super().validate()
        settings = self._settings
        assert 0 <= self._iterations <= settings.iterations, "too many iterations"
        assert self._round <= settings.rounds or settings.pairing is not None, "too many rounds"
        mixes = self.phase in (Phase.MIXING, Phase.CONCLUDING)
        assert self._mixing is None or mixes, "arrivals are held without mixing"
        assert self.phase is not Phase.PAUSED or self._wants_pause, "paused without a request"
        self._trade.validate()
        self._ending.validate(self.phase)
