"""Swaps: two neighbors exchange a network, both or neither.

Each process of a node creates one network and always holds exactly one. So no network is lost or
duplicated as long as no two nodes hold the same one.

Matching. A node waits after its round, since a network that stays forgets the other shards. If a
neighbor already waits for it, it swaps with that one. Otherwise it sends `free` to its preferred
neighbor, which answers at once, if only with `busy`. After that answer the node accepts any offer.
Before it, it accepts only from lower ids, which breaks a cycle of simultaneous offers.

The swap. The first giver keeps its network until the other one arrives; the receiver sends its own
at once. Both vectors are retransmitted until they are decided. Until then both nodes are bound, and
swap with no third node. If one dies, the other keeps what it holds, and one network is lost with
the dead node. If the return is refused, both go back to their own networks.

A bound node takes its partner for dead after `wait_s` without a connection. If the partner was
alive, both may then hold the same network.
"""

import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.gossip.strategies import Held, Push, Strategy
from p2pgan.protocol.instructions import CancelTimer, Forget, Mix, Send, SetTimer
from p2pgan.protocol.links.handshake import Link, Outward
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import MAX_TRAIL, Readiness, SwapState
from p2pgan.protocol.settings import PeerSettings, SwapSettings
from p2pgan.protocol.vectors.exchanges import Exchanges, Outgoing, Parcel, Retransmitter
from p2pgan.record import schema

ASK_TIMER: Final = "ask"
PATIENCE_TIMER: Final = "patience"
BOND_TIMER: Final = "bond"

ASK_AGAIN_S: Final = 1.0
"""Seconds to wait, per neighbor already asked, before also asking the next one."""

MANY: Final = 3
"""A node stops early once one in this many of its neighbors has finished; see also `LEAST`."""

LEAST: Final = 0.5
"""The fraction of its rounds that a node always trains, as long as it has a partner."""

TOGETHER: Final = 1
"""Two nodes whose rounds differ by at most this many count as equally advanced."""


@dataclass(frozen=True, slots=True)
class Travelling:
    """Identifies a network that nodes pass around by swapping, and lists the nodes
    it has visited."""

    origin: str
    """The node and boot that created it."""
    trail: tuple[int, ...]
    """The `mark` of each node that the network has visited, the latest last."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Bond:
    """A swap of networks with `peer` that has begun, but is not yet completed or canceled."""

    peer: str
    boot: str
    exchange: str
    """The id of the vector that we sent."""
    former: Travelling | None = None
    """The network that we sent, if we already have the partner's; else `None`."""


def mark(node: str) -> int:
    """Returns a 32-bit hash of a node id, used to list the nodes that a swapped network has
    visited."""
    return zlib.crc32(node.encode())


class Swaps(Strategy):
    """The exchange strategy in which neighbors swap some networks and average the others.

    Invariants: the only network that may need resending is that of the swap in progress; the node
    has swap offers out only while its round is waiting for a partner.
    """

    __slots__ = ("_asked", "_away", "_bond", "_done", "_doubts", "_held", "_is_alone", "_is_done",
                 "_next", "_push", "_round", "_suitors", "_swap", "_told", "_waits")  # fmt: skip

    def __init__(
        self, core: Core, settings: PeerSettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        super().__init__(core, settings, neighborhood, exchanges)
        assert settings.swap is not None, "swaps without settings"
        self._swap: SwapSettings = settings.swap
        self._push = Push(core, settings, neighborhood, exchanges)
        self._doubts = Retransmitter(core, neighborhood, exchanges)
        self._held = Travelling(exchanges.life, (mark(core.us.node),))
        self._round = 0
        self._waits = False
        self._is_alone = False
        self._next: Arrival | None = None
        """The network that replaces ours at the next mix."""
        self._bond: Bond | None = None
        self._asked = ""
        """The neighbor that has not answered our offer yet."""
        self._told: list[str] = []
        """The neighbors that have our offer, oldest first."""
        self._suitors: dict[str, int] = {}
        """The neighbors that offer a swap, with their rounds."""
        self._away: set[str] = set()
        """The neighbors that do not swap for now."""
        self._done: set[str] = set()
        """The neighbors that have finished."""
        self._is_done = False

    @property
    def held(self) -> Held:
        bond = self._bond
        if bond is None:
            return Held(self._held.origin)
        return Held(self._held.origin, bond.peer, is_certain=bond.former is None)

    # -- rounds ------------------------------------------------------------------------------------

    def send(self, ready: Sequence[str], round: int) -> None:
        if round % self._swap.average_every == 0:
            self._push.send(ready, round)
        if round % self._swap.every or round >= self.settings.rounds:
            return
        self._round, self._waits = round, True
        self._is_alone = self._next is None
        self._set_timer(PATIENCE_TIMER, self._swap.wait_s)
        if self._next is not None:  # a slow swap from an earlier round has just completed
            self._end()
        elif self._bond is None:
            self._seek()

    @property
    def is_waiting(self) -> bool:
        return self._waits

    def waits_for(self) -> list[str]:
        return [self._bond.peer] if self._bond else [*self._told]

    @property
    def is_alone(self) -> bool:
        return self._is_alone

    @property
    def is_over(self) -> bool:
        """Whether to end training early because neighbors have finished. Once announced, it stays
        true.

        Swapped discriminators forget the data of finished nodes within a few rounds, so training on
        would do harm. The node stops if no partner is left, or once a third of its neighbors have
        finished. The latter requires the fraction `LEAST` of its own rounds to be done, which
        limits the harm if a neighbor falsely claims to have finished.
        """
        if self._is_done or not self._done:
            return self._is_done
        may_end = self._round >= LEAST * self.settings.rounds
        are_many_done = MANY * len(self._done) >= len(self.neighborhood.links)
        return (may_end and are_many_done) or self._away.issuperset(self.neighborhood.ready())

    def finish(self) -> None:
        if self._is_done:
            return
        self._is_done = True
        for peer in self.neighborhood.ready():
            self._say(peer, "done")

    def take(self, round: int) -> Mix | None:
        mix = self._push.take(round)
        arrival, self._next, self._is_alone = self._next, None, False
        if arrival is None:
            return mix
        if mix is None:
            return Mix(arrivals=(arrival,))
        weights = (*mix.weights, 1.0) if mix.weights else ()
        return replace(mix, arrivals=(*mix.arrivals, arrival), weights=weights)

    def _set_timer(self, name: str, delay_s: float) -> None:
        self.core.emit(SetTimer(name=name, at_s=self.core.now + delay_s))

    def _end(self) -> None:
        """Stops waiting for a swap partner and withdraws all offers, so that the
        round can finish."""
        self._withdraw()
        self._waits = False
        self.core.emit(CancelTimer(name=PATIENCE_TIMER))

    def hurry(self) -> None:
        is_owed = self._bond is not None and self._bond.former is None
        if self._waits and is_owed:  # it is on its way, unless its sender is dead
            self._set_timer(PATIENCE_TIMER, min(self._swap.wait_s, self.settings.drain_s))
        elif self._waits:
            self._end()

    # -- finding each other ------------------------------------------------------------------------

    def _seek(self) -> None:
        """Starts a swap with a neighbor that has offered one, or else makes an offer
        to a neighbor."""
        ready = self.neighborhood.ready()
        suitors = self._last([peer for peer in ready if peer in self._suitors])
        others = [peer for peer in ready if peer not in self._away]
        if suitors:
            self._give(self._preferred(suitors))
        elif others:
            untold = [peer for peer in others if peer not in self._told]
            self._asked = self._preferred(untold or others)
            self._told = [*(peer for peer in self._told if peer != self._asked), self._asked]
            self._say(self._asked, "free")
            self._set_timer(ASK_TIMER, ASK_AGAIN_S * len(self._told))
        else:
            self._end()

    def _last(self, suitors: Sequence[str]) -> Sequence[str]:
        """Returns those of the peers offering a swap (`suitors`) that have trained the fewest
        rounds.

        They get priority, because a node that finishes last has no one to swap with, and its
        discriminator then forgets the other nodes' data.
        """
        least = min((self._suitors[peer] for peer in suitors), default=0)
        return [peer for peer in suitors if self._suitors[peer] <= least + TOGETHER]

    def _preferred(self, peers: Sequence[str]) -> str:
        names = {mark(peer): peer for peer in peers}
        trail = [names[place] for place in self._held.trail if place in names]
        return self._swap.order(trail, peers)[0]

    def _withdraw(self, but: str = "") -> None:
        """Withdraws this node's swap offers. The peer `but` is not sent a withdrawal."""
        for peer in self._told:
            if peer != but:
                self._say(peer, "taken")
        self._told, self._asked = [], ""
        self.core.emit(CancelTimer(name=ASK_TIMER))

    def _say(self, peer: str, state: SwapState) -> None:
        if self.neighborhood.links[peer].outward is Outward.READY:
            clock = self.core.tick()
            message = Readiness(clock=clock, state=state, round=self._round)
            self.core.emit(Send(peer=peer, message=message))

    @property
    def _is_free(self) -> bool:
        return self._waits and self._bond is None

    def hear(self, link: Link, message: Readiness, *, is_away: bool) -> bool:
        peer = link.peer
        match message.state:
            case "free":
                self._away.discard(peer)
                self._suitors[peer] = message.round
                is_first = max(self._asked, peer) < self.core.us.node or not self._asked
                if self._is_free and is_first and link.is_ready:
                    self._give(peer)
                elif peer != self._asked:
                    self._say(peer, "done" if self._is_done else "away" if is_away else "busy")
            case "busy" if peer == self._asked:
                self._asked = ""
                if not self._suitors.keys().isdisjoint(self.neighborhood.ready()):
                    self._seek()
            case "taken":
                self._suitors.pop(peer, None)
            case "away" | "done":
                self._away.add(peer)
                self._done |= {peer} if message.state == "done" else set()
                self._suitors.pop(peer, None)
                if self._is_free and peer == self._asked:
                    self._seek()
        return True

    # -- the swap ----------------------------------------------------------------------------------

    def _give(self, peer: str) -> None:
        """Begins a swap by sending this node's network first."""
        self._withdraw(but=peer)
        self._send_held(peer)

    def _send_held(self, peer: str, answers: str = "") -> None:
        self._suitors.pop(peer, None)
        parcel = Parcel(
            purpose="swap", origin=self._held.origin, trail=self._held.trail, answers=answers
        )
        exchange = self.exchanges.send(peer, self._swap.nets, round=self._round, parcel=parcel)
        self._doubts.begin(exchange)
        self._doubts.set_timer()
        self._bond = Bond(
            peer=peer,
            boot=self.neighborhood.links[peer].boot or "",
            exchange=exchange,
            former=self._held if answers else None,
        )
        self._set_timer(BOND_TIMER, self._swap.wait_s)

    def unwanted(self, arrival: Arrival) -> str:
        if arrival.answers:
            return "" if self._is_awaited(arrival) else "late"
        can_answer = self._is_free and arrival.peer in self.neighborhood.ready()
        return "" if can_answer else "busy"

    def _is_awaited(self, arrival: Arrival) -> bool:
        bond = self._bond
        return (
            bond is not None
            and bond.former is None
            and (bond.peer, bond.exchange) == (arrival.peer, arrival.answers)
        )

    def keep(self, arrival: Arrival) -> None:
        if arrival.purpose != "swap":
            self._push.keep(arrival)
            return
        if arrival.answers:
            self._doubts.answered(arrival)
            self._part()
        else:
            self._withdraw(but=arrival.peer)
            self._send_held(arrival.peer, answers=arrival.exchange)
        here = mark(self.core.us.node)
        trail = (*(place for place in arrival.trail if place != here), here)[-MAX_TRAIL:]
        self._next, self._held = arrival, Travelling(arrival.origin, trail)
        self._is_alone = False
        if self._waits:
            self._end()

    def accepted(self, out: Outgoing) -> None:
        if out.purpose != "swap":
            return
        self._doubts.accepted(out)
        if self._bond is not None and self._bond.former is not None:
            self._part()
            self._seek_if_free()

    def refused(self, out: Outgoing, reason: str) -> None:
        del reason
        if out.purpose != "swap":
            return
        arrival, bond = self._doubts.returned(out), self._bond
        assert bond is not None, "a swap vector was refused, but no swap is open"
        self._part()
        self._suitors.pop(out.peer, None)
        if bond.former is None:
            self.core.emit(Forget(exchange=out.exchange))
            if self._waits:
                self._told.append(out.peer)  # it may have known that we were free
            self._seek_if_free()
            return
        self._next, self._held = arrival, bond.former
        if self._waits:
            self._end()

    def _part(self) -> None:
        """Forgets the swap in progress, and cancels its timeout."""
        self._bond = None
        self.core.emit(CancelTimer(name=BOND_TIMER))

    def _seek_if_free(self) -> None:
        if self._is_free:
            self._seek()

    def _outlive(self, reason: str) -> None:
        """Abandons the swap with a lost partner, and keeps the network that this node holds."""
        assert self._bond is not None
        self._doubts.lose(self._bond.peer, reason)
        self._part()
        self._seek_if_free()

    # -- connection events and timers --------------------------------------------------------------

    def welcomed(self, link: Link) -> None:
        self._away.discard(link.peer)
        if self._bond is None or self._bond.peer != link.peer:
            return
        if link.boot != self._bond.boot:
            self._outlive("restarted")
        else:
            self._doubts.welcomed(link)

    def lost(self, peer: str) -> None:
        self._suitors.pop(peer, None)
        self._told = [other for other in self._told if other != peer]
        if self._bond is not None and self._bond.peer == peer:
            self._set_timer(BOND_TIMER, self._swap.wait_s)
        elif peer == self._asked:
            self._asked = ""
            self._seek_if_free()

    def failed_gate(self, peer: str, reason: str) -> None:
        """Cancels the swap with `peer`. Each node keeps its own network."""
        del reason
        if self._bond is not None and self._bond.former is None and self._bond.peer == peer:
            self._outlive("late")

    def fired(self, name: str) -> None:
        self._doubts.fired(name)
        if name == ASK_TIMER:
            self._seek_if_free()
        elif name == PATIENCE_TIMER and self._waits:
            self._end()
        elif name == BOND_TIMER and self._bond is not None:
            if self.neighborhood.links[self._bond.peer].outward is Outward.READY:
                self._set_timer(BOND_TIMER, self._swap.wait_s)
            else:
                self.core.log(schema.PeerLost(peer=self._bond.peer, reason="silent"))
                self._outlive("peer_lost")

    # -- the end -----------------------------------------------------------------------------------

    def let_go(self, *, now: bool) -> None:
        if self._next is not None and self._next.data:
            self.exchanges.discard((self._next,), "finished")
        self._next = None
        if now:
            self._doubts.by_peer.clear()
        else:
            self._doubts.lose_unreachable()

    def held_bytes(self) -> int:
        return len(self._next.data) if self._next is not None else 0

    def validate(self) -> None:
        self._doubts.validate()
        bound = {self._bond.exchange} if self._bond is not None else set()
        doubted = {doubt.out.exchange for doubt in self._doubts.by_peer.values()}
        assert doubted <= bound, "a network is unacknowledged, but no swap is open"
        assert self._waits or not self._told, "an offer is open but the round is not waiting"
