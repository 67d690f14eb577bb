"""Runs a target on many inputs, and reports exceptions, hangs and memory growth."""

import random
import resource
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import chain
from traceback import extract_tb, format_exception
from typing import Final

from tools.fuzz.mutation import Mutator
from tools.fuzz.targets import Target

SLOW_S: Final = 1.0
"""The limit of processor time for one input."""

GROWTH_MAX: Final = 256 * 2**20
"""Bytes that a process may need more than at its start."""


@dataclass(frozen=True, kw_only=True)
class Finding:
    """An input that exposes a bug."""

    data: bytes
    told: str
    """The traceback, or what was too much."""


@dataclass(kw_only=True)
class Report:
    """The result of fuzzing one target."""

    runs: int = 0
    took_s: float = 0.0
    slowest_s: float = 0.0
    grown_bytes: int = 0
    """Largest memory of the process, less that before."""
    findings: dict[str, Finding] = field(default_factory=dict)
    """The first finding for each line of source."""

    def line(self, name: str) -> str:
        return (
            f"{name}: {self.runs:,} runs, {len(self.findings)} findings, "
            f"{self.runs / max(self.took_s, 1e-9):,.0f} a second, slowest {self.slowest_s:.3f} s, "
            f"memory +{self.grown_bytes / 2**20:.0f} MiB"
        )


def drive(
    target: Target, samples: Sequence[bytes], *, seed: int, runs: int, seconds: float = 1e9
) -> Report:
    """Runs the samples (at least one), then their mutations, until `runs` or `seconds` is
    reached."""
    report, rng = Report(), random.Random(seed)
    made = chain(samples, Mutator(samples, target.form).inputs(rng))
    before, begun_s = _most_memory(), time.perf_counter()
    with _impatient(report):
        for data in made:
            _attempt(target, data, report)
            if report.runs >= runs or time.perf_counter() >= begun_s + seconds:
                break
    report.took_s = time.perf_counter() - begun_s
    report.grown_bytes = _most_memory() - before
    if report.grown_bytes > GROWTH_MAX:
        report.findings["memory"] = Finding(data=b"", told=f"{report.grown_bytes} bytes more")
    return report


def _attempt(target: Target, data: bytes, report: Report) -> None:
    begun_s = time.process_time()
    try:
        target.run(data)
    except Exception as error:  # noqa: BLE001 - that is what is looked for
        last = extract_tb(error.__traceback__)[-1]
        place = f"{type(error).__name__} at {last.filename}:{last.lineno}"
        told = "".join(format_exception(error))
        report.findings.setdefault(place, Finding(data=data, told=told))
    report.runs += 1
    report.slowest_s = max(report.slowest_s, time.process_time() - begun_s)


@contextmanager
def _impatient(report: Report) -> Iterator[None]:
    """Raises a `TimeoutError` amid a run that takes more than `SLOW_S`, and not twice as long."""
    seen = -1

    def look(number: int, frame: object) -> None:
        del number, frame
        nonlocal seen
        if report.runs == seen:
            raise TimeoutError(f"more than {SLOW_S:g} s")
        seen = report.runs

    before = signal.signal(signal.SIGPROF, look)
    signal.setitimer(signal.ITIMER_PROF, SLOW_S, SLOW_S)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)


def _most_memory() -> int:
    """The peak resident bytes of this process (Linux)."""
    return 1024 * resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
