"""Parses text tables: rows and cells by any separator, and numbers in regional notations."""

import csv
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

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


_FAILED: Final = r"N/A|NV$|(REF|VALUE|NAME|NUM|DIV/0|BEZUG|WERT)[!?]|(NV|[A-Z/0]+[!?])[\t,;|]"
_COMMENT: Final = re.compile(rf'\s*(#(?!{_FAILED})|%|//|```|"# )')
"""The start of a comment or a code fence; `#N/A` and `#REF!` are cells of a spreadsheet."""

_QUOTED: Final = re.compile(
    r"""(?<![^\s,;|])("[^"]*"|'[^']*'|\u201c[^\u201c\u201d]*\u201d)(?![^\s,;|])"""
)
_WORD: Final = re.compile(rf"{_QUOTED.pattern}|#.*|\S+")
_SPACED: Final = re.compile(
    r"[^\s,;|]+ +[^\s,;|]+\s+[-+]?[0-9]+([-+.,eE\s]+[0-9]+)*|\w+\t\w+ [0-9]+\.[0-9]+"
    r"|\(?[0-9]+(,[0-9]+)+\)? +\(?[0-9]+(,[0-9]+)+\)?"
)
"""Matches two words followed by numbers, or two coordinates. Commas and tabs in such lines do not
separate columns."""

_REMARKED: Final = re.compile(
    r'(\s*[^\s,;|"#]+\s+[^\s,;|"#]+(\s+[-+.0-9eE]+)?)\s+'
    rf"#(?![0-9]|[A-Z][0-9]*\b|[0-9a-fA-F]{{6}}\b|{_FAILED})[^\t]*"
)
"""Matches two words, an optional number and a comment. `#3`, `#B` and `#ff0000` are not
comments."""

_SAMPLE: Final = 1000
"""The number of lines that are examined to detect the separator."""


class Row(NamedTuple):
    """A non-empty row of a table file: its line number, and its cells without
    trailing empty ones."""

    line: int
    cells: list[str]


class Table(NamedTuple):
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


def table_of(lines: Sequence[str], at: str, error: type[P2PGanError]) -> Table:
    """Parses lines into a table, detecting the separator: tab, semicolon, comma, `|` or space.

    Comments, empty rows and empty columns at the left are left out. Cells lose their quotes and the
    spaces around them, and are Unicode-normalized (NFC). `at` is the file's name, for messages.

    Raises:
        error: if a quote is not closed.
    """
    lines = [_without_comment(line) for line in lines]
    if lines and (declared := re.fullmatch(r'"?sep=([,;|\t ])"?[,;\s]*', lines[0])):
        separator, lines = declared[1], ["", *lines[1:]]
    else:
        separator = _separator([line for line in lines if line.strip()][:_SAMPLE])
    split = _words(lines) if separator == " " else _fields(lines, separator, at, error)
    rows = []
    for line, fields in split:
        cells = [_tidy(cell) for cell in fields]
        while cells and not cells[-1]:
            cells.pop()
        if any(cell.strip("-=:") for cell in cells):  # skip empty rows and ruler lines
            rows.append(Row(line, cells))
    if margin := min(
        (next(i for i, cell in enumerate(row.cells) if cell) for row in rows), default=0
    ):
        rows = [Row(line, cells[margin:]) for line, cells in rows]
    return Table(rows, separator, at)


def is_comment(line: str) -> bool:
    return _COMMENT.match(line) is not None


def _without_comment(line: str) -> str:
    if is_comment(line):
        return ""
    return match[1] if "#" in line and (match := _REMARKED.fullmatch(line)) else line


def column_name(cell: str) -> str:
    """Converts a header cell to a key: `Latency (s)` becomes `latency_s`."""
    return re.sub(r"\W+", "_", cell.casefold()).strip("_")


def _separator(lines: Sequence[str]) -> str:
    bare = [
        re.split(r"\s#\s", re.sub(r"\[[^][]*\]", "q", _QUOTED.sub("q", line)))[0].strip()
        for line in lines
    ]
    if _has_spaced_weights(bare) or _has_marked_names(bare):
        return " "
    votes: Counter[str] = Counter()
    for line in bare:
        is_spaced = _SPACED.fullmatch(line) or (" " in line and re.fullmatch(r"[-+0-9.\s]+", line))
        marks = (
            []
            if is_spaced
            else [mark for mark in "\t;,|" if mark in re.sub(r"([,;])\t", r"\1", line)]
        )
        if marks:
            votes.update(marks)
        elif len(line.split()) > 1:
            votes[" "] += 1
    best = max("\t;,| ", key=votes.__getitem__) if votes else " "
    # Mixed: split at tabs only if names have spaces.
    if best in "\t " and votes["\t"] and votes[" "]:
        needs_tabs = any(
            "\t" in line and re.search(r"[^\s\d] +\S", line) and not _SPACED.fullmatch(line)
            for line in bare
        )
        return "\t" if needs_tabs else " "
    return best


def _has_spaced_weights(lines: Sequence[str]) -> bool:
    """Returns whether an edge list has a tab between two node names but a space before the weight.

    In `a<TAB>b 2`, the second name could also be `b 2`. It is taken to be `b`, with the edge weight
    2, if `b` also starts a line.
    """
    if not all(re.fullmatch(r"[^\s,;|]+\t[^\s,;|]+( +[0-9.]+)?", line) for line in lines):
        return False
    rows = [line.split() for line in lines]
    named = {row[0] for row in rows} & {row[1] for row in rows if len(row) == 3}
    return bool(named) and all(row[0] != row[1] for row in rows)


def _has_marked_names(lines: Sequence[str]) -> bool:
    """Returns whether the lines are space-separated pairs of names that contain `,`, `;` or `|`.

    An example is `a|1 b|1`, which must not be split at `|`. The lines are read this way if some
    name occurs in both columns, or if all names end in a number.
    """
    word = r"[^\s,;|]+(?:[,;|][^\s,;|]+)+"
    if not lines or not all(re.fullmatch(rf"{word} +{word}( +[0-9.]+)?", line) for line in lines):
        return False
    rows = [line.split() for line in lines]
    if {row[0] for row in rows} & {row[1] for row in rows}:
        return True
    return all(re.fullmatch(r"\D+[0-9]+", word) for row in rows for word in row[:2])


def _words(lines: Sequence[str]) -> Iterator[Row]:
    for number, line in enumerate(lines, 1):
        words = (match[0] for match in _WORD.finditer(line))
        yield Row(number, [word for word in words if word[0] != "#" or not is_comment(word)])


def _fields(
    lines: Sequence[str], separator: str, at: str, error: type[P2PGanError]
) -> Iterator[Row]:
    # A quote that is never closed swallows the empty line that is added here.
    bare = (_without_remark(line, separator) + "\n" for line in (*lines, ""))
    reader = csv.reader(bare, delimiter=separator, skipinitialspace=True)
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


def _without_remark(line: str, separator: str) -> str:
    """Removes a trailing comment outside quotes. `Ward #3` and `#REF!` are not comments."""
    if match := re.match(r'((?:"[^"]*"|[^"])*?)(\s#|(?<![0-9])\s%)\s', line):
        line = match[1]
    quoted, quote, rest = line.rpartition('"')
    rest = re.split(r"\s#\s", rest, maxsplit=1)[0]
    cells, mark, last = rest.rpartition(separator)
    return (
        quoted + quote + cells + mark + re.split(r"(?<=\S) +#[A-Z]?[a-z]|^# ", last, maxsplit=1)[0]
    )


def _tidy(cell: str) -> str:
    cell = cell.strip()
    if _QUOTED.fullmatch(cell):
        cell = cell[1:-1].strip()
    return unicodedata.normalize("NFC", cell).replace("\u00a0", " ")
