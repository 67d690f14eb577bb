"""What is configured of FL-GAN, MD-GAN and what the two share."""

import math
from typing import Literal

import msgspec

from p2pgan.config.values import check, check_least


class CoordinatorConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What the two systems with a coordinator share: how long it waits, and what it keeps."""

    deadline_first_s: float = 30.0
    """Seconds that the coordinator waits for answers while too few have come to tell the usual; or
    4 times the longest that has come, if that is more."""
    deadline_min_s: float = 1.0
    """Shortest deadline, however regular the answers are."""
    deadline_spread: float = 6.0
    """The deadline is the median time of an answer plus so many times the spread (1.48 times the
    median absolute deviation, which is the standard deviation of a normal distribution), but at
    least one and a half medians."""
    lost_after_s: float = 30.0
    """Seconds after which a worker that owes an answer is given up, with its discriminator; or 4
    deadlines, if that is more. While too few answers have come, only a broken connection counts."""
    wait_s: float = 60.0
    """Seconds that a worker waits for a coordinator that is gone, before it saves and stops."""
    checkpoint_every: int = 1
    """Rounds between two checkpoints of the coordinator, which it can be started again from; 0:
    only at the end."""
    lose_every: int = 0
    """MD-GAN simulated: iterations after which a random worker is lost, with its shard and its
    discriminator (thesis, figure 5.6: `I / n`). 0: never."""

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
    """FL-GAN: who takes part in a round, and what becomes of their networks."""

    fraction: float = 1.0
    """C: share of the workers whose networks make a round; at least one."""
    over_selection: float = 1.3
    """Daemons: so many times more workers are asked, and the first to answer make the round. Nobody
    is slow in lockstep, where none are asked in vain."""
    weighting: Literal["samples", "uniform"] = "samples"
    """Weight of a worker in the mean: the size of its shard, or the same for all."""
    send: Literal["weights", "deltas"] = "weights"
    """What a worker sends back: its networks, or what the round has changed in them. The mean is
    the same up to rounding, and so is the traffic; in lockstep it makes no difference."""
    momentum: float = 0.0
    """β of the coordinator's own step `v <- β v + mean change`, `x <- x + η v` (Hsu et al. 2019),
    in which changes of earlier rounds go on; 0: the plain mean. Lower `fl.step_size` with it."""
    step_size: float = 1.0
    """η of the coordinator's step. A steady change goes `η / (1 - β)` times as far as with the
    plain mean; generators tend to collapse where that is above 1."""
    secure: bool = False
    """Whether workers mask their updates, so that the coordinator learns the mean alone (Bonawitz
    et al. 2017). A round then needs more than two thirds of the workers that make one."""
    secure_limit: float = 256.0
    """Largest absolute value of a masked network; what is beyond it is clipped, and told in the
    log. The mean is exact to about a 2³¹st part of it."""

    def __post_init__(self) -> None:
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
    """k: batches that the coordinator generates per iteration, a number up to n or `log`, the whole
    part of the logarithm of n (at least 1)."""
    logarithm: Literal["binary", "natural"] = "binary"
    """Which logarithm `log` is: to base 2, as in the thesis, or to base e, which runs that version
    0.1.0 has stored keep. The coordinator's value counts."""
    moves: bool = True
    """Whether discriminators move to random workers after every round."""
    moments: Literal["travel", "reset"] = "travel"
    """What becomes of Adam's moments of discriminators that move: they go along, at three times the
    traffic, or start again at 0."""
    initial: Literal["different", "same"] = "different"
    """Initial weights of the discriminators: drawn for each, or once for all."""
    models: tuple[str, ...] = ()
    """Models whose discriminators are dealt out in turn, such as `["mlp-mnist", "cnn-mnist"]`;
    empty: the run's own. They must be for the same images."""
    asynchronous: bool = False
    """Whether the coordinator applies each feedback as it comes and waits for no other."""
    staleness: Literal["none", "delay", "parameter"] = "none"
    """Asynchronous: what divides the step of a late feedback. `delay`: the generator's updates
    since its batches were made. `parameter`: of those the ones that changed that very parameter
    (AdaComp), which differs where feedback is sparse."""
    share: float = 1.0
    """Share of the feedback's values that a worker sends, the largest in absolute value; below 1,
    each goes with its position, so that only shares below a half save traffic."""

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
