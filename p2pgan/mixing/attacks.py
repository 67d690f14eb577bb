"""Forges the vectors that an attacker sends instead of its own.

The literature attacks gradients. Here nodes exchange networks, so the attacks apply to network
vectors. Each is a function of the attacker's own vector and of the other vectors that it knows.

Shape letters: K known vectors, P values per vector.
"""

from collections.abc import Sequence
from typing import ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.robust import USUAL_STRENGTH, AttackConfig
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import Net


class Crowd(NamedTuple):
    """The element-wise mean and standard deviation of other nodes' flattened network weights.

    Some attacks use these statistics to forge weights.
    """

    mean_P: Tensor
    deviation_P: Tensor
    """Standard deviation of each value."""

    @classmethod
    def of(cls, known_KP: Tensor) -> Crowd:
        deviation_P, mean_P = torch.std_mean(known_KP, 0, correction=0)
        return cls(mean_P, deviation_P)


def attackers(config: AttackConfig, nodes: Sequence[str], seed: int) -> frozenset[str]:
    """Returns the ids of the nodes that act as attackers, to test robust aggregation.

    Unless `config` names them, they are sampled with `seed`, so every process gets the same set.
    """
    if config.kind == "none":
        return frozenset()
    if config.members:
        return frozenset(config.members)
    rng = stream(seed, EVERYONE, "attackers")
    count = min(config.nodes, len(nodes))
    chosen = rng.choice(len(nodes), count, replace=False).tolist()
    return frozenset(nodes[index] for index in chosen)


def strength_of(config: AttackConfig) -> float:
    return USUAL_STRENGTH.get(config.kind, 1.0) if config.strength is None else config.strength


def forged(
    config: AttackConfig,
    own_P: Tensor,
    rng: np.random.Generator,
    receiver_P: Tensor | None = None,
    crowd: Crowd | None = None,
) -> Tensor:
    """Returns the forged weights that an attacking node sends in place of its real network.

    A "vector" below is a network's flattened weights. Two attacks come from the literature:

    - `dissensus` pushes the receiver away from the others (He, Karimireddy and Jaggi,
      *Byzantine-robust decentralized learning via ClippedGossip*, 2022, section 5). Their attack
      knows all mixing weights and cancels the honest neighbors' effect; ours has a fixed strength.
    - `little` keeps every value within its usual range (Baruch, Baruch and Goldberg, *A little is
      enough*, 2019). They derive the strength from the numbers of nodes.

    Args:
        config: the kind and strength of the attack.
        own_P: the attacker's own vector, which is not modified.
        rng: the attacker's random stream `attack`.
        receiver_P: the last known vector of the receiver, or `None`.
        crowd: statistics of the other nodes' vectors, or `None` if they are unknown.
    Returns:
        A new vector. It is a copy of `own_P` if the attack lacks the information that it needs.
    """
    strength = strength_of(config)
    match config.kind:
        case "sign-flip":
            return -strength * own_P
        case "scaled":
            return strength * own_P
        case "noise":
            return _noise(own_P, strength, rng)
        case "free-rider" if strength:
            return own_P + _noise(own_P, strength, rng)
        case "dissensus" if receiver_P is not None and crowd is not None:
            return receiver_P + strength * (receiver_P - crowd.mean_P)
        case "little" if crowd is not None:
            return crowd.mean_P - strength * crowd.deviation_P
        case _:
            return own_P.clone()


def _noise(own_P: Tensor, strength: float, rng: np.random.Generator) -> Tensor:
    """Returns Gaussian noise whose scale is `strength` times the root mean square of `own_P`."""
    size = strength * float(own_P.square().mean().sqrt())
    return size * torch.from_numpy(rng.standard_normal(len(own_P), dtype=np.float32)).to(own_P)


class Liar:
    """Forges what an attacking node sends, using only that node's own values.

    It serves nodes that never see the networks of others, such as a coordinator's workers.
    """

    STATE: ClassVar = {"rng": "_rng"}

    def __init__(self, config: AttackConfig, node: str, seed: int) -> None:
        self._config, self._rng = config, stream(seed, node, "attack")

    def sent(self, net: Net, own: Tensor) -> Tensor:
        """Returns what the attacker sends in place of `own`, its real tensor for network `net`.

        That is `own` itself if the attack does not target `net`.
        """
        if net not in self._config.poisoned:
            return own
        return forged(self._config, own.flatten(), self._rng).view_as(own)
