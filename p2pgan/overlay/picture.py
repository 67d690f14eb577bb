"""Draws an overlay with matplotlib."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.collections import LineCollection
from matplotlib.colors import Normalize
from matplotlib.figure import Figure

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.overlay.analysis import overlay_gap
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import Positions, edge_lines, form_of, positions, square_around
from p2pgan.paper import (
    COLUMN_INCHES,
    INK,
    PRINT_DPI,
    color_bar,
    new_figure,
    ramp,
    rendered,
    styled,
)
from p2pgan.text.wording import count_text
from p2pgan.types import COORDINATOR

SUFFIXES = (".png", ".svg", ".pdf")

_COLORS = ramp()
_DEGREES_LISTED_MAX = 6
"""Maximum number of distinct degrees listed in a legend; more get a color bar."""

EDGES_DRAWN_MAX = 30_000
"""Maximum number of edges drawn. Beyond it a random sample is drawn, and the title says so."""

_CROWD = 2000
"""Node count above which nodes are drawn as plain dots, and rasterized in SVG and PDF."""

_LABELLED_NODES_MAX = 64
_LABEL_LENGTH_MAX = 6
_LINE_MAX = 50


@styled()
def draw(overlay: Overlay, path: str | os.PathLike[str]) -> None:
    """Draws an overlay into a PNG, SVG or PDF file, which is replaced if it exists.

    Nodes are colored by degree, and labeled with their ids if those fit. The same overlay always
    gives the same picture.

    Raises:
        OverlayError: for another suffix, or if the file cannot be written.
    """
    path = Path(path)
    if path.suffix.lower() not in SUFFIXES:
        raise unknown_name(OverlayError, "a picture suffix", path.suffix, SUFFIXES, str(path))
    figure = overlay_figure(overlay)
    figure.suptitle("\n".join(_title_lines(str(figure.get_label()))), fontsize=9)
    write_atomic(path, rendered(figure, path.suffix.lower().removeprefix(".")), OverlayError)


@styled()
def overlay_figure(overlay: Overlay) -> Figure:
    """Returns the figure that `draw` saves, without a title."""
    figure = new_figure(COLUMN_INCHES)
    figure.set_dpi(PRINT_DPI)
    axes = figure.add_subplot()
    where_N2 = positions(overlay)
    _paint_edges(axes, overlay, where_N2)
    _paint_nodes(axes, overlay, where_N2)
    (x, y), half = square_around(where_N2)
    axes.set(xlim=(x - half, x + half), ylim=(y - half, y + half), aspect="equal")
    axes.set_axis_off()
    gap = overlay_gap(overlay)
    edges = overlay.graph.number_of_edges()
    drawn = f" ({EDGES_DRAWN_MAX} drawn)" if edges > EDGES_DRAWN_MAX else ""
    sizes = f"{count_text(len(overlay.nodes), 'node')}, {count_text(edges, 'edge')}{drawn}"
    bound = "" if gap.is_exact else "at most "
    figure.set_label(f"{overlay.name}: {sizes}, spectral gap {bound}{gap.value:.3g}")
    return figure


def _title_lines(label: str) -> list[str]:
    name, figures = label.rsplit(": ", 1)
    return [name, *(figures.rsplit(", ", 1) if len(figures) > _LINE_MAX else [figures])]


def _paint_edges(axes: Axes, overlay: Overlay, where_N2: Positions) -> None:
    pairs = [(i, j) for i, peers in enumerate(overlay.neighbor_indices()) for j in peers if i < j]
    pairs_E2 = np.array(pairs, dtype=np.intp).reshape(-1, 2)
    if len(pairs) > EDGES_DRAWN_MAX:
        pairs_E2 = np.random.default_rng(0).choice(pairs_E2, EDGES_DRAWN_MAX, replace=False)
    segments = edge_lines(form_of(overlay), where_N2, where_N2[pairs_E2])
    is_crowd = len(where_N2) > _CROWD
    # The more edges, the thinner and paler each is drawn.
    share = min(1.0, 400 / max(1, len(segments)))
    axes.add_collection(
        LineCollection(
            segments,
            colors="#556070",
            linewidths=0.1 if is_crowd else 0.25 + 0.45 * share,
            alpha=0.25 + 0.5 * share,
            rasterized=is_crowd,
            zorder=1,
        )
    )


def _paint_nodes(axes: Axes, overlay: Overlay, where_N2: Positions) -> None:
    degrees = [len(peers) for peers in overlay.neighbor_indices()]
    scale = Normalize(min(degrees), max(max(degrees), min(degrees) + 1))
    area = float(np.clip(min(2600 / len(degrees), (520 / len(degrees)) ** 2), 3, 190))
    if len(degrees) > _CROWD:
        _explain_colors(axes, degrees, _paint_crowd(axes, where_N2, degrees, scale))
        return
    x_N, y_N = where_N2.T
    marks = axes.scatter(
        x_N, y_N, s=area, c=degrees, cmap=_COLORS, norm=scale, edgecolors=INK, zorder=2
    )
    marks.set_linewidth(0.3)
    if _is_labelled(overlay):
        size = float(np.clip(0.7 * np.sqrt(area), 4, 8))
        for node, (x, y), degree in zip(overlay.nodes, where_N2, degrees, strict=True):
            _label(axes, node, (float(x), float(y)), size, dark=scale(degree) < 0.45)
    _explain_colors(axes, degrees, marks)


def _paint_crowd(axes: Axes, where_N2: Positions, degrees: Sequence[int], scale: Normalize) -> Any:
    """Draws the nodes as dots, with high-degree nodes larger and on top."""
    order_N = np.argsort(degrees, kind="stable")
    degree_N, (x_N, y_N) = np.array(degrees)[order_N], where_N2[order_N].T
    area_N = np.minimum(20, 8000 / len(degrees) * np.maximum(1, degree_N / (degree_N.mean() or 1)))
    return axes.scatter(
        x_N, y_N, s=area_N, c=degree_N, cmap=_COLORS, norm=scale, lw=0, zorder=2, rasterized=True
    )


def _label(axes: Axes, node: str, at: tuple[float, float], size: float, *, dark: bool) -> None:
    if node == COORDINATOR:
        ground = {"boxstyle": "round,pad=0.5", "color": _COLORS(1.0)}
        axes.text(*at, node, ha="center", va="center", color="white", bbox=ground)
        return
    axes.annotate(
        node,
        at,
        ha="center",
        va="center_baseline",
        fontsize=size if len(node) <= 3 else size * 3 / len(node),
        color="#202020" if dark else "white",
        parse_math=False,
        zorder=3,
    )


def _is_labelled(overlay: Overlay) -> bool:
    few = len(overlay.nodes) <= _LABELLED_NODES_MAX
    return few and all(len(n) <= _LABEL_LENGTH_MAX for n in overlay.nodes if n != COORDINATOR)


def _explain_colors(axes: Axes, degrees: Sequence[int], marks: Any) -> None:
    different = sorted(set(degrees))
    if len(different) > _DEGREES_LISTED_MAX:
        color_bar(axes, marks, shrink=0.5, label="degree")
        return
    handles, _ = marks.legend_elements(num=None, alpha=1, markeredgecolor=INK, markeredgewidth=0.3)
    axes.legend(
        handles,
        [*map(str, different)],
        title="degree",
        loc="upper center",
        bbox_to_anchor=(0.5, 0.02),
        ncols=len(handles),
        frameon=False,
        columnspacing=1.0,
        handletextpad=0.2,
    )
