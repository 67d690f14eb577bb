"""The settings of exchanges: among peers, and with the coordinator of FL-GAN or MD-GAN."""

import math
from contextlib import suppress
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
    between,
    check,
)

_FACTOR = Range("0, or a number above 1", lambda value: value == 0 or 1 < value < math.inf)


class SwapConfig(Table, frozen=True, kw_only=True):
    """How neighbors trade their discriminators in the algorithm `gossip-swap`."""

    every: Annotated[int, SOME] = 1
    """Rounds between swaps. If shards differ much, a discriminator forgets the other shards within
    a few iterations."""
    average_every: Annotated[int, SOME] = 1
    """Rounds between two averagings of the generators, which use the `[exchange]` settings."""
    draw: Literal["tour", "random"] = "tour"
    """How a swap partner is chosen. `tour`: the neighbor that the discriminator visited least
    recently; `random`: any neighbor."""
    moments: Literal["travel", "reset", "stay"] = "travel"
    """When a discriminator moves, its Adam moments `travel` with it (triple traffic), are `reset`
    to 0, or `stay` on the node for the next discriminator."""
    kept: Annotated[float, BELOW_ONE] = 0.05
    """Fraction of a node's old discriminator that is mixed into the one it receives. If generators
    are averaged every round, a little helps with similar shards and does no harm with different
    ones; otherwise use 0.
    """
    wait_s: Annotated[float, POSITIVE] = 10.0
    """Seconds that a daemon waits for a swap partner before it continues training. A partner that
    is unreachable for this long during a swap counts as dead."""


class CodecConfig(Table, frozen=True, kw_only=True):
    """Compression of the networks that nodes average or swap. All nodes need the same values."""

    format: Literal["float32", "bfloat16", "int8"] = "float32"
    """Number format of the weights and moments that are sent. `float32`: 4 bytes, exact.
    `bfloat16`: 2 bytes, within 0.8%. `int8`: 1.03 bytes, within 0.8% of the largest of 128 adjacent
    values; batch-norm statistics stay exact."""
    factored: bool = False
    """Send only the row and column means of Adam's second moments, which takes almost no
    traffic."""
    feedback: bool = False
    """Error feedback: add the compression error of each message to the next, so that errors cancel.
    It does not apply to swapped discriminators, and is built into sparse gossip."""
    sparse: Annotated[str, IF_SET] = "auto"
    """Send changes instead of whole networks. `top:SHARE`: that share of each tensor's changes,
    largest first; `rank:R`: a rank-R approximation; `none`: off. `auto`: `top:0.01` for `adacomp`,
    else `none`, except that peers of a `joint-` model may send changes on a slow link. Whole
    networks still use `codec.format`.
    """
    bits: Annotated[int, between(2, 8), IF_SET] = 5
    """Bits per value of a `top:` or `rank:` codec, 2 to 8, before entropy coding."""
    copies: Annotated[int, SOME, IF_SET] = 16
    """Number of neighbors to which a `top:` or `rank:` codec sends only changes; a node keeps a
    copy of the weights for each. The other neighbors receive whole networks."""

    def _check(self) -> None:
        if self.sparse not in ("auto", "none"):
            sparse_of(self.sparse)


def sparse_of(text: str) -> tuple[float, int]:
    """Parses a value of `codec.sparse` into the fraction of values to send and a matrix rank.

    `top:SHARE` gives `(SHARE, 0)` and `rank:R` gives `(1.0, R)`. Other text raises a `ConfigError`.
    """
    kind, _, number = text.partition(":")
    share, rank = 0.0, 0
    with suppress(ValueError):
        share, rank = (float(number), 0) if kind == "top" else (1.0, int(number))
    is_known = 0 < share <= 1 if kind == "top" else kind == "rank" and rank > 0
    expected = "`none`, `top:SHARE` with a share in (0, 1], or `rank:R`, such as `top:0.25`"
    check(is_known, "codec.sparse", expected, text)
    return share, rank


class GateConfig(Table, frozen=True, kw_only=True):
    """Checks that a node applies to received weights before it uses them. Their sender, id, size,
    checksum and finiteness are always checked."""

    norm: Annotated[float, _FACTOR] = 10.0
    """Reject received weights if the norm of a layer exceeds this multiple of its usual norm, which
    the receiver learns from the weights that it has accepted; 0: off. With `fl.secure`, the mean is
    checked and a rejected round is repeated. Lockstep simulations ignore it."""


class ExchangeConfig(Table, frozen=True, kw_only=True):
    """How nodes choose partners and weight the networks that they receive."""

    draw: Literal["auto", "pairs", "permutation", "push", "schedule"] = "auto"
    """How partners are chosen. `pairs`: two neighbors wait for each other and average.
    `permutation`: each node sends to one node and receives from one. `push`: each node sends to
    `fanout` random neighbors. `auto`: the overlay's `schedule` if it has one. Otherwise it is
    `permutation` in lockstep and with `defaults=plain`. It is `push` in other daemons, in
    algorithms that send mixing weights, or with `probability` below 1. `ad-psgd` always draws
    pairs."""
    fixed_points: bool = True
    """With `exchange.draw=permutation`, allow a node to be drawn as its own partner, as in the
    thesis."""
    round_max: Annotated[int, COUNT, IF_SET] = 0
    """Paired daemons lengthen their rounds up to so many iterations, until they train twelve times
    as long as a transfer takes. A round grows only as far as the generator has trained beyond its
    first 32 iterations, and in the first 480 only to 1.5 seconds or three transfers. With
    `iterations`, the shortest round that a node proposes holds, and `score.every` counts usual
    rounds. 0: only rounds with `minutes` grow, to at most eight usual ones."""
    fanout: Annotated[int, SOME] = 1
    """Number of neighbors that a node pushes to. More neighbors mix faster, and traffic grows in
    proportion."""
    probability: Annotated[float, UP_TO_ONE] = 1.0
    """Probability that a node pushes, or asks for a partner, after a round (p in GoSGD)."""
    staleness: str = "none"
    """How `gossip` and `gossip-ind` discount outdated networks. `polynomial:A`: a network that is s
    rounds older than the receiver's counts `(1+s)^-A` times as much; `none`: no discount. In
    lockstep, no network is ever older."""
    weighting: Annotated[Literal["auto", "samples", "uniform"], IF_SET] = "auto"
    """A node's weight in `gossip`: its number of images (`samples`), or `uniform`. `auto`:
    `samples` for your own images, unless a `robust` setting is on."""
    threshold: Annotated[float, AMOUNT] = 0.0
    """Send a network only after it has changed by this fraction of its norm since it was last sent;
    0: every round. Applies to `gossip`, `gossip-ind`, `gosgd` and `push-sum`."""
    moments: Literal["stay", "reset", "travel"] = "stay"
    """Adam's moments `stay` on their node, are `reset` to 0 on every node after every round, or
    `travel` with the weights and are averaged (triple traffic)."""

    def _check(self) -> None:
        expected = "`none` or `polynomial:A` with a number A of at least 0"
        check(AMOUNT.holds(self.staleness_exponent), "exchange.staleness", expected, self.staleness)
        chance, expected = self.probability, "1 when `exchange.draw` is `permutation`"
        check(self.draw != "permutation" or chance == 1, "exchange.probability", expected, chance)

    @property
    def staleness_exponent(self) -> float:
        """The number A in `staleness = "polynomial:A"`; 0 for `none`, and NaN if it is invalid."""
        if self.staleness == "none":
            return 0.0
        name, _, exponent = self.staleness.partition(":")
        try:
            return float(exponent) if name == "polynomial" else math.nan
        except ValueError:
            return math.nan


_POWER = Range("a number from 0 to 100", lambda value: 0 <= value <= 100)
_AT_LEAST_ONE = Range("1 or more", lambda value: 1 <= value < math.inf)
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
    """MD-GAN loses a random worker, with its shard and discriminator, once in this many
    iterations (`I/n` in figure 5.6 of the thesis); 0: never."""


class FederatedConfig(Table, frozen=True, kw_only=True):
    """Worker selection and averaging in `fl-gan`, `asgd` and `adacomp`."""

    fraction: Annotated[float, UP_TO_ONE] = 1.0
    """Fraction of the workers that take part in a round (C in FedAvg); at least one does."""
    over_selection: Annotated[float, _AT_LEAST_ONE] = 1.3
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
