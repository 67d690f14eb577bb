"""The exchange of `exchange.draw=pairs`: two neighbors meet after a round, and average.

Both know their partner from the seed. Each sends an `Offer` when its round ends, and sends its
networks once it has the other's offer too. Both wait for the transfer, so they merge fresh
networks. A node waits only for a partner that is not ahead of it, so waits form no cycle.

- A partner that is ahead says so. A node that is out of step then skips to that round.
- A transfer on a slow link is not awaited. It is merged after a later round, as its difference from
  what the node has sent, which keeps the steps made meanwhile.
- Networks count by their progress (`_progress.py`), so old ones catch up and set no partner back.
  Training that no partner merges adds none, and one neighbor's claim is not enough (`_claims.py`).
"""

import math
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import asdict, replace

from p2pgan.protocol._suspicions import GATE_REASONS, Suspicions
from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip._claims import Claims
from p2pgan.protocol.gossip._pace import SLACK, Pace
from p2pgan.protocol.gossip._progress import ROUND, Lag, discount
from p2pgan.protocol.gossip._shares import Record
from p2pgan.protocol.gossip.strategies import SLOW_ROUNDS, Strategy
from p2pgan.protocol.instructions import CancelTimer, Forget, GuardedMix, Mix, Send, SetTimer
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_SECONDS, Offer, OfferState, Speed, Standing
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel
from p2pgan.record.schema import OutOfLineReason, Problem

_TIMER: Final = "meeting"

_WAIT_MIN_S: Final = 0.25
"""The shortest timeout. Below it, the delays of a busy machine would pass for a slow link."""

REPEAT_S: Final = 1.0
"""The interval at which a waiting node repeats its offer, which the partner answers at once."""

_SILENCE_S: Final = 5.0
"""The longest wait for a partner that does not answer."""

_PATIENCE_S, _PATIENCE_ROUNDS = 60.0, 100
"""Without a time limit, a node waits the longer of these for a partner that is still training."""

_TRANSFER_SHARE: Final = 0.5
"""A link is slow if a transfer takes more than this share of a round."""

_LATE_MAX: Final = 2
"""The most late merges that may be open. Each corrects the same distance, so more overshoot."""

_LATE_ROUNDS, _LATE_ROUNDS_MAX = 12, 96
"""The rounds for which a late transfer is expected even if nothing of it arrives: at first, and
after several have been given up, since a single chunk may take that long."""

_WHOLE_SHARE: Final = 0.5
"""The share of a timed round's iterations that counts as a whole round. Any lag compounds along an
overlay, so that slightly slower machines would otherwise vanish from the result."""

_LEAD_MAX: Final = 4
"""The rounds by which a neighbor may lead before a node leaves its other partners to follow it."""

_SKIPS_MAX: Final = 4
"""How often a node skips ahead before it trains again."""

_BACKOFF_MAX: Final = 32

_ALONE_MEETINGS: Final = 3
"""After so many meetings without a merge, a node trains alone, and makes no progress. It makes
half as much if its only partner is the whole rest of the run, and before revision 8."""

_ROUNDS_TO_MEET: Final = 8
"""In a run of fewer rounds, a healthy node may have had no partner."""

_TIMES_MAX: Final = 10.0
"""The most times that a partner's images count more than the node's own, against false claims."""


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
class _Partner:
    """What a node knows of its meetings with one neighbor, for one group of networks."""

    offer: Offer | None = None
    """The latest that it has sent."""
    heard_s: float = -math.inf
    transfers_s: tuple[float, ...] = ()
    """The times of the last two transfers from it. One slow transfer may be an accident."""
    slow_until: int = 0
    """The first round in which the link gets whole networks again, instead of changes."""
    owed_until: int = 0
    """Until this round it has the next turn on a slow link, because it has found the node busy."""
    late_rounds: int = _LATE_ROUNDS
    backoff: int = 0
    unawaited: int = 0
    """The meetings at which it is not awaited, because it has missed the last ones."""


_Key = tuple[str, int]
"""A neighbor, and the index of a group of networks."""


class FreshPairs(Strategy):
    """The exchange strategy in which pairs of neighbors wait for each other, and average.

    Invariant: a node waits for at most one partner for each group of networks, and has at most one
    open transfer with each neighbor and group.
    """

    __slots__ = ("_alone", "_awaited", "_claims", "_gains", "_has_missed", "_is_in_step", "_pace",
                 "_pairing", "_partners", "_repeat_s", "_since_s", "_skips", "_transfers",
                 "_unmerged", "_view", "_work", "lag", "progress", "round",
                 "suspicions")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: PeerSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        pace: Pace,
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        assert settings.pairing is not None
        self._pace, self._view, self._pairing = pace, core.view, settings.pairing(None)
        self.round = 0
        """The round of the node's latest meeting."""
        self.progress = [0] * len(settings.groups)
        """The progress of each group of networks."""
        self.lag = Lag()
        """How the first group, which has the generator, keeps up."""
        self._unmerged = [0] * len(settings.groups)
        """The meetings that were due since each group's last merge."""
        self._work = self._alone = 0
        """The node's own training that counts, and that since its last merge which does not."""
        self._is_in_step = False
        """Whether the node has merged since it started."""
        self._claims = Claims(core, neighborhood, pace) if settings.counts_shared_work else None
        self._gains: dict[str, tuple[int, int]] = {}
        """The group and the lead in progress of each arrival that is being merged."""
        self.suspicions = Suspicions(leaves_out=True)
        self._partners: defaultdict[_Key, _Partner] = defaultdict(_Partner)
        self._transfers: dict[_Key, _Transfer] = {}
        self._awaited: dict[_Key, float] = {}
        """The partners whose offer or networks the node waits for, with the end of each wait."""
        self._since_s = self._repeat_s = 0.0
        self._skips = 0
        self._has_missed = True
        """Whether the node's last partner did not come, so that the node may be out of step."""

    @property
    def is_waiting(self) -> bool:
        return bool(self._awaited)

    @property
    def slowest_transfer_s(self) -> float:
        """The usual time of a transfer on the node's slowest link; 0 if none is known."""
        return max([0.0, *(min(one.transfers_s, default=0.0) for one in self._partners.values())])

    @property
    def rounds_over(self) -> int:
        return self.round - 1

    def begin(self, rounds: int) -> None:
        self.round, links = rounds, self.neighborhood.links.values()
        if self._claims is not None:
            self._claims.is_late |= any(link.round or not link.is_ready for link in links)

    def welcomed(self, link: Link) -> None:
        if self._claims is not None and link.round and not self.lag.trained:
            self._claims.is_late = True

    def stood_still(self) -> None:
        if self._claims is not None:
            self._claims.stood_still()

    def trained(self, iterations: int) -> None:
        """Adds a round of this length to the progress of the node's networks."""
        whole = self._pace.agreed.length * (_WHOLE_SHARE if self._pace.limit.is_set else 1)
        gain = min(ROUND, int(ROUND * iterations / whole))
        before, settings = self.progress[0], self.settings
        counts_half = self._claims is None or (settings.is_couple and self.round < settings.rounds)
        for group, unmerged in enumerate(self._unmerged):
            self.progress[group] += gain if unmerged < _ALONE_MEETINGS else gain // 2 * counts_half
        counted = self.progress[0] - before
        self.lag.trained += counted
        self._work += counted
        if not counted:
            self._alone += gain
            self.lag.unshared += gain
        if self._claims is not None:
            self._claims.trained()

    @property
    def record(self) -> Record:
        """What decides the node's weight in the last mean."""
        pace, is_met = self._pace, self._is_in_step and self._unmerged[0] < _ALONE_MEETINGS
        unmerged_s = pace.used_s - self.lag.merged_s if pace.limit.is_set else 0.0
        is_recent = unmerged_s <= (_ALONE_MEETINGS + 1) * max(pace.round_s, _WAIT_MIN_S)
        return Record(max(0, self.progress[0] - self._alone), self._work, is_met and is_recent)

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
        self._drop_lost_transfers()
        self._seek_partners()

    def _seek_partners(self) -> None:
        if self.core.view is not self._view:
            assert self.settings.pairing is not None
            self._view = self.core.view
            self._pairing = self.settings.pairing(self._view.neighbors if self._view else None)
        self._since_s = self.core.now
        busy = {group for (_, group), one in self._transfers.items() if not one.is_late}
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

    def _seek(self, key: _Key) -> None:
        # No meeting is due with a very slow node, or the neighbor that met it last would prevail.
        if key not in self._partners or not self._is_too_slow(self._partners[key]):
            self._unmerged[key[1]] += 1
        if key[0] not in self.neighborhood.ready():
            self._has_missed = True
            return
        partner = self._partners[key]
        offer = partner.offer
        is_there = offer is not None and _waits(offer) and offer.round == self.round
        if key in self._transfers or not (is_there or self._is_worth_waiting_for(partner)):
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
        return rounds * max(pace.round_s, 2 * _WAIT_MIN_S)

    def _offer(self, key: _Key) -> None:
        self._say(key, "ready" if self._can_send(key) else "busy", self.round)

    def _can_send(self, key: _Key) -> bool:
        """Returns whether a transfer may begin, given that it may turn out to be late."""
        late = sum(group == key[1] for _, group in self._transfers)
        partner = self._partners[key]
        if not partner.transfers_s:
            return late < _LATE_MAX
        if not self._is_slow(partner):
            return late <= _LATE_MAX
        if self._outlasts_run(partner):
            return False
        owed = [
            other
            for other, one in self._partners.items()
            if other[1] == key[1] and one.owed_until > self.round and not self._outlasts_run(one)
        ]
        return not late and (key in owed or not owed)

    def _outlasts_run(self, partner: _Partner) -> bool:
        """Returns whether another transfer with a partner would only delay the last step."""
        return min(partner.transfers_s, default=0.0) > self._pace.left_s

    def _pass(self, key: _Key) -> None:
        """Tells a neighbor that the node meets no one before the end of its next round."""
        self._close_offer(key)
        self._say(key, "training", self.round + 1)

    def _close_offer(self, key: _Key) -> None:
        partner = self._partners[key]
        if partner.offer is not None and partner.offer.round <= self.round:
            partner.offer = replace(partner.offer, state="training")

    def _say(self, key: _Key, state: OfferState, round: int) -> None:
        (peer, group), pace = key, self._pace
        if peer in self.neighborhood.ready():
            offer = Offer(
                clock=self.core.tick(),
                state=state,
                round=round,
                group=group,
                is_slow=self.round < self._partners[key].slow_until,
                iteration_s=pace.iteration_s,
                length=pace.proposal.length,
                fastest=pace.fastest,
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
        if self._claims is None:
            if offer.used_s:
                self._pace.limit.hear(offer.used_s, self.core.now)
        elif self._claims.hear_time(peer, offer.used_s) or offer.round > self.round + _LEAD_MAX:
            self._claims.ask_others(peer, self.progress)
        is_sought = key in self._awaited and key not in self._transfers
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

    def told(self, peer: str, standing: Standing) -> bool:
        """Handles a neighbor's word on how far it is. Returns `False` if it is invalid."""
        if self._claims is None or len(standing.progress) != len(self.progress):
            return False
        self._claims.hear_time(peer, standing.used_s)
        for group, progress in enumerate(standing.progress):
            self._claims.note_progress(peer, group, progress)
        if standing.asks:
            self._claims.tell(peer, self.progress)
        return True

    def _missed(self, key: _Key, lead: int) -> None:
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
        for key in sorted(self._awaited.keys() - self._transfers.keys()):
            del self._awaited[key]
            self._pass(key)

    def _send_away(self, key: _Key) -> None:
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
            if key in self._transfers:
                if now >= until_s:
                    del self._awaited[key]
            elif now < min(until_s, max(partner.heard_s, self._since_s) + _SILENCE_S):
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

    def _meet(self, key: _Key) -> None:
        """Sends the networks to a partner that has come, unless one of the two is busy."""
        (peer, group), partner, settings = key, self._partners[key], self.settings
        offer, nets = partner.offer, settings.groups[group]
        self._close_offer(key)
        self._has_missed, partner.backoff, partner.unawaited = False, 0, 0
        del self._awaited[key]
        is_free, can_send = offer is None or offer.state != "busy", self._can_send(key)
        is_owed = is_free and not can_send
        partner.owed_until = self.round + 2 * len(self._partners) if is_owed else 0
        if not (is_free and can_send) or peer not in self.neighborhood.ready():
            return
        is_sparse = settings.encoded_max > 0 and settings.slow_transfer_s is None
        is_asked = offer is not None and offer.is_slow and settings.slow_transfer_s != math.inf
        parcel = Parcel(
            weight=self._images,
            number=self.progress[group],
            data=settings.encode(peer, nets) if is_sparse or is_asked else b"",
            is_kept=True,
        )
        self._transfers[key] = _Transfer(
            exchange=self.exchanges.send(peer, nets, round=self.round, parcel=parcel),
            round=self.round,
            sent_s=self.core.now,
            progress=parcel.number,
        )
        if not self._is_slow(partner):
            self._awaited[key] = self.core.now + 2 * self._slow_s
            self._set_timer()

    @property
    def _images(self) -> float:
        """The node's weight by `exchange.weighting`."""
        return self.settings.weighting.own if self.settings.weighting else 1.0

    @property
    def _slow_s(self) -> float:
        return max(_TRANSFER_SHARE * self._pace.round_s, _WAIT_MIN_S)

    def _is_slow(self, partner: _Partner) -> bool:
        return min(partner.transfers_s, default=0.0) > self._slow_s

    def _key(self, vector: Arrival | Outgoing) -> _Key:
        return vector.peer, self.settings.groups.index(vector.nets)

    def unwanted(self, arrival: Arrival) -> str:
        key = self._key(arrival)
        if (transfer := self._transfers.get(key)) is not None:
            return "" if transfer.round == arrival.round and transfer.arrival is None else "late"
        return "" if key in self._awaited and arrival.round == self.round else "late"

    def keep(self, arrival: Arrival) -> None:
        key = self._key(arrival)
        if key not in self._transfers:  # the partner's offer was lost
            self._meet(key)
        if (transfer := self._transfers.get(key)) is None:
            self.exchanges.discard((arrival,), "unanswered")
            return
        transfer.arrival, partner = arrival, self._partners[key]
        partner.transfers_s = (*partner.transfers_s[-1:], self.core.now - transfer.sent_s)
        rounds = self.round - transfer.round
        partner.late_rounds = min(max(_LATE_ROUNDS, 2 * rounds), _LATE_ROUNDS_MAX)
        if self._is_slow(partner):
            partner.slow_until = self.round + SLOW_ROUNDS
        self._pace.transfer_s = min(t for one in self._partners.values() for t in one.transfers_s)
        self._awaited.pop(key, None)

    def take_late(self) -> Mix | None:
        """Returns the merge of the networks that have arrived while the node was training."""
        arrivals, weights, apart, bases = [], [], [], {}
        for key, transfer in sorted(self._transfers.items()):
            if key not in self._transfers or (arrival := transfer.arrival) is None:
                continue
            del self._transfers[key]
            lead = self._lead(arrival, transfer.progress, group=key[1])
            arrivals.append(arrival)
            weights.append(self._weigh(arrival, lead, group=key[1]))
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

    def _lead(self, arrival: Arrival, own: int, group: int) -> int:
        """Returns by how much an arrival is believed to be ahead of networks of `own` progress."""
        claimed = min(arrival.number, ROUND * arrival.round)
        if self._claims is None:
            return claimed - own
        believed = self._claims.believed_progress(arrival.peer, group, claimed)
        if claimed > max(believed, own) + ROUND:
            self._claims.ask_others(arrival.peer, self.progress)
        return min(claimed, max(believed, own)) - own

    def _weigh(self, arrival: Arrival, lead: int, group: int) -> float:
        """Returns the weight of an arrival that has this `lead` against the node's networks."""
        weighting = self.settings.weighting
        has_images = self._claims is None or (weighting is not None and weighting.travels)
        by_images = min(arrival.weight / self._images, _TIMES_MAX) if has_images else 1.0
        weight = by_images * (discount(lead, 0) / discount(0, lead))
        if arrival.peer in self.suspicions.named:
            weight = 0.0
        gain = round(lead * weight / (1 + weight))
        if self._claims is None:
            self._count_merge(group, gain)
        else:  # the guard or a robust rule may give it less
            self._gains[arrival.exchange] = group, lead
        if gain > ROUND:  # the node has caught up, which its open transfers would do again
            self._discard([key for key in self._transfers if key[1] == group], "superseded")
        return weight

    def _count_merge(self, group: int, gain: int) -> None:
        self.progress[group], self._unmerged[group] = max(0, self.progress[group] + gain), 0
        if group == 0:
            self._alone, self._is_in_step = 0, True
            self.lag.merged(gain, self._pace.limit.used_s(self.core.now))

    def used(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        if self._claims is None:
            return
        for arrival in mix.arrivals:
            group, lead = self._gains.pop(arrival.exchange)
            self._judged(arrival.peer, "distance" if arrival.exchange in out_of_line else None)
            if (share := shares[arrival.exchange]) > 0:
                self._count_merge(group, round(lead * share))
                self._claims.merged()

    def _judged(self, peer: str, reason: OutOfLineReason | None) -> None:
        if self.settings.is_guarded and (news := self.suspicions.note(peer, self.round, reason)):
            self.core.log(news)

    def failed_gate(self, peer: str, reason: str) -> None:
        if reason in GATE_REASONS:
            self._judged(peer, GATE_REASONS[reason])
        self.spoiled(peer)

    def take(self, round: int) -> Mix | None:
        del round
        self.core.emit(CancelTimer(name=_TIMER))
        mix = self.take_late()
        for transfer in self._transfers.values():
            transfer.is_late = True
        return mix

    def _drop_lost_transfers(self) -> None:
        for key, transfer in [*self._transfers.items()]:
            partner = self._partners[key]
            is_overtaken = partner.offer is not None and partner.offer.round > transfer.round
            is_lost = is_overtaken or not self.exchanges.is_moving(key[0], transfer.sent_s)
            if is_lost and self.round > transfer.round + partner.late_rounds:
                if not is_overtaken:
                    partner.late_rounds = min(3 * partner.late_rounds, _LATE_ROUNDS_MAX)
                self._give_up(key)

    def _give_up(self, key: _Key) -> None:
        """Stops waiting for a neighbor. Networks that have arrived are still merged."""
        self._awaited.pop(key, None)
        if key in self._transfers and self._transfers[key].arrival is None:
            self._discard([key], "late")

    def refused(self, out: Outgoing, reason: str) -> None:
        """Gives up a transfer if the partner had stopped waiting, and so sends nothing."""
        transfer = self._transfers.get(self._key(out)) if out.purpose == "mix" else None
        if transfer is not None and transfer.exchange == out.exchange and reason == "late":
            self._give_up(self._key(out))

    def spoiled(self, peer: str) -> None:
        for key in [key for key in self._transfers if key[0] == peer]:
            self._give_up(key)

    def lost(self, peer: str) -> None:
        if self._claims is not None:
            self._claims.forget(peer)
        for group in range(len(self.progress)):
            self._give_up((peer, group))
            self._partners.pop((peer, group), None)

    def left(self, peer: str) -> None:
        self.lost(peer)

    # -- checkpoints -------------------------------------------------------------------------------

    def remembered(self, state: PeerState) -> PeerState:
        state = replace(state, progress=self.progress[0])
        if self._claims is None:
            return state
        state = replace(state, strikes=self.suspicions.strikes, named=self.suspicions.named)
        return replace(state, work=self._work, unmerged=(self._unmerged[0], self._alone))

    def recall(self, state: PeerState) -> None:
        self.round, self.progress = state.round, [state.progress or 0] * len(self.progress)
        self._work = state.work or 0
        unmerged, self._alone = state.unmerged or (0, 0)
        self._unmerged = [unmerged] * len(self.progress)
        self.suspicions.recall(state.strikes or {}, state.named or ())
        if self._claims is not None:
            self._claims.is_late = True
        # The lag is not saved, so the node counts as in step at its checkpoint.
        self.lag.trained = state.progress or 0
        self.lag.merged(0, self._pace.used_s)
        if not self._pace.limit.is_set:  # it may have stopped within a round
            self.trained(max(0, state.iterations - state.round * self.settings.exchange_every))

    # -- the end -----------------------------------------------------------------------------------

    def finish(self) -> None:
        for key, partner in self._partners.items():
            if partner.offer is not None and _waits(partner.offer):
                self._send_away(key)
        self.let_go(now=False)

    def problems(self, rounds: int, lead: int | None) -> list[Problem]:
        """Judges a node that has finished. `lead` is the progress that the last mean has shown."""
        own, limit, us = self.progress[0], self._pace.limit, [self.core.us.node]
        if limit.is_set and self.lag.is_lasting(own, own if lead is None else lead, limit.limit_s):
            return [Problem(code="fell_behind", nodes=us)]
        is_due = limit.is_set or rounds >= _ROUNDS_TO_MEET
        has_received = self.lag.has_merged or self.suspicions.named
        is_alone = self.neighborhood.links and not has_received
        return [Problem(code="unsent", nodes=us)] if is_due and is_alone else []

    def let_go(self, *, now: bool) -> None:
        del now
        self._discard([*self._transfers], "finished")
        self._awaited.clear()

    def _discard(self, keys: Sequence[_Key], reason: str) -> None:
        for transfer in map(self._transfers.pop, keys):
            self.core.emit(Forget(exchange=transfer.exchange))
            if transfer.arrival is not None:
                self.exchanges.discard((transfer.arrival,), reason)

    def waits_for(self) -> list[str]:
        return [peer for peer, _ in self._awaited]

    def held_bytes(self) -> int:
        return sum(len(one.arrival.data) for one in self._transfers.values() if one.arrival)

    def validate(self) -> None:
        assert len({group for _, group in self._awaited}) == len(self._awaited), "two partners"


def _waits(offer: Offer) -> bool:
    return offer.state in ("ready", "busy")
