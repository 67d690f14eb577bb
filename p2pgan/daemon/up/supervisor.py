"""Starts N daemons on this machine, watches them through their logs, and stops them together.

The supervisor holds each node's port until the end, so a restarted node keeps its address. It takes
no part in the run: nodes find each other by the overlay file, as on N machines.
"""

import re
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.daemon.directory import name_of, node_lock, resumed_config
from p2pgan.daemon.network.keys import provide
from p2pgan.daemon.up.forks import warm_up
from p2pgan.daemon.up.processes import NodeProcesses, RestartPolicy, UpProgress
from p2pgan.errors import P2PGanError, RecordError, TransportError
from p2pgan.node.results import sum_up
from p2pgan.node.roles import check_algorithm, whole_overlay
from p2pgan.overlay import files as overlay_files
from p2pgan.plan.defaults import on_one_machine
from p2pgan.plan.device_check import free_gpus
from p2pgan.plan.extending import extend_daemons
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.placement import spread_lines
from p2pgan.plan.prepare import prepare, prepare_all
from p2pgan.plan.start import begin
from p2pgan.record.rundir import RunDirectory
from p2pgan.system.locks import alone_in
from p2pgan.system.signals import stopped_by_signals
from p2pgan.views.site_names import site_names
from p2pgan.views.terminal.live import MergedView

# -- ports -----------------------------------------------------------------------------------------


def reserve_ports(count: int) -> tuple[list[socket.socket], list[int]]:
    """Returns sockets that reserve `count` free ports of 127.0.0.1, and those ports.

    Raises:
        TransportError: if there are too few free ports.
    """
    held = [hold_port(0, at=f"{count} ports") for _ in range(count)]
    return held, [reserved.getsockname()[1] for reserved in held]


def hold_port(port: int, *, at: str) -> socket.socket:
    """Reserves a port of 127.0.0.1 while the returned socket is open.

    The socket is bound with `SO_REUSEADDR` and does not listen. On Linux a node can then bind the
    port by its number, while the system assigns it to no other socket. macOS and BSD allow that
    only if the holder is bound to all interfaces.

    Args:
        port: 0 for any free one.
        at: the place to name in an error message.
    Raises:
        TransportError: if the port is in use, or none is free.
    """
    held = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        held.bind(("127.0.0.1" if sys.platform == "linux" else "", port))
    except OSError as error:
        held.close()
        raise TransportError(
            message=f"cannot reserve {f'port {port}' if port else 'a port'} of 127.0.0.1: "
            f"{error.strerror or error}",
            at=at,
            hint=f"find the process that uses it with `ss -ltnp sport = :{port}`" if port else "",
        ) from None
    return held


# -- starting and resuming a run -------------------------------------------------------------------

_LOCAL = re.compile(r"tcp://127\.0\.0\.1:(?P<port>[0-9]{1,5})")


def config_of(directory: RunDirectory, given: Mapping[str, Any]) -> RunConfig:
    """Returns the stored configuration of a run to resume, with the user's changes in `given`.

    Raises `ConfigError` if `given` changes the overlay or another setting that must stay fixed.
    """
    return resumed_config(directory, given, has_its_overlay=True)


def ports_of(directory: RunDirectory) -> dict[str, int]:
    """Returns the local port of each node, from the run's stored overlay.

    Raises:
        RecordError: if a node has no address, or one that `p2pgan up` did not assign.
    """
    overlay = overlay_files.read(directory.overlay_json)
    ports = {}
    for node in overlay.nodes:
        address = overlay.address(node)
        local = _LOCAL.fullmatch(address or "")
        if local is None:
            raise RecordError(
                message="cannot resume a run that `p2pgan up` did not start: this node has "
                + (f"the address `{address}`, not one at 127.0.0.1" if address else "no address"),
                at=f"node `{node}` of {directory.overlay_json}",
                hint=f"resume it with `p2pgan {'node start' if address else 'simulate'} --resume`",
            )
        ports[node] = int(local["port"])
    return ports


@dataclass(frozen=True, kw_only=True)
class UpOptions:
    """Options for the supervisor. None of them affects the results."""

    policy: RestartPolicy = field(default_factory=RestartPolicy)
    logs: bool = False
    """Whether to print all notable log events, or only warnings."""
    resume: RunDirectory | None = None
    """The run to resume."""


@dataclass(frozen=True, kw_only=True)
class UpOutcome:
    """The outcome of a supervised run."""

    directory: RunDirectory
    summary: dict[str, Any]
    failed: Mapping[str, str]
    """Nodes that failed and stayed down, with their error lines."""
    interrupted: bool
    aborted: bool
    """Whether a second Ctrl-C cut the stop short."""


def up(
    config: RunConfig | LoadedPlan,
    data_dir: Path,
    out: Path | None,
    *,
    on_progress: Callable[[UpProgress], None],
    say: Callable[[str], None],
    options: UpOptions = UpOptions(),
) -> UpOutcome:
    """Runs a configuration with one daemon process per node, until all are done.

    If the algorithm has a coordinator, it runs in one additional process.

    Args:
        config: what to run; its overlay's own addresses are replaced by local ones.
        out: the run directory; `None` creates one under `runs/`. It is ignored when resuming.
        on_progress: called a few times a second.
        say: prints messages for the user, such as a failed node's error.
    Raises:
        P2PGanError: if the run cannot be prepared, read or written. A failing node does not raise.
    """
    start_s = time.monotonic()
    warm_up()
    on_progress, say = _ignoring_os_errors(on_progress), _ignoring_os_errors(say)
    # The views take the run for unfinished while its folder is locked, until it has its summary.
    with gathered(config, data_dir, out, options) as family:
        with stopped_by_signals(lambda reason: family.stop(), family.abort):
            for line in spread_lines(family._placements):
                say(line)
            free_gpus()
            family.start()
            view = MergedView(say, warnings_only=not options.logs)
            view.names = site_names(family.directory)
            family.watch(on_progress, view, say)
        return _summed_up(family, start_s)


def _summed_up(family: NodeProcesses, start_s: float) -> UpOutcome:
    directory = family.directory
    if not directory.event_files():
        raise _nothing_logged(family, directory)
    assessed = {child.node for child in family.children if child.lasting}
    result = sum_up(
        family.plan,
        directory,
        wall_s=time.monotonic() - start_s,
        interrupted=family.is_interrupted,
        failed={node: cause for node, cause in family.failed.items() if node not in assessed},
    )
    result |= {
        "failed": dict(family.failed),
        "restarts": family.restarts,
        "startup_s": family.ready_s,
    }
    directory.write_summary(result)
    return UpOutcome(
        directory=directory,
        summary=result,
        failed=family.failed,
        interrupted=family.is_interrupted,
        aborted=family.is_aborted,
    )


@contextmanager
def gathered(
    config: RunConfig | LoadedPlan, data_dir: Path, out: Path | None, options: UpOptions
) -> Iterator[NodeProcesses]:
    """Prepares a local run's directory, ports and keys, and yields the manager of its processes.

    The caller starts the nodes. Any that still run when the context exits are killed.

    Raises:
        P2PGanError: if the run cannot be prepared, read or written.
    """
    held: list[socket.socket] = []
    try:
        if options.resume is None:
            plan, directory = _begun(config, data_dir, out, held)
        else:
            assert isinstance(config, RunConfig), "a stored run is prepared from its directory"
            directory, overlay = options.resume, str(options.resume.overlay_json)
            stored = msgspec.structs.replace(config, overlay=overlay, allow_disconnected=True)
            plan = prepare(stored, data_dir)
            plan.load_scorer()
            for node, port in ports_of(directory).items():
                with node_lock(directory, node):  # a clearer error than "port in use"
                    held.append(hold_port(port, at=f"node `{node}` of {directory}"))
            extend_daemons(plan, directory)
        provide(plan.config.keys, directory.keys, whole_overlay(plan).nodes)
        family = NodeProcesses(
            plan=plan,
            directory=directory,
            run=name_of(directory),
            data_dir=data_dir,
            policy=options.policy,
            resume=options.resume is not None,
        )
        refusal = RecordError(message="this run directory is already in use", at=str(directory))
        with alone_in(directory.path, lambda: refusal), family.whole():
            yield family
    finally:
        for reserved in held:
            reserved.close()


def _begun(
    config: RunConfig | LoadedPlan, data_dir: Path, out: Path | None, held: list[socket.socket]
) -> tuple[LoadedPlan, RunDirectory]:
    """Prepares a new run, reserves a local port for each node, and creates the run directory.

    The sockets that reserve the ports are appended to `held`; the caller must close them.
    """
    if isinstance(config, LoadedPlan):
        plan = config
    else:
        plan = prepare_all(with_settings(config, on_one_machine(config)), data_dir)
    check_algorithm(plan)
    overlay = whole_overlay(plan)
    sockets, ports = reserve_ports(len(overlay.nodes))
    held += sockets
    places = zip(overlay.nodes, ports, strict=True)
    addresses = {node: f"tcp://127.0.0.1:{port}" for node, port in places}
    return plan, begin(plan, out, overlay.with_addresses(addresses))


def _ignoring_os_errors[Told](tell: Callable[[Told], None]) -> Callable[[Told], None]:
    """Wraps a callback so that an `OSError`, as from a closed terminal, is ignored."""

    def told(what: Told) -> None:
        with suppress(OSError):
            tell(what)

    return told


def _nothing_logged(family: NodeProcesses, directory: RunDirectory) -> BaseException:
    """Returns the exception for a run in which no node got far enough to write a log."""
    if family.is_interrupted:
        return KeyboardInterrupt()
    cause = next(iter(family.failed.values()), "no error was reported")
    return P2PGanError(message=f"no node could start: {cause}", at=str(directory))
