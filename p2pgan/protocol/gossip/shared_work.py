"""How much a partner's networks count in a merge, and what a paired node has done for the run.

Networks count by their progress, so old ones catch up and set no partner back.
Training that no partner merges adds none, and one neighbor's claim is not enough. A
partner that the guard has named does not count at all.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from statistics import median_high
from typing import Final, NamedTuple

from msgspec.structs import replace

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.pace import TIME_NEWS_S, WAIT_MIN_S, Pace
from p2pgan.protocol.gossip.strategies import Strategy
from p2pgan.protocol.instructions import Mix, Send
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_LISTED, MAX_SECONDS, Shares, Standing
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.suspicions import GATE_REASONS, Suspicions
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record.schema import OutOfLineReason, Problem

# How much networks count: in a merge by their progress, and in the last mean by their work.
#
# Progress is counted in thousandths of a round. Training adds to it, and a mean of networks has the
# mean of their progress. Networks that are `d` rounds behind count `1 / (1 + d)²` times as much, so
# a merge with an equal partner sets no node back by more than a quarter of a round.
#
# In the last mean, a node's weight is at most 1, which is that of a node that has trained with its
# partners throughout. It is the node's own merged work over what the others have, and it is less
# for networks that have missed the others' last rounds or have drifted off alone.

ROUND: Final = 1000

_TAKEN_MIN, _TAKEN_SHARE = 3 * ROUND, 0.2
"""A lag is lasting if replacements have brought so much, and this share of the node's training."""

_OUTAGE_SHARE: Final = 0.75
"""The share of a run that a node may miss in one outage."""


def discount(progress: int, other: int) -> float:
    """Returns the factor on the weight of networks that are merged with those of `other`."""
    return 1 / (1 + max(0, other - progress) / ROUND) ** 2


class Lag:
    """Notices that a node's training is lost, because networks far ahead keep replacing its own."""

    __slots__ = ("_largest", "_taken", "has_merged", "merged_s", "trained", "unshared")

    def __init__(self) -> None:
        self.trained = 0
        """The progress that the node has made itself."""
        self.unshared = 0
        """Its further training, which has added no progress because no partner has merged it."""
        self._taken = self._largest = 0
        """The progress that it has gained by replacements: in all, and in the largest one."""
        self.has_merged = False
        self.merged_s = 0.0
        """For how long the run had trained at the node's last merge."""

    def merged(self, gain: int, used_s: float) -> None:
        self.has_merged, self.merged_s = True, used_s
        if gain > ROUND:  # less than a fifth of the node's own networks is left
            self._taken, self._largest = self._taken + gain, max(self._largest, gain)

    def is_lasting(self, progress: int, lead: int, limit_s: float) -> bool:
        """Judges a node that ends with `progress`, while the furthest networks have `lead`.

        One outage is free unless it took most of the run. It shows as the largest replacement, or
        as what the others have gained since the node's last merge, or as training that was replaced
        before any partner had merged it.
        """
        behind = max(0, lead - progress)
        is_mostly_alone = self.unshared > _OUTAGE_SHARE * (self.unshared + self.trained)
        if is_mostly_alone and self._taken + behind > _TAKEN_MIN:
            return True
        missed = lead * (1 - self.merged_s / limit_s) if behind > _TAKEN_MIN else 0
        if max(self._largest, missed) > max(_TAKEN_MIN, _OUTAGE_SHARE * max(lead, progress)):
            return True
        taken = self._taken + behind - max(self._largest, min(missed, behind))
        return taken > max(_TAKEN_MIN, _TAKEN_SHARE * self.trained)


_GRACE_MIN, _GRACE_SHARE = 3 * ROUND, 0.25
"""The lag that costs no weight, at least and as a share of the node's work. Healthy nodes on poor
links differ by so much."""

_UNIT_SHARE: Final = 0.1
"""A further lag of this share of its work, or of a round if that is more, leaves a quarter."""

_TABLE_BYTES, _ENTRY_BYTES = 4000, 12
"""The room for the shares in a header, and what an entry takes beside the name."""

Composition = Mapping[str, float]
"""Each node's share of some networks. It is empty in a run that is too large to list them."""


class Contribution(NamedTuple):
    """What a node has done for the run, in the units of progress."""

    progress: int
    """The shared training that its networks hold, less what they have trained alone since."""
    work: int
    """Its own training that partners have merged."""
    is_in_step: bool
    """Whether it has met partners until the end, so that no networks can be much newer."""

    def lead(self, claims: Collection[int]) -> int:
        """Returns the progress of the run, given that of the neighbors. No minority can move it."""
        if self.is_in_step and len(claims) < 2:
            return self.progress
        return median_high([self.progress, *claims])

    def weight(self, lead: int) -> float:
        share = min(1.0, self.work / lead) if lead else 1.0
        behind = 0 if self.is_in_step else max(0, lead - self.progress - _grace(self.work))
        return share / (1 + behind / _unit(self.work)) ** 2


def lag_max(weight: float, lead: int) -> float:
    """Returns by how much networks that claim this weight can be behind."""
    return _grace(lead) + _unit(lead) * max(0.0, 1 / math.sqrt(weight) - 1)


def _grace(work: int) -> float:
    return max(_GRACE_MIN, _GRACE_SHARE * work)


def _unit(work: int) -> float:
    return max(ROUND, _UNIT_SHARE * work)


EQUAL: Final = Contribution(progress=0, work=0, is_in_step=True)
"""The record of a pushing node. Those know of no progress, and all count the same."""


def is_listable(nodes: Collection[str]) -> bool:
    size = sum(len(node.encode()) + _ENTRY_BYTES for node in nodes)
    return size <= _TABLE_BYTES and len(nodes) <= MAX_LISTED


def listed(composition: Composition) -> Shares:
    return tuple(sorted(composition.items())) if is_listable(composition) else ()


def composition_of(arrival: Arrival, members: Collection[str]) -> Composition:
    """Returns the shares that a sender has listed, among the `members` and with a sum of 1."""
    if not is_listable(members):
        return {}
    shares = {node: share for node, share in arrival.shares if node in members and share > 0}
    total = sum(shares.values())
    return {node: share / total for node, share in shares.items()} or {arrival.peer: 1.0}


def credible_weight(arrival: Arrival, members: Collection[str], counted: Collection[str]) -> float:
    """Returns the weight of a branch, given that no node weighs more than 1.

    A sender gets nothing for nodes that are `counted` already, or have sent their own networks.
    """
    if not (composition := composition_of(arrival, members)):
        return min(arrival.weight, len(members))
    others = {*counted} - {arrival.peer}
    own = sum(share for node, share in composition.items() if node not in others)
    credible = own * min(arrival.weight, 1 / max(composition.values()))
    return arrival.weight if credible > arrival.weight * (1 - 1e-9) else credible  # rounding


def blend(compositions: Sequence[Composition], shares: Iterable[float]) -> Composition:
    """Returns the composition of a mean, in which networks have these `shares`."""
    parts = [(one, share) for one, share in zip(compositions, shares, strict=True) if share > 0]
    blended: dict[str, float] = {}
    for composition, share in parts:
        for node, part in composition.items():
            blended[node] = blended.get(node, 0.0) + share * part
    return blended if all(composition for composition, _ in parts) else {}


# What a paired node believes when a neighbor claims to be ahead, in progress or in time.
#
# Networks that are ahead replace a node's own, and a time that is further ends its training. A node
# therefore believes no more than the second highest claim of its neighbors, and asks them for
# theirs when one claims more. A single claim has to do only where no second can be expected.

_ASKED_MAX: Final = 4
"""The most neighbors that a node asks for their standing in one round."""

_ROUNDS_CREDITED: Final = 2
"""The most rounds that a neighbor is taken to have trained since its claim. A node that sits out a
round, as one of three does, has no newer claim than that."""

_NEWCOMER_MERGES: Final = 4
"""After so many merges, a node that began late or has resumed counts as being in step."""


class Claims:
    """The latest claims of one node's neighbors."""

    def __init__(self, core: Core, neighborhood: Neighborhood, pace: Pace) -> None:
        self._core, self._neighborhood, self._pace = core, neighborhood, pace
        self._progress: dict[tuple[str, int], tuple[int, int]] = {}
        """The claim of each neighbor for each group, with this node's `_rounds` at that time."""
        self._began_s: dict[str, float] = {}
        """When the run began according to each neighbor, on this node's clock."""
        self._rounds, self._asked_round = 0, -1
        self._merges = 0
        self.is_late = False
        """Whether the node knows by itself that it has not been in the run from the start."""

    def stood_still(self) -> None:
        """Makes the node as unsure of the time as one that has come late."""
        self.is_late, self._merges = True, 0
        self._began_s.clear()

    def trained(self) -> None:
        self._rounds += 1

    def merged(self) -> None:
        self._merges += 1

    @property
    def _is_newcomer(self) -> bool:
        """Whether it has come late to a place where its one other neighbor may be as late."""
        is_new = self.is_late and self._merges < _NEWCOMER_MERGES
        return is_new and len(self._neighborhood.ready()) <= 2

    def note_progress(self, peer: str, group: int, progress: int) -> None:
        self._progress[peer, group] = progress, self._rounds

    def believed_progress(self, peer: str, group: int, progress: int) -> int:
        """Notes a partner's claim, and returns as much of it as another neighbor confirms."""
        self.note_progress(peer, group, progress)
        if self._is_newcomer or {*self._neighborhood.ready()} <= {peer}:
            return progress
        others = (
            claim + ROUND * min(self._rounds - rounds, _ROUNDS_CREDITED)
            for (other, of_group), (claim, rounds) in self._progress.items()
            if other != peer and of_group == group
        )
        return min(progress, max(others, default=0))

    def hear_time(self, peer: str, used_s: float) -> bool:
        """Moves the node's clock as far as it believes. Returns whether the claim goes further."""
        now, limit = self._core.now, self._pace.limit
        if not (used_s and limit.is_set):
            return False
        self._began_s[peer] = now - used_s
        began_s = _smallest(self._began_s.values(), 0 if self._is_newcomer else 1)
        if began_s < math.inf:
            limit.hear(now - began_s, now)
        return used_s > limit.used_s(now) + TIME_NEWS_S

    def ask_others(self, peer: str, progress: list[int]) -> None:
        """Asks for a second opinion on what `peer` has claimed, at most once in a round."""
        others = [other for other in self._neighborhood.ready() if other != peer]
        if others and self._asked_round < self._rounds:
            self._asked_round, first = self._rounds, self._rounds * _ASKED_MAX % len(others)
            for other in (others[first:] + others[:first])[:_ASKED_MAX]:
                self.tell(other, progress, asks=True)

    def tell(self, peer: str, progress: list[int], *, asks: bool = False) -> None:
        if peer in self._neighborhood.ready():
            used_s = min(self._pace.limit.used_s(self._core.now), MAX_SECONDS)
            clock = self._core.tick()
            standing = Standing(clock=clock, progress=tuple(progress), used_s=used_s, asks=asks)
            self._core.emit(Send(peer=peer, message=standing))

    def forget(self, peer: str) -> None:
        self._began_s.pop(peer, None)
        self._progress = {key: one for key, one in self._progress.items() if key[0] != peer}


def _smallest(values: Iterable[float], place: int) -> float:
    """Returns the value at this place in rising order, or infinity if there are too few."""
    return next(iter(sorted(values)[place:]), math.inf)


_WHOLE_SHARE: Final = 0.5
"""The share of a timed round's iterations that counts as a whole round. Any lag compounds along an
overlay, so that slightly slower machines would otherwise vanish from the result."""

_ALONE_MEETINGS: Final = 3
"""After so many meetings without a merge, a node trains alone, and makes no progress. It makes
half as much if its only partner is the whole rest of the run."""

_ROUNDS_TO_MEET: Final = 8
"""In a run of fewer rounds, a healthy node may have had no partner."""

_TIMES_MAX: Final = 10.0
"""The most times that a partner's images count more than the node's own, against false claims."""


class SharedWork(Strategy):
    """The base of `FreshPairs` that keeps account of training and merges, whoever meets whom."""

    __slots__ = ("_alone", "_claims", "_gains", "_is_in_step", "_pace", "_unmerged", "_work", "lag",
                 "progress", "round", "suspicions")  # fmt: skip

    def __init__(
        self,
        core: Core,
        settings: PeerSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
        pace: Pace,
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        self._pace = pace
        self.round = 0
        """The round of the node's latest meeting."""
        self.progress = [0] * len(settings.bundles)
        """The progress of each bundle of networks."""
        self.lag = Lag()
        """How the first group, which has the generator, keeps up."""
        self._unmerged = [0] * len(settings.bundles)
        """The meetings that were due since each group's last merge."""
        self._work = self._alone = 0
        """The node's own training that counts, and that since its last merge which does not."""
        self._is_in_step = False
        """Whether the node has merged since it started."""
        self._claims = Claims(core, neighborhood, pace)
        self._gains: dict[str, tuple[int, int]] = {}
        """The group and the lead in progress of each arrival that is being merged."""
        self.suspicions = Suspicions(leaves_out=True)

    @property
    def rounds_over(self) -> int:
        return self.round - 1

    def begin(self, rounds: int) -> None:
        self.round, links = rounds, self.neighborhood.links.values()
        self._claims.is_late |= any(link.round or not link.is_ready for link in links)

    def welcomed(self, link: Link) -> None:
        if link.round and not self.lag.trained:
            self._claims.is_late = True

    def stood_still(self) -> None:
        self._claims.stood_still()

    def trained(self, iterations: int) -> None:
        """Adds a round of this length to the progress of the node's networks."""
        pace, usual = self._pace, self.settings.exchange_every
        whole = _WHOLE_SHARE * pace.agreed.length if pace.limit.is_set else usual
        gain = min(ROUND, int(ROUND * iterations / whole))
        before, settings = self.progress[0], self.settings
        counts_half = settings.is_couple and self.round < settings.rounds
        for group, unmerged in enumerate(self._unmerged):
            self.progress[group] += gain if unmerged < _ALONE_MEETINGS else gain // 2 * counts_half
        counted = self.progress[0] - before
        self.lag.trained += counted
        self._work += counted
        if not counted:
            self._alone += gain
            self.lag.unshared += gain
        self._claims.trained()

    @property
    def record(self) -> Contribution:
        """What decides the node's weight in the last mean."""
        pace, is_met = self._pace, self._is_in_step and self._unmerged[0] < _ALONE_MEETINGS
        unmerged_s = pace.used_s - self.lag.merged_s if pace.limit.is_set else 0.0
        is_recent = unmerged_s <= (_ALONE_MEETINGS + 1) * max(pace.round_s, WAIT_MIN_S)
        return Contribution(
            max(0, self.progress[0] - self._alone), self._work, is_met and is_recent
        )

    def told(self, peer: str, standing: Standing) -> bool:
        """Handles a neighbor's word on how far it is. Returns `False` if it is invalid."""
        if len(standing.progress) != len(self.progress):
            return False
        self._claims.hear_time(peer, standing.used_s)
        for group, progress in enumerate(standing.progress):
            self._claims.note_progress(peer, group, progress)
        if standing.asks:
            self._claims.tell(peer, self.progress)
        return True

    # -- merges ------------------------------------------------------------------------------------

    @property
    def _images(self) -> float:
        """The node's weight by `exchange.weighting`."""
        return self.settings.weighting.own if self.settings.weighting else 1.0

    def _lead(self, arrival: Arrival, own: int, group: int) -> int:
        """Returns by how much an arrival is believed to be ahead of networks of `own` progress."""
        claimed = min(arrival.number, ROUND * arrival.round)
        believed = self._claims.believed_progress(arrival.peer, group, claimed)
        if claimed > max(believed, own) + ROUND:
            self._claims.ask_others(arrival.peer, self.progress)
        return min(claimed, max(believed, own)) - own

    def _weigh(self, arrival: Arrival, lead: int, group: int) -> tuple[float, int]:
        """Returns the weight of an arrival that has this `lead`, and the progress that it adds."""
        weighting = self.settings.weighting
        has_images = weighting is not None and weighting.travels
        by_images = min(arrival.weight / self._images, _TIMES_MAX) if has_images else 1.0
        weight = by_images * (discount(lead, 0) / discount(0, lead))
        if arrival.peer in self.suspicions.named:
            weight = 0.0
        self._gains[arrival.exchange] = group, lead  # the guard or a robust rule may give it less
        return weight, round(lead * weight / (1 + weight))

    def _count_merge(self, group: int, gain: int) -> None:
        self.progress[group], self._unmerged[group] = max(0, self.progress[group] + gain), 0
        if group == 0:
            self._alone, self._is_in_step = 0, True
            self.lag.merged(gain, self._pace.limit.used_s(self.core.now))

    def used(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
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

    def lost(self, peer: str) -> None:
        self._claims.forget(peer)

    # -- checkpoints -------------------------------------------------------------------------------

    def remembered(self, state: PeerState) -> PeerState:
        state = replace(state, strikes=self.suspicions.strikes, named=self.suspicions.named)
        unmerged = self._unmerged[0], self._alone
        return replace(state, progress=self.progress[0], work=self._work, unmerged=unmerged)

    def recall(self, state: PeerState) -> None:
        self.round, self.progress = state.round, [state.progress or 0] * len(self.progress)
        self._work = state.work or 0
        unmerged, self._alone = state.unmerged or (0, 0)
        self._unmerged = [unmerged] * len(self.progress)
        self.suspicions.recall(state.strikes or {}, state.named or ())
        self._claims.is_late = True
        # The lag is not saved, so the node counts as in step at its checkpoint.
        self.lag.trained = state.progress or 0
        self.lag.merged(0, self._pace.used_s)
        if self._pace.is_regular:  # it may have stopped within a round
            self.trained(max(0, state.iterations - state.round * self.settings.exchange_every))

    # -- the end -----------------------------------------------------------------------------------

    def problems(self, rounds: int, lead: int | None) -> list[Problem]:
        """Judges a node that has finished. `lead` is the progress that the last mean has shown."""
        own, limit, us = self.progress[0], self._pace.limit, [self.core.us.node]
        if limit.is_set and self.lag.is_lasting(own, own if lead is None else lead, limit.limit_s):
            return [Problem(code="fell_behind", nodes=us)]
        is_due = limit.is_set or rounds >= _ROUNDS_TO_MEET
        has_received = self.lag.has_merged or self.suspicions.named
        is_alone = self.neighborhood.links and not has_received
        return [Problem(code="unsent", nodes=us)] if is_due and is_alone else []
