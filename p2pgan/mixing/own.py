"""What a user writes to have an exchange algorithm or a robust rule of their own."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property

import numpy as np
from torch import Tensor

from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import NETS, Net

__all__ = ["Algorithm", "Arrival", "Exchange", "Rule"]


@dataclass(frozen=True, kw_only=True)
class Exchange:
    """What one node knows at the end of a round: the first argument of a draw and of a mixer.

    >>> at = Exchange(node="b", overlay={"a": ("b",), "b": ("a",)}, neighbors=("a",))
    >>> at.nodes, at.round, at.nets
    (('a', 'b'), 1, ('G', 'D'))
    """

    node: str
    """Id of the node."""
    neighbors: tuple[str, ...]
    """Its neighbors that can be reached now, in the order of `nodes`."""
    overlay: Mapping[str, tuple[str, ...]] = field(repr=False)
    """The neighbors of every node. Newcomers are added; a node that has left keeps its entry."""
    round: int = 1
    """The node's own round, from 1."""
    rounds: int = 1
    """Rounds of the whole run."""
    nets: tuple[Net, ...] = NETS
    """The networks that are drawn for, or the one that is mixed: `G`, `D`."""
    memory: dict[str, Tensor] = field(default_factory=dict, repr=False)
    """What a mixer keeps from round to round, for each node and network. It is saved in
    checkpoints. A draw has none."""
    seed: int = 0
    """The run's."""
    is_mixing: bool = False
    """Whether a mixer is called, whose random numbers are not those of the draw."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """Ids of all nodes, in the overlay's order."""
        return tuple(self.overlay)

    @cached_property
    def rng(self) -> np.random.Generator:
        """Random numbers of this node, round and networks, the same in every clock."""
        return self._stream(self.node)

    @cached_property
    def shared_rng(self) -> np.random.Generator:
        """Random numbers that all nodes have alike in this round, as for a matching."""
        return self._stream(EVERYONE)

    def _stream(self, node: str) -> np.random.Generator:
        return stream(self.seed, f"{node} {self.round} {self.nets} {self.is_mixing}", "draws")


@dataclass(frozen=True, kw_only=True)
class Arrival:
    """A neighbor's network, as a mixer gets it."""

    sender: str
    """Id of the neighbor."""
    vector: Tensor
    """Parameters, then buffers, flat, in float32. A copy."""
    round: int = 1
    """The sender's round when it sent; in lockstep the receiver's too."""
    weight: float = 0.5
    """Its share in the mean that `gossip` would make; the node's own vector has the rest."""


@dataclass(frozen=True)
class Algorithm:
    """A way to exchange networks. What is left out is as in `gossip`.

    >>> def in_turn(at):
    ...     return [at.neighbors[at.round % len(at.neighbors)]]
    >>> def gently(at, own, arrivals):
    ...     return own + sum(0.1 * (arrival.vector - own) for arrival in arrivals)
    >>> gentle = Algorithm(draw=in_turn, mix=gently)
    >>> gentle.draw(Exchange(node="a", neighbors=("b", "c"), overlay={}, round=3))
    ['c']
    """

    draw: Callable[[Exchange], Iterable[str]] | None = None
    """`draw(at)`: ids of the neighbors that a node sends to. Called if it can reach any."""
    mix: Callable[[Exchange, Tensor, Sequence[Arrival]], Tensor] | None = None
    """`mix(at, own, arrivals)`: a node's new vector. Called for each network that has arrivals."""
    _: KW_ONLY
    apart: bool = False
    """Whether generator and discriminator have a draw each, as in `gossip-ind`."""
    exchange_every: int = 20
    """Iterations of a round, unless the settings have their own."""
    name: str = ""
    """Label in logs, tables and figures; empty: its name in its file, or that of a function."""


@dataclass(frozen=True)
class Rule:
    """A robust rule: how several vectors become one, for `robust.generator` and
    `robust.discriminator`. The function alone stands for `Rule(function)`.

    >>> import torch
    >>> def medoid(vectors, weights, centre):
    ...     return vectors[(torch.cdist(vectors, vectors) @ weights).argmin()]
    >>> rule = Rule(medoid, vectors_min=3)
    >>> rule.aggregate(torch.tensor([[1.0], [2.0], [90.0]]), torch.ones(3) / 3, torch.zeros(1))
    tensor([2.])
    """

    aggregate: Callable[[Tensor, Tensor, Tensor], Tensor]
    """`aggregate(vectors, weights, centre)`: one vector `(P,)` of K finite ones `(K, P)`. The
    weights `(K,)` sum to 1. The centre `(P,)` is a gossiping node's own vector, or what a
    coordinator has sent out; zeros where the vectors are changes or feedback."""
    _: KW_ONLY
    vectors_min: int = 2
    """Fewest vectors that it is called with. Of fewer, a gossiping node keeps its own, and a
    coordinator takes the geometric median."""
    name: str = ""
    """As in `Algorithm`."""
