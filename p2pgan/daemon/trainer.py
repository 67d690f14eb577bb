"""Runs jobs one at a time in a training thread, so that the event loop never blocks.

The loop owns the sockets and the machine; this thread owns the networks. Each job returns an event
and, if needed, a snapshot of the networks, so the loop never reads them while they change.

The thread gives a heartbeat at every job and slice, and the loop watches it. Silence counts only
while the loop runs, since a suspended process has not hung. Native code that hangs while holding
the GIL stops the loop too, and only other processes notice.
"""

import ctypes
import math
import platform
import queue
import threading
import time
import traceback
from collections.abc import Callable
from typing import Final, NamedTuple

from p2pgan.errors import out_of_memory
from p2pgan.node.jobs import Job, JobDone, NodeWork, perform, trained
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do

SLICE_S: Final = 0.5
"""Interval at which training checks for a stop."""

THREAD_NAME: Final = "trainer"

OTHER_WORK: Final = 12
"""Multiplier of the stall limit for unsliced jobs, such as scoring, and for the first slice, in
which a site model prepares its images."""

TURN_MAX_S: Final = 2.0
"""A longer gap between the loop's checks means that the process was suspended or starved."""

TRIM_EVERY_S: Final = 30.0
"""Trims are rare, because they also release what `keep_freed_memory` holds for the next step."""

FIRST_SLICE: Final = 4
"""Iterations of the first slice, before their speed is known."""


class Heartbeat(NamedTuple):
    """A sign of progress from the training thread, used to detect that it hangs."""

    at_s: float
    patience: int
    """Multiplier of the stall limit that applies until the next heartbeat."""


class Trainer:
    """Runs a node's jobs (training, mixing, scoring, saving) one at a time in a separate thread.

    Args:
        make_work: builds the networks. It is called in the training thread, which owns them.
        wake: called in the training thread when a job has finished.
        stalled_s: the time without a heartbeat after which training counts as stalled.
        together: the number of iterations that the networks compute at once.
    """

    def __init__(
        self,
        make_work: Callable[[], NodeWork],
        wake: Callable[[], None],
        stalled_s: float = math.inf,
        together: int = 1,
    ) -> None:
        self._together = together
        self._make_work, self._wake, self._stalled_s = make_work, wake, stalled_s
        self._sign: Heartbeat | None = None
        """The latest heartbeat, replaced atomically; `None` while idle."""
        self._seen: Heartbeat | None = None
        """The heartbeat at the loop's latest check."""
        self._looked_s = -math.inf
        self._silence_s = 0.0
        """The age of that heartbeat, excluding time during which the loop did not run."""
        self._jobs: queue.SimpleQueue[Job | None] = queue.SimpleQueue()
        self._outcomes: queue.SimpleQueue[JobDone] = queue.SimpleQueue()
        self._stop = threading.Event()
        self._slice, self._slice_patience = FIRST_SLICE, OTHER_WORK
        self._thread = threading.Thread(target=self._run, name=THREAD_NAME, daemon=True)
        self._thread.start()

    def give(self, job: Job) -> None:
        self._stop.clear()
        self._jobs.put(job)

    def stop_training(self) -> None:
        """Makes the running training job end early, after its current group of iterations."""
        self._stop.set()

    def is_stalled(self) -> bool:
        """Returns whether the thread is busy and has given no heartbeat for too long.

        Call it in every turn of the loop.
        """
        now, sign = time.monotonic(), self._sign
        if sign is not self._seen:
            self._seen, self._silence_s = sign, 0.0
            since_s = now if sign is None else max(sign.at_s, self._looked_s)
        else:
            since_s = self._looked_s
        if now - since_s <= TURN_MAX_S:
            self._silence_s += now - since_s
        self._looked_s = now
        return sign is not None and self._silence_s > sign.patience * self._stalled_s

    def outcomes(self) -> list[JobDone]:
        """Returns the results of the jobs that have ended since the last call."""
        ended = []
        while not self._outcomes.empty():
            ended.append(self._outcomes.get())
        return ended

    def close(self, timeout_s: float) -> None:
        """Asks the training thread to end, and waits at most `timeout_s` for it.

        Training is cut short, but other jobs are finished first. A thread that takes longer is left
        running; as a daemon thread, it dies with the process.
        """
        self._stop.set()
        self._jobs.put(None)
        self._thread.join(timeout_s)

    def _run(self) -> None:
        work: NodeWork | None = None
        heap = HeapTrimmer()
        while (job := self._jobs.get()) is not None:
            self._sign = Heartbeat(time.monotonic(), OTHER_WORK)
            try:
                work = work or self._make_work()
                outcome = (
                    self._train(work, job) if isinstance(job, do.Train) else perform(work, job)
                )
            # Every failure must reach the loop, or the node would answer and never train.
            except BaseException as error:  # noqa: BLE001
                failure = out_of_memory(error) or error
                outcome = JobDone(event=ev.WorkFailed(text=_in_a_line(error)), error=failure)
            self._sign = None
            self._outcomes.put(outcome)
            self._wake()
            heap.trim_if_due()

    def _train(self, work: NodeWork, job: do.Train) -> JobDone:
        """Runs a training job in groups of iterations, and checks for a stop between the groups.

        The size of the groups is adapted so that each takes about `SLICE_S` seconds.
        """
        if isinstance(job, do.TrainRound):
            work.begin_round(job.iterations)
        begun_s, done, losses = time.monotonic(), 0, (0.0, 0.0)
        while done < job.iterations and not self._stop.is_set():
            count = min(self._slice, job.iterations - done)
            slice_s = time.monotonic()
            self._sign = Heartbeat(slice_s, self._slice_patience)
            loss_g, loss_d = work.train(count)
            self._slice_patience = 1
            losses = (losses[0] + count * loss_g, losses[1] + count * loss_d)
            done += count
            self._resize(count, time.monotonic() - slice_s)
        event = ev.TrainingDone(
            iterations=done,
            loss_g=losses[0] / done if done else None,
            loss_d=losses[1] / done if done else None,
            train_s=time.monotonic() - begun_s,
            is_news=work.is_news(),
        )
        return trained(work, event)

    def _resize(self, count: int, took_s: float) -> None:
        """Sets how many iterations to run between stop checks, given that `count` took `took_s`.

        The number at most doubles, so that one fast measurement cannot cause a long wait.
        """
        fitting = int(count * SLICE_S / max(took_s, 1e-6))
        wanted = min(fitting, 2 * max(count, self._slice))
        self._slice = max(1, wanted // self._together) * self._together


def _in_a_line(error: BaseException) -> str:
    return traceback.format_exception_only(error)[-1].strip().replace("\n", " ")


class HeapTrimmer:
    """Releases the heap's unused pages from time to time. It does nothing without glibc.

    PyTorch asks for aligned blocks, and glibc often cannot reuse a freed one for the next request.
    It keeps such holes, so a daemon would grow with its rounds.
    """

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None) if platform.libc_ver()[0] == "glibc" else None
        self._trimmed_s = time.monotonic()

    def trim_if_due(self) -> None:
        if self._libc is not None and time.monotonic() - self._trimmed_s >= TRIM_EVERY_S:
            self._libc.malloc_trim(ctypes.c_size_t(0))
            self._trimmed_s = time.monotonic()
