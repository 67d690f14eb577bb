"""Reads and writes edge lists in networkx's style, and passes other tables on to their readers.

A plain edge list cannot hold the node order, isolated nodes, addresses or a description. We store
them in comment lines, which other readers ignore:

    # p2pgan graph: {'name': 'pair', 'description': 'Two nodes.'}
    # p2pgan nodes: a b
    # p2pgan node: a {'address': 'tcp://127.0.0.1:5550'}
    a b {'latency_ms': 20.0}
"""

import ast
import re
import warnings
from dataclasses import dataclass, field
from typing import Any

from p2pgan.errors import OverlayError
from p2pgan.overlay.formats.adjacency import is_list, list_parts, matrix_parts
from p2pgan.overlay.formats.edge_table import table_parts
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, composed
from p2pgan.text.table import is_comment, table_of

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
