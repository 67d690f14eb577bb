"""Figures that a notebook shows and a script saves, without pyplot and without a display."""

import io
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from matplotlib.figure import Figure
from matplotlib.image import imread

from p2pgan.paper import styled
from p2pgan.text.escaping import without_mathtext
from p2pgan.views.pictures import DPI, tiles
from p2pgan.views.run_figures import run_charts, scores_caption
from p2pgan.views.summary import RunSummary


class NotebookFigure(Figure):
    """A figure that a notebook displays, whatever matplotlib's backend is."""

    @styled()
    def savefig(self, *args: Any, **kwargs: Any) -> None:
        """Saves the figure with embedded fonts, like all other figures."""
        super().savefig(*args, **kwargs)

    def _repr_png_(self) -> bytes:
        file = io.BytesIO()
        self.savefig(file, format="png")
        return file.getvalue()


@styled()
def run_figure(summary: RunSummary, images: Mapping[str, npt.NDArray[Any]]) -> Figure:
    """Returns a figure with a run's curves and, below them, one row of `images` per node."""
    heights = [2.7, *([0.3 + 0.4 * len(images)] if images else [])]
    figure = NotebookFigure(figsize=(8, sum(heights)), dpi=1.375 * DPI, layout="constrained")
    parts = figure.subfigures(len(heights), squeeze=False, height_ratios=heights)[:, 0]
    charts = run_charts(summary)
    for number, chart in enumerate(charts, 1):
        chart.plot(parts[0].add_subplot(1, len(charts), number))
    parts[0].suptitle(f"{summary.run}: {scores_caption(summary)}", fontsize=9, x=0.01, ha="left")
    if images:
        every = np.concatenate([*images.values()])
        grid = tiles(every, len(every) // len(images))
        axes = parts[1].subplots()
        axes.imshow(grid, interpolation="bilinear")
        axes.set_yticks((np.arange(len(images)) + 0.5) * len(grid) / len(images), [*images])
        axes.set_xticks([])
        axes.set_title("Generated images, by node", loc="left")
        axes.tick_params(length=0)
        axes.spines[:].set_visible(False)
    without_mathtext(figure)
    return figure


def file_figure(path: Path) -> Figure:
    """Returns a figure that shows a PNG file at its original size."""
    pixels = imread(path)
    figure = NotebookFigure(figsize=(pixels.shape[1] / DPI, pixels.shape[0] / DPI), dpi=DPI)
    axes = figure.add_axes((0, 0, 1, 1))
    axes.imshow(pixels)
    axes.set_axis_off()
    return figure
