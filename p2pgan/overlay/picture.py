"""A drawing of an overlay as a file."""

import io
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import matplotlib
import numpy as np
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.collections import LineCollection
from matplotlib.colors import Normalize
from matplotlib.figure import Figure
from matplotlib.lines import Line2D

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.overlay.analysis import metropolis_hastings, spectral_gap
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.layout import Positions, positions, shape_of_edges, square_around
from p2pgan.text.escaping import without_mathtext

SUFFIXES = (".png", ".svg", ".pdf")

_INCHES = 7.0
_DPI = 150
_COLORS = matplotlib.colormaps["viridis"]
_DEGREES_LISTED_MAX = 6
"""Up to so many different degrees get an entry each in the legend; more get a colour bar."""

_LABELLED_NODES_MAX = 64
_LABEL_LENGTH_MAX = 6


def draw(overlay: Overlay, path: str | os.PathLike[str]) -> None:
    """Draws an overlay into a PNG, SVG or PDF file, which is replaced if it exists.

    Nodes are coloured by degree; they carry their ids where those fit. The same overlay gives the
    same picture.

    Raises:
        OverlayError: for another suffix, or if the file cannot be written.
    """
    path = Path(path)
    if path.suffix.lower() not in SUFFIXES:
        raise unknown_name(OverlayError, "a suffix of pictures", path.suffix, SUFFIXES, str(path))
    figure = Figure(figsize=(_INCHES, _INCHES), dpi=_DPI, layout="constrained")
    FigureCanvasAgg(figure)
    _paint(overlay, figure)
    without_mathtext(figure)
    # The ids of an SVG's elements and the date in it would differ from one call to the next.
    svg = path.suffix.lower() == ".svg"
    file = io.BytesIO()
    with matplotlib.rc_context({"svg.hashsalt": "p2pgan"}):
        kind = path.suffix.lower().removeprefix(".")
        figure.savefig(file, format=kind, metadata={"Date": None} if svg else None)
    write_atomic(path, file.getvalue(), OverlayError)


def _paint(overlay: Overlay, figure: Figure) -> None:
    axes = figure.add_subplot()
    where_N2 = positions(overlay)
    _paint_edges(axes, overlay, where_N2)
    _paint_nodes(axes, overlay, where_N2)
    (x, y), half = square_around(where_N2)
    axes.set(xlim=(x - half, x + half), ylim=(y - half, y + half), aspect="equal")
    axes.set_axis_off()
    gap = spectral_gap(metropolis_hastings(overlay))
    edges = overlay.graph.number_of_edges()
    axes.set_title(
        f"{overlay.name}\n{_counted(len(overlay.nodes), 'node')}, {_counted(edges, 'edge')}, "
        f"spectral gap {gap:.3g}",
        fontsize=12,
        parse_math=False,
    )


def _counted(count: int, what: str) -> str:
    return f"{count} {what}" + ("" if count == 1 else "s")


def _paint_edges(axes: Axes, overlay: Overlay, where_N2: Positions) -> None:
    pairs = [(i, j) for i, peers in enumerate(overlay.neighbor_indices()) for j in peers if i < j]
    shape = shape_of_edges(overlay)
    segments = [line for i, j in pairs for line in shape(where_N2[[i, j]])]
    # A hundred edges stand each by itself; ten thousand are a shade.
    share = min(1.0, 400 / max(1, len(segments)))
    axes.add_collection(
        LineCollection(
            segments,
            colors="#556070",
            linewidths=0.35 + 0.85 * share,
            alpha=0.25 + 0.5 * share,
            zorder=1,
        )
    )


def _paint_nodes(axes: Axes, overlay: Overlay, where_N2: Positions) -> None:
    degrees = [len(peers) for peers in overlay.neighbor_indices()]
    scale = Normalize(min(degrees), max(max(degrees), min(degrees) + 1))
    labelled = _is_labelled(overlay)
    area = float(np.clip(9000 / len(degrees), 22, 620))
    x_N, y_N = where_N2.T
    marks = axes.scatter(
        x_N, y_N, s=area, c=degrees, cmap=_COLORS, norm=scale, edgecolors="white", zorder=2
    )
    marks.set_linewidth(0.8)
    if labelled:
        size = float(np.clip(0.42 * np.sqrt(area), 5.5, 11))
        for node, (x, y), degree in zip(overlay.nodes, where_N2, degrees, strict=True):
            _label(axes, node, (float(x), float(y)), size, dark=scale(degree) > 0.6)
    _explain_colors(axes, degrees, scale, marks)


def _label(axes: Axes, node: str, at: tuple[float, float], size: float, *, dark: bool) -> None:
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
    return few and max(map(len, overlay.nodes)) <= _LABEL_LENGTH_MAX


def _explain_colors(axes: Axes, degrees: Sequence[int], scale: Normalize, marks: Any) -> None:
    different = sorted(set(degrees))
    if len(different) > _DEGREES_LISTED_MAX:
        bar = axes.figure.colorbar(marks, ax=axes, shrink=0.5, pad=0.01)
        bar.set_label("degree")
        bar.outline.set_visible(False)
        return
    handles = [
        Line2D(
            [],
            [],
            linestyle="",
            marker="o",
            markersize=8,
            label=str(degree),
            color=_COLORS(scale(degree)),
        )
        for degree in different
    ]
    axes.legend(
        handles=handles,
        title="degree",
        loc="upper center",
        bbox_to_anchor=(0.5, 0.02),
        ncols=len(handles),
        frameon=False,
        columnspacing=1.0,
        handletextpad=0.2,
    )
