"""`p2pgan sample` and `p2pgan score`: what the saved generators of a run can do."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan.config.training import SAMPLES_MAX
from p2pgan.errors import ConfigError
from p2pgan.run.admission import admit

if TYPE_CHECKING:
    from p2pgan.gan.sampler import Sampler
    from p2pgan.run.saved import Run

RunArgument = Annotated[Path, typer.Argument(metavar="RUN", help="A run directory.")]
ModelOption = Annotated[
    str | None,
    typer.Option(
        metavar="FILE.py:FUNCTION",
        help="Your copy of the networks, if the run has trained networks of its own.",
    ),
]
CheckpointOption = Annotated[
    str,
    typer.Option(
        metavar="last|best", help="Each node's latest networks, or those with its best score."
    ),
]
NodeOption = Annotated[str | None, typer.Option(help="Whose generator.  [default: the best score]")]
EverybodyOption = Annotated[
    bool, typer.Option("--everybody", help="All nodes' generators, with equally many images each.")
]
OutOption = Annotated[
    Path,
    typer.Option(
        help="A folder for PNG images, FILE.npy (float32 [K, C, H, W]), FILE.png: all images side "
        "by side, or FILE.gif: the same in motion, from latent to latent."
    ),
]
ClassOption = Annotated[
    str | None,
    typer.Option(
        "--class",
        metavar="NAME",
        help="The class of all images, if the generator knows any.  [default: a folder has a "
        "subfolder for each, with equally many; a file has any]",
    ),
]
InterpolateOption = Annotated[
    int | None,
    typer.Option(
        min=2,
        metavar="LATENTS",
        help="Move each image through so many latents and back to the first; for FILE.gif, or "
        "FILE.npy with an axis of frames in front.  [default: 4 for FILE.gif]",
    ),
]
QualityOption = Annotated[
    bool,
    typer.Option(
        "--quality",
        help="Measure precision, recall, classes, nearest training images and the share that the "
        "scorer is sure of as well; on 10,000 images unless the run or `--samples` says otherwise.",
    ),
]
UtilityOption = Annotated[
    bool,
    typer.Option(
        "--utility",
        help="Train a small classifier on the real training images and another on as many "
        "generated ones, and test both on real images.",
    ),
]
CopiesOption = Annotated[
    bool,
    typer.Option(
        "--copies",
        help="Whether images were learned by heart: count generated ones that lie nearer to a "
        "training image than held-out ones do.",
    ),
]
PictureOption = Annotated[
    Path | None,
    typer.Option(
        metavar="FILE.png", help="Draw the closest pairs of `--copies`. It shows real images."
    ),
]
DataOption = Annotated[
    str | None,
    typer.Option(
        metavar="PATH",
        help="Images of your own to score against.  [the run's, or those of its nodes]",
    ),
]


def open_run(path: Path, model: str | None, checkpoint: str) -> "Run":
    """The run that a command names, with its remarks on stderr."""
    from p2pgan.run.saved import Run

    opened = Run.open(path, admit("model", model)).at_checkpoint(checkpoint)
    return replace(opened, say=lambda line: typer.echo(line, err=True))


def sample(
    run: RunArgument,
    *,
    node: NodeOption = None,
    everybody: EverybodyOption = False,
    checkpoint: CheckpointOption = "last",
    out: OutOption,
    count: Annotated[
        int | None, typer.Option(min=1, help="K: number of images.  [default: 64; in motion 16]")
    ] = None,
    only: ClassOption = None,
    truncation: Annotated[
        float,
        typer.Option(help="Factor of the latents, 0 to 1: less gives typical, less varied images."),
    ] = 1.0,
    interpolate: InterpolateOption = None,
    frames: Annotated[
        int | None, typer.Option(min=1, help="From one latent to the next.  [default: 20]")
    ] = None,
    model: ModelOption = None,
    seed: Annotated[int, typer.Option(help="Decides the latents.")] = 0,
    force: Annotated[
        bool,
        typer.Option("--force", help="Replace an existing file; in a folder, those of equal name."),
    ] = False,
) -> None:
    """Save images of a node's generator or of all, or an animation.

    Example: p2pgan sample runs/demo --count 10000 --out samples
    """
    import numpy as np

    from p2pgan.inspect.pictures import image_grid
    from p2pgan.library import sampling
    from p2pgan.library.generators import label_of

    kind = "" if out.is_dir() else out.suffix
    is_animated = kind == ".gif" or interpolate is not None or frames is not None
    if is_animated and kind not in (".gif", ".npy"):
        expected = "a file named `.gif` or `.npy` for an interpolation"
        raise ConfigError(expected=expected, got=f"`{out}`", at="--out")
    _check_place(out, is_folder=not kind, force=force)
    count = count or (sampling.ANIMATED if is_animated else 64)
    if kind and count > SAMPLES_MAX:
        raise typer.BadParameter(
            f"{count} is more than {SAMPLES_MAX:,}, the most in a file; a folder takes more.",
            param_hint="--count",
        )
    opened = open_run(run, model, checkpoint)
    label = None if only is None else label_of(opened, only)
    choice = sampling.choose(opened, node, everybody=everybody)
    sampler, made = opened.sampler(choice.nodes, seed, truncation), f"{count} images"
    if is_animated:
        latents, frames = interpolate or sampling.LATENTS, frames or sampling.FRAMES
        animation = sampling.interpolation(sampler, count, latents, frames, label)
        made = f"{latents * frames} frames of {made}"
        if kind == ".gif":
            sampling.write_gif(animation, out)
        else:
            sampling.write_array(np.stack([*animation]), out)
    elif kind:
        write = sampling.write_array if kind == ".npy" else image_grid
        write(sampler.images(count, label), out)
    else:
        _write_folder(sampler, count, label, out)
    typer.echo(f"{made} of {choice.text}: {out}")


def _check_place(out: Path, *, is_folder: bool, force: bool) -> None:
    from p2pgan.library.sampling import check_file

    if not is_folder:
        if out.suffix not in (".npy", ".png", ".gif"):
            raise ConfigError(
                expected="a folder, or a file named `.npy`, `.png` or `.gif`",
                got=f"`{out}`",
                at="--out",
                hint="a new folder has no dot in its name",
            )
        check_file(out, out.suffix, "--out", force=force)
    elif out.exists() and not out.is_dir():
        raise ConfigError(expected="a folder", got="a file", at=str(out))
    elif out.is_dir() and any(out.iterdir()) and not force:
        raise ConfigError(
            expected="a new or empty folder",
            got="one with something in it",
            at=str(out),
            hint="`--force` adds to it, and replaces images of equal name",
        )


def _write_folder(sampler: "Sampler", count: int, label: int | None, out: Path) -> None:
    """A bar on stderr shows how far it is."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    from p2pgan.run.image_folder import shares, write_folder

    console = Console(stderr=True)
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=not console.is_terminal) as bar:
        task = bar.add_task("images", total=count)
        wanted = shares(sampler.class_names, count, label)
        write_folder(sampler, wanted, out, lambda more: bar.advance(task, more))


def score(
    run: RunArgument,
    *,
    samples: Annotated[
        int | None,
        typer.Option(min=2, max=SAMPLES_MAX, help="Images per generator.  [as in the run]"),
    ] = None,
    quality: QualityOption = False,
    utility: UtilityOption = False,
    copies: CopiesOption = False,
    picture: PictureOption = None,
    node: NodeOption = None,
    everybody: EverybodyOption = False,
    checkpoint: CheckpointOption = "last",
    data: DataOption = None,
    scorer: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="As `score.scorer`, such as `resnet18`.  [the run's]"),
    ] = None,
    device: Annotated[
        str | None, typer.Option(help="auto, cpu or cuda.  [the run's, if this machine has it]")
    ] = None,
    model: ModelOption = None,
    force: Annotated[bool, typer.Option("--force", help="Replace an existing picture.")] = False,
    json: Annotated[bool, typer.Option("--json", help="Print one JSON document.")] = False,
) -> None:
    """Score the saved generators of a run, one row per node.

    `--utility` and `--copies` measure what `p2pgan sample` would make, with its `--node` and
    `--everybody`; `--samples` is then the number of all generated images.

    Example: p2pgan score runs/demo --samples 10000 --quality
    """
    from p2pgan.cli.score_tables import print_document
    from p2pgan.library.evaluation import Evaluation, quality_document, scores_document
    from p2pgan.library.sampling import check_file, choose

    copies = copies or picture is not None
    has_rows = quality or scorer is not None or not (utility or copies)
    if (node is not None or everybody) and not (utility or copies):
        raise ConfigError(
            expected="`--utility` or `--copies` with it",
            got="neither",
            at="--everybody" if everybody else "--node",
            hint="other scores have a row for every node",
        )
    if picture is not None:
        check_file(picture, ".png", "--picture", force=force)
    opened = open_run(run, model, checkpoint)
    if has_rows and (missing := opened.unsaved_nodes):
        opened.say(f"without saved networks, and not scored: {', '.join(missing)}")
    if device is not None:
        opened = opened.on_device(device)
    if scorer is not None:
        opened = opened.scored_by(scorer)
    document: dict[str, Any] = {"run": opened.directory.path.name, "checkpoint": checkpoint}
    whose = ""
    if utility or copies:
        evaluation = Evaluation(opened, choose(opened, node, everybody=everybody), samples, data)
        whose = evaluation.choice.text
        if utility:
            document["utility"] = evaluation.utility()
        if copies:
            document["copies"] = evaluation.copies(picture)
    if has_rows:
        document |= (quality_document if quality else scores_document)(opened, samples, data)
    print_document(document, whose, as_json=json)
