"""The charts of a run, and their figures: in its `pictures/`, and for notebooks."""

import io
import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt
from matplotlib.figure import Figure
from matplotlib.image import imread

from p2pgan.config.scorers import metrics_of, networks_of
from p2pgan.files import natural
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.picture import overlay_figure
from p2pgan.paper import SCORES, color_bar, new_figure, publish, ramp, short, styled
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.scores import Recognitions, ScorePoint
from p2pgan.text.escaping import without_mathtext
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import as_used
from p2pgan.views.drawing.charts import CHART_INCHES, Chart, Line
from p2pgan.views.pictures import DPI, samples_figure, tiles
from p2pgan.views.site_names import shared_names, with_site_names
from p2pgan.views.summary import ConsensusPoint, RunState, RunSummary

PICTURED_NODES: Final = 10
"""The most nodes shown in the forgetting map."""


def run_charts(summary: RunSummary, *, by_time: bool = False) -> list[Chart]:
    """Returns a chart for each score and one for any consensus distance.

    They are drawn against iterations, or against virtual seconds if `by_time`.
    """
    curves, real_fid = summary.curves, summary.verdict.real_fid or 0
    x, faults = ("virtual time, s", summary.shaded) if by_time else ("iterations", [])

    def at(point: ScorePoint | ConsensusPoint) -> float:
        return (point.time_s if by_time else point.iterations) or 0

    charts = []
    step = {"last step": at(curves.scores[-1])} if curves.trained and curves.scores else {}
    for key, metric in metrics_of(curves.scorer).items():
        spreads, is_main = [(at(one), getattr(one, key)) for one in curves.scores], key == "fid"
        if curves.trained and spreads:  # the last step is no part of the training's curve
            spreads.insert(-1, (spreads[-1][0], getattr(curves.trained, key)))
        diverged = [when for when, spread in spreads if is_main and math.isnan(spread.mean)]
        chart = Chart(
            x=x,
            y=curves.metric if is_main and curves.metric else metric.title,
            series=[Line("", [(when, of.mean, of.min, of.max) for when, of in spreads])],
            levels={"real images": real_fid} if is_main and 0 < real_fid < math.inf else {},
            moments={"diverged": diverged[0]} if diverged else step,
            faults=faults,
            log=is_main,
            from_zero=not is_main,
        )
        charts.append(chart)
    if curves.consensus and len(summary.nodes) > 1:
        lines = [
            Line.plain(name, ((at(one), getattr(one, net)) for one in curves.consensus))
            for net, name in networks_of(curves.scorer).items()
        ]
        charts.append(
            Chart(x, "consensus distance", lines, moments=step, faults=faults, from_zero=True)
        )
    return charts


def scores_caption(summary: RunSummary) -> str:
    samples = {point.samples for point in summary.curves.scores}
    on = f" on {min(samples):,} samples" if len(samples) == 1 else ""
    return f"Scores{on}; line: mean over nodes; band: from the lowest to the highest"


@styled()
def scores_figure(summary: RunSummary, *, by_time: bool = False) -> Figure:
    """Returns a figure with the charts of `run_charts`, one below the other."""
    charts = run_charts(summary, by_time=by_time)
    figure = new_figure(CHART_INCHES * len(charts) + 0.3, caption=scores_caption(summary))
    for chart, axes in zip(charts, figure.subplots(len(charts), squeeze=False).flat, strict=True):
        chart.plot(axes)
    right = max(axes.get_xlim()[1] for axes in figure.axes)
    for axes in figure.axes:
        axes.set_xlim(0, right)
    figure.align_ylabels()
    return figure


@styled()
def recognition_figure(recognitions: Recognitions) -> Figure:
    """Returns heat maps of how well each node's discriminator recognizes each class over time."""
    looks = recognitions.looks
    shown = list(recognitions.last)[:PICTURED_NODES]
    classes = max(len(known) for look in looks.values() for known in look.values())
    columns = min(2 if len(shown) == 4 else 3, len(shown))
    lines = -(-len(shown) // columns)
    figure = new_figure(1.05 * lines + 0.7, caption="Recognition of each class by discriminators")
    all_axes = [figure.add_subplot(lines, columns, place + 1) for place in range(len(shown))]
    for node, axes in zip(shown, all_axes, strict=True):
        known_CT = np.full((classes, len(looks)), np.nan)
        for column, look in enumerate(looks.values()):
            if node in look:
                known_CT[:, column] = np.array(look[node], dtype=float)  # `None` is NaN
        picture = axes.imshow(
            known_CT,
            vmin=0,
            vmax=1,
            cmap=ramp(SCORES).reversed(),
            aspect="auto",
            interpolation="none",
        )
        axes.set_title(f"node {short(node, 10)}", fontsize=8)
        ends = sorted({0, len(looks) - 1}) if axes in all_axes[-columns:] else []
        axes.set_xticks(ends, [f"{list(looks)[end]:,}" for end in ends])
        axes.set_yticks(range(0, classes, -(-classes // 5)) if axes in all_axes[::columns] else [])
    bar = color_bar(axes, picture, ax=all_axes, location="top", shrink=0.7)
    bar.set_ticks([0, 0.5, 1], labels=["forgotten", "0.5", "known"])
    figure.supylabel("class", fontsize=9)
    figure.supxlabel("iterations", fontsize=9)
    return figure


def draw_run(
    directory: RunDirectory,
    overlay: Overlay,
    algorithm: str,
    images: Mapping[str, npt.NDArray[Any]],
) -> list[Path]:
    """Saves figures of a run's samples, score curves and graph of nodes in its `pictures/` folder.

    `images` holds the generated images by node id. Returns the paths of the PNG files.

    Raises:
        RecordError: if a file cannot be written.
    """
    figures, state = {}, RunState.read(directory)
    summary, recognitions = state.summary(), state.recognitions
    if images:
        names = {COORDINATOR: COORDINATOR, **shared_names(directory)}
        rows = {
            names.get(node, f"node {node}"): images[node] for node in sorted(images, key=natural)
        }
        figures["samples"] = samples_figure(rows, "Generated images at the end")
    figures["scores"] = scores_figure(summary)
    if summary.virtual_s is not None:
        figures["scores-time"] = scores_figure(summary, by_time=True)
    overlay = with_site_names(overlay, shared_names(directory))
    figures["overlay"] = overlay_figure(as_used(overlay, algorithm))
    if recognitions.last:
        figures["discriminators"] = recognition_figure(recognitions)
    paths = [directory.pictures / f"{name}.png" for name in figures]
    for figure, path in zip(figures.values(), paths, strict=True):
        publish(figure, path)
    return paths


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
