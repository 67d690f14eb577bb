"""The settings of FL-GAN, MD-GAN and their coordinator."""

import math
from typing import Annotated, Literal

from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
    COUNT,
    IF_SET,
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
    """How long the coordinator of `fl-gan` or `md-gan` waits for workers, and when it saves."""

    deadline_first_s: Annotated[float, POSITIVE] = 30.0
    """Seconds that the coordinator waits for a worker's result at the start of a run, until it has
    measured enough response times. It waits at least 4 times as long as the slowest response so
    far."""
    deadline_min_s: Annotated[float, POSITIVE] = 1.0
    """The shortest time, in seconds, that the coordinator waits for a worker's result."""
    deadline_spread: Annotated[float, AMOUNT] = 6.0
    """The coordinator waits for a worker's result for the median response time plus this many
    standard deviations (estimated as 1.48 median absolute deviations), and at least 1.5 times the
    median. It waits longer for a worker that is known to be slow, or has not answered yet."""
    lost_after_s: Annotated[float, POSITIVE] = 30.0
    """Seconds after which a silent worker and its discriminator count as lost; at least 4 times the
    deadline for a result. Until enough response times have been measured, a worker counts as lost
    only if its connection breaks."""
    wait_s: Annotated[float, AMOUNT] = 60.0
    """Seconds that a worker waits for a lost coordinator before it saves and stops."""
    checkpoint_every: Annotated[int, COUNT] = 1
    """Rounds between the coordinator's checkpoints; 0: only at the end."""
    lose_every: Annotated[int, COUNT] = 0
    """Simulated MD-GAN loses a random worker, with its shard and discriminator, once in this many
    iterations (`I/n` in figure 5.6 of the thesis); 0: never."""


class FederatedConfig(Table, frozen=True, kw_only=True):
    """Worker selection and averaging in `fl-gan`, `asgd` and `adacomp`."""

    fraction: Annotated[float, UP_TO_ONE] = 1.0
    """Fraction of the workers that take part in a round (C in FedAvg); at least one does."""
    over_selection: Annotated[float, _FACTOR] = 1.3
    """A coordinator daemon asks this many times more workers than it needs, and uses the fastest.
    Lockstep simulations ignore it."""
    weighting: Literal["samples", "uniform"] = "samples"
    """A worker's weight in the average: its number of images (`samples`), or `uniform`."""
    send: Literal["weights", "deltas"] = "weights"
    """Workers return their `weights`, or their changes in this round (`deltas`). Both give the same
    traffic and, up to rounding, the same mean. Lockstep simulations ignore it."""
    momentum: Annotated[float, BELOW_ONE] = 0.0
    """Server momentum β in the coordinator's step `v ← βv + mean change`, `x ← x + ηv` (Hsu et al.
    2019); 0: plain averaging. Lower `fl.step_size` when you raise it."""
    step_size: Annotated[float, POSITIVE, IF_SET] = 1.0
    """Step size η of the coordinator. With momentum β, the effective step size is `η/(1-β)`; above
    1, generators tend to collapse."""
    secure: bool = False
    """Blind updates, so that the coordinator learns only their mean (Bonawitz et al. 2017). A round
    then needs over two thirds of its workers."""
    secure_limit: Annotated[float, POSITIVE] = 256.0
    """Largest absolute value that `fl.secure` can blind; larger values are clipped and logged. The
    mean is exact to about 2⁻³¹ times this limit."""
    elastic: Annotated[float, BELOW_ONE, IF_SET] = 0.0
    """Fraction of its own weights that a worker keeps when it receives the coordinator's (β in
    EASGD, with `fl.step_size` as α); 0: it replaces them, as in FL-GAN."""
    fairness: Annotated[float, _POWER, IF_SET] = 0.0
    """The exponent q of q-FFL: a worker's weight is multiplied by its loss to this power. For a
    GAN, the loss is the FID on the worker's shard."""
    staleness: Annotated[Literal["auto", "none", "delay", "parameter"], IF_SET] = "auto"
    """How a late update is scaled down. `delay` (used by `asgd`) divides it by the number of steps
    since the worker received its model. `parameter` (used by `adacomp`) counts, for each parameter,
    only the steps that changed it.
    """
    buffer: Annotated[int, SOME, IF_SET] = 1
    """Number of updates that `asgd` and `adacomp` average into one step (softsync)."""


class SplitConfig(Table, frozen=True, kw_only=True):
    """MD-GAN: one generator at the coordinator, discriminators that move between workers."""

    discriminators: Annotated[int | None, SOME] = None
    """Number of discriminators (n), at most one per worker; `None`: one on every worker."""
    batches: Annotated[int | str, _BATCHES] = "log"
    """Number of batches generated per iteration (k), at most n; `log`: ⌊log n⌋, at least 1."""
    logarithm: Literal["binary", "natural"] = "binary"
    """Base of the logarithm in `md.batches=log`: `binary`, as in the thesis, or `natural`. Only
    the coordinator's value is used."""
    moves: bool = True
    """Move discriminators to random workers after every round."""
    moments: Literal["travel", "reset"] = "travel"
    """When a discriminator moves, its Adam moments `travel` with it, which triples the traffic, or
    are `reset` to 0."""
    initial: Literal["different", "same"] = "different"
    """Discriminators start with `different` weights or the `same`."""
    models: tuple[str, ...] = ()
    """Models whose discriminators are assigned to the workers in turn; all must fit the same
    images. Empty: the run's model."""
    asynchronous: bool = False
    """Update the generator with each worker's feedback on arrival, without waiting for the rest."""
    staleness: Literal["none", "delay", "parameter"] = "none"
    """How late asynchronous feedback is scaled down. `delay` divides it by the number of generator
    updates since its batches were made. `parameter` counts, for each parameter, only the updates
    that changed it (AdaComp, for sparse feedback).
    """
    share: Annotated[float, UP_TO_ONE] = 1.0
    """Fraction of its gradient's values that a worker sends as feedback, largest magnitudes first.
    Their indices are sent too, so only a fraction below 0.5 saves traffic."""
    images: Annotated[Literal["float32", "bytes"], IF_SET] = "float32"
    """Generated batches travel as `float32`, or rounded to `bytes`, which halves the traffic
    between coordinator and workers. A `joint-` model then rounds dense feedback too, which leaves
    about a third."""
