"""Builds the machine that a node's settings describe."""

from typing import Any

from p2pgan.protocol.coordinator.asgd import AsgdCoordinator
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator, FlGanWorker
from p2pgan.protocol.coordinator.fl_gan_masked import MaskedCoordinator, MaskedWorker
from p2pgan.protocol.coordinator.md_gan import MdGanCoordinator
from p2pgan.protocol.coordinator.md_gan_worker import MdGanWorker
from p2pgan.protocol.coordinator.settings import CoordinatorSettings, FlGan, WorkerSettings
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.machine import Machine
from p2pgan.protocol.settings import NodeSettings, PeerSettings
from p2pgan.protocol.sharing.machines import sharing


def machine_of(settings: NodeSettings) -> Machine:
    """The machine of a peer, a coordinator or a worker."""
    kind: Any = _kind_of(settings)
    if settings.common is not None:
        return sharing(kind, settings)
    machine: Machine = kind(settings)
    return machine


def _kind_of(settings: NodeSettings) -> type[Machine]:
    match settings:
        case CoordinatorSettings():
            return _coordinator(settings)
        case WorkerSettings():
            return _worker(settings)
        case PeerSettings():
            return PeerMachine
    raise AssertionError(f"settings without a machine: {type(settings).__name__}")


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
