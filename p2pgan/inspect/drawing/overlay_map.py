"""The overlay as a map of node states, scores and edge traffic."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Literal

import msgspec
import numpy as np
from markupsafe import Markup

from p2pgan.inspect.drawing.charts import shortened
from p2pgan.inspect.drawing.svg import Element, Levels, at, drawing, element
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import (
    NODE_SHARE,
    Positions,
    along,
    bends,
    curves,
    form_of,
    gap,
    positions,
)

State = Literal["ended", "up", "stopped", "gone", "unheard"]
"""A node's state: finished, running, stopped early, dead, or without records. The shapes match the
dashboard's."""

NAMED_MAX: Final = 60
"""With more nodes, only notable ones are labelled."""

CROWD: Final = 600
"""With more edges, only `CROWD_SHOWN` of the busiest are drawn, and translucent."""

CROWD_SHOWN: Final = 150

SIDE: Final = 440
"""The map's width in SVG units. The map scales as a whole, so nothing overlaps on a phone."""

CROSS: Final = (
    (0, -0.4), (0.75, -1.15), (1.15, -0.75), (0.4, 0), (1.15, 0.75), (0.75, 1.15),
    (0, 0.4), (-0.75, 1.15), (-1.15, 0.75), (-0.4, 0), (-1.15, -0.75), (-0.75, -1.15),
)  # fmt: skip
"""Corners of the symbol of a dead node, in radii."""

_SHORT: Final = 90
"""Labels avoid edges shorter than this, which they would mostly hide."""

_MARGIN: Final = 32
_RADIUS_MAX: Final = 13.0
_HALF_LINE: Final = 8.0
_SIDES_82: Final = np.array([(0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)])
_NARROW: Final = "0123456789abcdefghijklnopqrstuvxyz-_."
_NAME_LENGTH_MAX: Final = 12


class Mark(msgspec.Struct, frozen=True, kw_only=True):
    """The state, color and tooltip with which one node is drawn on the map of nodes."""

    state: State
    level: int | None = None
    """The level of its score; `None`: unscored."""
    told: str
    """The tooltip."""
    is_notable: bool = False
    """Whether it is labelled even among many nodes."""


def overlay_map(
    overlay: Overlay,
    marks: Mapping[str, Mark],
    vectors: Mapping[tuple[str, str], int],
    told: str,
    troubled: Mapping[tuple[str, str], str] | None = None,
) -> Markup:
    """Returns an SVG drawing of the graph of nodes, with each edge styled by its traffic.

    Args:
        marks: how to draw each node, by node id.
        vectors: the number of delivered transfers, by (sender, receiver).
        told: the alt text.
        troubled: the links that are `dead` or `poor`.
    """
    form, where_N2 = form_of(overlay), positions(overlay) * [1, -1]
    if form not in ("circle", "star"):
        where_N2 -= (where_N2.min(axis=0) + where_N2.max(axis=0)) / 2
    half = max(float(np.abs(where_N2).max()), 1e-9) + 0.5 * (form == "torus")  # with its stubs
    where_N2 = SIDE / 2 + where_N2 * (SIDE / 2 - _MARGIN) / half
    radii_N = np.full(len(where_N2), np.clip(NODE_SHARE[form] * gap(where_N2), 1, _RADIUS_MAX))
    if form == "star":
        radii_N[0] = _RADIUS_MAX
    paths: defaultdict[str, list[str]] = defaultdict(list)
    leaving: list[list[Positions]] = [[] for _ in overlay.nodes]
    spared = [np.zeros((0, 2))]
    looks = _edge_looks(overlay, vectors)
    place = {node: index for index, node in enumerate(overlay.nodes)}
    for link, look in (troubled or {}).items():
        if overlay.graph.has_edge(*link):
            i, j = sorted(place[end] for end in link)
            looks[i, j] = f"edge {look}"
    ends_E22 = where_N2[np.array(list(looks), dtype=np.intp)]
    for (i, j), bend in zip(looks, bends(form, where_N2, ends_E22, SIDE / 2), strict=True):
        pieces = curves(where_N2[[i, j]], bend)
        paths[looks[i, j]] += [
            "M{:g} {:g}Q{:g} {:g} {:g} {:g}".format(*p.round(1).flat) for p in pieces
        ]
        spared += [along(p, 7)[2:-1] for p in pieces if math.dist(p[0], p[2]) < _SHORT]
        leaving[i].append(pieces[0][1] - where_N2[i])
        leaving[j].append(pieces[-1][1] - where_N2[j])
    parts = [element("path", d="".join(paths[look]), class_=look) for look in sorted(paths)]
    in_order = {node: marks[node] for node in overlay.nodes}
    names = dict(_names(in_order, where_N2, radii_N, leaving, np.vstack(spared)))
    for (node, mark), (x, y), radius in zip(in_order.items(), where_N2, radii_N, strict=True):
        children = [element("title", mark.told), shape(mark.state, mark.level, radius)]
        if node in names:
            children.append(names[node])
        parts.append(at(x / SIDE, y / SIDE, *children, class_="node"))
    return drawing("map scores", told, parts, box=(SIDE, SIDE))


def shape(state: State, level: int | None, radius_px: float) -> Element:
    """Returns the SVG symbol of a node, centered on the origin.

    `state` selects a circle, square or cross. `level` selects the fill color that stands for the
    node's score; it is `None` for a node without a score.
    """
    r = radius_px
    fill = f"level-{level}" if level else "unscored"
    look = {"class_": f"state-{state} {fill}", "stroke_width": min(1.2, r / 6)}
    match state:
        case "ended" | "stopped":
            side = 1.7 * r
            return element("rect", x=-side / 2, y=-side / 2, width=side, height=side, **look)
        case "gone":
            corners = " ".join(f"{r * x:.4g},{r * y:.4g}" for x, y in CROSS)
            return element("polygon", points=corners, **look)
        case _:
            return element("circle", r=r, **look)


def _edge_looks(
    overlay: Overlay, vectors: Mapping[tuple[str, str], int]
) -> dict[tuple[int, int], str]:
    """Returns the CSS classes of each edge to draw, keyed by the indices of its two nodes.

    The classes show how busy an edge is. `vectors` counts transfers by (sender, receiver).
    """
    names = overlay.nodes
    carried = {
        (i, j): vectors.get((names[i], names[j]), 0) + vectors.get((names[j], names[i]), 0)
        for i, peers in enumerate(overlay.neighbor_indices())
        for j in peers
        if i < j
    }
    is_crowd, is_star = len(carried) > CROWD, form_of(overlay) == "star"
    levels = Levels.of(count for count in carried.values() if count)
    crowd = " crowded" if is_crowd else " fine" if len(names) > NAMED_MAX / 2 else ""
    if is_crowd:  # all of them would cover the map; equally busy ones are drawn by lot
        used = [ends for ends, count in carried.items() if count]
        used = [used[place] for place in np.random.default_rng(0).permutation(len(used))]
        used.sort(key=lambda ends: -carried[ends])
        carried = {ends: carried[ends] for ends in used[: max(CROWD_SHOWN, len(names))]}
    return {
        ends: "edge aside" if is_star and ends[0] else f"edge busy-{count and levels(count)}{crowd}"
        for ends, count in carried.items()
    }


def _names(
    marks: Mapping[str, Mark],
    where_N2: Positions,
    radii_N: Positions,
    leaving: Sequence[Sequence[Positions]],
    spared_K2: Positions,
) -> Iterator[tuple[str, Element]]:
    """Yields (node id, SVG text) for each label that fits on or beside its node.

    Nodes marked as notable are placed first.

    Args:
        where_N2: the center of each node.
        leaving: for each node, the directions in which its edges leave it.
        spared_K2: further points that no label may cover.
    """
    middles_K2 = np.vstack([where_N2, spared_K2])
    halves_K2 = np.vstack([np.outer(radii_N, [1.2, 1.2]), np.zeros_like(spared_K2)])
    for index, (node, mark) in sorted(
        enumerate(marks.items()), key=lambda n: not n[1][1].is_notable
    ):
        if not mark.is_notable and len(marks) > NAMED_MAX and index % math.ceil(len(marks) / 20):
            continue
        if mark.state != "gone" and max(_width(node) / 2, _HALF_LINE) <= 0.85 * radii_N[index]:
            yield node, element("text", node, dy="0.35em", class_=f"middle on-{mark.level or 0}")
            continue
        texts = shortened(node, _NAME_LENGTH_MAX), shortened(node, 5)
        for name, side_2 in itertools.product(texts, _sides(leaving[index])):
            half_2 = np.array([_width(name) / 2 + 1, _HALF_LINE])
            x, y = side_2 * (halves_K2[index] + half_2 + (0.1 if side_2.all() else 2))
            middle_2 = where_N2[index] + (x, y)
            is_inside = (np.abs(middle_2 - SIDE / 2) + half_2 <= SIDE / 2).all()
            is_free = (np.abs(middles_K2 - middle_2) >= halves_K2 + half_2).any(axis=1).all()
            nearest = np.linalg.norm(where_N2 - middle_2, axis=1).min()
            if is_inside and is_free and nearest >= 0.85 * math.hypot(x, y):
                middles_K2 = np.vstack([middles_K2, middle_2])
                halves_K2 = np.vstack([halves_K2, half_2])
                yield node, element("text", name, x=x, y=y, dy="0.35em", class_="middle beside")
                break


def _sides(leaving: Sequence[Positions]) -> Positions:
    """Returns the eight directions in which a node's label could go, best first.

    The best is farthest from `leaving`, the directions of the node's edges.
    """
    angles_K = np.array([math.atan2(y, x) for x, y in leaving])
    near_8K = np.cos(np.arctan2(_SIDES_82[:, 1], _SIDES_82[:, 0])[:, None] - angles_K)
    near_8 = near_8K.max(axis=1, initial=-1) + 0.04 * np.arange(len(_SIDES_82))
    return _SIDES_82[np.argsort(near_8.round(6), kind="stable")]


def _width(text: str) -> float:
    """Returns an upper bound on a text's width in common fonts."""
    return sum(8 if letter in _NARROW else 12 for letter in text)
