"""How much training a node's networks hold, and how much they therefore count in a mean.

Progress is counted in thousandths of a round. Training adds to it, and a mean of networks has the
mean of their progress. Networks that are `d` rounds behind count `1 / (1 + d)²` times as much, so a
merge with an equal partner sets no node back by more than a quarter of a round.
"""

from typing import Final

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
