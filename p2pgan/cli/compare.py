"""`p2pgan compare`: trains and compares a grid of runs."""

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

import msgspec
import typer

from p2pgan.cli.config import RecipeArgument
from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.options import (
    DataOption,
    JsonOption,
    TrackOption,
    assignments,
    values_of,
    with_sources,
)
from p2pgan.cli.terminal import say
from p2pgan.comparison.cluster.options import Cluster, cluster_from
from p2pgan.comparison.grids import (
    SEEDS_MAX,
    GivenAxes,
    base_of,
    clock_for,
    grid_from,
    recipe_named,
)
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import typed_value
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.paths import data_dir
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.numbers import GROUPED, ambiguous, readings
from p2pgan.text.wording import count_text, names_text

if TYPE_CHECKING:
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.grid import Grid
    from p2pgan.comparison.play import Design

ClusterOption = Annotated[
    Literal["slurm", "local"] | None,
    typer.Option(help="Train each run as a job: on Slurm, or in processes on this machine."),
]
JobsOption = Annotated[
    int | None,
    typer.Option(
        min=1,
        help="Number of jobs at once.  [default: all on Slurm; locally, as many as the "
        "cores allow]",
    ),
]
SbatchOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="OPTION=VALUE",
        help="An option of sbatch for each job, such as partition=gpu, time=4:00:00, gpus=1 or "
        "mem=8G; repeatable.",
    ),
]


@with_sources("algorithm")
def compare(
    sources: Sources,
    recipe: RecipeArgument = None,
    *,
    data: DataOption = None,
    minutes: Annotated[
        float | None,
        typer.Option(
            help="Processor time that each run trains for, all its nodes together, instead of "
            "equal iterations; virtual time under that clock."
        ),
    ] = None,
    clock: Annotated[
        Literal["lockstep", "virtual"] | None,
        typer.Option(
            help="As for `simulate`. In virtual time, faults can be axes: --vary "
            "virtual.loss=0,0.3.  [default: lockstep]"
        ),
    ] = None,
    overlay: Annotated[
        str | None,
        typer.Option(
            metavar="A,B,…",
            help="Families (ring, watts-strogatz:4,0.1), names of `p2pgan overlay list`, or "
            "files.  [default: complete]",
            autocompletion=values_of("overlay"),
        ),
    ] = None,
    algorithms: Annotated[
        str | None,
        typer.Option(
            metavar="A,B,…",
            help="Algorithms, your own as FILE.py:NAME, variants of the recipe, or `default` for "
            "the one that `simulate` would choose.  [default: standalone, fl-gan, gossip, "
            "gossip-ind and centralised; on your own images also default and md-gan]",
            autocompletion=values_of("algorithm"),
        ),
    ] = None,
    nodes: Annotated[
        str | None,
        typer.Option("--nodes", "-n", metavar="N,N,…", help="Numbers of nodes.  [default: 10]"),
    ] = None,
    seeds: Annotated[
        int | None,
        typer.Option(
            min=1, max=SEEDS_MAX, help="Number of seeds, from --seed upwards.  [default: 1]"
        ),
    ] = None,
    vary: Annotated[
        list[str] | None,
        typer.Option(
            metavar="KEY=V,V,…",
            help="Also vary this setting; repeatable. Use `;` between values that contain commas.",
            autocompletion=assignments,
        ),
    ] = None,
    metric: Annotated[
        str | None,
        typer.Option(
            metavar="FILE.py:NAME",
            help="Rank the runs by your function `metric(fake, real, features)`, not by FID.",
        ),
    ] = None,
    out: Annotated[
        Path | None,
        typer.Option(
            help="Directory of a new comparison, or of one to resume.  [default: "
            "runs/compare[-RECIPE]]"
        ),
    ] = None,
    json: JsonOption = False,
    draw_only: Annotated[
        bool,
        typer.Option("--draw-only", help="Only redraw tables and figures; train nothing."),
    ] = False,
    track: TrackOption = None,
    cluster: ClusterOption = None,
    jobs: JobsOption = None,
    sbatch: SbatchOption = None,
) -> None:
    """Train a grid of runs and compare them in tables and figures.

    Each run gets the settings that `simulate` would give it, and the table names those that differ.
    Finished runs are kept, so the same command resumes after an interrupt. If you give only
    --algorithms, --nodes, --seeds, --vary or several overlays, it extends an existing comparison
    and keeps its other settings. A run with one node is `centralised`, which has all the data.

    Example: p2pgan compare --data ./north --data ./south --data ./east --minutes 5
    """
    from p2pgan.comparison.comparing import Planner
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.own_metric import metric_of

    named = recipe_named(recipe)
    place = out or Path("runs") / "-".join(["compare", *([named.name] if named else [])])
    directory, interrupted, failed = ComparisonDirectory(place), False, 0
    spread = cluster_from(cluster, jobs, _sbatch_options(sbatch or []))
    vary = [*(vary or ())]
    if len(overlays := _overlays(overlay)) > 1:
        vary.append(f"overlay={';'.join(overlays)}")
    elif overlays:
        sources = sources.with_options(overlay=overlay)
    axes: Axes = (algorithms, nodes, seeds, vary)
    if draw_only:
        said = *axes, track, cluster, data, minutes is not None, clock, metric
        _check_nothing_said(sources, said)
    else:
        sources = sources.with_data(data or ())
        base, usual = base_of(sources, named, directory)
        grid = grid_of(base, sources.given(), usual, axes, clock_for(directory, clock))
        base, design = Planner(sources, directory, say, say, spread).design(base, grid, minutes)
        design = design._replace(metric=metric_of(metric))
        interrupted, failed = _train(base, design, directory, track, spread)
    _show(directory, json=json)
    if interrupted:
        raise typer.Exit(EXIT_INTERRUPTED)
    if failed:
        raise _unfinished(failed, directory)


def _show(directory: ComparisonDirectory, *, json: bool) -> None:
    """Writes a comparison's tables and figures into its directory, and prints its main results."""
    from p2pgan.comparison.results import write_results
    from p2pgan.images.release.gate import sampler_for_figure

    results = write_results(directory, sampler_for_figure)
    if results.mixed:
        say(f"runs were made by different versions: {'; '.join(results.mixed)}")
    for line in results.damaged:
        say(line)
    if json:
        sys.stdout.write(results.json)
    else:
        typer.echo(results.overview)
        typer.echo("\n".join(map(printable, _outcome_lines(directory))))


def _outcome_lines(directory: ComparisonDirectory) -> list[str]:
    """Returns how the runs have ended. A failed run is a result, and fails no comparison."""
    from p2pgan.stored.summaries import outcome_in

    runs: dict[str, list[str]] = {}
    for cell in directory.read().cells:
        state = "missing"
        with suppress(P2PGanError, msgspec.ValidationError):
            state = outcome_in(directory.run(cell).read_summary()).state
        runs.setdefault(state, []).append(cell.run)
    finished = (
        f"{len(runs.get('finished', ()))} of {count_text(sum(map(len, runs.values())), 'run')}"
    )
    others = (f"; {state}: {names_text(runs[state])}" for state in runs if state != "finished")
    following = f"next: p2pgan dashboard {shell_word(directory.path)}"
    written = f"tables and figures: {directory.table('md')}, .csv, .json and {directory.figures}"
    return ["", f"outcome: {finished} finished{''.join(others)}", written, following]


def _unfinished(failed: int, directory: ComparisonDirectory) -> P2PGanError:
    return P2PGanError(
        message=f"{failed} of the comparison's training jobs did not finish",
        at=str(directory.jobs),
        hint="read the job logs named above, then repeat the command to retry these runs",
    )


def _sbatch_options(texts: Sequence[str]) -> dict[str, str | bool]:
    """Parses each `--sbatch` into a key and a value. A flag has no `=`, and becomes `True`."""
    options: dict[str, str | bool] = {}
    for key, equals, value in (text.partition("=") for text in texts):
        if key in options:
            raise ConfigError(
                message="this sbatch option is given more than once", at=f"--sbatch {key}"
            )
        options[key] = value if equals else True
    return options


Axes = tuple[str | None, str | None, int | None, Sequence[str]]
"""The values of `--algorithms`, `--nodes`, `--seeds` and each `--vary`, as typed."""


def _check_nothing_said(sources: Sources, own: Sequence[object]) -> None:
    """Raises `ConfigError` if training options were given together with `--draw-only`.

    `sources` holds the options that all training commands share, and `own` the values of those
    specific to `compare`. Environment variables are not checked.
    """
    given = [f"--{key.replace('_', '-')}" for key, v in sources.options.items() if v is not None]
    if sources.file is not None:
        given.append("--config")
    if sources.assignments:
        given.append("--set")
    names = (
        "--algorithms",
        "--nodes",
        "--seeds",
        "--vary",
        "--track",
        "--cluster",
        "--data",
        "--minutes",
        "--clock",
        "--metric",
    )
    given += [name for name, value in zip(names, own, strict=True) if value]
    if given:
        raise ConfigError(
            message="`--draw-only` only redraws results, so it accepts no training options",
            at="--draw-only",
            hint=f"leave out {', '.join(given)}",
        )


def grid_of(
    base: RunConfig,
    given: Mapping[str, Any],
    named: Grid | None,
    axes: Axes,
    clock: str | None = None,
) -> Grid:
    """Returns the grid of runs to compare, from the options as typed on the command line.

    Args:
        base: the configuration that all runs start from.
        given: the settings that the user gave explicitly.
        named: the grid of the recipe or of the existing comparison, if there is one.
        axes: the values of `--algorithms`, `--nodes`, `--seeds` and `--vary`.
        clock: the clock of the runs; `None`: that of `named`, or lockstep.

    Raises:
        ConfigError: if one of these values cannot be parsed.
    """
    algorithms, nodes, seeds, vary = axes
    names = None if algorithms is None else _parts(algorithms, ",", "--algorithms")
    sizes = None if nodes is None else [_whole(text) for text in _parts(nodes, ",", "--nodes")]
    return grid_from(base, given, named, GivenAxes(names, sizes, seeds, _all_varied(vary), clock))


def _overlays(text: str | None) -> list[str]:
    """Splits `--overlay` into overlays. A number after a comma is a parameter of the one before."""
    if text is None or os.path.isfile(text):
        return [] if text is None else [text]
    overlays: list[str] = []
    for part in _parts(text, ";" if ";" in text else ",", "--overlay"):
        if overlays and ":" in overlays[-1] and readings(part):
            overlays[-1] += f",{part}"
        else:
            overlays.append(part)
    return overlays


def _all_varied(vary: Sequence[str]) -> dict[str, tuple[Any, ...]]:
    varied: dict[str, tuple[Any, ...]] = {}
    for text in vary:
        key, values = _varied(text)
        if key in varied:
            raise ConfigError(
                message="this setting appears in more than one `--vary` option",
                at=f"--vary {key}",
                hint=f"list all its values in one option: `--vary {key}=A,B`",
            )
        varied[key] = values
    return varied


def _varied(text: str) -> tuple[str, tuple[Any, ...]]:
    """Parses a `--vary` option such as `exchange.fanout=1,2` into its key and values.

    If the values contain a semicolon, they are split at semicolons instead of commas.
    """
    key, equals, values = text.partition("=")
    if not equals or not key.strip():
        raise ConfigError(expected="KEY=VALUE,VALUE,…", got=f"`{text}`", at="--vary")
    parts = _parts(values.removesuffix(";"), ";" if ";" in values else ",", f"--vary {key}")
    return key.strip(), tuple(typed_value(key.strip(), part, f"--vary {key}") for part in parts)


def _parts(text: str, separator: str, at: str) -> list[str]:
    parts = [part.strip() for part in text.split(separator)]
    if not all(parts):
        raise ConfigError(expected=f"values separated by `{separator}`", got=f"`{text}`", at=at)
    for pair in map(separator.join, pairwise(parts)):
        if GROUPED.fullmatch(pair) and ",0" in pair:  # no value of a list is spelled `000`
            raise ambiguous(ConfigError, pair, at)
    return parts


def _whole(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and int(text) > 0):
        raise ConfigError(expected="whole numbers of at least 1", got=f"`{text}`", at="--nodes")
    return int(text)


def _train(
    base: RunConfig,
    design: Design,
    directory: ComparisonDirectory,
    track: list[str] | None,
    cluster: Cluster | None,
) -> tuple[bool, int]:
    """Trains those runs of a comparison that have not finished yet.

    Returns whether training was interrupted, and how many jobs failed.
    """
    from p2pgan.api.grid_progress import grid_progress
    from p2pgan.api.tracking import Trackers
    from p2pgan.cli.simulate import place_from
    from p2pgan.comparison.play import compare as run

    if place_from(os.environ) is not None:
        raise ConfigError(
            message="`compare` cannot run under `torchrun`",
            at="compare",
            hint="start it without `torchrun`, and add `--cluster local` to train runs in parallel",
        )
    with Trackers(track, "--track") as tracking, grid_progress(tracking=tracking) as watcher:
        return run(base, design, directory, data_dir(), watcher, cluster), len(watcher.failures)
