"""Runs the missing cells of a comparison as jobs, and waits for them.

Only a run's summary shows that it has finished. The engine only says when to stop waiting.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from p2pgan.comparison.cluster.engines import Engine, SchedulerError, check_available, engine_of
from p2pgan.comparison.cluster.job import Status, Submission, open_submissions, order_of
from p2pgan.comparison.cluster.options import ENGINES, Cluster, EngineName
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grid import PlannedRun
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.system.signals import Interrupt

LATE_S: Final = 90.0
"""How long to wait for a completed job's summary. NFS may show a new file a minute late."""

STEP_S: Final = 0.2


class Failure(NamedTuple):
    """A job that has ended without finishing its run."""

    run: str
    job: str
    state: str
    log: Path
    last_line: str

    def __str__(self) -> str:
        head = f"{self.run}: job {self.job} {self.state.replace('_', ' ')}"
        if self.last_line:
            return f"{head}: {self.last_line}\n  log: {self.log}"
        return f"{head} with nothing in {self.log}; did it start, and does it see that folder?"


class JobWatcher(Protocol):
    """Receives the progress of jobs."""

    def noted(self, line: str) -> None:
        """Receives a status line about the jobs."""

    def job_ended(self, planned: PlannedRun, summary: Mapping[str, Any], run: Path) -> None:
        """Called when a job has finished its run, with the run's summary and directory."""

    def job_failed(self, failure: Failure) -> None:
        """Called when a job has failed. The next `p2pgan compare` goes on with that run."""


@dataclass
class _Job:
    submission: Submission
    index: int
    is_adopted: bool = False
    """Whether an earlier `compare` submitted the job."""
    completed_s: float | None = None
    """When it was first seen completed without a summary."""


class JobSpread:
    """Submits the runs of a comparison as Slurm or local jobs, and waits for them.

    Args:
        cluster: where the jobs run.
        planned: all runs of the comparison.
        directory: the comparison's directory; nothing is written until `run` is called.
        data_dir: folder of the data sets.
        watcher: receives progress reports.
    Raises:
        ConfigError: if the runs cannot be trained as jobs on this cluster.
    """

    def __init__(
        self,
        cluster: Cluster,
        planned: Sequence[PlannedRun],
        directory: ComparisonDirectory,
        data_dir: Path,
        watcher: JobWatcher,
    ) -> None:
        _check(cluster, planned, directory)
        self._cluster, self._directory, self._watcher = cluster, directory, watcher
        self._engines = {name: engine_of(cluster._replace(engine=name)) for name in ENGINES}
        self._planned = {one.cell.run: one for one in planned}
        is_local = cluster.engine == "local"
        self._orders = {
            run: order_of(one, directory.run(one.cell).path, data_dir, is_local=is_local)
            for run, one in self._planned.items()
        }
        self._waiting: list[str] = []
        self._jobs: dict[str, _Job] = {}
        self._is_cancelled = self._is_silent = False

    def run(self, todo: Sequence[PlannedRun], clear: Callable[[PlannedRun], None]) -> bool:
        """Trains the runs in `todo` as jobs, and returns whether Ctrl-C canceled some of them.

        Args:
            todo: the runs, in submission order. If an earlier `p2pgan compare` left an active job
                for one of them, that job is awaited instead of submitting another.
            clear: removes the files of an unfinished run that cannot go on.
        Raises:
            P2PGanError: if the scheduler or the disk fails. Submitted jobs keep running.
        """
        self._adopt([one.cell.run for one in todo])
        start_s, longest_s = time.monotonic(), self._engines[self._cluster.engine].poll_s
        with Interrupt(lambda: None) as interrupt:
            while (self._jobs or self._waiting) and not interrupt.is_noted:
                try:
                    self._submit(clear)
                except SchedulerError:
                    if not interrupt.is_noted:  # Ctrl-C ends `sbatch` too
                        raise
                waited_s = time.monotonic() - start_s
                pause(min(longest_s, 1 + waited_s / 10), lambda: interrupt.is_noted)
                if not interrupt.is_noted:
                    self._poll()
            if not (self._jobs or self._waiting):
                return False
            self._cancel()
        return True

    def _adopt(self, todo: Sequence[str]) -> None:
        live = _live_jobs(self._directory, self._engines)
        for run in todo:
            if run in live:
                self._jobs[run] = live[run]
            elif not self._is_finished(run):  # it may have finished just now
                self._waiting.append(run)
        if self._jobs:
            self._watcher.noted(f"waiting for {len(self._jobs)} of an earlier call's jobs")

    def _submit(self, clear: Callable[[PlannedRun], None]) -> None:
        name = self._cluster.engine
        while self._waiting:
            threads = self._orders[self._waiting[0]].threads
            is_limited = name == "local" or self._cluster.jobs is not None
            live = sum(is_limited or not job.is_adopted for job in self._jobs.values())
            alike = [run for run in self._waiting if self._orders[run].threads == threads]
            if not (runs := alike[: self._engines[name].room(live, threads)]):
                return
            for run in runs:
                clear(self._planned[run])
            submission = Submission.create(
                self._directory, name, {r: self._orders[r] for r in runs}
            )
            try:
                self._engines[name].submit(submission, threads)
            except SchedulerError:
                submission.close()  # if Slurm did accept the jobs, they find no order
                raise
            self._jobs |= {run: _Job(submission, index) for index, run in enumerate(runs)}
            self._waiting = [run for run in self._waiting if run not in self._jobs]
            what = runs[0] if len(runs) == 1 else f"{len(runs)} runs"
            self._watcher.noted(
                f"job {submission.record.id}: {what}, engine.threads={threads}; "
                f"logs in {submission.folder}"
            )

    def _submissions(self) -> list[Submission]:
        return list({job.submission.folder: job.submission for job in self._jobs.values()}.values())

    def _poll(self) -> None:
        for submission in self._submissions():
            try:
                statuses = self._engines[submission.record.engine].statuses(submission)
            except SchedulerError as error:
                if not self._is_silent:
                    self._watcher.noted(f"{error}; asking again")
                self._is_silent = True
                continue
            self._is_silent = False
            for run, status in zip(submission.record.runs, statuses, strict=True):
                job = self._jobs.get(run)
                if status.is_over and job is not None and job.submission is submission:
                    self._settle(run, status)
            is_settled = all(job.submission is not submission for job in self._jobs.values())
            if is_settled and all(status.is_over for status in statuses):
                submission.close()

    def _settle(self, run: str, status: Status) -> None:
        """Reports the outcome of a job that has ended, and stops tracking it.

        If it completed but its summary file is not visible yet, as can happen on NFS, it is tracked
        for up to `LATE_S` seconds more.
        """
        job = self._jobs[run]
        if not self._is_finished(run) and not self._is_cancelled:
            job.completed_s = job.completed_s or time.monotonic()
            if status.state == "completed" and time.monotonic() - job.completed_s < LATE_S:
                return
            failure = _failure(job, status)
            if job.is_adopted:
                self._watcher.noted(str(failure))
                self._waiting.append(run)
            else:
                self._watcher.job_failed(failure)
        del self._jobs[run]

    def _is_finished(self, run: str) -> bool:
        """Returns whether a run has finished, and if so reports it to the watcher."""
        planned, summary = self._planned[run], {}
        there = self._directory.run(planned.cell)
        with suppress(RecordError):  # missing or incomplete
            summary = there.read_summary()
        if is_finished := summary.get("interrupted") is False:
            self._watcher.job_ended(planned, summary, there.path)
        return is_finished

    def _cancel(self) -> None:
        """Cancels the jobs, and waits until they have stopped or Ctrl-C is pressed again."""
        self._is_cancelled = True
        for submission in self._submissions():
            submission.withdraw()
        for submission in self._submissions():
            self._engines[submission.record.engine].cancel(submission)
        self._watcher.noted("canceled the jobs; waiting until they end (Ctrl-C skips that)")
        while self._jobs:
            pause(1.0, lambda: False)
            self._poll()


def pause(seconds: float, is_cut_short: Callable[[], bool]) -> None:
    """Sleeps for `seconds`, but returns early once `is_cut_short()` is true, as after Ctrl-C."""
    end_s = time.monotonic() + seconds
    while not is_cut_short() and time.monotonic() < end_s:
        time.sleep(STEP_S)


def check_no_jobs(directory: ComparisonDirectory) -> None:
    """Checks that no job submitted earlier is still queued or training in this directory.

    Raises:
        P2PGanError: if there is such a job, or the scheduler cannot be queried.
    """
    for job in _live_jobs(directory, {name: engine_of(Cluster(name)) for name in ENGINES}).values():
        raise RecordError(
            message=f"job {job.submission.job_id(job.index)} is still working in this directory",
            at=str(directory),
            hint=f"add `--cluster {job.submission.record.engine}` to wait for the job; Ctrl-C then "
            "cancels it",
        )


def _live_jobs(
    directory: ComparisonDirectory, engines: Mapping[EngineName, Engine]
) -> dict[str, _Job]:
    """Returns the still active jobs that earlier `p2pgan compare` calls submitted, by run name.

    It also deletes the bookkeeping files of submissions whose jobs have all ended.
    """
    live = {}
    for submission in open_submissions(directory):
        try:
            statuses = engines[submission.record.engine].statuses(submission)
        except (SchedulerError, ConfigError, OSError) as error:
            got = str(error.changed(hint="") if isinstance(error, P2PGanError) else error)
            raise RecordError(
                message=f"cannot check whether earlier jobs have ended: {got}",
                at=str(submission.file),
                hint="retry on the machine that submitted them, or delete this file if they ended",
            ) from None
        for index, status in enumerate(statuses):
            if not status.is_over:
                live[submission.record.runs[index]] = _Job(submission, index, is_adopted=True)
        if all(status.is_over for status in statuses):
            submission.close()
    return live


def _failure(job: _Job, status: Status) -> Failure:
    submission, index = job.submission, job.index
    run, log = submission.record.runs[index], submission.log(index)
    return Failure(run, submission.job_id(index), status.state, log, submission.last_line(index))


def _check(cluster: Cluster, planned: Sequence[PlannedRun], directory: ComparisonDirectory) -> None:
    check_available(cluster)
    place = str(directory.path.absolute())
    if {*place} & {*"%'\\"} or not place.isprintable():  # Slurm treats these specially
        raise ConfigError(expected="a path without `%`, `'` or `\\`", got=f"`{place}`", at="--out")
    devices = {one.config.device.partition(":")[0] for one in planned}
    if cluster.engine == "local" and (gpus := devices - {"auto", "cpu"}):
        hint = "omit `--cluster local` to use this machine's GPU; local jobs use only the CPU"
        raise ConfigError(
            expected="`cpu` or `auto`", got=f"`{min(gpus)}`", at="--device", hint=hint
        )
    if cluster.asks_for_gpus and devices == {"cpu"}:
        expected = "`cuda` or `auto`, since the jobs ask for GPUs"
        raise ConfigError(expected=expected, got="`cpu`", at="--device")
