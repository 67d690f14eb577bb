"""Exchange strategies: to which peers a node sends after a round, and which arrivals it mixes.

This module holds the interface and the push strategies. The other strategies are in `push_sum`,
`pairs` and `swaps`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Mix, Scene
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets, Readiness
from p2pgan.protocol.settings import Adjacency, PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel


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


SLOW_ROUNDS: Final = 128
"""The rounds for which a link counts as slow after a slow transfer. Then it is tried again."""


class Held(NamedTuple):
    """Says which network a node holds, in runs where neighbors swap networks with each other."""

    origin: str = ""
    """The node and boot that created it; empty in a run without swaps."""
    partner: str = ""
    """The partner of an open swap, if there is one."""
    is_certain: bool = True
    """Whether no other node can hold it. A partner that refuses our network keeps its own."""


class Strategy(ABC):
    """Base class of the ways in which a gossip node exchanges weights with its neighbors.

    After each round of training, the node calls `trained`, `take_late`, `send`, `take`, `mixed` and
    `go_on` in that order.
    """

    __slots__ = ("core", "exchanges", "neighborhood", "own_view", "settings")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        self.core, self.settings = core, settings
        self.neighborhood, self.exchanges = neighborhood, exchanges
        self.own_view = OwnView(core, settings.own.overlay) if settings.own else None

    def drawn(self, ready: Sequence[str], taken: Sequence[str] = ()) -> Sequence[str]:
        """Randomly chooses which of the connected peers in `ready` (not empty) get this node's
        weights.

        If the generator and the discriminator go to different peers, `taken` lists those already
        chosen for one of them. They are chosen again only if too few others remain.
        """
        peers = self.settings.targets(ready, taken)
        assert {*peers} <= {*ready}, f"the draw chose {peers}, some of whom are not ready"
        return peers

    def begin(self, rounds: int) -> None:
        """Called when training begins, after so many `rounds` that are over already."""
        del rounds

    def stood_still(self) -> None:
        """Called when the node goes on after a pause or a freeze, which its clock has left out."""
        return

    def trained(self, iterations: int) -> None:
        """Called when a round of this length has been trained."""
        del iterations

    def take_late(self) -> Mix | None:
        """Returns any merge that must come before the node sends its networks."""
        return None

    def is_due(self, ready: Sequence[str], *, is_news: bool) -> bool:
        """Returns whether to `send` after a round. Networks that barely changed are no news."""
        return bool(ready) and is_news

    def send(self, ready: Sequence[str], round: int) -> None:
        """Sends weights after a round of training. `ready` lists the connected peers."""
        del ready, round

    @property
    def rounds_over(self) -> int:
        """The rounds that are over before the current one, if the node may skip some."""
        return 0

    @property
    def held(self) -> Held:
        return Held()

    @property
    def is_waiting(self) -> bool:
        """Whether the round must wait for an exchange that `send` began."""
        return False

    def waits_for(self) -> list[str]:
        """Returns the neighbors on which a waiting round depends."""
        return []

    @property
    def is_alone(self) -> bool:
        """Whether this node looked for a peer to swap networks with in this round,
        and found none."""
        return False

    @property
    def is_over(self) -> bool:
        """Whether to end training early, because the peers that this node swaps
        with have finished."""
        return False

    def finish(self) -> None:
        """Called when this node's training is complete."""
        return

    def hurry(self) -> None:
        """Stops waiting for a swap partner as soon as is safe, for example to pause or stop the
        node."""
        return

    def hear(self, link: Link, message: Readiness, *, is_away: bool) -> bool:
        """Handles a peer's message about swapping networks. Returns `False` if it is unexpected.

        `is_away` is true if this node is paused, stopping or finished.
        """
        del link, message, is_away
        return False

    @abstractmethod
    def take(self, round: int) -> Mix | None:
        """Returns the instruction to merge the weights received this round; `None` if there are
        none."""

    def used(self, mix: Mix, shares: Mapping[str, float], out_of_line: Collection[str]) -> None:
        """Called before `mixed`, with each arrival's share and those that the guard has dropped."""
        del mix, shares, out_of_line

    def mixed(self, mix: Mix) -> None:
        """Called when the received weights that `take` returned have been merged
        into the networks."""
        del mix

    def go_on(self, ready: Sequence[str], round: int) -> None:
        """Called after a round, before the next one is trained."""
        del ready, round

    def unwanted(self, arrival: Arrival) -> str:
        """Returns the reason to refuse valid weights from a peer, or an empty string to accept
        them."""
        del arrival
        return ""

    def keep(self, arrival: Arrival) -> None:
        """Stores weights accepted from a peer until they are merged at the end of the round."""
        self.exchanges.keep(arrival)

    def accepted(self, out: Outgoing) -> None:
        """Called when a peer accepts the weights that this node sent."""
        del out

    def refused(self, out: Outgoing, reason: str) -> None:
        """Called when a peer refuses the weights that this node sent."""
        del out, reason

    def left(self, peer: str) -> None:
        """Called when a peer announces that it is about to stop."""
        del peer

    def welcomed(self, link: Link) -> None:
        """Called when a peer accepts this node's handshake, also after a reconnection."""
        del link

    def lost(self, peer: str) -> None:
        """Called when the outgoing connection to a peer breaks."""
        del peer

    def failed_gate(self, peer: str, reason: str) -> None:
        """Called when the weights received from `peer` fail validation."""
        del peer, reason

    def fired(self, name: str) -> None:
        """Called when a timer fires. The timer may belong to another component."""
        del name

    def let_go(self, *, now: bool) -> None:
        """Drops received weights at shutdown. With `now`, also stops
        waiting for acknowledgments."""
        del now

    def remembered(self, state: PeerState) -> PeerState:
        """Returns the node's state for a checkpoint, with that of the strategy."""
        return state

    def recall(self, state: PeerState) -> None:
        """Restores what `remembered` has added."""
        del state

    def held_bytes(self) -> int:
        """Returns the size in bytes of the received weights that the strategy itself is holding."""
        return 0

    def validate(self) -> None:
        return


class Push(Strategy):
    """The exchange strategy that sends weights to random neighbors, and averages those received."""

    __slots__ = ("_lanes", "_slow_until")

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        self._slow_until = 0
        """The first round in which the node's link no longer counts as slow."""
        self._lanes = {nets: Lanes(exchanges) for nets in settings.groups if settings.is_paced}

    def send(self, ready: Sequence[str], round: int) -> None:
        rule, slow_s = self.settings.weighting, self.settings.slow_transfer_s
        peers: Sequence[str] = ()
        for nets in self.settings.groups:
            if lanes := self._lanes.get(nets):
                lanes.end_round()
            if slow_s is not None and self._is_sending(nets, for_s=slow_s):
                self._slow_until = round + SLOW_ROUNDS
            encodes = slow_s is None or round < self._slow_until
            peers = self._targets(ready, round, nets, taken=peers)
            if lanes:
                peers = lanes.with_room(peers)
            weight = rule.give(len(peers)) if rule is not None and peers else 0.0
            for peer in peers:
                data = self.settings.encode(peer, nets) if encodes else b""
                parcel = Parcel(weight=weight, data=data)
                exchange = self.exchanges.send(peer, nets, round=round, parcel=parcel)
                if lanes:
                    lanes.sent(peer, exchange, self.core.now)

    def _is_sending(self, nets: Nets, for_s: float) -> bool:
        if lanes := self._lanes.get(nets):
            return lanes.is_sending(since_s=self.core.now - for_s)
        return self.exchanges.is_sending(nets, for_s)

    def _targets(
        self, ready: Sequence[str], round: int, nets: Nets, taken: Sequence[str]
    ) -> Sequence[str]:
        """Returns who gets `nets` in this round. `taken` already get the node's other network."""
        own = self.settings.own
        if own and own.draw and self.own_view:
            return own.draw(round, nets, ready, self.own_view.overlay(ready))
        return self.drawn(ready, taken)

    def take(self, round: int) -> Mix | None:
        return weighted(self.settings, self.exchanges.take("mix"), round)

    def mixed(self, mix: Mix) -> None:
        if self.settings.weighting is not None:
            self.settings.weighting.take(sum(mix.weights))


class ImagePush(Push):
    """The exchange strategy that sends generated images to neighbors instead of weights.

    Nothing is sent before round `settings.rounds_alone`.
    """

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
    """Returns the instruction to average received networks into this node's; `None` without any.

    Their coefficients come from `settings.weighting`, and are equal if that is not set.
    """
    rule = settings.weighting
    if not arrivals:
        return None
    if rule is None:
        return Mix(arrivals=arrivals)
    weights = tuple(rule.of(arrival.weight, round - arrival.round) for arrival in arrivals)
    return Mix(arrivals=arrivals, own=rule.own, weights=weights)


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
