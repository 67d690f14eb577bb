"""What a benchmark has found: kept as JSON, and printed."""

import os
import platform
import re
from pathlib import Path

import msgspec

from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from tools.benches.jobs import Ceilings
from tools.benches.workloads import WORKLOADS, Outcome, Row


class Machine(msgspec.Struct, frozen=True, kw_only=True):
    """What the figures depend on."""

    cpu: str
    cores: int
    """That this process may use."""
    caches: list[str]
    """Of the first core, with their sizes."""
    memory_gb: float
    python: str
    torch: str


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """One benchmark."""

    date: str
    machine: Machine
    repeats: int
    seconds: float
    ceilings: list[Ceilings]
    outcomes: dict[str, Outcome]
    """By workload."""

    @property
    def rows(self) -> list[Row]:
        """In the order of the workloads, whenever they were measured."""
        known = [name for name in WORKLOADS if name in self.outcomes]
        return [row for name in known for row in self.outcomes[name].rows]

    @property
    def is_met(self) -> bool:
        """Whether everything was measured and reaches its bar."""
        return all(row.is_met for row in self.rows)


def this_machine() -> Machine:
    import torch

    return Machine(
        cpu=_cpu_name(Path("/proc/cpuinfo")),
        cores=os.process_cpu_count(),
        caches=_caches(Path("/sys/devices/system/cpu/cpu0/cache")),
        memory_gb=round(os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 1e9),
        python=platform.python_version(),
        torch=str(torch.__version__),
    )


def _cpu_name(cpuinfo: Path) -> str:
    text = cpuinfo.read_text(encoding="utf-8") if cpuinfo.is_file() else ""
    found = re.search(r"^model name\s*:\s*(.+)$", text, re.MULTILINE)
    return found[1].strip() if found else platform.machine()


def _caches(folder: Path) -> list[str]:
    """Such as `L2 1024K`; the instruction cache is left out."""
    found = []
    for index in sorted(folder.glob("index*")):
        kind, level, size = (
            (index / name).read_text(encoding="utf-8").strip() for name in ("type", "level", "size")
        )
        if kind != "Instruction":
            found.append(f"L{level} {size}")
    return found


def load(path: Path) -> Report:
    """A report from its JSON.

    Raises:
        RecordError: if it cannot be read, or is none.
    """
    try:
        return msgspec.json.decode(path.read_bytes(), type=Report)
    except (OSError, msgspec.DecodeError) as error:
        raise RecordError(
            expected="results that `tools/bench --json` has kept", got=str(error), at=str(path)
        ) from None


def save(report: Report, path: Path) -> None:
    data = msgspec.json.format(msgspec.json.encode(report), indent=2) + b"\n"
    write_atomic(path, data, RecordError)


HEADER = (
    *("workload", "plain/s", "plain at", "ours/s", "value", "range", "bar", "met"),
    *("GFLOP/s", "GB/s", "bound by", "peak"),
)


def cells(row: Row) -> tuple[str, ...]:
    """One line of the table, as `HEADER` names it."""
    unit, ours = row.bar.unit, row.ours
    return (
        row.title,
        _number(row.plain_per_s),
        row.plain_setting,
        _number(ours.per_s if ours else None),
        f"{_number(row.value)}{unit}" if row.value is not None else "failed",
        f"{_number(row.low)} to {_number(row.high)}" if row.low is not None else "",
        str(row.bar),
        "yes" if row.is_met else "no",
        f"{_number(ours.gflops)} ({ours.compute_share:.0%})" if ours else "",
        f"{_number(ours.gbytes_per_s)} ({ours.memory_share:.0%})" if ours else "",
        f"{ours.bound} {ours.share:.0%}" if ours else "",
        f"{_number(row.peak_bytes / 1e9)} GB" if row.peak_bytes else "",
    )


def _number(value: float | None) -> str:
    """Three digits that matter; empty for nothing."""
    if value is None:
        return ""
    if abs(value) >= 100:
        return f"{value:,.0f}"
    return f"{value:.1f}" if abs(value) >= 10 else f"{value:.2f}"


def table(report: Report) -> str:
    """Aligned text, with what failed and why below."""
    lines = [HEADER, *map(cells, report.rows)]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    aligned = [
        "  ".join(cell.ljust(width) for cell, width in zip(line, widths, strict=True)).rstrip()
        for line in lines
    ]
    return "\n".join([*about(report), "", *aligned, *notes(report)])


def about(report: Report) -> list[str]:
    """The machine and its ceilings, a line each."""
    m = report.machine
    caches = ", ".join(m.caches)
    lines = [
        f"{m.cpu}, {m.cores} cores, {caches}, {m.memory_gb:.0f} GB.",
        f"Python {m.python}, torch {m.torch}.",
        f"{report.repeats} repetitions of at least {report.seconds:g} s.",
    ]
    for one in report.ceilings:
        threads = f"{one.threads} thread{'s' if one.threads > 1 else ''}"
        lines.append(
            f"Ceilings with {threads}: product {one.gflops:.0f} GFLOP/s, "
            f"copy {one.gbytes_per_s:.1f} GB/s (read + write)."
        )
    return lines


DISTURBED_CORES = 0.1
"""From so many on, what other programs used is said."""


def notes(report: Report) -> list[str]:
    """What failed and why, and what was measured while others were busy."""
    failed = [f"failed: {row.title}: {row.error}" for row in report.rows if row.error]
    disturbed = [
        f"{name} ({outcome.others_cores:.1f})"
        for name, outcome in report.outcomes.items()
        if outcome.others_cores >= DISTURBED_CORES
    ]
    if not disturbed:
        return failed
    return [*failed, f"disturbed (cores that other programs used): {', '.join(disturbed)}"]
