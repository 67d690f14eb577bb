"""Repeats a run in virtual time and compares the logs, for `simulate` and `logs replay`."""

from pathlib import Path
from tempfile import TemporaryDirectory

import typer
from rich.console import Console

from p2pgan.api.simulation import simulated
from p2pgan.api.tracking import Trackers
from p2pgan.cli.ending import exit_unless_well, print_ending
from p2pgan.errors import ConfigError
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.planning import PlannedStart, prepared
from p2pgan.sim.virtual import replay
from p2pgan.text.wording import count_text


def replay_virtual(
    first: Path, out: Path | None, *, as_json: bool, tracking: Trackers | None = None
) -> None:
    """Repeats the virtual-time simulation in `first` and checks that the two logs match."""
    second = simulated(_again(first), out, tracking)
    print_ending(second.directory, second.summary, "simulate", as_json=as_json)
    exit_unless_well(second.summary)
    count = replay.check_same(RunDirectory(first), second.directory, _warn_of_drift)
    Console(stderr=True, emoji=False).print(
        f"the same as {first}: {count_text(count, 'record')}", highlight=False, markup=False
    )


def _again(first: Path) -> PlannedStart:
    config, name = replay.first_play(first)
    return PlannedStart(prepared(config, "virtual"), "virtual", name=name)


def _warn_of_drift(record: int) -> None:
    typer.echo(
        f"warning: losses and scores drift from record {record} on, because another processor "
        "or library rounds differently; everything else is still compared",
        err=True,
    )


def check_replay(first: Path, node: str | None) -> int:
    """Repeats a run in a temporary folder, compares the logs, and returns the number of records.

    Raises:
        ConfigError: if a single node is requested.
        RecordError: at the first record that differs.
    """
    if node is not None:
        raise ConfigError(
            message="cannot replay a single node of a `--clock virtual` simulation",
            at="--node",
            hint="leave out `--node` to replay all nodes",
        )
    start = _again(first)
    is_shown = Console(stderr=True).is_terminal  # a check has no use for lines of scores
    with TemporaryDirectory(prefix="p2pgan-replay-") as folder:
        second = simulated(start, Path(folder, str(start.name)), None, is_shown).directory
        return replay.check_same(RunDirectory(first), second, _warn_of_drift)
