"""The open transfers of a paired node, and what they have shown of its links.

A transfer on a slow link is not awaited. It is merged after a later round, as its difference from
what the node has sent, which keeps the steps made meanwhile. Slow links take turns.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.pace import WAIT_MIN_S, Pace
from p2pgan.protocol.gossip.strategies import SLOW_ROUNDS
from p2pgan.protocol.instructions import Forget
from p2pgan.protocol.messages import Nets, Offer
from p2pgan.protocol.vectors.exchanges import Exchanges, Parcel

_TRANSFER_SHARE: Final = 0.5
"""A link is slow if a transfer takes more than this share of a round."""

_LATE_MAX: Final = 2
"""The most late merges that may be open. Each corrects the same distance, so more overshoot."""

_LATE_ROUNDS, _LATE_ROUNDS_MAX = 12, 96
"""The rounds for which a late transfer is expected even if nothing of it arrives: at first, and
after several have been given up, since a single chunk may take that long."""

Key = tuple[str, int]
"""A neighbor, and the index of a group of networks."""


@dataclass(slots=True, kw_only=True)
class _Transfer:
    """An exchange in which this node has sent its networks, and has not merged the partner's."""

    exchange: str
    round: int
    sent_s: float
    progress: int
    is_late: bool = False
    """Whether the node has trained since it sent."""
    arrival: Arrival | None = None


@dataclass(slots=True)
class _Link:
    """What a node knows of its transfers with one neighbor, for one group of networks."""

    transfers_s: tuple[float, ...] = ()
    """The times of the last two transfers from it. One slow transfer may be an accident."""
    slow_until: int = 0
    """The first round in which the link gets whole networks again, instead of changes."""
    owed_until: int = 0
    """Until this round it has the next turn on a slow link, because it has found the node busy."""
    late_rounds: int = _LATE_ROUNDS


class Transfers:
    """Has at most one open transfer with each neighbor and group. `round` is the node's own."""

    def __init__(self, core: Core, exchanges: Exchanges, pace: Pace) -> None:
        self._core, self._exchanges, self._pace = core, exchanges, pace
        self.open: dict[Key, _Transfer] = {}
        self._links: defaultdict[Key, _Link] = defaultdict(_Link)

    @property
    def slowest_s(self) -> float:
        """The usual time of a transfer on the node's slowest link; 0 if none is known."""
        return max([0.0, *(min(one.transfers_s, default=0.0) for one in self._links.values())])

    @property
    def slow_s(self) -> float:
        return max(_TRANSFER_SHARE * self._pace.round_s, WAIT_MIN_S)

    def is_slow(self, key: Key) -> bool:
        return min(self._links[key].transfers_s, default=0.0) > self.slow_s

    def wants_changes(self, key: Key, round: int) -> bool:
        """Returns whether a link has lately been too slow for whole networks."""
        return round < self._links[key].slow_until

    def can_send(self, key: Key, round: int) -> bool:
        """Returns whether a transfer may begin, given that it may turn out to be late."""
        late = sum(group == key[1] for _, group in self.open)
        link = self._links[key]
        if not link.transfers_s:
            return late < _LATE_MAX
        if not self.is_slow(key):
            return late <= _LATE_MAX
        if self._outlasts_run(link):
            return False
        owed = [
            other
            for other, one in self._links.items()
            if other[1] == key[1] and one.owed_until > round and not self._outlasts_run(one)
        ]
        return not late and (key in owed or not owed)

    def _outlasts_run(self, link: _Link) -> bool:
        """Returns whether another transfer with a partner would only delay the last step."""
        return min(link.transfers_s, default=0.0) > self._pace.left_s

    def owe_turn(self, key: Key, until_round: int) -> None:
        self._links[key].owed_until = until_round

    def send(self, key: Key, nets: Nets, round: int, parcel: Parcel) -> None:
        exchange = self._exchanges.send(key[0], nets, round=round, parcel=parcel)
        self.open[key] = _Transfer(
            exchange=exchange, round=round, sent_s=self._core.now, progress=parcel.number
        )

    def arrived(self, key: Key, arrival: Arrival, round: int) -> None:
        """Keeps the partner's networks for the next merge, and times their link."""
        if (transfer := self.open.get(key)) is None:
            self._exchanges.discard((arrival,), "unanswered")
            return
        transfer.arrival, link = arrival, self._links[key]
        link.transfers_s = (*link.transfers_s[-1:], self._core.now - transfer.sent_s)
        rounds = round - transfer.round
        link.late_rounds = min(max(_LATE_ROUNDS, 2 * rounds), _LATE_ROUNDS_MAX)
        if self.is_slow(key):
            link.slow_until = round + SLOW_ROUNDS
        self._pace.transfer_s = min(t for one in self._links.values() for t in one.transfers_s)

    def expire(self, key: Key, offer: Offer | None, round: int) -> bool:
        """Returns whether to give up a transfer, given the partner's latest `offer`.

        If the link may only be slow, its next transfer gets more time.
        """
        transfer, link = self.open[key], self._links[key]
        is_overtaken = offer is not None and offer.round > transfer.round
        is_lost = is_overtaken or not self._exchanges.is_moving(key[0], transfer.sent_s)
        is_over = is_lost and round > transfer.round + link.late_rounds
        if is_over and not is_overtaken:
            link.late_rounds = min(3 * link.late_rounds, _LATE_ROUNDS_MAX)
        return is_over

    def forget_link(self, key: Key) -> None:
        self._links.pop(key, None)

    def discard(self, keys: Sequence[Key], reason: str) -> None:
        for transfer in map(self.open.pop, keys):
            self._core.emit(Forget(exchange=transfer.exchange))
            if transfer.arrival is not None:
                self._exchanges.discard((transfer.arrival,), reason)
