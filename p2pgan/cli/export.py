"""`p2pgan export`: a generator as a file that needs no p2pgan."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.options import ForceOption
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
    force: ForceOption = False,
) -> None:
    """Save a generator as a file that needs no p2pgan.

    Prints three lines of Python that use it; FILE.json holds its classes and scores. Warns if it
    reproduces training images that are on this machine.

    Example: p2pgan export runs/demo --out generator.pt2
    """
    from p2pgan.library.generators import check_export, write_export

    check_export(out, is_own=is_own(model or ""), force=force)
    opened = open_run(run, model, checkpoint)
    typer.echo(write_export(opened, node, out, data, opened.say), nl=False)
