"""Reads tables with one edge per row, as typed by hand or exported from spreadsheets."""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay._properties import with_bytes
from p2pgan.overlay.graph import NUMERIC, Attributes, RawEdge, RawGraph, RawNode
from p2pgan.text.notes import note
from p2pgan.text.numbers import GROUPED, Notation, ambiguous, readings
from p2pgan.text.table import Row, Table, column_name

# Detection of titles and the header row above the edges of a table.
#
# A row is a title or a header only if it names no node of the other rows. A row that could also be
# an edge causes an error.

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
"""Pattern for the names of a first column that does not hold nodes."""

_HEAD_MAX: Final = 20
"""Number of leading rows that are searched for titles and the header."""


def split_header(table: Table) -> tuple[list[str], list[Row]]:
    """Separates the header of an edge table from its edge rows, and drops title lines.

    Returns the column names and the edge rows. The two node columns are renamed `source` and
    `target`. The list of names is empty if there is no header.

    Raises:
        OverlayError: if a row could be either a header or an edge, or a column name is repeated.
    """
    rows = _without_index(table)
    counts = Counter(cell for cells in {tuple(row.cells) for row in rows} for cell in {*cells})
    for index, row in enumerate(rows[:_HEAD_MAX]):
        names = _known_names(row, counts)
        if names and not (table.separator == " " and _is_sentence(names, rows[-1])):
            # Sorting moves edges above the header, and joining files repeats it.
            above = [one for one in rows[:index] if _is_edge(one, names, counts)]
            for title in (one for one in rows[:index] if one not in above):
                note(f"{table.shown(title)} is treated as a title", table.place(title))
            below = [one for one in rows[index:] if one.cells != row.cells]
            return _checked(names, row, table), above + below
    for _ in range(_HEAD_MAX):
        if len(rows) < 2 or not _is_title(rows[0], rows[-1], counts):
            break
        note(f"{table.shown(rows[0])} is treated as a title", table.place(rows[0]))
        rows = rows[1:]
    ends = rows[0].cells[:2] if len(rows) > 1 else []
    if ends and not readings(ends[0]) and all(counts[end] == 1 for end in ends):
        first, *rest = rows
        if re.fullmatch("(id|node|name) (label|name|address|ip)", " ".join(ends).lower()):
            message = f"the table lists nodes instead of edges: {table.shown(first)}"
            hint = "use a table with one edge per row, in columns `source` and `target`"
            raise OverlayError(message=message, at=table.place(first), hint=hint)
        if _is_header(first, rest):
            note(f"{table.shown(first)} is treated as a header", table.place(first))
            names = [*ENDS, *map(_name_of, first.cells[2:])]
            return _checked(names, first, table) if first.cells[2:] else [], rest
        _check_is_edge(rows, table)
    elif len(rows) > 2:
        _check_no_sizes(rows, table)
    return [], rows


def with_commented_header(table: Table, lines: Sequence[str]) -> Table:
    """Uses a comment just above the first row as the table's header, as `numpy.savetxt` writes it.

    This happens only if the comment names columns other than the default `source target weight`.
    """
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
    """Returns the table's rows without the row-number column that pandas and R write first.

    That column is recognized by its consecutive numbers and its empty or missing header.
    """
    rows = table.rows
    if len(rows) < 3:
        return rows
    (line, head), *rest = rows
    if head in (["0", "1"], ["0", "1", "2"]) and not any(
        readings(cell) for row in rest for cell in row.cells[:2]
    ):  # pandas numbers unnamed columns
        note(f"{table.shown(rows[0])} is treated as a header", table.place(rows[0]))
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
    """Returns whether a seeming header is really a title, such as `Links from Oslo to Rome`.

    `names` are the words of that row, and `last` is the table's last row.
    """
    return abs(names.index("source") - names.index("target")) > 1 and len(names) > len(last.cells)


def is_connected(rows: Sequence[Row]) -> bool:
    """Returns whether the rows, read as edges between their first two cells, are connected."""
    graph = nx.Graph()
    graph.add_edges_from(row.cells[:2] for row in rows if len(row.cells) > 1)
    return bool(graph) and bool(nx.is_connected(graph))


def _name_of(cell: str) -> str:
    """Returns the name of a column. A percent sign is its unit, as in `Loss (%)`."""
    return column_name(with_bytes(cell[:1] + cell[1:].replace("%", " percent")))


def _known_names(row: Row, counts: Counter[str]) -> list[str]:
    names = [*map(_name_of, row.cells)]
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
            raise OverlayError(message=f"the column `{name}` appears twice", at=table.place(row))
    return names


def _is_title(row: Row, last: Row, counts: Counter[str]) -> bool:
    cells = row.cells
    words = {*cells, *re.split(r"[\s,;|]+", " ".join(cells))} - {""}
    if any(counts[word] > (word in cells) for word in words) or readings(cells[0]):
        return False
    is_sentence = len(cells) > max(2, len(last.cells)) and not readings(cells[2])
    return len(last.cells) > 1 and (len(cells) == 1 or cells[0].endswith(":") or is_sentence)


def _is_header(first: Row, rest: Sequence[Row]) -> bool:
    """Returns whether the row `first` is a header rather than an edge.

    It is if it has words where the other rows have numbers, or usual names such as `node1 node2`.
    """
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
    """Returns whether the node names in `first` follow the same pattern as those in `rest`.

    For example, `node1` matches `node7`: they differ only in a final number or letter.
    """
    stems = {_stem(cell) for row in rest[:_HEAD_MAX] for cell in row.cells[:2]}
    return all(_stem(cell) in stems for cell in first.cells[:2])


def _stem(name: str) -> tuple[str, bool]:
    return re.sub(r"\d+$|.$", "", name), name[-1:].isdecimal()


def note_footer(rows: Sequence[Row], table: Table) -> None:
    """Warns if the last row shares no node with the other edges, since it may be a footer."""
    if len(rows) < 3:
        return
    *rest, last = rows
    is_apart = {*last.cells[:2]}.isdisjoint(cell for row in rest for cell in row.cells[:2])
    if is_apart and not _is_named_alike(last, rest) and is_connected(rest):
        note(f"{table.shown(last)} is treated as an edge, not as a footer", table.place(last))


def _check_is_edge(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if the first row could be a title or header instead of an edge.

    That is the case if its nodes appear nowhere else, while most other rows share nodes.
    """
    first, *rest = rows
    counts = Counter(cell for row in rest for cell in row.cells[:2])
    linked = sum(any(counts[cell] > 1 for cell in row.cells[:2]) for row in rest)
    if 2 * linked > len(rest) and not _is_named_alike(first, rest):
        raise OverlayError(
            message=f"cannot tell if {table.shown(first)} is a title, a header or an isolated edge",
            at=table.place(first),
            hint=_settling(table),
        )


def _check_no_sizes(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if the first row could be either an edge or the graph's size.

    Some file formats begin with the number of nodes and the number of edges.
    """
    first, *rest = rows
    nodes = {cell for row in rest for cell in row.cells[:2]}
    if first.cells == [str(len(nodes)), str(len(rest))] and _may_be_sizes(first, rest):
        raise OverlayError(
            message=f"cannot tell if {table.shown(first)} is an edge or the numbers of nodes and "
            "edges",
            at=table.place(first),
            hint=_settling(table),
        )


def _may_be_sizes(first: Row, rest: Sequence[Row]) -> bool:
    """Returns whether a first row that equals the node and edge counts may really mean them.

    Descending edge lists such as `3 2`, `2 1`, `1 0` match those counts by chance and are excluded.
    """
    return is_connected(rest) and rest[0].cells[0] != first.cells[1]


def _settling(table: Table) -> str:
    header = table.separator.join(ENDS)
    return f"comment the line out with `#`, or add the header `{header}` above it if it is an edge"


_ARROWS: Final = frozenset({"-", "--", "->", "<->", "\u2013", "\u2192", "\u2194"})
_MISSING: Final = frozenset({"", "-", "NA", "N/A", "n/a", "NaN", "nan", "NULL", "null", "None"})
_NO_ID: Final = re.compile(r"""^[,;"]|[,;]$|^#[A-Z/0]+[!?]?$|^\*[Vv]ertices$| (--|<?->) """)
"""Matches names that result from a wrong separator, a failed formula or Pajek's format."""

_LAYOUTS: Final = (
    "add a header such as `source target weight`, and quote names that contain spaces. "
    "If each line lists a node and its neighbors, begin the file with `# adjacency list` instead"
)


def table_parts(table: Table, comments: str, literals: Mapping[int, Attributes]) -> RawGraph:
    """Parses a table of edges. Nodes are ordered by their first appearance.

    Args:
        table: the rows.
        comments: the file's comment lines, in lower case.
        literals: additional edge attributes, by line number.
    Raises:
        OverlayError: if a row is not an edge, or is ambiguous.
    """
    if re.match(r"% *bip\b|%%matrixmarket matrix array", comments):
        header = comments.splitlines()[0][:80]
        message = f"cannot read a bipartite graph or a dense Matrix Market file: `{header}`"
        raise OverlayError(message=message, at=f"{table.at}: line 1")
    has_sizes = comments.startswith("%%matrixmarket")
    table = table._replace(rows=[_without_arrow(row) for row in table.rows[has_sizes:]])
    names, rows = split_header(table)
    if not names:
        is_konect = re.match(r"% *a?sym\b", comments) is not None
        names = [*ENDS, "weight", "time"] if is_konect else [*ENDS, "weight"]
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
        edges = [RawEdge(ids[str(e.source)], ids[str(e.target)], e.attributes, e.at) for e in edges]
        places = {ids[name]: at for name, at in places.items()}
    _check_names(places)
    note_footer(rows, table)
    return RawGraph({}, [RawNode(name, {}, at) for name, at in places.items()], edges)


def _without_arrow(row: Row) -> Row:
    line, cells = row
    return Row(line, [cells[0], *cells[2:]]) if len(cells) > 2 and cells[1] in _ARROWS else row


def _is_gap(row: Row) -> bool:
    """Returns whether a row has three cells and ends in a number, which could be an edge weight.

    An empty cell in such a row may be a missing node rather than a tab used for alignment.
    """
    return len(row.cells) == 3 and bool(readings(row.cells[2]))


def _check_no_neighbors(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if the third column could be edge weights or further neighbors."""
    long = [row for row in rows if len(row.cells) > 2]
    if not long or len({row.cells[0] for row in rows}) < len(rows):
        return
    if any(len({*cells}) < len(cells) or not "".join(cells).isdecimal() for _, cells in rows):
        return
    nodes = {cell for row in rows for cell in row.cells[:2]}
    known = [row.cells[2] in nodes for row in long]
    if len(long) < len(rows) or all(known) or (any(known) and not is_connected(rows)):
        raise OverlayError(
            message=f"cannot tell if `{long[0].cells[2]}` in {table.shown(long[0])} is a weight or "
            "a neighbor",
            at=table.place(long[0]),
            hint=_LAYOUTS,
        )


def _check_no_numbered_names(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if the last column may be part of a node name instead of a weight.

    The rows `Oslo Ward 1` and `Bern Ward 2` would otherwise give edges to one node `Ward`.
    """
    if table.separator != " " or len(rows) < 2 or len(rows[0].cells) != 3:
        return
    name = rows[0].cells[1]
    if name.isalpha() and all(row.cells[1:] == [name, str(n)] for n, row in enumerate(rows, 1)):
        message = f"cannot tell if `1` in {table.shown(rows[0])} is a weight or part of a name"
        raise OverlayError(message=message, at=table.place(rows[0]), hint=_LAYOUTS)


def _check_no_lists(rows: Sequence[Row], table: Table) -> None:
    """Raises `OverlayError` if a target cell seems to list several nodes, such as `b;c`."""
    sources = {row.cells[0] for row in rows}
    for row in rows:
        cell = "".join(row.cells[1:2])
        words = re.split(r"[,;|\s]+", cell)
        is_list = all if " " in cell else any  # `Paris, Texas` is a name
        if cell not in sources and is_list(word in sources for word in words):
            message = f"cannot tell if `{cell[:80]}` in {table.shown(row)} is one node or several"
            raise OverlayError(message=message, at=table.place(row), hint=_LAYOUTS)


def _check_no_total(rows: Sequence[Row], table: Table) -> None:
    if len(rows) > 1 and re.fullmatch(r"(?i)(total|sum):? [0-9.,]+", " ".join(rows[-1].cells[:2])):
        got, hint = table.shown(rows[-1]), "begin a row of totals with `#`"
        raise OverlayError(expected="an edge", got=got, at=table.place(rows[-1]), hint=hint)


def _edges(
    table: Table, names: Sequence[str], literals: Mapping[int, Attributes]
) -> Iterator[RawEdge]:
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
            hint = (
                "use the same separator in all lines, and begin lines that are not edges with `#`"
            )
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
        yield RawEdge(source, target, {**attributes, **literals.get(row.line, {})}, at)


def _value(name: str, cell: str, notation: Notation, at: str) -> Any:
    number = notation.number(cell, at, OverlayError)
    if number is None and name in NUMERIC:
        raise OverlayError(
            expected=f"a number in the column `{name}`, or attributes such as "
            f"`{{'latency_ms': 20.0}}`",
            got=f"`{cell[:80]}`",
            at=at,
            hint=_LAYOUTS,
        )
    return {"true": True, "false": False}.get(cell.lower(), cell) if number is None else number


def _whole_numbers(places: Mapping[str, str]) -> dict[str, str]:
    """Maps ids that NumPy or pandas wrote as floats, such as `2.0`, to plain digits.

    Returns an empty mapping if there are no such ids.
    """
    values = {name: readings(name) for name in places}
    has_addresses = any(name.count(".") == 3 for name in places)
    if has_addresses or not all(values.values()):
        return {}
    if grouped := next(filter(GROUPED.fullmatch, places), None):
        raise ambiguous(OverlayError, grouped, places[grouped])
    ids = {}
    for name, numbers in values.items():
        value = min(numbers.values())
        # Such as room `2E1`.
        if not float(value).is_integer() or re.fullmatch("[0-9]+[eE][0-9]+", name):
            return {}
        ids[name] = name if name.isascii() and name.isdecimal() else str(int(value))
    return ids if any(name != plain for name, plain in ids.items()) else {}


def _check_names(places: Mapping[str, str]) -> None:
    """Rejects malformed node names, and warns about names that look like typos.

    `places` maps each name to its location in the file. An edge list declares no nodes, so a typo
    would silently add one.
    """
    spellings: dict[str, str] = {}
    for name, at in places.items():
        if _NO_ID.search(name):
            hint = "put two names on each line, and use the same separator in all lines"
            raise OverlayError(expected="a node id", got=f"`{name}`", at=at, hint=hint)
        if name in _MISSING:
            note(f"`{name}` is treated as a node, not as a missing value", at)
        folded = " ".join(unicodedata.normalize("NFKC", name).casefold().rstrip(".").split())
        if spellings.setdefault(folded, name) != name:
            note(
                f"`{spellings[folded]}` and `{name}` are spelled differently, so they are two "
                "nodes",
                at,
            )
