"""The settings of exchanges: draws, swaps, compression, and checks on arrival."""

import math
from contextlib import suppress
from typing import Annotated, Literal

from p2pgan.config.values import (
    AMOUNT,
    BELOW_ONE,
    LATER,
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
    """How `gossip-swap` moves discriminators."""

    every: Annotated[int, SOME] = 1
    """Rounds between swaps. Where shards differ much, a discriminator forgets other shards within a
    few iterations."""
    average_every: Annotated[int, SOME] = 1
    """Rounds between averages of generators, which follow `[exchange]`."""
    draw: Literal["tour", "random"] = "tour"
    """The partner. `tour`: the neighbor that the discriminator has not visited for longest;
    `random`: any."""
    moments: Literal["travel", "reset", "stay"] = "travel"
    """Adam's moments of a moving discriminator `travel` (triple traffic), `reset` to 0, or `stay`
    for the next."""
    kept: Annotated[float, BELOW_ONE] = 0.05
    """Share of a node's discriminator mixed into the one it receives. A little helps with similar
    shards and is harmless with others, if generators are averaged every round; else take 0."""
    wait_s: Annotated[float, POSITIVE] = 10.0
    """A daemon's wait for a partner before it trains on. One unreachable for so long amid a swap
    counts as dead."""


class CodecConfig(Table, frozen=True, kw_only=True):
    """Compression of networks, equal on all nodes, for algorithms that average or swap them."""

    format: Literal["float32", "bfloat16", "int8"] = "float32"
    """For weights and travelling moments. `float32`: 4 bytes, exact. `bfloat16`: 2 bytes, within
    0.8%. `int8`: 1.03 bytes, within 0.8% of the largest of 128 adjacent values; batch-norm
    statistics stay exact."""
    factored: bool = False
    """Send only row and column means of Adam's second moments: almost no traffic."""
    feedback: bool = False
    """Add what the last message left out to the next, so that errors cancel. Not for swapped
    discriminators; sparse gossip has it by itself."""
    sparse: Annotated[str, LATER] = "auto"
    """Send changes instead of networks: `top:SHARE`, the largest of each tensor, `rank:R`, or
    `none`. `auto`: `top:0.01` for `adacomp`, else `none`. Whole networks keep `codec.format`."""
    bits: Annotated[int, between(2, 8), LATER] = 5
    """Bits of a sparse value, 2 to 8, before entropy coding."""
    copies: Annotated[int, SOME, LATER] = 16
    """Neighbors for which sparse gossip keeps a copy; others get whole networks."""

    def _check(self) -> None:
        if self.sparse not in ("auto", "none"):
            sparse_of(self.sparse)


def sparse_of(text: str) -> tuple[float, int]:
    """Share and rank of `top:SHARE` or `rank:R`; else a `ConfigError`."""
    kind, _, number = text.partition(":")
    share, rank = 0.0, 0
    with suppress(ValueError):
        share, rank = (float(number), 0) if kind == "top" else (1.0, int(number))
    is_known = 0 < share <= 1 if kind == "top" else kind == "rank" and rank > 0
    expected = "`none`, `top:SHARE` with a share in (0, 1], or `rank:R`, such as `top:0.25`"
    check(is_known, "codec.sparse", expected, text)
    return share, rank


class GateConfig(Table, frozen=True, kw_only=True):
    """Checks of arriving vectors. Sender, id, size, digest and finiteness are always checked."""

    norm: Annotated[float, _FACTOR] = 10.0
    """Refuse a vector if a layer's norm exceeds this multiple of the receiver's usual one, which
    follows accepted vectors; 0: off. With `fl.secure` the mean is checked, and a refused round
    repeated. Not in lockstep."""


class ExchangeConfig(Table, frozen=True, kw_only=True):
    """Partners and weights of an exchange."""

    draw: Literal["auto", "permutation", "push", "schedule"] = "auto"
    """`permutation`: each node sends to one and hears from one. `push`: each sends to `fanout`
    random neighbors. `auto`: the overlay's `schedule` if it has one; else permutation in lockstep,
    and push in daemons, where weights travel, or with `probability` below 1. `ad-psgd` always draws
    pairs."""
    fixed_points: bool = True
    """A permutation may pair a node with itself, as in the thesis."""
    fanout: Annotated[int, SOME] = 1
    """Neighbors per push. More mix faster, with proportional traffic."""
    probability: Annotated[float, UP_TO_ONE] = 1.0
    """Chance that a node pushes or asks for a pair after a round (GoSGD's p)."""
    staleness: str = "none"
    """`none`, or `polynomial:A`: `gossip` and `gossip-ind` weigh a vector s rounds older than the
    receiver's by `(1+s)^-A`. Lockstep has no older ones."""
    weighting: Annotated[Literal["auto", "samples", "uniform"], LATER] = "auto"
    """A node's weight in `gossip`: its number of images (`samples`), or `uniform`. `auto`:
    `samples` with own images and without `robust`."""
    threshold: Annotated[float, AMOUNT] = 0.0
    """Send only once a network has moved by this share of its norm since the last send; 0: every
    round. For `gossip`, `gossip-ind`, `gosgd` and `push-sum`."""
    moments: Literal["stay", "reset", "travel"] = "stay"
    """Adam's moments `stay`, `reset` to 0 (on every node after every round), or `travel` and are
    mixed (triple traffic)."""

    def _check(self) -> None:
        expected = "`none` or `polynomial:A` with a number A of at least 0"
        check(AMOUNT.holds(self.staleness_exponent), "exchange.staleness", expected, self.staleness)
        chance, expected = self.probability, "1 with a permutation, in which everybody sends"
        check(self.draw != "permutation" or chance == 1, "exchange.probability", expected, chance)

    @property
    def staleness_exponent(self) -> float:
        """A of `polynomial:A`; 0: age does not count; NaN: it is neither."""
        if self.staleness == "none":
            return 0.0
        name, _, exponent = self.staleness.partition(":")
        try:
            return float(exponent) if name == "polynomial" else math.nan
        except ValueError:
            return math.nan
