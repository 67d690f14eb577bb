"""Exchange strategies: to which peers a node sends after a round, and which arrivals it mixes.

Swaps are in `swaps`, pairs that meet in `fresh_pairs`, and the thesis's rule in `permutation`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from p2pgan.protocol.checkpoints import PeerState
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Forget, Mix, Scene
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import Nets, Offer, Readiness
from p2pgan.protocol.settings import Adjacency, PeerSettings, Weighting
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel, Retransmitter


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

    def scene(self, round: int, ready: tuple[str, ...], senders: Sequence[str] = ()) -> Scene:
        """Returns what the user's draw must know, or the mixer that merges what `senders` sent."""
        before = self._told
        self._told = self.overlay([*ready, *senders])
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

    __slots__ = ("core", "exchanges", "neighborhood", "own_payloads", "own_receivers", "own_view",
                 "settings")  # fmt: skip

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        self.core, self.settings = core, settings
        self.neighborhood, self.exchanges = neighborhood, exchanges
        self.own_view = OwnView(core, settings.own.overlay) if settings.own else None
        self.own_receivers: Mapping[Nets, Sequence[str]] = {}
        """The peers that a user's draw has chosen for each bundle of networks in this round."""
        self.own_payloads: Mapping[Nets, bytes] = {}
        """The message that a user's `send` has made of each group in this round."""

    def payload(self, peer: str, nets: Nets, *, as_changes: bool) -> bytes:
        """Returns what to send to a peer. Empty bytes stand for the whole networks."""
        own = self.own_payloads.get(nets, b"")
        return own or (self.settings.encode(peer, nets) if as_changes else b"")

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

    def offered(self, peer: str, offer: Offer, *, is_away: bool) -> bool:
        """Handles a neighbor's word on where it is in its rounds, as `hear` does."""
        del peer, offer, is_away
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
        self._lanes = {nets: LinkRoom(exchanges) for nets in settings.bundles if settings.is_paced}

    def send(self, ready: Sequence[str], round: int) -> None:
        rule, slow_s = self.settings.weighting, self.settings.slow_transfer_s
        peers: Sequence[str] = ()
        for nets in self.settings.bundles:
            if lanes := self._lanes.get(nets):
                lanes.end_round()
            if slow_s is not None and self._is_sending(nets, for_s=slow_s):
                self._slow_until = round + SLOW_ROUNDS
            encodes = slow_s is None or round < self._slow_until
            peers = self._targets(ready, nets, taken=peers)
            if lanes:
                peers = lanes.with_room(peers)
            weight = rule.give(len(peers)) if rule is not None and peers else 0.0
            for peer in peers:
                parcel = Parcel(weight=weight, data=self.payload(peer, nets, as_changes=encodes))
                exchange = self.exchanges.send(peer, nets, round=round, parcel=parcel)
                if lanes:
                    lanes.sent(peer, exchange, self.core.now)

    def _is_sending(self, nets: Nets, for_s: float) -> bool:
        if lanes := self._lanes.get(nets):
            return lanes.is_sending(since_s=self.core.now - for_s)
        return self.exchanges.is_sending(nets, for_s)

    def _targets(self, ready: Sequence[str], nets: Nets, taken: Sequence[str]) -> Sequence[str]:
        """Returns who gets `nets` in this round. `taken` already get the node's other network."""
        if nets in self.own_receivers:  # a link may have closed during the draw
            return [peer for peer in self.own_receivers[nets] if peer in ready]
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
        for nets in self.settings.bundles:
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


class LinkRoom:
    """Knows which links have room for a push of one bundle of networks."""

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


# Asynchronous pairwise averaging (AD-PSGD, Lian et al. 2018).
#
# This is the algorithm `ad-psgd`. The pairs of the default exchange are in `fresh_pairs.py`.
#
# After a round, a node sends its networks to one neighbor, which answers at once with its own. Each
# mixes when its current training ends, by difference: it adds half of what it received minus half
# of what it sent, the base. The two changes cancel, so the sum is kept though neither node waits.
#
# A base must not be older than the last mix: two steps computed from the same distance overshoot,
# and frequent partners would oscillate. So a node gives up its request when it mixes, after
# `PATIENCE` rounds, or when the connection breaks. A late answer is averaged like any vector. Late
# and lost answers do not keep the sum.
#
# A node with an open request still answers others, or simultaneous requests would block all nodes.
# If two nodes ask each other, only the lower id is answered; otherwise they would trade places.

PATIENCE: Final = 20
"""Rounds to wait for an answer: ten for each direction."""


@dataclass(slots=True, kw_only=True)
class OpenRequest:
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


class AdPsgd(Strategy):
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
        self._request: OpenRequest | None = None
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
        (nets,) = self.settings.bundles
        for peer in self.drawn(ready)[:1]:
            parcel = Parcel(purpose="pair")
            exchange = self.exchanges.send(peer, nets, round=round, parcel=parcel)
            self._request = OpenRequest(peer=peer, exchange=exchange)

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

    def _give_up(self, request: OpenRequest) -> None:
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


# Push-sum (Kempe et al. 2003; for lossy links, Hadjicostis et al. 2016).
#
# A node's mass is its weight, and its networks times that weight. The total mass is kept if exactly
# one node merges each piece that is sent. So a piece is retransmitted until its receiver decides,
# and a refused piece is merged back by its sender. A peer gets no second piece before it has
# decided.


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
        (nets,) = self.settings.bundles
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
