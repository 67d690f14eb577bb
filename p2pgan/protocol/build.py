"""Builds the machine that a node's settings describe."""

from typing import Any

from p2pgan.protocol.coordinator import machines
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import NodeSettings, PeerSettings
from p2pgan.protocol.sharing import machines as sharing


def machine_of(settings: NodeSettings) -> Machine:
    """Creates the protocol state machine (peer, coordinator or worker) that `settings` describe."""
    if isinstance(settings, PeerSettings):
        kind: Any = PeerMachine
    else:
        kind = machines.kind_of(settings)
    if settings.common is not None:
        return sharing.sharing(kind, settings)
    machine: Machine = kind(settings)
    return machine
