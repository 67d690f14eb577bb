"""How much training a node's networks hold, and how much they therefore count in a mean.

Progress is counted in thousandths of a round. Training adds to it, and a mean of networks has the
mean of their progress. Networks that are `d` rounds behind count `1 / (1 + d)²` times as much, so a
merge with an equal partner sets no node back by more than a quarter of a round.
"""

from collections.abc import Sequence
from typing import Final

from p2pgan.text.wording import names_text

ROUND: Final = 1000

_TAKEN_MIN, _TAKEN_SHARE = 3 * ROUND, 0.2
"""A lag is lasting if replacements have brought so much, and this share of the node's training."""


def discount(progress: int, other: int) -> float:
    """Returns the factor on the weight of networks that are merged with those of `other`."""
    return 1 / (1 + max(0, other - progress) / ROUND) ** 2


class Lag:
    """Notices that a node's training is lost, because networks far ahead keep replacing its own."""

    __slots__ = ("_largest", "_taken", "trained")

    def __init__(self) -> None:
        self.trained = 0
        """The progress that the node has made itself."""
        self._taken = self._largest = 0
        """The progress that it has gained by replacements: in all, and in the largest one."""

    def merged(self, gain: int) -> None:
        if gain > ROUND:  # less than a fifth of the node's own networks is left
            self._taken, self._largest = self._taken + gain, max(self._largest, gain)

    def is_lasting(self, behind: int) -> bool:
        """Judges a node that ends so far `behind`. One replacement, as after an outage, is free."""
        taken = self._taken - self._largest + max(0, behind)
        return taken > max(_TAKEN_MIN, _TAKEN_SHARE * self.trained)


def lag_warning(nodes: Sequence[str]) -> str:
    return (
        f"the training of {names_text(nodes)} counts little in the result, because other networks "
        "were far ahead; if the machines are unequal, use `--iterations` in place of `--minutes`"
    )
