"""Merges only some layers, after FedPer (Arivazhagan et al. 2019, arXiv:1912.00818).

Each node keeps the last layer of its discriminator to itself while it trains. That layer is still
sent, and the last mean covers it, unless the run has `--final none`.

p2pgan simulate --algorithm examples/rules/base_layers.py:base_layers
"""

from collections.abc import Sequence

from torch import Tensor

import p2pgan


def mix(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    mixed = own + sum(arrival.weight * (arrival.vector - own) for arrival in arrivals)
    if at.nets == ("D",):
        last_weight = [name for name in at.layers if name.endswith("weight")][-1]
        head = last_weight.removesuffix("weight")
        for name, values in at.layers.items():
            if name.startswith(head):
                mixed[values] = own[values]
    return mixed


base_layers = p2pgan.Algorithm(mix=mix)
