"""Joins a run that is in progress.

Any member can describe the run to a newcomer, and that member is not needed afterwards.
"""

import re
import secrets
import socket
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import msgspec

from p2pgan import optional
from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import LOCAL_KEYS, as_continued, read_settings, tables_of
from p2pgan.daemon.network.client import conversation, numeric
from p2pgan.daemon.network.keys import Keyring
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
    """A joining node, with the description of the run (its charter) that a member sent."""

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
    """Fetches the run's charter from a member; `keys` is `None` in a run without keys.

    Raises:
        TransportError: if the member is unreachable, rejects us or times out.
        RemoteProtocolError: if the answer is malformed or the run is closed.
    """
    if address.startswith("tcp://") and (problem := optional.doctor.reach(address, timeout_s)):
        raise TransportError(
            message=f"cannot reach a member of the run: {problem}",
            at=f"`{address}`",
            hint="check that the member is running and listens at this address",
        )
    with conversation(address, timeout_s, keys) as say:

        def one(inquire: Inquire) -> Invitation:
            answer = say(inquire)
            if isinstance(answer, Refuse):
                raise RemoteProtocolError(
                    message=f"the member refused the request to join: {answer.text}",
                    at=f"`{address}`",
                    hint="a run with a final step (`--final`) or with `membership.joins=false` "
                    "admits no newcomers; if it has a coordinator, join at the coordinator's "
                    "address",
                )
            if not isinstance(answer, Invitation):
                raise RemoteProtocolError(
                    expected="an invitation", got=f"`{type(answer).__name__}`", at=f"`{address}`"
                )
            return answer

        return read(one)


def newcomer(charter: Charter, node: str | None) -> Newcomer:
    """Returns this node as a newcomer to the run that the charter describes.

    Args:
        node: this node's id; `None` uses the host name plus some random characters.
    Raises:
        ConfigError: if a live member has that id.
        OverlayError: if the charter's overlay is invalid.
    """
    name = node or any_name()
    at = "the overlay of the run"
    base = Overlay("base", assemble(nodelink.parse(charter.overlay.encode(), at), at))
    known = {row.node: row for row in charter.members}
    ours = known.get(name)
    if ours is not None and ours.state == "alive" and ours.boot:
        raise ConfigError(
            message=f"the run already has a live node `{name}`",
            at="--id",
            hint="choose another id, or wait until the other nodes notice that this one has "
            "stopped",
        )
    since = ours.since if ours else 1 + max((row.since for row in charter.members), default=0)
    return Newcomer(node=name, charter=charter, base=base, since=since)


def any_name() -> str:
    """Returns a new node id: the host name plus some random characters."""
    host = re.sub(r"[^A-Za-z0-9.-]", "-", socket.gethostname())[:64] or "node"
    return f"{host}-{secrets.token_hex(2)}"


def settings_of(charter: Charter) -> dict[str, Any]:
    """Returns the settings that all nodes of the run share, as TOML tables."""
    tables = as_continued(tables_of(charter.config, "the run's settings"))
    common = {key: value for key, value in tables.items() if key not in LOCAL_KEYS}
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


def own_settings(directory: RunDirectory) -> dict[str, Any]:
    """Returns a newcomer's local settings from its first start; empty in a shared directory."""
    is_own = not directory.overlay_json.exists() and len(directory.event_files()) == 1
    if not is_own or not directory.run_toml.is_file():
        return {}
    kept = set(LOCAL_KEYS) - {"keys", "overlay"}
    return {key: value for key, value in read_settings(directory.run_toml).items() if key in kept}


def settle(
    config: RunConfig, directory: RunDirectory, newcomer: Newcomer, member: str = ""
) -> RunConfig:
    """Writes the newcomer's overlay file and returns the configuration that names it.

    Args:
        member: the address that the newcomer contacted; a worker reaches its coordinator there.
    Raises:
        OverlayError: if the file cannot be written.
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
    """Returns the path of a newcomer's own overlay file. The run's initial nodes have none."""
    return directory.node_events(node).with_name("overlay.json")


def grown(newcomer: Newcomer) -> Overlay:
    """Returns the overlay of all nodes that ever joined, with addresses; the newcomer is last."""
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
    """Returns the valid, distinct addresses of live members.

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
    """Returns a newcomer's run directory: `out`, or else the run's name under `runs/`."""
    if out is None:
        check_node_id(
            charter.run, at="the run name that the member sent; choose a directory with `--out`"
        )
    return RunDirectory(out or Path("runs") / charter.run)


def place_beside(member: str) -> str:
    """Returns the default address at which a newcomer listens.

    It uses the interface that leads to `member`, with the usual port or else any free port.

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
            message=f"cannot find the network interface that leads to the member: {reason}",
            at="--join",
            hint="check the member's address, or set this node's own, such as `--address "
            "tcp://10.0.0.9:5550`",
        ) from None
    return f"tcp://[{host}]:{port}" if ":" in host else f"tcp://{host}:{port}"


def classes_of_neighbors(overlay: str, node: str, keys: Keyring | None) -> tuple[str, ...]:
    """Asks a node's neighbors in an overlay file for the run's classes; empty if none answers."""
    with suppress(OverlayError):
        graph = overlay_files.read(file_of(overlay))
        for neighbor in graph.neighbors(node):
            with suppress(TransportError, RemoteProtocolError, ConfigError):
                charter = ask(graph.address(neighbor) or "", WORD_S, keys)
                if names := settings_of(charter).get("classes"):
                    return tuple(names)
    return ()
