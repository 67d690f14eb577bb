"""`p2pgan config` and `p2pgan recipes`: the settings, and ready-made sets of them."""

import textwrap
from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import groupby
from typing import TYPE_CHECKING, Annotated, Any, Literal

import typer
from msgspec.structs import replace

from p2pgan.cli.options import DataOption, JsonOption, built_in, recipe_names, values, with_sources
from p2pgan.cli.terminal import print_columns, print_json, say
from p2pgan.comparison.grids import described, recipe_named
from p2pgan.config.reference import Setting, settings, table_meanings
from p2pgan.config.toml import keys, unknown_key
from p2pgan.errors import ConfigError
from p2pgan.paths import PathLike
from p2pgan.request.sources import Sources

if TYPE_CHECKING:
    from p2pgan.plan.components import Clock


class _RunCommand(StrEnum):
    """The commands that start a run."""

    simulate = "simulate"
    train = "train"
    compare = "compare"
    up = "up"
    node = "node"


@with_sources()
def config(
    sources: Sources,
    word: Annotated[
        str | None,
        typer.Argument(
            metavar="KEY",
            help="A key or table to explain, or a word to search for.",
            autocompletion=keys,
        ),
    ] = None,
    *,
    toml: Annotated[
        bool, typer.Option("--toml", help="Print a commented file to edit for --config.")
    ] = False,
    as_json: JsonOption = False,
    meanings: Annotated[
        bool, typer.Option("--meanings", help="List every setting with its meaning.")
    ] = False,
    data: DataOption = None,
    clock: Annotated[
        Literal["lockstep", "virtual"] | None,
        typer.Option(help="As for `simulate`.  [default: lockstep]"),
    ] = None,
    command: Annotated[
        _RunCommand | None,
        typer.Option("--for", help="The command whose settings to show.  [default: simulate]"),
    ] = None,
) -> None:
    """List all settings and their defaults, or explain those matching KEY.

    The values are those that `simulate`, or the command named by --for, would use with the same
    options. The column "plain" shows the untuned defaults, which `--set defaults=plain` selects.
    KEY also shows why a run gets its value. For `node`, the first --data is that node's, and the
    others are those of the other nodes.
    With a time limit it measures the speed as a run does, so the iterations vary a little.

    Example: p2pgan config train --data ./north --data ./south
    """
    forms = {"`--toml`": toml, "`--json`": as_json, "`--meanings`": meanings}
    if len(chosen := [form for form, is_chosen in forms.items() if is_chosen]) > 1:
        raise ConfigError(message=f"{' and '.join(chosen)} cannot be combined", at="p2pgan config")
    if clock and command not in (None, _RunCommand.simulate, _RunCommand.compare):
        message = f"`p2pgan {command}` takes no `--clock`; only `simulate` and `compare` do"
        raise ConfigError(message=message, at="--clock", hint="leave out `--clock` or `--for`")
    shown = described_settings() if word is None else _matching(word)
    changed, reasons = _of_new_run(
        sources, data or [], command or _RunCommand.simulate, clock or "lockstep"
    )
    shown = [
        replace(one, value=changed.get(one.key, one.default), reason=reasons.get(one.key, ""))
        for one in shown
    ]
    if as_json:
        print_json(shown)
    elif toml:
        typer.echo("\n\n".join(_as_toml(shown)).encode())  # TOML is always UTF-8
    elif word is None and meanings:
        typer.echo("\n\n".join(_by_table(shown)))
    elif word is None:
        rows = [
            (
                one.key,
                _shortened(one.value_text, 22),
                _shortened(one.default_text, 22) if one.value != one.default else "",
                _shortened(one.type, 16),
            )
            for one in shown
        ]
        print_columns([("key", "new run", "plain", "type"), *rows])
        if data:
            say(f"`model={changed['model']}`: {reasons['model']}")
        say(
            "`p2pgan config KEY` explains a key or a table, and `--meanings` all of them; "
            "`--set KEY=VALUE` sets a key in a run"
        )
    else:
        table = [_wrapped(table_meanings()[word], "")] if word in table_meanings() else []
        typer.echo("\n\n".join([*table, *map(_explained, shown)]))


def _of_new_run(
    sources: Sources, data: Sequence[PathLike], command: _RunCommand, clock: Clock
) -> tuple[dict[str, Any], dict[str, str]]:
    """Returns the values that `command` would give a new run, and the reasons for them, by key.

    Without any options they come from a pregenerated file, which avoids importing PyTorch.
    """
    if command is _RunCommand.simulate and clock == "lockstep" and not (data or sources.given()):
        return dict(built_in()["new run"]), dict(built_in()["reasons"])
    from p2pgan.api.new_settings import settings_of_new_run

    return settings_of_new_run(sources, command.value, data, say, clock)


def _shortened(text: str, width: int) -> str | None:
    return (text if len(text) <= width else f"{text[: width - 1]}…") or None


def described_settings() -> list[Setting]:
    """Returns all settings, with the built-in algorithms and models filled in as choices."""
    return [
        replace(one, type=", ".join(values(one.key)), choices=tuple(values(one.key)))
        if one.key in ("algorithm", "model")
        else one
        for one in settings()
    ]


def _matching(word: str) -> list[Setting]:
    named = [one for one in described_settings() if word.replace("-", "_") in (one.key, one.table)]
    matches = named or [
        one
        for one in described_settings()
        if word.lower() in f"{one.key} {one.type} {one.meaning}".lower()
    ]
    if not matches:
        raise unknown_key(word, "p2pgan config")
    return matches


def _explained(setting: Setting) -> str:
    default = setting.value_text and f" = {setting.value_text}"
    if setting.value != setting.default:
        default += f", plain {setting.default_text or 'unset'}"
    head = _wrapped(f"{setting.key}{default}  ({setting.type})", "    ").lstrip()
    reason = setting.reason and f"\n{_wrapped(f'Why this value: {setting.reason}.', '    ')}"
    return f"{head}\n{_wrapped(setting.meaning, '    ')}{reason}"


def _by_table(found: Sequence[Setting]) -> Iterator[str]:
    """Yields the explanation of each table, followed by those of its settings."""
    for table, group in groupby(found, lambda setting: setting.table):
        if table:
            yield f"[{table}]\n{_wrapped(table_meanings()[table], '')}"
        yield from map(_explained, group)


def _as_toml(found: Sequence[Setting]) -> Iterator[str]:
    """Yields a TOML template for the settings `found`, with every key commented
    out.

    A key that is set explicitly would override the tuned default that a new run otherwise gets.
    """
    for table, group in groupby(found, lambda setting: setting.table):
        if table:
            yield f"[{table}]\n{_wrapped(table_meanings()[table], '## ')}"
        for setting in group:
            meaning = _wrapped(f"{setting.meaning} ({setting.type})", "## ")
            name = setting.key.rpartition(".")[2]
            yield f"{meaning}\n# {name} = {setting.value_text}".rstrip()


def _wrapped(text: str, indent: str) -> str:
    return textwrap.indent(textwrap.fill(text, 76, break_on_hyphens=False), indent)


RecipeArgument = Annotated[
    str | None,
    typer.Argument(
        metavar="RECIPE",
        show_default=False,
        help="A name from `p2pgan recipes`, or a recipe's TOML file.",
        autocompletion=recipe_names,
    ),
]


def recipes(recipe: RecipeArgument = None, as_json: JsonOption = False) -> None:
    """List the ready-made experiments, or print one to edit.

    Example: p2pgan recipes quickstart
    """
    chosen = recipe_named(recipe)
    if chosen is None:
        print_recipes(as_json=as_json)
    elif as_json:
        print_json(described(chosen))
    else:
        typer.echo(chosen.path.read_bytes(), nl=False)


def print_recipes(*, as_json: bool) -> None:
    """Prints the built-in recipes (ready-made experiments), with iterations and node counts."""
    if as_json:
        print_json(built_in()["recipes"])
        return
    for about in built_in()["recipes"]:
        grid = f"{about['runs']} runs of {', '.join(map(str, about['nodes']))} nodes"
        model = about["model"] or f"the usual model of {about['dataset']}"
        lines = (
            about["about"],
            f"trains: {model}, for {about['iterations']:,} iterations",
            f"simulate: {about['simulated_nodes']} nodes; compare: {grid}",
        )
        typer.echo("\n".join([about["name"], *(_wrapped(line, "    ") for line in lines), ""]))
    typer.echo("Run one with `p2pgan simulate NAME`, or its grid with `p2pgan compare NAME`.")
