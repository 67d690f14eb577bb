"""Detection of titles and the header row above the edges of a table.

A row is a title or a header only if it names no node of the other rows. One that may as well
be an edge is an error.
"""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.parts import NUMERIC
from p2pgan.text.notes import note
from p2pgan.text.numbers import readings
from p2pgan.text.table import Row, Table, column_name

ENDS: Final = ("source", "target")

_AFFIX: Final = "(_|node|id|name|site|host)*"
_END_NAMES: Final = (
    re.compile(f"{_AFFIX}(source|src|from|origin|sender|von|quelle){_AFFIX}"),
    re.compile(f"{_AFFIX}(target|tgt|dst|dest|destination|to|receiver|nach|ziel|cible){_AFFIX}"),
)
_PAIRED: Final = re.compile(
    r"(node|vertex|peer|site|host|id|v|column)_?[1a] \1_?[2b]|u v|start end"
)
"""Pairs of column names that could also be node names."""

_LEADING: Final = "(edge|link)?_?(id|no|nr|index)?|" + "|".join(sorted(NUMERIC))
"""Names of a first column that holds no nodes."""

_HEAD_MAX: Final = 20
"""Rows among which titles and the header are looked for."""


def split_header(table: Table) -> tuple[list[str], list[Row]]:
    """Returns the column names (including `ENDS`; empty without a header) and the edge rows.

    Raises:
        OverlayError: for a row that may be a header or an edge, and for a column that comes twice.
    """
    rows = _without_index(table)
    counts = Counter(cell for cells in {tuple(row.cells) for row in rows} for cell in {*cells})
    for index, row in enumerate(rows[:_HEAD_MAX]):
        names = _known_names(row, counts)
        if names and not (table.separator == " " and _is_sentence(names, rows[-1])):
            # Sorting moves edges above the header, and joining files repeats it.
            above = [one for one in rows[:index] if _is_edge(one, names, counts)]
            for title in (one for one in rows[:index] if one not in above):
                note(f"{table.shown(title)} is taken for a title", table.place(title))
            below = [one for one in rows[index:] if one.cells != row.cells]
            return _checked(names, row, table), above + below
    for _ in range(_HEAD_MAX):
        if len(rows) < 2 or not _is_title(rows[0], rows[-1], counts):
            break
        note(f"{table.shown(rows[0])} is taken for a title", table.place(rows[0]))
        rows = rows[1:]
    ends = rows[0].cells[:2] if len(rows) > 1 else []
    if ends and not readings(ends[0]) and all(counts[end] == 1 for end in ends):
        first, *rest = rows
        if re.fullmatch("(id|node|name) (label|name|address|ip)", " ".join(ends).lower()):
            got = f"one of nodes: {table.shown(first)}"
            raise OverlayError(expected="a table of edges", got=got, at=table.place(first))
        if _is_header(first, rest):
            note(f"{table.shown(first)} is taken for a header", table.place(first))
            names = [*ENDS, *map(column_name, first.cells[2:])]
            return _checked(names, first, table) if first.cells[2:] else [], rest
        _check_is_edge(rows, table)
    elif len(rows) > 2:
        _check_no_sizes(rows, table)
    return [], rows


def with_commented_header(table: Table, lines: Sequence[str]) -> Table:
    """Promotes a NumPy-style comment above the first row to a header, if it adds information."""
    if not table.rows or table.rows[0].line < 2:
        return table
    line, first = table.rows[0]
    head = Row(line - 1, re.findall(r"[^\s,;|#%]+", lines[line - 2]))
    names = _known_names(head, Counter())
    if len(names) != len(first) or _known_names(table.rows[0], Counter()):
        return table
    others = {*names} - {*ENDS}
    is_news = others and others <= {*NUMERIC, "id"} and names != [*ENDS, "weight"]
    return table._replace(rows=[head, *table.rows]) if is_news else table


def _without_index(table: Table) -> list[Row]:
    """pandas and R count the rows in a first column, whose header is empty or left out."""
    rows = table.rows
    if len(rows) < 3:
        return rows
    (line, head), *rest = rows
    if head in (["0", "1"], ["0", "1", "2"]) and not any(
        readings(cell) for row in rest for cell in row.cells[:2]
    ):  # columns without names, which pandas numbers
        note(f"{table.shown(rows[0])} is taken for a header", table.place(rows[0]))
        return [Row(line, [*ENDS, "weight"]), *rest]
    start = int(rest[0].cells[0] == "1")
    if not all(row.cells[0] == str(n) and len(row.cells) > 2 for n, row in enumerate(rest, start)):
        return rows
    if head[:3] in (["", "0", "1"], ["", "V1", "V2"]):
        head = [*ENDS, *(["weight"] if len(head) == 4 else head[3:])]
    elif not head[0]:
        head = head[1:]
    elif len(head) != 2 or any(map(readings, (*head, *(row.cells[2] for row in rest)))):
        return rows
    return [Row(line, head), *(Row(row.line, row.cells[1:]) for row in rest)]


def _is_sentence(names: Sequence[str], last: Row) -> bool:
    """Whether the names are a title such as `Links from Oslo to Rome`."""
    return abs(names.index("source") - names.index("target")) > 1 and len(names) > len(last.cells)


def is_connected(rows: Sequence[Row]) -> bool:
    """Whether the first two columns form a connected graph."""
    graph = nx.Graph()
    graph.add_edges_from(row.cells[:2] for row in rows if len(row.cells) > 1)
    return bool(graph) and bool(nx.is_connected(graph))


def _known_names(row: Row, counts: Counter[str]) -> list[str]:
    names = [column_name(cell) for cell in row.cells]
    if not any(map(_END_NAMES[0].fullmatch, names)):
        for place in range(1, len(names) - 1):  # such as `id node1 node2`
            pair = " ".join(names[place : place + 2])
            if _PAIRED.fullmatch(pair) and re.fullmatch(_LEADING, names[0]):
                names[place : place + 2] = ENDS
                break
    for end, pattern in zip(ENDS, _END_NAMES, strict=True):
        alike = [i for i, name in enumerate(names) if pattern.fullmatch(name)]
        if not alike:
            return []
        place = names.index(end) if end in names else alike[0]
        if counts[row.cells[place]] > 1:
            return []
        names[place] = end
    return names


def _is_edge(row: Row, names: Sequence[str], counts: Counter[str]) -> bool:
    ends = [cell for name, cell in zip(names, row.cells, strict=False) if name in ENDS and cell]
    return len(ends) == 2 and len(row.cells) <= len(names) and any(counts[end] > 1 for end in ends)


def _checked(names: list[str], row: Row, table: Table) -> list[str]:
    for name, count in Counter(names).items():
        if name and count > 1:
            raise OverlayError(
                expected="each column once", got=f"`{name}` twice", at=table.place(row)
            )
    return names


def _is_title(row: Row, last: Row, counts: Counter[str]) -> bool:
    cells = row.cells
    words = {*cells, *re.split(r"[\s,;|]+", " ".join(cells))} - {""}
    if any(counts[word] > (word in cells) for word in words) or readings(cells[0]):
        return False
    is_sentence = len(cells) > max(2, len(last.cells)) and not readings(cells[2])
    return len(last.cells) > 1 and (len(cells) == 1 or cells[0].endswith(":") or is_sentence)


def _is_header(first: Row, rest: Sequence[Row]) -> bool:
    """Whether it has a word above a column of numbers, or the names of a pair of columns."""
    if len(first.cells) < 2 or not all(first.cells[:2]) or readings(first.cells[1]):
        return False
    if all(readings(cell) for row in rest for cell in row.cells[:2]):
        return True
    for place, cell in enumerate(first.cells[2:], 2):
        below = (row.cells[place] if place < len(row.cells) else "" for row in rest)
        if cell and not readings(cell) and all(map(readings, below)):
            return True
    pair = " ".join(map(column_name, first.cells[:2]))
    return _PAIRED.fullmatch(pair) is not None and not _is_named_alike(first, rest)


def _is_named_alike(first: Row, rest: Sequence[Row]) -> bool:
    """Whether its names differ from others in their last letter or their number alone."""
    stems = {_stem(cell) for row in rest[:_HEAD_MAX] for cell in row.cells[:2]}
    return all(_stem(cell) in stems for cell in first.cells[:2])


def _stem(name: str) -> tuple[str, bool]:
    return re.sub(r"\d+$|.$", "", name), name[-1:].isdecimal()


def note_footer(rows: Sequence[Row], table: Table) -> None:
    """Notes a last row that is disconnected from an otherwise connected graph."""
    if len(rows) < 3:
        return
    *rest, last = rows
    is_apart = {*last.cells[:2]}.isdisjoint(cell for row in rest for cell in row.cells[:2])
    if is_apart and not _is_named_alike(last, rest) and is_connected(rest):
        note(f"{table.shown(last)} is taken for an edge, not for a footer", table.place(last))


def _check_is_edge(rows: Sequence[Row], table: Table) -> None:
    """Refuses an isolated first row above mostly connected rows."""
    first, *rest = rows
    counts = Counter(cell for row in rest for cell in row.cells[:2])
    linked = sum(any(counts[cell] > 1 for cell in row.cells[:2]) for row in rest)
    if 2 * linked > len(rest) and not _is_named_alike(first, rest):
        raise OverlayError(
            expected="an edge, or a header with `source` and `target`",
            got=f"{table.shown(first)}, which may be a title, a header or an isolated edge",
            at=table.place(first),
            hint=_settling(table),
        )


def _check_no_sizes(rows: Sequence[Row], table: Table) -> None:
    """Refuses a first row that may be the node and edge counts of the rest."""
    first, *rest = rows
    nodes = {cell for row in rest for cell in row.cells[:2]}
    if first.cells == [str(len(nodes)), str(len(rest))] and _may_be_sizes(first, rest):
        raise OverlayError(
            expected="an edge",
            got=f"{table.shown(first)}, which may be the numbers of nodes and edges",
            at=table.place(first),
            hint=_settling(table),
        )


def _may_be_sizes(first: Row, rest: Sequence[Row]) -> bool:
    """Lists that descend, such as `3 2`, `2 1`, `1 0`, begin so by chance."""
    return is_connected(rest) and rest[0].cells[0] != first.cells[1]


def _settling(table: Table) -> str:
    return f"begin it with `#`; for an edge, put `{table.separator.join(ENDS)}` above it"
