"""What a hostile member sends in the place of its own vector.

Attacks on gradients, as the literature has them, become attacks on vectors: here it is networks
that are exchanged. All are functions of the member's own vector and of what it knows of the others.

Shape letters: K vectors that are known, P values of one.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.robust import AIMED as AIMED
from p2pgan.config.robust import USUAL_STRENGTH, AttackConfig
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import Net


class Crowd(NamedTuple):
    """Statistics of the other nodes' vectors."""

    mean_P: Tensor
    deviation_P: Tensor
    """Standard deviation of each value."""

    @classmethod
    def of(cls, known_KP: Tensor) -> "Crowd":
        deviation_P, mean_P = torch.std_mean(known_KP, 0, correction=0)
        return cls(mean_P, deviation_P)


def attackers(config: AttackConfig, nodes: Sequence[str], seed: int) -> frozenset[str]:
    """The hostile members of a run; every process finds the same."""
    if config.kind == "none":
        return frozenset()
    if config.members:
        return frozenset(config.members)
    rng = stream(seed, EVERYONE, "attackers")
    count = min(config.nodes, len(nodes))
    return frozenset(nodes[index] for index in rng.choice(len(nodes), count, replace=False))


def forged(
    config: AttackConfig,
    own_P: Tensor,
    rng: np.random.Generator,
    receiver_P: Tensor | None = None,
    crowd: Crowd | None = None,
) -> Tensor:
    """What is sent in the place of a vector.

    - `dissensus` pushes the receiver away from the others (He, Karimireddy and Jaggi,
      *Byzantine-robust decentralized learning via ClippedGossip*, 2022, section 5). Theirs cancels
      what honest neighbors do in one exchange, of which it knows all weights; ours has a strength.
    - `little` stays within what is usual in every value (Baruch, Baruch and Goldberg, *A little is
      enough*, 2019). They derive the strength from the numbers of nodes.

    Args:
        config: kind and strength.
        own_P: the member's own vector, which is left as it is.
        rng: its stream `attack`.
        receiver_P: the receiver's vector, as far as known; `None`: unknown.
        crowd: what is known of the others; `None`: nothing.
    Returns:
        A new vector; for attacks that need to know more, the own one.
    """
    strength = config.strength
    if strength is None:
        strength = USUAL_STRENGTH.get(config.kind, 1.0)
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
    """Normal numbers, so many times as large as those of a vector."""
    size = strength * float(own_P.square().mean().sqrt())
    return size * torch.from_numpy(rng.standard_normal(len(own_P), dtype=np.float32)).to(own_P)


class Liar:
    """A hostile member that does not know the others' vectors, such as a worker."""

    STATE = ("_rng",)

    def __init__(self, config: AttackConfig, node: str, seed: int) -> None:
        self._config, self._rng = config, stream(seed, node, "attack")

    def sent(self, net: Net, own: Tensor) -> Tensor:
        """The forgery that replaces a tensor of a network."""
        if net not in self._config.poisoned:
            return own
        return forged(self._config, own.flatten(), self._rng).view_as(own)
