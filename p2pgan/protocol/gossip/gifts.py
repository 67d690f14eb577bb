"""Fetches a newcomer's initial networks (the "gift") from a neighbor.

The newcomer asks one neighbor at a time. It asks the next one after `ASK_AGAIN_S`, because a
neighbor that has not trained yet does not answer.
"""

from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Adopt, CancelTimer, SetTimer
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Fetch, Nets
from p2pgan.protocol.vectors.exchanges import Exchanges, Parcel
from p2pgan.types import NETS

FETCH_TIMER: Final = "fetch"

ASK_AGAIN_S: Final = 5.0
"""The timeout of a fetch. A few megabytes arrive sooner on all but the slowest links."""


class Gifts:
    """Lets a node that joins a running training start from a neighbor's weights (the "gift").

    It requests the weights on the joining node, and answers such requests on the others.
    Invariants: only a joining node asks; received weights are kept until they are loaded.
    """

    __slots__ = ("_asked", "_core", "_exchanges", "_given_s", "_is_waiting", "_neighborhood",
                 "_owed", "_tried", "arrival", "is_wanted")  # fmt: skip

    def __init__(
        self, core: Core, neighborhood: Neighborhood, exchanges: Exchanges, *, is_wanted: bool
    ) -> None:
        self._core, self._neighborhood, self._exchanges = core, neighborhood, exchanges
        self.is_wanted = is_wanted
        """Whether we still wait for initial networks."""
        self._tried: set[str] = set()
        """The neighbors asked in this pass."""
        self._asked: set[str] = set()
        """All neighbors ever asked; the first gift from any of them is taken."""
        self._is_waiting = False
        """Whether the latest request has not timed out yet."""
        self._given_s: dict[str, float] = {}
        """When each newcomer last got a gift."""
        self._owed: set[str] = set()
        """Newcomers that asked before our own connection to them was made."""
        self.arrival: Arrival | None = None
        """The gift that is being adopted."""

    def ask_again(self) -> None:
        """Asks the next neighbor for initial weights, because the last request has timed out."""
        self._is_waiting = False
        self.welcomed()

    def welcomed(self) -> None:
        """Asks a connected neighbor for initial weights, if they are needed and no request is
        pending."""
        ready = self._neighborhood.ready()
        is_due = self.is_wanted and self.arrival is None and not self._is_waiting
        if not is_due or not ready:
            return
        untried = [peer for peer in ready if peer not in self._tried]
        if not untried:
            self._tried.clear()
            untried = list(ready)
        peer = untried[0]
        self._tried.add(peer)
        self._asked.add(peer)
        self._is_waiting = True
        link = self._neighborhood.links[peer]
        self._neighborhood.say(link, Fetch(clock=self._core.tick()))
        self._core.emit(SetTimer(name=FETCH_TIMER, at_s=self._core.now + ASK_AGAIN_S))

    def owes(self, link: Link) -> bool:
        """Returns whether the peer on `link` has asked for initial weights and still waits for
        them."""
        return link.peer in self._owed

    def give(self, link: Link, *, round: int, iterations: int, nets: Nets = NETS) -> None:
        """Sends this node's weights to a joining node that asked for them, as its initial weights.

        If that node is not connected yet, the request is remembered. Repeated requests within
        `ASK_AGAIN_S` seconds are ignored.
        """
        now, links = self._core.now, self._neighborhood.links
        self._owed &= links.keys()  # partial views forget links
        self._given_s = {peer: at_s for peer, at_s in self._given_s.items() if peer in links}
        if now < self._given_s.get(link.peer, -ASK_AGAIN_S) + ASK_AGAIN_S:
            return
        if link.is_ready:
            self._owed.discard(link.peer)
            self._given_s[link.peer] = now
            parcel = Parcel(purpose="gift", number=iterations)
            self._exchanges.send(link.peer, nets, round=round, parcel=parcel)
        else:
            self._owed.add(link.peer)

    def unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse received initial networks, or an empty string."""
        is_due = self.is_wanted and self.arrival is None and arrival.peer in self._asked
        return "" if is_due else "not_asked"

    def take(self, arrival: Arrival) -> None:
        """Starts loading the received initial networks."""
        self.arrival = arrival
        self._core.emit(CancelTimer(name=FETCH_TIMER))
        self._core.emit(Adopt(arrival=arrival))

    def adopted(self) -> Arrival:
        """Logs that the received initial weights have been loaded, and returns them."""
        arrival = self.arrival
        assert arrival is not None, "nothing was given"
        self._exchanges.mixed(arrival, weight=1.0, round=arrival.round)
        self.end()
        return arrival

    def end(self) -> None:
        """Stops waiting for initial weights from a neighbor. Any that arrive later are refused."""
        if self.is_wanted:
            self._core.emit(CancelTimer(name=FETCH_TIMER))
        self.is_wanted, self.arrival = False, None

    def held_bytes(self) -> int:
        return len(self.arrival.data) if self.arrival is not None else 0
