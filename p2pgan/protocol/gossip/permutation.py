"""The exchange of the thesis: after each round, every node sends to one node and hears from one.

All nodes draw the same permutation from the seed, one for each *turn*. A node sends its networks
when its round ends, and waits for those of its sender. A receiver keeps one vector of each sender,
so a node also waits for a receiver that has yet to merge its previous one. Both waits are for a
node that is not ahead, so they form no cycle. Without faults, the result is that of lockstep.

A waiting node asks now and then with `Offer(ready)`. The answer is `training` if more will come in
the turn that it names, and `busy` if not. No node waits for one that is away or does not answer.

A node's turn is its round, until it finds the others ahead after an outage. It then joins their
turn, and makes up its iterations at the end.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.fresh_pairs import REPEAT_S, SILENCE_S
from p2pgan.protocol.gossip.pace import Pace
from p2pgan.protocol.gossip.strategies import Strategy, weighted
from p2pgan.protocol.instructions import CancelTimer, Mix, Send, SetTimer
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets, Offer, OfferState
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Parcel

_TIMER: Final = "turn"

_PATIENCE_S, _PATIENCE_ROUNDS = 600.0, 1000
"""A node waits the longer of these for one that answers, but does not end its round."""

_DELIVERY_S: Final = 60.0
"""For how long a node that is about to end waits for a transfer that shows no progress."""

_LEAP_MAX: Final = 1000
"""The most turns that a node skips at once. It must draw each of them."""

Leg = tuple[str, Nets]
"""A neighbor, and the networks that travel to or from it."""


@dataclass(slots=True)
class _Neighbor:
    turn: int = 0
    """The turn that it was last known to be in. It has merged all earlier ones."""
    heard_s: float = -math.inf
    is_away: bool = False


class Permutation(Strategy):
    """The exchange strategy in which a node sends to its receiver, and waits for its sender."""

    __slots__ = ("_awaited", "_is_news", "_neighbors", "_owed", "_pace", "_round", "_sent",
                 "_since_s", "_skipped", "_turn")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: PeerSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        pace: Pace,
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        self._pace, self._round, self._turn = pace, 0, 1
        self._skipped = 0
        self._neighbors: defaultdict[str, _Neighbor] = defaultdict(_Neighbor)
        self._awaited: list[Leg] = []
        self._owed: list[Leg] = []
        self._sent: dict[Leg, int] = {}
        """The turn of the latest networks to each receiver."""
        self._since_s = math.inf
        """When the node ended its round; infinite unless it is exchanging."""
        self._is_news = True

    def begin(self, rounds: int) -> None:
        self._turn = rounds + 1

    def is_due(self, ready: Sequence[str], *, is_news: bool) -> bool:
        """A node that has nothing to send still waits for its sender."""
        del ready
        self._is_news = is_news
        return True

    def send(self, ready: Sequence[str], round: int) -> None:
        del ready
        assert self.settings.permutation is not None
        self._round, self._since_s = round, self.core.now
        view, us = self.core.view, self.core.us.node
        ends = self.settings.permutation(view.neighbors if view else None, us, self._turn)
        for nets, (sender, receiver) in zip(self.settings.bundles, ends, strict=True):
            came = self.exchanges.inbox.get((sender, nets, "mix"))
            if sender != us and (came is None or came.number < self._turn):
                self._awaited.append((sender, nets))
            if receiver != us and self._is_news:
                self._owed.append((receiver, nets))
        self._go_on()
        if self.is_waiting:
            self.core.emit(SetTimer(name=_TIMER, at_s=self.core.now + REPEAT_S))

    def _go_on(self) -> None:
        """Sends to the receivers that have room, and stops waiting for those that are absent."""
        self._awaited = [leg for leg in self._awaited if self._is_there(leg[0])]
        owed, self._owed = self._owed, []
        for peer, nets in owed:
            is_full = self._neighbors[peer].turn <= self._sent.get((peer, nets), -1)
            if is_full and self._is_there(peer):
                self._owed.append((peer, nets))
            elif self._is_connected(peer):
                self._send(peer, nets)

    def _is_connected(self, peer: str) -> bool:
        return peer in self.neighborhood.links and self.neighborhood.links[peer].is_ready

    def _is_there(self, peer: str) -> bool:
        return self._is_connected(peer) and not self._neighbors[peer].is_away

    def _send(self, peer: str, nets: Nets) -> None:
        settings, self._sent[peer, nets] = self.settings, self._turn
        parcel = Parcel(
            weight=settings.weighting.give(1) if settings.weighting else 0.0,
            number=self._turn,
            data=self.payload(peer, nets, as_changes=settings.slow_transfer_s is None),
        )
        self.exchanges.send(peer, nets, round=self._round, parcel=parcel)

    @property
    def is_waiting(self) -> bool:
        return bool(self.waits_for())

    def waits_for(self) -> list[str]:
        return [peer for peer, _ in (*self._awaited, *self._owed)] + self._undelivered()

    def _undelivered(self) -> list[str]:
        """Returns the receivers that would lose a transfer if the node ended after this round."""
        now, sent = self.core.now, self.exchanges.outstanding.values()
        is_last = self._round >= self.settings.rounds or self._pace.limit.is_over(now)
        if not (is_last and self._since_s < math.inf):
            return []
        return [
            out.peer
            for out in sent
            if self._neighbors[out.peer].turn <= self._sent.get((out.peer, out.nets), -1)
            and now < max(self._since_s, self.exchanges.moved_s(out.peer)) + _DELIVERY_S
        ]

    def hurry(self) -> None:
        self._awaited, self._owed, self._since_s = [], [], math.inf

    def take(self, round: int) -> Mix | None:
        self.core.emit(CancelTimer(name=_TIMER))
        arrivals = self.exchanges.take("mix", until=self._turn)
        self._turn += 1 + self._skipped
        self._skipped, self._since_s = 0, math.inf
        for peer in sorted({arrival.peer for arrival in arrivals}):
            self._say(peer, "training")
        return weighted(self.settings, arrivals, round)

    # -- events ------------------------------------------------------------------------------------

    def keep(self, arrival: Arrival) -> None:
        super().keep(arrival)
        self._heard(arrival.peer, arrival.number)
        if arrival.number >= self._turn and (arrival.peer, arrival.nets) in self._awaited:
            self._awaited.remove((arrival.peer, arrival.nets))
            self._follow(arrival.number)
        self._go_on()

    def offered(self, peer: str, offer: Offer, *, is_away: bool) -> bool:
        self._heard(peer, offer.round, is_away=offer.state == "away")
        is_past = offer.round > self._turn or (offer.round, offer.state) == (self._turn, "busy")
        if is_past and any(sender == peer for sender, _ in self._awaited):
            self._stop_awaiting(peer)
            self._follow(offer.round)
        self._go_on()
        if offer.state == "ready":
            has_sent = self._since_s < math.inf and all(one != peer for one, _ in self._owed)
            self._say(peer, "away" if is_away else "busy" if has_sent else "training")
        return True

    def _heard(self, peer: str, turn: int, *, is_away: bool = False) -> None:
        turn = max(turn, self._neighbors[peer].turn)
        self._neighbors[peer] = _Neighbor(turn, self.core.now, is_away)

    def _follow(self, turn: int) -> None:
        """Makes `turn` the next one, if a sender that has passed this node by is that far."""
        last = min(turn, self._turn + _LEAP_MAX, self.settings.rounds)
        self._skipped = max(self._skipped, last - self._turn - 1)

    def _stop_awaiting(self, peer: str) -> None:
        self._awaited = [leg for leg in self._awaited if leg[0] != peer]

    def _say(self, peer: str, state: OfferState) -> None:
        if self._is_connected(peer):
            offer = Offer(clock=self.core.tick(), state=state, round=self._turn)
            self.core.emit(Send(peer=peer, message=offer))

    def fired(self, name: str) -> None:
        if name != _TIMER:
            return
        now, pace = self.core.now, self._pace
        patience_s = max(_PATIENCE_S, _PATIENCE_ROUNDS * pace.round_s)
        is_over = now >= self._since_s + patience_s or pace.limit.is_over(now)
        for peer in dict.fromkeys(self.waits_for()):
            neighbor = self._neighbors[peer]
            is_quiet = now >= max(neighbor.heard_s, self._since_s) + SILENCE_S
            neighbor.is_away |= is_over or (is_quiet and not self.exchanges.is_moving(peer))
            self._say(peer, "ready")
        self._go_on()
        if self.is_waiting:
            self.core.emit(SetTimer(name=_TIMER, at_s=now + REPEAT_S))

    def failed_gate(self, peer: str, reason: str) -> None:
        del reason
        self._stop_awaiting(peer)

    def lost(self, peer: str) -> None:
        self._neighbors.pop(peer, None)
        for nets in self.settings.bundles:
            self._sent.pop((peer, nets), None)
        self._go_on()

    def left(self, peer: str) -> None:
        self.lost(peer)
