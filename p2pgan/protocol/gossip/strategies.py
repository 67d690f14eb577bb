"""Exchange strategies: to which peers a node sends after a round, and which arrivals it mixes.

This module holds the interface and the push strategies. The other strategies are in `push_sum`,
`pairs` and `swaps`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Mix, OwnMix
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets, Readiness
from p2pgan.protocol.settings import Adjacency, PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel


class Held(NamedTuple):
    """The swapped network that a node holds."""

    origin: str = ""
    """The node and boot that created it; empty in a run without swaps."""
    partner: str = ""
    """The partner of an open swap, if there is one."""
    is_certain: bool = True
    """Whether no other node can hold it. A partner that refuses our network keeps its own."""


class Strategy(ABC):
    """The interface of exchange strategies. A round calls `send`, `take`, `mixed` and `go_on`."""

    __slots__ = ("core", "exchanges", "neighborhood", "settings")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        self.core, self.settings = core, settings
        self.neighborhood, self.exchanges = neighborhood, exchanges

    def drawn(self, ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        """Draws receivers from `ready`, which is not empty."""
        peers = self.settings.targets(ready, taken)
        assert {*peers} <= {*ready}, f"the draw chose {peers}, some of whom are not ready"
        return peers

    def send(self, ready: Sequence[str], round: int) -> None:
        """Sends after training and before mixing. Called only if a peer is ready."""
        del ready, round

    @property
    def held(self) -> Held:
        return Held()

    @property
    def is_waiting(self) -> bool:
        """Whether the round must wait for an exchange that `send` began."""
        return False

    @property
    def is_alone(self) -> bool:
        """Whether the current round has waited for a partner without finding one."""
        return False

    @property
    def is_over(self) -> bool:
        """Whether to stop early, since the partners have finished and training alone does harm."""
        return False

    def finish(self) -> None:
        """Called when this node's training is complete."""
        return

    def hurry(self) -> None:
        """Ends the wait for a partner as soon as is safe, because the operator has a request."""
        return

    def hear(self, link: Link, message: Readiness, *, is_away: bool) -> bool:
        """Handles a swap offer. Returns `False` if it is unexpected.

        `is_away` is true if this node is paused, stopping or finished.
        """
        del link, message, is_away
        return False

    @abstractmethod
    def take(self, round: int) -> Mix | None:
        """Returns the mix instruction for this round, or `None` if nothing has arrived."""

    def mixed(self, mix: Mix) -> None:
        """Called when the mix from `take` is complete."""
        del mix

    def go_on(self, ready: Sequence[str], round: int) -> None:
        """Called after a round, before the next one is trained."""
        del ready, round

    def unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse a valid vector for now, or an empty string."""
        del arrival
        return ""

    def keep(self, arrival: Arrival) -> None:
        """Stores an accepted vector until the next mix."""
        self.exchanges.keep(arrival)

    def accepted(self, out: Outgoing) -> None:
        """Called when a peer accepts a vector from this node."""
        del out

    def returned(self, out: Outgoing) -> None:
        """Called when a peer refuses a vector from this node."""
        del out

    def welcomed(self, link: Link) -> None:
        """Called when a peer accepts this node's handshake, also after a reconnection."""
        del link

    def lost(self, peer: str) -> None:
        """Called when the outgoing connection to a peer breaks."""
        del peer

    def spoiled(self, peer: str) -> None:
        """Called when a peer's vector fails validation."""
        del peer

    def fired(self, name: str) -> None:
        """Called when a timer fires. The timer may belong to another component."""
        del name

    def let_go(self, *, now: bool) -> None:
        """Drops held vectors at shutdown. With `now`, also stops waiting for answers."""
        del now

    def held_bytes(self) -> int:
        """Returns the bytes of the vectors held outside the inbox."""
        return 0

    def validate(self) -> None:
        return


class Push(Strategy):
    """Sends each group of networks to randomly drawn peers, and mixes what has arrived."""

    __slots__ = ()

    def send(self, ready: Sequence[str], round: int) -> None:
        rule = self.settings.weighting
        peers: Sequence[str] = ()
        for nets in self.settings.groups:
            peers = self.targets(ready, round, nets, taken=peers)
            weight = rule.give(len(peers)) if rule is not None and peers else 0.0
            for peer in peers:
                parcel = Parcel(weight=weight, data=self.settings.encode(peer, nets))
                self.exchanges.send(peer, nets, round=round, parcel=parcel)

    def targets(
        self, ready: Sequence[str], round: int, nets: Nets, taken: Sequence[str] = ()
    ) -> Sequence[str]:
        """Returns the receivers of a group in a round. `taken` receive the other group."""
        del round, nets
        return self.drawn(ready, taken)

    def take(self, round: int) -> Mix | None:
        return weighted(self.settings, self.exchanges.take("mix"), round)

    def mixed(self, mix: Mix) -> None:
        if self.settings.weighting is not None:
            self.settings.weighting.take(sum(mix.weights))


class ImagePush(Push):
    """Sends generated images instead of networks, from round `rounds_alone` on."""

    __slots__ = ()

    def send(self, ready: Sequence[str], round: int) -> None:
        if round < self.settings.rounds_alone:
            return
        for nets in self.settings.groups:
            for peer in self.drawn(ready):
                self.exchanges.send(peer, nets, round=round, parcel=Parcel(purpose="images"))

    def take(self, round: int) -> Mix | None:
        return weighted(self.settings, self.exchanges.take("images"), round)


def weighted(settings: PeerSettings, arrivals: tuple[Arrival, ...], round: int) -> Mix | None:
    """Returns the instruction to mix the arrivals by their weights; `None` if there are none."""
    rule = settings.weighting
    if not arrivals:
        return None
    if rule is None:
        return Mix(arrivals=arrivals)
    weights = tuple(rule.of(arrival.weight, round - arrival.round) for arrival in arrivals)
    return Mix(arrivals=arrivals, own=rule.own, weights=weights)


class OwnPush(Push):
    """A push strategy that calls a user's draw and mixer with the round and the overlay."""

    __slots__ = ("_overlay", "_own", "_seen", "_told")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        assert settings.own is not None
        self._own = settings.own
        self._overlay = self._told = settings.own.overlay
        """The current overlay, and the one last passed to the shell."""
        self._seen: object = None
        """The last `OverlayView` merged into the overlay."""

    def targets(
        self, ready: Sequence[str], round: int, nets: Nets, taken: Sequence[str] = ()
    ) -> Sequence[str]:
        if self._own.draw is None:
            return self.drawn(ready, taken)
        return self._own.draw(round, nets, ready, self._overlay_with(ready))

    def take(self, round: int) -> Mix | None:
        mix = super().take(round)
        if mix is None or not self._own.mixes:
            return mix
        ready, before = self.neighborhood.ready(), self._told
        self._told = self._overlay_with([*ready, *(arrival.peer for arrival in mix.arrivals)])
        return OwnMix(
            arrivals=mix.arrivals,
            own=mix.own,
            weights=mix.weights,
            round=round,
            ready=ready,
            overlay=None if self._told is before else self._told,
        )

    def _overlay_with(self, peers: Sequence[str]) -> Adjacency:
        """Returns the current overlay, plus linked peers that the membership does not know yet."""
        view, us = self.core.view, self.core.us.node
        if view is not None and view is not self._seen:
            self._overlay, self._seen = updated(self._overlay, view.neighbors), view
        if unknown := {peer: (us,) for peer in peers if peer not in self._overlay}:
            self._overlay = updated(self._overlay, unknown)
        return self._overlay


def updated(overlay: Adjacency, rows: Mapping[str, Collection[str]]) -> Adjacency:
    """Returns the overlay with `rows` replaced or appended; the same object if unchanged."""
    places = {node: place for place, node in enumerate({**overlay, **rows})}
    changed = {
        node: tuple(sorted(around, key=places.__getitem__))
        for node, around in rows.items()
        if node not in overlay or {*around} != {*overlay[node]}
    }
    return {**overlay, **changed} if changed else overlay
