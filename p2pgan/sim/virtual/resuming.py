"""Resuming a run in virtual time: it is deterministic, and is played again from its beginning."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Final

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE
from p2pgan.record.rewinding import exclusive
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.extension import check_budget
from p2pgan.sim.output import Finished
from p2pgan.sim.virtual.run import Progress, prepared, simulate

ASIDE: Final = ".resumed"
"""Folder in the run directory that holds the new play until it ends."""


def resume(
    config: RunConfig,
    data_dir: Path,
    directory: RunDirectory,
    on_progress: Callable[[Progress], None] = lambda progress: None,
    on_interrupt: Callable[[], None] = lambda: None,
) -> Finished:
    """Resumes a run by playing it again from its beginning; arguments as for `simulate`.

    The new play replaces the old one, unless it is interrupted at an earlier virtual time.
    """
    if config.privacy.is_on:
        check_budget(prepared(config, data_dir), directory)
    name, aside = directory.read_run_toml()[RUN_TABLE].get("name"), directory.path / ASIDE
    with exclusive(directory.path):
        shutil.rmtree(aside, ignore_errors=True)
        out = aside / directory.path.resolve().name
        new = simulate(config, data_dir, out, on_progress, on_interrupt, name).summary
        old = directory.read_summary() if directory.summary.is_file() else new
        if new["interrupted"] and new["virtual"]["duration_s"] < old["virtual"]["duration_s"]:
            new = {**old, "interrupted": True}
        else:
            _replace(directory, out)
        shutil.rmtree(aside)
    return Finished(directory=directory, summary=new)


def _replace(directory: RunDirectory, new: Path) -> None:
    """The summary goes first and comes last: without it, a run counts as stopped."""
    directory.summary.unlink(missing_ok=True)
    of_nodes = ("checkpoint.safetensors", "best.safetensors", "samples/[0-9]*.png")
    for pattern in ("events.*jsonl*", *(f"nodes/*/{name}" for name in of_nodes)):
        for path in list(directory.path.glob(pattern)):
            path.unlink()
    files = [path for path in new.rglob("*") if path.is_file()]
    for path in sorted(files, key=lambda path: path.name == directory.summary.name):
        target = directory.path / path.relative_to(new)
        target.parent.mkdir(parents=True, exist_ok=True)
        path.replace(target)
