"""The settings of exchanges: draws, swaps, compression, and checks on arrival."""

import math
from contextlib import suppress
from typing import Annotated, Literal

from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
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
    `permutation` in lockstep, and `push` in daemons, in algorithms that send mixing weights, or
    with `probability` below 1. `ad-psgd` always draws pairs."""
    fixed_points: bool = True
    """With `exchange.draw=permutation`, allow a node to be drawn as its own partner, as in the
    thesis."""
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
