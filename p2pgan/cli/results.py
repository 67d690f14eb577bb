"""`p2pgan sample`, `score`, `export`, `audit` and `personalise`: use a run's saved generators."""

from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan.cli.completion import values_of
from p2pgan.cli.options import ForceOption, JsonOption, images_path
from p2pgan.cli.runs import run_argument
from p2pgan.cli.terminal import print_json, say
from p2pgan.config.image_form import Units
from p2pgan.config.mask_labels import Meaning
from p2pgan.config.training import SAMPLES_MAX
from p2pgan.errors import ConfigError, unknown_name
from p2pgan.plan.own_code.loading import admit
from p2pgan.text.escaping import printable
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from p2pgan.gan.sampler import Sampler, Shares
    from p2pgan.results.saved import Run

_FAILING = {"leak": ("leak",), "inconclusive": ("leak", "inconclusive")}
"""The outcomes of an audit that fail, by the value of `--fail-on`."""

_EXIT_AUDIT_FAILED = 3

RunArgument = Annotated[Path, run_argument("A run directory.")]
ModelOption = Annotated[
    str | None,
    typer.Option(
        metavar="FILE.py:FUNCTION",
        help="Your copy of the model's code, if the run used a custom model.",
    ),
]
CheckpointOption = Annotated[
    str,
    typer.Option(
        metavar="last|best|personal",
        autocompletion=lambda: ["last", "best", "personal"],
        help="Use each node's latest, best-scoring or personalized networks.",
    ),
]
NodeOption = Annotated[
    str | None, typer.Option(help="The node whose generator is used.  [default: the best-scoring]")
]
EverybodyOption = Annotated[
    bool,
    typer.Option(
        "--everybody", help="Use all nodes' generators, with equally many images from each."
    ),
]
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
LeakOption = Annotated[
    bool,
    typer.Option(
        "--accept-leak",
        help="Use a generator that is known to copy training images, or has failed an audit.",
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
QualityOption = Annotated[
    bool,
    typer.Option(
        "--quality",
        help="Also measure precision, recall, class coverage, distance to training images and "
        "the scorer's confidence. Uses 10,000 images unless the run or --samples sets a "
        "number.",
    ),
]
UtilityOption = Annotated[
    bool,
    typer.Option(
        "--utility",
        help="Train one classifier on real and one on as many generated images; test both on "
        "real ones. With masks, train segmenters and give their Dice.",
    ),
]
CopiesOption = Annotated[
    bool,
    typer.Option(
        "--copies",
        help="Count memorized images: those closer to a training image than held-out images are.",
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
        help="Images of your own to score against.  [default: the run's, or those of its nodes]",
    ),
]


def open_run(path: Path, model: str | None, checkpoint: str) -> "Run":
    """Opens a run's saved networks for a command such as `sample`; notices go to stderr.

    `model` names the user's own model code, if any. `checkpoint` is `last`, `best` or `personal`.
    """
    from p2pgan.results.finished import to_sample
    from p2pgan.results.saved import Run

    path = to_sample(path, checkpoint, say)
    opened = Run.open(path, admit("model", model)).at_checkpoint(checkpoint)
    return replace(opened, say=say)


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

    from p2pgan.api import generators
    from p2pgan.api.generators import label_of
    from p2pgan.api.releasing import sampler_for_release
    from p2pgan.data.images.units import in_units
    from p2pgan.gan.sampler import with_masks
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
    from p2pgan.api.generators import check_file
    from p2pgan.results.export import check_folder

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


def _wanted(sampler: "Sampler", count: int, label: int | None) -> "Shares":
    """Divides the images of a labeled set evenly among the classes that have been learned."""
    from p2pgan.gan.sampler import even_shares
    from p2pgan.results.evaluation import known_classes
    from p2pgan.results.export import shares

    if label is None and (known := known_classes(sampler)):
        return dict(zip(known, even_shares(count, len(known)), strict=True))
    return shares(sampler.class_names, count, label)


def _write_folder(
    sampler: "Sampler",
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


def score(
    run: RunArgument,
    *,
    samples: Annotated[
        int | None,
        typer.Option(
            min=2, max=SAMPLES_MAX, help="Images per generator.  [default: as in the run]"
        ),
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
        typer.Option(
            metavar="NAME",
            help="See `p2pgan config score.scorer`.  [default: the run's]",
            autocompletion=values_of("score.scorer"),
        ),
    ] = None,
    device: Annotated[
        str | None,
        typer.Option(
            help="auto, cpu, mps, cuda or cuda:N.  [default: the run's, if this machine has it]",
            autocompletion=values_of("device"),
        ),
    ] = None,
    model: ModelOption = None,
    force: ForceOption = False,
    json: JsonOption = False,
) -> None:
    """Score a run's saved generators, and print one row per node.

    --utility and --copies instead evaluate one set of images, from the generators chosen with
    --node or --everybody. --samples is then the total number of images.

    Example: p2pgan score runs/demo --samples 10000 --quality
    """
    from p2pgan.api.evaluation import Evaluation, quality_document, scores_document
    from p2pgan.api.generators import check_file, choose
    from p2pgan.cli.score_tables import print_document

    copies = copies or picture is not None
    has_rows = quality or scorer is not None or not (utility or copies)
    if (node is not None or everybody) and not (utility or copies):
        raise ConfigError(
            message="this option only applies to `--utility` and `--copies`",
            at="--everybody" if everybody else "--node",
            hint="add `--utility` or `--copies`, or leave this option out to score every node",
        )
    if picture is not None:
        check_file(picture, ".png", "--picture", force=force)
    opened = open_run(run, model, checkpoint)
    if has_rows and (missing := opened.unsaved_nodes):
        opened.say(f"not scored, because they have no saved networks: {', '.join(missing)}")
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
    print_document(document if json else _with_site_names(document, opened), whose, as_json=json)


def _with_site_names(document: dict[str, Any], run: "Run") -> dict[str, Any]:
    """Returns the scores with each site's name beside its node id, such as `0 (north)`."""
    from p2pgan.views.site_names import site_names

    if "nodes" not in document:
        return document
    names = site_names(run.directory)
    rows = {
        printable(f"{node} ({names[node]})") if node in names else node: row
        for node, row in document["nodes"].items()
    }
    return document | {"nodes": rows}


def export(
    run: RunArgument,
    *,
    out: Annotated[
        Path,
        typer.Option(
            help="FILE.pt2 for PyTorch, FILE.onnx for ONNX Runtime and others, or "
            "FILE.safetensors: tensors, and the code of the layers."
        ),
    ],
    node: NodeOption = None,
    checkpoint: CheckpointOption = "last",
    data: Annotated[
        Path | None,
        typer.Option(
            metavar="PATH",
            parser=images_path,
            help="The node's own images, to look for copies of them.  [default: as in the run]",
        ),
    ] = None,
    model: ModelOption = None,
    accept_leak: LeakOption = False,
    force: Annotated[bool, typer.Option("--force", help="Replace an earlier export.")] = False,
) -> None:
    """Export a generator to a file that can be used without p2pgan.

    Prints Python code that loads the file, and writes the class names and scores to a JSON file
    beside it. Refuses a generator that reproduces training images, or has failed an audit.

    Example: p2pgan export runs/demo --out generator.pt2
    """
    from p2pgan.api.releasing import check_export, write_export

    check_export(out, is_own=is_own(model or ""), force=force)
    opened = open_run(run, model, checkpoint)
    images = None if data is None else str(data)
    typer.echo(write_export(opened, node, out, images, accept_leak=accept_leak), nl=False)


def audit(
    run: RunArgument,
    *,
    out: Annotated[Path, typer.Option(help="The HTML page; FILE.json gets its data.")] = Path(
        "audit.html"
    ),
    node: NodeOption = None,
    checkpoint: CheckpointOption = "last",
    data: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="The site's own images.  [default: as in the run]"),
    ] = None,
    show_real: Annotated[
        bool, typer.Option("--show-real", help="Show the real images that samples are closest to.")
    ] = False,
    fail_on: Annotated[
        str | None,
        typer.Option(
            metavar="leak|inconclusive",
            autocompletion=lambda: [*_FAILING],
            help="Exit with status 3 on a leak, or also if the audit cannot tell.",
        ),
    ] = None,
    model: ModelOption = None,
    force: ForceOption = False,
    json: JsonOption = False,
) -> None:
    """Write an HTML privacy report on a trained generator.

    The report is meant for a data-protection officer. It covers image quality, memorized training
    images, information leaks and what was sent to other nodes. Run it on the machine that has the
    training images. A later `p2pgan export` includes the report's conclusion.

    Example: p2pgan audit runs/demo --out audit.html
    """
    from p2pgan.api import audit as audits
    from p2pgan.api.evaluation import Evaluation
    from p2pgan.api.generators import check_file, choose
    from p2pgan.results.outputs import is_audit

    if fail_on is not None and fail_on not in _FAILING:
        raise unknown_name(ConfigError, "an outcome", fail_on, _FAILING, "--fail-on")
    check_file(out, ".html", "--out", force=force)
    if (beside := out.with_suffix(".json")).exists() and not is_audit(beside):
        message = f"the audit would replace `{beside.name}`, which no audit has written"
        raise ConfigError(message=message, at=str(out), hint="choose another name with `--out`")
    check_file(beside, ".json", "--out", force=force)
    opened = open_run(run, model, checkpoint)
    evaluation = Evaluation(opened, choose(opened, node, everybody=False), None, data)
    document = audits.audit(evaluation, out, shows_real=show_real)
    if json:
        print_json(document)
    else:
        lines = [document["verdict"], *map(printable, document["answers"]["reasons"])]
        if document["outcome"] != "leak":
            lines.append(printable(document["answers"]["power"]))
        typer.echo("\n".join([*lines, f"{out}, {out.with_suffix('.json')}"]))
    if document["outcome"] in _FAILING.get(fail_on or "", ()):
        raise typer.Exit(_EXIT_AUDIT_FAILED)


def personalise(
    run: RunArgument,
    *,
    iterations: Annotated[int, typer.Option(min=1, help="K: iterations of each node.")],
    learning_rate: Annotated[
        float | None, typer.Option(help="Step size.  [default: the run's]")
    ] = None,
    data: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="The node's own images.  [default: as in the run]"),
    ] = None,
    model: ModelOption = None,
    loss: Annotated[
        str | None,
        typer.Option(metavar="FILE.py:NAME", help="Your copy of the run's own `train.loss`."),
    ] = None,
    json: JsonOption = False,
) -> None:
    """Fine-tune each node on its own data, and score it before and after.

    The run's own checkpoints are not changed. The fine-tuned networks are saved separately,
    replacing any earlier ones, and other commands use them with `--checkpoint personal`.

    Example: p2pgan personalise runs/demo --iterations 100
    """
    from p2pgan.api.paths import data_dir
    from p2pgan.cli.score_tables import print_personal
    from p2pgan.results import personal

    admit("train.loss", loss)
    opened = open_run(run, model, "last")
    document = personal.personalise(opened, data_dir(), iterations, learning_rate, data)
    print_personal(document if json else _with_site_names(document, opened), as_json=json)
