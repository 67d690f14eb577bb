"""Joins a run that is in progress.

Any member can describe the run to a newcomer, and that member is not needed afterwards.
"""

import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import LOCAL_KEYS, flat, merge, nested, tables_of, told_form
from p2pgan.daemon.doctor import reach
from p2pgan.daemon.network.client import conversation, numeric
from p2pgan.daemon.network.keys import Keyring, any_name
from p2pgan.daemon.network.names import LOOKUP_S
from p2pgan.data.datasets import OWN
from p2pgan.errors import ConfigError, OverlayError, RemoteProtocolError, TransportError
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.addresses import USUAL_PORT, check_address
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay, assemble
from p2pgan.overlay.mending import overlay_now, star_now
from p2pgan.overlay.resolve import file_of
from p2pgan.overlay.schedules import SCHEDULE
from p2pgan.protocol.links.charter import Charter, read
from p2pgan.protocol.messages import Inquire, Invitation, Member, Refuse
from p2pgan.record.rundir import RunDirectory, check_node_id
from p2pgan.types import COORDINATOR

ASK_S: Final = 10.0
"""Timeout for a member's answer."""

WORD_S: Final = 3.0
"""Timeout for a neighbor that may not be started yet."""


@dataclass(frozen=True, kw_only=True)
class Newcomer:
    """A node that joins a run in progress, with the description of the run that it was sent."""

    node: str
    charter: Charter
    base: Overlay
    """The overlay that the run began with."""
    since: int
    """The node's position in the order of joining."""

    @property
    def is_worker(self) -> bool:
        """Whether the run has a coordinator, which makes the newcomer a worker."""
        return COORDINATOR in self.base.nodes


def ask(address: str, timeout_s: float = ASK_S, keys: Keyring | None = None) -> Charter:
    """Asks the running node at `address` to describe its run: settings, overlay and members.

    Args:
        keys: this node's keyring; `None` if the run uses no keys.

    Raises:
        TransportError: if that node is unreachable, rejects our key or does not answer in time.
        RemoteProtocolError: if its answer is malformed, or the run admits no new nodes.
    """
    if address.startswith("tcp://") and (problem := reach(address, timeout_s)):
        raise TransportError(
            message=f"cannot reach the node through which to join the run: {problem}",
            at=f"`{address}`",
            hint="check that a node of the run is listening at this address",
        )
    with conversation(address, timeout_s, keys) as say:

        def one(inquire: Inquire) -> Invitation:
            answer = say(inquire)
            if isinstance(answer, Refuse):
                raise RemoteProtocolError(
                    message=f"the contacted node refused to let this node join: {answer.text}",
                    at=f"`{address}`",
                    hint="if the run has a coordinator, join at its address; runs started with "
                    "`--final agree` or `membership.joins=false` cannot be joined",
                )
            if not isinstance(answer, Invitation):
                raise RemoteProtocolError(
                    message="the contacted node answered the request to join with an unexpected "
                    f"`{type(answer).__name__}` message",
                    at=f"`{address}`",
                    hint="use the same version of p2pgan on both nodes",
                )
            return answer

        return read(one)


def newcomer(charter: Charter, node: str | None) -> Newcomer:
    """Determines this node's id and its position in the joining order of a run in progress.

    Args:
        charter: the description of the run, as sent by one of its nodes.
        node: the id to use; `None` uses the host name plus some random characters.

    Raises:
        ConfigError: if a running node already has that id.
        OverlayError: if the overlay in the description is invalid.
    """
    name = node or any_name()
    at = "the overlay of the run"
    base = Overlay("base", assemble(nodelink.parse(charter.overlay, at), at))
    known = {row.node: row for row in charter.members}
    ours = known.get(name)
    if ours is not None and ours.state == "alive" and ours.boot:
        raise ConfigError(
            message=f"a node with the id `{name}` is already taking part in the run",
            at="--id",
            hint="choose another id; if that node has just stopped, wait a moment and try again",
        )
    since = ours.since if ours else 1 + max((row.since for row in charter.members), default=0)
    return Newcomer(node=name, charter=charter, base=base, since=since)


def settings_of(charter: Charter) -> dict[str, Any]:
    """Returns the settings that all nodes of the run share, as TOML tables."""
    tables = tables_of(charter.config, "the run's settings")
    common = {key: value for key, value in tables.items() if key not in LOCAL_KEYS}
    form = (nested(key, value) for key, value in told_form(flat(tables)).items())
    common = merge(common, *form)
    score = tables.get("score")
    if tables.get("dataset") == OWN and isinstance(score, dict) and "scorer" in score:
        common["score"] = {"scorer": score["scorer"]}  # the handshake requires the same scorer
        if score.get("all_sites") is True:
            common["score"]["all_sites"] = True
    members = tables.get("membership")
    if isinstance(members, dict) and members.get("views") == "partial":
        shared = ("views", "active", "passive")
        common["membership"] = {key: members[key] for key in shared if key in members}
        common["score"] = {**common.get("score", {}), "shared": False}
    elif len(charter.members) >= TABLE_NODES_MAX:  # `auto` would choose partial views here
        common["membership"] = {"views": "table"}
    return common


def own_settings(directory: RunDirectory, node: str | None = None) -> dict[str, Any]:
    """Returns the machine-specific settings that a joining node saved when it first ran.

    The result is empty if the node shares its run directory, and has stored none of its own.
    """
    # It imports PyTorch, which readers of logs do not need.
    from p2pgan.daemon.directory import local_of, node_settings

    is_own = not directory.overlay_json.exists() and len(directory.event_files()) == 1
    if not (is_own or local_of(directory, node)) or not directory.run_toml.is_file():
        return {}
    kept = set(LOCAL_KEYS) - {"keys", "overlay", "start_from"}
    return {key: value for key, value in node_settings(directory, node).items() if key in kept}


def settle(
    config: RunConfig, directory: RunDirectory, newcomer: Newcomer, member: str = ""
) -> RunConfig:
    """Writes the overlay file of a joining node, and returns `config` changed to use that file.

    Args:
        member: the address of the node that was asked for admission. In a run with a coordinator,
            it is stored as the coordinator's address.
    """
    path = overlay_file(directory, newcomer.node)
    path.parent.mkdir(parents=True, exist_ok=True)
    overlay = grown(newcomer)
    if newcomer.is_worker and member:
        overlay = overlay.with_addresses({COORDINATOR: member})
    overlay_files.write(overlay, path)
    # Workers agree on the founding nodes, which come first in the file.
    nodes = len(newcomer.base.nodes) - 1 if newcomer.is_worker else None
    return msgspec.structs.replace(config, overlay=str(path), nodes=nodes, allow_disconnected=True)


def overlay_file(directory: RunDirectory, node: str) -> Path:
    """Returns the path of the overlay file that a node writes for itself if it joins late."""
    return directory.node_events(node).with_name("overlay.json")


def grown(newcomer: Newcomer) -> Overlay:
    """Returns the run's initial overlay plus all nodes that joined later, including this one.

    Running nodes are listed with their current addresses.
    """
    rows: dict[str, Member] = {row.node: row for row in newcomer.charter.members}
    joined = {row.node: row.since for row in rows.values() if row.since}
    if newcomer.since:
        joined[newcomer.node] = newcomer.since
    order = sorted((since, node) for node, since in joined.items())
    if newcomer.is_worker:
        overlay = star_now(newcomer.base, COORDINATOR, order)
    else:
        overlay = overlay_now(newcomer.base, order, ())
        if SCHEDULE in newcomer.base.graph.graph:  # a fixed schedule cannot include newcomers
            overlay.graph.graph[SCHEDULE] = "epidemic:1"
    return overlay.with_addresses(_usable(rows.values(), overlay))


def _usable(rows: Iterable[Member], overlay: Overlay) -> dict[str, str]:
    """Returns the addresses of the live members by node id, without invalid or duplicate ones.

    Former members are skipped, since their addresses may have been reused.
    """
    addresses: dict[str, str] = {}
    live = [row for row in rows if row.state not in ("dead", "left")]
    for row in sorted(live, key=lambda row: row.incarnation, reverse=True):
        with suppress(OverlayError):
            address = check_address(row.address, row.node)
            if row.node in overlay.nodes and address not in addresses.values():
                addresses[row.node] = address
    return addresses


def own_folder(out: Path | None, charter: Charter) -> RunDirectory:
    """Returns the run directory for a joining node: `out` if given, or else `runs/<run name>`."""
    if out is None:
        check_node_id(
            charter.run, at="the run name that the member sent; choose a directory with `--out`"
        )
    return RunDirectory(out or Path("runs") / charter.run)


def place_beside(member: str) -> str:
    """Returns the address at which a joining node listens if the user gives none.

    It is on the network interface through which the address `member` is reached. The port is
    p2pgan's default port, or any free one if that is taken.

    Raises:
        ConfigError: if the member's host name cannot be resolved.
    """
    try:
        parts = urlsplit(numeric(member, LOOKUP_S))
        family, _, _, _, place = socket.getaddrinfo(parts.hostname, parts.port)[0]
        with socket.socket(family, socket.SOCK_DGRAM) as probe:  # sends nothing
            probe.connect(place)
            host = probe.getsockname()[0]
        with socket.socket(family) as listener:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                listener.bind((host, USUAL_PORT))
                port = str(USUAL_PORT)
            except OSError:
                port = "*"
    except (OSError, TransportError) as error:
        reason = error.got if isinstance(error, TransportError) else error.strerror or str(error)
        raise ConfigError(
            message=f"cannot find a network route to the node given with `--join`: {reason}",
            at="--join",
            hint="check that address, or give this node's own with `--address tcp://HOST:PORT`",
        ) from None
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"


def classes_of_neighbors(overlay: str, node: str, keys: Keyring | None) -> tuple[str, ...]:
    """Asks a node's neighbors for the names of the image classes that the run uses.

    Returns an empty tuple if no neighbor supplies them. `overlay` names the overlay file.
    """
    with suppress(OverlayError):
        graph = overlay_files.read(file_of(overlay))
        for neighbor in graph.neighbors(node):
            with suppress(TransportError, RemoteProtocolError, ConfigError):
                charter = ask(graph.address(neighbor) or "", WORD_S, keys)
                if names := settings_of(charter).get("classes"):
                    return tuple(names)
    return ()
