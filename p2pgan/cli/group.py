"""What all groups of commands share: help in sections, and one error for every bad value."""

import re
from collections.abc import Callable
from functools import partial
from typing import Any

import typer
from typer.core import TyperGroup

from p2pgan.errors import ConfigError, nearest
from p2pgan.text.numbers import GROUPED, ambiguous


def group(help: str, **settings: Any) -> typer.Typer:
    """A new group of commands, with plain help."""
    return typer.Typer(
        cls=CommandGroup, help=help, no_args_is_help=True, rich_markup_mode=None, **settings
    )


class CommandGroup(TyperGroup):
    """Lists commands by their `rich_help_panel`, and refuses bad values with a `ConfigError`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        parameter: Any
        for command in (self, *self.commands.values()):
            for parameter in command.get_params(ctx):
                convert = partial(type(parameter).process_value, parameter)
                parameter.process_value = partial(_converted, parameter, convert)
        return super().parse_args(ctx, args)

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


def _value_name(parameter: Any, context: Any) -> str:
    """What help shows for a value, such as `int range`, `PATH` or `auto|cpu|cuda`."""
    label = parameter.get_help_record(context)[0]
    return re.sub(r"^(-[\w-]+[, /]*)+", "", label).strip("<>")


def _converted(parameter: Any, convert: Callable[[Any, Any], Any], context: Any, text: Any) -> Any:
    if text is None and not parameter.required:
        # Typer would import pydantic, a third of the time of a listing, to convert nothing.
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
            hint="write no separators of thousands" if is_grouped else nearest(text, choices),
        ) from None
    if is_grouped and isinstance(value, int):  # typer reads `1.000` as 1
        raise ambiguous(ConfigError, text.strip(), name)
    return value


def _expected(parameter: Any, choices: list[str], complaint: str) -> str:
    """The values that a parameter takes. Typer refuses only choices, paths and numbers."""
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
