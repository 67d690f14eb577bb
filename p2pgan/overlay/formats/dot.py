"""Writes Graphviz DOT files for drawing. The format is never read."""

import json
import re
from collections.abc import Mapping
from typing import Any

from p2pgan.overlay.graph import Overlay
from p2pgan.text.escaping import printable


def render(overlay: Overlay) -> bytes:
    """Returns the overlay as an undirected DOT graph, with all attributes as text."""
    lines = [f"graph {_quoted(overlay.name)} {{"]
    lines += [
        f"  {_quoted(node)}{_listed(attributes)};"
        for node, attributes in overlay.graph.nodes.items()
    ]
    lines += [
        f"  {_quoted(source)} -- {_quoted(target)}{_listed(attributes)};"
        for source, target, attributes in overlay.graph.edges(data=True)
    ]
    return ("\n".join([*lines, "}"]) + "\n").encode()


def _listed(attributes: Mapping[str, Any]) -> str:
    pairs = ", ".join(
        f"{_quoted(name)}={_quoted(value if isinstance(value, str) else json.dumps(value))}"
        for name, value in attributes.items()
    )
    return f" [{pairs}]" if pairs else ""


def _quoted(text: str) -> str:
    # A quoted DOT string needs escapes only for quotes and a trailing backslash. Ampersands are
    # escaped too, since Graphviz would draw an entity such as `&lt;` as its character.
    text = re.sub(r"&(?=#?\w+;)", "&amp;", "\n".join(map(printable, text.split("\n"))))
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'
