"""`p2pgan export`: a generator as a file that needs no p2pgan."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.options import check_free, data_dir
from p2pgan.cli.results import ModelOption, RunArgument
from p2pgan.errors import ConfigError, DataError, RecordError, unknown_name
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from p2pgan.gan.scoring.copies import Copies
    from p2pgan.run.saved import Run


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
    node: Annotated[
        str | None, typer.Option(help="Whose generator.  [default: the best score]")
    ] = None,
    data: Annotated[
        Path | None,
        typer.Option(
            help="The node's own images, to look for copies of them.  [default: as in the run]"
        ),
    ] = None,
    model: ModelOption = None,
    force: Annotated[bool, typer.Option("--force", help="Replace existing files.")] = False,
) -> None:
    """Save a generator as a file that needs no p2pgan, and print three lines of Python to use it.

    What it is, such as its classes and scores, stands beside it in FILE.json. Remarks go to stderr,
    one of them about training images that it makes again, if those are here.

    Example: p2pgan export runs/demo --out generator.pt2
    """
    from p2pgan.files import write_atomic
    from p2pgan.gan.exports import KINDS, endings
    from p2pgan.run.best import taken
    from p2pgan.run.saved import Run
    from p2pgan.run.taking_home import export

    if out.suffix not in KINDS:
        raise unknown_name(
            ConfigError, "a file that ends in", out.suffix or out.name, KINDS, "--out"
        )
    for ending in endings(out.suffix, is_own=is_own(model or "")):
        check_free(out.with_suffix(ending), ConfigError, force=force)
    opened = Run.open(run, model)
    chosen = taken(opened, node)
    exported = export(opened, chosen, out, _compared(opened, chosen.node, data))
    for ending, content in exported.files.items():
        write_atomic(out.with_suffix(ending), content, RecordError)
    written = ", ".join(str(out.with_suffix(ending)) for ending in exported.files)
    typer.echo(f"generator of {chosen}: {written}", err=True)
    typer.echo(exported.usage, nl=False)


def _compared(run: "Run", node: str, data: Path | None) -> "Copies | None":
    """What a comparison with training images finds, told on stderr; `None`: there are none here."""
    from p2pgan.run.taking_home import compared, training_images

    run.checkpoint(node).generator  # noqa: B018 - fails before anybody waits for images
    try:
        images = training_images(run, node, data, data_dir(), _say)
    except DataError as error:
        if data is not None:
            raise
        _say(f"not compared with training images: {error}")
        return None
    found = compared(run, node, images)
    _say(
        f"compared with {found.training:,} training images: {found.near} of {found.images} "
        "generated ones lie nearer to one than 99 % of test images do"
    )
    if found.are_many:
        _say("warning: the generator makes training images again; whoever gets it can see them")
    return found


def _say(line: str) -> None:
    typer.echo(line, err=True)
