"""The machines of nodes that gossip in pairs: what they do differently from a pushing peer."""

import math
from typing import Final

from msgspec.structs import replace

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip._fresh_pairs import FreshPairs
from p2pgan.protocol.gossip._last_mean import LastMean
from p2pgan.protocol.gossip._progress import lag_warning, unsent_warning
from p2pgan.protocol.gossip.peer import ROUND_TIMER, PeerMachine
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.messages import Branch, Message, Offer
from p2pgan.protocol.phases import Cause, Phase
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Outgoing

_OF_THE_MEAN: Final = ("average", "adopt")
"""The purposes of the networks that travel toward the root of the last mean, and back."""

_ROUNDS_TO_MEET: Final = 8
"""In a run of fewer rounds, a healthy node may have had no partner."""


def peer_kind(settings: PeerSettings) -> type[PeerMachine]:
    """Returns the class of the machine that a peer with these settings needs."""
    if settings.pairing is None:
        return PeerMachine
    return LastMeanPeer if settings.has_last_mean else PairedPeer


class PairedPeer(PeerMachine):
    """A peer that meets a partner after each round, and may skip rounds to keep up."""

    _trade: FreshPairs
    _has_exchanged = False
    """Whether the current round's exchange has begun. Late networks are merged before it."""

    def _new_strategy(self) -> FreshPairs:
        links = self._neighborhood, self._exchanges
        return FreshPairs(self._core, self._settings, *links, self._pace)

    def _begin(self) -> None:
        self._trade.round = self._round
        super()._begin()

    def _round_trained(self) -> None:
        self._has_exchanged = False
        self._trade.trained(self._trained.iterations)
        if late := self._trade.take_late():
            self._enter(Cause.TRAINED)
            self._mix(late)
        else:
            super()._round_trained()

    def _exchange(self) -> None:
        self._has_exchanged = True
        if not self._reason:
            ready = self._neighborhood.ready()
            self._lonely_rounds += not ready
            self._trade.send(ready, self._next_round())

    def _mix_arrivals(self, cause: Cause) -> None:
        self._round = max(self._round, self._trade.round - 1)
        super()._mix_arrivals(cause)

    def _round_mixed(self, mix: do.Mix) -> None:
        if self._has_exchanged:
            super()._round_mixed(mix)
        else:
            super()._round_trained()

    @property
    def _lead(self) -> int:
        """The progress of the furthest networks that the node knows of at its end."""
        return self._trade.progress[0]

    def _warnings(self) -> list[str]:
        lag, limit, us = self._trade.lag, self._pace.limit, [self._core.us.node]
        if self._reason != "finished":
            return []
        if limit.is_set and lag.is_lasting(self._trade.progress[0], self._lead, limit.limit_s):
            return [lag_warning(us)]
        is_due = limit.is_set or self._round >= _ROUNDS_TO_MEET
        is_alone = self._neighborhood.links and not lag.has_merged
        return [unsent_warning(us)] if is_due and is_alone else []

    def _peer_state(self) -> PeerState:
        return replace(super()._peer_state(), progress=self._trade.progress[0])

    def _restore(self, state: PeerState) -> None:
        super()._restore(state)
        settings, self._trade.round = self._settings, self._round
        self._trade.progress = [state.progress or 0] * len(settings.groups)
        lag = self._trade.lag  # it is not saved, so the node counts as in step at its checkpoint
        lag.trained = state.progress or 0
        lag.merged(0, self._pace.used_s)
        if not self._pace.limit.is_set:  # it may have stopped within a round
            self._trade.trained(max(0, self._iterations - self._round * settings.exchange_every))

    def _hear(self, link: Link, message: Message) -> bool:
        if not isinstance(message, Offer):
            return super()._hear(link, message)
        is_busy = self.phase is Phase.SCORING and self._pace.limit.is_set
        return self._trade.offered(link.peer, message, is_away=is_busy or self._is_away())

    def _left(self, link: Link) -> None:
        super()._left(link)
        self._trade.lost(link.peer)

    def _unwanted(self, arrival: Arrival) -> str:
        if arrival.purpose == "mix":
            return self._trade.unwanted(arrival)
        return super()._unwanted(arrival)

    def _returned(self, out: Outgoing, reason: str) -> None:
        super()._returned(out, reason)
        if out.purpose == "mix":
            self._trade.refused(out, reason)


class LastMeanPeer(PairedPeer):
    """A paired peer whose last step is the exact mean of all nodes."""

    _last: LastMean
    _has_diverged = False

    def _new_last_step(self) -> LastMean:
        settings = self._settings.last_step
        assert settings is not None
        return LastMean(self._core, settings, self._neighborhood, self._exchanges)

    def _round_trained(self) -> None:
        self._has_diverged = self._trained.loss_g == math.inf
        super()._round_trained()

    def _end_training(self) -> None:
        self._trade.finish()
        self._keep()  # a failure in the last step must not lose the training

    def _kept(self) -> None:
        if self._is_finished():
            self._score()
        else:
            super()._kept()

    def _ends_early(self) -> bool:
        return super()._ends_early() or self._patience.is_over

    def _scoring_done(self, event: ev.ScoringDone) -> None:
        if self._last.is_over and self._last.failure and not self._reason:
            self._failure = self._last.failure
            self._hint = "check the links, and start all nodes again with `--resume`"
        super()._scoring_done(event)

    # -- the last step -----------------------------------------------------------------------------

    def _settle(self) -> None:
        self._enter(Cause.LAST_STEP)
        self._enter(Cause.BEGUN)
        progress = None if self._has_diverged else self._trade.progress[0]
        self._last.begin(progress, self.used_s(self._core.now), self._trade.slowest_transfer_s)
        self._end_round_of_last_step()

    def _end_round_of_last_step(self) -> None:
        self._set_timer(ROUND_TIMER, self._last.settings.round_s)
        self._go_on_concluding()

    def _go_on(self) -> None:
        super()._go_on()
        if self.phase is Phase.CONCLUDING:
            self._go_on_concluding()

    def _go_on_concluding(self) -> None:
        if self._mixing is None and not self._reason:
            self._mix(self._last.advance(self._next_round()))
        if self._mixing is None and (self._reason or self._last.is_over):
            self._conclude()

    @property
    def _lead(self) -> int:
        return self._last.lead

    def _let_go(self) -> None:
        super()._let_go()
        self._last.held = None

    # -- peers -------------------------------------------------------------------------------------

    def _hear(self, link: Link, message: Message) -> bool:
        if not isinstance(message, Branch):
            return super()._hear(link, message)
        is_held_up = self.phase is Phase.PAUSED or self._is_degraded
        self._last.hear(link.peer, message, answers=not is_held_up)
        return True

    def _welcomed(self, link: Link) -> None:
        super()._welcomed(link)
        self._last.welcomed(link.peer)

    def _lost(self, peer: str) -> None:
        super()._lost(peer)
        self._last.lost(peer)

    def _unwanted(self, arrival: Arrival) -> str:
        if arrival.purpose in _OF_THE_MEAN:
            return self._last.unwanted(arrival)
        return super()._unwanted(arrival)

    def _accepted(self, out: Outgoing) -> None:
        super()._accepted(out)
        if out.purpose in _OF_THE_MEAN:
            self._last.answered(out, "")

    def _returned(self, out: Outgoing, reason: str) -> None:
        super()._returned(out, reason)
        if out.purpose in _OF_THE_MEAN:
            self._last.answered(out, reason or "refused")

    def _take(self, arrival: Arrival, link: Link) -> None:
        if arrival.purpose in _OF_THE_MEAN:
            self._last.keep(arrival, self._next_round())
        else:
            super()._take(arrival, link)
