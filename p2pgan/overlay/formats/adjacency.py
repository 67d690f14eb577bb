"""Reads adjacency lists and square matrices."""

import re
from collections.abc import Sequence
from itertools import chain
from typing import Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import RawEdge, RawGraph, RawNode
from p2pgan.text.numbers import number_in, readings
from p2pgan.text.table import Row, TextTable, column_name

_SIGNS: Final = {"": "0", "-": "0", "false": "0", "no": "0", "x": "1", "true": "1", "yes": "1"}
_NEIGHBORS: Final = {"neighbors", "neighbours", "peers"}
_TITLES_MAX: Final = 5


def is_list(table: TextTable) -> bool:
    """Returns whether a table is marked as an adjacency list: `a: b c` or a `neighbors` column."""
    has_colons = all(re.search(r"[^:]:( |$)", row.cells[0]) for row in table.rows)
    return bool(table.rows) and (has_colons or _has_header(table))


def list_parts(table: TextTable) -> RawGraph:
    """Parses an adjacency list, in which each row holds a node and then its neighbors."""
    rows = [
        Row(line, [*re.split(r":(?: +|$)", cells[0], maxsplit=1), *cells[1:]])
        for line, cells in table.rows[_has_header(table) :]
    ]
    nodes = {row.cells[0]: table.place(row) for row in rows}
    edges = []
    for row in rows:
        for peer in (
            name.strip(" []") for cell in row.cells[1:] for name in re.split("[,;]", cell)
        ):
            are_several = peer not in nodes and any(word in nodes for word in peer.split())
            for name in filter(None, peer.split() if are_several else [peer]):
                nodes.setdefault(name, table.place(row))
                edges.append(RawEdge(row.cells[0], name, {}, table.place(row)))
    return RawGraph({}, [RawNode(node, {}, at) for node, at in nodes.items()], edges)


def _has_header(table: TextTable) -> bool:
    return any(column_name(" ".join(row.cells[1:])) in _NEIGHBORS for row in table.rows[:1])


def matrix_parts(table: TextTable) -> RawGraph | None:
    """Parses a square adjacency matrix, with or without names; returns `None` for other tables.

    Entries other than 0 and 1 are weights. One triangle may be empty, and the diagonal is ignored.

    Raises:
        OverlayError: if an entry is not a number.
    """
    for titles, row in enumerate(table.rows[:_TITLES_MAX]):
        if matrix := _named(table.rows[titles:]) or _numbered(table.rows[titles:]):
            return _parts(table, *matrix)
        if readings(row.cells[-1]) and readings(row.cells[0]):
            break
    return None


def _named(rows: Sequence[Row]) -> tuple[list[str], list[Row]] | None:
    """Returns the node names and rows of a matrix with a header row, or `None` if it is not one."""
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
    """Reads the rows as an adjacency matrix without a header, naming the nodes `0`, `1` and so on.

    Returns the names and the rows, or `None` if the rows do not look like such a matrix.
    """
    size = len(rows)
    if size < 3 or any(len(row.cells) != size for row in rows):
        return None
    values = [[min(readings(cell).values(), default=-1) for cell in row.cells] for row in rows]
    distinct = {*chain(*values)}
    is_hollow = not any(values[i][i] for i in range(size))
    is_matrix = min(distinct) >= 0 and (is_hollow or max(distinct) <= 1)
    return ([*map(str, range(size))], [*rows]) if is_matrix else None


def _parts(table: TextTable, names: Sequence[str], rows: Sequence[Row]) -> RawGraph:
    entries: dict[tuple[int, int], float] = {}
    for i, row in enumerate(rows):
        at = table.place(row)
        for j, cell in enumerate(row.cells):
            value = number_in(_SIGNS.get(cell.lower(), cell), at, OverlayError, table.separator)
            if value is None or j >= len(names):
                expected = f"{len(names)} numbers in a row of the adjacency matrix"
                raise OverlayError(expected=expected, got=table.shown(row), at=at)
            if value and i != j:
                entries[i, j] = value
    is_weighted = {*entries.values()} != {1}
    edges = [
        RawEdge(names[i], names[j], {"weight": value} if is_weighted else {}, table.place(rows[i]))
        for (i, j), value in entries.items()
    ]
    nodes = [RawNode(name, {}, table.place(row)) for name, row in zip(names, rows, strict=True)]
    return RawGraph({}, nodes, edges, directed=len({i < j for i, j in entries}) > 1)
