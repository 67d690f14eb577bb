"""Sends only the weights that have moved most, after top-k SGD (Stich et al. 2018).

A node remembers the value that it last sent of each weight, so small changes add up until they are
sent. The receiver averages the weights that came, and keeps the others.

p2pgan compare --algorithms gossip,examples/rules/top_k.py:top_k
"""

from collections.abc import Mapping

from torch import Tensor

import p2pgan

SHARE = 0.1


def send(at: p2pgan.Exchange, own: Tensor) -> dict[str, Tensor]:
    told = at.memory.setdefault("told", own.new_zeros(len(own)))
    places = (own - told).abs().topk(max(1, round(SHARE * len(own)))).indices
    told[places] = own[places]
    return {"places": places.int(), "weights": own[places].half()}


def read(own: Tensor, message: Mapping[str, Tensor]) -> Tensor:
    own[message["places"]] = message["weights"].to(own)
    return own


top_k = p2pgan.Algorithm(send=send, read=read)
