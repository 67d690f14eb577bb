"""N daemons on this machine: started together, watched through their logs, stopped together.

The supervisor holds the ports that the nodes take, and has no part in the run: nodes find each
other from the overlay file as they would on N machines.
"""

import re
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from types import FrameType
from typing import Any

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.daemon.directory import name_of, resumed_config
from p2pgan.daemon.network.keys import provide
from p2pgan.daemon.process import undaunted
from p2pgan.daemon.sole import sole
from p2pgan.daemon.up.family import Family, Progress
from p2pgan.daemon.up.forks import UNHEARD, warm_up
from p2pgan.daemon.up.restarts import RestartPolicy
from p2pgan.errors import P2PGanError, RecordError, TransportError
from p2pgan.inspect.words import MergedView
from p2pgan.node.results import sum_up
from p2pgan.node.roles import check_algorithm, whole_overlay
from p2pgan.overlay import files as overlay_files
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.run.extension import extend_daemons
from p2pgan.run.prepare import prepare, prepare_all
from p2pgan.run.summary import begin

# --------------------------------------------------------------------------------------------------
# Ports of this machine that are held for those who will listen there.


def reserve_ports(count: int) -> tuple[list[socket.socket], list[int]]:
    """Free ports of 127.0.0.1, and the sockets that hold them.

    Raises:
        TransportError: if there are not so many.
    """
    held = [hold_port(0, at=f"{count} ports") for _ in range(count)]
    return held, [reserved.getsockname()[1] for reserved in held]


def hold_port(port: int, *, at: str) -> socket.socket:
    """A port of 127.0.0.1 that nobody else is given as long as this socket stays open.

    The socket is bound but does not listen, and allows its address to be used again, as ZeroMQ's
    do: on Linux a node can then bind the port, and the system hands it to nobody who asks for any.
    macOS and BSD allow that only beside a socket that is bound to all interfaces.

    Args:
        port: which; 0: any that is free.
        at: what it is for, for errors.
    Raises:
        TransportError: if somebody listens there, or none is free.
    """
    held = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    held.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        held.bind(("127.0.0.1" if sys.platform == "linux" else "", port))
    except OSError as error:
        held.close()
        raise TransportError(
            expected=f"port {port} of 127.0.0.1 free" if port else "a free port of 127.0.0.1",
            got=error.strerror or str(error),
            at=at,
            hint=f"`ss -ltnp sport = :{port}` shows who has it" if port else "",
        ) from None
    return held


# --------------------------------------------------------------------------------------------------
# A run that was stopped or has died, taken up again: what of it stays as it was.

_LOCAL = re.compile(r"tcp://127\.0\.0\.1:(?P<port>[0-9]{1,5})")


def config_of(directory: RunDirectory, given: Mapping[str, Any]) -> RunConfig:
    """The configuration of a run, with what may be otherwise when it goes on.

    Args:
        directory: of the run.
        given: tables of what somebody wants; how nodes wait, compute and score may change.
    Raises:
        ConfigError: if its `run.toml` is not ours, or something else is wanted otherwise.
    """
    return resumed_config(directory, given, has_its_overlay=True)


def resumed(config: RunConfig, data_dir: Path, directory: RunDirectory) -> Experiment:
    """What a run stands for, on the overlay that it has.

    Raises:
        P2PGanError: for whatever cannot be read or run.
    """
    overlay = str(directory.overlay_json)
    return prepare(
        msgspec.structs.replace(config, overlay=overlay, allow_disconnected=True), data_dir
    )


def ports_of(directory: RunDirectory) -> dict[str, int]:
    """The port of each node, all of this machine.

    Raises:
        RecordError: if a node has no address, or one that `up` has not given it.
    """
    overlay = overlay_files.read(directory.overlay_json)
    ports = {}
    for node in overlay.nodes:
        address = overlay.address(node)
        local = _LOCAL.fullmatch(address or "")
        if local is None:
            raise RecordError(
                expected="a run of `p2pgan up`, whose nodes have addresses at 127.0.0.1",
                got=f"`{address}`" if address else "none",
                at=f"node `{node}` of {directory.overlay_json}",
            )
        ports[node] = int(local["port"])
    return ports


@dataclass(frozen=True, kw_only=True)
class UpOptions:
    """How a run is supervised, which decides nothing about its numbers."""

    policy: RestartPolicy = field(default_factory=RestartPolicy)
    logs: bool = False
    """Whether all news of all logs are told, and not warnings alone."""
    resume: RunDirectory | None = None
    """A run that all nodes go on with."""


@dataclass(frozen=True, kw_only=True)
class UpOutcome:
    """A supervised run that is over."""

    directory: RunDirectory
    summary: dict[str, Any]
    failed: Mapping[str, str]
    """Nodes that failed and stayed down, with their error lines."""
    interrupted: bool
    aborted: bool
    """Whether somebody insisted."""
    ready_s: float | None
    """Seconds until all nodes were up."""


def up(
    config: RunConfig,
    data_dir: Path,
    out: Path | None,
    *,
    on_progress: Callable[[Progress], None],
    say: Callable[[str], None],
    options: UpOptions = UpOptions(),
) -> UpOutcome:
    """Runs a configuration with one daemon process per node, until all are done.

    Where the algorithm has a coordinator, that is one process more.

    Args:
        config: what to run; its overlay's own addresses are replaced by local ones.
        data_dir: folder of the data sets.
        out: the run directory; `None`: a new one under `runs/`. Not looked at in a resumed run.
        on_progress: told a few times a second.
        say: takes lines for people, such as the error of a node that failed.
        options: how it is supervised.
    Raises:
        P2PGanError: for whatever cannot be run, read or written. A node that fails does not raise.
    """
    start_s = time.monotonic()
    warm_up()
    on_progress, say = undaunted(on_progress), undaunted(say)
    with gathered(config, data_dir, out, options) as family, _signals(family):
        family.start()
        family.watch(on_progress, MergedView(say, warnings_only=not options.logs), say)
    directory = family.directory
    if not directory.event_files():
        raise _nothing_logged(family, directory)
    result = sum_up(
        family.experiment,
        directory,
        wall_s=time.monotonic() - start_s,
        interrupted=family.is_interrupted,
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
        ready_s=family.ready_s,
    )


@contextmanager
def gathered(
    config: RunConfig, data_dir: Path, out: Path | None, options: UpOptions
) -> Iterator[Family]:
    """A family with a run directory and a port for everybody; nothing of it runs afterwards.

    Args:
        config, data_dir, out, options: as for `up`.
    Raises:
        P2PGanError: for whatever cannot be run, read or written.
    """
    held: list[socket.socket] = []
    try:
        if options.resume is None:
            experiment, directory = _begun(_among_neighbors(config), data_dir, out, held)
        else:
            experiment, directory = resumed(config, data_dir, options.resume), options.resume
            for node, port in ports_of(directory).items():
                with sole(directory, node):  # else its port is taken, which says less
                    held.append(hold_port(port, at=f"node `{node}` of {directory}"))
            extend_daemons(experiment, directory)
        provide(config.keys, directory.keys, whole_overlay(experiment).nodes)
        family = Family(
            experiment=experiment,
            directory=directory,
            run=name_of(directory),
            data_dir=data_dir,
            policy=options.policy,
            resume=options.resume is not None,
        )
        with family.whole():
            yield family
    finally:
        for reserved in held:
            reserved.close()


def _among_neighbors(config: RunConfig) -> RunConfig:
    """All nodes are processes of one machine, unless somebody wants their times otherwise."""
    membership = config.membership
    if membership.preset != "auto":
        return config
    local = msgspec.structs.replace(membership, preset="local")
    return msgspec.structs.replace(config, membership=local)


def _begun(
    config: RunConfig, data_dir: Path, out: Path | None, held: list[socket.socket]
) -> tuple[Experiment, RunDirectory]:
    """A new run, with a port for everybody; the sockets that hold them are added to `held`."""
    experiment = prepare_all(config, data_dir)
    check_algorithm(experiment)
    overlay = whole_overlay(experiment)
    addresses = {}
    for node in overlay.nodes:
        held.append(hold_port(0, at="up"))
        addresses[node] = f"tcp://127.0.0.1:{held[-1].getsockname()[1]}"
    return experiment, begin(experiment, out, overlay.with_addresses(addresses))


def _nothing_logged(family: Family, directory: RunDirectory) -> BaseException:
    """No node came as far as its log: too early an interrupt, or whatever the first one says."""
    if family.is_interrupted:
        return KeyboardInterrupt()
    told = next(iter(family.failed.values()), "no word from them")
    return P2PGanError(expected="nodes that start", got=told, at=str(directory))


@contextmanager
def _signals(family: Family) -> Iterator[None]:
    """Ctrl-C, SIGTERM and a terminal that is closed stop all nodes in good order, a second Ctrl-C
    at once. A closed terminal that is to be ignored, as under `nohup`, is."""
    before: dict[signal.Signals, Any] = {}

    def on_signal(number: int, frame: FrameType | None) -> None:
        del frame
        if family.is_interrupted and number == signal.SIGINT:
            family.abort()
        elif not family.is_interrupted:
            family.stop()

    if threading.current_thread() is threading.main_thread():
        before = {number: signal.signal(number, on_signal) for number in UNHEARD}
        if before[signal.SIGHUP] is signal.SIG_IGN:
            signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
