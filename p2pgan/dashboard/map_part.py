"""The overlay map.

Positions and sizes are the page's, in its pixels.
"""

from typing import TYPE_CHECKING, Annotated, Any

import msgspec
import numpy as np

from p2pgan.dashboard.parts import SOME, CardPart, Rows, pixels_of
from p2pgan.inspect.pictures import stroke
from p2pgan.inspect.text import number_text
from p2pgan.paper import AMOUNTS, COLUMN_INCHES, INK, PAGE_INCHES, SCORES, color_bar, ramp, short

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import SubFigure

Length = Annotated[float, msgspec.Meta(gt=0)]

_COLUMN_PX = 800
"""The labels of a wider map would be too small in one column."""


class Label(msgspec.Struct, frozen=True):
    text: str
    x: float
    y: float
    size: Length = 12
    inside: bool = False


class Node(msgspec.Struct, frozen=True):
    id: str
    x: float
    y: float
    radius: Length
    state: str
    corners: list[tuple[float, float]] | None = None
    """The polygon of the state's symbol at radius 1; `None`: a disc."""
    hollow: bool = False
    trouble: str | None = None
    """Such as `dead`, `stuck` or `diverged`."""
    value: float | None = None
    share: float | None = None
    """Its place on the scale: 0 is the best, 1 the worst."""
    label: Label | None = None
    image: bytes | None = None

    @property
    def has_marker(self) -> bool:
        """Whether its state is drawn: on samples, only one that means trouble."""
        return not self.image or self.trouble == self.state

    def look(self) -> dict[str, Any]:
        """Its state as a marker."""
        shape = [(x, -y) for x, y in (*self.corners, self.corners[0])] if self.corners else "o"
        return {"marker": shape, "fillstyle": "none" if self.hollow else "full"}


class Map(CardPart, frozen=True):
    """The visible part of the overlay, with a key to states and colors."""

    width: Length
    height: Length
    nodes: Annotated[list[Node], SOME]
    edges: list[tuple[float, float, float, float, float, float]]
    """Quadratic curves: start, control point and end."""
    links: list[tuple[int, int]]
    """Edges as pairs of indices into `nodes`."""
    by: str | None = None
    span: tuple[float, float] | None = None
    """The values at the best and the worst end of the scale."""

    def __post_init__(self) -> None:
        if not all(0 <= end < len(self.nodes) for link in self.links for end in link):
            raise ValueError(f"expected links between {len(self.nodes)} nodes")

    def data(self) -> Rows:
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
        """Left, top, width and height of the view without its empty margins."""
        boxes = [(node.x, node.y, 1.4 * node.radius, 1.4 * node.radius) for node in self.nodes]
        boxes += [(x, y, 0, 0) for edge in self.edges for x, y in (edge[:2], edge[4:])]
        for label in filter(None, (node.label for node in self.nodes)):
            boxes.append((label.x, label.y, 0.32 * label.size * len(label.text), label.size))
        centres, halves = np.hsplit(np.array(boxes), 2)
        low = np.maximum((centres - halves).min(0) - 4, 0)
        high = np.minimum((centres + halves).max(0) + 4, (self.width, self.height))
        width, height = np.maximum(high - low, 1)
        wide = max(width, height, 300)
        return low[0] - (wide - width) / 2, low[1], wide, height

    def _keys(self) -> dict[str, dict[str, Any]]:
        return {short(node.state): node.look() for node in self.nodes if node.has_marker}

    def _key_inches(self) -> float:
        return 0.1 + 0.17 * -(-len(self._keys()) // 3) + 0.27 * bool(self.span)

    def inches_wide(self) -> float:
        return COLUMN_INCHES if self._frame()[2] <= _COLUMN_PX else PAGE_INCHES

    def inches(self) -> float:
        *_, width, height = self._frame()
        return self.inches_wide() * height / width + self._key_inches()

    def draw(self, figure: "SubFigure") -> None:
        from matplotlib.cm import ScalarMappable
        from matplotlib.patches import PathPatch
        from matplotlib.path import Path

        left, top, width, height = self._frame()
        inch = 1 / self.inches()
        foot = self._key_inches() * inch
        axes = figure.add_axes((0, foot, 1, 1 - foot))
        codes = [Path.MOVETO, Path.CURVE3, Path.CURVE3] * len(self.edges)
        edges = Path(np.reshape(self.edges, (-1, 2)), codes)
        weight = 0.25 + 0.75 * min(1, 200 / max(1, len(self.edges)))  # thousands are a shade
        lines = PathPatch(
            edges, fill=False, color="#8a93a0", lw=0.6 * weight, alpha=weight, zorder=0
        )
        axes.add_artist(lines)
        points_per_px = 72 * self.inches_wide() / width
        for node in self.nodes:
            self._draw_node(axes, node, points_per_px)
        axes.set(xlim=(left, left + width), ylim=(top + height, top))
        axes.set_axis_off()
        if keys := self._keys():
            marks = [stroke(INK, "", markersize=5, **look) for look in keys.values()]
            figure.legend(marks, list(keys), loc="lower center", ncols=3, handlelength=1)
        if self.span and self.span[0] != self.span[1]:
            place = figure.add_axes((0.3, foot - 0.14 * inch, 0.4, 0.07 * inch))
            bar = color_bar(axes, ScalarMappable(cmap=ramp(SCORES)), cax=place, location="bottom")
            best, worst = map(number_text, self.span)
            names = [f"{best} (better)", short(self.by or ""), f"{worst} (worse)"]
            bar.set_ticks([0, 0.5, 1], labels=names)
            place.tick_params(length=0)

    def _draw_node(self, axes: "Axes", node: Node, points_per_px: float) -> None:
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
