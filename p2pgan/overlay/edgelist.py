"""Edge lists (`u v` and networkx's attributes on each line), adjacency lists and matrices.

The plain form has no place for node order, isolated nodes, addresses and a description. They stand
in comment lines, which other readers pass over:

    # p2pgan graph: {'name': 'pair', 'description': 'Two nodes.'}
    # p2pgan nodes: a b
    # p2pgan node: a {'address': 'tcp://127.0.0.1:5550'}
    a b {'latency_ms': 20.0}

`edge_table.py` reads the edge tables of other programs.
"""

import ast
import re
import warnings
from dataclasses import dataclass, field
from typing import Any

from p2pgan.errors import OverlayError
from p2pgan.overlay.adjacency import is_list, list_parts, matrix_parts
from p2pgan.overlay.edge_table import table_parts
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.header import with_commented_header
from p2pgan.overlay.parts import EdgePart, NodePart, Parts, composed
from p2pgan.text.decoding import decode
from p2pgan.text.table import is_comment, table_of

_LITERAL = re.compile(r"""(?:[^"{#]|"[^"]*")*+(?<=[\s,;|])(?=\{)""")
"""What precedes a dictionary of attributes."""

_TUPLE = re.compile(r"\(([0-9]+(?:, [0-9]+)+)\)(?!\S)")
"""A node of networkx's grids."""

_BRACKETED = re.compile(r"\s*([^\s,;]+: +)?[(\[]((?(1)|(?=.*,))[^][()]*)[)\]],?\s*")
"""An edge as Python prints it, `('a', 'b')`, or a node and its neighbors, `a: [b, c]`."""


def render(overlay: Overlay) -> bytes:
    """The overlay as an edge list.

    Raises:
        OverlayError: if an id has a space in it or a `#`, which would end it.
    """
    for node in overlay.nodes:
        if "#" in node or len(node.split()) != 1:
            raise OverlayError(
                expected="node ids without spaces and `#` in an edge list",
                got=f"`{node}`",
                at=f"overlay `{overlay.name}`",
                hint="write `.json`, `.graphml` or `.gexf`",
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


def parse(data: bytes, at: str) -> Parts:
    """The parts of an edge list; nodes come in the order in which they are first named.

    Raises:
        OverlayError: if a line is no edge; it names the line.
    """
    found = _Found(at)
    # Not `splitlines`, which also splits at characters that may stand in an attribute.
    lines = decode(data, at, OverlayError).split("\n")
    table = table_of([found.take(line, n) for n, line in enumerate(lines, 1)], at, OverlayError)
    comments = "\n".join(found.comments).lower()
    if re.search(r"(?m)^\W*adjacency list\W*$", comments) or is_list(table):
        rest = list_parts(table)
    else:
        table = with_commented_header(table, lines)
        rest = matrix_parts(table) or table_parts(table, comments, found.literals)
    nodes = [NodePart(node, about, f"{at}: node `{node}`") for node, about in found.nodes.items()]
    nodes += [node for node in rest.nodes if node.id not in found.nodes]
    return Parts(found.graph, nodes, [*found.edges, *rest.edges], rest.directed)


def parse_adjacency(data: bytes, at: str) -> Parts:
    """The parts of a file that is known to be an adjacency list.

    Raises:
        OverlayError: if it is no text.
    """
    lines = decode(data, at, OverlayError).split("\n")
    return list_parts(table_of(lines, at, OverlayError))


def _literal(attributes: dict[str, Any]) -> str:
    # networkx takes everything behind a `#` for a comment, even in the middle of a text.
    return repr(attributes).replace("#", r"\x23")


@dataclass
class _Found:
    """The non-tabular content of an edge list: comments and attribute literals."""

    at: str
    graph: dict[str, Any] = field(default_factory=dict)
    nodes: dict[str, dict[str, Any]] = field(default_factory=dict)
    edges: list[EdgePart] = field(default_factory=list)
    """Edges between nodes declared in a comment, whose ids may hold quotes and separators."""
    literals: dict[int, dict[str, Any]] = field(default_factory=dict)
    """Attributes of other edges, by line."""
    comments: list[str] = field(default_factory=list)

    def take(self, line: str, number: int) -> str:
        """Consumes the non-tabular part of a line and returns the rest."""
        at, words = f"{self.at}: line {number}", line.split(None, 2)
        if len(words) > 1 and all(composed(word) in self.nodes for word in words[:2]):
            self.edges.append(EdgePart(words[0], words[1], _attributes("".join(words[2:]), at), at))
            return ""
        if is_comment(line):
            self._read_comment(line.strip(), at)
            return ""
        if "{" in line and (before := _LITERAL.match(line)):
            self.literals[number] = _attributes(line[before.end() :], at)
            line = before[0]
        if found := _BRACKETED.fullmatch(line):
            return (found[1] or "") + found[2]
        return _TUPLE.sub(lambda node: node[1].replace(", ", "-"), line)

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
    """A dictionary as Python writes it, a single number as the weight, or nothing but a comment."""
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
            expected="attributes such as `{'latency_ms': 20.0}`", got=f"`{text[:80]}`", at=at
        )
    return value
