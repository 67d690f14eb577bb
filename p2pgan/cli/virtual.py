"""`p2pgan simulate --clock virtual`: options, progress and results of virtual time."""

from pathlib import Path
from tempfile import TemporaryDirectory

import typer
from rich.console import Console

from p2pgan.api import starting
from p2pgan.api.tracking import Tracking
from p2pgan.cli.ending import exit_unless_well, print_ending
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.plan.experiment import Experiment
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual import replay
from p2pgan.text.wording import count_text


def run_virtual(
    config: RunConfig | Experiment,
    out: Path | RunDirectory | None,
    *,
    as_json: bool,
    with_pictures: bool,
    name: str | None = None,
    tracking: Tracking | None = None,
) -> RunDirectory:
    """Runs a simulation with a virtual clock, and prints its results.

    If `out` is a `RunDirectory`, that run is resumed. Otherwise a new run is started.

    Raises:
        typer.Exit: with the status of the run's outcome, unless that is 0.
    """
    finished = starting.run_virtual(config, out, tracking, name=name)
    pictures = with_pictures and (
        isinstance(config, Experiment) or config.virtual.train == "networks"
    )
    directory, summary = finished.directory, finished.summary
    print_ending(directory, summary, "simulate", as_json=as_json, with_pictures=pictures)
    exit_unless_well(summary)
    return finished.directory


def replay_virtual(
    first: Path, out: Path | None, *, as_json: bool, tracking: Tracking | None = None
) -> None:
    """Repeats the virtual-time simulation in `first` and checks that the two logs match."""
    config, name = replay.first_play(first)
    second = run_virtual(
        config, out, as_json=as_json, with_pictures=False, name=name, tracking=tracking
    )
    count = replay.check_same(RunDirectory(first), second, _warn_of_drift)
    Console(stderr=True, emoji=False).print(
        f"the same as {first}: {count_text(count, 'record')}", highlight=False, markup=False
    )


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
    config, name = replay.first_play(first)
    is_shown = Console(stderr=True).is_terminal  # a check has no use for lines of scores
    with TemporaryDirectory(prefix="p2pgan-replay-") as folder:
        second = starting.run_virtual(config, Path(folder) / name, None, is_shown, name).directory
        return replay.check_same(RunDirectory(first), second, _warn_of_drift)
