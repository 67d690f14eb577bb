"""The moving average of a generator's weights, from which samples are made."""

from typing import Final

from torch import Tensor

CARRIED_MAX: Final = 640
"""The most earlier iterations that a continued average counts. It then covers about 70, so that it
takes up a new site about as fast as the networks learn it."""


def decay_of(ema: float, total: int, added: float = 1) -> float:
    """Returns the share of the average that outlasts the last `added` of `total` iterations.

    Iteration `t` has the decay `min(ema, t / (t + 9))`, so that early on the average covers only
    the last tenth of training, and soon forgets the initial weights.
    """
    return float(min(ema, total / (total + 9)) ** added)


def follow_round(
    mean_P: Tensor, generator_P: Tensor, trained: int, ema: float, added: float, total: int
) -> None:
    """Moves `mean_P` toward the generator, as `Player.follow` would in a round's iterations.

    The round has `added` iterations, and the run so far has `total`. Only the first `trained`
    values are averaged, and the buffers are copied.
    """
    mean_P[:trained].lerp_(generator_P[:trained], 1 - decay_of(ema, total, added))
    mean_P[trained:] = generator_P[trained:]
