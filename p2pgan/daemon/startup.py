"""Defines `Launch` and gathers what a daemon starts with: checkpoint, keys, members, sockets."""

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import told_settings
from p2pgan.daemon.directory import Local
from p2pgan.daemon.joining import Newcomer
from p2pgan.daemon.network.circuits.routing import Station
from p2pgan.daemon.network.keys import Keyring, check_exposure, is_local, local_keys
from p2pgan.daemon.network.names import is_wildcard, look_up
from p2pgan.daemon.network.sockets import allow_descriptors
from p2pgan.daemon.network.transport import Transport
from p2pgan.data.datasets import is_public
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import Reached, remove_parts
from p2pgan.node.machine_inputs import KnownMembers, neighbors_of
from p2pgan.node.saving import NodePlace, Resumption, write_checkpoint
from p2pgan.node.wire import NodeKeys
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.systems import System
from p2pgan.record.reader import read
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, VectorReceived
from p2pgan.record.schema import Record as LogRecord
from p2pgan.types import COORDINATOR

CONTACTS: Final = 8
"""Maximum number of members that a newcomer connects to in addition to its neighbors."""

HUB_HINT: Final = (
    "create an overlay file that includes a coordinator with `p2pgan overlay new complete "
    "--nodes 5 --hub --address-base tcp://127.0.0.1:5550 --out hub.json`"
)

Say = Callable[[str], None]
"""Prints a line for the user."""


@dataclass(frozen=True, kw_only=True)
class Launch:
    """The inputs of one daemon, as plain data that can be sent to another process."""

    config: RunConfig
    """The run's configuration, resolved or not. Its overlay names a file or a graph family."""
    node: str
    run: str
    directory: Path
    """The run directory, which must exist."""
    data_dir: Path
    overlay_file: Path
    """The overlay with all addresses."""
    address: str | None = None
    """The address to listen at, if it differs from the one in the overlay."""
    advertised: str | None = None
    """The address announced to newcomers, if it differs."""
    newcomer: Newcomer | None = None
    """Set if the node joins a running run."""
    contact: str = ""
    """The address of the member that a newcomer first contacted."""
    is_insecure: bool = False
    """Whether the node may listen without keys at an address that other machines can reach."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """Environment variables, for systemd's notifications."""
    resume: bool = False
    """Whether the node continues its log, and its checkpoint if it has one."""
    local: Local | None = None
    """What a node that is started by hand stores for `--resume`, once its start has succeeded."""


def check_addresses(plan: LoadedPlan, overlay: Overlay, node: str, address: str | None) -> None:
    """Checks that a node and all its neighbors have addresses.

    Raises:
        ConfigError: if a node has no address; it names the first such node.
    """
    for name in (*([] if address else [node]), *neighbors_of(plan, overlay, node)):
        _address(overlay, name)


def place_of(
    launch: Launch, plan: LoadedPlan, keys: Keyring | None, reached: Reached, say: Say
) -> NodePlace:
    """Returns a starting node's identity, keys and checkpoint path.

    If the node resumes, its checkpoint is loaded too. Half-written files are removed.

    Args:
        reached: a test hook that is called at each step of writing a checkpoint.
        say: receives warnings about missing or damaged checkpoints.
    """
    directory = RunDirectory(launch.directory)
    checkpoint, resumption = directory.checkpoint(launch.node), None
    if restores_checkpoint(launch, plan.system):
        resumption = Resumption.newest(checkpoint, plan.model)
        if resumption is None:
            start = "this run's first generator" if launch.config.start_from else "the beginning"
            say(f"warning: no checkpoint at {checkpoint}, so training starts from {start}")
        elif resumption.passed_over:
            say(f"warning: resuming from {resumption.path}: {resumption.passed_over}")
    remove_parts(checkpoint.parent)
    return NodePlace(
        node=launch.node,
        run=launch.run,
        checkpoint=checkpoint,
        boot=secrets.token_hex(8),
        resumption=resumption,
        is_fresh=resumption is None and not _has_taken_part(launch),
        keys=_as_bytes(keys),
        write=partial(write_checkpoint, reached=reached),
        check=lambda: image_product.check_at_site(plan, directory, launch.node),
        check_samples=lambda made: image_product.check_samples(plan, directory, launch.node, made),
    )


def _has_taken_part(launch: Launch) -> bool:
    """Returns whether the log shows that the node has received networks before this start."""
    records = earlier_records(launch) if launch.resume else ()
    return any(isinstance(record.body, VectorReceived) for record in records)


def restores_checkpoint(launch: Launch, system: System) -> bool:
    """Returns whether the node should load its own checkpoint at startup.

    A resumed worker does not, since it gets its state from the coordinator.
    """
    return launch.resume and system.is_owner(launch.node)


def keyring_of(launch: Launch, overlay: Overlay, say: Say) -> Keyring | None:
    """Loads the node's key pair and its peers' public keys; `None` if the run uses no keys.

    A node that joins late trusts only local key files, not keys in the overlay that it was sent.
    """
    folder = key_folder(
        launch.config,
        launch.directory,
        overlay,
        launch.node,
        address=launch.address,
        is_insecure=launch.is_insecure,
    )
    if folder is None:
        return None
    listed = overlay.public_keys if launch.newcomer is None else {}
    return Keyring(
        folder, launch.node, listed, say, old=launch.local.old_keys if launch.local else {}
    )


def key_folder(
    config: RunConfig,
    out: Path | None,
    overlay: Overlay,
    node: str,
    *,
    address: str | None,
    is_insecure: bool,
) -> Path | None:
    """Returns the folder with a node's keys, or `None` if it listens without any.

    A node on private images that was given none, and that only this machine can reach, takes those
    of its user. One that other machines can reach must be given keys.

    Args:
        out: the run directory, if it is known yet.
        address: where the node listens, if not at the overlay's address.
    """
    if config.keys != "auto":
        return None if config.keys == "none" else Path(config.keys)
    if out is not None and RunDirectory(out).keys.is_dir():
        return RunDirectory(out).keys
    address = address or overlay.address(node)
    if is_insecure or is_public(config) or not (address and is_local(address)):
        return None
    return local_keys([node, *overlay.neighbors(node)])


def known_members(launch: Launch, plan: LoadedPlan, overlay: Overlay) -> KnownMembers:
    """Returns the members that the node knows at startup."""
    shared = told_settings(plan.config)
    address = launch.advertised or _new_address(launch, overlay)
    new = launch.newcomer
    anchors = neighbors_of(plan, overlay, launch.node)
    if new is None:
        return KnownMembers(base=overlay, config=shared, address=address, anchors=anchors)
    return KnownMembers(
        base=new.base,
        config=shared,
        members=new.charter.members,
        address=address,
        since=new.since,
        is_new=not launch.resume,
        anchors=(*anchors, *_contacts(launch, new)),
    )


def _contacts(launch: Launch, new: Newcomer) -> list[str]:
    """Returns the nodes that a joining node connects to in case its neighbors are unreachable.

    That is the node that it asked for admission. If no live node lists the address it asked at, the
    `CONTACTS` longest-standing nodes are used instead.
    """
    alive = [row for row in new.charter.members if row.state == "alive" and row.node != launch.node]
    asked = [row for row in alive if row.address == launch.contact]
    return [row.node for row in asked or sorted(alive, key=lambda row: row.since)[:CONTACTS]]


def earlier_records(launch: Launch) -> Iterator[LogRecord]:
    """Yields the readable records of a resuming node's existing log."""
    if launch.resume:
        with suppress(RecordError):
            yield from read(RunDirectory(launch.directory).node_events(launch.node))


def open_transport(
    launch: Launch, overlay: Overlay, peers: Sequence[str], keys: Keyring | None, say: Say
) -> Transport:
    neighbors = {peer: _address(overlay, peer) for peer in peers}
    address = launch.address or _address(overlay, launch.node)
    check_exposure(address, has_keys=keys is not None, is_insecure=launch.is_insecure)
    allow_descriptors()
    station = Station(launch.node, launch.config.daemon.relays, _as_bytes(keys))
    return Transport(
        address, neighbors, say=say, keys=keys, station=station, is_insecure=launch.is_insecure
    )


def _as_bytes(keys: Keyring | None) -> NodeKeys | None:
    return None if keys is None else NodeKeys(secret=keys.secret_bytes, public_of=keys.bytes_of)


def _new_address(launch: Launch, overlay: Overlay) -> str:
    """Returns the node's address if it has changed since the node first ran, or an empty string.

    A changed address is announced to the other nodes. An address that has always differed from the
    one in the overlay is not, since the node is then behind a router or proxy.
    """
    address = launch.address or overlay.address(launch.node)
    if not address or is_wildcard(address) or address.endswith((":*", ":0")):
        return ""
    first = next((r.body for r in earlier_records(launch) if isinstance(r.body, NodeStarted)), None)
    return "" if first is None or first.address in look_up(address).addresses else address


def _address(overlay: Overlay, node: str) -> str:
    address = overlay.address(node)
    if address is None:
        raise ConfigError(
            message=f"node `{node}` has no address",
            at=f"overlay `{overlay.name}`",
            hint=HUB_HINT
            if node == COORDINATOR
            else 'give every node an `"address": "tcp://HOST:PORT"` in the overlay file',
        )
    return address
