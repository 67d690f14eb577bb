"""The options that commands share, and their values for help texts and shell completion.

A command decorated with `with_sources` gets those of a run, with `--config`, `--set` and the
environment, as one `Sources`.

The tables of algorithms, models and overlays take seconds to import, so `tools/make_reference.py`
copies their names into `built_in.json`. Nothing is validated against that copy.
"""

import copy
import functools
import inspect
import json
import os
import re
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Annotated, Any, Final, Literal, get_args

import typer

from p2pgan.paths import absolute
from p2pgan.request.sources import Sources

BUILT_IN: Final = Path(__file__).with_name("built_in.json")


@cache
def built_in() -> Any:
    """Returns the pregenerated lists of setting values, overlay graphs and recipes.

    They are read from `built_in.json`, so that help and shell completion need no slow imports.
    """
    return json.loads(BUILT_IN.read_text("utf-8"))


def values(key: str) -> list[str]:
    """Returns the named values that a setting accepts."""
    if key in built_in()["values"]:
        return list(built_in()["values"][key])
    if key == "device":  # a pattern, so the setting declares no choices
        return ["auto", "cpu", "mps", "cuda"]
    from p2pgan.config.reference import settings

    return [choice for setting in settings() if setting.key == key for choice in setting.choices]


def values_of(key: str) -> Callable[[str], list[str]]:
    """Returns a shell-completion function that offers the values of the setting `key`.

    In a comma-separated list, it completes the last item.
    """

    def complete(incomplete: str) -> list[str]:
        before, comma, _ = incomplete.rpartition(",")
        return [before + comma + value for value in values(key)]

    return complete


def recipe_names() -> list[str]:
    """Returns the names of the built-in recipes (ready-made experiments), for shell completion."""
    return [recipe["name"] for recipe in built_in()["recipes"]]


def record_kinds() -> list[str]:
    """Returns the names of all kinds of log record, for shell completion."""
    from p2pgan.record.schema import KINDS

    return list(KINDS)


def assignments(context: typer.Context, incomplete: str) -> list[str]:
    """Returns shell completions for a `KEY=VALUE` setting: first its key, then its value."""
    from p2pgan.config.toml import keys

    for earlier in (*(context.params.get("set") or ()), *(context.params.get("vary") or ())):
        if earlier.endswith("="):  # from `rejoined`
            return values_of(earlier[:-1])(incomplete)
    key, equals, value = incomplete.partition("=")
    matches = [key] if equals else [name for name in keys() if name.startswith(key)]
    if len(matches) != 1:
        return matches
    # A shell adds a space after a single candidate; with several, it inserts their common prefix.
    endings = values_of(matches[0])(value) or ([] if equals else ["", "VALUE"])
    return [f"{matches[0]}={ending}" for ending in endings]


def rejoined(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns bash's completion variables, after rejoining words that bash split at `=` and `:`.

    Bash replaces only the part after the last `=`, so that part stays a separate word: `--set
    KEY=VA` becomes `--set KEY= --set VA`, and `--model=VA` becomes `--model VA`.
    """
    if environment.get("_P2PGAN_COMPLETE") != "complete_bash":
        return {}
    typed = environment["COMP_WORDS"].split("\n")[: int(environment["COMP_CWORD"]) + 1]
    *words, last = re.sub(r"\n([=:])(\n|$)", r"\1", "\n".join(typed)).split("\n")
    key, equals, value = last.rpartition("=")
    if equals:
        words += [key] if key.startswith("-") else [f"{key}=", words[-1]]
    return {"COMP_WORDS": "\n".join([*words, value]), "COMP_CWORD": str(len(words))}


ABOUT: Final = {
    "standalone": "Each node trains alone: the baseline to beat.",
    "centralised": "One node has all images: the baseline to reach.",
    "gossip": "Neighbors average generator and discriminator.",
    "gossip-ind": "Gossip, with another neighbor for each network.",
    "gossip-sites": "Gossip of generators; discriminators stay at home.",
    "gossip-swap": "Generators are averaged, discriminators swapped.",
    "gossip-feedback": "Generators learn from neighbors' discriminators too.",
    "gossip-samples": "Neighbors exchange generated images, not networks.",
    "gosgd": "Networks are pushed with a share of a weight (GoSGD).",
    "push-sum": "An exact mean over one-way links (gradient push).",
    "ad-psgd": "Random pairs average, each at its own pace.",
    "gossipgrad": "Partners in turn: 1, 2, 4, … nodes ahead.",
    "braintorrent": "In each round, one node averages its neighbors.",
    "fl-gan": "A coordinator averages all nodes' networks (FedAvg).",
    "asgd": "A coordinator applies each update as it arrives.",
    "adacomp": "Like asgd, with only the largest 1 % of each update.",
    "md-gan": "One generator at a coordinator; nodes discriminate.",
}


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
SizeOption = Annotated[
    int | None,
    typer.Option(
        metavar="PIXELS", help="Image side length.  [default: that of your images, up to 128]"
    ),
]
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
        sources = Sources(given, file, assigned or [], os.environ)
        with sources.placing_errors():
            command(sources, **arguments)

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
