"""How a peer exchanges networks while it trains: to whom they go, and what comes into the mixture.

A part of the peer machine. A `Trade` is asked for its turn after every round's training: it sends,
and says what of all that has come is to be mixed now. `Push` is gossip as it is, `Images` the same
without networks; `mass` and `pairing` have the others.
"""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import NamedTuple

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Mix
from p2pgan.protocol.links.links import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets, Readiness
from p2pgan.protocol.settings import Settings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel


class Held(NamedTuple):
    """What a node holds of networks that change places."""

    origin: str = ""
    """The life of a node that it began with; empty: none changes places."""
    partner: str = ""
    """With whom it is being swapped; empty: with nobody."""
    is_certain: bool = True
    """Whether it can only be here: the partner may have kept it, if it refuses ours."""


class Trade(ABC):
    """What a peer does with its neighbors between two trainings."""

    __slots__ = ("core", "exchanges", "neighborhood", "settings")

    def __init__(
        self, core: Core, settings: Settings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        self.core, self.settings = core, settings
        self.neighborhood, self.exchanges = neighborhood, exchanges

    def drawn(self, ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        """Whom to send to; `ready` are those who may be drawn, one at least."""
        peers = self.settings.targets(ready, taken)
        assert {*peers} <= {*ready}, f"the draw chose {peers}, some of whom are not ready"
        return peers

    def send(self, ready: Sequence[str], round: int) -> None:
        """A round is trained: sends networks as they are before mixing, if some peer is ready."""
        del ready, round

    @property
    def held(self) -> Held:
        """Of networks that change places, the one that is ours now."""
        return Held()

    @property
    def is_waiting(self) -> bool:
        """Whether a round must not go on yet, for what was begun with `send`."""
        return False

    @property
    def is_alone(self) -> bool:
        """Whether the round at hand has waited for nothing."""
        return False

    @property
    def is_over(self) -> bool:
        """Whether all who could be traded with have made their iterations, and to train on alone
        would do harm."""
        return False

    def finish(self) -> None:
        """Our iterations are made."""
        return

    def hurry(self) -> None:
        """Somebody wants something else of the node: it is to wait no longer than it must."""
        return

    def hear(self, link: Link, message: Readiness, *, is_away: bool) -> bool:
        """A peer says whether it would swap; `False`: that is nothing to us.

        Args:
            link: leads to it.
            message: what it says.
            is_away: whether we train no more, or not for now.
        """
        del link, message, is_away
        return False

    @abstractmethod
    def take(self, round: int) -> Mix | None:
        """What is to be mixed in that round; `None`: nothing has come."""

    def mixed(self, mix: Mix) -> None:
        """What was taken is in our own networks."""
        del mix

    def go_on(self, ready: Sequence[str], round: int) -> None:
        """A round is over, and the next one is about to be trained."""
        del ready, round

    def unwanted(self, arrival: Arrival) -> str:
        """Why an arrival is not taken now, by somebody who will mix again; empty: it is."""
        del arrival
        return ""

    def keep(self, arrival: Arrival) -> None:
        """Takes an arrival."""
        self.exchanges.keep(arrival)

    def accepted(self, out: Outgoing) -> None:
        """A vector of ours was taken."""
        del out

    def returned(self, out: Outgoing) -> None:
        """A vector of ours was refused."""
        del out

    def welcomed(self, link: Link) -> None:
        """A peer takes our vectors, perhaps again."""
        del link

    def lost(self, peer: str) -> None:
        """Our connection to a peer broke."""
        del peer

    def spoiled(self, peer: str) -> None:
        """A vector of a peer could not be taken."""
        del peer

    def fired(self, name: str) -> None:
        """A timer has fired, which may be ours."""
        del name

    def let_go(self, *, now: bool) -> None:
        """The peer leaves and mixes no more; `now`: it does not wait for answers either."""
        del now

    def held_bytes(self) -> int:
        """Bytes of vectors in hand, beside those in the inbox."""
        return 0

    def validate(self) -> None:
        """Asserts the invariants of the class."""
        return


class Push(Trade):
    """Sends each group of networks to those drawn for it, and mixes what has come meanwhile."""

    __slots__ = ()

    def send(self, ready: Sequence[str], round: int) -> None:
        rule = self.settings.weighting
        peers: Sequence[str] = ()
        for nets in self.settings.groups:
            peers = self.targets(ready, round, nets, taken=peers)
            weight = rule.give(len(peers)) if rule is not None and peers else 0.0
            for peer in peers:
                self.exchanges.send(peer, nets, round=round, parcel=Parcel(weight=weight))

    def targets(
        self, ready: Sequence[str], round: int, nets: Nets, taken: Sequence[str] = ()
    ) -> Sequence[str]:
        """The peers that a group of networks goes to in a round; `taken` get the other group."""
        del round, nets
        return self.drawn(ready, taken)

    def take(self, round: int) -> Mix | None:
        return weighted(self.settings, self.exchanges.take("mix"), round)

    def mixed(self, mix: Mix) -> None:
        if self.settings.weighting is not None:
            self.settings.weighting.take(sum(mix.weights))


class Images(Push):
    """Sends generated images, once we have made some that are worth it, and no networks."""

    __slots__ = ()

    def send(self, ready: Sequence[str], round: int) -> None:
        if round < self.settings.rounds_alone:
            return
        for nets in self.settings.groups:
            for peer in self.drawn(ready):
                self.exchanges.send(peer, nets, round=round, parcel=Parcel(purpose="images"))

    def take(self, round: int) -> Mix | None:
        return weighted(self.settings, self.exchanges.take("images"), round)


def weighted(settings: Settings, arrivals: tuple[Arrival, ...], round: int) -> Mix | None:
    """Arrivals with their weights in the mixture of a round; `None`: there are none."""
    rule = settings.weighting
    if not arrivals:
        return None
    if rule is None:
        return Mix(arrivals=arrivals)
    weights = tuple(rule.of(arrival.weight, round - arrival.round) for arrival in arrivals)
    return Mix(arrivals=arrivals, own=rule.own, weights=weights)
