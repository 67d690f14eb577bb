"""Calls a user's draw, mixer and rule, and validates their results, in simulations and daemons.

Shape letters: K vectors, P values of each, S a sample of these.
"""

import math
import reprlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from types import MappingProxyType
from typing import Any, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.mixing.averaging import Incoming, merge, shares
from p2pgan.mixing.own import Algorithm, Arrival, Exchange
from p2pgan.types import NETS, Net
from p2pgan.user_code import blamed, defined_at, one_line

Adjacency = Mapping[str, tuple[str, ...]]
"""The neighbors of every node, in the order of nodes."""

FITTED_VALUES: Final = 4096
"""The minimum number of a vector's values that are sampled to fit a mixer's weights."""

ROUNDING: Final = 1e-6
"""Relative error of a weighted mean in float32: eight times its precision."""

WEIGHT_ERROR: Final = 1e-2
"""The largest rounding error that a logged weight may have."""


class OwnCode(NamedTuple):
    """A user's algorithm and the `FILE:LINE` where it is defined."""

    algorithm: Algorithm
    place: str


@dataclass
class OwnState:
    """What one node's draw and mixer know beside the overlay."""

    memories: dict[Net, dict[str, Any]] = field(default_factory=lambda: {net: {} for net in NETS})
    losses: dict[Net, float] = field(default_factory=lambda: dict.fromkeys(NETS, math.nan))


class Came(NamedTuple):
    """A received network, with the weight that `gossip` gives it."""

    sender: str
    round: int
    incoming: Incoming
    values: Mapping[str, float] = {}


@dataclass(frozen=True, kw_only=True)
class OwnExchange:
    """Calls a user-defined algorithm's `draw` and `mix` functions, and checks their results."""

    code: OwnCode
    first: Adjacency
    """The overlay that the run began with."""
    seed: int
    rounds: int
    layers: Mapping[Net, Mapping[str, slice]] = field(default_factory=dict)

    def targets(
        self,
        node: str,
        state: OwnState,
        round_: int,
        nets: tuple[Net, ...],
        ready: Collection[str],
        now: Adjacency,
    ) -> list[str]:
        """Calls the user's `draw` function, and returns the chosen neighbors that are reachable.

        Args:
            node: the id of the sending node.
            state: its memory and its losses.
            round_: its round, counted from 1.
            nets: the networks to send.
            ready: the neighbors that can be reached.
            now: the current neighbors of every node, as far as this node knows them.
        Raises:
            ConfigError: if `draw` raises, or returns anything but distinct neighbors.
        """
        draw, at = self.code.algorithm.draw, self.at(node, round_, nets, ready, now, state)
        assert draw is not None
        place, hint = defined_at(draw) or self.code.place, _moment(at)
        with blamed("`draw` to run without an error", place, hint):
            drawn: object = draw(at)
            if isinstance(drawn, Iterable) and not isinstance(drawn, str):
                drawn = [str(peer) if isinstance(peer, str) else peer for peer in drawn]
        check_memory(at.memory, "draw", place)
        if not isinstance(drawn, list) or not all(isinstance(peer, str) for peer in drawn):
            expected = f"`draw` to return a list of node ids, such as `{[*at.neighbors[:1]]}`"
            raise ConfigError(expected=expected, got=described(drawn), at=place, hint=hint)
        if len({*drawn}) < len(drawn):
            expected = "`draw` to return each neighbor at most once"
            raise ConfigError(expected=expected, got=described(drawn), at=place, hint=hint)
        for peer in sorted({*drawn} - {*ready}):
            if not self._may_be_drawn(at, peer):
                expected = (
                    f"`draw` to return only the node's neighbors ({described(at.overlay[node])})"
                )
                raise ConfigError(expected=expected, got=described(peer), at=place, hint=hint)
        return sorted({*drawn} & {*ready}, key=self._order(now))

    def _may_be_drawn(self, at: Exchange, peer: str) -> bool:
        """Returns whether the user's `draw` function may name `peer` as a receiver.

        Links change as nodes join and leave. So besides current neighbors, this allows neighbors
        from the start of the run, and any known node if either of the two joined later.
        """
        if peer == at.node or peer not in at.overlay:
            return False
        is_newcomer = at.node not in self.first or peer not in self.first
        return is_newcomer or peer in at.overlay[at.node] + self.first[at.node]

    def arrivals(
        self, round_: int, nets: tuple[Net, ...], states: Sequence[OwnState] = ()
    ) -> list[list[int]]:
        """Calls the user's `draw` for every node, and returns each node's senders, by index.

        Without the nodes' `states`, it is a trial with empty memories and losses of 1.

        Raises:
            ConfigError: if `draw` raises, or returns anything but distinct neighbors.
        """
        heard: dict[str, list[int]] = {node: [] for node in self.first}
        for sender, (node, around) in enumerate(self.first.items()):
            if around:
                state = states[sender] if states else OwnState(losses=dict.fromkeys(NETS, 1.0))
                for peer in self.targets(node, state, round_, nets, around, self.first):
                    heard[peer].append(sender)
        return list(heard.values())

    def at(
        self,
        node: str,
        round_: int,
        nets: tuple[Net, ...],
        ready: Collection[str],
        now: Adjacency,
        state: OwnState,
    ) -> Exchange:
        """Builds the `Exchange` that is passed to the user's `draw` and `mix` functions.

        `ready` holds the node's reachable neighbors, and `now` the current neighbors of every node.
        """
        return Exchange(
            node=node,
            neighbors=tuple(sorted(ready, key=self._order(now))),
            overlay=MappingProxyType(now),
            round=round_,
            rounds=self.rounds,
            nets=nets,
            memory=state.memories[nets[0]],
            layers={name: part for net in nets for name, part in self.layers.get(net, {}).items()},
            losses=MappingProxyType(state.losses),
            seed=self.seed,
        )

    @torch.no_grad()
    def mix(
        self,
        at: Exchange,
        own_P: Tensor,
        came: Sequence[Came],
        own_weight: float,
        merit: Callable[[Tensor], float],
    ) -> list[float]:
        """Calls the user's `mix` function on one network, and writes the result to `own_P`.

        A result that differs from the mean of `gossip` only by rounding is replaced by that mean,
        since training would amplify the difference until it looks like an effect of the rule.

        Returns:
            The share of each received network in the result, as far as it can be told.
        Raises:
            ConfigError: if the function raises, returns an invalid tensor, or stores in its memory
                what cannot be saved.
        """
        mix, order = self.code.algorithm.mix, self._order(at.overlay)
        assert mix is not None
        place, hint = defined_at(mix) or self.code.place, _moment(at)
        arrivals = _arrivals(own_P, came, own_weight)
        copies = [replace(arrival, vector=arrival.vector.clone()) for arrival in arrivals]
        copies.sort(key=lambda arrival: order(arrival.sender))
        with blamed("`mix` to run without an error", place, hint):
            mixed = mix(replace(at, merit=merit, is_mixing=True), own_P.clone(), copies)
        vectors = [own_P, *(arrival.vector for arrival in arrivals)]
        mixed_P = checked_vector(mixed, vectors, "`mix` function", place, hint)
        check_memory(at.memory, "mix", place)
        usual_P = own_P.clone()
        weights = merge(usual_P, [one.incoming for one in came], own_weight)
        rounding_P = ROUNDING * torch.stack(vectors).abs().amax(0)
        if ((mixed_P - usual_P).abs() <= rounding_P).all():
            mixed_P = usual_P
        else:
            weights = fitted_weights(mixed_P, vectors)
        own_P.copy_(mixed_P)
        return weights

    def _order(self, now: Adjacency) -> Callable[[str], int]:
        is_first = len(now) == len(self.first)
        return (self._places if is_first else {node: i for i, node in enumerate(now)}).__getitem__

    @cached_property
    def _places(self) -> Mapping[str, int]:
        return {node: place for place, node in enumerate(self.first)}


def _arrivals(own_P: Tensor, came: Sequence[Came], own_weight: float) -> list[Arrival]:
    """Returns arrivals for which `own + Σ weight (vector - own)` is what `merge` makes of them."""
    means = [one.incoming.weight for one in came if one.incoming.base_P is None]
    of_means = iter(shares(own_weight, means)[1:].tolist())
    arrivals = []
    for sender, round_, (vector_P, weight, base_P), values in came:
        if base_P is None:
            arrival = Arrival(sender=sender, vector=vector_P, weight=next(of_means))
        else:
            share = weight / (own_weight + weight)
            arrival = Arrival(sender=sender, vector=own_P + (vector_P - base_P), weight=share)
        arrivals.append(replace(arrival, round=round_, values=values))
    return arrivals


def check_memory(memory: dict[Any, Any], hook: str, place: str) -> None:
    """Refuses what a checkpoint cannot keep, and gives NumPy's numbers the types that it keeps."""
    memory.update({name: one.item() for name, one in memory.items() if isinstance(one, np.generic)})
    for name, kept in memory.items():
        is_tensor = isinstance(kept, Tensor) and kept.dtype != torch.bfloat16
        is_number = isinstance(kept, float) or (isinstance(kept, int) and abs(kept) < 2**63)
        if not (isinstance(name, str) and (is_tensor or is_number)):
            raise ConfigError(
                expected=f"`{hook}` to store only numbers and non-bfloat16 tensors, with string "
                "keys, in `at.memory`",
                got=f"{described(kept)} with the key `{name!r}`",
                at=place,
            )


def checked_vector(
    made: object, given: Sequence[Tensor], what: str, place: str, hint: str = ""
) -> Tensor:
    """Checks the tensor `made` that a user's function returned for the input tensors `given`.

    Returns it with the dtype and device of the inputs. `what` names the function in an error,
    `place` is its `FILE:LINE`, and `hint` is the error's hint.

    Raises:
        ConfigError: if the result has the wrong shape, or is not finite although the inputs are.
    """
    if not (isinstance(made, Tensor) and made.is_floating_point() and made.shape == given[0].shape):
        expected = f"the {what} to return {described(given[0])}"
        raise ConfigError(expected=expected, got=described(made), at=place, hint=hint)
    made_P = made.detach().to(given[0])
    if not is_finite(made_P) and all(map(is_finite, given)):
        got = "NaN" if made_P.isnan().any() else "infinity"
        raise ConfigError(expected=f"finite numbers from the {what}", got=got, at=place, hint=hint)
    return made_P


def is_finite(vector_P: Tensor) -> Tensor:
    """Returns whether all values are finite. It checks minimum and maximum, to avoid a copy."""
    return torch.stack(vector_P.aminmax()).isfinite().all()


def fitted_weights(made_P: Tensor, vectors: Sequence[Tensor]) -> list[float]:
    """Estimates the share that a user's `mix` function gave each received network, for the log.

    It fits the `w_k` in `made = x + Σ w_k (x_k - x)` by least squares.

    Args:
        made_P: the flattened weights that the function returned.
        vectors: the node's own flattened weights `x`, followed by the received ones `x_k`.
    Returns:
        The shares `w_k`. All are NaN if the result is not a weighted mean, or if the inputs are too
            similar to determine them.
    """
    step, count = max(1, len(made_P) // FITTED_VALUES), len(vectors) - 1
    sample = torch.stack([vector_P[::step] for vector_P in (made_P, *vectors)]).cpu().double()
    if count >= sample.shape[1] or not is_finite(sample):
        return [math.nan] * count
    away_SK, moved_S = (sample[2:] - sample[1]).T, sample[0] - sample[1]
    fit = torch.linalg.lstsq(away_SK, moved_S, driver="gelsd")
    noise = ROUNDING * float(sample.norm(dim=1).max())
    weights_K = fit.solution.clamp(min=0)
    weights_K /= max(1.0, float(weights_K.sum()))
    is_mean = (away_SK @ weights_K - moved_S).norm() <= noise
    is_clear = noise < WEIGHT_ERROR * fit.singular_values[-1]
    weights: list[float] = weights_K.round(decimals=6).tolist()
    return weights if is_mean and is_clear else [math.nan] * count


def described(value: object) -> str:
    """Describes the return value of a user's function, for an error message."""
    if isinstance(value, Tensor):
        return f"a {str(value.dtype).removeprefix('torch.')} tensor of shape {tuple(value.shape)}"
    return (
        "a NumPy array" if isinstance(value, np.ndarray) else f"`{one_line(reprlib.repr(value))}`"
    )


def _moment(at: Exchange) -> str:
    return f"the call was for {' and '.join(at.nets)} of node `{at.node}` in round {at.round}"
