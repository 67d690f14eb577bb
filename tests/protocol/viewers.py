"""A party whose members have partial views."""

from functools import partial

import numpy as np

from p2pgan.node.machine_inputs import shuffled
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.links.partial import ViewLinks
from p2pgan.protocol.messages import PROTOCOL_VERSION, Contact, Hello, Member
from p2pgan.protocol.settings import PRESETS, MembershipSettings, OverlaySettings, ViewSettings
from tests.protocol.company import ROUND_S, Company, address

ACTIVE, PASSIVE = 3, 6


def contact(node):
    return Contact(node=node, address=address(node))


class Viewers(Company):
    """Nodes that begin with their neighbors in `edges`, and know no others."""

    def __init__(self, edges, knows=lambda node: True):
        self._reset(0)
        self.work_s, self.side, self._knows = {do.Train: ROUND_S}, set(), knows
        self.chunk_bytes = 32
        for node in sorted({node for edge in edges for node in edge}):
            self.seat(node, [a if b == node else b for a, b in edges if node in (a, b)])
        self.start()
        self.run(0.5)

    def seat(self, node, neighbors, *, is_new=False):
        membership = MembershipSettings(
            members=tuple(Member(node=one, address=address(one)) for one in (node, *neighbors)),
            timing=PRESETS["lan"],
            order=partial(shuffled, np.random.default_rng(len(self.members))),
            knows=self._knows,
        )
        sizes = ViewSettings(active=ACTIVE, passive=PASSIVE, joins=is_new)
        around = OverlaySettings(membership=membership, views=sizes, is_new=is_new)
        self.add(node, neighbors, around=around, iterations=2000, wait_s=5.0, drain_s=2.0)

    def come(self, node, member, **choices):
        self.seat(node, [member], is_new=True)
        self.start(node)

    def links(self, node):
        links = self.members[node].machine._attachment
        assert isinstance(links, ViewLinks)
        return links

    def views(self, node):
        return self.links(node).membership.views

    def losses_of(self, node):
        return [(one["peer"], one["reason"]) for one in self.members[node].kinds("peer_lost")]

    def call(self, node, caller, *messages):
        """What a node answers to a caller that is not of the party, and greets it first."""
        hello = Hello(
            clock=0,
            protocol=PROTOCOL_VERSION,
            run="run",
            node=caller,
            architecture="same",
            boot="boot",
            address=address(caller),
        )
        member, answers = self.members[node], []
        for message in (hello, *messages):
            event = ev.Received(route=caller.encode(), message=message, payload=b"", finite=True)
            for order in member.machine.handle(event, self.now):
                self._obey(node, member, order)
                if isinstance(order, do.Reply) and order.route == caller.encode():
                    answers.append(order.message)
            member.machine.validate_all()
        return answers

    def says(self, peer, node, message):
        """A member sends what its machine would not."""
        self.tell(node, ev.Answered(peer=peer, message=message))
