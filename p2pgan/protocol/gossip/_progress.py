"""How much training a node's networks hold, and how much they therefore count in a mean.

Progress is counted in thousandths of a round. Training adds to it, and a mean of networks has the
mean of their progress. Networks that are `d` rounds behind count `1 / (1 + d)²` times as much, so a
merge with an equal partner sets no node back by more than a quarter of a round.
"""

from typing import Final

ROUND: Final = 1000


def discount(progress: int, other: int) -> float:
    """Returns the factor on the weight of networks that are merged with those of `other`."""
    return 1 / (1 + max(0, other - progress) / ROUND) ** 2
