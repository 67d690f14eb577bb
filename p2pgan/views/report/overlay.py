"""Lays out the report's map of the overlay. Shape letters: N nodes, E edges."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, cast

import numpy as np

from p2pgan.config.scorers import shown_metrics
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import NODE_SHARE, Positions, bends, curves, form_of, gap, positions
from p2pgan.paper import short
from p2pgan.types import COORDINATOR
from p2pgan.views.drawing.overlay_map import Curve, Label, Map, MapNode
from p2pgan.views.summary import RunSummary

SIDE: Final = 440
_MARGIN: Final = 40
_RADIUS_MAX: Final = 13.0
_LETTER, _LINE = 7.5, 14.0
"""The width of a letter in a label, and its height."""

NAMED_MAX: Final = 60
"""With more nodes, only notable ones and about twenty others are labeled."""

CROWD: Final = 600
CROWD_SHOWN: Final = 150
"""Of more than `CROWD` edges, only so many of the busiest are drawn."""

_SQUARE: Final = [(-0.85, -0.85), (0.85, -0.85), (0.85, 0.85), (-0.85, 0.85)]
_ARM: Final = [(0, -0.4), (0.75, -1.15), (1.15, -0.75)]
_CORNERS: Final = {
    "finished": _SQUARE,
    "interrupted": [(0.0, -1.15), (1.15, 0.0), (0.0, 1.15), (-1.15, 0.0)],
    "dead": [((z := complex(*xy) * 1j**turn).real, z.imag) for turn in range(4) for xy in _ARM],
}
"""The symbol of each state, as on the dashboard. Other states are discs."""


def nodes_map(
    overlay: Overlay,
    summary: RunSummary,
    states: Mapping[str, str],
    carried: Counter[tuple[str, str]],
) -> Map:
    """Returns the map. `carried` counts the delivered transfers by sender and receiver."""
    form, where_N2 = form_of(overlay), positions(overlay) * [1, -1]
    if form not in ("circle", "star"):
        where_N2 -= (where_N2.min(axis=0) + where_N2.max(axis=0)) / 2
    half = max(float(np.abs(where_N2).max()), 1e-9) + 0.5 * (form == "torus")  # with its stubs
    where_N2 = SIDE / 2 + where_N2 * (SIDE / 2 - _MARGIN) / half
    radius = float(np.clip(NODE_SHARE[form] * gap(where_N2), 2, _RADIUS_MAX))

    fids = {one.node: one.fid for one in summary.nodes if one.is_scored}
    ranked = (
        {} if summary.verdict.unranked else {n: fid for n, fid in fids.items() if fid is not None}
    )
    span = (min(ranked.values()), max(ranked.values())) if ranked else None
    shares = {node: 1.0 for node, fid in fids.items() if fid is None}
    shares |= {
        node: (fid - span[0]) / (span[1] - span[0] or 1) for node, fid in ranked.items() if span
    }
    notable = {COORDINATOR, *(node for node, share in shares.items() if share in (0, 1))}
    notable |= {node for node, state in states.items() if state == "dead"}
    labels = _labels(dict(zip(overlay.nodes, where_N2, strict=True)), radius, notable, states)
    nodes = [
        MapNode(
            node,
            x,
            y,
            radius=radius,
            state=(state := states.get(node, "no records")),
            corners=_CORNERS.get(state),
            hollow=state == "no records",
            share=shares.get(node),
            label=labels.get(node),
        )
        for node, (x, y) in zip(overlay.nodes, where_N2.tolist(), strict=True)
    ]
    links = _link_looks(overlay, carried, summary.diagnosis.troubled_links())
    ends_E22 = where_N2[np.array([*links], dtype=np.intp).reshape(-1, 2)]
    edges: list[Curve] = []
    looks: list[float | str] = []
    bent = bends(form, where_N2, ends_E22, SIDE / 2)
    for look, ends, bend in zip(links.values(), ends_E22, bent, strict=True):
        pieces = curves(ends, bend)
        edges += [cast("Curve", tuple(piece.ravel().tolist())) for piece in pieces]
        looks += [look] * len(pieces)
    title = shown_metrics(summary.scorer, summary.metrics)["fid"].title if span else None
    return Map(SIDE, SIDE, nodes, edges, [*links], by=title, span=span, looks=looks)


def _link_looks(
    overlay: Overlay, carried: Counter[tuple[str, str]], troubled: Mapping[tuple[str, str], str]
) -> dict[tuple[int, int], float | str]:
    """Returns the width or the trouble of each edge to draw, by the indices of its nodes."""
    names = overlay.nodes
    counts = {
        (one, other): carried[names[one], names[other]] + carried[names[other], names[one]]
        for one, peers in enumerate(overlay.neighbor_indices())
        for other in peers
        if one < other
    }
    shown = [*counts]
    if len(shown) > CROWD:  # equally busy ones are drawn by lot
        shown = [shown[place] for place in np.random.default_rng(0).permutation(len(shown))]
        shown = sorted(shown, key=lambda ends: -counts[ends])[: max(CROWD_SHOWN, len(names))]
    most, widest = max(counts.values(), default=0) or 1, 4 if len(shown) <= NAMED_MAX else 1.5
    looks: dict[tuple[int, int], float | str] = {
        ends: round(0.4 + widest * counts[ends] / most, 1) for ends in shown
    }
    place = {node: index for index, node in enumerate(names)}
    for link, look in troubled.items():
        if overlay.graph.has_edge(*link):
            looks[min(place[end] for end in link), max(place[end] for end in link)] = look
    return looks


def _labels(
    places: Mapping[str, Positions], radius: float, notable: set[str], states: Mapping[str, str]
) -> dict[str, Label]:
    """Labels each node on its symbol, or else beside it where no other node or label is."""
    step = 1 if len(places) <= NAMED_MAX else math.ceil(len(places) / 20)
    boxes = [(*xy, radius, radius) for xy in places.values()]
    labels = {}
    for node in dict.fromkeys([*sorted(notable & places.keys()), *[*places][::step]]):
        text, xy = short(node, 12), places[node]
        half_2 = np.array([_LETTER * len(text), _LINE]) / 2
        if max(half_2) <= 0.85 * radius and states.get(node) != "dead":
            labels[node] = Label(text, xy[0], xy[1], inside=True)
            continue
        centers, halves = np.hsplit(np.array(boxes), 2)
        for side_2 in _sides(xy):
            at_2 = xy + side_2 * (half_2 + radius + 2)
            is_within = (np.abs(at_2 - SIDE / 2) + half_2 <= SIDE / 2).all()
            if is_within and (np.abs(centers - at_2) >= halves + half_2).any(axis=1).all():
                labels[node] = Label(text, *at_2)
                boxes.append((*at_2, *half_2))
                break
    return labels


def _sides(xy: Positions) -> Iterable[Positions]:
    """Returns eight directions from a node, with the one that leads outwards first."""
    sides_82 = np.array([(1, 1), (1, -1), (-1, 1), (-1, -1), (0, 1), (0, -1), (1, 0), (-1, 0)])
    return sorted(sides_82, key=lambda side: -round(side @ (xy - SIDE / 2) / math.hypot(*side)))
