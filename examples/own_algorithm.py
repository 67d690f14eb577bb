"""Gossip on an exponential graph: after log2(n) rounds, each node has a part of all others.

python examples/own_algorithm.py
p2pgan simulate --algorithm examples/own_algorithm.py:exponential
"""

from collections.abc import Sequence

from torch import Tensor

import p2pgan


def draw(at: p2pgan.Exchange) -> list[str]:
    hop = 1 << at.round % (len(at.nodes) - 1).bit_length()
    return [at.nodes[(at.nodes.index(at.node) + hop) % len(at.nodes)]]


def mix(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    return own + sum(a.weight / (1 + abs(at.round - a.round)) * (a.vector - own) for a in arrivals)


exponential = p2pgan.Algorithm(draw, mix, name="exponential")
if __name__ == "__main__":
    print(p2pgan.simulate(nodes=8, algorithm=exponential, iterations=400))
