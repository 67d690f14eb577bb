"""What a hostile member of a gossip run says: a seam between its machine and whoever carries its
vectors.

Everything else of it is as in honest nodes, so that an attack needs no second version of anything.
"""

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
    """Replaces what a hostile member sends. It knows of others what it has received.

    Args:
        design: what is run, with an attack.
        node: the member.
    """

    def __init__(self, design: RunPlan, node: str) -> None:
        self._design, self._attack = design, design.config.attack
        self._rng = stream(design.config.seed, node, "attack")
        self._known: dict[Net, dict[str, torch.Tensor]] = {net: {} for net in self._attack.poisoned}
        """The last vector of each peer."""

    def hear(self, arrivals: Sequence[Arrival]) -> None:
        """Keeps what others have sent, if the attack makes use of it."""
        if self._attack.kind in AIMED:
            for arrival in arrivals:
                for net in self._known.keys() & set(arrival.nets):
                    self._known[net][arrival.peer] = part(self._design, arrival, net)

    def tell(self, order: do.SendVector, data: bytes) -> bytes:
        """What is sent in the place of a vector; as long as that.

        Args:
            order: to whom, and which networks.
            data: the honest vector.
        """
        if not order.nets:  # of images it has learned to make others, if it lies about them
            return data
        told, begin = [], 0
        for net in order.nets:
            codec = self._design.codecs[net]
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
    """What speaks for a node, if it is a hostile one. Those that have a coordinator lie to it in
    their work, which knows what is a network and what is feedback."""
    return Speaker(design, node) if node in design.system.peers(design.attackers) else None
