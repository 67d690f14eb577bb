"""Builds the machine that a node's settings describe."""

from typing import Any

from p2pgan.protocol import common_sum as sharing
from p2pgan.protocol.coordinator.fl_gan import AsgdCoordinator, FlGanCoordinator, FlGanWorker
from p2pgan.protocol.coordinator.fl_gan_masked import MaskedCoordinator, MaskedWorker
from p2pgan.protocol.coordinator.md_gan import MdGanCoordinator
from p2pgan.protocol.coordinator.md_gan_worker import MdGanWorker
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, FlGan, WorkerSettings
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import NodeSettings, PeerSettings


def machine_of(settings: NodeSettings) -> Machine:
    """Creates the protocol state machine (peer, coordinator or worker) that `settings` describe."""
    if isinstance(settings, PeerSettings):
        kind: Any = PeerMachine
    else:
        kind = kind_of(settings)
    if settings.common is not None:
        return sharing.sharing(kind, settings)
    machine: Machine = kind(settings)
    return machine


def kind_of(settings: NodeSettings) -> type[Machine]:
    """Returns the state machine class for the coordinator or worker that `settings` describe."""
    if isinstance(settings, CoordinatorSettings):
        return _coordinator(settings)
    assert isinstance(settings, WorkerSettings), type(settings).__name__
    return _worker(settings)


def _coordinator(settings: CoordinatorSettings) -> type[Machine]:
    if not isinstance(settings.system, FlGan):
        return MdGanCoordinator
    if settings.system.is_asynchronous:
        return AsgdCoordinator
    return MaskedCoordinator if settings.system.masks_bytes > 0 else FlGanCoordinator


def _worker(settings: WorkerSettings) -> type[Machine]:
    if not isinstance(settings.system, FlGan):
        return MdGanWorker
    return MaskedWorker if settings.system.masks_bytes > 0 else FlGanWorker
