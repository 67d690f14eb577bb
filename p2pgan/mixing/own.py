"""Defines the public types for writing a custom exchange algorithm or robust rule."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from functools import cached_property
from typing import Any

import numpy as np
from torch import Tensor

from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import NETS, Net

Message = Mapping[str, Any]
"""What an algorithm's `send` returns: tensors and numbers, by name."""


def _no_merit(vector: Tensor) -> float:
    del vector
    raise ValueError("only `mix` can call `at.merit`; keep its results in `at.memory`")


@dataclass(frozen=True, kw_only=True)
class Exchange:
    """What a node knows at the end of a round; the first argument of custom `draw` and `mix`.

    See `Algorithm` for these two functions.

    >>> at = Exchange(node="b", overlay={"a": ("b",), "b": ("a",)}, neighbors=("a",))
    >>> at.nodes, at.round, at.nets
    (('a', 'b'), 1, ('G', 'D'))
    """

    node: str
    """Id of the node."""
    neighbors: tuple[str, ...]
    """The node's currently reachable neighbors, in the order of `nodes`."""
    overlay: Mapping[str, tuple[str, ...]] = field(repr=False)
    """The neighbors of every node. Newcomers are added; a node that has left keeps its entry."""
    round: int = 1
    """The node's own round, from 1."""
    rounds: int = 1
    """The total number of rounds in the run; under a time limit, one that is never reached."""
    nets: tuple[Net, ...] = NETS
    """The networks that the draw chooses receivers for, or the one being mixed: `G`, `D`."""
    memory: dict[str, Any] = field(default_factory=dict, repr=False)
    """Tensors and numbers that the node keeps between rounds and in its checkpoints. Each network
    has a memory. A draw gets that of the first of `nets`, and so sees what the mixer stores."""
    layers: Mapping[str, slice] = field(default_factory=dict, repr=False)
    """Where each tensor of `nets` lies in its network's vector, in order. A name begins with the
    network, as in `G.0.weight`. Your own modules' tensors keep their names."""
    losses: Mapping[Net, float] = field(default_factory=dict)
    """The node's mean losses in this round, for `G` and `D`; NaN if it has not trained."""
    merit: Callable[[Tensor], float] = field(default=_no_merit, repr=False)
    """`at.merit(vector)` rates a vector of the network being mixed on the node's own images, from 0
    upward; higher is better. Only a mixer can call it, and no rating is sent."""
    seed: int = 0
    """The run's seed."""
    is_mixing: bool = False
    """Whether a mixer is being called. A mixer gets different random numbers than a draw."""

    @property
    def nodes(self) -> tuple[str, ...]:
        """The ids of all nodes in the run, in the order of the keys of `overlay`."""
        return tuple(self.overlay)

    @cached_property
    def rng(self) -> np.random.Generator:
        """A random number generator seeded from the run's seed, `node`, `round` and `nets`.

        It gives the same numbers in a simulation as on real nodes.
        """
        return self._stream(self.node)

    @cached_property
    def shared_rng(self) -> np.random.Generator:
        """A random number generator that gives every node the same numbers in this round.

        Use it for choices that all nodes must agree on without messages, such as who pairs up.
        """
        return self._stream(EVERYONE)

    def _stream(self, node: str) -> np.random.Generator:
        return stream(self.seed, f"{node} {self.round} {self.nets} {self.is_mixing}", "draws")


@dataclass(frozen=True, kw_only=True)
class Arrival:
    """A network received from a neighbor, as passed to a custom `mix` function."""

    sender: str
    """Id of the neighbor."""
    vector: Tensor
    """A flat float32 copy of the network: its parameters, then its buffers. If it is the late
    answer of a partner, it has the steps added that the receiver has made meanwhile."""
    round: int = 1
    """The round in which the sender sent it. In lockstep this is also the receiver's round."""
    weight: float = 0.5
    """The weight that `gossip` would give this arrival. The node's own vector gets the rest."""
    values: Mapping[str, float] = field(default_factory=dict)
    """The numbers that the sender's `send` has returned, by name. They are finite."""


@dataclass(frozen=True)
class Algorithm:
    """A custom way to exchange networks. Anything that is not given works as in `gossip`.

    >>> def in_turn(at):
    ...     return [at.neighbors[at.round % len(at.neighbors)]]
    >>> def gently(at, own, arrivals):
    ...     return own + sum(0.1 * (arrival.vector - own) for arrival in arrivals)
    >>> gentle = Algorithm(draw=in_turn, mix=gently)
    >>> gentle.draw(Exchange(node="a", neighbors=("b", "c"), overlay={}, round=3))
    ['c']
    """

    draw: Callable[[Exchange], Iterable[str]] | None = None
    """`draw(at)` returns the ids of the neighbors to send to. It is called if any is reachable.
    Without it, neighbors meet in pairs."""
    mix: Callable[[Exchange, Tensor, Sequence[Arrival]], Tensor] | None = None
    """`mix(at, own, arrivals)` returns the node's new vector. It is called for each network that
    has arrivals, but for those that the guard drops."""
    _: KW_ONLY
    send: Callable[[Exchange, Tensor], Message] | None = None
    """`send(at, own)` returns a network's message in this round, for all its receivers: tensors and
    numbers, always of the same names and types. It is not called if a draw has chosen nobody."""
    read: Callable[[Tensor, Message], Tensor] | None = None
    """`read(own, message)` returns the vector that a message stands for, or raises to refuse it. It
    must be quick and keep no state. Without it, that is `message["vector"]`."""
    apart: bool = False
    """Whether receivers are drawn separately for the two networks, as in `gossip-ind`."""
    exchange_every: int | None = None
    """The iterations per round, unless the run's settings give them; `None`: as in `gossip`."""
    name: str = ""
    """The label in a comparison's tables and figures, where `Ours (v2)` becomes `Ours_v2`. Logs and
    folders have `own-LABEL-DIGEST`. It defaults to the variable's or a function's name."""


@dataclass(frozen=True)
class Rule:
    """A custom robust rule that aggregates several vectors into one.

    Use it as `robust.generator` or `robust.discriminator`. A bare function is short for
    `Rule(function)`.

    >>> import torch
    >>> def medoid(vectors, weights, centre):
    ...     return vectors[(torch.cdist(vectors, vectors) @ weights).argmin()]
    >>> rule = Rule(medoid, vectors_min=3)
    >>> rule.aggregate(torch.tensor([[1.0], [2.0], [90.0]]), torch.ones(3) / 3, torch.zeros(1))
    tensor([2.])
    """

    aggregate: Callable[[Tensor, Tensor, Tensor], Tensor]
    """`aggregate(vectors, weights, centre)` combines K finite vectors `(K, P)` into one `(P,)`. The
    weights `(K,)` sum to 1. `centre` `(P,)` is a gossiping node's own vector, or the one that a
    coordinator sent out. It is zero if the vectors are changes or feedback."""
    _: KW_ONLY
    vectors_min: int = 2
    """The fewest vectors that the rule is called with. With fewer, a gossiping node keeps its own
    vector, and a coordinator takes the geometric median."""
    name: str = ""
    """A label like `Algorithm.name`, with the same default."""
