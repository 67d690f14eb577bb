"""Plays a scenario with real daemons: forks of this process, each on a host of a `Switch`."""

import ctypes
import gc
import os
import re
import signal
import tempfile
import time
import traceback
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple, NoReturn

from p2pgan.daemon.directory import name_of
from p2pgan.daemon.network.keys import provide
from p2pgan.daemon.process import run_node
from p2pgan.daemon.startup import NodePlan
from p2pgan.daemon.up.children import PR_SET_PDEATHSIG
from p2pgan.daemon.up.processes import error_line
from p2pgan.errors import P2PGanError
from p2pgan.library.node_options import NodeOptions, Role
from p2pgan.library.node_plan import plan_node
from p2pgan.library.paths import data_dir
from p2pgan.library.sources import Sources
from p2pgan.record.reader import Follower, skimmed
from p2pgan.record.rundir import RunDirectory
from tools.reliability.chaos import TooLate
from tools.reliability.hundred.figures import Entry, History
from tools.reliability.hundred.scenario import Phase, Scenario, address_of, found, stand_ins
from tools.reliability.hundred.switch import Switch

START_S: Final = 60.0
"""For every founder to finish a round."""

LOOK_S: Final = 0.25

STOPS: Final = frozenset({signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM})

say = partial(print, flush=True)


class Usage(NamedTuple):
    """The counters of one process at a wall time."""

    at_s: float
    cpu_s: float
    starved_s: float
    """How long its main thread has waited for a processor."""


class Load(NamedTuple):
    """The daemons' use of the processors in one phase."""

    cores: float
    """Processor seconds a second, of all together."""
    starved: float
    """Share of the time in which the mean daemon's loop waited for a processor."""


@dataclass(frozen=True, kw_only=True)
class Costs:
    """What the daemons took of the machine. Sizes are those at the end."""

    start_s: float
    """From the first fork until every founder had finished a round."""
    loads: Mapping[Phase, Load]
    pss_bytes: int
    """Of all daemons and the process that they were forked from."""
    descriptors: int
    """Most of one daemon; `threads` likewise."""
    threads: int
    failed: Mapping[str, str]
    """Daemons that ended by themselves, with their last words."""


class Forks:
    """Processes on the hosts of a switch. The kernel kills them if this thread ends."""

    def __init__(self, switch: Switch, directory: RunDirectory, sockets: str) -> None:
        self._switch, self._directory, self._sockets = switch, directory, sockets
        self.pids: dict[str, int] = {}
        self.failed: dict[str, str] = {}

    def start(self, runs: Mapping[str, Callable[[], int]]) -> None:
        """Forks all before any begins, since running daemons would starve the forking."""
        parent, gate = os.getpid(), os.pipe()
        before = signal.pthread_sigmask(signal.SIG_BLOCK, STOPS)  # no handler runs in a child
        try:
            for node, run in runs.items():
                if (pid := os.fork()) == 0:
                    self._live(node, run, parent, gate)
                self.pids[node] = pid
        finally:
            for end in gate:
                os.close(end)
            signal.pthread_sigmask(signal.SIG_SETMASK, before)

    def kill(self, nodes: Collection[str]) -> None:
        pids = [self.pids.pop(node) for node in nodes if node in self.pids]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)

    def freeze(self) -> None:
        for pid in self.pids.values():
            os.kill(pid, signal.SIGSTOP)

    def reap(self) -> None:
        """Notes the processes that have ended by themselves."""
        for node, pid in list(self.pids.items()):
            if os.waitpid(pid, os.WNOHANG)[0]:
                del self.pids[node]
                self.failed[node] = error_line(self._said(node)) or "no word"

    def usage(self) -> dict[int, Usage]:
        return {pid: _usage(pid) for pid in self.pids.values()}

    def most(self, folder: str) -> int:
        """The most entries in a folder of `/proc/PID`."""
        counts = (len(list(Path(f"/proc/{pid}/{folder}").iterdir())) for pid in self.pids.values())
        return max(counts, default=0)

    def pss_bytes(self) -> int:
        texts = (_proc(pid, "smaps_rollup") for pid in (os.getpid(), *self.pids.values()))
        return 1024 * sum(int(kb) for text in texts for kb in re.findall(r"\nPss: +(\d+)", text))

    def _said(self, node: str) -> Path:
        return self._directory.path / f"{node}.said"

    def _live(
        self, node: str, run: Callable[[], int], parent: int, gate: tuple[int, int]
    ) -> NoReturn:
        status = 1
        try:
            ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGKILL))
            if os.getppid() == parent:
                os.setpgid(0, 0)  # Ctrl-C reaches the parent alone
                said = os.open(self._said(node), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
                os.dup2(said, 1)
                os.dup2(said, 2)
                os.close(said)
                for number in STOPS:
                    signal.signal(number, signal.SIG_DFL)
                signal.pthread_sigmask(signal.SIG_UNBLOCK, STOPS)
                os.environ["XDG_RUNTIME_DIR"] = self._sockets
                self._switch.move_in(int(node))
                os.close(gate[1])
                os.read(gate[0], 1)  # until all have closed the other end
                os.close(gate[0])
                status = run()
        except P2PGanError as error:
            say(f"p2pgan: {error}")
        except BaseException:  # noqa: BLE001 - a fork must not unwind its parent's stack
            traceback.print_exc()
        finally:
            os._exit(status)


def _usage(pid: int) -> Usage:
    ticks = sum(map(int, _proc(pid, "stat").rpartition(")")[2].split()[11:13]))
    starved_ns = int(_proc(pid, "schedstat").split()[1])
    return Usage(time.time(), ticks / os.sysconf("SC_CLK_TCK"), starved_ns / 1e9)


def _proc(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except ProcessLookupError:  # an ended process has no memory
        return ""


def play(scenario: Scenario, out: Path) -> tuple[History, Costs]:
    """Plays all phases in real time; `out` becomes the run directory.

    Raises:
        TooLate: if the founders do not start.
        P2PGanError, SwitchError: if the run or its network cannot be made.
    """
    with stand_ins(scenario.round_s), tempfile.TemporaryDirectory() as sockets:
        experiment, overlay, directory = found(scenario, out)
        provide("auto", directory.keys, scenario.everybody)
        plan = partial(
            NodePlan,
            config=experiment.config,
            run=name_of(directory),
            directory=directory.path,
            data_dir=data_dir(),
            overlay_file=directory.overlay_json,
        )
        with Switch(len(scenario.everybody)) as switch:
            forks = Forks(switch, directory, sockets)
            gc.freeze()  # a collection would touch, and so copy, all shared pages
            try:
                begun_s = time.monotonic()
                run = partial(run_node, say=say, experiment=experiment)
                forks.start({node: partial(run, plan(node=node)) for node in scenario.founders})
                _await_rounds(forks, directory)
                start_s = time.monotonic() - begun_s
                spans, loads = _phases(scenario, switch, forks, directory)
                forks.reap()
                forks.freeze()  # busy daemons would starve the measuring
                costs = Costs(
                    start_s=start_s,
                    loads=loads,
                    pss_bytes=forks.pss_bytes(),
                    descriptors=forks.most("fd"),
                    threads=forks.most("task"),
                    failed=forks.failed,
                )
            finally:
                forks.kill(list(forks.pids))
                gc.unfreeze()
    entries = [
        Entry(record.wall.timestamp(), record.node, record.body)
        for log in directory.event_files()
        for record in skimmed([log])
    ]
    return History(scenario, overlay, spans, entries), costs


def _await_rounds(forks: Forks, directory: RunDirectory) -> None:
    waiting = {node: Follower(directory.node_events(node)) for node in forks.pids}
    ends_s = time.monotonic() + START_S
    while waiting:
        time.sleep(LOOK_S)
        forks.reap()
        for node, words in forks.failed.items():
            raise TooLate(f"node `{node}` ended before its first round: {words}")
        if time.monotonic() > ends_s:
            raise TooLate(f"{len(waiting)} nodes without a round after {START_S:g} s")
        for node, log in list(waiting.items()):
            if any(record.kind == "round_finished" for record in log.poll()):
                del waiting[node]


def _phases(
    scenario: Scenario, switch: Switch, forks: Forks, directory: RunDirectory
) -> tuple[dict[Phase, tuple[float, float]], dict[Phase, Load]]:
    """The wall times of each phase, and its load."""
    cast = scenario.cast
    side, slow = [*map(int, cast.side)], [*map(int, cast.slow)]
    spans: dict[Phase, tuple[float, float]] = {}
    loads: dict[Phase, Load] = {}
    time.sleep(scenario.settle_s)
    for phase, seconds in scenario.seconds.items():
        before, from_s = forks.usage(), time.time()
        match phase:
            case "kill":
                forks.kill(cast.killed)
            case "join":
                asking = cast.contacts.items()
                forks.start({node: partial(_join, node, at, directory) for node, at in asking})
            case "partition":
                switch.part(side)
            case "heal":
                switch.heal(side)
            case "slow":
                switch.slow(slow, scenario.slow_kbit)
        time.sleep(max(0.0, from_s + seconds - time.time()))
        spans[phase] = from_s, time.time()
        loads[phase] = _load(before, forks.usage(), from_s)
    if "slow" in spans:
        switch.restore(slow)
    time.sleep(scenario.settle_s)
    return spans, loads


def _load(before: Mapping[int, Usage], after: Mapping[int, Usage], from_s: float) -> Load:
    """Each process counts over its own interval, since reading them all can take long."""
    cores = starved = 0.0
    for pid, last in after.items():
        first = before.get(pid, Usage(from_s, 0.0, 0.0))
        took_s = last.at_s - first.at_s
        cores += (last.cpu_s - first.cpu_s) / took_s
        starved += (last.starved_s - first.starved_s) / took_s
    return Load(cores, starved / len(after))


def _join(node: str, contact: str, directory: RunDirectory) -> int:
    """As `p2pgan node start --join`."""
    options = NodeOptions(
        id=node,
        role=Role.auto,
        address=address_of(node),
        advertised=None,
        run=None,
        out=directory.path,
        resume=False,
        http=None,
        insecure=False,
    )
    plan, experiment = plan_node(Sources({"device": "cpu"}), options, address_of(contact), say)
    return run_node(plan, say, experiment)
