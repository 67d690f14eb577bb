"""Keeps a node's links equal to its active view, in runs where no node knows all members.

Any caller of the run gets a link, over which it may ask to become a neighbor. Vectors are taken
from neighbors alone, and from former ones for `handshake.DETACHED_S`. Our connection to a member
that the views no longer need closes once its vectors are answered, and the link is then forgotten
with all that was kept for it.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Dial, HangUp
from p2pgan.protocol.links.charter import answer, closed
from p2pgan.protocol.links.handshake import DETACHED_S, Link, Outward, check_hello
from p2pgan.protocol.links.joins_and_deaths import NEVER_MET_S, Rewiring
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.membership.hyparview import HyParView
from p2pgan.protocol.messages import Contact, Hello, Inquire, Message, Talk, Welcome
from p2pgan.protocol.settings import OverlaySettings, ViewSettings
from p2pgan.protocol.statistics import MemberStatistics, PeerStatistics, VectorCounts
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record import schema

MAX_SPARE_LINKS: Final = 32
"""The most links that the views do not need (callers, former neighbors). The oldest is dropped."""

FORMER: Final = "(former)"
"""The name under which the vector counts of all forgotten peers are summed."""


class ViewLinks:
    """Opens and closes connections in runs where each node knows only some members (HyParView).

    It takes the place of `Rewiring`, which needs a full member list. Invariants: exactly the
    neighbors are marked as attached, and the node connects to all of them; any other link is either
    in use for membership messages or listed as spare, to be removed.
    """

    __slots__ = ("_addresses", "_around", "_charter", "_core", "_dialled", "_exchanges",
                 "_has_left", "_neighborhood", "_spare", "membership")  # fmt: skip

    def __init__(
        self,
        core: Core,
        around: OverlaySettings,
        sizes: ViewSettings,
        neighborhood: Neighborhood,
        exchanges: Exchanges,
    ) -> None:
        self._core, self._around = core, around
        self._neighborhood, self._exchanges = neighborhood, exchanges
        self.membership = HyParView(core, around.membership, sizes, self)
        self._addresses: dict[str, str] = {}
        """Where each linked peer listens."""
        self._dialled: dict[str, str] = {}
        self._spare: dict[str, float] = {}
        """The time at which each unneeded link became idle, oldest first."""
        self._charter = b""
        self._has_left = False
        neighborhood.is_open = True
        neighborhood.own = lambda: self.membership.own
        neighborhood.invitation = self._invitation
        neighborhood.is_witness = self.membership.is_first

    # -- callbacks for the views -------------------------------------------------------------------

    def say(self, peer: str, message: Talk) -> bool:
        link = self._neighborhood.links.get(peer)
        return link is not None and self._neighborhood.say(link, message)

    def is_up(self, peer: str) -> bool:
        link = self._neighborhood.links.get(peer)
        return link is not None and link.outward is Outward.READY

    def has_left(self, peer: str) -> bool:
        return self._neighborhood.links[peer].left

    def contact(self, peer: str) -> Contact | None:
        address = self._addresses.get(peer)
        return Contact(node=peer, address=address) if address else None

    def call(self, contact: Contact) -> None:
        peer = contact.node
        self._meet(peer)
        self._spare.pop(peer, None)
        if self._dialled.get(peer) != contact.address and not self.is_up(peer):
            self._neighborhood.lose(peer)
            self._dialled[peer] = self._addresses[peer] = contact.address
            self._core.emit(Dial(peer=peer, address=contact.address))

    def attach(self, contact: Contact) -> None:
        self.call(contact)
        self._neighborhood.attach(contact.node, True)
        if self.is_up(contact.node):
            self._core.log(schema.PeerJoined(peer=contact.node))

    def detach(self, peer: str, reason: str) -> None:
        if reason == "silent" or self.is_up(peer):
            self._neighborhood.log_loss(peer, reason)
        self._neighborhood.attach(peer, False)
        self._idle(peer)

    def sweep(self) -> None:
        """Closes idle connections that are no longer needed, and later forgets those peers
        entirely."""
        now, turn_s = self._core.now, self._around.membership.timing.probe_s
        for peer in self._dialled:
            if peer not in self._spare and not self.membership.needs(peer):
                self._idle(peer)
        for peer, since_s in list(self._spare.items()):
            if now >= since_s + max(DETACHED_S, turn_s):
                self._forget(peer)
            elif peer in self._dialled and now > since_s and not self._exchanges.owes(peer):
                self._hang_up(peer)

    # -- events ------------------------------------------------------------------------------------

    def start(self, address: str) -> None:
        """Starts the membership protocol.

        `address` is where this node listens. It is announced unless another address is configured.
        """
        is_founder = self._around.views is not None and not self._around.views.joins
        wait_s = max(NEVER_MET_S, self._core.settings.wait_s) if is_founder else 0.0
        self.membership.start(self.membership.own.address or address, wait_s)

    def begin(self) -> None:
        """Called when training begins. Does nothing, since HyParView does not
        depend on training."""

    def follow(self) -> None:
        """Does nothing, because this class updates connections as soon as the neighbors change."""

    def tidy(self) -> None:
        """Forgets the longest-idle peers that are not neighbors, if there are over
        `MAX_SPARE_LINKS`."""
        while len(self._spare) > MAX_SPARE_LINKS:
            self._forget(next(iter(self._spare)))

    def called(self, route: bytes, hello: Hello) -> None:
        """Starts tracking the sender of a handshake if it is compatible, and
        updates its address."""
        del route
        peer, link = hello.node, self._neighborhood.links.get(hello.node)
        if check_hello(hello, self._core.us, link or Link(peer=peer)) is not None:
            return
        contact = Contact(node=peer, address=hello.address)
        if (link is not None and link.is_gone(hello.boot)) or not self.membership.admits(contact):
            return
        self._meet(peer)
        if not self.membership.needs(peer):
            self._idle(peer)
        if self._addresses.get(peer) != hello.address and not self.is_up(peer):
            self._addresses[peer] = hello.address
            self.membership.views.moved(contact)
            if peer in self.membership.views.active:
                self.call(contact)

    def welcomed(self, link: Link, welcome: Welcome) -> None:
        del welcome
        self.membership.connected(link.peer)

    def hear(self, peer: str, message: Talk) -> None:
        self.membership.hear(peer, message)

    def lost(self, peer: str) -> None:
        self.membership.lost(peer)

    def leave(self) -> None:
        """Stops the membership protocol. Neighbors replace this node when they learn that it has
        left."""
        self._has_left = True
        self.membership.stop()

    def is_dialled(self, peer: str) -> bool:
        """Returns whether this node has an outgoing connection to `peer`, or is trying
        to open one."""
        return peer in self._dialled

    def _invitation(self, inquire: Inquire) -> Message:
        """Returns the requested part of the run's description for a joining node, or a refusal.

        The description is rebuilt only when its first part is requested, so that the parts fit
        together although the known members keep changing.
        """
        if not inquire.part or not self._charter:
            self._charter = self._around.charter(self.membership.rows())
        if not self._charter:
            return closed(self._core)
        return answer(inquire, self._charter, self._core.tick())

    # -- links -------------------------------------------------------------------------------------

    def _meet(self, peer: str) -> None:
        if peer not in self._neighborhood.links:
            self._neighborhood.add(peer)
            self._neighborhood.attach(peer, False)
            self._neighborhood.links[peer].detached_s = -math.inf  # it never was a neighbor
            self._exchanges.meet(peer)

    def _idle(self, peer: str) -> None:
        self._spare.pop(peer, None)
        self._spare[peer] = self._core.now

    def _hang_up(self, peer: str) -> None:
        del self._dialled[peer]
        self._core.emit(HangUp(peer=peer))
        self._neighborhood.lose(peer)
        self._exchanges.lose(peer)

    def _forget(self, peer: str) -> None:
        if peer in self._dialled:
            self._hang_up(peer)
        del self._spare[peer]
        self._addresses.pop(peer, None)
        self._neighborhood.forget(peer)
        self._exchanges.forget(peer, self._neighborhood.routes)

    # -- inspection --------------------------------------------------------------------------------

    def believed(self, peer: str) -> str:
        """Returns a peer's state for status pages, or an empty string for a healthy neighbor.

        The states are `suspect`, `degraded` (its training has stalled) and `detached` (it is not a
        neighbor now).
        """
        pulse = self.membership.beats.pulses.get(peer)
        if pulse is None:
            return "detached"
        return "suspect" if pulse.is_suspect else "degraded" if pulse.is_degraded else ""

    def shown(self, peers: Iterable[PeerStatistics]) -> Sequence[PeerStatistics]:
        """Returns the peers to list on a status page: neighbors, and others that exchanged weights.

        One more row sums up the traffic of all former peers that are no longer tracked.
        """
        active, traffic = self.membership.views.active, self._exchanges.traffic
        none = VectorCounts()
        rows = [one for one in peers if one.peer in active or traffic[one.peer] != none]
        if traffic.former != none:
            rows.append(PeerStatistics.of(Link(peer=FORMER), traffic.former, "detached"))
        return rows

    def statistics(self) -> MemberStatistics:
        views, pulses = self.membership.views, self.membership.beats.pulses
        suspects = sum(pulse.is_suspect for pulse in pulses.values())
        return MemberStatistics(
            alive=1 + len(views.active) - suspects,
            suspects=suspects,
            dead=len(views.lost),
            left=0,
            local_health=0,
            active_view=len(views.active),
            passive_view=len(views.passive),
        )

    def validate(self) -> None:
        self.membership.validate()

    def validate_all(self) -> None:
        self.membership.validate_all()
        links, active = self._neighborhood.links, self.membership.views.active.keys()
        attached = {peer for peer, link in links.items() if link.is_attached}
        is_idle = not (self._dialled or self._spare)  # as before the start
        assert is_idle or attached == active, (
            f"attached to {sorted(attached)}, not {sorted(active)}"
        )
        assert active <= self._dialled.keys() <= links.keys(), "a neighbor is not dialed"
        assert is_idle or links.keys() == {*self._dialled, *self._spare}, "a link has leaked"
        assert active.isdisjoint(self._spare), "a spare neighbor"
        assert self._has_left or len(self._spare) <= MAX_SPARE_LINKS, "too many links"


Attachment = Rewiring | ViewLinks


def attachment_of(
    core: Core, around: OverlaySettings, neighborhood: Neighborhood, exchanges: Exchanges
) -> Attachment:
    """Returns the object that adapts a node's connections when members join, leave or fail.

    That is `Rewiring` if every node knows all members, and `ViewLinks` if each knows only some.
    """
    if around.views is None:
        return Rewiring(core, around, neighborhood, exchanges)
    return ViewLinks(core, around, around.views, neighborhood, exchanges)
