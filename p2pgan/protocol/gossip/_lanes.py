"""Paces pushes for each link, so that a slow link holds up no fast one.

A link gets no new transfer until its last one is answered or counts as lost. Slow links also take
turns, because what makes them slow may be the node's own uplink, on which transfers at the same
time would all be late.
"""

from collections.abc import Sequence
from typing import Final

from p2pgan.protocol.vectors.exchanges import Exchanges

_UNTRIED_MAX: Final = 2
"""A link of unknown speed is tried while fewer transfers than this are under way."""


class Lanes:
    """Knows which links have room for a push of one group of networks."""

    def __init__(self, exchanges: Exchanges) -> None:
        self._exchanges = exchanges
        self._open: dict[str, tuple[str, float]] = {}
        """The id and the time of the transfer that is under way to each neighbor."""
        self._is_slow: dict[str, bool] = {}
        """Whether the latest transfer to each neighbor has outlasted a round."""

    def end_round(self) -> None:
        for peer, transfer in [*self._open.items()]:
            if self._exchanges.is_under_way(*transfer):
                self._is_slow[peer] = True
            else:
                del self._open[peer]

    def is_sending(self, since_s: float) -> bool:
        return any(sent_s <= since_s for _, sent_s in self._open.values())

    def with_room(self, peers: Sequence[str]) -> list[str]:
        """Returns those of the `peers` whose links have room, if all of these get a push."""
        chosen: list[str] = []
        taken = len(self._open)
        for peer in peers:
            is_slow = self._is_slow.get(peer)
            if is_slow is False:
                chosen.append(peer)
            elif taken < (1 if is_slow else _UNTRIED_MAX):
                chosen.append(peer)
                taken += 1
        return chosen

    def sent(self, peer: str, exchange: str, now: float) -> None:
        self._open[peer], self._is_slow[peer] = (exchange, now), False
