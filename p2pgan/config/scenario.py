"""Parses the entries of `virtual.scenario`, a timeline of planned faults."""

import math
import shlex
from collections.abc import Iterable
from typing import Final, NamedTuple

from p2pgan.errors import ConfigError

KEY: Final = "virtual.scenario"

_FORMS: Final = {
    "cut": "cut A B",
    "split": "split A …",
    "heal": "heal [A …]",
    "stop": "stop A …",
    "sleep": "sleep A …",
    "return": "return A …",
    "speed": "speed FACTOR A …",
}


class Change(NamedTuple):
    """One entry of a scenario."""

    at_s: float
    verb: str
    nodes: frozenset[str]
    factor: float
    """For `speed`, what the nodes' first speed is multiplied by."""
    text: str

    def error(self, message: str, hint: str = "") -> ConfigError:
        return ConfigError(message=message, at=f"{KEY}: `{self.text}`", hint=hint)


def changes(entries: Iterable[str]) -> list[Change]:
    """Returns a scenario's changes by time, and those of one time in their given order.

    Raises:
        ConfigError: for an entry of another form.
    """
    return sorted(map(_change, entries), key=lambda change: change.at_s)


def missed(entries: Iterable[str], end_s: float) -> tuple[str, ...]:
    """Returns the entries that never happen in a run that ends at `end_s`, by time."""
    return tuple(change.text for change in changes(entries) if change.at_s > end_s)


def _change(text: str) -> Change:
    try:
        time, verb, *names = shlex.split(text)
        at_s = float(time)
        factor = float(names.pop(0)) if verb == "speed" else 1.0
    except (ValueError, IndexError):
        raise _wrong(text, "") from None
    counts = {"cut": len({*names}) == 2, "heal": True}
    if not (verb in _FORMS and counts.get(verb, bool(names))):
        raise _wrong(text, verb)
    if not 0 <= at_s < math.inf:
        expected = f"0 seconds or more, then `{_FORMS[verb]}`"
        raise ConfigError(expected=expected, got=f"`{text}`", at=KEY)
    if not 0 < factor < math.inf:
        expected, hint = f"`{_FORMS[verb]}` with a factor above 0", "`sleep` halts a node"
        raise ConfigError(expected=expected, got=f"`{text}`", at=KEY, hint=hint)
    return Change(at_s, verb, frozenset(names), factor, text)


def _wrong(text: str, verb: str) -> ConfigError:
    forms = [_FORMS[verb]] if verb in _FORMS else _FORMS.values()
    return ConfigError(
        expected="seconds, then " + " or ".join(f"`{form}`" for form in forms),
        got=f"`{text}`",
        at=KEY,
        hint="as in `30 split 0 1` or `45 speed 0.1 'New York'`",
    )
