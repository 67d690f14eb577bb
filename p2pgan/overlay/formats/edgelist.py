"""Reads and writes edge lists in networkx's style, and reads adjacency lists and matrices.

A plain edge list cannot hold the node order, isolated nodes, addresses or a description. We store
them in comment lines, which other readers ignore:

    # p2pgan graph: {'name': 'pair', 'description': 'Two nodes.'}
    # p2pgan nodes: a b
    # p2pgan node: a {'address': 'tcp://127.0.0.1:5550'}
    a b {'latency_ms': 20.0}
"""

import ast
import re
import unicodedata
import warnings
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, Final

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import NUMERIC, Attributes, Overlay, RawEdge, RawGraph, RawNode, composed
from p2pgan.overlay.properties import property_of, with_bytes
from p2pgan.text.table import (
    GROUPED,
    Notation,
    Row,
    Table,
    ambiguous,
    column_name,
    is_comment,
    readings,
    table_of,
)

# Reads tables with one edge per row, as typed by hand or exported from spreadsheets.
#
# An edge list declares no nodes, so a title, a header or a typo that is taken for an edge would add
# some. A row is left out only if it cannot be an edge, and a row that could be either is an error.

ENDS: Final = ("source", "target")

_AFFIX: Final = "(_|node|id|name|site|host)*"
_END_NAMES: Final = (
    re.compile(f"{_AFFIX}(source|src|from|origin|sender|von|quelle){_AFFIX}|node_?1|u"),
    re.compile(
        f"{_AFFIX}(target|tgt|dst|dest|destination|to|receiver|nach|ziel){_AFFIX}|node_?2|v"
    ),
)

_HEAD_MAX: Final = 20
"""Number of leading rows that are searched for titles and the header."""

_ARROWS: Final = frozenset({"-", "--", "->", "<->", "\u2013", "\u2192", "\u2194"})
_MISSING: Final = frozenset({"", "-", "NA", "N/A", "n/a", "NaN", "nan", "NULL", "null", "None"})
_NO_ID: Final = re.compile(
    r"""^[,;"]|[,;]$|^#[A-Z/0]+[!?]?$|^\*[Vv]ertices$| (--|<?->) |^[(\[][^])]*$|^[^[(]*[])]$"""
)
"""Matches what results from a wrong separator, a failed formula, brackets or Pajek's format."""

_LAYOUTS: Final = (
    "add a header such as `source target weight`, and quote names that contain spaces. "
    "If each line lists a node and its neighbors, begin the file with `# adjacency list` instead"
)
_BOTH_ENDS: Final = "give both ends of each edge, in the columns `source` and `target`"
_SETTLING: Final = "begin the line with `#` if it is no edge, or add the header `source target`"


def table_parts(table: Table, lines: Sequence[str], literals: Mapping[int, Attributes]) -> RawGraph:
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
    table = table._replace(rows=[_without_arrow(row) for row in table.rows[has_sizes:]])
    names, rows = _split_header(table, lines)
    if not names:
        is_konect = re.match(r"% *a?sym\b", kind) is not None
        names = [*ENDS, "weight", "time"] if is_konect else [*ENDS, "weight"]
        if rows and not (has_sizes or is_konect):
            _check_first_row(rows, table)
            _check_layout(rows, table)
    edges = list(_edges(table._replace(rows=rows), names, literals))
    places: dict[str, str] = {}
    for edge in edges:
        for end in (edge.source, edge.target):
            places.setdefault(str(end), edge.at)
    _check_names(places)
    ends = [Row(0, [str(edge.source), str(edge.target)]) for edge in edges]
    if ends and _stands_apart(ends[-1], ends[:-1]):
        message = f"cannot tell if {table.shown(rows[-1])} is a footer or an isolated edge"
        hint = "begin the line with `#` if it is no edge, or else move it up"
        raise OverlayError(message=message, at=table.place(rows[-1]), hint=hint)
    return RawGraph({}, [RawNode(name, {}, at) for name, at in places.items()], edges)


def _without_arrow(row: Row) -> Row:
    line, cells = row
    return Row(line, [cells[0], *cells[2:]]) if len(cells) > 2 and cells[1] in _ARROWS else row


def _split_header(table: Table, lines: Sequence[str]) -> tuple[list[str], list[Row]]:
    """Returns the names of the columns, or none, and the rows without header and titles.

    A header names the two ends of an edge, and no node of another row. It may be the comment above
    the first row, as `numpy.savetxt` writes it.
    """
    rows = table.rows
    counts = Counter(cell for cells in {tuple(row.cells) for row in rows} for cell in {*cells})

    def names_a_node(row: Row) -> bool:
        return any(counts[cell] > 1 for cell in row.cells[:2] if cell)

    for index, row in enumerate(rows[:_HEAD_MAX]):
        names = _column_names(row.cells, counts)
        # `Links from Oslo to Rome` is a title.
        if names and (table.separator != " " or len(names) <= max(3, len(rows[-1].cells) + 1)):
            if len({*names} - {""}) < len([*filter(None, names)]):
                twice = Counter(filter(None, names)).most_common(1)[0][0]
                raise OverlayError(
                    message=f"the column `{twice}` appears twice", at=table.place(row)
                )
            # Sorting moves edges above the header, and joining files repeats it.
            above = filter(names_a_node, rows[:index])
            body = [*above, *(one for one in rows[index:] if one.cells != row.cells)]
            if all(len(one.cells) < len(names) for one in body) and _lists_values(body):
                message = f"the rows lack a column of the header {table.shown(row)}"
                raise OverlayError(message=message, at=table.place(body[0]), hint=_BOTH_ENDS)
            return names, body
    if rows and rows[0].line > 1:
        names = _column_names(re.findall(r"[^\s,;|#%]+", lines[rows[0].line - 2]), Counter())
        if len(names) == len(rows[0].cells) and {*names} <= {*ENDS, *NUMERIC, "id"}:
            return names, rows
    while len(rows) > 1 and _is_title(rows[0], rows[-1], counts):
        rows = rows[1:]
    if len(rows) > 1 and not names_a_node(rows[0]) and _heads_numbers(rows):
        first, second = map(_name_of, rows[0].cells[:2])
        is_shifted = _END_NAMES[1].fullmatch(first) or _END_NAMES[0].fullmatch(second)
        if is_shifted or _names_a_value(second) or _lists_values(rows[1:]):
            raise _lacks_an_end(rows[0], table)
        return [*ENDS, *map(_name_of, rows[0].cells[2:])], rows[1:]
    return [], rows


def _heads_numbers(rows: Sequence[Row]) -> bool:
    """Returns whether the first row has a word in the third column, and all others a number."""
    head, *below = ("".join(row.cells[2:3]) for row in rows)
    return head not in _MISSING and not readings(head) and all(map(readings, below))


def _lists_values(rows: Sequence[Row]) -> bool:
    """Returns whether each row begins with a word and a number, like a node and its property."""
    kinds = {tuple(bool(readings(cell)) for cell in row.cells[:2]) for row in rows}
    return kinds == {(False, True)}


def _lacks_an_end(header: Row, table: Table) -> OverlayError:
    message = f"the header {table.shown(header)} lacks the column `source` or `target`"
    return OverlayError(message=message, at=table.place(header), hint=_BOTH_ENDS)


def _name_of(cell: str) -> str:
    """Returns the name of a column. A percent sign is its unit, as in `Loss (%)`."""
    return column_name(with_bytes(cell[:1] + cell[1:].replace("%", " percent")))


def _column_names(cells: Sequence[str], counts: Counter[str]) -> list[str]:
    """Returns a header's names with `source` and `target` among them; none for another row."""
    names = [*map(_name_of, cells)]
    for end, pattern in zip(ENDS, _END_NAMES, strict=True):
        alike = [place for place, name in enumerate(names) if pattern.fullmatch(name)]
        if not alike:
            return []
        place = names.index(end) if end in names else alike[0]
        # The nodes `u` and `v`, or `node1` beside `node7`, are no header.
        siblings = (_shape(cell) == _shape(cells[place]) for cell in counts if cell not in cells)
        if counts[cells[place]] > 1 or (re.search(r"^.$|\d", names[place]) and any(siblings)):
            return []
        names[place] = end
    return names


def _is_title(row: Row, last: Row, counts: Counter[str]) -> bool:
    """Returns whether a row names no node, and has too few or too many cells for an edge."""
    cells = row.cells
    words = {*cells, *re.split(r"[\s,;|]+", " ".join(cells))} - {""}
    if any(counts[word] > (word in cells) for word in words) or readings(cells[0]):
        return False
    is_sentence = len(cells) > max(2, len(last.cells)) and not readings(cells[2])
    return len(last.cells) > 1 and (len(cells) == 1 or cells[0].endswith(":") or is_sentence)


def _shape(name: str) -> str:
    """Returns a name without its last number or letter, in which similar names differ."""
    return (
        "0"
        if readings(name)
        else re.sub(r"\d+$|[^\W\d]$", lambda end: "0a"[end[0].isalpha()], name)
    )


def _stands_apart(row: Row, others: Sequence[Row]) -> bool:
    """Returns whether a row has two names of its own, unlike those of a graph in the `others`."""
    counts = Counter(cell for other in others for cell in other.cells[:2])
    ends, shapes = row.cells[:2], {*map(_shape, counts)}
    if len(others) < 2 or len(ends) < 2 or any(end in counts for end in ends):
        return False
    linked = sum(any(counts[cell] > 1 for cell in other.cells[:2]) for other in others)
    columns = (["".join(other.cells[i : i + 1]) for other in others] for i in (0, 1))
    has_numbers = any(all(map(readings, column)) for column in columns)
    return not {*map(_shape, ends)} <= shapes and (has_numbers or 2 * linked > len(others))


def _check_first_row(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if the first row of a table without header may be no edge."""
    first, *rest = rows
    nodes = {cell for row in rest for cell in row.cells[:2]}
    for name in (column_name(cell) for cell in first.cells[:2] if cell not in nodes):
        if len(name) > 1 and not name[-1].isdecimal() and _names_a_column(name):
            raise _lacks_an_end(first, table)
    if _stands_apart(first, rest):
        message = f"cannot tell if {table.shown(first)} is a title, a header or an isolated edge"
        raise OverlayError(message=message, at=table.place(first), hint=_SETTLING)
    # A descending list such as `3 2`, `2 1`, `1 0` matches its own counts by chance.
    if first.cells == [str(len(nodes)), str(len(rest))] and rest[0].cells[0] != first.cells[1]:
        message = (
            f"cannot tell if {table.shown(first)} is an edge or the numbers of nodes and edges"
        )
        raise OverlayError(message=message, at=table.place(first), hint=_SETTLING)


def _names_a_column(name: str) -> bool:
    return _names_a_value(name) or any(end.fullmatch(name) for end in _END_NAMES)


def _names_a_value(name: str) -> bool:
    return name in (*NUMERIC, "id", "label", "type") or bool(property_of(name))


def _check_layout(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if a row without header may list neighbors, or split a name."""
    sources = {row.cells[0] for row in rows}
    nodes = {cell for row in rows for cell in row.cells[:2]}
    long = [row for row in rows if len(row.cells) > 2]
    is_numbered = len(sources) == len(rows) and all(
        len({*cells}) == len(cells) and "".join(cells).isdecimal() for _, cells in rows
    )
    doubts = []
    if is_numbered and (len(long) < len(rows) or any(row.cells[2] in nodes for row in long)):
        doubts += [(row, f"`{row.cells[2]}`", "a weight or a neighbor") for row in long]
    counting = [[*rows[0].cells[1:2], str(number + 1)] for number in range(len(rows))]
    if table.separator == " " and len(rows) > 1 and [row.cells[1:] for row in rows] == counting:
        doubts += [(rows[0], "`1`", "a weight or part of a name")]
    for row in rows:
        cell = "".join(row.cells[1:2])
        is_list = all if " " in cell else any  # `Paris, Texas` is a name
        if cell not in sources and is_list(word in sources for word in re.split(r"[,;|\s]+", cell)):
            doubts += [(row, f"`{cell[:80]}`", "one node or several")]
    for row, what, readings_ in doubts[:1]:
        message = f"cannot tell if {what} in {table.shown(row)} is {readings_}"
        raise OverlayError(message=message, at=table.place(row), hint=_LAYOUTS)


def _edges(
    table: Table, names: Sequence[str], literals: Mapping[int, Attributes]
) -> Iterator[RawEdge]:
    named = [dict(zip(names, row.cells, strict=False)) for row in table.rows]
    values = (cell for cells in named for name, cell in cells.items() if name not in ENDS)
    notation = Notation(values, table.separator)
    for row, cells in zip(table.rows, named, strict=True):
        at = table.place(row)
        source, target = (cells.pop(end, "") for end in ENDS)
        is_total = re.fullmatch(r"(?i)(total|sum):? [0-9.,]+", f"{source} {target}")
        if not source or not target or is_total:
            hint = "use one separator, and put `#` before totals and lines that are not edges"
            raise OverlayError(expected="two node ids", got=table.shown(row), at=at, hint=hint)
        attributes = {
            name: _value(name, cell, notation, at)
            for name, cell in cells.items()
            if name and cell not in _MISSING
        }
        if len(row.cells) > len(names):
            expected, got = f"at most {len(names)} columns", f"{len(row.cells)}: {table.shown(row)}"
            raise OverlayError(expected=expected, got=got, at=at, hint=_LAYOUTS)
        yield RawEdge(_id(source), _id(target), {**attributes, **literals.get(row.line, {})}, at)


def _id(cell: str) -> str:
    """Returns a node's id. NumPy and pandas write the node `2` as `2.0` or `2.000e+00`."""
    is_float = re.fullmatch(r"[0-9]{1,15}\.0|[0-9]\.[0-9]+e\+0[0-9]", cell)
    return str(int(float(cell))) if is_float and float(cell).is_integer() else cell


def _value(name: str, cell: str, notation: Notation, at: str) -> Any:
    number = notation.number(_without_unit(cell, name), at, OverlayError)
    if number is None and name in NUMERIC:
        expected = f"a number in the column `{name}`, or attributes such as `{{'latency_ms': 20}}`"
        hint = f"write a number, or leave the cell empty. If the file has no header, {_LAYOUTS}"
        raise OverlayError(expected=expected, got=f"`{cell[:80]}`", at=at, hint=hint)
    return {"true": True, "false": False}.get(cell.lower(), cell) if number is None else number


def _without_unit(cell: str, name: str) -> str:
    """Returns a cell such as `12 ms` without its unit, if that is the unit of its column."""
    quantity, _, _ = name.rpartition("_")
    match = re.fullmatch(r"(.*[0-9]) ?(\D+)", cell)
    is_repeated = match and property_of(name) and _name_of(f"{quantity} {match[2]}") == name
    return match[1] if match and is_repeated else cell


def _check_names(places: Mapping[str, str]) -> None:
    """Rejects malformed names and those that look like typos. `places` maps each to its line."""
    are_numbers = all(readings(name) and name.count(".") < 3 for name in places)
    spellings: dict[str, str] = {}
    for name, at in places.items():
        if _NO_ID.search(name) or name in _MISSING:
            hint = "put two names on each line, and use the same separator in all lines"
            raise OverlayError(expected="a node id", got=f"`{name}`", at=at, hint=hint)
        if are_numbers and GROUPED.fullmatch(name):
            raise ambiguous(OverlayError, name, at)
        words = unicodedata.normalize("NFKC", name).casefold().rstrip(".").split()
        other = spellings.setdefault(" ".join(words), name)
        if other != name and len(name) > 1:
            raise OverlayError(
                message=f"cannot tell if `{other}` and `{name}` are one node or two",
                at=at,
                hint="spell one node alike everywhere, or rename one of the two",
            )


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


def parse(text: str, at: str) -> RawGraph:
    """Parses an edge list, adjacency list or matrix. Nodes are ordered by first appearance.

    Raises:
        OverlayError: if a line is not an edge; the error names the line.
    """
    extras = _Found(at)
    # `splitlines` would also split at characters that may occur in an attribute.
    lines = text.split("\n")
    table = table_of([extras.take(line, n) for n, line in enumerate(lines, 1)], at, OverlayError)
    comments = "\n".join(extras.comments).lower()
    if re.search(r"(?m)^\W*adjacency list\W*$", comments) or is_list(table):
        rest = list_parts(table)
    else:
        rest = matrix_parts(table) or table_parts(table, lines, extras.literals)
    nodes = [RawNode(node, about, f"{at}: node `{node}`") for node, about in extras.nodes.items()]
    nodes += [node for node in rest.nodes if node.id not in extras.nodes]
    return RawGraph(extras.graph, nodes, [*extras.edges, *rest.edges], rest.directed)


def parse_adjacency(text: str, at: str) -> RawGraph:
    """Parses a file that is known to be an adjacency list."""
    return list_parts(table_of(text.split("\n"), at, OverlayError))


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
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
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
