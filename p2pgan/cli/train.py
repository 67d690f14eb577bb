"""`p2pgan train`: trains one generator on the images of one or more sites."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import typer

from p2pgan.cli._paths import images_path
from p2pgan.cli.ending import exit_unless_well, print_ending, second_interrupt_exits
from p2pgan.cli.options import (
    RUN_OPTIONS,
    JsonOption,
    NewRunOption,
    Sources,
    TrackOption,
    with_sources,
)
from p2pgan.cli.runs import run_option
from p2pgan.text.escaping import printable, shell_word

_OFFERED = {"algorithm", "seed", "device", "start_from", "model", "labels", "masks"}
"""The shared options that `train` offers. `--set` reaches all other settings."""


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
    from p2pgan.cli.show import print_results
    from p2pgan.library.tracking import Tracking
    from p2pgan.library.training import train_sites
    from p2pgan.run.results.sheets import COMPARISON
    from p2pgan.run.resume import stored_config
    from p2pgan.user_code import is_own

    options = {**sources.options, "size": size, "iterations": iterations}
    sources = replace(sources, options=options).with_sites(paths or ())
    with Tracking(track, "--track", resume) as tracking, second_interrupt_exits("train"):
        directory = train_sites(sources, minutes, out, resume, tracking)
    summary, run = directory.read_summary(), shell_word(directory.path)
    print_results(directory, summary, as_json=json, with_pictures=False)
    if is_own(summary["model"]):
        run += f" --model {shell_word(sources.options.get('model') or 'FILE.py:NAME')}"
    commands = [
        f"  p2pgan sample {run} --count 1000 --out samples",
        f"  p2pgan audit {run}",
        f"  p2pgan export {run} --out generator.pt2",
    ]
    if summary["interrupted"]:
        commands.append(f"  p2pgan train --resume {run}")
    elif _may_go_on(summary, is_private=stored_config(directory).privacy.is_on):
        commands.append(f"  p2pgan train --resume {run} --minutes 20")
    if not json:
        typer.echo(printable(f"{directory.path / COMPARISON}  (shows real images)"))
    print_ending(summary, directory.path, as_json=json, more=commands)
    exit_unless_well(summary, "train", directory.path, is_told=False)


def _may_go_on(summary: Mapping[str, Any], *, is_private: bool) -> bool:
    """Returns whether nothing speaks against more training. A private run has spent its budget."""
    problems = {problem["code"] for problem in summary.get("outcome", {}).get("problems", ())}
    has_declined = summary.get("verdict", {}).get("trend") in ("worse", "diverged")
    return not (is_private or has_declined or "nears_images" in problems)
