"""What a paired node believes when a neighbor claims to be ahead, in progress or in time.

Networks that are ahead replace a node's own, and a time that is further ends its training. A node
therefore believes no more than the second highest claim of its neighbors, and asks them for theirs
when one claims more. A single claim has to do only where no second can be expected.
"""

import math
from collections.abc import Iterable
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.gossip.pace import TIME_NEWS_S, Pace
from p2pgan.protocol.gossip.shares import ROUND
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_SECONDS, Standing

_ASKED_MAX: Final = 4
"""The most neighbors that a node asks for their standing in one round."""

_ROUNDS_CREDITED: Final = 2
"""The most rounds that a neighbor is taken to have trained since its claim. A node that sits out a
round, as one of three does, has no newer claim than that."""

_NEWCOMER_MERGES: Final = 4
"""After so many merges, a node that began late or has resumed counts as being in step."""


class Claims:
    """The latest claims of one node's neighbors."""

    def __init__(self, core: Core, neighborhood: Neighborhood, pace: Pace) -> None:
        self._core, self._neighborhood, self._pace = core, neighborhood, pace
        self._progress: dict[tuple[str, int], tuple[int, int]] = {}
        """The claim of each neighbor for each group, with this node's `_rounds` at that time."""
        self._began_s: dict[str, float] = {}
        """When the run began according to each neighbor, on this node's clock."""
        self._rounds, self._asked_round = 0, -1
        self._merges = 0
        self.is_late = False
        """Whether the node knows by itself that it has not been in the run from the start."""

    def stood_still(self) -> None:
        """Makes the node as unsure of the time as one that has come late."""
        self.is_late, self._merges = True, 0
        self._began_s.clear()

    def trained(self) -> None:
        self._rounds += 1

    def merged(self) -> None:
        self._merges += 1

    @property
    def _is_newcomer(self) -> bool:
        """Whether it has come late to a place where its one other neighbor may be as late."""
        is_new = self.is_late and self._merges < _NEWCOMER_MERGES
        return is_new and len(self._neighborhood.ready()) <= 2

    def note_progress(self, peer: str, group: int, progress: int) -> None:
        self._progress[peer, group] = progress, self._rounds

    def believed_progress(self, peer: str, group: int, progress: int) -> int:
        """Notes a partner's claim, and returns as much of it as another neighbor confirms."""
        self.note_progress(peer, group, progress)
        if self._is_newcomer or {*self._neighborhood.ready()} <= {peer}:
            return progress
        others = (
            claim + ROUND * min(self._rounds - rounds, _ROUNDS_CREDITED)
            for (other, of_group), (claim, rounds) in self._progress.items()
            if other != peer and of_group == group
        )
        return min(progress, max(others, default=0))

    def hear_time(self, peer: str, used_s: float) -> bool:
        """Moves the node's clock as far as it believes. Returns whether the claim goes further."""
        now, limit = self._core.now, self._pace.limit
        if not (used_s and limit.is_set):
            return False
        self._began_s[peer] = now - used_s
        began_s = _smallest(self._began_s.values(), 0 if self._is_newcomer else 1)
        if began_s < math.inf:
            limit.hear(now - began_s, now)
        return used_s > limit.used_s(now) + TIME_NEWS_S

    def ask_others(self, peer: str, progress: list[int]) -> None:
        """Asks for a second opinion on what `peer` has claimed, at most once in a round."""
        others = [other for other in self._neighborhood.ready() if other != peer]
        if others and self._asked_round < self._rounds:
            self._asked_round, first = self._rounds, self._rounds * _ASKED_MAX % len(others)
            for other in (others[first:] + others[:first])[:_ASKED_MAX]:
                self.tell(other, progress, asks=True)

    def tell(self, peer: str, progress: list[int], *, asks: bool = False) -> None:
        if peer in self._neighborhood.ready():
            used_s = min(self._pace.limit.used_s(self._core.now), MAX_SECONDS)
            clock = self._core.tick()
            standing = Standing(clock=clock, progress=tuple(progress), used_s=used_s, asks=asks)
            self._core.emit(Send(peer=peer, message=standing))

    def forget(self, peer: str) -> None:
        self._began_s.pop(peer, None)
        self._progress = {key: one for key, one in self._progress.items() if key[0] != peer}


def _smallest(values: Iterable[float], place: int) -> float:
    """Returns the value at this place in rising order, or infinity if there are too few."""
    return next(iter(sorted(values)[place:]), math.inf)
