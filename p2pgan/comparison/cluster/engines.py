"""Submits, watches and cancels jobs: the only module that knows `submitit` and Slurm.

`submitit` watches by `sacct`, which needs an accounting database that small clusters lack, and
takes a pre-empted job for a live one. So `squeue` says which jobs live, and `sacct` only how one
has ended that `squeue` has forgotten.
"""

import io
import os
import shutil
import subprocess
import sys
from contextlib import redirect_stderr, suppress
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final, Protocol

import torch

from p2pgan.comparison.cluster.job import command, lock_of
from p2pgan.comparison.cluster.options import Cluster
from p2pgan.comparison.cluster.submissions import Status, Submission
from p2pgan.comparison.locks import try_lock
from p2pgan.errors import ConfigError, P2PGanError

if TYPE_CHECKING:
    from submitit import Job

ARRAY_MAX: Final = 1000
"""Jobs of one array; Slurm's usual `MaxArraySize` allows no more."""

ANSWER_S: Final = 60.0
LOCAL_MINUTES: Final = 10 * 365 * 24 * 60
"""The local executor must have a time limit."""

ENDS: Final = frozenset(
    {"completed", "failed", "cancelled", "timeout", "preempted", "out_of_memory"}
    | {"node_fail", "boot_fail", "deadline", "revoked"}
)
"""States that a job never leaves, unless it may be requeued."""

VARIABLES: Final = {"time": "TIMELIMIT", "mem": "MEM_PER_NODE", "array": "ARRAY_INX"}
"""`SBATCH_…` of the options whose variable has another name."""


class SchedulerError(P2PGanError):
    """Slurm refuses, or does not answer."""


class Engine(Protocol):
    """Runs jobs. All methods may raise a `SchedulerError`."""

    poll_s: float
    """The longest pause between two questions."""

    def room(self, live: int, threads: int) -> int:
        """The size of the next submission, while so many jobs live."""

    def submit(self, submission: Submission, threads: int) -> None:
        """Starts its jobs, with so many processors each, and notes their id."""

    def statuses(self, submission: Submission) -> list[Status]:
        """Of each of its jobs, which any call may have submitted."""

    def cancel(self, submission: Submission) -> None:
        """Tells its jobs to end."""


def engine_of(cluster: Cluster) -> Engine:
    return Slurm(cluster) if cluster.engine == "slurm" else Local(cluster)


def check_available(cluster: Cluster) -> None:
    """Refuses an engine that this machine lacks, and options that it would ignore.

    Raises:
        ConfigError: saying what to do.
    """
    at = f"--cluster {cluster.engine}"
    if sys.platform == "win32":
        raise ConfigError(expected="Linux or macOS", got="Windows", at=at)
    _check_submitit(at)
    for program in ("sbatch", "squeue", "scancel", "srun") if cluster.engine == "slurm" else ():
        if shutil.which(program) is None:
            hint = "start it on a login node; `--cluster local` needs no Slurm"
            raise ConfigError(expected=f"Slurm's `{program}`", got="none", at=at, hint=hint)
    for key in ("array", "output", *cluster.sbatch) if cluster.engine == "slurm" else ():
        name = f"SBATCH_{VARIABLES.get(key, key.upper().replace('-', '_'))}"
        if (value := os.environ.get(name)) and cluster.sbatch.get(key) not in (value, ""):
            raise ConfigError(
                expected=f"no variable that overrides `{key}`",
                got=f"`{value}`",
                at=name,
                hint=f"`unset {name}`",
            )


def _check_submitit(at: str) -> None:
    if find_spec("submitit") is None:
        hint = "`pip install 'p2pgan[cluster]'`"
        raise ConfigError(expected="the package `submitit`", got="none", at=at, hint=hint)


class Slurm:
    """A submission is a job array."""

    poll_s = 30.0

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    def room(self, live: int, threads: int) -> int:
        return 0 if live else ARRAY_MAX

    def submit(self, submission: Submission, threads: int) -> None:
        from submitit import SlurmExecutor
        from submitit.core.utils import FailedJobError, FailedSubmissionError

        asked = {key: value or True for key, value in self._cluster.sbatch.items()}
        executor = SlurmExecutor(submission.folder)
        executor.update_parameters(
            job_name=submission.folder.name,
            cpus_per_task=threads,
            array_parallelism=self._cluster.jobs or ARRAY_MAX,
            time=None,  # the partition's, not five minutes
            wckey=None,
            stderr_to_stdout=True,
            use_srun=False,  # so the signal before the time limit, which goes to steps, ends no run
            additional_parameters={"no-requeue": True, **asked},
        )
        count = len(submission.record.runs)
        commands = [command(submission.order(index), threads) for index in range(count)]
        try:
            with redirect_stderr(io.StringIO()):  # `submitit` prints what it raises
                jobs = executor.map_array(os.execv, [sys.executable] * count, commands)
        except (FailedJobError, FailedSubmissionError, OSError) as error:
            raise SchedulerError(
                expected="jobs that Slurm accepts",
                got=_quoted(str(error)),
                at="sbatch",
                hint="`--sbatch OPTION=VALUE` sets the partition, the account and limits",
            ) from None
        submission.note_id(jobs[0].job_id.partition("_")[0])

    def statuses(self, submission: Submission) -> list[Status]:
        _check_submitit("submitit")
        number, indices = submission.record.id, range(len(submission.record.runs))
        which = f"--jobs={number}" if number else f"--name={submission.folder.name}"
        listed = _ask(
            "squeue", which, "--all", "--array", "--states=all", "--noheader", "--format=%i|%T"
        )
        if listed and not number:  # the call that submitted them was killed before it knew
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
    """By index in the array, of lines `ID|STATE`, where an id may stand for a range."""
    from submitit.slurm.slurm import SlurmInfoWatcher

    found = SlurmInfoWatcher().read_info(f"JobID|State\n{lines}")
    return {
        int(job.partition("_")[2] or 0): about.get("State", "").partition(" ")[0].lower()
        for job, about in found.items()
    }


def _ask(*words: str) -> str:
    """The stdout of a command of Slurm, which the user's usual filters must not narrow."""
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
        got = f"nothing for {ANSWER_S:g} s"
    except OSError as error:
        got = error.strerror or str(error)
    else:
        if not done.returncode or "Invalid job id" in done.stderr:  # one that it has forgotten
            return done.stdout.strip()
        got = _quoted(done.stderr or f"status {done.returncode}")
    raise SchedulerError(expected="an answer from Slurm", got=got, at=words[0])


def _quoted(text: str) -> str:
    return f"`{'; '.join(text.strip().splitlines()[:3])}`"


class Local:
    """A submission is one process on this machine's CPU."""

    poll_s = 0.2

    def __init__(self, cluster: Cluster) -> None:
        self._jobs = cluster.jobs
        self._started: dict[str, Job[None]] = {}

    def room(self, live: int, threads: int) -> int:
        return int(live < (self._jobs or max(1, torch.get_num_threads() // threads)))

    def submit(self, submission: Submission, threads: int) -> None:
        from submitit import LocalExecutor

        executor = LocalExecutor(submission.folder)
        executor.update_parameters(timeout_min=LOCAL_MINUTES, stderr_to_stdout=True)
        try:
            job = executor.submit(os.execv, sys.executable, command(submission.order(0), threads))
        except OSError as error:
            got = error.strerror or str(error)
            raise SchedulerError(expected="a new process", got=got, at="--cluster local") from None
        self._started[submission.folder.name] = job
        submission.note_id(job.job_id)

    def statuses(self, submission: Submission) -> list[Status]:
        job = self._started.get(submission.folder.name)
        is_over = (job is None or job.done()) and _give_up(submission)
        return [Status("ended" if is_over else "running", is_over)] * len(submission.record.runs)

    def cancel(self, submission: Submission) -> None:
        submission.withdraw()


def _give_up(submission: Submission) -> bool:
    """Withdraws a local job, which may be about to begin, unless it is at work; whether it did."""
    with suppress(FileNotFoundError), lock_of(submission.order(0)).open("wb") as file:
        if not try_lock(file):
            return False
        submission.withdraw()
    return True
