"""The node processes of a supervised run: starting, watching, restarting and stopping them."""

import os
import signal
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cached_property
from multiprocessing import connection
from multiprocessing.context import ForkServerProcess
from pathlib import Path
from typing import Final, Literal

import msgspec

from p2pgan.config.daemon import DaemonConfig, http_place
from p2pgan.config.toml import flat, to_tables
from p2pgan.config.values import at_least, check
from p2pgan.daemon.startup import Launch
from p2pgan.daemon.up import children
from p2pgan.daemon.up.children import ChildPlan, grace_s, guard
from p2pgan.daemon.up.forks import warm_up
from p2pgan.data.datasets import OWN, SITES, kind_of
from p2pgan.node.roles import whole_overlay
from p2pgan.plan.gpus import Placement
from p2pgan.plan.images import place_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.own_code.loading import sources_of
from p2pgan.plan.placement import spread
from p2pgan.record.history import RunHistory
from p2pgan.record.order import in_time
from p2pgan.record.problems import is_lasting
from p2pgan.record.reader import Follower
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, NodeStopped, Record, RoundFinished, RunOutcome, Scores
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, time_left_s
from p2pgan.types import COORDINATOR
from p2pgan.views.terminal.live import MergedView
from p2pgan.views.terminal.sentences import node_name

WINDOW_S: Final = 60.0
"""The window in which restarts are counted."""

RESTARTS_MAX: Final = 5
"""Default limit of a node's restarts within `WINDOW_S`."""

BACKOFF_S: Final = 1.0
"""Wait before the first restart within `WINDOW_S`; it doubles with each further one."""

BACKOFF_MAX_S: Final = 16.0
"""Maximum wait. Five restarts wait 31 s in all, so the limit is reached within `WINDOW_S`."""

When = Literal["never", "on-failure"]


@dataclass(frozen=True, kw_only=True)
class RestartPolicy:
    """The supervisor's policy for restarting failed nodes."""

    when: When = "never"
    most: int = RESTARTS_MAX
    """Maximum restarts of one node within `WINDOW_S`; after one more failure it stays down."""

    def __post_init__(self) -> None:
        check(self.most >= 1, "--restart-max", at_least(1).expected, self.most)


@dataclass
class Restarts:
    """Counts the restarts of one node, and decides whether and when to restart it again."""

    policy: RestartPolicy
    count: int = 0
    _recent_s: deque[float] = field(default_factory=deque)

    def after_failure(self, now_s: float) -> float | None:
        """Records a failure.

        Returns:
            The time of the restart, or `None` if the node stays down.
        """
        while self._recent_s and self._recent_s[0] <= now_s - WINDOW_S:
            self._recent_s.popleft()
        if self.policy.when == "never" or len(self._recent_s) >= self.policy.most:
            return None
        wait_s = min(BACKOFF_MAX_S, BACKOFF_S * 2.0 ** len(self._recent_s))
        self._recent_s.append(now_s)
        self.count += 1
        return now_s + wait_s


WATCH_S: Final = 0.2
"""Interval between reads of the logs."""

ABORT_S: Final = 3.0
"""Time that nodes get to exit after a second Ctrl-C."""

ERROR_LINES: Final = 200
"""Last lines of a failed node's stderr that are searched for its error."""

EXIT_NO_FORK_SERVER: Final = 255
"""The exit code that `multiprocessing` reports for a process whose fork server has ended."""


@dataclass(frozen=True, kw_only=True)
class UpProgress:
    """The progress of all nodes together."""

    iterations: int
    """The sum over all nodes, or the coordinator's count."""
    iterations_total: int
    """0 under a time limit."""
    share: float | None = None
    """The part of the time limit that has passed, if there is one."""
    ready: int
    """Nodes that are up."""
    nodes: int
    latest: Sequence[Scores] = ()
    """The latest scores of each node that counts, as in every view of the log."""
    scorings: Sequence[Sequence[Scores]] = ()
    """The nodes' scores for each iteration that all live nodes have passed since the last report.
    """
    iterations_each: int = 0
    left_s: float | None = None
    """Estimated time until the slowest live node finishes; `None` if it is too early to say."""
    directory: RunDirectory | None = None


@dataclass(kw_only=True)
class Child:
    """The supervisor's view of one node."""

    node: str
    follower: Follower
    restarts: Restarts
    process: ForkServerProcess | None = None
    """`None` while the node is down."""
    again_at_s: float | None = None
    """The time of the scheduled restart, if there is one."""
    is_up: bool = False
    iterations: int = 0
    outcome: RunOutcome | None = None
    """What its latest process has logged at its end."""
    gone_s: float | None = None
    """The time at which the node ended; `None` while it runs, even if restarted by hand."""
    first_round: tuple[int, float] | None = None
    """Iterations and time at the end of the first round since its start."""
    round_s: float = 0.0
    """Time at the end of its latest round."""
    used_s: float = 0.0
    """How much of the time limit had passed at the end of its latest round."""
    moment: float = 0
    """How far it has come, in the unit by which the scores of all nodes are grouped."""
    stderr_start: int = 0
    """Size of the stderr file before the current process started."""

    def left_s(self, total: int) -> float | None:
        """Estimates the seconds until the node reaches `total` iterations.

        The estimate uses the node's speed since the end of its first round, and is `None` until
        that speed is known.
        """
        first, first_s = self.first_round or (self.iterations, 0.0)
        return time_left_s(self.iterations - first, total - first, self.round_s - first_s)

    @property
    def lasting(self) -> str:
        """Its worst problem, if it has failed in a way that a restart cannot mend."""
        return self.outcome.problems[0].text if self.outcome and is_lasting(self.outcome) else ""

    @property
    def is_over(self) -> bool:
        return self.process is None and self.again_at_s is None


@dataclass(kw_only=True)
class NodeProcesses:
    """Starts, watches, restarts and stops the processes of all nodes of a run on this machine.

    Args:
        directory: the run directory, whose overlay file must list an address for every node.
        resume: whether the nodes continue from their existing logs and checkpoints.
    """

    plan: LoadedPlan
    directory: RunDirectory
    run: str
    data_dir: Path
    policy: RestartPolicy = field(default_factory=RestartPolicy)
    resume: bool = False
    children: list[Child] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)
    is_interrupted: bool = False
    is_aborted: bool = False
    ready_s: float | None = None
    """Seconds that it took until all nodes were up; `None` while some are still starting."""

    def __post_init__(self) -> None:
        self._begun_s = time.monotonic()
        self._kill_at_s: float | None = None
        self._sent_signal: signal.Signals | None = None
        """The latest stop signal, which a node that is just starting must get too."""
        self._scores: dict[float, dict[str, Scores]] = {}
        """Unreported scores by moment and node."""
        self._reported = 0.0
        self._history = RunHistory()
        self._left: set[str] = set()
        """Workers killed for outliving their coordinator."""
        context = warm_up()
        self._lifelines, self._lifeline = context.Pipe(duplex=False)
        self._guard: ForkServerProcess | None = None

    @property
    def restarts(self) -> dict[str, int]:
        """Restart counts of the nodes that have any."""
        return {child.node: child.restarts.count for child in self.children if child.restarts.count}

    @contextmanager
    def whole(self) -> Iterator[None]:
        """Returns a context manager that kills all remaining child processes when it exits."""
        try:
            yield
        finally:
            there = [child.process for child in self.children if child.process is not None]
            if self._guard is not None:
                there.append(self._guard)
            for process in there:
                process.kill()
                process.join()
            self._lifelines.close()
            self._lifeline.close()

    def start(self, but: Collection[str] = ()) -> None:
        """Starts a process for each node except those in `but`; a stop request ends this early."""
        for node in whole_overlay(self.plan).nodes:
            if self.is_interrupted:
                break
            if node in but:
                continue
            follower = Follower(self.directory.node_events(node))
            if self.resume:
                follower.skip()  # earlier records are not shown again
            child = Child(node=node, follower=follower, restarts=Restarts(self.policy))
            self.start_child(child, resume=self.resume)
            self.children.append(child)
        if self.is_interrupted:
            self.stop()  # repeated, to reach children started after the first request

    def start_child(self, child: Child, *, resume: bool) -> None:
        """Starts the process of a node that has none.

        Raises:
            OSError: if the system cannot start another process.
            EOFError: if the fork server ended in the meantime.
        """
        context = warm_up()
        # A guard dies with its fork server.
        if self._guard is None or self._guard.exitcode is not None:
            patience_s = grace_s(self.plan.config.daemon.drain_s)
            watching = context.Process(
                target=guard, args=(self._lifelines, patience_s), name="guard", daemon=True
            )
            watching.start()
            self._guard = watching
        stderr = self._stderr(child.node)
        stderr.parent.mkdir(parents=True, exist_ok=True)
        child.stderr_start = stderr.stat().st_size if stderr.exists() else 0
        launch = self._launch(child.node, resume=resume)
        code = sources_of(flat(to_tables(launch.config)))
        post = ChildPlan(launch=launch, stderr=stderr, lifeline=self._lifeline, code=code)
        process = context.Process(
            target=children.run_child, args=(post,), name=child.node, daemon=True
        )
        process.start()
        child.process, child.is_up, child.again_at_s = process, False, None
        child.outcome = None
        if self._sent_signal is not None:
            _signal(child, self._sent_signal)

    def _launch(self, node: str, *, resume: bool) -> Launch:
        overlay_file = self.directory.overlay_json
        # The overlay has already been generated, so children read it from the file.
        config, nodes = self.plan.config, self.plan.nodes
        has_own = kind_of(config.dataset) == SITES  # a coordinator scores on all sites' test sets
        config = msgspec.structs.replace(
            config,
            dataset=OWN if has_own and node != COORDINATOR else config.dataset,
            data=place_of(config, nodes, node),
            overlay=str(overlay_file),
            allow_disconnected=True,
            daemon=self._daemon_config(node),
            device=self._device(node),
        )
        return Launch(
            config=config,
            node=node,
            run=self.run,
            directory=self.directory.path,
            data_dir=self.data_dir,
            overlay_file=overlay_file,
            resume=resume,
        )

    @cached_property
    def _placements(self) -> list[Placement]:
        return spread(
            self.plan.config,
            self.plan.placement,
            len(whole_overlay(self.plan).nodes),
        )

    def _device(self, node: str) -> str:
        """Returns a node's setting `device`. The nodes take the usable cards in turn."""
        cards = [str(one.device) for one in self._placements if one.device.type == "cuda"]
        if not cards:
            return self.plan.device.type
        return cards[whole_overlay(self.plan).nodes.index(node) % len(cards)]

    def _daemon_config(self, node: str) -> DaemonConfig:
        """Returns a node's daemon settings, with the HTTP port offset by the node's index."""
        daemon = self.plan.config.daemon
        if not daemon.http:
            return daemon
        host, port = http_place(daemon.http)
        number = whole_overlay(self.plan).nodes.index(node)
        place = f"{host}:{port + number if port else 0}"
        return msgspec.structs.replace(daemon, http=place)

    def _stderr(self, node: str) -> Path:
        return self.directory.node_events(node).with_name("stderr.log")

    # -- watching ----------------------------------------------------------------------------------

    def watch(
        self,
        on_progress: Callable[[UpProgress], None],
        view: MergedView,
        say: Callable[[str], None],
    ) -> None:
        """Reports progress, records and failures until all processes have ended for good."""
        while not all(child.is_over for child in self.children):
            there = [child.process for child in self.children if child.process is not None]
            connection.wait([process.sentinel for process in there], timeout=WATCH_S)
            self._look(view)
            on_progress(self._progress())
            for child in self.children:
                if child.process is not None and child.process.exitcode is not None:
                    self._reap(child, view, say)
            self._start_again(say)
            self._kill_overdue()
            self._kill_orphans()
        if self._scores:
            on_progress(self._progress())

    def _look(self, view: MergedView) -> None:
        """Reads and prints the new records in the nodes' logs, and notes their progress."""
        polled = [(record, child) for child in self.children for record in child.follower.poll()]
        for record, child in polled:
            _note(child, record)
            self._history.add(record)
            if isinstance(body := record.body, RoundFinished | Scores):
                child.moment = self._history.moment(child.node, body)
            is_new = child.moment > self._reported and child.node not in self._history.hostile
            if isinstance(body, Scores) and body.after is None and is_new:
                self._scores.setdefault(child.moment, {})[child.node] = body
        view.show(sorted((record for record, _ in polled), key=in_time))
        present = [child.is_up or child.process is None for child in self.children]
        if self.ready_s is None and all(present):
            self.ready_s = time.monotonic() - self._begun_s

    def _reap(self, child: Child, view: MergedView, say: Callable[[str], None]) -> None:
        """Cleans up a node's exited process, reports a failure, and may schedule a restart."""
        assert child.process is not None
        child.process.join()
        self._look(view)  # its last records come before the report
        code = child.process.exitcode
        child.process, child.gone_s = None, time.monotonic()
        asked = self._kill_at_s is not None
        expected = {0, 130, -signal.SIGTERM, -signal.SIGINT} if asked else {0}
        if child.lasting:  # a restart would change nothing
            self.failed[child.node] = printable(child.lasting)
            say(f"{node_name(child.node)} failed: {self.failed[child.node]}")
        elif code not in expected:
            view.narrator.explain(child.node)
            self._fail(child, self._cause(child, code), say)

    def _fail(self, child: Child, cause: str, say: Callable[[str], None]) -> None:
        """Schedules the restart of a failed node, or records it as failed for good."""
        asked, now = self._kill_at_s is not None, time.monotonic()
        child.is_up, child.again_at_s = False, None
        if not asked and child.node not in self._left:
            child.again_at_s = child.restarts.after_failure(now)
        if child.again_at_s is not None:
            wait_s = child.again_at_s - now
            say(f"{node_name(child.node)} died: {cause}; restarting it in {wait_s:g} s")
            return
        if child.restarts.count and not asked:
            times = count_text(self.policy.most, "restart")
            cause += f", after {times} within {WINDOW_S:g} s"
        self.failed[child.node] = cause
        say(f"{node_name(child.node)} died: {cause}")

    def _start_again(self, say: Callable[[str], None]) -> None:
        """Restarts the failed nodes whose delay has passed, unless the run is stopping."""
        for child in self.children:
            if child.again_at_s is None:
                continue
            if self._kill_at_s is not None:
                child.again_at_s = None
                self.failed[child.node] = "it was down when the run was stopped"
            elif time.monotonic() >= child.again_at_s:
                try:
                    self.start_child(child, resume=True)
                except (OSError, EOFError) as error:  # the other nodes keep running
                    self._fail(child, f"no process for it: {error!r}", say)
                else:
                    say(f"{node_name(child.node)} was restarted")

    def _cause(self, child: Child, code: int | None) -> str:
        """Returns the reason why a node failed, based on its exit code and stderr."""
        if child.node in self._left:
            return f"still there {self._left_after_s:g} s after its coordinator had ended: killed"
        if code is not None and code < 0:
            return f"ended by signal {-code} ({signal.strsignal(-code) or 'unknown'})"
        if code == EXIT_NO_FORK_SERVER:
            return "its parent process, the fork server, has ended"
        error = error_line(self._stderr(child.node), child.stderr_start) if code == 1 else ""
        return error or f"ended with exit status {code}"

    def _progress(self) -> UpProgress:
        system = self.plan.system
        counted = [child for child in self.children if system.is_owner(child.node)]
        living = [child for child in counted if not child.is_over]
        total, share = self.plan.config.iterations, None
        lefts_s = [child.left_s(total) for child in living]
        if self.plan.config.minutes:
            limit_s = self.plan.limit_s
            share = min(1.0, max(child.used_s for child in counted) / limit_s)
            total, lefts_s = 0, [(1 - share) * limit_s]
        return UpProgress(
            iterations=sum(child.iterations for child in counted),
            iterations_total=total * len(counted),
            share=share,
            ready=sum(child.is_up for child in self.children),
            nodes=len(self.children),
            latest=[*self._history.counted().values()],
            scorings=self._take_scorings(living),
            iterations_each=total,
            left_s=max((left_s for left_s in lefts_s if left_s is not None), default=None),
            directory=self.directory,
        )

    def _take_scorings(self, living: Sequence[Child]) -> list[list[Scores]]:
        whole = [
            step
            for step, scores in sorted(self._scores.items())
            if all(child.node in scores or child.moment > step for child in living)
        ]
        self._reported = max([self._reported, *whole])
        return [list(self._scores.pop(step).values()) for step in whole]

    # -- stopping ----------------------------------------------------------------------------------

    def stop(self) -> None:
        """Asks all nodes to stop gracefully."""
        self.is_interrupted = True
        self._ask(signal.SIGTERM, grace_s(self.plan.config.daemon.drain_s))

    def abort(self) -> None:
        """Tells all nodes to stop at once."""
        self.is_interrupted = self.is_aborted = True
        self._ask(signal.SIGINT, ABORT_S)

    def _ask(self, number: signal.Signals, patience_s: float) -> None:
        self._kill_at_s, self._sent_signal = time.monotonic() + patience_s, number
        for child in self.children:
            _signal(child, number)

    def _kill_overdue(self) -> None:
        """Kills nodes that take too long to stop."""
        if self._kill_at_s is not None and time.monotonic() >= self._kill_at_s:
            for child in self.children:
                _signal(child, signal.SIGKILL)

    def _kill_orphans(self) -> None:
        """Kills workers long after their coordinator has ended; a frozen one would never exit."""
        hubs = self.plan.system.hubs
        hub = next((child for child in self.children if child.node in hubs), None)
        if hub is None or hub.again_at_s is not None or hub.gone_s is None:
            return
        if time.monotonic() < hub.gone_s + self._left_after_s:
            return
        for child in self.children:
            if child.process is not None:
                self._left.add(child.node)
                _signal(child, signal.SIGKILL)

    @property
    def _left_after_s(self) -> float:
        """The time that a worker may need after its coordinator ends, to wait, drain and save."""
        config = self.plan.config
        return config.coordinator.wait_s + grace_s(config.daemon.drain_s)


def error_line(path: Path, start: int = 0) -> str:
    """Returns the last error in a stderr file after byte `start`, without the `p2pgan: ` prefix.

    Returns an empty string if there is none.
    """
    try:
        lines = path.read_bytes()[start:].decode(errors="replace").splitlines()[-ERROR_LINES:]
    except OSError:
        return ""
    errors = [line for line in lines if line.startswith("p2pgan: ")]
    shown = (errors or [line for line in lines if line.strip()] or [""])[-1]
    return "".join(c if c.isprintable() else "?" for c in shown.removeprefix("p2pgan: "))


def _note(child: Child, record: Record) -> None:
    match record.body:
        case NodeStarted():
            child.is_up, child.gone_s, child.first_round = True, None, None
        case NodeStopped():
            child.gone_s = time.monotonic()
        case RunOutcome():
            child.outcome = record.body
        case RoundFinished():
            child.iterations, child.round_s = record.body.iterations, record.time_s
            child.used_s = record.body.used_s or 0.0
            child.first_round = child.first_round or (child.iterations, child.round_s)
        case _:
            pass


def _signal(child: Child, number: signal.Signals) -> None:
    process = child.process
    if process is not None and process.pid is not None and process.exitcode is None:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)
