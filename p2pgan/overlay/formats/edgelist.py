"""Reads and writes edge lists in networkx's style, and reads adjacency lists and matrices.

A plain edge list cannot hold the node order, isolated nodes, addresses or a description. We store
them in comment lines, which other readers ignore:

    # p2pgan graph: {'name': 'pair', 'description': 'Two nodes.'}
    # p2pgan nodes: a b
    # p2pgan node: a {'address': 'tcp://127.0.0.1:5550'}
    a b {'latency_ms': 20.0}

`edge_table.py` reads the edge tables of other programs.
"""

import ast
import re
import warnings
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.formats.edge_table import table_parts
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, composed
from p2pgan.text.decoding import decode
from p2pgan.text.numbers import Notation, readings
from p2pgan.text.table import Row, Table, column_name, is_comment, table_of

_SIGNS: Final = {"": "0", "-": "0", "false": "0", "no": "0", "x": "1", "true": "1", "yes": "1"}
_NEIGHBORS: Final = {"neighbors", "neighbours", "peers"}
_TITLES_MAX: Final = 5


def is_list(table: Table) -> bool:
    """Returns whether a table is marked as an adjacency list: `a: b c` or a `neighbors` column."""
    has_colons = all(re.search(r"[^:]:( |$)", row.cells[0]) for row in table.rows)
    return bool(table.rows) and (has_colons or _has_header(table))


def list_parts(table: Table) -> RawGraph:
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


def _has_header(table: Table) -> bool:
    return any(column_name(" ".join(row.cells[1:])) in _NEIGHBORS for row in table.rows[:1])


def matrix_parts(table: Table) -> RawGraph | None:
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


def _parts(table: Table, names: Sequence[str], rows: Sequence[Row]) -> RawGraph:
    notation = Notation((cell for row in rows for cell in row.cells), table.separator)
    entries: dict[tuple[int, int], float] = {}
    for i, row in enumerate(rows):
        at = table.place(row)
        for j, cell in enumerate(row.cells):
            value = notation.number(_SIGNS.get(cell.lower(), cell), at, OverlayError)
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


_LITERAL = re.compile(r"""(?:[^"{#]|"[^"]*")*+(?<=[\s,;|])(?=\{)""")
"""Matches the part of a line before a dictionary of attributes."""


def render(overlay: Overlay) -> bytes:
    """Returns the overlay as an edge list.

    Raises:
        OverlayError: if an id contains a space or a `#`, which would cut it short.
    """
    for node in overlay.nodes:
        if "#" in node or len(node.split()) != 1:
            raise OverlayError(
                message=f"an edge list cannot store the node id `{node}`, which has a space or `#`",
                at=f"overlay `{overlay.name}`",
                hint="save it as `.json`, `.graphml` or `.gexf` instead",
            )
    lines = [
        f"# p2pgan graph: {_literal(overlay.graph.graph)}",
        "# p2pgan nodes: " + " ".join(overlay.nodes),
    ]
    lines += [
        f"# p2pgan node: {node} {_literal(attributes)}"
        for node, attributes in overlay.graph.nodes.items()
        if attributes
    ]
    lines += [
        f"{source} {target} {_literal(attributes)}" if attributes else f"{source} {target}"
        for source, target, attributes in overlay.graph.edges(data=True)
    ]
    return ("\n".join(lines) + "\n").encode()


def parse(data: bytes, at: str) -> RawGraph:
    """Parses an edge list, adjacency list or matrix. Nodes are ordered by first appearance.

    Raises:
        OverlayError: if a line is not an edge; the error names the line.
    """
    extras = _Found(at)
    # `splitlines` would also split at characters that may occur in an attribute.
    lines = decode(data, at, OverlayError).split("\n")
    table = table_of([extras.take(line, n) for n, line in enumerate(lines, 1)], at, OverlayError)
    comments = "\n".join(extras.comments).lower()
    if re.search(r"(?m)^\W*adjacency list\W*$", comments) or is_list(table):
        rest = list_parts(table)
    else:
        rest = matrix_parts(table) or table_parts(table, lines, extras.literals)
    nodes = [RawNode(node, about, f"{at}: node `{node}`") for node, about in extras.nodes.items()]
    nodes += [node for node in rest.nodes if node.id not in extras.nodes]
    return RawGraph(extras.graph, nodes, [*extras.edges, *rest.edges], rest.directed)


def parse_adjacency(data: bytes, at: str) -> RawGraph:
    """Parses a file that is known to be an adjacency list.

    Raises:
        OverlayError: if the file is not text.
    """
    lines = decode(data, at, OverlayError).split("\n")
    return list_parts(table_of(lines, at, OverlayError))


def _literal(attributes: dict[str, Any]) -> str:
    # networkx treats everything after a `#` as a comment, even inside a string.
    return repr(attributes).replace("#", r"\x23")


@dataclass
class _Found:
    """Collects the comments and the `{...}` attribute dictionaries while an edge list is read."""

    at: str
    graph: dict[str, Any] = field(default_factory=dict)
    nodes: dict[str, dict[str, Any]] = field(default_factory=dict)
    edges: list[RawEdge] = field(default_factory=list)
    """Edges between nodes declared in a comment, whose ids may hold quotes and separators."""
    literals: dict[int, dict[str, Any]] = field(default_factory=dict)
    """Attributes of the remaining edges, by line number."""
    comments: list[str] = field(default_factory=list)

    def take(self, line: str, number: int) -> str:
        """Stores a line's comment or `{...}` attributes, and returns the text that is left to
        parse."""
        at, words = f"{self.at}: line {number}", line.split(None, 2)
        if len(words) > 1 and all(composed(word) in self.nodes for word in words[:2]):
            self.edges.append(RawEdge(words[0], words[1], _attributes("".join(words[2:]), at), at))
            return ""
        if is_comment(line):
            self._read_comment(line.strip(), at)
            return ""
        if "{" in line and (before := _LITERAL.match(line)):
            self.literals[number] = _attributes(line[before.end() :], at)
            line = before[0]
        return line

    def _read_comment(self, line: str, at: str) -> None:
        self.comments.append(line)
        kind, _, rest = line.removeprefix("#").partition(":")
        match kind.split():
            case ["p2pgan", "graph"]:
                self.graph.update(_attributes(rest.strip(), at))
            case ["p2pgan", "nodes"]:
                for node in rest.split():
                    self.nodes.setdefault(composed(node), {})
            case ["p2pgan", "node"]:
                node, *attributes = rest.split(None, 1) or [""]
                about = _attributes("".join(attributes), at)
                self.nodes.setdefault(composed(node), {}).update(about)


def _attributes(text: str, at: str) -> dict[str, Any]:
    """Parses an edge's attributes: a Python dictionary, a single weight, or only a comment."""
    if not text or text.startswith("#"):
        return {}
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", SyntaxWarning)
            value = ast.literal_eval(text)
    except (ValueError, SyntaxError, TypeError, MemoryError, RecursionError):
        value = None
    if isinstance(value, int | float) and not isinstance(value, bool):
        return {"weight": value}
    if not isinstance(value, dict):
        raise OverlayError(
            expected="a dictionary of attributes such as `{'latency_ms': 20.0}`",
            got=f"`{text[:80]}`",
            at=at,
        )
    return value
