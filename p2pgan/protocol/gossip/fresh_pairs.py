"""The exchange of `exchange.draw=pairs`: two neighbors meet after a round, and average.

Both know their partner from the seed. Each sends an `Offer` when its round ends, and sends its
networks once it has the other's offer too. Both wait for the transfer, so they merge fresh
networks. A node waits only for a partner that is not ahead of it, so waits form no cycle.

A partner that is ahead says so, and a node that is out of step then skips to that round. This
module has the meetings and their transfers, and `shared_work.py` has the weights.
"""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import asdict, replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.pace import SLACK, WAIT_MIN_S, Pace
from p2pgan.protocol.gossip.shared_work import ROUND, SharedWork
from p2pgan.protocol.gossip.strategies import SLOW_ROUNDS
from p2pgan.protocol.instructions import CancelTimer, Forget, GuardedMix, Mix, Send, SetTimer
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_SECONDS, Nets, Offer, OfferState, Speed
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel

# The open transfers of a paired node, and what they have shown of its links.
#
# A transfer on a slow link is not awaited. It is merged after a later round, as its difference from
# what the node has sent, which keeps the steps made meanwhile. Slow links take turns.

_TRANSFER_SHARE: Final = 0.5
"""A link is slow if a transfer takes more than this share of a round."""

_LATE_MAX: Final = 2
"""The most late merges that may be open. Each corrects the same distance, so more overshoot."""

_LATE_ROUNDS, _LATE_ROUNDS_MAX = 12, 96
"""The rounds for which a late transfer is expected even if nothing of it arrives: at first, and
after several have been given up, since a single chunk may take that long."""

Key = tuple[str, int]
"""A neighbor, and the index of a bundle of networks."""


@dataclass(slots=True, kw_only=True)
class _Transfer:
    """An exchange in which this node has sent its networks, and has not merged the partner's."""

    exchange: str
    round: int
    sent_s: float
    progress: int
    is_late: bool = False
    """Whether the node has trained since it sent."""
    arrival: Arrival | None = None


@dataclass(slots=True)
class _Link:
    """What a node knows of its transfers with one neighbor, for one bundle of networks."""

    transfers_s: tuple[float, ...] = ()
    """The times of the last two transfers from it. One slow transfer may be an accident."""
    slow_until: int = 0
    """The first round in which the link gets whole networks again, instead of changes."""
    owed_until: int = 0
    """Until this round it has the next turn on a slow link, because it has found the node busy."""
    late_rounds: int = _LATE_ROUNDS


class Transfers:
    """Has at most one open transfer with each neighbor and group. `round` is the node's own."""

    def __init__(self, core: Core, exchanges: Exchanges, pace: Pace) -> None:
        self._core, self._exchanges, self._pace = core, exchanges, pace
        self.open: dict[Key, _Transfer] = {}
        self._links: defaultdict[Key, _Link] = defaultdict(_Link)

    @property
    def slowest_s(self) -> float:
        """The usual time of a transfer on the node's slowest link; 0 if none is known."""
        return max([0.0, *(min(one.transfers_s, default=0.0) for one in self._links.values())])

    @property
    def slow_s(self) -> float:
        return max(_TRANSFER_SHARE * self._pace.round_s, WAIT_MIN_S)

    def is_slow(self, key: Key) -> bool:
        return min(self._links[key].transfers_s, default=0.0) > self.slow_s

    def wants_changes(self, key: Key, round: int) -> bool:
        """Returns whether a link has lately been too slow for whole networks."""
        return round < self._links[key].slow_until

    def can_send(self, key: Key, round: int) -> bool:
        """Returns whether a transfer may begin, given that it may turn out to be late."""
        late = sum(group == key[1] for _, group in self.open)
        link = self._links[key]
        if not link.transfers_s:
            return late < _LATE_MAX
        if not self.is_slow(key):
            return late <= _LATE_MAX
        if self._outlasts_run(link):
            return False
        owed = [
            other
            for other, one in self._links.items()
            if other[1] == key[1] and one.owed_until > round and not self._outlasts_run(one)
        ]
        return not late and (key in owed or not owed)

    def _outlasts_run(self, link: _Link) -> bool:
        """Returns whether another transfer with a partner would only delay the last step."""
        return min(link.transfers_s, default=0.0) > self._pace.left_s

    def owe_turn(self, key: Key, until_round: int) -> None:
        self._links[key].owed_until = until_round

    def send(self, key: Key, nets: Nets, round: int, parcel: Parcel) -> None:
        exchange = self._exchanges.send(key[0], nets, round=round, parcel=parcel)
        self.open[key] = _Transfer(
            exchange=exchange, round=round, sent_s=self._core.now, progress=parcel.number
        )

    def arrived(self, key: Key, arrival: Arrival, round: int) -> None:
        """Keeps the partner's networks for the next merge, and times their link."""
        if (transfer := self.open.get(key)) is None:
            self._exchanges.discard((arrival,), "unanswered")
            return
        transfer.arrival, link = arrival, self._links[key]
        link.transfers_s = (*link.transfers_s[-1:], self._core.now - transfer.sent_s)
        rounds = round - transfer.round
        link.late_rounds = min(max(_LATE_ROUNDS, 2 * rounds), _LATE_ROUNDS_MAX)
        if self.is_slow(key):
            link.slow_until = round + SLOW_ROUNDS
        self._pace.transfer_s = min(t for one in self._links.values() for t in one.transfers_s)

    def expire(self, key: Key, offer: Offer | None, round: int) -> bool:
        """Returns whether to give up a transfer, given the partner's latest `offer`.

        If the link may only be slow, its next transfer gets more time.
        """
        transfer, link = self.open[key], self._links[key]
        is_overtaken = offer is not None and offer.round > transfer.round
        is_lost = is_overtaken or not self._exchanges.is_moving(key[0], transfer.sent_s)
        is_over = is_lost and round > transfer.round + link.late_rounds
        if is_over and not is_overtaken:
            link.late_rounds = min(3 * link.late_rounds, _LATE_ROUNDS_MAX)
        return is_over

    def forget_link(self, key: Key) -> None:
        self._links.pop(key, None)

    def discard(self, keys: Sequence[Key], reason: str) -> None:
        for transfer in map(self.open.pop, keys):
            self._core.emit(Forget(exchange=transfer.exchange))
            if transfer.arrival is not None:
                self._exchanges.discard((transfer.arrival,), reason)


_TIMER: Final = "meeting"

REPEAT_S: Final = 1.0
"""The interval at which a waiting node repeats its offer, which the partner answers at once."""

SILENCE_S: Final = 5.0
"""The longest wait for a partner that does not answer."""

_PATIENCE_S, _PATIENCE_ROUNDS = 60.0, 100
"""Without a time limit, a node waits the longer of these for a partner that is still training."""

_LEAD_MAX: Final = 4
"""The rounds by which a neighbor may lead before a node leaves its other partners to follow it."""

_SKIPS_MAX: Final = 4
"""How often a node skips ahead before it trains again."""

_BACKOFF_MAX: Final = 32


@dataclass(slots=True)
class _Partner:
    """What a node knows of its meetings with one neighbor, for one bundle of networks."""

    offer: Offer | None = None
    """The latest that it has sent."""
    heard_s: float = -math.inf
    backoff: int = 0
    unawaited: int = 0
    """The meetings at which it is not awaited, because it has missed the last ones."""


class FreshPairs(SharedWork):
    """The exchange strategy in which pairs of neighbors wait for each other, and average.

    Invariant: a node waits for at most one partner for each bundle of networks.
    """

    __slots__ = ("_awaited", "_has_missed", "_pairing", "_partners", "_repeat_s", "_since_s",
                 "_skips", "_view", "transfers")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: PeerSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        pace: Pace,
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges, pace)
        assert settings.pairing is not None
        self._view, self._pairing = core.view, settings.pairing(None)
        self._partners: defaultdict[Key, _Partner] = defaultdict(_Partner)
        self.transfers = Transfers(core, exchanges, pace)
        self._awaited: dict[Key, float] = {}
        """The partners whose offer or networks the node waits for, with the end of each wait."""
        self._since_s = self._repeat_s = 0.0
        self._skips = 0
        self._has_missed = True
        """Whether the node's last partner did not come, so that the node may be out of step."""

    @property
    def is_waiting(self) -> bool:
        return bool(self._awaited)

    # -- meetings ----------------------------------------------------------------------------------

    def is_due(self, ready: Sequence[str], *, is_news: bool) -> bool:
        """A meeting is due after every round, and counts as missed if the partner is absent."""
        del ready, is_news
        return True

    def send(self, ready: Sequence[str], round: int) -> None:
        del ready
        self.round, self._skips, self._repeat_s = round, 0, self.core.now + REPEAT_S
        if self._has_missed and self._pace.limit.is_set:  # it joins a neighbor that waits for it
            offers = (partner.offer for partner in self._partners.values())
            rounds = [one.round for one in offers if one and _waits(one) and one.round >= round]
            self.round = min(*rounds, self.settings.rounds) if rounds else round
        for key in [*self.transfers.open]:
            if self.transfers.expire(key, self._partners[key].offer, self.round):
                self._give_up(key)
        self._seek_partners()

    def _seek_partners(self) -> None:
        if self.core.view is not self._view:
            assert self.settings.pairing is not None
            self._view = self.core.view
            self._pairing = self.settings.pairing(self._view.neighbors if self._view else None)
        self._since_s = self.core.now
        busy = {group for (_, group), one in self.transfers.open.items() if not one.is_late}
        for group in range(len(self.progress)):
            peer = self._pairing(self.core.us.node, self.round, group)
            if peer is not None and group not in busy:
                self._seek((peer, group))
        for key, partner in self._partners.items():
            # A neighbor with another view of the overlay may wait for this node in vain.
            offer = partner.offer
            if offer and _waits(offer) and offer.round <= self.round and key not in self._awaited:
                self._pass(key)
        self._set_timer()

    def _seek(self, key: Key) -> None:
        # No meeting is due with a very slow node, or the neighbor that met it last would prevail.
        if key not in self._partners or not self._is_too_slow(self._partners[key]):
            self._unmerged[key[1]] += 1
        if key[0] not in self.neighborhood.ready():
            self._has_missed = True
            return
        partner = self._partners[key]
        offer = partner.offer
        is_there = offer is not None and _waits(offer) and offer.round == self.round
        if key in self.transfers.open or not (is_there or self._is_worth_waiting_for(partner)):
            partner.unawaited = max(0, partner.unawaited - 1)
            self._pass(key)
            return
        self._awaited[key] = self.core.now + self._patience_s()
        self._offer(key)
        if is_there:
            self._meet(key)

    def _is_worth_waiting_for(self, partner: _Partner) -> bool:
        return not (self._is_too_slow(partner) or partner.unawaited)

    def _is_too_slow(self, partner: _Partner) -> bool:
        """A machine whose single iteration outlasts a round comes to a meeting when it can."""
        pace, iteration_s = self._pace, partner.offer.iteration_s if partner.offer else 0.0
        return pace.limit.is_set and iteration_s > SLACK * pace.round_s

    def _patience_s(self) -> float:
        pace = self._pace
        if not pace.limit.is_set:
            return max(_PATIENCE_S, _PATIENCE_ROUNDS * pace.round_s)
        # The partner may have waited a round for a transfer, and a node that has skipped is early.
        rounds = 3.0 if self._skips else 1.5
        return rounds * max(pace.round_s, 2 * WAIT_MIN_S)

    def _offer(self, key: Key) -> None:
        self._say(key, "ready" if self.transfers.can_send(key, self.round) else "busy", self.round)

    def _pass(self, key: Key) -> None:
        """Tells a neighbor that the node meets no one before the end of its next round."""
        self._close_offer(key)
        self._say(key, "training", self.round + 1)

    def _close_offer(self, key: Key) -> None:
        partner = self._partners[key]
        if partner.offer is not None and partner.offer.round <= self.round:
            partner.offer = replace(partner.offer, state="training")

    def _say(self, key: Key, state: OfferState, round: int) -> None:
        (peer, group), pace = key, self._pace
        if peer in self.neighborhood.ready():
            offer = Offer(
                clock=self.core.tick(),
                state=state,
                round=round,
                group=group,
                is_slow=self.transfers.wants_changes(key, self.round),
                iteration_s=pace.iteration_s,
                length=pace.proposal.length,
                fastest=pace.fastest,
                iterations=pace.span.stop,
                used_s=min(pace.limit.used_s(self.core.now), MAX_SECONDS),
            )
            self.core.emit(Send(peer=peer, message=offer))

    def offered(self, peer: str, offer: Offer, *, is_away: bool) -> bool:
        """Handles a neighbor's message. Returns `False` if it is invalid."""
        if offer.group >= len(self.progress):
            return False
        key = peer, offer.group
        partner = self._partners[key]
        partner.offer, partner.heard_s = offer, self.core.now
        self._pace.hear(offer.fastest)
        self._pace.hear(Speed(peer, offer.round, offer.iteration_s, offer.length))
        if self._claims.hear_time(peer, offer.used_s) or offer.round > self.round + _LEAD_MAX:
            self._claims.ask_others(peer, self.progress)
        is_sought = key in self._awaited and key not in self.transfers.open
        if is_sought and _waits(offer) and offer.round == self.round:
            self._meet(key)
        elif is_sought and (offer.state == "away" or offer.round > self.round):
            self._missed(key, 0 if offer.state == "away" else offer.round - self.round)
        elif is_sought and _waits(offer):
            self._offer(key)
        elif is_sought and not self._is_worth_waiting_for(partner):
            self._missed(key, 0)
            self._pass(key)
        elif _waits(offer) and is_away:
            self._send_away(key)
        elif _waits(offer):
            self._pass(key)
        return True

    def _missed(self, key: Key, lead: int) -> None:
        """Stops waiting for a partner that is `lead` rounds ahead, and follows it if need be."""
        del self._awaited[key]
        is_out_of_step = self._has_missed or lead > _LEAD_MAX
        self._has_missed = True
        is_in_run = self.round + lead <= self.settings.rounds
        if lead and is_out_of_step and is_in_run and self._skips < _SKIPS_MAX:
            self._withdraw()
            self._skips += 1
            self.round += lead
            self._seek_partners()

    def _withdraw(self) -> None:
        for key in sorted(self._awaited.keys() - self.transfers.open.keys()):
            del self._awaited[key]
            self._pass(key)

    def _send_away(self, key: Key) -> None:
        self._partners[key].offer = None
        self._say(key, "away", self.round)

    def _set_timer(self) -> None:
        if self._awaited:
            at_s = min(self._repeat_s, *self._awaited.values())
            self.core.emit(SetTimer(name=_TIMER, at_s=max(at_s, self.core.now)))

    def fired(self, name: str) -> None:
        if name != _TIMER:
            return
        now = self.core.now
        self._repeat_s = now + REPEAT_S
        for key, until_s in [*self._awaited.items()]:
            partner = self._partners[key]
            if key in self.transfers.open:
                if now >= until_s:
                    del self._awaited[key]
            elif now < min(until_s, max(partner.heard_s, self._since_s) + SILENCE_S):
                self._offer(key)
            else:
                partner.unawaited = partner.backoff
                partner.backoff = min(2 * partner.backoff + 1, _BACKOFF_MAX)
                self._missed(key, 0)
                self._pass(key)
        self._set_timer()

    def hurry(self) -> None:
        self._withdraw()
        self._awaited.clear()

    # -- transfers ---------------------------------------------------------------------------------

    def _meet(self, key: Key) -> None:
        """Sends the networks to a partner that has come, unless one of the two is busy."""
        (peer, group), partner, settings = key, self._partners[key], self.settings
        offer, nets = partner.offer, settings.bundles[group]
        self._close_offer(key)
        if offer is not None:
            self._pace.met(offer.iterations)
        self._has_missed, partner.backoff, partner.unawaited = False, 0, 0
        del self._awaited[key]
        is_free = offer is None or offer.state != "busy"
        can_send = self.transfers.can_send(key, self.round)
        is_owed = is_free and not can_send
        self.transfers.owe_turn(key, self.round + 2 * len(self._partners) if is_owed else 0)
        if not (is_free and can_send) or peer not in self.neighborhood.ready():
            return
        is_sparse = settings.encoded_max > 0 and settings.slow_transfer_s is None
        is_asked = offer is not None and offer.is_slow and settings.slow_transfer_s != math.inf
        parcel = Parcel(
            weight=self._images,
            number=self.progress[group],
            data=self.payload(peer, nets, as_changes=is_sparse or is_asked),
            is_kept=True,
        )
        self.transfers.send(key, nets, self.round, parcel)
        if not self.transfers.is_slow(key):
            self._awaited[key] = self.core.now + 2 * self.transfers.slow_s
            self._set_timer()

    def _key(self, vector: Arrival | Outgoing) -> Key:
        return vector.peer, self.settings.bundles.index(vector.nets)

    def unwanted(self, arrival: Arrival) -> str:
        key = self._key(arrival)
        if (transfer := self.transfers.open.get(key)) is not None:
            return "" if transfer.round == arrival.round and transfer.arrival is None else "late"
        return "" if key in self._awaited and arrival.round == self.round else "late"

    def keep(self, arrival: Arrival) -> None:
        key = self._key(arrival)
        if key not in self.transfers.open:  # the partner's offer was lost
            self._meet(key)
        self.transfers.arrived(key, arrival, self.round)
        self._awaited.pop(key, None)

    def take_late(self) -> Mix | None:
        """Returns the merge of the networks that have arrived while the node was training."""
        arrivals, weights, apart, bases = [], [], [], {}
        for key, transfer in sorted(self.transfers.open.items()):
            if key not in self.transfers.open or (arrival := transfer.arrival) is None:
                continue
            del self.transfers.open[key]
            lead = self._lead(arrival, transfer.progress, group=key[1])
            weight, gain = self._weigh(arrival, lead, group=key[1])
            if gain > ROUND:  # the node has caught up, which its open transfers would do again
                others = [other for other in self.transfers.open if other[1] == key[1]]
                self.transfers.discard(others, "superseded")
            arrivals.append(arrival)
            weights.append(weight)
            apart.append(abs(lead) / ROUND)
            if transfer.is_late:
                bases[arrival.exchange] = transfer.exchange
            else:
                self.core.emit(Forget(exchange=transfer.exchange))
        if not arrivals:
            return None
        mix = Mix(arrivals=tuple(arrivals), weights=tuple(weights), bases=bases)
        if not self.settings.is_guarded:
            return mix
        return GuardedMix(**asdict(mix), apart=tuple(apart), turn=len(self.neighborhood.ready()))

    def take(self, round: int) -> Mix | None:
        del round
        self.core.emit(CancelTimer(name=_TIMER))
        mix = self.take_late()
        for transfer in self.transfers.open.values():
            transfer.is_late = True
        return mix

    def _give_up(self, key: Key) -> None:
        """Stops waiting for a neighbor. Networks that have arrived are still merged."""
        self._awaited.pop(key, None)
        if key in self.transfers.open and self.transfers.open[key].arrival is None:
            self.transfers.discard([key], "late")

    def refused(self, out: Outgoing, reason: str) -> None:
        """Gives up a transfer if the partner had stopped waiting, and so sends nothing."""
        transfer = self.transfers.open.get(self._key(out)) if out.purpose == "mix" else None
        if transfer is not None and transfer.exchange == out.exchange and reason == "late":
            self._give_up(self._key(out))

    def failed_gate(self, peer: str, reason: str) -> None:
        super().failed_gate(peer, reason)
        for key in [key for key in self.transfers.open if key[0] == peer]:
            self._give_up(key)

    def lost(self, peer: str) -> None:
        super().lost(peer)
        for group in range(len(self.progress)):
            self._give_up((peer, group))
            self._partners.pop((peer, group), None)
            self.transfers.forget_link((peer, group))

    def left(self, peer: str) -> None:
        self.lost(peer)

    # -- the end -----------------------------------------------------------------------------------

    def finish(self) -> None:
        for key, partner in self._partners.items():
            if partner.offer is not None and _waits(partner.offer):
                self._send_away(key)
        self.let_go(now=False)

    def let_go(self, *, now: bool) -> None:
        del now
        self.transfers.discard([*self.transfers.open], "finished")
        self._awaited.clear()

    def waits_for(self) -> list[str]:
        return [peer for peer, _ in self._awaited]

    def held_bytes(self) -> int:
        return sum(len(one.arrival.data) for one in self.transfers.open.values() if one.arrival)

    def validate(self) -> None:
        assert len({group for _, group in self._awaited}) == len(self._awaited), "two partners"


def _waits(offer: Offer) -> bool:
    return offer.state in ("ready", "busy")
