"""What a user's draw and mixer are told of the overlay, while its members come and go."""

from collections.abc import Collection, Mapping, Sequence

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Mix, Scene
from p2pgan.protocol.settings import Adjacency


class OwnView:
    """The neighbors of every node, as far as one node knows them. `first` is the initial graph."""

    def __init__(self, core: Core, first: Adjacency) -> None:
        self._core = core
        self._overlay = self._told = first
        """The current overlay, and the one last passed to the shell."""
        self._seen: object = None
        """The last `OverlayView` merged into the overlay."""

    def overlay(self, peers: Sequence[str]) -> Adjacency:
        """Returns the current overlay. Any of `peers` that it lacks is added as our neighbor."""
        view, us = self._core.view, self._core.us.node
        if view is not None and view is not self._seen:
            self._overlay, self._seen = updated(self._overlay, view.neighbors), view
        if unknown := {peer: (us,) for peer in peers if peer not in self._overlay}:
            self._overlay = updated(self._overlay, unknown)
        return self._overlay

    def scene(self, mix: Mix, round: int, ready: tuple[str, ...]) -> Scene:
        """Returns what the user's mixer must know for this merge."""
        before = self._told
        self._told = self.overlay([*ready, *(arrival.peer for arrival in mix.arrivals)])
        return Scene(round=round, ready=ready, overlay=None if self._told is before else self._told)


def updated(overlay: Adjacency, rows: Mapping[str, Collection[str]]) -> Adjacency:
    """Returns the adjacency map `overlay` with the neighbor lists in `rows` replaced or added.

    If nothing changes, the same object is returned.
    """
    places = {node: place for place, node in enumerate({**overlay, **rows})}
    changed = {
        node: tuple(sorted(around, key=places.__getitem__))
        for node, around in rows.items()
        if node not in overlay or {*around} != {*overlay[node]}
    }
    return {**overlay, **changed} if changed else overlay
