"""Reads the properties of links and machines from an overlay, and derives those of routes.

Any edge may have `latency_s`, `bandwidth_mbps` and `loss`, and any node may have `iteration_s`. An
edge may also state them under other usual names that have a unit, such as `rtt_ms`.

The map of a real network has places and speeds instead, as in the Internet Topology Zoo. What it
leaves out is unknown rather than ideal, so such a link gets the median of the others.
"""

import math
import re
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from itertools import pairwise
from statistics import median
from typing import Any, Final

import networkx as nx

from p2pgan.errors import OverlayError
from p2pgan.overlay.graph import Attributes, Overlay, RawEdge, RawGraph, json_text
from p2pgan.text.notes import note
from p2pgan.text.numbers import number_in

Ends = tuple[str, str]

IDEAL_LINK: Final = {"latency_s": 0.0, "bandwidth_mbps": math.inf, "loss": 0.0}
"""The properties of a link, with their values on an edge that does not state them."""

_RANGES: Final[Mapping[str, tuple[str, Callable[[float], bool]]]] = {
    "latency_s": ("of 0 or more", lambda value: value >= 0),
    "bandwidth_mbps": ("above 0", lambda value: value > 0),
    "loss": ("from 0 to 1", lambda value: 0 <= value <= 1),
    "iteration_s": ("above 0 and at most 86400", lambda value: 0 < value <= 86_400),
    "latitude": ("from -90 to 90", lambda value: abs(value) <= 90),
    "longitude": ("from -360 to 360", lambda value: abs(value) <= 360),
}


_SECONDS: Final = {
    "s": 1.0,
    "sec": 1.0,
    "seconds": 1.0,
    "ms": 1e3,
    "msec": 1e3,
    "us": 1e6,
    "μs": 1e6,
}
_MEGABITS: Final = {
    prefix + unit: 1e6 / size / bits
    for prefix, size in {"": 1, "k": 1e3, "m": 1e6, "g": 1e9}.items()
    for unit, bits in {"bps": 1, "bit": 1, "bits": 1, "bitps": 1, "byteps": 8}.items()
}
_SPELLINGS: Final = (
    ("latency_s", "lat(ency)?|delay|owd", _SECONDS),
    ("latency_s", "rtt|ping|roundtrip(time)?", {unit: 2 * n for unit, n in _SECONDS.items()}),
    ("bandwidth_mbps", "bandwidth|bw|throughput|capacity|speed|(bit|data)?rate|", _MEGABITS),
    ("bandwidth_mbps", "speedraw", {"": 1e6}),
    ("loss", "(packet)?loss(rate)?", {"": 1.0, "pct": 100.0, "percent": 100.0}),
)
"""Each property with other names for it, and how many of each unit make one of its own."""

_OF_MAPS: Final = ("LinkSpeedRaw", "LinkSpeed", "LinkSpeedUnits")
"""A map's speed of a link in bit/s, and the two attributes that repeat it."""

_WITH_UNIT: Final = re.compile(r"(?P<number>\d+(\.\d+)?) ?(?P<unit>%|[^\W\d_]+(/s)?)")

_EARTH_RADIUS_KM: Final = 6371.0
_FIBER_KM_PER_S: Final = 200_000.0

_OF_LINKS: Final = re.compile(
    r"laten|delay|rtt|ping|trip|jitter|band|^bw|throughput|capacity|speed|rate|bps|bit|loss|drop"
    r"|[\W_]ms\b"
)
"""Matches the names of attributes that seem to describe a link."""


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
        except nx.NetworkXNoPath, nx.NodeNotFound:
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
    for source, target, stated in overlay.graph.edges(data=True):
        attributes = with_units_in_names(stated)
        at = f"overlay `{overlay.name}`: edge `{source}` - `{target}`"
        others = sorted(key for key in attributes if _meaning(key)[0] == name)
        numbers = (_number(attributes, key, at, *_meaning(key)) for key in (name, *others))
        if (value := next((one for one in numbers if one is not None), None)) is not None:
            values[source, target] = values[target, source] = value
    if name == "latency_s" and not values:
        return _with_median(overlay, _delays(overlay))
    is_map = any(_OF_MAPS[0] in attributes for *_, attributes in overlay.graph.edges(data=True))
    return _with_median(overlay, values) if name == "bandwidth_mbps" and is_map else values


def _with_median(overlay: Overlay, known: dict[Ends, float]) -> dict[Ends, float]:
    """Returns the `known` values, and their median for all other edges, if any is known."""
    if not known:
        return {}
    arcs = ((node, peer) for node in overlay.nodes for peer in overlay.graph[node])
    return dict.fromkeys(arcs, median(known.values())) | known


def _delays(overlay: Overlay) -> dict[Ends, float]:
    """Returns the seconds that light takes in a straight fiber, for edges between known places."""
    places = {node: place for node in overlay.nodes if (place := _place(overlay, node))}
    return {
        (node, peer): _distance_km(places[node], places[peer]) / _FIBER_KM_PER_S
        for node in places
        for peer in overlay.graph[node]
        if peer in places
    }


def _place(overlay: Overlay, node: str) -> tuple[float, float] | None:
    """Returns a node's latitude and longitude in radians, if it states both."""
    attributes, at = overlay.graph.nodes[node], f"overlay `{overlay.name}`: node `{node}`"
    keys = {key.casefold(): key for key in attributes}
    latitude, longitude = (
        _number(attributes, next((keys[one] for one in names if one in keys), ""), at, names[0])
        for names in (("latitude", "lat"), ("longitude", "lon", "lng"))
    )
    if latitude is None or longitude is None:
        return None
    return math.radians(latitude), math.radians(longitude)


def _distance_km(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Returns the great-circle distance between two places, by the haversine formula."""
    north, east = (math.sin((a - b) / 2) ** 2 for a, b in zip(one, other, strict=True))
    haversine = north + math.cos(one[0]) * math.cos(other[0]) * east
    return 2 * _EARTH_RADIUS_KM * math.asin(math.sqrt(min(1.0, haversine)))


def property_of(key: str) -> str:
    """Returns our name for an edge's attribute, such as `latency_s` for `delay_ms`, or else ""."""
    return _meaning(key)[0]


def with_units_in_names(attributes: Attributes) -> dict[str, Any]:
    """Restates an edge's values with a unit, so that `delay="10ms"` becomes `latency_s=0.01`."""
    restated = dict(attributes)
    for key, value in attributes.items():
        if isinstance(value, str) and (match := _WITH_UNIT.fullmatch(value.strip())):
            name, divisor = _meaning(f"{key}_{match['unit']}")
            if name and (name == key or name not in attributes):
                del restated[key]
                restated[name] = float(match["number"]) / divisor
    return restated


def with_bytes(name: str) -> str:
    """Spells out the bytes in a unit such as `MBps`, which lower case would turn into bits."""
    return re.sub("(?<=[kKMG])B(ps|/s)", "byteps", name)


@lru_cache(maxsize=1024)
def _meaning(key: str) -> tuple[str, float]:
    """Returns the property that an edge's attribute states, or "", and what to divide it by."""
    spelled = with_bytes(key).casefold().replace("%", "percent")
    word = re.sub(r"[\W_]|^(avg|mean|median|link)", "", spelled)
    for name, quantity, units in _SPELLINGS:
        for unit, divisor in units.items():
            if re.fullmatch(f"({quantity})(avg|mean|median)?{unit}", word):
                return name, divisor
    return "", 1.0


def unread_attributes(overlay: Overlay) -> list[str]:
    """Returns the attributes of edges that may be meant for a simulation, which cannot read them.

    If no edge states any property, that may be any number but the weight.
    """
    edges = [with_units_in_names(one) for *_, one in overlay.graph.edges(data=True)]
    keys = {key for attributes in edges for key in attributes} - {*_OF_MAPS[1:]}
    unread = {key for key in keys if not _meaning(key)[0]}
    numeric = {key for one in edges for key, value in one.items() if type(value) in (int, float)}
    doubtful = numeric - {"weight", "id", "key"} if unread == keys else set()
    return sorted(key for key in unread if key in doubtful or _OF_LINKS.search(key.casefold()))


def check_units(overlay: Overlay, names: Collection[str]) -> None:
    """Raises `OverlayError` if edges state one of these properties only in an unknown unit."""
    edges = [attributes for *_, attributes in overlay.graph.edges(data=True)]
    for key in unread_attributes(overlay):
        for unit in ("ms", "mbps"):
            name = property_of(f"{key}_{unit}")
            is_number = any(str(one.get(key))[:1].isdecimal() for one in edges)
            # A value in an unknown unit must not pass because other edges have a known one.
            is_partly_read = any(
                key in one and key not in with_units_in_names(one) for one in edges
            )
            if name in names and is_number and (is_partly_read or not link_values(overlay, name)):
                raise OverlayError(
                    message=f"the attribute `{key}` of the edges has no unit that p2pgan knows",
                    at=f"overlay `{overlay.name}`",
                    hint=f"add the unit to its name, as in `{key}_{unit}`, or set `virtual.{name}`",
                )


def iteration_times(overlay: Overlay) -> dict[str, float]:
    """Returns the seconds per iteration of the nodes that state them.

    Raises:
        OverlayError: if a value is no number or out of range.
    """
    name = "iteration_s"
    times = {
        node: _number(attributes, name, f"overlay `{overlay.name}`: node `{node}`", name)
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


def _number(
    attributes: Attributes, key: str, at: str, name: str, divisor: float = 1.0
) -> float | None:
    """Returns the attribute `key` as the property `name`, of whose unit it has `divisor`."""
    value = attributes.get(key)
    if value is None or value == "":
        return None
    expected, holds = _RANGES[name]
    number = value
    if isinstance(value, str):
        number = number_in(value.strip(), f"{at}: `{key}`", OverlayError)
    is_whole = type(number) is int and number <= sys.float_info.max
    if not ((is_whole or isinstance(number, float)) and holds(number / divisor)):
        expected = "from 0 to 100" if (name, divisor) == ("loss", 100) else expected
        raise OverlayError(
            expected=f"a number {expected} as `{key}`", got=f"`{json_text(value)}`", at=at
        )
    return float(number / divisor)


_HOP_S = 1e-9
"""Among equally quick routes, this prefers the one with fewest hops."""


def without_parallel_links(parts: RawGraph) -> RawGraph:
    """Returns a multigraph with one edge for all the links between two nodes; others unchanged."""
    if not parts.is_multigraph:
        return parts
    bundles: dict[tuple[str, ...], list[RawEdge]] = {}
    for edge in parts.edges:
        ends = [str(edge.source), str(edge.target)]
        bundles.setdefault(tuple(ends if parts.directed else sorted(ends)), []).append(edge)
    edges = [replace(links[0], attributes=_together(links)) for links in bundles.values()]
    return replace(parts, edges=edges, is_multigraph=False)


def _together(links: Sequence[RawEdge]) -> dict[str, Any]:
    """Returns the links' summed bandwidth, their least delay and loss, and else the first's."""
    merged, stated = {}, [with_units_in_names(link.attributes) for link in links]
    for name in dict.fromkeys(name for one in stated for name in one):
        values = [one[name] for one in stated if name in one]
        meaning = property_of(name) if all(type(one) in (int, float) for one in values) else ""
        if meaning == "bandwidth_mbps":
            merged[name] = sum(values)
        else:
            merged[name] = min(values) if meaning else values[0]
    return merged


def hub_of(overlay: Overlay) -> str:
    """Returns the node that has most neighbors; of several, the first."""
    return max(overlay.nodes, key=overlay.graph.degree)


def routes_from_hub(overlay: Overlay) -> dict[str, dict[str, float]]:
    """Returns the delay and bandwidth between each node and the one that has most neighbors.

    They are those of the quickest route: the sum of its delays, and its least bandwidth. A property
    that the overlay does not state is left out.
    """
    with suppress(OverlayError):  # a simulation of the links reports a bad value
        delays, bandwidths = (
            link_values(overlay, name) for name in ("latency_s", "bandwidth_mbps")
        )
        if not (delays or bandwidths):
            return {}
        hub = hub_of(overlay)
        paths = nx.single_source_dijkstra_path(
            overlay.graph, hub, weight=lambda a, b, _: delays.get((a, b), 0.0) + _HOP_S
        )
        routes: dict[str, dict[str, float]] = {}
        for node, path in paths.items():
            routes[node] = {"latency_s": sum(delays.get(edge, 0.0) for edge in pairwise(path))}
            if limits := [bandwidths[edge] for edge in pairwise(path) if edge in bandwidths]:
                routes[node]["bandwidth_mbps"] = min(limits)
        return routes
    return {}
