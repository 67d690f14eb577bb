"""Pairs the arrivals of a `Mix` instruction with their coefficients and data."""

from typing import NamedTuple

import msgspec

from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival


class MixedArrival(NamedTuple):
    """Received weights to mix in, with their mixing coefficient.

    `base`, if set, holds weights that this node sent earlier. Then a share of the difference
    between the received weights and `base` is added, instead of taking a mean.
    """

    exchange: str
    arrival: Arrival
    weight: float
    base: Arrival | None


def parts_of(order: do.Mix) -> list[MixedArrival]:
    """Returns the messages of a `Mix` instruction, each with its coefficient and its data.

    Where the instruction refers by id to weights that this node sent earlier, they are filled in.
    """
    weights = order.weights or (1.0,) * len(order.arrivals)
    parts = []
    for arrival, weight in zip(order.arrivals, weights, strict=True):
        filled = (
            arrival
            if arrival.data
            else msgspec.structs.replace(arrival, data=order.kept[arrival.exchange])
        )
        base = order.bases.get(arrival.exchange)
        sent = None if base is None else msgspec.structs.replace(arrival, data=order.kept[base])
        parts.append(MixedArrival(arrival.exchange, filled, weight, sent))
    return parts
