"""The neighbors that a node talks to in the last mean or in the vote.

If all nodes of a complete overlay told each other of every step, a hundred nodes would send
100,000 messages. A node with many neighbors therefore talks only to a few *hubs*, which talk to
all, and to any node that talks to it. That misses nobody as long as the hubs answer, and reach the
same nodes as it does. From the moment that this is in doubt, the node talks to all its neighbors.
"""

import heapq
import math
import zlib
from collections.abc import Collection, Sequence
from functools import cached_property
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.links.neighborhood import Neighborhood

FEW_NEIGHBORS: Final = 16
"""A node with no more neighbors than these talks to all of them, and answers each at once."""

_HUBS: Final = 3
"""With so many, no single hub decides what a node believes of the run's progress."""


def precedence(node: str) -> tuple[int, str]:
    """Orders equal nodes as roots. It is a hash, since they often finish in the order of ids."""
    return zlib.crc32(node.encode()), node


class Contacts:
    """One node's contacts in one step of the ending."""

    def __init__(self, core: Core, neighborhood: Neighborhood) -> None:
        self._core, self._neighborhood = core, neighborhood
        self._callers: set[str] = set()
        self._is_in_doubt = False
        self._widened_s = -math.inf
        self._reach: tuple[Sequence[str] | None, int] = None, 0
        """The ready neighbors, and the checksum that was computed for them."""

    @cached_property
    def _hubs(self) -> set[str]:
        """The hubs, as of the node's first part in the step. Empty if it talks to all."""
        ready, us = self._neighborhood.ready(), self._core.us.node
        hubs = {*heapq.nlargest(_HUBS, (us, *ready), key=precedence)}
        return set() if us in hubs or len(ready) <= FEW_NEIGHBORS else hubs

    def ready(self) -> Sequence[str]:
        """Returns the contacts that are connected, sorted by id."""
        if not self._hubs:
            return self._neighborhood.ready()
        links, contacts = self._neighborhood.links, sorted(self._hubs | self._callers)
        return [peer for peer in contacts if peer in links and links[peer].is_ready]

    def since_s(self, peer: str) -> float:
        """Returns the time before which a neighbor had no cause to say anything."""
        return -math.inf if peer in self._callers else self._widened_s

    def is_left_to_hubs(self, peer: str) -> bool:
        is_contact = not self._hubs or peer in self._hubs or peer in self._callers
        return not is_contact and self._is_reached(peer)

    def _is_reached(self, peer: str) -> bool:
        # A node that has left still counts, since its neighbors do not hear that at the same time.
        link = self._neighborhood.links.get(peer)
        return link is not None and (link.is_ready or link.left)

    @property
    def reach(self) -> int:
        """What the node's messages say of its contacts, as `Branch.reach`."""
        return 0 if self._hubs else self._checksum()

    def _checksum(self) -> int:
        ready = self._neighborhood.ready()
        if self._reach[0] is not ready:
            nodes = [self._core.us.node, *filter(self._is_reached, self._neighborhood.links)]
            self._reach = ready, zlib.crc32("\n".join(sorted(nodes)).encode()) or 1
        return self._reach[1]

    def hear(self, peer: str, reach: int) -> None:
        self._callers.add(peer)
        self._is_in_doubt |= peer in self._hubs and reach != self._checksum()

    def widen(self, present: Collection[str]) -> bool:
        """Turns to all neighbors unless the hubs are `present` and will do. Returns if it did."""
        if not self._hubs or (self._hubs.issubset(present) and not self._is_in_doubt):
            return False
        self._hubs, self._widened_s = set(), self._core.now
        return True
