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
from p2pgan.protocol.membership.table import Change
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
    """Keeps the links equal to the node's edges in the current overlay.

    Invariants: every neighbor in the overlay has a link; links to other nodes are not attached;
    every attached link with a known address is dialed.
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
        """Sends over any open connection; `False` if there is none."""
        link = self._neighborhood.links.get(peer)
        return link is not None and self._neighborhood.say(link, message)

    def neighbors(self) -> Sequence[str]:
        return [peer for peer, link in self._neighborhood.links.items() if link.is_attached]

    def is_dialled(self, peer: str) -> bool:
        """Returns whether the shell keeps a connection to a peer, or tries to."""
        return peer in self._dialled

    def around(self, member: str) -> Collection[str]:
        """Returns a member's neighbors in the current overlay."""
        return self._view.neighbors.get(member, ())

    # -- events ------------------------------------------------------------------------------------

    def start(self, address: str) -> None:
        """Starts the membership and dials the anchors. An advertised address overrides
        `address`."""
        self.membership.start(self.membership.own.address or address)
        for peer in self._around.anchors:
            row = self.membership.row(peer)
            if peer not in self._neighborhood.links and row is not None and row.address:
                self._meet(peer)
                self._neighborhood.attach(peer, False)
                self._dial(row)
                self._loose.add(peer)

    def begin(self) -> None:
        """Starts the `NEVER_MET_S` wait for missing neighbors. Called when training begins."""
        if self._miss_at_s == math.inf:
            self._miss_at_s = self._core.now + NEVER_MET_S

    def _miss(self) -> None:
        """Suspects the neighbors that never started, so that the overlay closes around them."""
        self._miss_at_s = -math.inf
        for peer, link in self._neighborhood.links.items():
            row = self.membership.row(peer)
            if link.is_attached and link.boot is None and row is not None and not row.boot:
                self.membership.miss(peer)

    def inquired(self, route: bytes, inquire: Inquire) -> None:
        """Answers a caller that asks for the run's charter."""
        self._core.emit(Reply(route=route, message=self._invitation(inquire)))

    def _invitation(self, inquire: Inquire) -> Message:
        charter = self._around.charter(self.membership.rows())
        return answer(inquire, charter, self._core.tick()) if charter else closed(self._core)

    def called(self, route: bytes, hello: Hello) -> None:
        """Adds a compatible caller to the member table.

        If the table contradicts the caller, the caller is sent its row so that it can refute it.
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
        """Updates a peer's row from its `Welcome`."""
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
        """Probes a peer whose connection broke, and dials its new address if it has one."""
        self.membership.lost(peer)
        self._redial(peer)

    def leave(self) -> None:
        """Announces our leave, and stops rewiring."""
        self._has_left = True
        self.membership.leave()

    def follow(self) -> None:
        """Applies the changes of membership since the last call."""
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
        """Closes idle connections that the overlay no longer needs. A leaving peer closes first."""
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

    def _note(self, change: Change) -> None:
        """Logs a member's death, and follows a change of address."""
        before, after = change.before, change.after
        if after.state == "dead" and (before is None or before.state not in GONE):
            self._core.log(schema.PeerLost(peer=after.node, reason="silent"))
        self._redial(after.node)

    def _redial(self, peer: str) -> None:
        """Dials a peer's new address. A working connection stays, so an impostor cannot end it."""
        row, at = self.membership.row(peer), self._dialled.get(peer)
        if row is None or at is None or row.address in ("", at) or self._has_left:
            return
        if self._neighborhood.links[peer].outward is not Outward.READY:
            self._neighborhood.lose(peer)
            self._dial(row)

    def _rejoin(self) -> None:
        """Recomputes the overlay, and attaches, detaches and dials accordingly."""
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
        """Returns `suspect`, `dead`, `left`, `degraded` or `detached`; empty for a normal peer."""
        row = self.membership.row(peer)
        if row is not None and row.state != "alive":
            return row.state
        if peer in self._loose or peer not in self._dialled:
            return "detached"
        return "degraded" if peer in self.membership.degraded else ""

    def shown(self, peers: Iterable[PeerStatistics]) -> Sequence[PeerStatistics]:
        """Returns the links that a status page lists, which is all of them."""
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


def _alters(change: Change) -> bool:
    """Returns whether a change adds a node to the overlay or removes one."""
    was_there = change.before is not None and change.before.state not in GONE
    return was_there != (change.after.state not in GONE)
