"""The limits of a container or a job count, and not only those of the machine."""

import os

import numpy as np
import pytest

from p2pgan.errors import DataError
from p2pgan.images.reading import rules
from p2pgan.system import limits


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("version", [1, 2])
def test_free_memory_is_the_least_of_the_machine_and_all_cgroups(
    tmp_path, monkeypatch, version, seed
):
    rng = np.random.default_rng(seed)
    monkeypatch.setattr(limits, "_MEMBERSHIP", tmp_path / "own")
    monkeypatch.setattr(limits, "_MEMORY", tmp_path / "meminfo")
    (tmp_path / "own").write_text("0::/a/b\n" if version == 2 else "4:memory:/a/b\n0::/\n")
    (tmp_path / "meminfo").write_text("MemFree:  1 kB\nMemAvailable:     6 kB\n")
    amounts = [6144]
    for cgroup in ("", "a", "a/b"):
        folder = tmp_path / ("" if version == 2 else "memory") / cgroup
        folder.mkdir(exist_ok=True)
        most, used = int(rng.choice([0, 4000, 9000])), int(rng.integers(5000))
        if version == 2:
            (folder / f"memory.{rng.choice(['max', 'high'])}").write_text(f"{most or 'max'}\n")
            (folder / "memory.stat").write_text(f"anon_thp 7\nanon {used}\nfile 999\nshmem 50\n")
        else:
            (folder / "memory.limit_in_bytes").write_text(f"{most or 2**63 - 4096}\n")
            (folder / "memory.stat").write_text(
                f"total_cache 999\ntotal_rss {used}\ntotal_shmem 50\n"
            )
        amounts += [max(0, most - used - 50)] if most else []
    assert limits.free_memory(tmp_path) == min(amounts)


def test_images_that_exceed_the_free_memory_are_refused_before_they_are_read(monkeypatch):
    monkeypatch.setattr(rules, "free_memory", lambda: 1 << 27)
    with pytest.raises(DataError, match="more memory"):
        rules.room_for((1 << 14, 1, 128, 128))


@pytest.mark.parametrize(
    ("quota", "given", "threads"),
    [(None, None, None), (3, None, "3"), (99, None, None), (3, "1", "1")],
)
def test_a_quota_limits_the_threads_of_libraries(monkeypatch, quota, given, threads):
    monkeypatch.setattr(limits, "cpu_quota", lambda: quota)
    monkeypatch.setattr(os, "process_cpu_count", lambda: 64)
    environment = {"OMP_NUM_THREADS": given} if given else {}
    limits.limit_threads(environment)
    assert environment.get("OMP_NUM_THREADS") == threads
    assert limits.usable_cores() == min(64, quota or 64)
