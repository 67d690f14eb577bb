"""Asynchronous pairwise averaging (AD-PSGD, Lian et al. 2018).

This is the algorithm `ad-psgd`. The pairs of the default exchange are in `_fresh_pairs.py`.

After a round, a node sends its networks to one neighbor, which answers at once with its own. Each
mixes when its current training ends, by difference: it adds half of what it received minus half of
what it sent, the base. The two changes cancel, so the sum is kept though neither node waits.

A base must not be older than the last mix: two steps computed from the same distance overshoot, and
frequent partners would oscillate. So a node gives up its request when it mixes, after `PATIENCE`
rounds, or when the connection breaks. A late answer is averaged like any vector. Late and lost
answers do not keep the sum.

A node with an open request still answers others, or simultaneous requests would block all nodes. If
two nodes ask each other, only the lower id is answered; otherwise they would trade places.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.strategies import Strategy
from p2pgan.protocol.instructions import Forget, Mix
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel

PATIENCE: Final = 20
"""Rounds to wait for an answer: ten for each direction."""


@dataclass(slots=True, kw_only=True)
class Request:
    """A request to average weights that this node sent to `peer`, and that has no reply yet."""

    peer: str
    exchange: str
    rounds: int = 0
    """Rounds waited so far."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Half:
    """A peer's weights that wait to be averaged, with the id of the weights that we sent to it.

    The node will add half of the difference between the two to its own weights.
    """

    arrival: Arrival
    base: str
    """The exchange id of the vector that we sent; empty for a late answer."""


class Pairs(Strategy):
    """The exchange strategy of AD-PSGD: a node averages its weights with one neighbor at a time.

    Invariant: a node has at most one unanswered request of its own, one reply that is not yet
    averaged in, and one peer's request that is not yet averaged in.
    """

    __slots__ = ("_answered", "_given_up", "_held", "_is_mixing", "_request", "_round", "_taken")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        self._round = 0
        """The last round trained; at 0 there are no networks to answer with."""
        self._is_mixing = False
        self._held: Arrival | None = None
        """A request that came while we were mixing."""
        self._request: Request | None = None
        self._given_up: dict[str, str] = {}
        """The id of the latest abandoned request to each peer."""
        self._answered: Half | None = None
        """A peer's request that we have answered."""
        self._taken: Half | None = None
        """The answer to our request."""

    # -- rounds ------------------------------------------------------------------------------------

    def go_on(self, ready: Sequence[str], round: int) -> None:
        self._is_mixing = False
        held, self._held = self._held, None
        if held is not None and held.peer in ready:
            self._answer(held)
        elif held is not None:
            self.exchanges.discard((held,), "unanswered")
        if self._request is not None:
            self._request.rounds += 1
            if self._request.rounds < PATIENCE:
                return
            self._give_up(self._request)
        if ready:
            self._ask(ready, round)

    def _ask(self, ready: Sequence[str], round: int) -> None:
        (nets,) = self.settings.groups
        for peer in self.drawn(ready)[:1]:
            parcel = Parcel(purpose="pair")
            exchange = self.exchanges.send(peer, nets, round=round, parcel=parcel)
            self._request = Request(peer=peer, exchange=exchange)

    def take(self, round: int) -> Mix | None:
        self._round = round
        halves = [half for half in (self._answered, self._taken) if half is not None]
        self._answered = self._taken = None
        if not halves:
            return None
        self._is_mixing = True
        if self._request is not None:
            self._give_up(self._request)
        bases = {half.arrival.exchange: half.base for half in halves if half.base}
        return Mix(arrivals=tuple(half.arrival for half in halves), bases=bases)

    # -- pairs -------------------------------------------------------------------------------------

    def unwanted(self, arrival: Arrival) -> str:
        peer = arrival.peer
        if arrival.purpose == "answer":
            is_awaited = self._is_awaited(arrival)
            is_late = self._given_up.get(peer) == arrival.answers
            return "" if (is_awaited or is_late) and self._taken is None else "late"
        can_answer = self._round > 0 and peer in self.neighborhood.ready()
        is_paired = self._answered is not None or self._held is not None
        crosses = self._request is not None and self._request.peer == peer
        is_first = crosses and self.core.us.node < peer
        return "" if can_answer and not is_paired and not is_first else "busy"

    def keep(self, arrival: Arrival) -> None:
        if arrival.purpose == "answer":
            self._take_answer(arrival)
        elif arrival.purpose == "pair" and self._is_mixing:
            self._held = arrival
        elif arrival.purpose == "pair":
            self._answer(arrival)
        else:
            super().keep(arrival)

    def _answer(self, arrival: Arrival) -> None:
        parcel = Parcel(purpose="answer", answers=arrival.exchange)
        base = self.exchanges.send(arrival.peer, arrival.nets, round=self._round, parcel=parcel)
        self._answered = Half(arrival=arrival, base=base)

    def _is_awaited(self, answer: Arrival) -> bool:
        request = self._request
        return request is not None and (request.peer, request.exchange) == (
            answer.peer,
            answer.answers,
        )

    def _take_answer(self, arrival: Arrival) -> None:
        if self._is_awaited(arrival):
            self._taken = Half(arrival=arrival, base=arrival.answers)
            self._request = None
        else:
            del self._given_up[arrival.peer]
            self._taken = Half(arrival=arrival, base="")

    def refused(self, out: Outgoing, reason: str) -> None:
        """Cancels a pairwise averaging because the peer refused the weights that this node sent."""
        del reason
        answered = self._answered
        if self._request is not None and self._request.exchange == out.exchange:
            self._request = None
            self.core.emit(Forget(exchange=out.exchange))
        elif answered is not None and answered.base == out.exchange:
            self._answered = None
            self.exchanges.discard((answered.arrival,), "unanswered")
            self.core.emit(Forget(exchange=out.exchange))

    def lost(self, peer: str) -> None:
        if self._request is not None and self._request.peer == peer:
            self._give_up(self._request)
        if self._held is not None and self._held.peer == peer:
            self.exchanges.discard((self._held,), "unanswered")
            self._held = None

    def _give_up(self, request: Request) -> None:
        self._given_up[request.peer] = request.exchange
        self._request = None
        self.core.emit(Forget(exchange=request.exchange))

    # -- the end -----------------------------------------------------------------------------------

    def let_go(self, *, now: bool) -> None:
        del now
        self.exchanges.discard(self._arrivals(), "finished")
        self._answered = self._taken = self._held = self._request = None

    def held_bytes(self) -> int:
        return sum(len(arrival.data) for arrival in self._arrivals())

    def _arrivals(self) -> tuple[Arrival, ...]:
        halves = [half.arrival for half in (self._answered, self._taken) if half is not None]
        return (*halves, *([self._held] if self._held is not None else []))

    def validate(self) -> None:
        assert self._answered is None or self._held is None, "two requests at once"
        assert self._answered is None or self._answered.base, "an answer without a base"
