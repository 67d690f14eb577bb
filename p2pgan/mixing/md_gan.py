"""Implements MD-GAN's rules: which batches a discriminator gets, and which worker hosts it.

Discriminators are numbered from 0 (*slots*); `places` says which worker has each.
"""

import math
from collections.abc import Sequence

import numpy as np

Places = dict[int, str]
"""The worker that hosts each slot's discriminator. Lost discriminators are left out."""


def batch_count(setting: int | str, discriminators: int, logarithm: str = "binary") -> int:
    """Returns how many batches of images MD-GAN's coordinator generates per iteration.

    Args:
        setting: a number, or `log` for `max(1, floor(log n))` (thesis, section 5.2.2).
        discriminators: n, the number of discriminators.
        logarithm: `binary` (thesis, section 4.1.1) or `natural`.
    """
    log = math.log2 if logarithm == "binary" else math.log
    return max(1, int(log(discriminators))) if setting == "log" else int(setting)


def batches_of(slot: int, batches: int) -> tuple[int, int]:
    """Returns which two of the `batches` generated batches discriminator number `slot` gets.

    It gives the generator feedback on the first (`g`), and trains itself on the second (`d`).

    Thesis, section 5.2.2: `X_j^(g) = X^((j mod k) + 1)`, `X_j^(d) = X^(((j + 1) mod k) + 1)`, with
    `j` from 1. The returned indices count from 0, and differ unless there is only one batch.
    """
    return (slot + 1) % batches, (slot + 2) % batches


def first_places(workers: Sequence[str], discriminators: int, rng: np.random.Generator) -> Places:
    """Assigns the discriminators to random workers, at most one each (thesis, section 5.2.1).

    Returns the worker for each discriminator number. Numbers follow the order of `workers`, so with
    one discriminator per worker, discriminator `i` starts at worker `i`.
    """
    chosen = sorted(rng.choice(len(workers), discriminators, replace=False).tolist())
    return {slot: workers[index] for slot, index in enumerate(chosen)}


def moved(places: Places, workers: Sequence[str], rng: np.random.Generator) -> Places:
    """Moves each discriminator to another random worker, and returns the new assignment.

    No worker gets more than one. If there are more workers than discriminators, idle workers get a
    turn. A lone worker keeps its discriminator. The coordinator chooses, because workers that
    choose independently, as in the thesis (algorithm 3), could pick the same target.

    Args:
        places: the current worker of each discriminator, by number; all must be in `workers`.
        workers: the live workers, in the run's order.
        rng: the coordinator's random generator for moves.
    """
    if len(workers) == 1:
        return dict(places)
    while True:  # with as many workers, one draw in e = 2.7 moves all discriminators
        chosen = rng.choice(len(workers), len(places), replace=False).tolist()
        drawn = {slot: workers[index] for slot, index in zip(sorted(places), chosen, strict=True)}
        if all(drawn[slot] != places[slot] for slot in places):
            return drawn


def replacement(
    slot: int, places: Places, workers: Sequence[str], kinds: int, rng: np.random.Generator
) -> tuple[int | None, str] | None:
    """Chooses how to replace a discriminator that was lost with its worker.

    An idle worker gets a copy of a random surviving discriminator of the same architecture, so that
    the replacement is as well trained as the others (thesis, section 5.2.1).

    Args:
        slot: the number of the lost discriminator.
        places: the worker of each surviving discriminator, by number.
        workers: the live workers, in the run's order.
        kinds: the number of architectures; discriminator `i` has architecture `i % kinds`.
        rng: the coordinator's random generator for moves.
    Returns:
        The number of the discriminator to copy (`None` to start from scratch, if none has that
            architecture) and the idle worker; or just `None` if no worker is idle.
    """
    idle = [worker for worker in workers if worker not in places.values()]
    if not idle:
        return None
    alike = [other for other in sorted(places) if other % kinds == slot % kinds]
    source = alike[int(rng.integers(len(alike)))] if alike else None
    return source, idle[int(rng.integers(len(idle)))]
