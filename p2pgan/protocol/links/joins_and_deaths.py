"""Rewires a node's links when members join, leave or die.

The overlay is a function of the member table, so nodes with equal tables agree on it without a
leader. A new edge is dialed. When an edge is removed, the peer is no longer drawn, our connection
closes once its vectors are answered, and the peer's vectors are accepted for another
`handshake.DETACHED_S`. Connections to anchors stay open, and so do those to dead members, in case a
partition heals.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from p2pgan.protocol.core import Core
from p2pgan.protocol.instructions import Dial, HangUp, Reply
from p2pgan.protocol.links.charter import answer, closed
from p2pgan.protocol.links.handshake import Link, Outward, check_hello, disagreement
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.membership.swim import Membership
from p2pgan.protocol.membership.table import MemberChange
from p2pgan.protocol.messages import Hello, Inquire, Member, Message, Rumors, Talk, Welcome
from p2pgan.protocol.settings import OverlaySettings
from p2pgan.protocol.statistics import MemberStatistics, PeerStatistics
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.record import schema

NEVER_MET_S: Final = 30.0
"""The wait before a neighbor that never started is suspected; enough to start nodes by hand."""

GONE: Final = ("dead", "left")
"""The states of members that are excluded from the overlay."""


class Rewiring:
    """Opens and closes this node's connections as the overlay changes with joins and failures.

    Invariants: every neighbor in the overlay has a `Link`; only those links are marked as attached;
    the node keeps a connection to every neighbor whose address is known.
    """

    __slots__ = ("_around", "_core", "_dialled", "_exchanges", "_has_left", "_loose",
                 "_miss_at_s", "_neighborhood", "_view", "membership")  # fmt: skip

    def __init__(
        self, core: Core, around: OverlaySettings, neighborhood: Neighborhood, exchanges: Exchanges
    ) -> None:
        self._core, self._around = core, around
        self._neighborhood, self._exchanges = neighborhood, exchanges
        known = {row.node: row.address for row in around.membership.members}
        self._dialled = {peer: known.get(peer, "") for peer in neighborhood.links}
        """The address of each peer that the shell connects to."""
        self._loose: set[str] = set()
        """Dialed peers that are not neighbors in the overlay."""
        self.membership = Membership(core, around.membership, self)
        self._view = core.view = around.overlay_of(self.membership.rows())
        self._miss_at_s = math.inf
        """When to suspect the neighbors that never started."""
        self._has_left = False
        neighborhood.own = lambda: self.membership.own
        neighborhood.invitation = self._invitation

    # -- callbacks for the membership --------------------------------------------------------------

    def say(self, peer: str, message: Talk) -> bool:
        """Sends a membership message to `peer` on any open connection. Returns `False` if it has
        none."""
        link = self._neighborhood.links.get(peer)
        return link is not None and self._neighborhood.say(link, message)

    def neighbors(self) -> Sequence[str]:
        return [peer for peer, link in self._neighborhood.links.items() if link.is_attached]

    def is_dialled(self, peer: str) -> bool:
        """Returns whether this node has an outgoing connection to `peer`, or is trying
        to open one."""
        return peer in self._dialled

    def around(self, member: str) -> Collection[str]:
        """Returns a member's neighbors in the current overlay."""
        return self._view.neighbors.get(member, ())

    # -- events ------------------------------------------------------------------------------------

    def start(self, address: str) -> None:
        """Starts failure detection, and connects to the peers that must always stay connected
        (anchors).

        `address` is where this node listens. It is announced unless another address is configured.
        """
        self.membership.start(self.membership.own.address or address)
        for peer in self._around.anchors:
            row = self.membership.row(peer)
            if peer not in self._neighborhood.links and row is not None and row.address:
                self._meet(peer)
                self._neighborhood.attach(peer, False)
                self._dial(row)
                self._loose.add(peer)

    def begin(self) -> None:
        """Called when training begins. Gives neighbors not seen yet `NEVER_MET_S` seconds to
        appear."""
        if self._miss_at_s == math.inf:
            self._miss_at_s = self._core.now + NEVER_MET_S

    def _miss(self) -> None:
        """Marks neighbors that never started as suspected, so that the overlay is rebuilt without
        them."""
        self._miss_at_s = -math.inf
        for peer, link in self._neighborhood.links.items():
            row = self.membership.row(peer)
            if link.is_attached and link.boot is None and row is not None and not row.boot:
                self.membership.miss(peer)

    def _invitation(self, inquire: Inquire) -> Message:
        charter = self._around.charter(self.membership.rows())
        return answer(inquire, charter, self._core.tick()) if charter else closed(self._core)

    def called(self, route: bytes, hello: Hello) -> None:
        """Adds the sender of a handshake to the member list, if its settings are compatible.

        If the list has conflicting information, such as that the sender is dead, the sender is sent
        that entry so that it can correct it.
        """
        us = self._core.us
        link = self._neighborhood.links.get(hello.node)
        if link is None and (hello.node == us.node or disagreement(hello, us) is not None):
            return
        # A caller that claims the id of a connected peer changes nothing.
        if link is not None and (link.is_gone(hello.boot) or check_hello(hello, us, link)):
            return
        row = Member(
            node=hello.node,
            boot=hello.boot,
            address=hello.address,
            incarnation=hello.incarnation,
            since=hello.since,
        )
        if not self.membership.met(row):
            self._contradict(route, hello.node)
        self.follow()
        is_member = self.membership.row(hello.node) is not None
        if is_member and hello.node not in self._neighborhood.links:
            # Its overlay has an edge that ours lacks. We take its vectors for a while,
            # and send none.
            self._meet(hello.node)
            self._neighborhood.attach(hello.node, False)

    def _contradict(self, route: bytes, node: str) -> None:
        ours = self.membership.row(node)
        if ours is not None:
            message = Rumors(clock=self._core.tick(), rows=(ours,))
            self._core.emit(Reply(route=route, message=message))

    def welcomed(self, link: Link, welcome: Welcome) -> None:
        """Updates a peer's entry in the member list from its reply to this node's handshake."""
        ours = self.membership.row(link.peer)
        row = Member(
            node=link.peer,
            boot=welcome.boot,
            incarnation=welcome.incarnation,
            since=ours.since if ours is not None else 0,
        )
        if not self.membership.met(row) and ours is not None:
            self._neighborhood.say(link, Rumors(clock=self._core.tick(), rows=(ours,)))

    def hear(self, peer: str, message: Talk) -> None:
        self.membership.hear(peer, message)

    def lost(self, peer: str) -> None:
        """Checks whether a peer whose connection broke is alive, and tries its new
        address, if any."""
        self.membership.lost(peer)
        self._redial(peer)

    def leave(self) -> None:
        """Tells the other nodes that this one is leaving, and stops adapting its connections."""
        self._has_left = True
        self.membership.leave()

    def follow(self) -> None:
        """Updates the overlay and the connections for members that joined, left,
        failed or moved."""
        if -math.inf < self._miss_at_s <= self._core.now:
            self._miss()
        changes = self.membership.take_changes()
        if not changes or self._has_left:
            return
        for change in changes:
            self._note(change)
        if any(_alters(change) for change in changes):
            self._rejoin()

    def tidy(self) -> None:
        """Closes idle connections to peers that are no longer neighbors in the overlay.

        For a peer that is leaving, it waits until that peer has closed the connection.
        """
        for peer in sorted(self._loose and self._loose.difference(self._around.anchors)):
            row, link = self.membership.row(peer), self._neighborhood.links[peer]
            state = row.state if row is not None else "alive"
            is_over = link.outward is Outward.DOWN if state == "left" else state != "dead"
            if is_over and not self._exchanges.owes(peer):
                self._core.emit(HangUp(peer=peer))
                self._neighborhood.lose(peer, "detached")
                self._loose.discard(peer)
                del self._dialled[peer]

    # -- links -------------------------------------------------------------------------------------

    def _note(self, change: MemberChange) -> None:
        """Handles a change to a member: logs it if it died, and reconnects if
        its address changed."""
        before, after = change.before, change.after
        if after.state == "dead" and (before is None or before.state not in GONE):
            self._neighborhood.log_loss(after.node, "silent")
        self._redial(after.node)

    def _redial(self, peer: str) -> None:
        """Connects to a peer's new address, if it has one and the old connection is down.

        A working connection is kept, so that an impostor cannot end it by announcing an address.
        """
        row, at = self.membership.row(peer), self._dialled.get(peer)
        if row is None or at is None or row.address in ("", at) or self._has_left:
            return
        if self._neighborhood.links[peer].outward is not Outward.READY:
            self._neighborhood.lose(peer)
            self._dial(row)

    def _rejoin(self) -> None:
        """Recomputes the overlay from the member list, and updates this node's
        neighbors to match."""
        before = self._view
        rows = self.membership.rows()
        self._view = self._core.view = self._around.overlay_of(rows)
        if self._view.neighbors == before.neighbors:
            return
        ours = self.around(self._core.us.node)
        for peer, link in self._neighborhood.links.items():
            if link.is_attached != (peer in ours):
                self._neighborhood.attach(peer, peer in ours)
        for peer in sorted({*ours} - self._neighborhood.links.keys()):
            self._meet(peer)
        for peer in sorted({*ours} - self._dialled.keys()):
            row = self.membership.row(peer)
            assert row is not None, f"{peer} is in the overlay, but no member"
            self._dial(row)
        self._loose = self._dialled.keys() - {*ours}
        self._core.log(
            schema.OverlayChanged(
                nodes=len(self._view.neighbors),
                edges=self._view.edges,
                spectral_gap=self._view.spectral_gap,
            )
        )

    def _meet(self, peer: str) -> None:
        self._neighborhood.add(peer)
        self._exchanges.meet(peer)

    def _dial(self, row: Member) -> None:
        if row.address:
            self._dialled[row.node] = row.address
            self._core.emit(Dial(peer=row.node, address=row.address))

    def believed(self, peer: str) -> str:
        """Returns a peer's state for status pages, or an empty string for a healthy neighbor.

        The states are `suspect`, `dead`, `left`, `degraded` (its training has stalled) and
        `detached` (it is not a neighbor now).
        """
        row = self.membership.row(peer)
        if row is not None and row.state != "alive":
            return row.state
        if peer in self._loose or peer not in self._dialled:
            return "detached"
        return "degraded" if peer in self.membership.degraded else ""

    def shown(self, peers: Iterable[PeerStatistics]) -> Sequence[PeerStatistics]:
        """Returns the peers to list on a status page. With a full member list, that is all of
        `peers`."""
        return list(peers)

    def statistics(self) -> MemberStatistics:
        membership = self.membership
        states = Counter(row.state for row in membership.rows())
        return MemberStatistics(
            alive=states["alive"],
            suspects=states["suspect"],
            dead=states["dead"],
            left=states["left"],
            local_health=membership.health,
        )

    def validate(self) -> None:
        self.membership.validate()

    def validate_all(self) -> None:
        self.membership.validate_all()
        if self._has_left:
            return
        ours, links = self.around(self._core.us.node), self._neighborhood.links
        attached = {peer for peer, link in links.items() if link.is_attached}
        assert attached == {*ours}, f"attached to {sorted(attached)}, not {sorted(ours)}"
        assert self._loose == self._dialled.keys() - attached, (
            "unneeded connections are not tracked"
        )


def _alters(change: MemberChange) -> bool:
    """Returns whether a change adds a node to the overlay or removes one."""
    was_there = change.before is not None and change.before.state not in GONE
    return was_there != (change.after.state not in GONE)
