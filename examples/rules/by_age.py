"""Weighs by age, after FedAsync (Xie et al. 2019, arXiv:1903.03934).

An arrival that is `d` rounds older than the node's own networks counts `1 / sqrt(1 + d)` times as
much. In lockstep none is older, so this is then `gossip`.

p2pgan simulate --clock virtual --algorithm examples/rules/by_age.py:by_age
"""

from collections.abc import Sequence

from torch import Tensor

import p2pgan


def mix(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    mixed = own.clone()
    for arrival in arrivals:
        age = max(0, at.round - arrival.round)
        mixed += arrival.weight / (1 + age) ** 0.5 * (arrival.vector - own)
    return mixed


by_age = p2pgan.Algorithm(mix=mix)
