"""Reads tables with one edge per row, as typed by hand or exported from spreadsheets."""

import re
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.header import ENDS, is_connected, note_footer, split_header
from p2pgan.overlay.parts import NUMERIC, Attributes, EdgePart, NodePart, Parts
from p2pgan.text.notes import note
from p2pgan.text.numbers import GROUPED, Notation, ambiguous, readings
from p2pgan.text.table import Row, Table

_ARROWS: Final = frozenset({"-", "--", "->", "<->", "\u2013", "\u2192", "\u2194"})
_MISSING: Final = frozenset({"", "-", "NA", "N/A", "n/a", "NaN", "nan", "NULL", "null", "None"})
_NO_ID: Final = re.compile(r"""^[,;"]|[,;]$|^#[A-Z/0]+[!?]?$|^\*[Vv]ertices$| (--|<?->) """)
"""Debris of a wrong separator, a failed formula or Pajek's format in place of a name."""

_LAYOUTS: Final = (
    "name the columns in a header, such as `source target weight`, and quote names with spaces; "
    "if each line is a node and its neighbors, begin the file with `# adjacency list`"
)


def table_parts(table: Table, comments: str, literals: Mapping[int, Attributes]) -> Parts:
    """The parts of a table of edges; nodes come in the order in which they are first named.

    Args:
        table: the rows.
        comments: the file's comment lines, in lower case.
        literals: further attributes of the edge in a line.
    Raises:
        OverlayError: for a row that is no edge, or that can be read in two ways.
    """
    if re.match(r"% *bip\b|%%matrixmarket matrix array", comments):
        got = f"`{comments.splitlines()[0][:80]}`"
        raise OverlayError(
            expected="edges within one set of nodes", got=got, at=f"{table.at}: line 1"
        )
    has_sizes = comments.startswith("%%matrixmarket")
    table = table._replace(rows=[_without_arrow(row) for row in table.rows[has_sizes:]])
    names, rows = split_header(table)
    if not names:
        is_konect = re.match(r"% *a?sym\b", comments) is not None
        names = [*ENDS, "weight", *["time"] * is_konect]
        if table.separator == "\t":  # several tabs align columns
            rows = [
                row if _is_gap(row) else Row(row.line, [*filter(None, row.cells)]) for row in rows
            ]
        if not (is_konect or has_sizes or re.search(r"\bweight|p2pgan nodes:", comments)):
            _check_no_neighbors(rows, table)
            _check_no_numbered_names(rows, table)
        _check_no_lists(rows, table)
    _check_no_total(rows, table)
    places: dict[str, str] = {}
    edges = list(_edges(table._replace(rows=rows), names, literals))
    for edge in edges:
        for end in (edge.source, edge.target):
            places.setdefault(str(end), edge.at)
    if ids := _whole_numbers(places):
        edges = [
            EdgePart(ids[str(e.source)], ids[str(e.target)], e.attributes, e.at) for e in edges
        ]
        places = {ids[name]: at for name, at in places.items()}
    _check_names(places)
    note_footer(rows, table)
    return Parts({}, [NodePart(name, {}, at) for name, at in places.items()], edges)


def _without_arrow(row: Row) -> Row:
    line, cells = row
    return Row(line, [cells[0], *cells[2:]]) if len(cells) > 2 and cells[1] in _ARROWS else row


def _is_gap(row: Row) -> bool:
    """Whether a row may be a name, an empty cell and a weight."""
    return len(row.cells) == 3 and bool(readings(row.cells[2]))


def _check_no_neighbors(rows: Sequence[Row], table: Table) -> None:
    """Refuses a third column of numbers that are as likely neighbors as weights."""
    long = [row for row in rows if len(row.cells) > 2]
    if not long or len({row.cells[0] for row in rows}) < len(rows):
        return
    if any(len({*cells}) < len(cells) or not "".join(cells).isdecimal() for _, cells in rows):
        return
    nodes = {cell for row in rows for cell in row.cells[:2]}
    known = [row.cells[2] in nodes for row in long]
    if len(long) < len(rows) or all(known) or (any(known) and not is_connected(rows)):
        raise OverlayError(
            expected="an edge list or an adjacency list",
            got=f"{table.shown(long[0])}, where `{long[0].cells[2]}` may be a weight or a neighbor",
            at=table.place(long[0]),
            hint=_LAYOUTS,
        )


def _check_no_numbered_names(rows: Sequence[Row], table: Table) -> None:
    """Refuses `Oslo Ward 1`, `Bern Ward 2` and so on, whose wards would be one node."""
    if table.separator != " " or len(rows) < 2 or len(rows[0].cells) != 3:
        return
    name = rows[0].cells[1]
    if name.isalpha() and all(row.cells[1:] == [name, str(n)] for n, row in enumerate(rows, 1)):
        got = f"{table.shown(rows[0])}, where `1` may be a weight or part of a name"
        raise OverlayError(expected="two node ids", got=got, at=table.place(rows[0]), hint=_LAYOUTS)


def _check_no_lists(rows: Sequence[Row], table: Table) -> None:
    """Refuses a second cell that lists other nodes, such as `b;c`."""
    sources = {row.cells[0] for row in rows}
    for row in rows:
        cell = "".join(row.cells[1:2])
        words = re.split(r"[,;|\s]+", cell)
        is_list = all if " " in cell else any  # `Paris, Texas` is a name
        if cell not in sources and is_list(word in sources for word in words):
            got = f"{table.shown(row)}, where `{cell[:80]}` may be one node or several"
            raise OverlayError(expected="two node ids", got=got, at=table.place(row), hint=_LAYOUTS)


def _check_no_total(rows: Sequence[Row], table: Table) -> None:
    if len(rows) > 1 and re.fullmatch(r"(?i)(total|sum):? [0-9.,]+", " ".join(rows[-1].cells[:2])):
        got, hint = table.shown(rows[-1]), "begin a row of totals with `#`"
        raise OverlayError(expected="an edge", got=got, at=table.place(rows[-1]), hint=hint)


def _edges(
    table: Table, names: Sequence[str], literals: Mapping[int, Attributes]
) -> Iterator[EdgePart]:
    values = (
        cell
        for row in table.rows
        for name, cell in zip(names, row.cells, strict=False)
        if name not in ENDS
    )
    notation = Notation(values, table.separator)
    for row in table.rows:
        at, cells = table.place(row), dict(zip(names, row.cells, strict=False))
        source, target = (cells.pop(end, "") for end in ENDS)
        if not source or not target:
            hint = "separate columns alike in all lines; begin titles, units and totals with `#`"
            raise OverlayError(expected="two node ids", got=table.shown(row), at=at, hint=hint)
        attributes = {
            name: _value(name, cell, notation, at)
            for name, cell in cells.items()
            if name and cell not in _MISSING
        }
        if len(row.cells) > len(names):
            got = f"{len(row.cells)}: {table.shown(row)}"
            raise OverlayError(
                expected=f"at most {len(names)} columns", got=got, at=at, hint=_LAYOUTS
            )
        yield EdgePart(source, target, {**attributes, **literals.get(row.line, {})}, at)


def _value(name: str, cell: str, notation: Notation, at: str) -> Any:
    number = notation.number(cell, at, OverlayError)
    if number is None and name in NUMERIC:
        raise OverlayError(
            expected=f"a number as `{name}`, or attributes such as `{{'latency_ms': 20.0}}`",
            got=f"`{cell[:80]}`",
            at=at,
            hint=_LAYOUTS,
        )
    return {"true": True, "false": False}.get(cell.lower(), cell) if number is None else number


def _whole_numbers(places: Mapping[str, str]) -> dict[str, str]:
    """Plain digits for ids that NumPy or pandas wrote as `2.0`; empty: there are none such."""
    values = {name: readings(name) for name in places}
    has_addresses = any(name.count(".") == 3 for name in places)
    if has_addresses or not all(values.values()):
        return {}
    if grouped := next(filter(GROUPED.fullmatch, places), None):
        raise ambiguous(OverlayError, grouped, places[grouped])
    ids = {}
    for name, found in values.items():
        value = min(found.values())
        if not float(value).is_integer() or re.fullmatch("[0-9]+[eE][0-9]+", name):  # room `2E1`
            return {}
        ids[name] = name if name.isascii() and name.isdecimal() else str(int(value))
    return ids if any(name != plain for name, plain in ids.items()) else {}


def _check_names(places: Mapping[str, str]) -> None:
    """Flags likely typos: without a node list, each would silently add a node."""
    spellings: dict[str, str] = {}
    for name, at in places.items():
        if _NO_ID.search(name):
            hint = "each line holds two names, separated as in the other lines"
            raise OverlayError(expected="a node id", got=f"`{name}`", at=at, hint=hint)
        if name in _MISSING:
            note(f"`{name}` is taken for a node, not for a missing value", at)
        folded = " ".join(unicodedata.normalize("NFKC", name).casefold().rstrip(".").split())
        if spellings.setdefault(folded, name) != name:
            note(
                f"`{spellings[folded]}` and `{name}` are spelled differently, and are two nodes", at
            )
