"""Push-sum (Kempe et al. 2003; for lossy links, Hadjicostis et al. 2016).

A node's mass is its weight, and its networks times that weight. The total mass is kept if exactly
one node merges each piece that is sent. So a piece is retransmitted until its receiver decides, and
a refused piece is merged back by its sender. A peer gets no second piece before it has decided.
"""

from collections.abc import Sequence

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.strategies import Strategy, weighted
from p2pgan.protocol.instructions import Mix
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.settings import PeerSettings, Weighting
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel
from p2pgan.protocol.vectors.retransmission import Retransmitter


class PushSum(Strategy):
    """The exchange strategy of push-sum: a node sends its networks with a share of its mixing
    weight.

    Invariants, in addition to those of `Retransmitter`: a share that a peer refused, and that this
    node will take back, has a positive mixing weight.
    """

    __slots__ = ("_doubts", "_is_leaving", "_returned", "_rule")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        assert settings.weighting is not None, "mass without weights"
        self._rule: Weighting = settings.weighting
        self._doubts = Retransmitter(core, neighborhood, exchanges)
        self._returned: list[Arrival] = []
        """Refused pieces to merge back; the shell has their bytes."""
        self._is_leaving = False

    def send(self, ready: Sequence[str], round: int) -> None:
        free = [peer for peer in ready if peer not in self._doubts.by_peer]
        peers = self.drawn(free) if free else ()
        if not peers or not self._rule.may_give(len(peers)):
            return
        (nets,) = self.settings.groups
        weight = self._rule.give(len(peers))
        for peer in peers:
            parcel = Parcel(purpose="mass", weight=weight)
            exchange = self.exchanges.send(peer, nets, round=round, parcel=parcel)
            self._doubts.begin(exchange, weight)
        self._doubts.set_timer()

    def take(self, round: int) -> Mix | None:
        arrivals = (*self.exchanges.take("mass"), *self._returned)
        self._returned.clear()
        return weighted(self.settings, arrivals, round)

    def mixed(self, mix: Mix) -> None:
        self._rule.take(sum(mix.weights))

    def unwanted(self, arrival: Arrival) -> str:
        waits = (arrival.peer, arrival.nets, arrival.purpose) in self.exchanges.inbox
        return "busy" if waits else ""

    def accepted(self, out: Outgoing) -> None:
        if out.purpose == "mass":
            self._doubts.accepted(out)

    def refused(self, out: Outgoing, reason: str) -> None:
        del reason
        if out.purpose == "mass":
            self._returned.append(self._doubts.returned(out))

    def welcomed(self, link: Link) -> None:
        self._doubts.welcomed(link)

    def lost(self, peer: str) -> None:
        if self._is_leaving:
            self._doubts.lose(peer, "peer_lost")

    def fired(self, name: str) -> None:
        self._doubts.fired(name)

    def let_go(self, *, now: bool) -> None:
        self._is_leaving = True
        if now:
            self._doubts.by_peer.clear()
        else:
            self._doubts.lose_unreachable()

    def validate(self) -> None:
        self._doubts.validate()
        assert all(arrival.weight > 0 for arrival in self._returned), (
            "a refused piece has no weight"
        )
