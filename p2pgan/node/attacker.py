"""Forges the vectors of a hostile peer."""

from collections.abc import Sequence

import torch

from p2pgan.mixing.attacks import AIMED, Crowd, forged
from p2pgan.node.receiving import part, read, written
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.run.plan import RunPlan
from p2pgan.seeds import stream
from p2pgan.types import Net


class Speaker:
    """Forges a hostile peer's vectors on their way from the machine to the wire.

    The rest of the node is an honest one. An attacker knows of other nodes only what it has
    received.
    """

    def __init__(self, design: RunPlan, node: str) -> None:
        self._plan, self._attack = design, design.config.attack
        self._rng = stream(design.config.seed, node, "attack")
        self._known: dict[Net, dict[str, torch.Tensor]] = {net: {} for net in self._attack.poisoned}
        """The last vector of each peer."""

    def hear(self, arrivals: Sequence[Arrival]) -> None:
        """Remembers received vectors, if the attack uses them."""
        if self._attack.kind in AIMED:
            for arrival in arrivals:
                for net in self._known.keys() & set(arrival.nets):
                    self._known[net][arrival.peer] = part(self._plan, arrival, net)

    def tell(self, order: do.SendVector, data: bytes) -> bytes:
        """A forgery of the same length as the honest vector."""
        if not order.nets:  # images are poisoned by training, not here
            return data
        told, begin = [], 0
        for net in order.nets:
            codec = self._plan.codecs[net]
            end = begin + codec.bytes
            own = data[begin:end]
            if net in self._known:
                forged_E = self._forged(net, read(codec, own), order.peer)
                own = written(codec.encode(forged_E[None]))
            told.append(own)
            begin = end
        return b"".join(told)

    def _forged(self, net: Net, own_E: torch.Tensor, receiver: str) -> torch.Tensor:
        known = self._known[net]
        crowd = Crowd.of(torch.stack(list(known.values()))) if known else None
        return forged(self._attack, own_E, self._rng, known.get(receiver), crowd)


def speaker(design: RunPlan, node: str) -> Speaker | None:
    """The attacker of a hostile peer. Hostile workers lie in their work instead, which can tell
    networks from feedback."""
    return Speaker(design, node) if node in design.system.peers(design.attackers) else None
