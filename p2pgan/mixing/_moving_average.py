"""The moving average of the generator that an averaging coordinator keeps."""

from torch import Tensor


def follow_round(
    mean_P: Tensor, generator_P: Tensor, trained: int, ema: float, added: float, total: int
) -> None:
    """Moves `mean_P` toward the generator, as `Player.follow` would in a round's iterations.

    The round has `added` iterations, and the run so far has `total`. Only the first `trained`
    values are averaged, and the buffers are copied.
    """
    decay = min(ema, total / (total + 9)) ** added
    mean_P[:trained].lerp_(generator_P[:trained], 1 - decay)
    mean_P[trained:] = generator_P[trained:]
