"""The settings of FL-GAN, MD-GAN and their coordinator."""

import math
from typing import Annotated, Literal

from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
    COUNT,
    LATER,
    POSITIVE,
    SOME,
    UP_TO_ONE,
    Range,
    Table,
)

_POWER = Range("a number from 0 to 100", lambda value: 0 <= value <= 100)
_FACTOR = Range("1 or more", lambda value: 1 <= value < math.inf)
_BATCHES = Range(
    "`log` or a whole number of at least 1",
    lambda value: value == "log" or (str(value).isdecimal() and int(value) >= 1),
)


class CoordinatorConfig(Table, frozen=True, kw_only=True):
    """Deadlines and checkpoints of `fl-gan` and `md-gan`."""

    deadline_first_s: Annotated[float, POSITIVE] = 30.0
    """Deadline while too few answers are known; at least 4 times the longest so far."""
    deadline_min_s: Annotated[float, POSITIVE] = 1.0
    """Shortest deadline."""
    deadline_spread: Annotated[float, AMOUNT] = 6.0
    """The deadline is the median answer time plus this many spreads (1.48 median absolute
    deviations), and at least 1.5 medians."""
    lost_after_s: Annotated[float, POSITIVE] = 30.0
    """Time, at least 4 deadlines, until a silent worker and its discriminator are given up. While
    too few answers are known, only a broken connection counts."""
    wait_s: Annotated[float, AMOUNT] = 60.0
    """Time that a worker waits for a lost coordinator before it saves and stops."""
    checkpoint_every: Annotated[int, COUNT] = 1
    """Rounds between the coordinator's checkpoints; 0: only at the end."""
    lose_every: Annotated[int, COUNT] = 0
    """Simulated MD-GAN loses a random worker, with shard and discriminator, every so many
    iterations (thesis, figure 5.6: `I/n`); 0: never."""


class FederatedConfig(Table, frozen=True, kw_only=True):
    """Selection and averaging of `fl-gan`, `asgd` and `adacomp`."""

    fraction: Annotated[float, UP_TO_ONE] = 1.0
    """C: share of the workers in a round; at least one."""
    over_selection: Annotated[float, _FACTOR] = 1.3
    """Daemons ask this many times as many workers and take the fastest; lockstep does not."""
    weighting: Literal["samples", "uniform"] = "samples"
    """A worker's weight: its number of images (`samples`), or `uniform`."""
    send: Literal["weights", "deltas"] = "weights"
    """Workers return `weights`, or the round's `deltas`. Traffic and, up to rounding, the mean are
    equal; lockstep ignores it."""
    momentum: Annotated[float, BELOW_ONE] = 0.0
    """β of the coordinator's step `v ← βv + mean change`, `x ← x + ηv` (Hsu et al. 2019); 0: plain
    mean. Lower `fl.step_size` with it."""
    step_size: Annotated[float, POSITIVE, LATER] = 1.0
    """η of the coordinator's step. A steady change grows by `η/(1-β)`; above 1, generators tend to
    collapse."""
    secure: bool = False
    """Mask updates, so that the coordinator learns only their mean (Bonawitz et al. 2017). A round
    then needs over two thirds of its workers."""
    secure_limit: Annotated[float, POSITIVE] = 256.0
    """Largest absolute masked value; larger ones are clipped and logged. The mean is exact to about
    2⁻³¹ of it."""
    elastic: Annotated[float, BELOW_ONE, LATER] = 0.0
    """β: share of its own networks that a worker keeps when it takes the coordinator's (EASGD,
    with `fl.step_size` as α); 0: FL-GAN."""
    fairness: Annotated[float, _POWER, LATER] = 0.0
    """q of q-FFL: a worker's weight is multiplied by its loss (a GAN's FID on its shard) to this
    power."""
    staleness: Annotated[Literal["auto", "none", "delay", "parameter"], LATER] = "auto"
    """Divisor of a late update. `delay` (`asgd`): steps since the worker got its model;
    `parameter` (`adacomp`): only those that changed each parameter."""
    buffer: Annotated[int, SOME, LATER] = 1
    """Updates whose mean is one step of `asgd` and `adacomp` (softsync)."""


class SplitConfig(Table, frozen=True, kw_only=True):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: Annotated[int | None, SOME] = None
    """n: discriminators, at most one per worker; `None`: one on each."""
    batches: Annotated[int | str, _BATCHES] = "log"
    """k: batches generated per iteration, up to n; `log`: ⌊log n⌋, at least 1."""
    logarithm: Literal["binary", "natural"] = "binary"
    """Base of `log`: `binary` (the thesis), or `natural`, which stored runs of 0.1.0 keep. The
    coordinator's value counts."""
    moves: bool = True
    """Move discriminators to random workers after every round."""
    moments: Literal["travel", "reset"] = "travel"
    """Adam's moments of a moving discriminator `travel` (triple traffic) or `reset` to 0."""
    initial: Literal["different", "same"] = "different"
    """Discriminators start with `different` weights or the `same`."""
    models: tuple[str, ...] = ()
    """Models for the same images whose discriminators are dealt out in turn; empty: the run's."""
    asynchronous: bool = False
    """Apply each feedback on arrival."""
    staleness: Literal["none", "delay", "parameter"] = "none"
    """Divisor of a late asynchronous feedback. `delay`: generator updates since its batches;
    `parameter`: only those that changed each parameter (AdaComp, for sparse feedback)."""
    share: Annotated[float, UP_TO_ONE] = 1.0
    """Share of feedback values sent, largest magnitudes first. Positions go along, so only below
    0.5 saves traffic."""
    images: Annotated[Literal["float32", "bytes"], LATER] = "float32"
    """Generated batches travel as `float32`, or rounded to `bytes`, which halves the traffic
    between coordinator and workers."""
