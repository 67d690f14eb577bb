"""Defines the options that all training commands share.

A command decorated with `with_sources` gets them, with `--config`, `--set` and the environment, as
one `Sources`.
"""

import copy
import functools
import inspect
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import typer

from p2pgan.api.paths import absolute
from p2pgan.api.sources import Sources
from p2pgan.cli.completion import assignments, values, values_of


def images_path(text: str) -> Path:
    """Parses a path. It refuses an empty one, which `Path` would take for the working directory."""
    absolute(text)
    return Path(text)


_NODES, _IMAGES, _TRAINING, _ANY = "Nodes and exchange", "Images", "Training", "Any other setting"
"""The headings under which `--help` lists the shared options."""


def _option(heading: str, kind: Any, help: str, *names: str, default: str = "") -> Any:
    """Returns the type annotation for a Typer option of type `kind` that defaults to `None`.

    `default` is only shown in the help text.
    """
    ending = f"  [default: {default}]" if default else ""
    return Annotated[kind | None, typer.Option(*names, help=help + ending, rich_help_panel=heading)]


def _named(heading: str, key: str, help: str, default: str) -> Any:
    """Returns the type annotation for a Typer option that sets `key`, with shell completion.

    A `{}` in `help` is replaced by the setting's possible values.
    """
    text = f"{help.format(', '.join(values(key)))}  [default: {default}]"
    option = typer.Option(help=text, autocompletion=values_of(key), rich_help_panel=heading)
    return Annotated[str | None, option]


OVERLAY_HELP = "A family (ring, watts-strogatz:4,0.1) or name of `p2pgan overlay list`, or a file."
RESUME_HELP = (
    "Resume a stopped or crashed run (alone: the latest); `-i TOTAL` or --minutes extends it."
)
PARTITION_HELP = "iid, by-class, by-class:K, dirichlet:ALPHA or quantity:ALPHA."

RUN_OPTIONS: dict[str, Any] = {
    "algorithm": _named(
        _NODES, "algorithm", "One of the algorithms, or your own as FILE.py:NAME.", "gossip"
    ),
    "nodes": _option(
        _NODES, int, "Number of nodes.", "--nodes", "-n", default="by the overlay, or 10"
    ),
    "overlay": _named(_NODES, "overlay", OVERLAY_HELP, "complete"),
    "allow_disconnected": _option(
        _NODES, bool, "Accept a disconnected overlay.", "--allow-disconnected"
    ),
    "dataset": _named(
        _IMAGES,
        "dataset",
        "{}, folder:PATH (any images), or sites:PATH (a subfolder per node).",
        "digits",
    ),
    "labels": _option(
        _IMAGES, str, "A table of your images' classes and patients, such as a CSV file."
    ),
    "masks": _option(
        _IMAGES, bool, "Also read and generate your images' segmentation masks.", "--masks"
    ),
    "partition": _named(_IMAGES, "partition", PARTITION_HELP, "iid"),
    "model": _named(
        _TRAINING,
        "model",
        "joint-SIDE or joint-SIDE-gray for images of SIDE pixels, another model that "
        "`p2pgan config model` lists, or your own as FILE.py:NAME.",
        "by the data set; joint-… for your images",
    ),
    "start_from": _option(_TRAINING, str, "Start from this run or checkpoint.", "--from"),
    "iterations": _option(
        _TRAINING, int, "Generator steps per node.", "--iterations", "-i", default="3000"
    ),
    "minutes": _option(_TRAINING, float, "Time to train for, instead of --iterations."),
    "exchange_every": _option(
        _NODES, int, "Iterations between exchanges.", default="20, or by the model and algorithm"
    ),
    "exchange_epochs": _option(_NODES, float, "Epochs between exchanges, instead of iterations."),
    "batch_size": _option(_TRAINING, int, "Images per step.", default="by the model"),
    "final": _option(
        _NODES,
        Literal["none", "agree", "average"],
        "After training, all nodes adopt the best networks (agree) or average theirs.",
        default="average in most gossip runs",
    ),
    "seed": _option(_TRAINING, int, "Seed of all random draws.", default="0"),
    "device": _named(_TRAINING, "device", "Where to train: {} or cuda:N.", "auto"),
    "keys": _option(
        _NODES,
        str,
        "Daemons' keys: a folder from `p2pgan keys new`, none, or auto (`up` makes them).",
        default="auto",
    ),
}
"""The shared options, by configuration key. `labels` stands for `site.labels`."""

CONFIG_OPTION = _option(_ANY, Path, "A TOML file of settings.", "--config")
SET_OPTION = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        metavar="KEY=VALUE",
        help="Any setting of `p2pgan config`, such as train.loss=hinge; repeatable.",
        autocompletion=assignments,
        rich_help_panel=_ANY,
    ),
]

DataOption = Annotated[
    list[Path] | None,
    typer.Option(
        metavar="PATH",
        parser=images_path,
        help="Your own images. One path is split into shards; with several, each path is a site.",
    ),
]
JsonOption = Annotated[bool, typer.Option("--json", help="Print one JSON document.")]
ForceOption = Annotated[bool, typer.Option("--force", help="Replace existing files.")]
PicturesOption = Annotated[bool, typer.Option(help="Draw samples, score curves and the overlay.")]
NewRunOption = Annotated[
    Path | None, typer.Option(help="Run directory, new or empty.  [default: a new one in runs/]")
]

TRACKERS_HELP = (
    "tensorboard[:FOLDER], wandb[:PROJECT] or mlflow[:EXPERIMENT]; repeatable. "
    "wandb+samples and mlflow+samples send generated images too."
)
TrackOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="TRACKER", help=f"Log live to {TRACKERS_HELP}", autocompletion=values_of("tracker")
    ),
]


def with_sources(*hidden: str) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Returns a decorator that adds the standard training options, such as `--nodes`, to a command.

    The command's first argument is then a `Sources`: the options, configuration file and
    environment variables as the user gave them, not yet merged. It takes all these options, so that
    any message can advise them, but may declare some itself.

    Args:
        hidden: keys of `RUN_OPTIONS` that its help leaves out.
    """
    options = {key: _hidden(one) if key in hidden else one for key, one in RUN_OPTIONS.items()}
    return functools.partial(_with_sources, options)


def _hidden(annotation: Any) -> Any:
    kind, option = get_args(annotation)
    option = copy.copy(option)
    option.hidden = True
    return Annotated[kind, option]


def _with_sources(options: Mapping[str, Any], command: Callable[..., None]) -> Callable[..., None]:
    own = list(inspect.signature(command, eval_str=True).parameters.values())[1:]
    options = {key: one for key, one in options.items() if all(key != p.name for p in own)}

    @functools.wraps(command)
    def wrapped(**arguments: Any) -> None:
        given = {key: arguments.pop(key) for key in options}
        if (labels := given.pop("labels", None)) is not None:
            is_here = absolute(labels).is_file()  # else it is looked for among each site's images
            given["site"] = {"labels": str(absolute(labels)) if is_here else labels}
        file, assigned = arguments.pop("config"), arguments.pop("set")
        command(Sources(given, file, assigned or [], os.environ), **arguments)

    shared = [
        inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation)
        for name, annotation in {**options, "config": CONFIG_OPTION, "set": SET_OPTION}.items()
    ]
    first = [p for p in own if p.kind is not inspect.Parameter.KEYWORD_ONLY]
    rest = [p for p in own if p.kind is inspect.Parameter.KEYWORD_ONLY]
    parameters = [*first, *rest, *shared]
    signature = inspect.Signature(parameters)
    wrapped.__signature__ = signature  # type: ignore[attr-defined]
    wrapped.__annotations__ = {p.name: p.annotation for p in parameters}
    return wrapped
