"""Builds sets of commands with help in sections and uniform errors for bad options and values."""

import copy
import re
from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from p2pgan.cli.options import ABOUT, values
from p2pgan.errors import OPTION_KEYS, ConfigError, nearest
from p2pgan.text.numbers import GROUPED, ambiguous

_MISTAKEN = {
    "--lr": "set the learning rate with `--set train.learning_rate=RATE`",
    "--learning-rate": "set the learning rate with `--set train.learning_rate=RATE`",
    "--epochs": "set the length of training in steps, with `--iterations N`",
}
"""Hints for options of other tools, for which the most similar name would mislead."""

_OTHER_WORDS = {
    "help": "`p2pgan --help` lists the commands, and each has its own `--help`",
    "resume": "give `--resume` to the command that began the run, as in `p2pgan train --resume`",
    "study": "institutions train together as a group, which `p2pgan overlay new` makes",
    "topology": "`p2pgan overlay` makes and inspects the graph of peers",
}
"""Hints for words that users take for a command, and that resemble the name of none."""


def command_set(help: str, **settings: Any) -> typer.Typer:
    """Returns a new Typer group of subcommands, whose help is printed as plain text."""
    return _Commands(
        cls=CommandGroup, help=help, no_args_is_help=True, rich_markup_mode=None, **settings
    )


class _Commands(typer.Typer):
    """A Typer group whose commands list their options in sections."""

    def command(self, *names: Any, **settings: Any) -> Any:
        settings.setdefault("cls", _Command)
        return super().command(*names, **settings)


class _Command(TyperCommand):
    """A command whose help has its own options first, and then a section for each other heading."""

    def format_options(self, ctx: Any, formatter: Any) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
        for parameter in self.get_params(ctx):
            if (row := parameter.get_help_record(ctx)) is not None:
                usual = "Arguments" if parameter.param_type_name == "argument" else "Options"
                title = getattr(parameter, "rich_help_panel", None) or usual
                sections.setdefault(title, []).append(row)
        if offered := _algorithms_of(ctx.command_path, self.params):
            sections["Algorithms"] = [(name, ABOUT[name]) for name in offered]
        for title, rows in sections.items():
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)


def _algorithms_of(command: str, parameters: list[Any]) -> list[str]:
    """Returns the built-in algorithms that a command can run."""
    if {"algorithm", "algorithms"}.isdisjoint(parameter.name for parameter in parameters):
        return []
    return values("daemon algorithm" if command.endswith((" up", " start")) else "algorithm")


class CommandGroup(TyperGroup):
    """A Typer group that lists its commands in sections; it raises `ConfigError` for bad values."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        parameter: Any
        for command in (self, *self.commands.values()):
            for parameter in command.get_params(ctx):
                convert = partial(type(parameter).process_value, parameter)
                parameter.process_value = partial(_converted, parameter, convert)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Finds the subcommand, and checks its arguments for common mistakes such as `--lr`.

        It also gives `--resume` without a value the run of `--out`, or else the latest run.
        """
        if args[0] in _OTHER_WORDS and ctx.parent is None and not ctx.resilient_parsing:
            ctx.fail(f"No such command '{args[0]}' (hint: {_OTHER_WORDS[args[0]]})")
        name, command, words = super().resolve_command(ctx, args)
        if command is None or ctx.resilient_parsing:
            return name, command, words
        options: dict[str, Any] = {flag: one for one in command.params for flag in one.opts}
        flags, own = [word.partition("=")[0] for word in words], type(ctx)(command, ctx, name)
        for flag in flags:
            if flag not in options and (hint := _instead_of(flag, command, options)):
                own.fail(f"No such option: {flag} (hint: {hint})")
        if flags.count("--labels") > 1:
            own.fail(
                "--labels takes one table (hint: start each row's path with its site's folder, or "
                "save a `metadata.csv` in each site's folder)"
            )
        if "--resume" in words and "--resume" in options and not options["--resume"].is_flag:
            after = words.index("--resume") + 1
            if after == len(words) or words[after].startswith("-"):
                if "--out" in words:
                    words = ["--resume" if w == "--out" else w for w in words if w != "--resume"]
                else:
                    words = [*words[:after], "latest", *words[after:]]
        return name, command, words

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        sections: dict[str, list[tuple[str, str]]] = {}
        width = max(map(len, self.commands))
        for name, command in self.commands.items():
            if not command.hidden:
                title = getattr(command, "rich_help_panel", None) or "Commands"
                summary = (command.help or "").partition("\n\n")[0]
                sections.setdefault(title, []).append((name.ljust(width), summary))
        for title, rows in sections.items():
            with formatter.section(title):
                formatter.write_dl(rows)


def _instead_of(flag: str, command: Any, offered: Collection[str]) -> str:
    """Returns a hint for an option that `command` lacks, if other commands or tools have it."""
    if isinstance(command, TyperGroup):
        return ""
    if flag in _MISTAKEN and {"--set", "-i"} <= {*offered}:
        return _MISTAKEN[flag]
    if flag in OPTION_KEYS and "--set" in offered:
        return f"use `--set {OPTION_KEYS[flag]}=VALUE`"
    is_of_runs = flag in OPTION_KEYS or flag == "--set"
    return "give it to the command that starts a run" if is_of_runs else ""


def _value_name(parameter: Any, context: Any) -> str:
    """Returns a value's placeholder in the help, such as `int range`, `PATH` or `auto|cpu|cuda`."""
    shown = copy.copy(parameter)
    shown.hidden = False  # a hidden option has no row in the help
    label = shown.get_help_record(context)[0]
    return re.sub(r"^(-[\w-]+[, /]*)+", "", label).strip("<>")


def _converted(parameter: Any, convert: Callable[[Any, Any], Any], context: Any, text: Any) -> Any:
    if text is None and not parameter.required:
        # Typer would import pydantic to convert `None`, which takes a third of a listing's time.
        return parameter.callback(context, parameter, None) if parameter.callback else None
    name = parameter.opts[0] if parameter.param_type_name == "option" else parameter.metavar
    is_grouped = isinstance(text, str) and GROUPED.fullmatch(text.strip())
    try:
        value = convert(context, text)
    except typer.BadParameter as error:
        if not isinstance(text, str):  # a missing value is wrong usage
            raise
        kind = _value_name(parameter, context)
        choices = kind.strip("[]").split("|") if "|" in kind else []
        raise ConfigError(
            expected=_expected(parameter, choices, f"{kind} {error.message}"),
            got=f"`{text}`",
            at=name,
            hint="leave out thousands separators" if is_grouped else nearest(text, choices),
        ) from None
    if is_grouped and isinstance(value, int):  # typer reads `1.000` as 1
        raise ambiguous(ConfigError, text.strip(), name)
    return value


def _expected(parameter: Any, choices: list[str], complaint: str) -> str:
    """Describes the values that an option accepts, such as "a whole number of at least 1".

    `complaint` is Typer's own error text, from which the option's type is inferred.
    """
    if choices:
        return "one of " + ", ".join(f"`{choice}`" for choice in choices)
    if "not readable" in complaint:
        return "a readable path"
    number = "a whole number" if re.search(r"(?i)\bint(eger)?\b", complaint) else "a number"
    limits = parameter if hasattr(parameter, "min") else parameter.type  # by typer's version
    low, high = getattr(limits, "min", None), getattr(limits, "max", None)
    if low is None:
        return number
    return f"{number} of at least {low}" if high is None else f"{number} from {low} to {high}"
