"""The trade of a user's algorithm: a push whose draw and mixer are told of round and overlay."""

from collections.abc import Collection, Mapping, Sequence

from p2pgan.protocol.core import Core
from p2pgan.protocol.gossip.trades import Push
from p2pgan.protocol.instructions import Mix, OwnMix
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets
from p2pgan.protocol.settings import Adjacency, Settings
from p2pgan.protocol.vectors.exchanges import Exchanges


class OwnPush(Push):
    """A push with a user's draw and mixer, which also get the round and the overlay."""

    __slots__ = ("_overlay", "_own", "_seen", "_told")

    def __init__(
        self, core: Core, settings: Settings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        assert settings.own is not None
        self._own = settings.own
        self._overlay = self._told = settings.own.overlay
        """The current overlay, and the one last passed to the shell."""
        self._seen: object = None
        """The last `View` merged into the overlay."""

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
        """The current overlay, plus linked peers that the membership does not know yet."""
        view, us = self.core.view, self.core.us.node
        if view is not None and view is not self._seen:
            self._overlay, self._seen = updated(self._overlay, view.neighbors), view
        if unknown := {peer: (us,) for peer in peers if peer not in self._overlay}:
            self._overlay = updated(self._overlay, unknown)
        return self._overlay


def updated(overlay: Adjacency, rows: Mapping[str, Collection[str]]) -> Adjacency:
    """The overlay with some rows replaced and new nodes last; the same object if nothing
    changes."""
    places = {node: place for place, node in enumerate({**overlay, **rows})}
    changed = {
        node: tuple(sorted(around, key=places.__getitem__))
        for node, around in rows.items()
        if node not in overlay or {*around} != {*overlay[node]}
    }
    return {**overlay, **changed} if changed else overlay
