"""Parses numbers in regional notations: `1,234.5`, `1.234,5`, `1 234,5`."""

import re
import unicodedata
from collections.abc import Iterable
from typing import Final

from p2pgan.errors import P2PGanError

GROUPED: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}([.,'\u2019\s][0-9]{3})+")
"""A whole number with separators of thousands; or, like `1.000`, one with three decimals."""

_FORMS: Final = {
    mark: re.compile(
        rf"(?=[+-]?[{mark}]?[0-9])"
        rf"(?P<whole>[+-]?([0-9]*|[1-9][0-9]{{0,2}}([{other}'\u2019 ][0-9]{{3}})+))"
        rf"(?P<rest>([{mark}][0-9]*)?([eE][+-]?[0-9]+)?)"
    )
    for mark, other in (".,", ",.")
}
_SIGNS: Final = str.maketrans("\u2212\uff0e\uff0c", "-.,")
_LENGTH_MAX: Final = 100


def readings(text: str) -> dict[str, float]:
    """The value of a text under each decimal mark, `.` and `,`, that makes it a number."""
    if len(text) > _LENGTH_MAX:
        return {}
    if text.isdecimal():
        return dict.fromkeys(_FORMS, int(text))
    if not text.isascii():
        text = "".join(map(_ascii, text))
    found: dict[str, float] = {}
    for mark, form in _FORMS.items():
        if parts := form.fullmatch(text):
            plain = re.sub(r"[^-0-9]", "", parts["whole"]) + parts["rest"].replace(",", ".")
            found[mark] = float(plain) if parts["rest"] else int(plain)
    return found


def _ascii(sign: str) -> str:
    return " " if sign.isspace() else str(unicodedata.decimal(sign, sign)).translate(_SIGNS)


def ambiguous(error: type[P2PGanError], text: str, at: str) -> P2PGanError:
    """The error for a number that matches `GROUPED`."""
    values = " or ".join(f"{value:.15g}" for value in sorted({*readings(text).values()}))
    return error(
        expected="a number without separators of thousands",
        got=f"`{text}`",
        at=at,
        hint=values and f"did you mean {values}?",
    )


class Notation:
    """The decimal mark of a table, inferred from its unambiguous numbers.

    Args:
        cells: the table's values.
        separator: of its columns. Without other evidence a point is a decimal point, but not
            between semicolons, which spreadsheets write where it separates thousands.
    """

    def __init__(self, cells: Iterable[str], separator: str) -> None:
        self._marks = {
            mark for cell in {*cells} if len(found := readings(cell)) == 1 for mark in found
        }
        self._separator = separator

    def number(self, text: str, at: str, error: type[P2PGanError]) -> float | None:
        """The value of a cell; `None`: it is no number.

        Raises:
            error: if it has two values, and the table does not tell which.
        """
        found = readings(text)
        if len({*found.values()}) < 2:
            return next(iter(found.values()), None)
        if len(self._marks) == 1:
            return found[min(self._marks)]
        if not self._marks and "." in text and self._separator != ";":
            return found["."]
        raise ambiguous(error, text, at)
