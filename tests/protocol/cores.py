"""Builds a bare `Core` for tests of a machine's parts."""

from p2pgan.protocol.core import Core
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.settings import PeerSettings

PEERS = ("B", "C", "D")


def new_core() -> Core:
    return Core(
        PeerSettings(
            identity=Identity(node="A", run="run", architecture="same", boot="boot"),
            neighbors=PEERS,
            groups=(),
            net_bytes={"G": 8, "D": 4},
            iterations=1,
            exchange_every=1,
            draw=lambda ready: ready,
        )
    )
