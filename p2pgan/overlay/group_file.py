"""A group file: an overlay that also holds the settings which its daemons share."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import networkx as nx

from p2pgan.config.editions import DIALS_OUT
from p2pgan.config.toml import flat
from p2pgan.errors import OverlayError
from p2pgan.overlay import files
from p2pgan.overlay.addresses import address_at, host_of
from p2pgan.overlay.graph import Overlay, RawGraph, RawNode, assemble, json_text
from p2pgan.overlay.resolve import file_of, is_family
from p2pgan.stored.settings import FORMAT, check_format, current
from p2pgan.text.escaping import printable
from p2pgan.text.wording import names_text

SETTINGS: Final = "group_settings"
"""The attribute of the graph that has the settings, as nested tables."""

_FORMAT: Final = "group_format"
"""The attribute of the graph that has the version of the file."""


def listed_in(spec: str) -> Overlay | None:
    """Returns the overlay in the file `spec`; `None` for a family, or if it cannot be read."""
    if not is_family(spec):
        with suppress(OverlayError):  # preparing the run reports it
            return files.read(file_of(spec))
    return None


def is_group(overlay: Overlay) -> bool:
    return SETTINGS in overlay.graph.graph


def dials_out(address: str | None) -> bool:
    """Returns whether this is the address of a site that takes no calls."""
    return (host_of(address or "") or "").endswith(DIALS_OUT)


def caller_address(public_key: str) -> str:
    """Returns the address that stands for a site which only dials out. Nobody can call it."""
    return address_at(f"{hashlib.sha256(public_key.encode()).hexdigest()[:12]}{DIALS_OUT}", "")


def check_callable(group: Overlay) -> None:
    """Raises `OverlayError` if the sites cannot meet, because too many of them only dial out."""
    callers = [node for node in group.nodes if dials_out(group.address(node))]
    graph = nx.Graph(group.graph)
    graph.remove_edges_from(group.graph.subgraph(callers).edges)
    if nx.number_connected_components(graph) > len(group.components()):
        raise OverlayError(
            message=f"the sites cannot all meet, since {names_text(callers)} only dial out",
            at=f"overlay `{group.name}`",
            hint="let a site open a port, and link the others to it",
        )


def settings_in(overlay: Overlay, at: str) -> Mapping[str, Any]:
    """Returns the settings of a group. Raises `OverlayError` if they are no table."""
    check_format(overlay.graph.graph.get(_FORMAT), at)
    tables = overlay.graph.graph[SETTINGS]
    if not isinstance(tables, dict):
        raise OverlayError(
            expected=f"a table of settings as `{SETTINGS}`",
            got=f"`{json_text(tables)}`",
            at=at,
            hint="use the JSON file that `p2pgan overlay new` has made",
        )
    return current(tables, at)


def settings_text(tables: Mapping[str, Any]) -> str:
    """Returns settings as `--set` takes them, such as `minutes=30, train.loss=hinge`."""
    texts = (f"{key}={value_text(value)}" for key, value in flat(tables).items())
    return printable(", ".join(texts)) or "the defaults"


def value_text(value: object) -> str:
    if isinstance(value, str):
        return value
    return json.dumps(value, ensure_ascii=False).removesuffix(".0")


def as_group(overlay: Overlay, settings: Mapping[str, Any]) -> Overlay:
    """Returns a copy of `overlay` that holds these settings."""
    graph = nx.Graph(overlay.graph)
    graph.graph |= {SETTINGS: dict(settings), _FORMAT: FORMAT}
    return Overlay(overlay.name, graph)


def checked_sites(sites: Sequence[RawNode], at: str) -> dict[str, dict[str, Any]]:
    """Returns the attributes of each site by its id.

    Raises:
        OverlayError: if there is none, or an id, address or key is invalid or repeated.
    """
    if not sites:
        hint = "each site prints its line with `p2pgan keys new NAME --host HOST`"
        raise OverlayError(message="the list has no site", at=at, hint=hint)
    return dict(assemble(RawGraph({}, sites, ()), at).nodes(data=True))


def with_sites(overlay: Overlay, sites: Mapping[str, Mapping[str, Any]]) -> Overlay:
    """Returns `overlay` with the sites' attributes. Numbered nodes become the sites, in order.

    Raises:
        OverlayError: if the overlay's nodes are neither numbered nor called like the sites.
    """
    unmatched = [node for node in overlay.nodes if node not in sites]
    if not all(map(str.isdecimal, unmatched)):
        raise OverlayError(
            message=f"no site is called `{next(n for n in unmatched if not n.isdecimal())}`",
            at=f"overlay `{overlay.name}`",
            hint="give its nodes the names in `--sites`, or number them",
        )
    numbered = [node for node in overlay.nodes if node.isdecimal()] if unmatched else []
    others = [site for site in sites if site in numbered or site not in overlay.nodes]
    graph = nx.relabel_nodes(overlay.graph, dict(zip(numbered, others, strict=bool(numbered))))
    nx.set_node_attributes(graph, sites)
    return Overlay(overlay.name, graph)
