"""Reads the properties of links and machines from the attributes of an overlay.

Any edge may have `latency_s` or `latency_ms`, `bandwidth_mbps` and `loss`, and any node may have
`iteration_s`.
"""

import math
import sys
from collections.abc import Callable, Mapping
from functools import cached_property
from itertools import pairwise
from typing import Final

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Attributes, Overlay, json_text
from p2pgan.text.notes import note
from p2pgan.text.numbers import Notation

Ends = tuple[str, str]

IDEAL_LINK: Final = {"latency_s": 0.0, "bandwidth_mbps": math.inf, "loss": 0.0}
"""The properties of a link, with their values on an edge that does not state them."""

_RANGES: Final[Mapping[str, tuple[str, Callable[[float], bool]]]] = {
    "latency_s": ("of 0 or more", lambda value: value >= 0),
    "latency_ms": ("of 0 or more", lambda value: value >= 0),
    "bandwidth_mbps": ("above 0", lambda value: value > 0),
    "loss": ("from 0 to 1", lambda value: 0 <= value <= 1),
    "iteration_s": ("above 0 and at most 86400", lambda value: 0 < value <= 86_400),
}


class Routed(dict[Ends, float]):
    """The latency or bandwidth of all edges, which also yields that of nodes without an edge.

    Two workers talk directly, and so do the neighbors of a dead node. They get the value of the
    worst edge on a shortest path between them.
    """

    def __init__(self, numbers: Mapping[Ends, float], name: str) -> None:
        super().__init__(numbers)
        self._name = name

    @cached_property
    def _graph(self) -> nx.Graph:
        return nx.from_edgelist(self)

    def __missing__(self, ends: Ends) -> float:
        try:
            path = nx.shortest_path(self._graph, *sorted(ends))
        except (nx.NetworkXNoPath, nx.NodeNotFound):
            path = []
        worst = min if self._name == "bandwidth_mbps" else max
        self[ends] = worst((self[edge] for edge in pairwise(path)), default=IDEAL_LINK[self._name])
        return self[ends]


def link_values(overlay: Overlay, name: str) -> dict[Ends, float]:
    """Returns a property of `IDEAL_LINK` for the edges that state it, in both directions.

    Raises:
        OverlayError: if a value is no number or out of range.
    """
    values: dict[Ends, float] = {}
    for source, target, attributes in overlay.graph.edges(data=True):
        at = f"overlay `{overlay.name}`: edge `{source}` - `{target}`"
        value = _number(attributes, name, at)
        if value is None and name == "latency_s":
            latency_ms = _number(attributes, "latency_ms", at)
            value = None if latency_ms is None else latency_ms / 1000
        if value is not None:
            values[source, target] = values[target, source] = value
    return values


def iteration_times(overlay: Overlay) -> dict[str, float]:
    """Returns the seconds per iteration of the nodes that state them.

    Raises:
        OverlayError: if a value is no number or out of range.
    """
    times = {
        node: _number(attributes, "iteration_s", f"overlay `{overlay.name}`: node `{node}`")
        for node, attributes in overlay.graph.nodes(data=True)
    }
    return {node: time_s for node, time_s in times.items() if time_s is not None}


def is_stated(overlay: Overlay, name: str) -> bool:
    """Returns whether the overlay's values of a property make a difference to a simulation.

    Raises:
        OverlayError: if a value is no number or out of range.
    """
    if name in IDEAL_LINK:
        return bool({*link_values(overlay, name).values()} - {IDEAL_LINK[name]})
    return bool(iteration_times(overlay))


def review_properties(overlay: Overlay) -> set[str]:
    """Returns the stated properties, and warns of the invalid ones, for callers that use none."""
    names = set()
    for name in (*IDEAL_LINK, "iteration_s"):
        try:
            if is_stated(overlay, name):
                names.add(name)
        except OverlayError as error:
            note(f"cannot be simulated: expected {error.expected}, got {error.got}", error.at)
    return names


def _number(attributes: Attributes, name: str, at: str) -> float | None:
    value = attributes.get(name)
    if value is None or value == "":
        return None
    expected, holds = _RANGES[name]
    number = value
    if isinstance(value, str):
        number = Notation((), " ").number(value.strip(), f"{at}: `{name}`", OverlayError)
    is_whole = type(number) is int and number <= sys.float_info.max
    if not ((is_whole or isinstance(number, float)) and holds(number)):
        raise OverlayError(
            expected=f"a number {expected} as `{name}`", got=f"`{json_text(value)}`", at=at
        )
    return float(number)
