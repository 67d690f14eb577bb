"""Writes a daemon's log records, and prints notable events and advice for the user."""

import math
import os
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.daemon.accounts import Accounts
from p2pgan.daemon.health import WaitHistory
from p2pgan.daemon.startup import Launch, Say, earlier_records, restores_checkpoint
from p2pgan.errors import CheckpointError, RecordError
from p2pgan.node.results import new_facts
from p2pgan.node.saving import Resumption
from p2pgan.plan.findings import record_told
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import attacks, first_record
from p2pgan.protocol.instructions import Record
from p2pgan.record import schema
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.problems import warnings_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Body, CheckpointRestored
from p2pgan.record.writer import PATIENCE_S, RecordWriter
from p2pgan.results.conclusion import conclude
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, left_text, names_text, time_left_s
from p2pgan.types import COORDINATOR
from p2pgan.views.terminal.live import Repeats, Teller

OF_PROGRESS: Final = ("round_finished", "scores", "evaluated")
"""The kinds of record that say how far a node is."""

_STEP: Final = 0.05
_SILENCE_S: Final = 60.0
"""A round is told once the run has advanced by the share `_STEP`, or after this time."""


def plan_line(plan: LoadedPlan, node: str, neighbors: Sequence[str]) -> str:
    """Returns the line that says what a node is about to do."""
    config = plan.config
    if config.minutes:
        length = left_text(60 * config.minutes)
    else:
        length = count_text(config.iterations, "iteration")
    work = f"coordinates {count_text(len(neighbors), 'worker')}"
    if node in plan.shards:
        work = f"trains on {count_text(len(plan.shards[node]), 'image')}"
        work = "trains" if plan.streams else work
        work += f" with {names_text(neighbors)}" if neighbors else " alone"
    how = f"{plan.model.name}, {plan.algorithm.name}"
    return printable(f"plan: `{node}` {work} for {length} ({how})")


class NodeProgress:
    """Follows a node's rounds, and words them as a share of the run's iterations or minutes."""

    def __init__(self, config: RunConfig, clock: Callable[[], float]) -> None:
        self._config, self._clock = config, clock
        self._share = 0.0
        self._first: tuple[float, float] | None = None
        """The time and the share at the first round of this process."""
        self._told = -math.inf, -math.inf
        """The same at the latest line."""

    def note(self, fields: Any) -> None:
        """Takes the fields of a record of a kind in `OF_PROGRESS`."""
        if not self._config.minutes:
            self._share = min(1.0, fields["iterations"] / self._config.iterations)
        elif fields.get("used_s") is not None:
            self._share = min(1.0, fields["used_s"] / (60 * self._config.minutes))
        self._first = self._first or (self._clock(), self._share)

    @property
    def is_due(self) -> bool:
        told_s, told = self._told
        return self._share >= told + _STEP or self._clock() >= told_s + _SILENCE_S

    def line(self, iterations: int, figures: str, *, is_over: bool = False) -> str:
        """Returns a line such as `iteration 60/200: FID 86.5, 14 s left`."""
        if is_over:  # the last step has a round number, but is no round of training
            return f"after the last step: {figures}"
        self._told = self._clock(), self._share
        head = f"iteration {iterations}"
        if not self._config.minutes:
            head += f"/{self._config.iterations}"
        elif self._share:  # a coordinator does not tell its workers the time
            head += f" ({self._share:.0%})"
        left = f"{left_text(left_s)} left" if (left_s := self._left_s()) else ""
        return ": ".join(filter(None, (head, ", ".join(filter(None, (figures, left))))))

    def _left_s(self) -> float | None:
        if self._config.minutes:
            return 60 * self._config.minutes * (1 - self._share) if self._share else None
        first_s, first = self._first or (0.0, self._share)
        return time_left_s(self._share - first, 1 - first, self._clock() - first_s)


SUSPICIONS_BORNE: Final = 3
"""Number of false suspicions after which `ADVICE` is printed; one false death also suffices."""

ADVICE: Final = (
    "warning: `{}` was suspected of failure although still connected: it stood still, or its link "
    "is slow (hint: if this recurs, start all nodes with `--set membership.preset=wan`)"
)

_COST: Final = 4
_DEBT_S: Final = 1.0
"""These bound the time in which the loop waits for the disk; see `Log.settle`."""

_LONG_WAIT_S: Final = 3.0
"""A single wait is told from this length on, which is before a silent partner is given up."""


class Log:
    """Writes the state machine's records to the log and prints the notable ones."""

    def __init__(
        self, writer: RecordWriter, directory: RunDirectory, say: Say, callers: Collection[str] = ()
    ) -> None:
        self._writer, self._directory, self._say = writer, directory, say
        self._callers = callers
        """The nodes that only dial out, so that no link with them can be direct both ways."""
        self._teller = Teller()
        self._repeats = Repeats(say, time.monotonic)
        self._saved: schema.CheckpointSaved | None = None
        self._is_unsaved = False
        """Whether a save has failed since that one."""
        self._paid_s = 0.0
        self._progress: NodeProgress | None = None
        self._slow: SlowLinks | None = None
        self._node, self._facts = "", Facts({})
        self._conclude: Callable[[Facts], schema.RunOutcome] = assess
        self.outcome: schema.RunOutcome | None = None
        """How the run has ended for this node; `None` until it has stopped."""

    def __call__(self, record: Record) -> None:
        body = record.body
        self._facts.tell(self._node, body)
        if isinstance(body, schema.SiteChecked):
            self._keep_verdict(body)
        if isinstance(body, schema.NodeStopped):
            self.outcome = outcome = self._assessed(body)
            self._write(outcome, record.clock)
            # Readers take warnings without a list of problems for the node's own notes.
            warnings = warnings_of(outcome.problems) or None
            problems = body.problems or ([] if warnings else None)
            body = msgspec.structs.replace(body, warnings=warnings, problems=problems)
        if isinstance(body, schema.CheckpointSaved | schema.SamplesSaved | CheckpointRestored):
            body = msgspec.structs.replace(
                body, path=os.path.relpath(body.path, self._directory.path)
            )
            record = Record.of(body, record.clock)
        if isinstance(body, schema.CheckpointSaved):
            self._saved, self._is_unsaved = body, False
        self._is_unsaved |= isinstance(body, schema.CheckpointFailed)
        self._write(body, record.clock)
        self._show(record)
        if self._slow is not None and (advice := self._slow.advice(body)):
            self._say(advice)

    def tell_lasting(self, waits: WaitHistory) -> None:
        """Prints for whom the node waits, and the repeated troubles that have not passed."""
        if waits.duration_s >= _LONG_WAIT_S:
            # All groups count as one, since a coordinator awaits other ones in every round.
            trouble = f"{waits.peers if len(waits.peers) == 1 else 'several'} {waits.purpose}"
            self._repeats.begin("wait", trouble, f"this node {waits.current_text()}")
        else:
            self._repeats.end("wait")
        if waits.slowest:
            self._repeats.begin("pace", waits.slowest, f"this node {waits.share_text()}")
        else:
            self._repeats.end("pace")
        self._repeats.tell_lasting()

    def settle(self) -> None:
        """Flushes buffered records to the operating system, as far as the disk keeps up.

        A slow disk gets a bounded share of the loop's time. Each wait costs `_COST` times its
        length, and the loop waits no more while over `_DEBT_S` is owed.
        """
        begun_s = time.monotonic()
        may_wait = begun_s + _DEBT_S >= self._paid_s
        try:
            self._writer.flush(PATIENCE_S if may_wait else 0.0)
        except RecordError as error:
            self._say(f"warning: {error}")  # a full disk does not stop the training
        if may_wait:
            now = time.monotonic()
            self._paid_s = max(now, self._paid_s) + _COST * (now - begun_s)

    def begin(self, launch: Launch, plan: LoadedPlan, resumption: Resumption | None) -> None:
        """Writes the records that open the log each time the node starts."""
        self._progress = NodeProgress(launch.config, time.monotonic)
        # A coordinator suspects by its own deadlines, which no preset changes.
        if launch.config.membership.preset in ("auto", "lan") and launch.node != COORDINATOR:
            self._slow = SlowLinks()
        if resumption is None:
            is_anew = restores_checkpoint(launch, plan.system)
            self._write(first_record(plan, node=launch.node, is_anew=is_anew), clock=0)
        if launch.node in plan.attackers:
            self._write(attacks(plan.config), clock=0)
        if resumption is None:
            return
        restored = CheckpointRestored(
            path=os.path.relpath(resumption.path, self._directory.path),
            iterations=resumption.checkpoint.iterations,
        )
        self._write(restored, clock=0)

    def expect(
        self,
        neighbors: Iterable[str],
        launch: Launch,
        plan: LoadedPlan,
        accounts: Accounts | None = None,
    ) -> None:
        """Starts collecting the facts of the node's outcome and accounts, from its log on."""
        self._node, self._facts = launch.node, new_facts(plan, {launch.node: [*neighbors]})
        self._facts.is_daemon = True
        self._conclude = partial(conclude, plan, self._directory, nodes=[launch.node])
        for record in earlier_records(launch):
            self._facts.tell(launch.node, record.body)
            if accounts is not None:
                accounts.note(record.body, record.wall.timestamp())

    def _keep_verdict(self, told: schema.SiteChecked) -> None:
        try:
            if told.site != self._node:
                record_told(self._directory, self._node, told)
        except (CheckpointError, RecordError) as error:
            self._facts.problems.append(schema.Problem(code="failed", text=str(error)))
        if told.outcome == "leak":
            self._facts.problems.append(schema.Problem(code="leaks", nodes=[told.site]))

    def _assessed(self, stop: schema.NodeStopped) -> schema.RunOutcome:
        """Returns the outcome. It describes the checkpoint only if the node has just saved that."""
        if stop.reason not in ("aborted", "failed", "refused"):
            with suppress(CheckpointError):
                return self._conclude(self._facts)
        return assess(self._facts)

    def _write(self, body: Body, clock: int) -> None:
        try:
            self._writer.write(body, clock=clock)
        except RecordError as error:
            self._say(f"warning: {error}")

    def _show(self, record: Record) -> None:
        match record.body:
            case schema.CheckpointSaved():  # a coordinator saves after every round
                self._repeats.record("", record.kind, record.fields, "")
            case schema.NodeStopped() if self._saved:
                self._say(self._saved_line(self._saved, record.body))
            case schema.NodeStarted() | schema.NodeStopped():
                pass  # the process prints its own lines for these
            case schema.LinkChanged() if self._is_as_planned(record.body):
                self._repeats.end(("", record.kind, record.body.peer))
            case _ if self._progress and record.kind in OF_PROGRESS:
                self._show_progress(self._progress, record)
            case _:
                if line := self._teller.tell("", record.kind, record.fields):
                    self._repeats.record("", record.kind, record.fields, line)

    def _is_as_planned(self, link: schema.LinkChanged) -> bool:
        """Returns whether a link works, and takes a detour only towards a site that dials out."""
        ways = {link.peer: link.outward, self._node: link.inward}
        return any(node in self._callers for node in ways) and all(
            way == "direct" or (way != "none" and node in self._callers)
            for node, way in ways.items()
        )

    def _saved_line(self, saved: schema.CheckpointSaved, stop: schema.NodeStopped) -> str:
        """Returns what the node's file holds. It says "saved" only of the node's last state."""
        path = self._directory.path / saved.path
        is_cut_short = stop.reason in ("aborted", "failed")
        if is_cut_short or self._is_unsaved or saved.iterations < stop.iterations:
            return f"the last checkpoint, {path}, is from iteration {saved.iterations:,}"
        return f"saved {path}"

    def _show_progress(self, progress: NodeProgress, record: Record) -> None:
        """Prints every score, and a round now and then, with how far the run is."""
        progress.note(record.fields)
        if record.kind == "round_finished" and not progress.is_due:
            return
        if line := self._teller.tell("", record.kind, record.fields):
            _, _, figures = line.partition(": ")
            is_over = bool(record.fields.get("after"))
            self._say(progress.line(record.fields["iterations"], figures, is_over=is_over))


class SlowLinks:
    """Detects that the failure detector's timeouts are too short for the network.

    The sign is a peer that is suspected of failure and recovers without having disconnected.
    """

    def __init__(self) -> None:
        self._connected: set[str] = set()
        self._missed: set[str] = set()
        """Suspects whose connection has not broken since the suspicion."""
        self._errors = 0

    def advice(self, body: Body) -> str:
        """Examines a log record, and returns a warning if the timeouts have proved too short.

        The warning is returned only once. All other calls return an empty string.
        """
        match body:
            case schema.PeerJoined(peer=peer):
                self._connected.add(peer)
            case schema.PeerLost(peer=peer) if body.reason != "silent":
                self._connected.discard(peer)
                self._missed.discard(peer)
            case schema.PeerSuspected(peer=peer) | schema.PeerLost(peer=peer) if (
                peer in self._connected
            ):
                self._missed.add(peer)
            case schema.PeerRecovered(peer=peer) if (
                peer in self._missed and self._errors < SUSPICIONS_BORNE
            ):
                self._missed.remove(peer)
                self._errors += SUSPICIONS_BORNE if body.state == "dead" else 1
                if self._errors >= SUSPICIONS_BORNE:
                    return ADVICE.format(peer)
        return ""
