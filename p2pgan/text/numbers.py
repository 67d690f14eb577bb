"""Parses numbers in regional notations: `1,234.5`, `1.234,5`, `1 234,5`."""

import re
import unicodedata
from collections.abc import Iterable
from typing import Final

from p2pgan.errors import P2PGanError

GROUPED: Final = re.compile(r"[+-]?[1-9][0-9]{0,2}([.,'\u2019\s][0-9]{3})+")
"""Matches an integer with thousands separators, which may also be a decimal such as `1.000`."""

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
    """Parses a number twice: with `.` and with `,` as the decimal mark.

    Returns the value for each mark under which the text is valid. For example, `1,234` gives `{".":
    1234, ",": 1.234}`, and text that is not a number gives `{}`.
    """
    if len(text) > _LENGTH_MAX:
        return {}
    if text.isdecimal():
        return dict.fromkeys(_FORMS, int(text))
    if not text.isascii():
        text = "".join(map(_ascii, text))
    values: dict[str, float] = {}
    for mark, form in _FORMS.items():
        if parts := form.fullmatch(text):
            plain = re.sub(r"[^-0-9]", "", parts["whole"]) + parts["rest"].replace(",", ".")
            values[mark] = float(plain) if parts["rest"] else int(plain)
    return values


def _ascii(sign: str) -> str:
    return " " if sign.isspace() else str(unicodedata.decimal(sign, sign)).translate(_SIGNS)


def ambiguous(error: type[P2PGanError], text: str, at: str) -> P2PGanError:
    """Returns an `error` for a number such as `1,234`, which could mean 1234 or 1.234."""
    values = " or ".join(f"{value:.15g}" for value in sorted({*readings(text).values()}))
    return error(
        expected="a number without thousands separators",
        got=f"`{text}`",
        at=at,
        hint=values and f"did you mean {values}?",
    )


class Notation:
    """Parses the numbers of a table, inferring whether its decimal mark is `.` or `,`.

    Args:
        cells: the table's values. Those that can be read in only one way reveal the mark.
        separator: the column separator. If no cell reveals the mark, it is taken to be `.`, except
            in semicolon-separated tables, where `.` often separates thousands.
    """

    def __init__(self, cells: Iterable[str], separator: str) -> None:
        self._marks = {
            mark for cell in {*cells} if len(values := readings(cell)) == 1 for mark in values
        }
        self._separator = separator

    def number(self, text: str, at: str, error: type[P2PGanError]) -> float | None:
        """Returns the numeric value of a cell, or `None` if it is not a number.

        Raises:
            error: if the cell is ambiguous and the table does not reveal its decimal mark.
        """
        values = readings(text)
        if len({*values.values()}) < 2:
            return next(iter(values.values()), None)
        if len(self._marks) == 1:
            return values[min(self._marks)]
        if not self._marks and "." in text and self._separator != ";":
            return values["."]
        raise ambiguous(error, text, at)
