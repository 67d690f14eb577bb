"""Adjacency matrices and adjacency lists, which are read but never written."""

import re
from collections.abc import Sequence
from itertools import chain
from typing import Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.parts import EdgePart, NodePart, Parts
from p2pgan.text.notes import note
from p2pgan.text.numbers import Notation, readings
from p2pgan.text.table import Row, Table, column_name

_SIGNS: Final = {"": "0", "-": "0", "false": "0", "no": "0", "x": "1", "true": "1", "yes": "1"}
_NEIGHBORS: Final = {"neighbors", "neighbours", "peers"}
_TITLES_MAX: Final = 5


def is_list(table: Table) -> bool:
    """Whether a table shows that it is an adjacency list: `a: b c`, or a column `neighbors`."""
    has_colons = all(re.search(r"[^:]:( |$)", row.cells[0]) for row in table.rows)
    return bool(table.rows) and (has_colons or _has_header(table))


def list_parts(table: Table) -> Parts:
    """The parts of rows that hold a node and then its neighbors."""
    rows = [
        Row(line, [*re.split(r":(?: +|$)", cells[0], maxsplit=1), *cells[1:]])
        for line, cells in table.rows[_has_header(table) :]
    ]
    nodes = {row.cells[0]: table.place(row) for row in rows}
    edges = []
    for row in rows:
        for peer in (name.strip() for cell in row.cells[1:] for name in re.split("[,;]", cell)):
            are_several = peer not in nodes and any(word in nodes for word in peer.split())
            for name in filter(None, peer.split() if are_several else [peer]):
                nodes.setdefault(name, table.place(row))
                edges.append(EdgePart(row.cells[0], name, {}, table.place(row)))
    return Parts({}, [NodePart(node, {}, at) for node, at in nodes.items()], edges)


def _has_header(table: Table) -> bool:
    return any(column_name(" ".join(row.cells[1:])) in _NEIGHBORS for row in table.rows[:1])


def matrix_parts(table: Table) -> Parts | None:
    """The parts of a square matrix, with or without names; `None`: the table is none.

    Entries other than 0 and 1 are weights. One triangle may be empty.

    Raises:
        OverlayError: for an entry that is no number.
    """
    for titles, row in enumerate(table.rows[:_TITLES_MAX]):
        if found := _named(table.rows[titles:]) or _numbered(table.rows[titles:]):
            return _parts(table, *found)
        if readings(row.cells[-1]) and readings(row.cells[0]):
            break
    return None


def _named(rows: Sequence[Row]) -> tuple[list[str], list[Row]] | None:
    """Node names and entry rows of a matrix with a header row."""
    head, *body = rows
    corner, names = head.cells[: -len(body)], head.cells[-len(body) :]
    if len(body) < 2 or len({*names}) != len(body) or len(corner) > 1 or any(map(readings, corner)):
        return None
    by_name = {cells[0]: Row(line, cells[1:]) for line, cells in body}
    is_full = all(len(row.cells) == len(names) + 1 for row in body)
    if by_name.keys() == {*names} and (corner == [""] or (is_full and len(body) > 2)):
        return names, [by_name[name] for name in names]
    return (names, body) if not corner and _numbered(body) else None


def _numbered(rows: Sequence[Row]) -> tuple[list[str], list[Row]] | None:
    """As `_named` for a matrix without names; `None` if the rows look more like edges."""
    size = len(rows)
    if size < 3 or any(len(row.cells) != size for row in rows):
        return None
    values = [[min(readings(cell).values(), default=-1) for cell in row.cells] for row in rows]
    distinct = {*chain(*values)}
    is_hollow = not any(values[i][i] for i in range(size))
    is_matrix = min(distinct) >= 0 and (is_hollow or max(distinct) <= 1)
    return ([*map(str, range(size))], [*rows]) if is_matrix else None


def _parts(table: Table, names: Sequence[str], rows: Sequence[Row]) -> Parts:
    notation = Notation((cell for row in rows for cell in row.cells), table.separator)
    entries: dict[tuple[int, int], float] = {}
    for i, row in enumerate(rows):
        at = table.place(row)
        for j, cell in enumerate(row.cells):
            value = notation.number(_SIGNS.get(cell.lower(), cell), at, OverlayError)
            if value is None or j >= len(names):
                expected = f"{len(names)} numbers in a row of the adjacency matrix"
                raise OverlayError(expected=expected, got=table.shown(row), at=at)
            if value and i == j:
                note("the diagonal of the adjacency matrix is left out", table.at)
            elif value:
                entries[i, j] = value
    is_weighted = {*entries.values()} != {1}
    edges = [
        EdgePart(names[i], names[j], {"weight": value} if is_weighted else {}, table.place(rows[i]))
        for (i, j), value in entries.items()
    ]
    nodes = [NodePart(name, {}, table.place(row)) for name, row in zip(names, rows, strict=True)]
    return Parts({}, nodes, edges, directed=len({i < j for i, j in entries}) > 1)
