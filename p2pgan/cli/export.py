"""`p2pgan export`: a generator as a file that needs no p2pgan."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.results import CheckpointOption, ModelOption, NodeOption, RunArgument, open_run
from p2pgan.user_code import is_own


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
    from p2pgan.library.generators import check_export, write_export

    check_export(out, is_own=is_own(model or ""), force=force)
    opened = open_run(run, model, checkpoint)
    typer.echo(write_export(opened, node, out, data, opened.say), nl=False)
