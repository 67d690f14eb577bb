"""Reads and writes overlay files by suffix, and finds those that ship with p2pgan."""

import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.overlay.formats import edgelist, markup, nodelink
from p2pgan.overlay.graph import NUMERIC, Overlay, RawEdge, RawGraph, assemble, composed
from p2pgan.overlay.properties import without_parallel_links
from p2pgan.text.numbers import number_in
from p2pgan.text.reading import limited_depth, read_text


@dataclass(frozen=True)
class FileFormat:
    """An overlay file format. `parse` is `None` if the format can only be written."""

    suffixes: tuple[str, ...]
    render: Callable[[Overlay], bytes]
    parse: Callable[[str, str], RawGraph] | None


FORMATS: Mapping[str, FileFormat] = {
    "json": FileFormat((".json",), nodelink.render, nodelink.parse),
    "graphml": FileFormat((".graphml",), markup.render_graphml, markup.parse_graphml),
    "gexf": FileFormat((".gexf",), markup.render_gexf, markup.parse_gexf),
    "edges": FileFormat((".edges", ".edgelist", ".txt"), edgelist.render, edgelist.parse),
    "dot": FileFormat((".dot", ".gv"), markup.render_dot, None),
    "cytoscape": FileFormat((".cyjs",), nodelink.render_cytoscape, nodelink.parse),
}
"""All formats, by the name that `--format` takes."""

_ONLY_READ: Mapping[str, Callable[[str, str], RawGraph]] = {
    **dict.fromkeys((".csv", ".tsv", ".ncol", ".mtx"), edgelist.parse),
    **dict.fromkeys((".graphmlz", ".xml"), markup.parse_graphml),
    ".adjlist": edgelist.parse_adjacency,
    ".gml": markup.parse_gml,
}

_NAMES = {suffix: name for name, form in FORMATS.items() for suffix in form.suffixes}
_PARSERS = {**{suffix: FORMATS[name].parse for suffix, name in _NAMES.items()}, **_ONLY_READ}

_BEGINNINGS = {
    r'\{\s*"': nodelink.parse,
    r"(?=<).*<gexf\b": markup.parse_gexf,
    r"(?=<).*<graphml\b": markup.parse_graphml,
    r"(?m).*^graph\s*\[": markup.parse_gml,
}
"""Content patterns that override the suffix: Notepad and browsers append `.txt` or `.xml`."""


def read(path: str | os.PathLike[str], *, undirected: bool = False) -> Overlay:
    """Reads an overlay in the format of the file's suffix, optionally followed by `.gz`.

    The name defaults to the file's stem. With `undirected`, a one-way edge counts for both
    directions.

    Raises:
        OverlayError: if the file is missing, too large, malformed, in a format that cannot be read,
            or not a valid overlay. The error names the file and the position in it.
    """
    path = Path(path)
    plain = path.with_suffix("") if path.suffix.lower() == ".gz" else path
    parse = _parser(plain.suffix.lower(), str(path))
    text = read_text(path, OverlayError)
    head = text.lstrip()[:4096]
    found = (one for start, one in _BEGINNINGS.items() if re.match(start, head, re.DOTALL))
    with limited_depth(path, OverlayError):
        parts = next(found, parse)(text, str(path))
    if undirected:
        parts = replace(parts, directed=False)
    return _overlay(parts if _is_of_run(path) else _normalised(parts), plain.stem, str(path))


def _parser(suffix: str, at: str) -> Callable[[str, str], RawGraph]:
    if suffix in (".xlsx", ".xls", ".ods", ".numbers"):
        hint = "save the sheet as CSV"
        raise OverlayError(message="cannot read a spreadsheet workbook", at=at, hint=hint)
    if suffix not in _PARSERS:
        readable = [known for known, parse in _PARSERS.items() if parse]
        raise unknown_name(OverlayError, "an overlay file suffix", suffix, readable, at)
    if (parse := _PARSERS[suffix]) is None:
        raise OverlayError(
            message=f"`{suffix}` files can be written but not read",
            at=at,
            hint="save the overlay as `.json`",
        )
    return parse


def _is_of_run(path: Path) -> bool:
    """Returns whether `path` is the `overlay.json` inside a run directory.

    The node ids in that file are not normalized, since they must match the run's logs exactly.
    """
    beside = (path.with_name(name) for name in ("run.toml", "events.jsonl"))
    return path.name == "overlay.json" and any(map(Path.exists, beside))


def _normalised(parts: RawGraph) -> RawGraph:
    """Normalizes ids to NFC, and parses numeric attributes stored as text."""
    nodes = [
        replace(node, id=composed(node.id)) if isinstance(node.id, str) else node
        for node in parts.nodes
    ]
    about = {k: composed(v) if isinstance(v, str) else v for k, v in parts.attributes.items()}
    return replace(parts, nodes=nodes, edges=map(_with_numbers, parts.edges), attributes=about)


def _with_numbers(edge: RawEdge) -> RawEdge:
    numbers = {
        name: number
        for name, text in edge.attributes.items()
        if name in NUMERIC and isinstance(text, str)
        if (number := number_in(text.strip(), edge.at, OverlayError)) is not None
    }
    return replace(edge, attributes={**edge.attributes, **numbers}) if numbers else edge


def write(overlay: Overlay, path: str | os.PathLike[str], format: str | None = None) -> None:
    """Writes an overlay to a file, atomically.

    `format` is a key of `FORMATS`. By default it is chosen by the file's extension.

    Raises:
        OverlayError: for an unknown format, an attribute or id that the format cannot hold, or a
            file that cannot be written.
    """
    path = Path(path)
    write_atomic(path, render(overlay, format or format_of(path)), OverlayError)


def render(overlay: Overlay, format: str) -> bytes:
    """Returns the file content that `write` would store.

    Raises:
        OverlayError: for an unknown format, or an attribute or id that the format cannot hold.
    """
    if format not in FORMATS:
        raise unknown_name(OverlayError, "a format", format, FORMATS, "--format")
    return FORMATS[format].render(overlay)


def to_node_link(overlay: Overlay) -> dict[str, Any]:
    """Returns the overlay as a node-link dictionary, in which all keys and ids are strings."""
    return nodelink.to_node_link(overlay)


def from_node_link(tables: object, at: str = "overlay") -> Overlay:
    """Builds an overlay from a node-link dictionary, such as `to_node_link` or networkx gives.

    Raises:
        OverlayError: if the dictionary is malformed or is not a valid overlay.
    """
    return _overlay(nodelink.parts_of(tables, at), "overlay", at)


def ready() -> dict[str, Path]:
    """Returns the paths of the overlay files that ship with p2pgan, by name."""
    package = Path(__file__).parents[1]
    # The folder is inside an installed package, and next to the package in a checkout.
    folder = next(
        (f for f in (package / "topologies", package.parent / "topologies") if f.is_dir()), package
    )
    return {path.stem: path for path in sorted(folder.glob("*.json"))}


def is_overlay_file(spec: str) -> bool:
    """Returns whether a text looks like the path of an overlay file, existing or not."""
    path = Path(spec)
    return path.suffix.lower() in _PARSERS or path.name != spec or path.is_file()


def format_of(path: Path) -> str:
    """Returns the key of `FORMATS` that belongs to a file's suffix.

    Raises:
        OverlayError: if no writable format has that suffix.
    """
    suffix = path.suffix.lower()
    if suffix in _ONLY_READ:
        message = f"`{suffix}` files can be read but not written"
        raise OverlayError(message=message, at=str(path), hint="save it as `.json` or `.edges`")
    if suffix not in _NAMES:
        raise unknown_name(OverlayError, "an overlay file suffix", suffix, _NAMES, str(path))
    return _NAMES[suffix]


def _overlay(parts: RawGraph, name: str, at: str) -> Overlay:
    graph = assemble(without_parallel_links(parts), at)
    given: Any = graph.graph.get("name")
    return Overlay(given if isinstance(given, str) and given else name, graph)
