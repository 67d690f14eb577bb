"""`p2pgan train`: trains one generator on the images of one or more sites."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.api.sources import Sources
from p2pgan.cli.ending import exit_unless_well, print_ending, second_interrupt_exits
from p2pgan.cli.options import (
    RUN_OPTIONS,
    JsonOption,
    NewRunOption,
    TrackOption,
    images_path,
    with_sources,
)
from p2pgan.cli.runs import run_option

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
    size: Annotated[
        int | None,
        typer.Option(
            metavar="PIXELS", help="Image side length.  [default: that of your images, up to 128]"
        ),
    ] = None,
    out: NewRunOption = None,
    resume: Annotated[
        Path | None, run_option("Resume a stopped run (alone: the latest); --minutes extends it.")
    ] = None,
    json: JsonOption = False,
    track: TrackOption = None,
) -> None:
    """Train one generator on your own images.

    Each PATH holds the images of one site, and all sites are simulated on this machine. A single
    PATH gives ordinary, undistributed training. Subfolders are image classes.

    Example: p2pgan train ./north ./south ./east --minutes 20
    """
    from p2pgan.api.tracking import Tracking
    from p2pgan.api.training import train_sites

    sources = sources.with_options(size=size, iterations=iterations, minutes=minutes)
    sources = sources.with_sites(paths or ())
    with Tracking(track, "--track", resume) as tracking, second_interrupt_exits("train"):
        directory = train_sites(sources, out, resume, tracking)
    summary = directory.read_summary()
    print_ending(directory, summary, "train", as_json=json)
    exit_unless_well(summary)
