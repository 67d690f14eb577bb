"""Grids of images, and the plotting helpers that all figures share.

Figures are drawn without pyplot, so they share no state and need no display. Shape letters: K
samples, C channels, H and W pixels.
"""

import io
import math
import os
import textwrap
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import numpy as np
import numpy.typing as npt

from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from p2pgan.paper import COLUMN_INCHES, marker, new_figure, short, styled
from p2pgan.record.release import shown_until
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import SamplesSaved
from p2pgan.text.escaping import without_mathtext

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure, SubFigure
    from matplotlib.lines import Line2D

Pixels = npt.NDArray[np.float64]
"""Gray values or colors in [0, 1], shape [H, W, 3]."""

COLORS = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9", "#000000")
"""Okabe and Ito's colorblind-safe palette, without its yellow, which is too pale for lines."""

DPI = 100
BETTER = {"FID": "FID (lower is better)", "MS": "MS (higher is better)"}
"""The axis label of each score."""
NOTHING = "nothing recorded"
"""The text of an empty panel."""
HEADROOM = 1.06
"""Top of an axis, relative to the greatest value."""
_GAP_PX = 4
"""Gap between the images of a grid."""
_IMAGE_PX = 48
"""Images are enlarged by a whole factor to about this size."""
_SHEET_MAX = 1024
"""The most images that a saved sheet may have and still be enlarged."""


@styled()
def samples_figure(images_by_label: Mapping[str, npt.NDArray[Any]], caption: str) -> Figure:
    """Returns a figure with one labeled row of images per entry, as wide as a column of a paper.

    Each entry has the shape (images, channels, height, width).
    """
    columns = max(map(len, images_by_label.values()))
    rows = [(label, tiles(images, columns)) for label, images in images_by_label.items()]
    figure = new_figure(sheets_inches(rows, 1), caption=caption)
    draw_sheets(figure, rows, 1)
    return figure


def sheets_inches(sheets: Sequence[tuple[str, Pixels]], columns: int) -> float:
    """Returns the height in inches that the labeled pictures `sheets` need in `columns` columns."""
    shape: float = max(pixels.shape[0] / pixels.shape[1] for _, pixels in sheets)
    return math.ceil(len(sheets) / columns) * (min(shape, 4) * COLUMN_INCHES / columns + 0.15)


def draw_sheets(
    figure: Figure | SubFigure, sheets: Sequence[tuple[str, Pixels]], columns: int
) -> None:
    """Fills a figure with a grid of (label, picture) entries, `columns` wide.

    The pictures are not resampled when the figure is saved as PDF or SVG.
    """
    axes = figure.add_axes((0, 0, 1, 1))
    step_x, step_y = COLUMN_INCHES / columns, sheets_inches(sheets, columns)
    step_y /= math.ceil(len(sheets) / columns)
    for place, (label, pixels) in enumerate(sheets):
        x, y = place % columns * step_x + 0.02, place // columns * step_y + 0.15
        width = step_x - (0.04 if columns == 1 else 0.08)
        bottom = y + width * min(pixels.shape[0] / pixels.shape[1], 4)
        axes.imshow(pixels, extent=(x, x + width, bottom, y), interpolation="none", aspect="auto")
        axes.text(x + 0.02, y - 0.025, short(label, 64 // columns))
    axes.set(xlim=(0, COLUMN_INCHES), ylim=(sheets_inches(sheets, columns), 0))
    axes.set_axis_off()


def rows_figure(images_by_label: Mapping[str, npt.NDArray[Any]], title: str) -> Figure:
    """Returns a figure with one labeled row of images per entry; rows may differ in length."""
    from matplotlib.figure import Figure

    labels, columns = list(images_by_label), max(map(len, images_by_label.values()))
    rows = [tiles(images, columns) for images in images_by_label.values()]
    grid = np.concatenate([rows[0], *(row[_GAP_PX:] for row in rows[1:])])
    height_px, width_px = grid.shape[:2]
    left_px = 24 + 8 * max(len(label) for label in labels)
    lines = in_lines(title, max((left_px + width_px) // 8, 24)).splitlines()
    top_px = 16 + 20 * len(lines) if lines else 8
    widest_px = max([left_px + width_px, *(8 * len(line) for line in lines)])
    total_px = np.array([widest_px + 8, top_px + height_px + 8])
    figure = Figure(figsize=tuple(total_px / DPI), dpi=DPI)
    place_px = np.array([left_px, 8, width_px, height_px])
    axes = figure.add_axes(tuple(place_px / np.tile(total_px, 2)))
    axes.imshow(grid, interpolation="nearest", aspect="auto")
    step_px = (height_px - _GAP_PX) / len(labels)
    axes.set_yticks([_GAP_PX / 2 + (row + 0.5) * step_px for row in range(len(labels))], labels)
    axes.set_xticks([])
    axes.tick_params(length=0, labelsize=9)
    axes.spines[:].set_visible(False)
    left, top = np.array([8, 8]) / total_px
    figure.text(left, 1 - top, "\n".join(lines), va="top", fontsize=11)
    return figure


def image_grid(images_KCHW: npt.NDArray[Any], path: Path) -> None:
    """Writes a PNG with images in [-1, 1] on a near-square grid.

    Raises:
        RecordError: if the file cannot be written.
    """
    columns = math.ceil(math.sqrt(len(images_KCHW)))
    write_atomic(path, _grid_png(images_KCHW, columns), RecordError)


def file_inside(folder: Path, path: Path) -> Path | None:
    """Returns the resolved `path` if it is a readable file inside `folder`, and `None` otherwise.

    Use it for paths that come from a log, which cannot be trusted.
    """
    with suppress(OSError, RuntimeError, ValueError):  # too long, a loop of links, a null byte
        resolved = path.resolve()
        if resolved.is_relative_to(folder.resolve()) and resolved.is_file():
            return resolved if os.access(resolved, os.R_OK) else None
    return None


def saved_sheet(folder: Path, saved: SamplesSaved, bytes_max: float = math.inf) -> bytes:
    """Returns the samples that a record points to, as a PNG file with gaps between them.

    The result is empty if the file is missing, too large, no PNG, or outside the run's `folder`,
    and if it may show copies of private images.
    """
    if saved.iterations > shown_until(RunDirectory(folder)):
        return b""
    data = png_inside(folder, folder / saved.path, bytes_max)
    smoothed = data and smoothed_sheet(data, saved.count, saved.columns)
    return smoothed if len(smoothed) <= bytes_max else data


def png_inside(folder: Path, path: Path, bytes_max: float) -> bytes:
    """Returns the content of a PNG file inside `folder`, or nothing for any other path."""
    with suppress(OSError):
        if (file := file_inside(folder, path)) and 25 < file.stat().st_size <= bytes_max:
            data = file.read_bytes()
            return data if data.startswith(b"\x89PNG\r\n\x1a\n") else b""
    return b""


def smoothed_sheet(file: bytes, count: int, columns: int) -> bytes:
    """Enlarges a PNG grid of `count` small sample images, `columns` wide, and spaces them apart.

    `file` is returned unchanged if its images are already large, or if it is not such a grid.
    """
    from matplotlib.image import imread

    if not 0 < columns <= count <= _SHEET_MAX:
        return file
    rows = math.ceil(count / columns)
    width, height = int.from_bytes(file[16:20]) // columns, int.from_bytes(file[20:24]) // rows
    if max(width, height) >= _IMAGE_PX:
        return file
    try:
        pixels = np.atleast_3d(imread(io.BytesIO(file)))
        channels = 3 if pixels.shape[2] >= 3 else 1
        grid = pixels[..., :channels].reshape(rows, height, columns, width, channels)
    except OSError, SyntaxError, ValueError:  # a damaged file, or not this grid
        return file
    images_KCHW = grid.transpose(0, 2, 4, 1, 3).reshape(-1, channels, height, width)
    return _grid_png(2 * images_KCHW[:count] - 1, columns)


def _grid_png(images_KCHW: npt.NDArray[Any], columns: int) -> bytes:
    from matplotlib.image import imsave

    file = io.BytesIO()
    imsave(file, tiles(images_KCHW, columns), format="png", vmin=0, vmax=1)
    return file.getvalue()


def tiles(images_KCHW: npt.NDArray[Any], columns: int) -> Pixels:
    """Arranges images with values in [-1, 1] in a grid on white, and returns its RGB pixels.

    Small images are enlarged by an integer factor with bicubic interpolation. NaN is drawn black.
    """
    images = np.nan_to_num(np.asarray(images_KCHW, dtype=np.float64), nan=-1.0)
    count, channels, height, width = images.shape
    assert count >= 1
    assert channels in (1, 3)
    scale = max(1, round(_IMAGE_PX / max(height, width)))
    images = images.clip(-1, 1)
    down, across = _enlargement(height, scale), _enlargement(width, scale).T
    step_y, step_x = height * scale + _GAP_PX, width * scale + _GAP_PX
    rows = math.ceil(count / columns)
    canvas = np.ones((rows * step_y + _GAP_PX, columns * step_x + _GAP_PX, 3))
    for index, image_CHW in enumerate(images):
        y = index // columns * step_y + _GAP_PX
        x = index % columns * step_x + _GAP_PX
        large_CHW = (down @ image_CHW @ across).round(12).clip(-1, 1)  # flat areas keep their level
        canvas[y : y + height * scale, x : x + width * scale] = (
            large_CHW.transpose(1, 2, 0) + 1
        ) / 2
    return canvas


def _enlargement(side: int, scale: int) -> npt.NDArray[np.float64]:
    """Returns the matrix that upsamples one image axis of `side` pixels by the factor `scale`.

    It has the shape `(side * scale, side)` and does bicubic interpolation (Keys 1981).
    """
    centers = (np.arange(side * scale) + 0.5) / scale - 0.5
    x = np.abs(centers[:, None] - np.arange(side)).clip(max=2)
    weights = np.where(x < 1, (1.5 * x - 2.5) * x**2 + 1, ((2.5 - 0.5 * x) * x - 4) * x + 2)
    return np.asarray(weights / weights.sum(1, keepdims=True))


def draw_line(
    axes: Axes,
    points: Sequence[Sequence[float | None]],
    series: int,
    style: str = "-",
    color: str = "",
) -> None:
    """Plots `points`, which are `(x, y)`, or `(x, y, min, max)` to add a shaded band.

    Points that are not finite are skipped. The index `series` selects the marker and default color.
    """
    rows = [row for row in np.array(points, dtype=float) if np.isfinite(row).all()]
    if not rows:
        return
    x, y, *band = np.transpose(rows)
    color = color or COLORS[series % len(COLORS)]
    if band:
        axes.fill_between(x, band[0], band[1], color=color, alpha=0.15, linewidth=0)
    axes.plot(x, y, color=color, linestyle=style, **marker(series, len(x)))


def stroke(color: str, style: str = "-", **look: Any) -> Line2D:
    """Returns a matplotlib line without data, for use as a legend entry."""
    from matplotlib.lines import Line2D

    return Line2D([], [], color=color, **{"linestyle": style, **look})


def finish(
    axes: Axes,
    title: str,
    *,
    x: str = "iterations",
    y: str = "",
    log: bool = False,
    empty: str = NOTHING,
) -> None:
    """Sets a panel's title, axis labels, grid and limits in the common style.

    A panel without lines shows the text `empty`. For a linear y-axis, call `from_zero` after
    drawing all panels that share it.
    """
    axes.set_title(title, loc="left")
    axes.set(xlabel=x, ylabel=BETTER.get(y, y))
    axes.spines[["top", "right"]].set_visible(False)
    axes.grid(color="#e2e2e2", linewidth=0.4)
    axes.set_axisbelow(True)
    if not axes.lines:
        axes.text(0.5, 0.5, empty, transform=axes.transAxes, ha="center")
        axes.xaxis.set_visible(False)  # keep its ticks, which other panels may share
        axes.tick_params(left=False, labelleft=False)
        axes.grid(False)
        return
    if log:
        logarithmic(axes)
    axes.set_xlim(left=0)
    if x == "iterations":
        axes.locator_params("x", nbins=6, integer=True, steps=[1, 2, 5, 10])
        axes.xaxis.set_major_formatter("{x:,.0f}")


def from_zero(sharing: Sequence[Axes]) -> None:
    """Sets the y-axis that the panels in `sharing` share to run from 0 to just above their data."""
    tops = [axes.dataLim.y1 for axes in sharing if axes.lines and math.isfinite(axes.dataLim.y1)]
    sharing[0].set_ylim(0, HEADROOM * max(tops, default=0) or 1)


def logarithmic(axes: Axes, which: Literal["x", "y"] = "y") -> None:
    """Makes an axis logarithmic, with plain tick labels even if it spans less than a decade."""
    from matplotlib.ticker import FuncFormatter, LogLocator, MaxNLocator, NullLocator

    axes.set(**{f"{which}scale": "log"})
    axis = axes.xaxis if which == "x" else axes.yaxis
    low, high = axis.get_view_interval()
    steps = (1.0,) if high / low > 1000 else (1.0, 2.0, 5.0)
    even = MaxNLocator(6, steps=[1, 2, 5, 10])
    axis.set_major_locator(even if high / low < 8 else LogLocator(subs=steps))
    axis.set_major_formatter(FuncFormatter(lambda value, _: f"{value:g}"))
    axis.set_minor_locator(NullLocator())


def in_lines(text: str, width: int) -> str:
    """Wraps each line of a text to `width` characters."""
    return "\n".join(textwrap.fill(line, max(width, 1)) for line in text.splitlines())


def png(figure: Figure) -> bytes:
    """Returns the figure as a PNG file."""
    file = io.BytesIO()
    without_mathtext(figure)
    figure.savefig(file, format="png")
    return file.getvalue()
