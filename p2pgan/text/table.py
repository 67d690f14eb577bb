"""Splits text tables into rows and cells."""

import csv
import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from p2pgan.errors import P2PGanError

_FAILED: Final = r"N/A|NV$|(REF|VALUE|NAME|NUM|DIV/0|BEZUG|WERT)[!?]|(NV|[A-Z/0]+[!?])[\t,;|]"
_COMMENT: Final = re.compile(rf'\s*(#(?!{_FAILED})|%|//|```|"# )')
"""The start of a comment or a code fence; `#N/A` and `#REF!` are cells of a spreadsheet."""

_QUOTED: Final = r'(?<![^\s,;|])"(""|[^"])*("|(?P<open>$))'

_REMARK: Final = r"\s#\s|(?<![0-9])\s%\s| #(?=[A-Z]?[a-z][^\t,;|]*$)"
"""The start of a comment at the end of a line. `Ward #3` and `#REF!` are none."""

_REMARK_AFTER_WORDS: Final = rf"\s#(?!{_FAILED})"
"""The same where spaces separate the cells."""

_SPACED: Final = re.compile(r"[^\s,;|]+ +[^\s,;|]+\s+[-+]?[0-9][-+.,eE\s0-9]*")
"""Two words and then numbers, in which a comma or a tab separates no columns."""

_SAMPLE: Final = 1000
"""The number of lines that are examined to detect the separator."""


class Row(NamedTuple):
    """A non-empty row of a table file: its line number, and its cells without
    trailing empty ones."""

    line: int
    cells: list[str]


class TextTable(NamedTuple):
    """A parsed table file: its rows, its column separator, and the file's name (`at`)."""

    rows: list[Row]
    separator: str
    """The column separator. A space stands for any whitespace."""
    at: str

    def place(self, row: Row) -> str:
        """Returns the row's file and line, for error messages."""
        return f"{self.at}: line {row.line}"

    def shown(self, row: Row) -> str:
        """Returns the row's text, shortened and quoted for error messages."""
        return f"`{self.separator.join(row.cells)[:80]}`"


def table_of(
    lines: Sequence[str], at: str, error: type[P2PGanError], *, has_remarks: bool = True
) -> TextTable:
    """Parses lines into a table, whose separator is a tab, a semicolon, a comma, `|` or space.

    Comments, empty rows and empty columns at the left are left out. Cells lose their quotes and the
    spaces around them, and are Unicode-normalized (NFC). `at` is the file's name, for messages.
    Without `has_remarks`, only a table of words can have comments at the ends of its lines.

    Raises:
        error: if a quote is not closed, or a `#` may as well be part of a cell.
    """
    whole, lines = lines, [*_uncommented(lines, has_remarks=has_remarks)]
    if lines and (declared := re.fullmatch(r'"?sep=([,;|\t ])"?[,;\s]*', lines[0])):
        separator, lines = declared[1], ["", *lines[1:]]
    else:
        separator = _separator([line for line in lines if line.strip()][:_SAMPLE])
    if separator == " ":
        lines = [" ".join(_before(_REMARK_AFTER_WORDS, line).split()) for line in lines]
    elif has_remarks:
        _check_remarks(whole, lines, at, error)
    rows = []
    for line, fields in _fields(lines, separator, at, error):
        cells = [unicodedata.normalize("NFC", one).replace("\u00a0", " ").strip() for one in fields]
        while cells and not cells[-1]:
            cells.pop()
        if any(cell.strip("-=:") for cell in cells):  # skip empty rows and ruler lines
            rows.append(Row(line, cells))
    firsts = (next(i for i, cell in enumerate(row.cells) if cell) for row in rows)
    margin = min(firsts, default=0)
    return TextTable([Row(line, cells[margin:]) for line, cells in rows], separator, at)


def is_comment(line: str) -> bool:
    return _COMMENT.match(line) is not None


def _uncommented(lines: Sequence[str], *, has_remarks: bool) -> Iterator[str]:
    """Yields the lines without comments. A line that continues a quoted cell stays whole."""
    is_in_cell = False
    for line in lines:
        if is_in_cell:
            kept = line
        elif is_comment(line):
            kept = ""
        else:
            kept = _before(_REMARK, line) if has_remarks else line
        if '"' in kept:
            quoted = re.finditer(_QUOTED, '"' * is_in_cell + kept)
            is_in_cell = any(one["open"] is not None for one in quoted)
        yield kept


def _check_remarks(
    whole: Sequence[str], kept: Sequence[str], at: str, error: type[P2PGanError]
) -> None:
    """Refuses a comment that may be the end of a name, as in `Ward # 1`."""
    for number, (line, cells) in enumerate(zip(whole, kept, strict=True), 1):
        if cells.strip() and re.fullmatch(r"\s#\s[0-9]+\s*([\t,;|].*)?", line[len(cells) :]):
            raise error(
                message="this `#` may begin a comment, or be part of a cell",
                at=f"{at}: line {number}",
                hint="put the cell in double quotes, or remove the comment",
            )


def _before(remark: str, line: str) -> str:
    """Returns a line up to the first `remark` that stands outside a quoted cell."""
    found = re.finditer(f"{_QUOTED}|(?P<remark>{remark})", line)
    return next((line[: one.start()] for one in found if one["remark"]), line)


def column_name(cell: str) -> str:
    """Converts a header cell to a key: `Latency (s)` becomes `latency_s`."""
    return re.sub(r"\W+", "_", cell.casefold()).strip("_")


def _separator(lines: Sequence[str]) -> str:
    """Returns the separator that most lines have outside their quotes."""
    votes = Counter[str]()
    for line in lines:
        bare = re.sub(r'"[^"]*"', "q", line).replace(",\t", ",").replace(";\t", ";").strip()
        marks = [mark for mark in "\t;,|" if mark in bare and not _SPACED.fullmatch(bare)]
        votes.update(marks or " " * (" " in bare))
    return max("\t;,| ", key=votes.__getitem__) if votes else " "


def _fields(
    lines: Sequence[str], separator: str, at: str, error: type[P2PGanError]
) -> Iterator[Row]:
    # A quote that is never closed swallows the empty line that is added here.
    ended = (f"{line}\n" for line in (*lines, ""))
    reader = csv.reader(ended, delimiter=separator, skipinitialspace=True)
    number = 1
    try:
        for cells in reader:
            if cells and reader.line_num > len(lines):
                raise csv.Error("a quote is not closed")
            yield Row(number, cells)
            number = reader.line_num + 1
    except csv.Error as failure:
        raise error(
            message=f"cannot split this line into columns: {failure}", at=f"{at}: line {number}"
        ) from None
