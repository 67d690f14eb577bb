"""The allowed values of settings. A field declares its range, and `Table` checks it."""

import math
from collections.abc import Callable, Iterator
from functools import cache
from typing import Any, Final, NamedTuple, get_args

import msgspec

from p2pgan.errors import ConfigError


class Range(NamedTuple):
    """The values that a setting accepts: a description for errors, and a predicate."""

    expected: str
    holds: Callable[[Any], bool]


def at_least(least: int) -> Range:
    """Returns the range of whole numbers from `least` on."""
    return Range(f"a whole number of at least {least}", lambda value: value >= least)


def between(least: int, most: int) -> Range:
    """Returns the range of whole numbers from `least` to `most`."""
    return Range(f"a whole number from {least:,} to {most:,}", lambda value: least <= value <= most)


COUNT: Final = at_least(0)
SOME: Final = at_least(1)
POSITIVE: Final = Range("a number above 0", lambda value: 0 < value < math.inf)
AMOUNT: Final = Range("a number of at least 0", lambda value: 0 <= value < math.inf)
CHANCE: Final = Range("a number in [0, 1]", lambda value: 0 <= value <= 1)
BELOW_ONE: Final = Range("a number in [0, 1)", lambda value: 0 <= value < 1)
UP_TO_ONE: Final = Range("a number in (0, 1]", lambda value: 0 < value <= 1)
INSIDE_ONE: Final = Range("a number in (0, 1)", lambda value: 0 < value < 1)
DAY: Final = Range("more than 0 and at most 86400 seconds", lambda value: 0 < value <= 86_400)

IF_SET: Final = "if set"
"""Marks a key that enters a run's name only if it differs from its default. Every new key gets this
mark, so that adding it renames no run."""

LOCAL: Final = "local"
"""Marks a key or table that may differ between the nodes of one run."""


_PREFIXES: Final = {"run": "", "federated": "fl.", "split": "md."}


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A table of settings that checks each field against its range whenever it is built."""

    def __post_init__(self) -> None:
        for name, key, allowed in _ranges(type(self)):
            if (value := getattr(self, name)) is not None:
                check(allowed.holds(value), key, allowed.expected, value)
        self._check()

    def _check(self) -> None:
        """Checks string formats and values that depend on each other. Subclasses override it."""


def declared(table: type[Table]) -> Iterator[tuple[str, Any, tuple[Any, ...]]]:
    """Yields (dotted key, type, `Annotated` metadata) for each setting in the class `table`.

    A nested table is yielded too, followed by its own settings.
    """
    own = next(base for base in table.__mro__ if Table in base.__bases__)
    word = own.__name__.removesuffix("Config").lower()
    for name, kind in own.__annotations__.items():
        bare, *marks = get_args(kind) if hasattr(kind, "__metadata__") else [kind]
        yield _PREFIXES.get(word, f"{word}.") + name, bare, tuple(marks)
        if isinstance(bare, type) and issubclass(bare, Table):
            yield from declared(bare)


@cache
def _ranges(table: type[Table]) -> list[tuple[str, str, Range]]:
    fields = list(declared(table))
    depth = fields[0][0].count(".")
    return [
        (key.rpartition(".")[2], key, mark)
        for key, _, marks in fields
        for mark in marks
        if isinstance(mark, Range) and key.count(".") == depth
    ]


def check(ok: bool, field: str, expected: str, value: object) -> None:
    """Raises a `ConfigError` unless `ok`, saying that the setting `field` has a wrong `value`.

    `expected` describes the valid values.
    """
    if not ok:
        if isinstance(value, float) and not math.isfinite(value):
            expected += ", and a finite number"
        raise ConfigError(expected=expected, got=f"`{value}`", at=field)
