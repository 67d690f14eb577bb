"""`p2pgan config`: the settings, with their defaults and meanings."""

import textwrap
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Annotated

import typer
from msgspec.structs import replace

from p2pgan.cli.completion import values
from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_columns, print_json, say
from p2pgan.config.reference import Setting, settings, table_meanings
from p2pgan.config.toml import keys, unknown_key
from p2pgan.errors import ConfigError


def config(
    word: Annotated[
        str | None,
        typer.Argument(
            metavar="KEY",
            help="A key or table to explain, or a word to search for.",
            autocompletion=keys,
        ),
    ] = None,
    toml: Annotated[
        bool, typer.Option("--toml", help="Print a commented file to edit for --config.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """List the settings of --set and --config, or explain some.

    Example: p2pgan config train.loss
    """
    if toml and as_json:
        raise ConfigError(expected="`--toml` or `--json`", got="both", at="p2pgan config")
    found = described_settings() if word is None else _matching(word)
    if as_json:
        print_json(found)
    elif toml:
        typer.echo("\n\n".join(_as_toml(found)).encode())  # TOML is always UTF-8
    elif word is None:
        rows = [
            (one.key, one.default_text or None, textwrap.shorten(one.type, 32, placeholder=" …"))
            for one in found
        ]
        print_columns([("key", "default", "type"), *rows])
        say("`p2pgan config KEY` explains a key or a table; `--set KEY=VALUE` sets a key in a run")
    else:
        table = [_wrapped(table_meanings()[word], "")] if word in table_meanings() else []
        typer.echo("\n\n".join([*table, *map(_explained, found)]))


def described_settings() -> list[Setting]:
    """All settings, with the built-in names of algorithms and models."""
    return [
        replace(one, type=", ".join(values(one.key)), choices=tuple(values(one.key)))
        if one.key in ("algorithm", "model")
        else one
        for one in settings()
    ]


def _matching(word: str) -> list[Setting]:
    named = [one for one in described_settings() if word.replace("-", "_") in (one.key, one.table)]
    found = named or [
        one
        for one in described_settings()
        if word.lower() in f"{one.key} {one.type} {one.meaning}".lower()
    ]
    if not found:
        raise unknown_key(word, "p2pgan config")
    return found


def _explained(setting: Setting) -> str:
    default = setting.default_text and f" = {setting.default_text}"
    head = _wrapped(f"{setting.key}{default}  ({setting.type})", "    ").lstrip()
    return f"{head}\n{_wrapped(setting.meaning, '    ')}"


def _as_toml(found: Sequence[Setting]) -> Iterator[str]:
    """Every key is commented out: one that is set would not follow `defaults = "best"`."""
    for table, group in groupby(found, lambda setting: setting.table):
        if table:
            yield f"[{table}]\n{_wrapped(table_meanings()[table], '## ')}"
        for setting in group:
            meaning = _wrapped(f"{setting.meaning} ({setting.type})", "## ")
            name = setting.key.rpartition(".")[2]
            yield f"{meaning}\n# {name} = {setting.default_text}".rstrip()


def _wrapped(text: str, indent: str) -> str:
    return textwrap.indent(textwrap.fill(text, 76, break_on_hyphens=False), indent)
