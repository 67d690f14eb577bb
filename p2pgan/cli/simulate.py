"""`p2pgan simulate`, in lockstep or in virtual time, and its preset `p2pgan train`."""

import os
from collections.abc import Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal, NamedTuple

import typer

from p2pgan.cli.config import RecipeArgument, print_recipes
from p2pgan.cli.ending import exit_unless_well, print_ending, second_interrupt_exits
from p2pgan.cli.options import (
    RESUME_HELP,
    RUN_OPTIONS,
    DataOption,
    JsonOption,
    NewRunOption,
    PicturesOption,
    SizeOption,
    TrackOption,
    images_path,
    with_sources,
)
from p2pgan.cli.runs import run_option
from p2pgan.cli.terminal import say
from p2pgan.comparison.grids import recipe_layers
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys_without_code, nested
from p2pgan.errors import ConfigError, P2PGanError, RankLostError
from p2pgan.request.sources import Sources

if TYPE_CHECKING:
    from p2pgan.api.resuming import Resumed
    from p2pgan.api.tracking import Trackers
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.request.planning import PlannedStart
    from p2pgan.sim.parallel.ranks import Place


PROCESS_VARIABLES = ("RANK", "WORLD_SIZE", "LOCAL_RANK", "LOCAL_WORLD_SIZE")
"""Variables that `torchrun` sets for each process. Torch itself reads `MASTER_ADDR`."""


ClockOption = Annotated[
    Literal["lockstep", "virtual"],
    typer.Option(
        help="Lockstep: all nodes step together. Virtual: every node at its own pace, with the "
        "machines, links and faults of `--set virtual.KEY=VALUE`."
    ),
]
TrainOption = Annotated[
    Literal["networks", "gradient-free", "none"] | None,
    typer.Option(
        help="In virtual time, train real networks, a cheap stand-in, or nothing (to test the "
        "protocol with thousands of nodes).  [default: networks]"
    ),
]
ReplayOption = Annotated[
    Path | None, run_option("Repeat a virtual-time run with its settings, and compare the logs.")
]
ResumeOption = Annotated[Path | None, run_option(RESUME_HELP)]


@with_sources()
def simulate(
    sources: Sources,
    recipe: RecipeArgument = None,
    *,
    list_: Annotated[bool, typer.Option("--list", help="Same as `p2pgan recipes`.")] = False,
    data: DataOption = None,
    clock: ClockOption = "lockstep",
    train: TrainOption = None,
    replay: ReplayOption = None,
    resume: ResumeOption = None,
    out: NewRunOption = None,
    json: JsonOption = False,
    pictures: PicturesOption = True,
    track: TrackOption = None,
) -> None:
    """Simulate many nodes that train together.

    RECIPE is a ready-made experiment, whose settings the options override. Under `torchrun`, the
    simulated nodes are divided among the processes.

    Example: p2pgan simulate --algorithm gossip --nodes 10 --overlay small-world
    """
    if list_:
        print_recipes(as_json=json)
        return
    from p2pgan.api.tracking import Trackers
    from p2pgan.request.planning import Request, plan_run
    from p2pgan.text.notes import unheard

    sources, place = sources.with_data(data or ()), place_from(os.environ)
    is_first = place is None or place.rank == 0
    tracking = Trackers(track if is_first else None, "--track", resume)
    output = _Output(tracking, json, pictures)
    if resume is not None:
        from p2pgan.api.resuming import resumed

        if replay is not None or train is not None:
            raise ConfigError(
                message="`--resume` cannot be combined with `--replay` or `--train`", at="--resume"
            )
        run = resumed(resume, sources.given(), out=out, recipe=recipe, wanted_clock=clock)
        _resume(run, place, output)
        return
    if replay is not None or clock == "virtual":
        _check_one_process(place)
    if replay is not None:
        from p2pgan.cli.virtual import replay_virtual

        _check_alone(sources, recipe, train)
        with tracking:
            replay_virtual(replay, out, as_json=json, tracking=tracking)
        return
    sources = _with_train(sources, clock, train)
    request = Request.of(sources, "torchrun" if place else clock, *recipe_layers(recipe))
    told = (say, say) if is_first else (unheard, None)
    _play(lambda: plan_run(request, *told), request.config, out, place, output)


class _Output(NamedTuple):
    """Where a simulation reports while it runs, and what it leaves at its end."""

    tracking: Trackers
    as_json: bool
    with_pictures: bool


def _resume(run: Resumed, place: Place | None, output: _Output) -> None:
    from p2pgan.request.time_limit import no_common_clock

    if run.minutes and place is not None:
        raise no_common_clock()
    if run.clock == "virtual":
        _check_one_process(place)
    is_first = place is None or place.rank == 0
    if is_first:
        for note in run.notes:
            say(note)
    if not run.is_over:
        clock: Final = "torchrun" if place else run.clock
        _play(lambda: run.start(clock), run.config, run.directory, place, output)
        return
    summary = run.directory.read_summary()
    if is_first:
        print_ending(run.directory, summary, "simulate", as_json=output.as_json)
    exit_unless_well(summary)


def _play(
    planned: Callable[[], PlannedStart],
    config: RunConfig,
    out: Path | RunDirectory | None,
    place: Place | None,
    output: _Output,
) -> None:
    """Plans and runs a simulation. A process of `torchrun` must have its device before it plans."""
    from p2pgan.api.simulation import simulated
    from p2pgan.sim.parallel.ranks import joined

    with joined(place, config.device, config.engine.rank_timeout_s) as ranks:
        try:
            start = ranks.everywhere(planned)
            with output.tracking, second_interrupt_exits("simulate"):
                finished = simulated(start, out, output.tracking, ranks.is_first, ranks)
        except P2PGanError as error:
            if ranks.is_first or isinstance(error, RankLostError):
                raise
            raise typer.Exit(1) from None  # the first process reports the shared error
        directory, summary = finished.directory, finished.summary
        if ranks.is_first:
            pictures = output.with_pictures and config.virtual.train == "networks"
            as_json = output.as_json
            print_ending(directory, summary, "simulate", as_json=as_json, with_pictures=pictures)
        # If a process exited early, `torchrun` would kill the one that is still drawing.
        ranks.agree(False)
    exit_unless_well(summary)


def _with_train(sources: Sources, clock: str, train: str | None) -> Sources:
    """Returns `sources` with `virtual.train` set to the value of `--train`, if that was given.

    Raises:
        ConfigError: if `--train` was given without `--clock virtual`.
    """
    if train is None:
        return sources
    if clock != "virtual":
        raise ConfigError(message="`--train` can only be used with `--clock virtual`", at="--train")
    return replace(sources, arguments=nested("virtual.train", train))


def _check_alone(sources: Sources, recipe: str | None, train: str | None) -> None:
    """Raises `ConfigError` if a recipe or a setting was given together with `--replay`.

    Only options that point to the user's copy of the run's custom code are allowed.
    """
    given = sorted(keys_without_code(sources.given()))
    if recipe is not None or train is not None or given:
        got = ", ".join(f"`{name}`" for name in (*filter(None, [recipe, train]), *given))
        raise ConfigError(
            message=f"cannot change {got}: a replay uses the original run's settings",
            at="--replay",
        )


def _check_one_process(place: Place | None) -> None:
    """Raises `ConfigError` if a virtual-time simulation was launched as several `torchrun` ranks.

    It cannot be distributed, so each process would repeat the whole run.
    """
    if place is not None:
        raise ConfigError(
            message=f"a `--clock virtual` simulation cannot be split over {place.count} processes",
            at="WORLD_SIZE",
            hint="start it without `torchrun`",
        )


def place_from(environment: Mapping[str, str]) -> Place | None:
    """Returns this process's rank among those that `torchrun` started, or `None` if it is alone.

    Raises:
        ConfigError: if the environment variables are missing or invalid.
    """
    if _int_from(environment, "WORLD_SIZE", 1) == 1 or "MASTER_ADDR" not in environment:
        return None
    from p2pgan.sim.parallel.ranks import Place

    rank, count, local_rank, local_count = (
        _int_from(environment, name) for name in PROCESS_VARIABLES
    )
    _int_from(environment, "MASTER_PORT")  # torch does not report its absence
    if rank >= count:
        raise ConfigError(expected=f"a rank below WORLD_SIZE ({count})", got=f"`{rank}`", at="RANK")
    return Place(rank=rank, count=count, local_rank=local_rank, local_count=local_count)


def _int_from(environment: Mapping[str, str], name: str, default: int | None = None) -> int:
    text = environment.get(name, "" if default is None else str(default))
    if not text.isdecimal():
        raise ConfigError(
            expected="a whole number in this environment variable",
            got=f"`{text}`" if text else "nothing",
            at=name,
            hint="start the processes with `torchrun`",
        )
    return int(text)


_OFFERED = {"algorithm", "seed", "device", "start_from", "model", "labels", "masks"}
"""The shared options that the help of `train` lists."""


@with_sources(*RUN_OPTIONS.keys() - _OFFERED)
def train(
    sources: Sources,
    paths: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="PATH",
            parser=images_path,
            help="Each site's images: a folder, archive or array.",
        ),
    ] = None,
    *,
    minutes: Annotated[float | None, typer.Option(help="Training time.  [default: 10]")] = None,
    iterations: Annotated[
        int | None,
        typer.Option("--iterations", "-i", help="Steps per site, instead of --minutes."),
    ] = None,
    size: SizeOption = None,
    out: NewRunOption = None,
    resume: ResumeOption = None,
    json: JsonOption = False,
    track: TrackOption = None,
) -> None:
    """Train one generator on your own images.

    Each PATH holds the images of one site, and all sites are simulated on this machine. A single
    PATH gives ordinary, undistributed training. Subfolders are image classes.

    Example: p2pgan train ./north ./south ./east --minutes 20
    """
    from p2pgan.api.simulation import train_sites
    from p2pgan.api.tracking import Trackers

    sources = sources.with_options(size=size, iterations=iterations, minutes=minutes)
    sources = sources.with_sites(paths or ())
    with Trackers(track, "--track", resume) as tracking, second_interrupt_exits("train"):
        directory = train_sites(sources, out, resume, tracking)
    summary = directory.read_summary()
    print_ending(directory, summary, "train", as_json=json)
    exit_unless_well(summary)
