"""Lets the running command reword the options that a message advises."""

from collections.abc import Callable
from contextvars import ContextVar

REWORDING: ContextVar[Callable[[str], str]] = ContextVar("rewording", default=str)
"""The command line sets it, since the code that words a message does not know the command."""


def reworded(line: str) -> str:
    """Returns a message with its advice in the form that the running command accepts."""
    return REWORDING.get()(line)
