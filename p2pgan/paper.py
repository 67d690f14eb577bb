"""The style and file formats of all figures: one column wide, with embedded fonts, and legible in
grayscale.

A figure has no title. Its caption is its label, which goes into the metadata of its files.
"""

import io
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from p2pgan.text.escaping import printable, without_mathtext

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.axis import Axis
    from matplotlib.cm import ScalarMappable
    from matplotlib.colorbar import Colorbar
    from matplotlib.colors import Colormap
    from matplotlib.figure import Figure

COLUMN_INCHES: Final = 3.5
PAGE_INCHES: Final = 7.16
"""The widths of one and two columns of an IEEE journal."""

SCREEN_DPI: Final = 200
PRINT_DPI: Final = 300
INK: Final = "#222222"

AMOUNTS: Final = ("#c3dcee", "#08306b")
SCORES: Final = ("#9fd4f5", "#f0b455", "#b23300")
"""Color ramps for amounts (low to high) and scores (good to bad), as in the dashboard. In grayscale
both run from light to dark."""

_MARKERS: Final = (
    *("o", "s hollow", "^", "*", "x", "o hollow", "s", "^ hollow", "+", "<", "> hollow", "d", "1"),
    *(
        "d hollow",
        ">",
        "< hollow",
        "* hollow",
        "2",
        "p",
        "P hollow",
        "|",
        "X hollow",
        "P",
        "p hollow",
    ),
)
"""Markers that distinguish lines without color. The most distinct ones come first."""

_MARKS_MAX: Final = 8
"""Maximum number of markers on one line."""
CLASS_COLORS: Final = (
    *("#77aadd", "#ee8866", "#eedd88", "#ffaabb", "#99ddff"),
    *("#44bb99", "#bbcc33", "#c3a6e8", "#aaaa00", "#c8c8c8"),
)
"""The colors of classes, as in the dashboard."""
HATCHES: Final = ("", "////", "...", "\\" * 4, "xxx", "----", "oo", "||||", "+++", "/" * 9, "**")
_KEYS_MAX: Final = 20
"""Maximum number of classes in a legend."""

_STYLE: Final[dict[Any, Any]] = {
    # Both come with matplotlib. STIX matches Times, and is embedded in a fifth of the time.
    "font.family": ["STIXGeneral", "DejaVu Sans"],
    "font.size": 8,
    "axes.labelsize": 9,
    "axes.titlesize": 9,
    "axes.titley": 1.0,  # automatic placement takes as long as drawing the axes
    "axes.titlepad": 4,
    "axes.linewidth": 0.6,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "xtick.major.size": 2.5,
    "ytick.major.size": 2.5,
    "xtick.major.width": 0.6,
    "ytick.major.width": 0.6,
    "lines.linewidth": 1.1,
    "lines.markeredgewidth": 0.8,
    "hatch.linewidth": 0.25,
    "legend.frameon": False,
    "legend.columnspacing": 1.2,
    "legend.handletextpad": 0.5,
    "image.composite_image": False,
    "savefig.bbox": None,
    "pdf.fonttype": 42,  # TrueType: publishers refuse Type 3
    "svg.fonttype": "path",  # outlines: Inkscape and PowerPoint ignore fonts inside an SVG
    "svg.hashsalt": "p2pgan",
}

_UNDATED: Final[Mapping[str, Mapping[str, None]]] = {
    "png": {},
    "pdf": {"CreationDate": None},
    "svg": {"Date": None},
}
"""The metadata that omits the date in each format, so that equal figures give equal bytes."""

_DRAWING: Final = threading.RLock()
"""Serializes drawing, because matplotlib's settings are global to the process."""


@contextmanager
def styled() -> Iterator[None]:
    """Applies p2pgan's matplotlib style inside a `with` block or a decorated function."""
    import matplotlib

    with _DRAWING, matplotlib.rc_context(_STYLE):
        yield


def new_figure(height: float, width: float = COLUMN_INCHES, caption: str = "") -> Figure:
    """Returns an empty figure; sizes are in inches."""
    from matplotlib.backends.backend_agg import FigureCanvasAgg
    from matplotlib.figure import Figure

    figure = Figure(figsize=(width, height), dpi=SCREEN_DPI, layout="constrained", label=caption)
    FigureCanvasAgg(figure)
    return figure


@styled()
def rendered(figure: Figure, form: str) -> bytes:
    """Renders the figure as `png`, `pdf` or `svg`. The first call freezes its layout."""
    if engine := figure.get_layout_engine():
        without_mathtext(figure)
        if any(axes.get_subplotspec() for axes in figure.axes):
            engine.execute(figure)
        figure.set_layout_engine(None)
    file = io.BytesIO()
    metadata = {"Title": printable(str(figure.get_label())), **_UNDATED[form]}
    figure.savefig(file, format=form, dpi=figure.dpi, metadata=metadata)
    return file.getvalue()


def publish(figure: Figure, path: Path) -> None:
    """Saves a figure at `path` as PNG, PDF and SVG, and its caption as a `.txt` file.

    Raises:
        RecordError: if a file cannot be written.
    """
    for form in _UNDATED:
        write_atomic(path.with_suffix(f".{form}"), rendered(figure, form), RecordError)
    caption = printable(str(figure.get_label()))
    write_atomic(path.with_suffix(".txt"), f"{caption}\n".encode(), RecordError)


def marker(series: int, points: int = 1) -> dict[str, Any]:
    """Returns matplotlib's marker arguments for line number `series` of a plot.

    `points` is the number of points on the line. A long line gets only a few markers, offset from
    those of other lines so that they do not overlap.
    """
    shape, *hollow = _MARKERS[series % len(_MARKERS)].split()
    step = max(1, -(-points // _MARKS_MAX))
    return {
        "marker": shape,
        "markerfacecolor": "white" if hollow else "auto",
        "markersize": 3.4 if shape in "os" else 5.5 if shape in "*+12|" else 4.2,
        "markevery": (series % step, step),
    }


@cache
def ramp(stops: tuple[str, ...] = AMOUNTS) -> Colormap:
    """Returns a colormap that interpolates between evenly spaced colors."""
    from matplotlib.colors import LinearSegmentedColormap

    return LinearSegmentedColormap.from_list("ramp", [*stops], 32)


def color_bar(axes: Axes, colors: ScalarMappable, **place: Any) -> Colorbar:
    """Adds a color bar beside `axes`, drawn so that PDF and SVG show no gaps between its colors."""
    bar = axes.figure.colorbar(colors, **{"ax": axes, "aspect": 30, "pad": 0.02, **place})
    assert bar.solids is not None
    bar.solids.set_edgecolor("face")
    bar.outline.set_visible(False)
    return bar


def short(name: str, letters: int = 20) -> str:
    """Shortens a name to `letters` characters for an axis label, by cutting out its middle."""
    name, half = printable(name), letters // 2
    return name if len(name) <= letters else f"{name[: half - 1]}…{name[-half:]}"


def name_ticks(axis: Axis, names: Sequence[str], most: int) -> None:
    """Labels the ticks 0, 1, 2, … with names, thinned out evenly to at most `most`."""
    step = max(1, -(-len(names) // most))
    axis.set_ticks(range(0, len(names), step), [short(name) for name in names[::step]])
    axis.set_tick_params(length=0)


def class_bars(
    axes: Axes, nodes: Sequence[str], classes: Sequence[str], counts_NC: npt.NDArray[Any]
) -> None:
    """Draws how many images of each class every node has, as one stacked bar per node.

    `counts_NC` has a row for each node and a column for each class.
    """
    from matplotlib.collections import PolyCollection

    ends_NC, half = np.cumsum(counts_NC, axis=1), 0.4 if len(nodes) <= 50 else 0.5
    for label, (ends, counts) in enumerate(zip(ends_NC.T, counts_NC.T, strict=True)):
        boxes = [
            [(end - count, y - half), (end, y - half), (end, y + half), (end - count, y + half)]
            for y, (end, count) in enumerate(zip(ends, counts, strict=True))
            if count
        ]
        if len(nodes) > 50:  # bars touch, and hatching takes a millisecond for each shape
            y_K = np.add.outer(np.arange(len(nodes)), [-half, half]).ravel()
            right, left = (
                zip(np.repeat(x_N, 2), y_K.tolist(), strict=True) for x_N in (ends, ends - counts)
            )
            boxes = [[*right, *reversed([*left])]]
        bars = PolyCollection(
            boxes, facecolor=CLASS_COLORS[label % len(CLASS_COLORS)], edgecolor=INK
        )
        bars.set(hatch=HATCHES[label % len(HATCHES)], linewidth=0.4 * (len(nodes) <= 50))
        axes.add_collection(bars)
    axes.set(xlim=(0, ends_NC.max(initial=0) or 1), ylim=(len(nodes) - 0.5, -0.5))
    axes.set(xlabel="images", ylabel="node")
    axes.spines["left"].set_visible(False)
    name_ticks(axes.yaxis, nodes, 20)
    if 0 < len(classes) <= _KEYS_MAX:
        names = [short(name, 12) for name in classes]
        axes.figure.legend(
            axes.collections,
            names,
            loc="outside lower center",
            ncols=50 // (4 + max(map(len, names))),
            title="class",
            handlelength=1.3,
            handleheight=1.4,
            columnspacing=0.6,
        )


def class_bars_inches(nodes: int, classes: Sequence[str]) -> float:
    """Returns the figure height in inches that the chart of `class_bars` needs."""
    letters = min(len(classes), _KEYS_MAX) * (4 + min(12, max(map(len, classes), default=0)))
    return 0.85 + 0.14 * min(nodes, 20) + letters / 220
