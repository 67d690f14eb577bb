"""The settings of FL-GAN, MD-GAN and their coordinator."""

import math
from typing import Literal

import msgspec

from p2pgan.config.values import check, check_least


class CoordinatorConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Deadlines and checkpoints of `fl-gan` and `md-gan`."""

    deadline_first_s: float = 30.0
    """Deadline while too few answers are known; at least 4 times the longest so far."""
    deadline_min_s: float = 1.0
    """Shortest deadline."""
    deadline_spread: float = 6.0
    """The deadline is the median answer time plus this many spreads (1.48 median absolute
    deviations), and at least 1.5 medians."""
    lost_after_s: float = 30.0
    """Time, at least 4 deadlines, until a silent worker and its discriminator are given up. While
    too few answers are known, only a broken connection counts."""
    wait_s: float = 60.0
    """Time that a worker waits for a lost coordinator before it saves and stops."""
    checkpoint_every: int = 1
    """Rounds between the coordinator's checkpoints; 0: only at the end."""
    lose_every: int = 0
    """Simulated MD-GAN loses a random worker, with shard and discriminator, every so many
    iterations (thesis, figure 5.6: `I/n`); 0: never."""

    def __post_init__(self) -> None:
        for name in ("deadline_first_s", "deadline_min_s", "lost_after_s"):
            value = getattr(self, name)
            check(0 < value < math.inf, f"coordinator.{name}", "more than 0 seconds", value)
        spread, wait_s = self.deadline_spread, self.wait_s
        check(0 <= spread < math.inf, "coordinator.deadline_spread", "0 or more", spread)
        check(0 <= wait_s < math.inf, "coordinator.wait_s", "0 or more seconds", wait_s)
        check_least("coordinator.checkpoint_every", self.checkpoint_every, 0)
        check_least("coordinator.lose_every", self.lose_every, 0)


class FederatedConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Selection and averaging of `fl-gan`, `asgd` and `adacomp`."""

    fraction: float = 1.0
    """C: share of the workers in a round; at least one."""
    over_selection: float = 1.3
    """Daemons ask this many times as many workers and take the fastest; lockstep does not."""
    weighting: Literal["samples", "uniform"] = "samples"
    """A worker's weight: its number of images (`samples`), or `uniform`."""
    send: Literal["weights", "deltas"] = "weights"
    """Workers return `weights`, or the round's `deltas`. Traffic and, up to rounding, the mean are
    equal; lockstep ignores it."""
    momentum: float = 0.0
    """β of the coordinator's step `v ← βv + mean change`, `x ← x + ηv` (Hsu et al. 2019); 0: plain
    mean. Lower `fl.step_size` with it."""
    step_size: float = 1.0
    """η of the coordinator's step. A steady change grows by `η/(1-β)`; above 1, generators tend to
    collapse."""
    secure: bool = False
    """Mask updates, so that the coordinator learns only their mean (Bonawitz et al. 2017). A round
    then needs over two thirds of its workers."""
    secure_limit: float = 256.0
    """Largest absolute masked value; larger ones are clipped and logged. The mean is exact to about
    2⁻³¹ of it."""
    elastic: float = 0.0
    """β: share of its own networks that a worker keeps when it takes the coordinator's (EASGD,
    with `fl.step_size` as α); 0: FL-GAN."""
    fairness: float = 0.0
    """q of q-FFL: a worker's weight is multiplied by its loss (a GAN's FID on its shard) to this
    power."""
    staleness: Literal["auto", "none", "delay", "parameter"] = "auto"
    """Divisor of a late update. `delay` (`asgd`): steps since the worker got its model;
    `parameter` (`adacomp`): only those that changed each parameter."""
    buffer: int = 1
    """Updates whose mean is one step of `asgd` and `adacomp` (softsync)."""

    def __post_init__(self) -> None:
        check(0 <= self.elastic < 1, "fl.elastic", "a share in [0, 1)", self.elastic)
        check(0 <= self.fairness <= 100, "fl.fairness", "a number from 0 to 100", self.fairness)
        check_least("fl.buffer", self.buffer, 1)
        limit = self.secure_limit
        check(0 < limit < math.inf, "fl.secure_limit", "a number above 0", limit)
        fraction, over = self.fraction, self.over_selection
        check(0 < fraction <= 1, "fl.fraction", "a share in (0, 1]", fraction)
        check(1 <= over < math.inf, "fl.over_selection", "1 or more", over)
        check(0 <= self.momentum < 1, "fl.momentum", "a decay in [0, 1)", self.momentum)
        check(0 < self.step_size < math.inf, "fl.step_size", "a number above 0", self.step_size)


class SplitConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: int | None = None
    """n: discriminators, at most one per worker; `None`: one on each."""
    batches: int | str = "log"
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
    share: float = 1.0
    """Share of feedback values sent, largest magnitudes first. Positions go along, so only below
    0.5 saves traffic."""
    images: Literal["float32", "bytes"] = "float32"
    """Generated batches travel as `float32`, or as `bytes`, which halves the traffic."""

    def __post_init__(self) -> None:
        if self.discriminators is not None:
            check_least("md.discriminators", self.discriminators, 1)
        is_number = isinstance(self.batches, int) or self.batches.isdecimal()
        check(
            self.batches == "log" or (is_number and int(self.batches) >= 1),
            "md.batches",
            "`log` or a whole number of at least 1",
            self.batches,
        )
        check(0 < self.share <= 1, "md.share", "a share in (0, 1]", self.share)
