"""The overlay as a map of the nodes' states and scores. Lengths are in pixels, y downwards."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Any, Final, cast

import msgspec
import numpy as np

from p2pgan.config.scorers import shown_metrics
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import NODE_SHARE, Positions, bends, curves, form_of, gap, positions
from p2pgan.paper import AMOUNTS, COLUMN_INCHES, INK, PAGE_INCHES, SCORES, color_bar, ramp, short
from p2pgan.text.wording import number_text
from p2pgan.types import COORDINATOR
from p2pgan.views.drawing.charts import FAULT, SOME, CsvRows, Drawing, pixels_of
from p2pgan.views.pictures import stroke
from p2pgan.views.summary import RunSummary

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import SubFigure

Curve = tuple[float, float, float, float, float, float]
"""A quadratic curve: start, control point and end."""

_TROUBLED: Final[Mapping[str, dict[str, Any]]] = {
    "dead": {"color": "#b23c00", "linestyle": ":", "label": "dead link"},
    "poor": {"color": FAULT, "linestyle": "--", "label": "poor link"},
}

Length = Annotated[float, msgspec.Meta(gt=0)]


_COLUMN_PX = 800
"""The labels of a wider map would be too small in one column."""


class Label(msgspec.Struct, frozen=True):
    text: str
    x: float
    y: float
    size: Length = 12
    inside: bool = False


class MapNode(msgspec.Struct, frozen=True):
    id: str
    x: float
    y: float
    radius: Length
    state: str
    corners: list[tuple[float, float]] | None = None
    """The polygon of the state's symbol at radius 1; `None`: a disc."""
    hollow: bool = False
    trouble: str | None = None
    """The node's problem, such as `dead`, `stuck` or `diverged`."""
    value: float | None = None
    share: float | None = None
    """Its position on the color scale: 0 is the best, 1 the worst."""
    label: Label | None = None
    image: bytes | None = None

    @property
    def has_marker(self) -> bool:
        """Whether to draw the symbol for the node's state, such as a cross for a dead node.

        If the node is shown as a sample image, the symbol is drawn only if that state is a problem.
        """
        return not self.image or self.trouble == self.state

    def look(self) -> dict[str, Any]:
        """Returns the matplotlib marker arguments that draw the symbol for the node's state."""
        shape = [(x, -y) for x, y in (*self.corners, self.corners[0])] if self.corners else "o"
        return {"marker": shape, "fillstyle": "none" if self.hollow else "full"}


class Map(Drawing, frozen=True, tag="map"):
    """The graph of nodes, as far as it lies within `width` and `height`, with its legend."""

    width: Length
    height: Length
    nodes: Annotated[list[MapNode], SOME]
    edges: list[Curve]
    links: list[tuple[int, int]]
    """Edges as pairs of indices into `nodes`."""
    by: str | None = None
    span: tuple[float, float] | None = None
    """The values at the best and the worst end of the scale."""
    looks: Sequence[float | str] = ()
    """For each edge, its width in proportion to the usual one, or else `dead` or `poor`."""

    def __post_init__(self) -> None:
        if not all(0 <= end < len(self.nodes) for link in self.links for end in link):
            raise ValueError(f"expected links between {len(self.nodes)} nodes")

    def data(self) -> CsvRows:
        neighbors: list[list[str]] = [[] for _ in self.nodes]
        for a, b in self.links:
            neighbors[a].append(self.nodes[b].id)
            neighbors[b].append(self.nodes[a].id)
        for node, names in zip(self.nodes, neighbors, strict=True):
            value = {self.by: node.value} if self.by else {}
            place = {"x": round(node.x, 1), "y": round(node.y, 1)}
            yield {
                "node": node.id,
                "state": node.trouble or node.state,
                **value,
                **place,
                "neighbors": " ".join(names),
            }

    def pngs(self) -> list[bytes]:
        return [node.image for node in self.nodes if node.image]

    def _frame(self) -> tuple[float, float, float, float]:
        """Returns the (left, top, width, height) of the drawn graph's bounding box, in
        pixels."""
        boxes = [(node.x, node.y, 1.4 * node.radius, 1.4 * node.radius) for node in self.nodes]
        boxes += [(x, y, 0, 0) for edge in self.edges for x, y in (edge[:2], edge[4:])]
        for label in filter(None, (node.label for node in self.nodes)):
            boxes.append((label.x, label.y, 0.32 * label.size * len(label.text), label.size))
        centers, halves = np.hsplit(np.array(boxes), 2)
        low = np.maximum((centers - halves).min(0) - 4, 0)
        high = np.minimum((centers + halves).max(0) + 4, (self.width, self.height))
        width, height = np.maximum(high - low, 1)
        wide = max(width, height, 300)
        return low[0] - (wide - width) / 2, low[1], wide, height

    def _keys(self) -> dict[str, dict[str, Any]]:
        states = {short(node.state): node.look() for node in self.nodes if node.has_marker}
        return states | {one["label"]: one for look, one in _TROUBLED.items() if look in self.looks}

    def _key_inches(self) -> float:
        return 0.1 + 0.17 * -(-len(self._keys()) // 3) + 0.27 * bool(self.span)

    def inches_wide(self) -> float:
        return COLUMN_INCHES if self._frame()[2] <= _COLUMN_PX else PAGE_INCHES

    def inches(self) -> float:
        *_, width, height = self._frame()
        return self.inches_wide() * height / width + self._key_inches()

    def draw(self, figure: SubFigure) -> None:
        from matplotlib.cm import ScalarMappable

        left, top, width, height = self._frame()
        inch = 1 / self.inches()
        foot = self._key_inches() * inch
        axes = figure.add_axes((0, foot, 1, 1 - foot))
        self._draw_edges(axes)
        points_per_px = 72 * self.inches_wide() / width
        for node in self.nodes:
            self._draw_node(axes, node, points_per_px)
        axes.set(xlim=(left, left + width), ylim=(top + height, top))
        axes.set_axis_off()
        if keys := self._keys():
            usual: dict[str, Any] = {"color": INK, "style": "", "ms": 5}
            marks = [stroke(**usual | look) for look in keys.values()]
            figure.legend(marks, list(keys), loc="lower center", ncols=3, handlelength=1.4)
        if self.span and self.span[0] != self.span[1]:
            place = figure.add_axes((0.3, foot - 0.14 * inch, 0.4, 0.07 * inch))
            bar = color_bar(axes, ScalarMappable(cmap=ramp(SCORES)), cax=place, location="bottom")
            best, worst = map(number_text, self.span)
            names = [f"{best} (better)", short(self.by or ""), f"{worst} (worse)"]
            bar.set_ticks([0, 0.5, 1], labels=names)
            place.tick_params(length=0)

    def _draw_edges(self, axes: Axes) -> None:
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path

        looks = self.looks or [1.0] * len(self.edges)
        weight = 0.25 + 0.75 * min(1, 200 / max(1, len(self.edges)))  # fade dense edges
        for look in dict.fromkeys(looks):  # one path for all edges of a look
            edges = [edge for edge, one in zip(self.edges, looks, strict=True) if one == look]
            path = Path(
                np.reshape(edges, (-1, 2)), [Path.MOVETO, Path.CURVE3, Path.CURVE3] * len(edges)
            )
            if isinstance(look, str):
                style = _TROUBLED.get(look, {})
            else:
                style = {"color": "#8a93a0", "linewidth": 0.6 * weight * look, "alpha": weight}
            axes.add_artist(PathPatch(path, fill=False, zorder=0, **style))

    def _draw_node(self, axes: Axes, node: MapNode, points_per_px: float) -> None:
        from matplotlib.patches import Rectangle

        plain = "white" if self.by else AMOUNTS[0]
        color = plain if node.share is None else ramp(SCORES)(node.share)
        x, y, r = node.x, node.y, node.radius
        if node.image:
            axes.add_artist(Rectangle((x - r, y - r), 2 * r, 2 * r, facecolor=color))
            r *= 0.86
            box = (x - r, x + r, y + r, y - r)
            face = axes.imshow(pixels_of(node.image), extent=box, aspect="auto", zorder=1.5)
            face.set(interpolation="none", alpha=0.4 if node.has_marker else 1)
            r, color = r / 2.5, INK
        if node.has_marker:
            size = 2 * r * np.abs(node.corners or 1).max() * points_per_px
            axes.plot(x, y, color=color, ms=size, mec=INK, mew=0.3, **node.look())
        if label := node.label:
            ink = "white" if label.inside and (node.share or 0) > 0.75 else INK
            text = axes.text(label.x, label.y, short(label.text, 40), color=ink, clip_on=True)
            text.set(
                ha="center", va="center_baseline", size=min(8, 1.25 * label.size * points_per_px)
            )


# --------------------------------------------------------------------------------------------------
# Lays out the report's map of the overlay. Shape letters: N nodes, E edges.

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
    "stopped": [(0.0, -1.15), (1.15, 0.0), (0.0, 1.15), (-1.15, 0.0)],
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
            state=(state := states.get(node, "unknown")),
            corners=_CORNERS.get(state),
            hollow=state == "unknown",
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
