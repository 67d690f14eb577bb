"""Keeps every option from reading `1.000` as the whole number 1, as recent versions of typer do."""

from collections.abc import Callable
from functools import partial
from typing import Any

from typer import BadParameter
from typer.core import TyperGroup

from p2pgan.errors import ConfigError
from p2pgan.text.numbers import GROUPED, ambiguous


class CheckedGroup(TyperGroup):
    """The root of the commands; it guards the options of all below it."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        commands: list[Any] = [self]
        while commands:
            command = commands.pop()
            commands += getattr(command, "commands", {}).values()
            for option in command.params:
                option.process_value = partial(_checked, option.process_value, option.opts[0])


def _checked(convert: Callable[[Any, Any], Any], name: str, context: Any, text: Any) -> Any:
    if not isinstance(text, str) or not GROUPED.fullmatch(text.strip()):
        return convert(context, text)
    try:
        value = convert(context, text)
    except BadParameter as error:
        error.message += f" (got `{text.strip()}`; numbers have no separators of thousands)"
        raise
    if isinstance(value, int):
        raise ambiguous(ConfigError, text.strip(), name)
    return value
