"""Reads numbers as people type them, and refuses those that have two readings."""

import re
from typing import Final

from p2pgan.errors import P2PGanError

GROUPED: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}([.,'\u2019\s][0-9]{3})+")
"""Matches an integer with thousands separators, which may also be a decimal such as `1.000`."""


_NUMBER: Final = re.compile(r"[+-]?([0-9]{1,50}([.,][0-9]*)?|[.,][0-9]+)([eE][+-]?[0-9]+)?")


def readings(text: str) -> dict[str, float]:
    """Returns what a text may mean as a number, by the decimal mark under which it does.

    For example, `1,234` gives `{".": 1234, ",": 1.234}`, and a word gives `{}`.
    """
    values: dict[str, float] = {}
    if GROUPED.fullmatch(text[:50]):
        values = {mark: int(re.sub(r"[^-0-9]", "", text[:50])) for mark in ".," if mark not in text}
    if _NUMBER.fullmatch(text):
        value = int(text) if text.lstrip("+-").isdecimal() else float(text.replace(",", "."))
        values |= {mark: value for mark, other in (".,", ",.") if other not in text}
    return values


def ambiguous(error: type[P2PGanError], text: str, at: str) -> P2PGanError:
    """Returns an `error` for a number such as `1,234`, which could mean 1234 or 1.234."""
    values = " or ".join(f"{value:.15g}" for value in sorted({*readings(text).values()}))
    return error(
        expected="a number without thousands separators",
        got=f"`{text}`",
        at=at,
        hint=values and f"did you mean {values}?",
    )


def number_in(cell: str, at: str, error: type[P2PGanError], separator: str = ",") -> float | None:
    """Returns the number in a cell, with a decimal point or comma, or `None` for other text.

    Raises:
        error: if it may have a thousands separator. A point may be one if semicolons separate the
            table's columns.
    """
    values = readings(cell)
    if len({*values.values()}) > 1 and ("," in cell or separator == ";"):
        raise ambiguous(error, cell, at)
    return values.get(".", values.get(","))
