"""Sends a weight beside the networks, as in push-sum (Assran et al. 2019, arXiv:1811.10792).

A node gives half of its weight to a random neighbor, and so nobody waits, and the weighted mean of
all networks is kept. Unlike the built-in `push-sum`, it does not send a lost message again.

p2pgan simulate --clock virtual --algorithm examples/rules/push_sum.py:push_sum
"""

from collections.abc import Mapping, Sequence
from typing import Any

from torch import Tensor

import p2pgan


def draw(at: p2pgan.Exchange) -> list[str]:
    return [at.neighbors[at.rng.integers(len(at.neighbors))]]


def send(at: p2pgan.Exchange, own: Tensor) -> dict[str, Tensor | float]:
    at.memory["mass"] = max(at.memory.get("mass", 1.0) / 2, 1e-30)
    return {"vector": own, "mass": at.memory["mass"]}


def read(own: Tensor, message: Mapping[str, Any]) -> Tensor:
    if not 0 < message["mass"] < 1e6:
        raise ValueError("no node can hold this weight")
    return own.copy_(message["vector"])


def mix(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    total = at.memory.get("mass", 1.0) + sum(one.values["mass"] for one in arrivals)
    at.memory["mass"] = total
    return own + sum(one.values["mass"] / total * (one.vector - own) for one in arrivals)


push_sum = p2pgan.Algorithm(draw, mix, send=send, read=read)
