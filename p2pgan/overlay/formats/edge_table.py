"""Reads tables with one edge in each row, as typed by hand or saved from spreadsheets.

Such a table declares no nodes, so a title, a header or a typo that is taken for an edge would add
some. Only a header and the titles above it are left out. Any other doubtful row is an error.
"""

import re
import unicodedata
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import NUMERIC, Attributes, RawEdge, RawGraph, RawNode
from p2pgan.overlay.properties import with_bytes
from p2pgan.text.numbers import GROUPED, number_in, readings
from p2pgan.text.table import Row, TextTable, column_name

_ENDS: Final = ("source", "target")
_AFFIX: Final = "(_|node|id|name|site|host)*"
_END_NAMES: Final = {
    "source": re.compile(f"{_AFFIX}(source|src|from|origin|sender|von|quelle){_AFFIX}"),
    "target": re.compile(f"{_AFFIX}(target|tgt|dst|dest(ination)?|to|receiver|nach|ziel){_AFFIX}"),
}

_HEAD_MAX: Final = 20
"""The number of leading rows that are searched for the header."""

_MISSING: Final = frozenset({"", "-", "NA", "N/A", "n/a", "NaN", "nan", "NULL", "null", "None"})
_NO_ID: Final = re.compile(r"""^['"*#\u201c]|^[(\[][^)\]]*$|^(--|<?->)$| (--|<?->) |[\t;|]|^,|,$""")
"""Matches what results from a wrong separator or quote, a failed formula, an arrow or brackets."""

_LAYOUTS: Final = (
    "add a header such as `source,target,weight`, with the same separator as in all rows, and "
    "begin lines that are not edges with `#`. If each line lists a node and its neighbors, begin "
    "the file with `# adjacency list`"
)


def table_parts(
    table: TextTable, lines: Sequence[str], literals: Mapping[int, Attributes]
) -> RawGraph:
    """Parses a table of edges. Nodes are ordered by their first appearance.

    Args:
        table: the rows.
        lines: the file's lines, with its comments.
        literals: additional edge attributes, by line number.
    Raises:
        OverlayError: if a row is not an edge, or is ambiguous.
    """
    kind = lines[0].lower()
    if re.match(r"% *bip\b|%%matrixmarket matrix array", kind):
        message = f"cannot read a bipartite graph or a dense Matrix Market file: `{kind[:80]}`"
        raise OverlayError(message=message, at=f"{table.at}: line 1")
    has_sizes = kind.startswith("%%matrixmarket")
    names, rows = _split_header(table._replace(rows=table.rows[has_sizes:]), lines)
    table = table._replace(rows=rows)
    edges = [_edge(table, row, names or [*_ENDS, "weight"], literals) for row in rows]
    places: dict[str, str] = {}
    for edge in edges:
        for end in (edge.source, edge.target):
            places.setdefault(str(end), edge.at)
    _check_names(places)
    if rows and not has_sizes:
        ends = [(str(edge.source), str(edge.target)) for edge in edges]
        if not names:
            _check_apart(table, ends, 0, "a title, a header")
            _check_layout(table)
        _check_apart(table, ends, -1, "a footer")
    return RawGraph({}, [RawNode(name, {}, at) for name, at in places.items()], edges)


def _split_header(table: TextTable, lines: Sequence[str]) -> tuple[list[str], list[Row]]:
    """Returns the names of the columns, or none, and the rows without header and titles.

    The header may be the comment above the first row, as `numpy.savetxt` writes it.
    """
    rows = table.rows
    for index, row in enumerate(rows[:_HEAD_MAX]):
        names = _column_names(row.cells)
        # `Links from Oslo to Rome` is a title.
        if names and (table.separator != " " or len(names) <= max(3, len(rows[-1].cells) + 1)):
            [(name, count)] = Counter(filter(None, names)).most_common(1)
            if count > 1:
                raise _doubt(table, row, f"the column `{name}` appears twice")
            # Joining files repeats the header, and sorting moves edges above it.
            body = [one for one in rows[index:] if one.cells != row.cells]
            counts = Counter(c for one in (*rows[:index], *body) for c in one.cells[:2] if c)
            body[:0] = [one for one in rows[:index] if any(counts[c] > 1 for c in one.cells[:2])]
            kinds = {tuple(bool(readings(cell)) for cell in one.cells) for one in body}
            if kinds and all(len(one) < len(names) and one[:2] == (False, True) for one in kinds):
                raise _doubt(table, body[0], "the rows lack a column of the header")
            return names, body
    if rows and rows[0].line > 1:
        names = _column_names(re.findall(r"[^\s,;|#%]+", lines[rows[0].line - 2]))
        if len(names) == len(rows[0].cells) and {*names} <= {*_ENDS, *NUMERIC, "id"}:
            return names, rows
    return [], rows


def _column_names(cells: Sequence[str]) -> list[str]:
    """Returns a header's names with `source` and `target` among them; none for another row."""
    # A percent sign is a unit, as in `Loss (%)`.
    names = [column_name(with_bytes(one[:1] + one[1:].replace("%", " percent"))) for one in cells]
    for end, pattern in _END_NAMES.items():
        if not (alike := [name for name in names if pattern.fullmatch(name)]):
            return []
        names[names.index(end if end in alike else alike[0])] = end
    return names


def _doubt(table: TextTable, row: Row, message: str) -> OverlayError:
    return OverlayError(message=message, at=table.place(row), hint=_LAYOUTS)


def _edge(
    table: TextTable, row: Row, names: Sequence[str], literals: Mapping[int, Attributes]
) -> RawEdge:
    at, cells = table.place(row), dict(zip(names, row.cells, strict=False))
    source, target = (cells.pop(end, "") for end in _ENDS)
    is_total = re.fullmatch(r"(?i)(total|sum):? [0-9.,]+", f"{source} {target}")
    if not source or not target or is_total:
        raise OverlayError(expected="two node ids", got=table.shown(row), at=at, hint=_LAYOUTS)
    attributes = {
        name: _value(name, cell, table.separator, at)
        for name, cell in cells.items()
        if name and cell not in _MISSING
    }
    if len(row.cells) > len(names):
        raise _doubt(table, row, f"{table.shown(row)} has more than {len(names)} columns")
    return RawEdge(_id(source), _id(target), {**attributes, **literals.get(row.line, {})}, at)


def _id(cell: str) -> str:
    """Returns a node's id. NumPy and pandas write the node `2` as `2.0` or `2.000e+00`."""
    is_float = re.fullmatch(r"[0-9]{1,15}\.0|[0-9]\.[0-9]+e\+0[0-9]", cell)
    return str(int(float(cell))) if is_float and float(cell).is_integer() else cell


def _value(name: str, cell: str, separator: str, at: str) -> Any:
    number = number_in(cell, at, OverlayError, separator)
    if number is None and name in NUMERIC:
        expected = f"a number in the column `{name}`, or attributes such as `{{'latency_ms': 20}}`"
        hint = f"write a number without its unit, or leave the cell empty. Otherwise, {_LAYOUTS}"
        raise OverlayError(expected=expected, got=f"`{cell[:80]}`", at=at, hint=hint)
    return {"true": True, "false": False}.get(cell.lower(), cell) if number is None else number


def _check_names(places: Mapping[str, str]) -> None:
    """Rejects malformed names and those that look like typos. `places` maps each to its line."""
    spellings: dict[str, str] = {}
    for name, at in places.items():
        if _NO_ID.search(name) or name in _MISSING or (GROUPED.fullmatch(name) and len(name) < 12):
            raise OverlayError(expected="a node id", got=f"`{name}`", at=at, hint=_LAYOUTS)
        words = unicodedata.normalize("NFKC", name).casefold().rstrip(".").split()
        other = spellings.setdefault(" ".join(words), name)
        if other != name and len(name) > 1:
            raise OverlayError(
                message=f"cannot tell if `{other}` and `{name}` are one node or two",
                at=at,
                hint="spell one node alike everywhere, or rename one of the two",
            )


def _check_apart(table: TextTable, ends: Sequence[tuple[str, str]], place: int, what: str) -> None:
    """Raises `OverlayError` if an edge has names of its own, unlike those of all other edges."""
    others = {name for edge in ends if edge != ends[place] for name in edge}
    is_unlike = not {*map(_shape, ends[place])} <= {*map(_shape, others)}
    if others and others.isdisjoint(ends[place]) and is_unlike:
        row = table.rows[place]
        raise _doubt(table, row, f"cannot tell if {table.shown(row)} is {what} or an isolated edge")


def _shape(name: str) -> str:
    """Returns a name without its last number or letter, in which similar names differ."""
    return re.sub(r"\d+$|[^\W\d]$", lambda end: "0a"[end[0].isalpha()], name)


def _check_layout(table: TextTable) -> None:
    """Raises `OverlayError` if a row without a header may mean something other than an edge."""
    first, *rest = rows = table.rows
    sources = {row.cells[0] for row in rows}
    nodes = {cell for row in rows for cell in row.cells[:2]}
    counts = [str(len({cell for row in rest for cell in row.cells[:2]})), str(len(rest))]
    # A descending list such as `3 2`, `2 1`, `1 0` matches its own counts by chance.
    if first.cells == counts and rest[0].cells[0] != counts[1]:
        raise _doubt(table, first, f"{table.shown(first)} may be the numbers of nodes and edges")
    counting = [[first.cells[1], str(number + 1)] for number in range(len(rows))]
    if table.separator == " " and rest and [row.cells[1:] for row in rows] == counting:
        raise _doubt(table, first, "cannot tell if `1` is a weight or part of a name")
    may_list = len(sources) == len(rows) and all(
        len({*cells}) == len(cells) and "".join(cells).isdecimal() for _, cells in rows
    )
    is_ragged = len({len(row.cells) for row in rows}) > 1
    for row in rows:
        if may_list and row.cells[2:] and (is_ragged or row.cells[2] in nodes):
            raise _doubt(table, row, f"cannot tell if `{row.cells[2]}` is a weight or a neighbor")
        if _may_be_several(row.cells[1], sources, table.separator):
            raise _doubt(table, row, f"cannot tell if `{row.cells[1]}` is one node or several")


def _may_be_several(cell: str, sources: set[str], separator: str) -> bool:
    """Returns whether a name may hold other names or a weight, after a second kind of separator."""
    first, *rest = words = re.split(r"[,\s]+", cell)
    if not rest or cell in sources:
        return False
    if " " not in cell:  # `Paris, Texas` is a name
        return not sources.isdisjoint(words)
    is_weighted = separator == "\t" and bool(readings(rest[-1]))
    return separator == "|" or (first in sources and (is_weighted or sources.issuperset(rest)))
