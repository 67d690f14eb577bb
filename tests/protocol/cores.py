"""Builds a bare `Core` for tests of a machine's parts."""

from p2pgan.protocol import instructions as do
from p2pgan.protocol.core import Core
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.links.neighborhood import Neighborhood
from p2pgan.protocol.messages import PROTOCOL_VERSION, Hello, VectorAck, Welcome
from p2pgan.protocol.settings import PeerSettings
from p2pgan.protocol.vectors.exchanges import Exchanges

PEERS = ("B", "C", "D")


def new_core():
    return Core(
        PeerSettings(
            identity=Identity(node="A", run="run", architecture="same", boot="boot"),
            neighbors=PEERS,
            bundles=(),
            net_bytes={"G": 8, "D": 4},
            iterations=1,
            exchange_every=1,
            draw=lambda ready: ready,
        )
    )


def arrival_from(peer, purpose="mix", **fields):
    """Returns networks that have come from `peer`."""
    usual = {"exchange": f"{peer}.boot.1", "nets": ("G", "D"), "round": 1, "data": bytes(12)}
    return Arrival(peer=peer, purpose=purpose, **usual | fields)


class Node:
    """The core, links and exchanges of a node `A`, whose neighbors are played by the test."""

    def __init__(self, peers="BC", **choices):
        usual = {"bundles": (("G", "D"),), "iterations": 1000, "exchange_every": 10, "draw": list}
        self.settings = PeerSettings(
            identity=Identity(node="A", run="run", architecture="same", boot="boot"),
            neighbors=tuple(peers),
            net_bytes={"G": 8, "D": 4},
            **usual | choices,
        )
        self.core = Core(self.settings)
        self.neighborhood = Neighborhood(self.core)
        self.exchanges = Exchanges(self.core, self.settings)
        for peer in peers:
            self.connect(peer)
        self._told = []
        self.core.take()

    @property
    def parts(self):
        """The arguments that every strategy takes."""
        return self.core, self.settings, self.neighborhood, self.exchanges

    def connect(self, peer, boot="boot", round_=0):
        """Completes the handshakes in both directions, and returns the link."""
        link, names = self.neighborhood.links[peer], {"clock": 0, "node": peer, "boot": boot}
        hello = Hello(protocol=PROTOCOL_VERSION, run="run", architecture="same", **names)
        self.neighborhood.greet(peer)
        self.neighborhood.answer_hello(peer.encode(), hello, round=0, is_leaving=False)
        self.neighborhood.welcomed(link, Welcome(round=round_, **names))
        return link

    def disconnect(self, peer):
        self.neighborhood.lose(peer)
        self.exchanges.lose(peer)

    def answer(self, order, reason=""):
        """Lets a receiver accept a vector, or refuse it for a `reason`. Returns the transfer."""
        ack = VectorAck(clock=0, exchange=order.exchange, accepted=not reason, reason=reason)
        return self.exchanges.acknowledged(order.peer, ack)

    def told(self, kind):
        """Returns the instructions of one kind since the last call for that kind."""
        self._told += self.core.take()
        found = [one for one in self._told if isinstance(one, kind)]
        self._told = [one for one in self._told if not isinstance(one, kind)]
        return found

    def sent(self):
        return self.told(do.SendVector)

    def said(self, peer):
        """Returns the new messages to `peer`, and forgets those to the others."""
        return [one.message for one in self.told(do.Send) if one.peer == peer]

    def logged(self, kind):
        """Returns the new records of one kind, and forgets the others."""
        return [one.fields for one in self.told(do.Record) if one.kind == kind]

    def timer(self, name):
        """Returns the time for which a timer was last set."""
        return [one.at_s for one in self.told(do.SetTimer) if one.name == name][-1]
