"""How much networks count: in a merge by their progress, and in the last mean by their work.

Progress is counted in thousandths of a round. Training adds to it, and a mean of networks has the
mean of their progress. Networks that are `d` rounds behind count `1 / (1 + d)²` times as much, so a
merge with an equal partner sets no node back by more than a quarter of a round.

In the last mean, a node's weight is at most 1, which is that of a node that has trained with its
partners throughout. It is the node's own merged work over what the others have, and it is less for
networks that have missed the others' last rounds or have drifted off alone.
"""

import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from statistics import median_high
from typing import Final, NamedTuple

from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.messages import MAX_LISTED, Shares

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


class Record(NamedTuple):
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


EQUAL: Final = Record(progress=0, work=0, is_in_step=True)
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
