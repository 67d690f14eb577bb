"""How many cores and open files, and how much memory, this process may use."""

import math
import os
import re
import sys
from collections.abc import Iterator, MutableMapping
from contextlib import suppress
from pathlib import Path
from typing import Final

if sys.platform != "win32":
    import resource

CGROUPS: Final = Path("/sys/fs/cgroup")

_MEMBERSHIP = Path("/proc/self/cgroup")
"""Lists the process's cgroup in each hierarchy, as `NUMBER:CONTROLLERS:PATH`."""

_MEMORY = Path("/proc/meminfo")

_WINDOWS_FILES: Final = 10_240
"""Windows has no limit, but ZeroMQ can wait for only so many sockets."""


def cpu_quota(root: Path = CGROUPS) -> int | None:
    """Returns the cores that a container or a job is allowed, or `None` if there is no quota."""
    quotas = []
    for controller, names in (
        ("", ["cpu.max"]),
        ("cpu", ["cpu.cfs_quota_us", "cpu.cfs_period_us"]),
    ):
        for folder in _cgroups(root, controller):
            with suppress(OSError, ValueError):  # there is no such file, or it says `max`
                quota, period = map(int, " ".join(_text(folder / name) for name in names).split())
                if quota > 0:
                    quotas.append(max(1, quota // period))
    return min(quotas, default=None)


def usable_cores() -> int:
    """Returns the number of processors on which this process may run, capped by any quota."""
    count = os.process_cpu_count() or 1
    return min(count, cpu_quota() or count)


def limit_threads(environment: MutableMapping[str, str]) -> None:
    """Keeps the numerical libraries that are imported later within a CPU quota.

    They start a thread for each core of the host, and those threads would use up the quota by
    waiting for each other.
    """
    if cpu_quota() == usable_cores():
        environment.setdefault("OMP_NUM_THREADS", str(usable_cores()))


def free_memory(root: Path = CGROUPS) -> int | None:
    """Returns the bytes that this process can still get, or `None` if the system does not tell.

    The limit of a container or a job counts. Cached files do not, since they give way.
    """
    amounts = []
    with suppress(OSError, ValueError):
        amounts.append(1024 * _entry(_MEMORY, "MemAvailable:"))
    for controller, limit, used, shared in (
        ("", "memory.max", "anon", "shmem"),
        ("", "memory.high", "anon", "shmem"),
        ("memory", "memory.limit_in_bytes", "total_rss", "total_shmem"),
    ):
        for folder in _cgroups(root, controller):
            with suppress(OSError, ValueError):
                left = int(_text(folder / limit))
                amounts.append(left)
                for entry in (used, shared):
                    left -= _entry(folder / "memory.stat", entry)
                    amounts.append(max(0, left))
    return min(amounts, default=None)


def _cgroups(root: Path, controller: str) -> Iterator[Path]:
    """Yields the folders of the process's cgroup and its parents. Version 2 has no `controller`."""
    own = Path()
    with suppress(OSError, ValueError):
        for line in _text(_MEMBERSHIP).splitlines():
            _, controllers, path = line.split(":", 2)
            if controller in controllers.split(","):
                own = Path(path.lstrip("/"))
    for folder in (own, *own.parents):
        yield root / controller / folder


def _entry(table: Path, name: str) -> int:
    found = re.search(rf"(?m)^{name} +(\d+)", _text(table))
    return int(found[1] if found else "")


def _text(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def open_files() -> tuple[float, float]:
    """Returns how many files and sockets may be open now, and after `allow_open_files` at most."""
    if sys.platform == "win32":
        return _WINDOWS_FILES, _WINDOWS_FILES
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return (
        math.inf if soft == resource.RLIM_INFINITY else soft,
        math.inf if hard == resource.RLIM_INFINITY else hard,
    )


def allow_open_files(at_least: int) -> None:
    """Raises the limit of open files as far as allowed, or to `at_least` if that is refused."""
    if sys.platform != "win32":
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        for wanted in (most, at_least) if open_files()[0] < at_least else (most,):
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, most))
                return
