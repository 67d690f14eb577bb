"""`p2pgan up`: real daemons on this machine under one supervisor."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.ending import exit_unless_well, print_ending
from p2pgan.cli.options import (
    RESUME_HELP,
    DataOption,
    JsonOption,
    NewRunOption,
    PicturesOption,
    TrackOption,
    with_sources,
)
from p2pgan.cli.runs import run_option
from p2pgan.errors import ConfigError
from p2pgan.paths import data_dir
from p2pgan.request.sources import Sources

if TYPE_CHECKING:
    from p2pgan.api.tracking import Trackers
    from p2pgan.config.run import RunConfig
    from p2pgan.daemon.up.processes import UpProgress
    from p2pgan.plan.loaded import LoadedPlan
    from p2pgan.record.rundir import RunDirectory


class Restart(StrEnum):
    """The policy for restarting nodes."""

    never = "never"
    on_failure = "on-failure"


@with_sources()
def up(
    sources: Sources,
    *,
    data: DataOption = None,
    out: NewRunOption = None,
    resume: Annotated[Path | None, run_option(RESUME_HELP, of_daemons=True)] = None,
    restart: Annotated[
        Restart,
        typer.Option(help="Restart and resume a node that fails or is killed."),
    ] = Restart.never,
    restart_max: Annotated[
        int, typer.Option(metavar="N", help="Maximum restarts of a node per minute.")
    ] = 5,
    logs: Annotated[
        bool,
        typer.Option("--logs", help="Also show each node's events on stderr."),
    ] = False,
    json: JsonOption = False,
    pictures: PicturesOption = True,
    track: TrackOption = None,
) -> None:
    """Train with one process per node on this machine, over ZeroMQ.

    Ctrl-C or SIGTERM saves and stops all nodes; a second Ctrl-C aborts. If the algorithm has a
    coordinator, it runs as one additional process.

    Example: p2pgan up -n 5 --algorithm gossip --iterations 1000
    """
    from p2pgan.api.tracking import Trackers
    from p2pgan.daemon.up.forks import warm_up

    tracking = Trackers(track, "--track")
    config, directory = _config_and_directory(sources.with_data(data or ()), out, resume)
    warm_up()  # lets the children's slow imports overlap with this process's
    from p2pgan.daemon.up import supervisor
    from p2pgan.daemon.up.processes import RestartPolicy
    from p2pgan.text.notes import reading_progress

    policy = RestartPolicy(when=restart.value, most=restart_max)
    with (
        tracking,
        _progress(tracking) as (on_progress, say),
        reading_progress(say),
    ):
        options = supervisor.UpOptions(policy=policy, logs=logs, resume=directory)
        ended = supervisor.up(
            config, data_dir(), out, on_progress=on_progress, say=say, options=options
        )
    with_pictures = pictures and not ended.aborted
    print_ending(ended.directory, ended.summary, "up", as_json=json, with_pictures=with_pictures)
    exit_unless_well(ended.summary)


def _config_and_directory(
    sources: Sources, out: Path | None, resume: Path | None
) -> tuple[RunConfig | LoadedPlan, RunDirectory | None]:
    """Returns the configuration for `p2pgan up`, and the run directory if `resume` names one.

    Raises:
        ConfigError: if a setting is invalid, or contradicts those of the resumed run.
        RecordError: if `resume` is not a run directory.
    """
    if resume is None:
        from p2pgan.cli.terminal import say
        from p2pgan.plan.loaded import LoadedPlan
        from p2pgan.request.planning import Request, plan_run

        plan = plan_run(Request.of(sources, "daemons"), say, say).plan
        assert isinstance(plan, LoadedPlan)
        return plan, None
    from p2pgan.daemon.up.supervisor import config_of
    from p2pgan.record.rundir import RunDirectory

    if out is not None:
        raise ConfigError(
            message="`--resume` and `--out` cannot be combined",
            at="p2pgan up",
            hint="leave out `--out`; a run resumes in its own directory",
        )
    directory = RunDirectory.open(resume)
    return config_of(directory, sources.given()), directory


@contextmanager
def _progress(
    tracking: Trackers,
) -> Iterator[tuple[Callable[[UpProgress], None], Callable[[str], None]]]:
    """Shows a progress bar, and yields callbacks to update it and to print a line above it.

    Neither waits for the terminal, so a held one does not keep failed nodes from restarting.
    """
    from rich.console import Console

    from p2pgan.api.progress import DaemonBar
    from p2pgan.daemon.console import unblocked

    console, is_waiting = Console(stderr=True, emoji=False), threading.Event()
    skipped: UpProgress | None = None

    def show(news: UpProgress | str) -> None:
        if isinstance(news, str):
            console.print(news, markup=False, highlight=False, soft_wrap=True)
        else:
            is_waiting.clear()
            bar.show(news)

    def on_progress(progress: UpProgress) -> None:
        nonlocal skipped
        if progress.directory:
            tracking.follow(progress.directory.path)
        # Mere moves of the bar must not crowd out the lines that wait.
        skipped = progress if is_waiting.is_set() and not progress.scorings else None
        if skipped is None:
            is_waiting.set()
            tell(progress)

    with DaemonBar(console) as bar, unblocked(show) as tell:
        yield on_progress, tell
        if skipped is not None:
            tell(skipped)
