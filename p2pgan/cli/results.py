"""`p2pgan sample` and `p2pgan score`: what the saved generators of a run can do."""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.options import check_free
from p2pgan.config.training import SAMPLES_MAX
from p2pgan.errors import ConfigError, RecordError
from p2pgan.run.admission import admit

if TYPE_CHECKING:
    import numpy as np

    from p2pgan.run.saved import Run

RunArgument = Annotated[Path, typer.Argument(metavar="RUN", help="A run directory.")]
ModelOption = Annotated[
    str | None,
    typer.Option(
        metavar="FILE.py:FUNCTION",
        help="Your copy of the networks, if the run has trained networks of its own.",
    ),
]


def sample(
    run: RunArgument,
    *,
    node: Annotated[
        str | None, typer.Option(help="Whose generator.  [default: the best score]")
    ] = None,
    out: Annotated[
        Path,
        typer.Option(
            help="A folder for PNG images, FILE.npy (float32 [K, C, H, W]), or FILE.png: all "
            "images side by side."
        ),
    ],
    count: Annotated[int, typer.Option(min=1, help="K: number of images.")] = 64,
    only: Annotated[
        str | None,
        typer.Option(
            "--class",
            metavar="NAME",
            help="The class of all images, if the generator knows any.  [default: a folder has a "
            "subfolder for each, with equally many; a file has any]",
        ),
    ] = None,
    model: ModelOption = None,
    seed: Annotated[int, typer.Option(help="Decides the latents.")] = 0,
    force: Annotated[
        bool,
        typer.Option("--force", help="Replace an existing file; in a folder, those of equal name."),
    ] = False,
) -> None:
    """Save images that a node's generator makes.

    Example: p2pgan sample runs/demo --count 10000 --out samples
    """
    from p2pgan.library.generators import label_of
    from p2pgan.run.best import taken
    from p2pgan.run.saved import Run

    is_folder = out.is_dir() or not out.suffix
    _check_place(out, is_folder=is_folder, force=force)
    if not is_folder and count > SAMPLES_MAX:
        raise typer.BadParameter(
            f"{count} is more than {SAMPLES_MAX:,}, the most in a file; a folder takes more.",
            param_hint="--count",
        )
    opened = Run.open(run, admit("model", model))
    label = None if only is None else label_of(opened, only)
    chosen = taken(opened, None) if node is None else None
    whose = node if chosen is None else chosen.node
    assert whose is not None
    if is_folder:
        _write_folder(opened, whose, (count, label, seed), out)
    else:
        _write_file(out, opened.images(whose, count, seed, label))
    typer.echo(f"{count} images of {chosen or f'node {whose}'}: {out}")


def _check_place(out: Path, *, is_folder: bool, force: bool) -> None:
    if not is_folder:
        if out.suffix not in (".npy", ".png"):
            raise ConfigError(
                expected="a folder, or a file named `.npy` or `.png`",
                got=f"`{out}`",
                at="--out",
                hint="a new folder has no dot in its name",
            )
        check_free(out, ConfigError, force=force)
        if not out.parent.is_dir():
            raise ConfigError(expected="an existing folder", got="none", at=str(out.parent))
    elif out.exists() and not out.is_dir():
        raise ConfigError(expected="a folder", got="a file", at=str(out))
    elif out.is_dir() and any(out.iterdir()) and not force:
        raise ConfigError(
            expected="a new or empty folder",
            got="one with something in it",
            at=str(out),
            hint="`--force` adds to it, and replaces images of equal name",
        )


def _write_file(out: Path, images: "np.ndarray") -> None:
    import io

    import numpy as np

    from p2pgan.files import write_atomic
    from p2pgan.inspect.pictures import image_grid

    if out.suffix == ".npy":
        data = io.BytesIO()
        np.save(data, images)
        write_atomic(out, data.getvalue(), RecordError)
    else:
        image_grid(images, out)


def _write_folder(run: "Run", node: str, asked: tuple[int, int | None, int], out: Path) -> None:
    """Count, label and seed are asked for; a bar on stderr shows how far it is."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TimeRemainingColumn

    from p2pgan.run.image_folder import shares, write_folder

    count, label, seed = asked
    console = Console(stderr=True)
    columns = (BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    with Progress(*columns, console=console, disable=not console.is_terminal) as bar:
        task = bar.add_task("images", total=count)
        wanted = shares(run, count, label)
        write_folder(run, node, wanted, seed, out, lambda more: bar.advance(task, more))


def score(
    run: RunArgument,
    *,
    samples: Annotated[
        int | None,
        typer.Option(min=2, max=SAMPLES_MAX, help="Images per generator.  [as in the run]"),
    ] = None,
    quality: Annotated[
        bool,
        typer.Option(
            "--quality",
            help="Measure precision, recall, classes and nearest training images as well; on "
            "10,000 images unless the run or `--samples` says otherwise.",
        ),
    ] = False,
    data: Annotated[
        str | None,
        typer.Option(
            metavar="PATH",
            help="Images of your own to score against.  [the run's, or those of its nodes]",
        ),
    ] = None,
    scorer: Annotated[
        str | None,
        typer.Option(metavar="NAME", help="As `score.scorer`, such as `resnet18`.  [the run's]"),
    ] = None,
    device: Annotated[
        str | None, typer.Option(help="auto, cpu or cuda.  [the run's, if this machine has it]")
    ] = None,
    model: ModelOption = None,
    json: Annotated[bool, typer.Option("--json", help="Print one JSON document.")] = False,
) -> None:
    """Score the saved generators of a run, one row per node.

    Example: p2pgan score runs/demo --samples 10000 --quality
    """
    from p2pgan.run.saved import Run

    opened = Run.open(run, admit("model", model))
    if missing := opened.unsaved_nodes:
        typer.echo(f"without saved networks, and not scored: {', '.join(missing)}", err=True)
    opened = replace(opened, say=lambda line: typer.echo(line, err=True))
    if device is not None:
        opened = opened.on_device(device)
    if scorer is not None:
        opened = opened.scored_by(scorer)
    if quality:
        _print_quality(opened, samples, data, as_json=json)
    else:
        _print_scores(opened, samples, data, as_json=json)


def _print_scores(run: "Run", samples: int | None, data: str | None, *, as_json: bool) -> None:
    import dataclasses
    import sys

    from rich.console import Console
    from rich.table import Table

    from p2pgan.cli.options import data_dir
    from p2pgan.cli.show import says
    from p2pgan.inspect.summary import score_statistics
    from p2pgan.record.rundir import to_json

    scores, scorer = run.scores(data_dir(), samples, data), run.config.scorer
    taken = next(iter(scores.values())).samples
    statistics = score_statistics([(s.fid, s.ms) for s in scores.values()], taken)
    if as_json:
        by_node = {node: dataclasses.asdict(s) for node, s in scores.items()}
        about = {"run": run.directory.path.name, "scorer": scorer}
        sys.stdout.write(to_json({**about, "scores": statistics, "nodes": by_node}))
        return
    told = [name for name in ("fid", "ms") if says(name, scorer)]
    table = Table("node", *map(str.upper, told), box=None, pad_edge=False)
    for node, s in scores.items():
        table.add_row(node, *(f"{getattr(s, name):.2f}" for name in told))
    for row in ("mean", "std"):
        table.add_row(row, *(f"{statistics[name][row]:.2f}" for name in told))
    console = Console(markup=False, emoji=False)
    console.print(table)
    console.print(f"{taken} samples per generator, scored by `{scorer}`", highlight=False)


def _print_quality(run: "Run", samples: int | None, data: str | None, *, as_json: bool) -> None:
    import dataclasses
    import sys

    from rich.console import Console
    from rich.table import Table

    from p2pgan.cli.options import data_dir
    from p2pgan.cli.show import fixed_text, says
    from p2pgan.inspect.summary import QUALITY_FIGURES
    from p2pgan.inspect.tables import quality_head
    from p2pgan.record.rundir import to_json

    measured, summary = run.quality(data_dir(), samples, data)
    scorer = run.config.scorer
    by_node = {node: dataclasses.asdict(quality) for node, quality in measured.items()}
    if as_json:
        about = {"run": run.directory.path.name, "scorer": scorer}
        sys.stdout.write(to_json({**about, "quality": summary, "nodes": by_node}))
        return
    told = [name for name in QUALITY_FIGURES if says(name, scorer)]
    statistics = {row: {name: summary[name][row] for name in told} for row in ("mean", "std")}
    rows = by_node | statistics | {"real data": summary["real"]}
    table = Table("node", *told, box=None, pad_edge=False)
    for title, figures in rows.items():
        table.add_row(title, *(fixed_text(figures[name], "{:.3f}") for name in told))
    console = Console(markup=False, emoji=False)
    console.print(table)
    head = f"{quality_head(summary)}, scored by `{scorer}`"
    console.print(head, highlight=False, soft_wrap=True)
