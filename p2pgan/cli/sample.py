"""`p2pgan sample`: saves the images that a run generates."""

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.results import (
    CheckpointOption,
    EverybodyOption,
    LeakOption,
    ModelOption,
    NodeOption,
    RunArgument,
    open_run,
)
from p2pgan.cli.terminal import say
from p2pgan.config.image_form import Meaning, Units
from p2pgan.config.training import SAMPLES_MAX
from p2pgan.errors import ConfigError
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.gan.sampler import Sampler, Shares

OutOption = Annotated[
    Path,
    typer.Option(
        help="A folder of PNG files, FILE.npz (uint8 images with any masks and classes), FILE.npy "
        "(float32 [K, C, H, W]), FILE.png (a grid) or FILE.gif (an animated grid)."
    ),
]
ClassOption = Annotated[
    str | None,
    typer.Option(
        "--class",
        metavar="NAME",
        help="Only this class.  [default: a folder gets equal subfolders, a file mixed classes]",
    ),
]
InterpolateOption = Annotated[
    int | None,
    typer.Option(
        min=2,
        metavar="LATENTS",
        help="Interpolate in a loop through this many latents, into FILE.gif or FILE.npy (frames "
        "first).  [default: 4 for FILE.gif]",
    ),
]
UnitsOption = Annotated[
    bool,
    typer.Option(
        "--source-units",
        help="Write 16-bit files in the units of the real images, such as Hounsfield units, into "
        "a folder or FILE.npy.",
    ),
]


def sample(
    run: RunArgument,
    *,
    node: NodeOption = None,
    everybody: EverybodyOption = False,
    checkpoint: CheckpointOption = "last",
    out: OutOption,
    count: Annotated[
        int | None, typer.Option(min=1, help="K: number of images.  [default: 64; animated 16]")
    ] = None,
    only: ClassOption = None,
    truncation: Annotated[
        float,
        typer.Option(
            help="Scale the latents by 0 to 1; lower gives more typical, less varied images."
        ),
    ] = 1.0,
    source_units: UnitsOption = False,
    interpolate: InterpolateOption = None,
    frames: Annotated[
        int | None, typer.Option(min=1, help="Frames between two latents.  [default: 20]")
    ] = None,
    model: ModelOption = None,
    seed: Annotated[int, typer.Option(help="Seed of the latents.")] = 0,
    accept_leak: LeakOption = False,
    force: Annotated[
        bool, typer.Option("--force", help="Replace the file, or all samples in the folder.")
    ] = False,
) -> None:
    """Save generated images, or an animation.

    Where your training images are on this machine, copies of them are left out.

    Example: p2pgan sample runs/demo --count 10000 --out samples
    """
    import numpy as np

    from p2pgan.gan.sampler import with_masks
    from p2pgan.images.reading.units import in_units
    from p2pgan.images.release.gate import sampler_for_release
    from p2pgan.results import generators
    from p2pgan.results.generators import label_of
    from p2pgan.results.sheets import side_by_side

    kind = "" if out.is_dir() else out.suffix
    is_animated = kind == ".gif" or interpolate is not None or frames is not None
    if is_animated and kind not in (".gif", ".npy"):
        expected = "a file name ending in `.gif` or `.npy` for an animation"
        raise ConfigError(expected=expected, got=f"`{out}`", at="--out")
    if source_units and kind not in ("", ".npy"):
        expected = "a folder or a file name ending in `.npy` for `--source-units`"
        raise ConfigError(expected=expected, got=f"`{out}`", at="--out")
    _check_place(out, is_folder=not kind, force=force)
    count = count or (generators.ANIMATED if is_animated else 64)
    if kind and count > SAMPLES_MAX:
        raise ConfigError(
            expected=f"at most {SAMPLES_MAX:,} images in a file",
            got=f"`{count}`",
            at="--count",
            hint="to generate more, give a folder as `--out`",
        )
    opened = open_run(run, model, checkpoint)
    units = opened._source_units("--source-units") if source_units else None
    label = None if only is None else label_of(opened, only)
    choice = generators.choose(opened, node, everybody=everybody)
    sampler = sampler_for_release(opened, choice.nodes, seed, truncation, accept_leak=accept_leak)
    description = f"{count} images"
    channels, meaning = sampler.model.image_shape[0], opened.config._mask_meaning
    shown = partial(side_by_side, channels=channels, _meaning=meaning)
    if opened.config.mask_labels and kind in (".gif", ".png"):
        sampler = with_masks(sampler)
    if is_animated:
        latents, frames = interpolate or generators.LATENTS, frames or generators.FRAMES
        animation = generators.interpolation(sampler, count, latents, frames, label)
        description = f"{latents * frames} frames of {description}"
    if kind == ".gif":
        generators.write_gif(map(shown, animation), out)
    elif kind == ".npy":
        images = np.stack([*animation]) if is_animated else sampler.finite_images(count, label)
        generators.write_array(in_units(images, units) if units else images, out)
    elif kind == ".npz":
        generators.write_arrays(opened, sampler, _wanted(sampler, count, label), out)
    elif kind:
        generators.write_grid(shown(sampler.finite_images(count, label)), out)
    else:
        _write_folder(sampler, count, label, out, units, meaning)
    if opened.config.mask_labels and kind == ".npy":
        say("this file has no masks; a folder or FILE.npz as `--out` has them")
    elif opened.config.mask_labels:
        description += " with masks"
    typer.echo(f"{description} of {choice.text}: {out}")


def _check_place(out: Path, *, is_folder: bool, force: bool) -> None:
    from p2pgan.results.export import check_folder
    from p2pgan.results.generators import check_file

    if not is_folder:
        if out.suffix not in (".npz", ".npy", ".png", ".gif"):
            raise ConfigError(
                expected="a folder, or a file name ending in `.npz`, `.npy`, `.png` or `.gif`",
                got=f"`{out}`",
                at="--out",
                hint="other image formats are not supported; if you mean a folder, create it first",
            )
        check_file(out, out.suffix, "--out", force=force)
    else:
        check_folder(out, force=force)


def _wanted(sampler: Sampler, count: int, label: int | None) -> Shares:
    """Divides the images of a labeled set evenly among the classes that have been learned."""
    from p2pgan.gan.sampler import even_shares
    from p2pgan.results.evaluation import known_classes
    from p2pgan.results.export import shares

    if label is None and (known := known_classes(sampler)):
        return dict(zip(known, even_shares(count, len(known)), strict=True))
    return shares(sampler.class_names, count, label)


def _write_folder(
    sampler: Sampler,
    count: int,
    label: int | None,
    out: Path,
    units: Units | None,
    meaning: Meaning,
) -> None:
    """Writes the images as files, with a progress bar on stderr."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    from p2pgan.results.export import folder_names, write_folder

    console = Console(stderr=True)
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=not console.is_terminal) as bar:
        task = bar.add_task("images", total=count)
        wanted = _wanted(sampler, count, label)
        write_folder(sampler, wanted, out, lambda more: bar.advance(task, more), units, meaning)
    for name, folder in zip(sampler.class_names, folder_names(sampler.class_names), strict=True):
        if name != folder and (out / ("images" if meaning.labels else "") / folder).is_dir():
            say(printable(f"the class `{name}` is in the folder `{folder}`"))
