"""Submits, watches and cancels jobs. Only this module uses `submitit`.

`submitit` watches jobs with `sacct`, which needs an accounting database that small clusters lack,
and it mistakes a preempted job for a live one. This module therefore asks `squeue` which jobs are
alive, and asks `sacct` only about jobs that `squeue` has forgotten.
"""

import io
import os
import shlex
import shutil
import subprocess
import sys
from contextlib import redirect_stderr, suppress
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final, Protocol

from p2pgan.comparison.cluster.job import TIME_IS_SHORT, Status, Submission, command, lock_of
from p2pgan.comparison.cluster.options import Cluster
from p2pgan.comparison.directory import try_lock
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.gan.hardware import cores

if TYPE_CHECKING:
    from submitit import Job

ARRAY_MAX: Final = 1000
"""The maximum number of jobs in an array, which Slurm's usual `MaxArraySize` allows."""

NOTICE_S: Final = 120
"""How long before its time limit a job is told, so that it can end its round and save."""

ANSWER_S: Final = 60.0
LOCAL_MINUTES: Final = 10 * 365 * 24 * 60
"""A time limit that is never reached; the local executor requires one."""

ENDS: Final = frozenset(
    {"completed", "failed", "cancelled", "timeout", "preempted", "out_of_memory"}
    | {"node_fail", "boot_fail", "deadline", "revoked"}
)
"""States that a job never leaves, unless it may be requeued."""

VARIABLES: Final = {"time": "TIMELIMIT", "mem": "MEM_PER_NODE", "array": "ARRAY_INX"}
"""The `SBATCH_…` variable suffixes that differ from the name of their option."""


class SchedulerError(P2PGanError):
    """Slurm rejected a request or did not answer."""


class Engine(Protocol):
    """A backend that runs jobs, on Slurm or locally. Its methods may raise `SchedulerError`."""

    poll_s: float
    """The longest pause between two status queries."""

    def room(self, live: int, threads: int) -> int:
        """Returns how many jobs may be submitted next, while `live` jobs are active."""

    def submit(self, submission: Submission, threads: int) -> None:
        """Starts the submission's jobs with `threads` cores each, and saves the job id in it."""

    def statuses(self, submission: Submission) -> list[Status]:
        """Returns the status of each job, even if an earlier process submitted it."""

    def cancel(self, submission: Submission) -> None:
        """Asks a submission's jobs to stop."""


def engine_of(cluster: Cluster) -> Engine:
    return Slurm(cluster) if cluster.engine == "slurm" else LocalEngine(cluster)


def check_available(cluster: Cluster) -> None:
    """Checks that this machine can run jobs as `cluster` asks, on Slurm or locally.

    Raises:
        ConfigError: on Windows, if `submitit` or a Slurm program is missing, or if an `SBATCH_*`
            environment variable would override an option.
    """
    at = f"--cluster {cluster.engine}"
    if sys.platform == "win32":
        raise ConfigError(
            message="cluster jobs need Linux or macOS", at=at, hint="omit `--cluster` on Windows"
        )
    _check_submitit(at)
    if cluster.engine == "slurm":
        for program in ("sbatch", "squeue", "scancel", "srun"):
            if shutil.which(program) is None:
                hint = "run this command on a Slurm login node, or use `--cluster local`"
                raise ConfigError(message=f"Slurm's `{program}` was not found", at=at, hint=hint)
    if cluster.engine == "slurm":
        for key in ("array", "output", *cluster.sbatch):
            name = f"SBATCH_{VARIABLES.get(key, key.upper().replace('-', '_'))}"
            if (value := os.environ.get(name)) and cluster.sbatch.get(key) not in (value, ""):
                raise ConfigError(
                    message=f"this environment variable would override Slurm's option `{key}` with "
                    f"`{value}`",
                    at=name,
                    hint=f"run `unset {name}`",
                )


def _check_submitit(at: str) -> None:
    if find_spec("submitit") is None:
        hint = "run `pip install 'p2pgan[cluster]'`"
        raise ConfigError(message="the package `submitit` is not installed", at=at, hint=hint)


class Slurm:
    """An engine that submits each `Submission` as a Slurm job array."""

    poll_s = 30.0

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def room(self, live: int, threads: int) -> int:
        return 0 if live else ARRAY_MAX

    def submit(self, submission: Submission, threads: int) -> None:
        from submitit import SlurmExecutor
        from submitit.core.utils import FailedJobError, FailedSubmissionError

        asked = {key: value or True for key, value in self._cluster.sbatch.items()}
        asked |= {"requeue": True, "signal": f"B:{TIME_IS_SHORT}@{NOTICE_S}"}
        # That signal goes to the batch shell, whose place the job takes.
        executor = SlurmExecutor(submission.folder, python=f"exec {shlex.quote(sys.executable)}")
        executor.update_parameters(
            job_name=submission.folder.name,
            cpus_per_task=threads,
            array_parallelism=self._cluster.jobs or ARRAY_MAX,
            time=None,  # the partition's, not five minutes
            wckey=None,
            stderr_to_stdout=True,
            use_srun=False,
            additional_parameters=asked,
        )
        count = len(submission.record.runs)
        commands = [command(submission.order(index), threads) for index in range(count)]
        try:
            with redirect_stderr(io.StringIO()):  # `submitit` prints what it raises
                jobs = executor.map_array(os.execv, [sys.executable] * count, commands)
        except (FailedJobError, FailedSubmissionError, OSError) as error:
            raise SchedulerError(
                message=f"Slurm rejected the jobs: {_quoted(str(error))}",
                at="sbatch",
                hint="set the partition, account or limits with `--sbatch OPTION=VALUE`",
            ) from None
        submission.note_id(jobs[0].job_id.partition("_")[0])

    def statuses(self, submission: Submission) -> list[Status]:
        _check_submitit("submitit")
        number, indices = submission.record.id, range(len(submission.record.runs))
        which = f"--jobs={number}" if number else f"--name={submission.folder.name}"
        listed = _ask(
            "squeue", which, "--all", "--array", "--states=all", "--noheader", "--format=%i|%T"
        )
        if listed and not number:  # the submitter was killed before it saved the id
            submission.note_id(listed.partition("|")[0].partition("_")[0])
        states = _states(listed)
        if number and not states.keys() >= {*indices}:
            with suppress(SchedulerError):
                ended = _ask("sacct", which, "-X", "-n", "-P", "--format=JobID,State")
                states = {i: end for i, end in _states(ended).items() if end in ENDS} | states
        return [
            Status(states[index], states[index] in ENDS)
            if index in states
            else Status("ended", True)
            for index in indices
        ]

    def cancel(self, submission: Submission) -> None:
        _ask("scancel", "--quiet", submission.record.id or f"--name={submission.folder.name}")


def _states(lines: str) -> dict[int, str]:
    """Parses `ID|STATE` lines into states by array index. An id may stand for a range."""
    from submitit.slurm.slurm import SlurmInfoWatcher

    jobs = SlurmInfoWatcher().read_info(f"JobID|State\n{lines}")
    return {
        int(job.partition("_")[2] or 0): about.get("State", "").partition(" ")[0].lower()
        for job, about in jobs.items()
    }


def _ask(*words: str) -> str:
    """Runs a Slurm command, and returns its stdout.

    Environment variables such as `SQUEUE_*` are removed, since they could hide jobs from the
    output.
    """
    filters = ("SQUEUE_", "SACCT_", "SCANCEL_")
    try:
        done = subprocess.run(
            words,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=ANSWER_S,
            env={name: value for name, value in os.environ.items() if not name.startswith(filters)},
            start_new_session=True,  # Ctrl-C must not cut off `scancel`
            check=False,
        )
    except subprocess.TimeoutExpired:
        got = f"no answer for {ANSWER_S:g} s"
    except OSError as error:
        got = error.strerror or str(error)
    else:
        if not done.returncode or "Invalid job id" in done.stderr:  # a forgotten job
            return done.stdout.strip()
        got = _quoted(done.stderr or f"status {done.returncode}")
    raise SchedulerError(message=f"the request to Slurm failed: {got}", at=words[0])


def _quoted(text: str) -> str:
    return f"`{'; '.join(text.strip().splitlines()[:3])}`"


class LocalEngine:
    """An engine that runs each `Submission` as one process on this machine's CPU."""

    poll_s = 0.2

    def __init__(self, cluster: Cluster) -> None:
        self._jobs = cluster.jobs
        self._started: dict[str, Job[None]] = {}

    def room(self, live: int, threads: int) -> int:
        return int(live < (self._jobs or max(1, cores() // threads)))

    def submit(self, submission: Submission, threads: int) -> None:
        from submitit import LocalExecutor

        executor = LocalExecutor(submission.folder)
        executor.update_parameters(timeout_min=LOCAL_MINUTES, stderr_to_stdout=True)
        try:
            job = executor.submit(os.execv, sys.executable, command(submission.order(0), threads))
        except OSError as error:
            message = f"cannot start a job: {error.strerror or error}"
            raise SchedulerError(message=message, at="--cluster local") from None
        self._started[submission.folder.name] = job
        submission.note_id(job.job_id)

    def statuses(self, submission: Submission) -> list[Status]:
        job = self._started.get(submission.folder.name)
        is_over = (job is None or job.done()) and _give_up(submission)
        return [Status("ended" if is_over else "running", is_over)] * len(submission.record.runs)

    def cancel(self, submission: Submission) -> None:
        submission.withdraw()


def _give_up(submission: Submission) -> bool:
    """Cancels a local job by deleting its job file, unless its process is currently training.

    Returns `False` if it is training, which shows in the lock that the process holds.
    """
    with suppress(FileNotFoundError), lock_of(submission.order(0)).open("wb") as file:
        if not try_lock(file):
            return False
        submission.withdraw()
    return True
