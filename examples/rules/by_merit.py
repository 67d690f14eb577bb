"""Chooses partners by their merit, after PENS (Onoszko et al. 2021, arXiv:2107.08517).

A node rates each generator that arrives on its own images. It first sends at random, and then to
the two neighbors whose generators have suited it best, since those hold images like its own.

p2pgan simulate --algorithm examples/rules/by_merit.py:by_merit
"""

from collections.abc import Sequence

from torch import Tensor

import p2pgan


def draw(at: p2pgan.Exchange) -> list[str]:
    ranked = sorted(at.neighbors, key=lambda peer: -at.memory.get(peer, 0.0))
    liked = ranked if at.round <= at.rounds / 4 else ranked[:2]
    return [liked[at.rng.integers(len(liked))]]


def mix(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    if at.nets == ("G",):
        at.memory.update({arrival.sender: at.merit(arrival.vector) for arrival in arrivals})
    return own + sum(arrival.weight * (arrival.vector - own) for arrival in arrivals)


by_merit = p2pgan.Algorithm(draw, mix)
