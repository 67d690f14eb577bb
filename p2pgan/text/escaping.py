"""Escapes untrusted text for terminals, spreadsheets, Markdown, shells and matplotlib."""

import os
import re
from typing import TYPE_CHECKING, Final

from p2pgan.system.shell import quoted

if TYPE_CHECKING:
    from matplotlib.figure import Figure

_NUMBER: Final = re.compile(r"[+-]?[0-9]+(\.[0-9]+)?([eE][+-]?[0-9]+)?")
_FORMULA: Final = re.compile(r"(^|[;\t\n])(?=[ \"]*[-=+@\uff0d\uff1d\uff0b\uff20])")
_MARKDOWN: Final = re.compile(r"[\\`*\[\]<>&~$#]|(?<![^\W_])_|_(?![^\W_])")


def printable(text: str) -> str:
    """Escapes control characters, which a terminal would execute."""
    if text.isprintable():
        return text
    return "".join(
        mark if mark.isprintable() else mark.encode("unicode_escape", "replace").decode()
        for mark in text
    )


def csv_cell(value: object) -> object:
    """Escapes a value for a CSV file, so that a spreadsheet does not run it as a formula.

    An apostrophe is put before text that looks like a formula, also after a semicolon or a tab,
    which start a new cell in many locales. Carriage returns become line feeds, which every version
    of `csv.writer` quotes.
    """
    if not isinstance(value, str) or _NUMBER.fullmatch(value):
        return value
    return _FORMULA.sub(r"\1'", value.replace("\r\n", "\n").replace("\r", "\n"))


def markdown_text(text: str) -> str:
    """Escapes text so that Markdown shows it literally, on one line."""
    return _MARKDOWN.sub(r"\\\g<0>", printable(text))


def markdown_code(text: str) -> str:
    """Wraps text in a Markdown code span that its own backticks cannot close."""
    longest = max(map(len, re.findall("`+", text)), default=0)
    fence, space = "`" * (longest + 1), " " if longest else ""
    return f"{fence}{space}{printable(text)}{space}{fence}"


def shell_word(word: str | os.PathLike[str]) -> str:
    """Quotes a name or path as one argument of a shell command that the user will paste."""
    text = os.fspath(word)
    is_like_option = not isinstance(word, str) and text.startswith("-")
    return quoted(f"./{text}" if is_like_option else text)


def without_mathtext(figure: Figure) -> None:
    """Stops matplotlib from reading `$` in a figure's texts as math, except in labels like 10^3."""
    from matplotlib.text import Text

    for text in figure.findobj(Text):
        is_power = re.fullmatch(
            r"\$\\mathdefault\{([\d.]+\\times)?10\^\{-?\d+\}\}\$", text.get_text()
        )
        if "$" in text.get_text() and not is_power:
            text.set_parse_math(False)
