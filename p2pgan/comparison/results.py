"""Makes the tables and figures of a comparison from its run directories, without training."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from p2pgan.comparison.contests import contests, lacks_tests
from p2pgan.comparison.costs import costs_document
from p2pgan.comparison.curves import RunCurve, read_curve
from p2pgan.comparison.differences import differences_of, differences_text
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.labels import labeled
from p2pgan.comparison.pools import with_pools
from p2pgan.comparison.ranking import contests_text, costs_text, ranking_text
from p2pgan.comparison.read import Arm, FinalRecord, GridResults, RunResults, read
from p2pgan.comparison.tables import omissions_text, overview, to_csv, to_document, to_markdown
from p2pgan.config.scorers import FEW_TESTS
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.gan.sampler import Sampler, with_masks
from p2pgan.paper import publish
from p2pgan.pixels import Floats
from p2pgan.record.rundir import write_text_atomic
from p2pgan.results.saved import Run
from p2pgan.text.wording import number_text
from p2pgan.views.site_names import shared_names
from p2pgan.views.terminal.sentences import node_name

SAMPLES = 12
"""The number of sample images per row."""

Released = Callable[[Run, list[str], int], Sampler | None]
"""Gives the nodes' samples at a seed without copies of training images; `None` if it is known to
copy. Figures are passed on."""


@dataclass(frozen=True)
class Results:
    """The tables, file paths and warnings that `write_results` produces for a comparison."""

    json: str
    """The content of `table.json`."""
    overview: str
    """Markdown tables of the scores, of the settings that differ, and of the costs."""
    paths: list[Path]
    """The tables and PNG files. Each PNG file has a PDF, an SVG and a caption beside it."""
    mixed: list[str]
    """The commits and versions that differ between the runs."""
    damaged: list[str]
    """A line with cause and remedy for each damaged run that the figures leave out."""


def write_results(directory: ComparisonDirectory, released: Released) -> Results:
    """Writes the tables and figures of all existing runs. The same runs give the same tables.

    A run whose log, settings or networks cannot be read appears in the tables, but not in the
    figures that need those files. The samples come from `released`.

    Raises:
        RecordError: if the directory holds no comparison, or a file cannot be written.
    """
    # Here, since matplotlib is slow to import.
    from p2pgan.comparison.pictures import draw

    comparison = read(directory)
    readable = _Readable(comparison, directory)
    summary, texts = _tables(comparison, readable, directory)
    for suffix, text in texts.items():
        write_text_atomic(directory.table(suffix), text)
    figures = draw(readable.shown, readable.shown_curves, directory.figures)
    figures += _draw_samples(readable, released, directory)
    paths = [*(directory.table(suffix) for suffix in texts), *figures]
    return Results(texts["json"], summary, paths, comparison.mixed, [*readable.damaged.values()])


def read_results(directory: ComparisonDirectory) -> Results:
    """Returns the tables of all existing runs and the figures that are there; it writes nothing.

    Raises:
        RecordError: if the directory holds no comparison.
    """
    comparison = read(directory)
    readable = _Readable(comparison, directory)
    summary, texts = _tables(comparison, readable, directory)
    figures = sorted(
        directory.figures.glob("*.png"), key=lambda path: (not path.stem.startswith("scores"), path)
    )
    return Results(texts["json"], summary, figures, comparison.mixed, [*readable.damaged.values()])


def _tables(
    comparison: GridResults, readable: _Readable, directory: ComparisonDirectory
) -> tuple[str, dict[str, str]]:
    """Returns the overview for a terminal, and the content of each table's file by its suffix."""
    shown = readable.shown
    costs = costs_text(shown, readable.shown_curves)
    pooled, scores = with_pools(shown), ranking_text(shown)
    if lacks_tests(comparison):
        scores = f"No scores: there are {FEW_TESTS}.\n\n{scores}".strip()
    parts = [contests_text(pooled, contests(pooled)), omissions_text(shown)]
    parts.append(differences_text(differences_of(shown, directory)))
    first = "\n\n".join(filter(None, [scores or overview(shown), *parts]))
    printed = [scores or overview(shown, is_timed=True), *parts, costs]
    more = {
        "costs": costs_document(comparison, readable.curves),
        "differences": [one.to_dict() for one in differences_of(comparison, directory)],
        "contests": [one.to_dict() for one in contests(with_pools(comparison))],
    }
    texts = {
        "md": comparison.titled(to_markdown(shown, costs, first)),
        "csv": to_csv(comparison),
        "json": to_document(comparison, **more),
    }
    return comparison.titled("\n\n".join(filter(None, printed))), texts


class _Readable:
    """Loads the metric curves of a comparison's completed runs, and notes damaged runs."""

    def __init__(self, comparison: GridResults, directory: ComparisonDirectory) -> None:
        self._directory = directory
        self.damaged: dict[str, str] = {}
        """A message for each damaged run, by run name."""
        self.runs: dict[str, tuple[Run, RunCurve]] = {}
        """The readable runs and their curves, by run name."""
        self.curves: dict[str, list[RunCurve]] = {arm.key: [] for arm in comparison.arms}
        """The curves of each arm, by `Arm.key`."""
        for arm in comparison.arms:
            for row in arm.whole:
                self._read(arm, row, comparison.judged_by_node)
        self.shown = labeled(comparison)
        """The results under the names that people read."""
        renamed = zip(self.shown.arms, self.curves.values(), strict=True)
        self.shown_curves = {arm.key: curves for arm, curves in renamed}

    def _read(self, arm: Arm, row: RunResults, judged: FinalRecord) -> None:
        run = self._directory.run(row.cell)
        try:
            curve = read_curve(run, arm.nodes, judged)
            if row.cell.clock != "virtual":  # where faults may end a run at any iteration
                _check_whole(curve, row, str(run))
            opened = Run.open(run.path)
        except P2PGanError as error:
            self.leave_out(row, error)
            return
        self.curves[arm.key].append(curve)
        self.runs[row.cell.run] = opened, curve

    def leave_out(self, row: RunResults, error: P2PGanError) -> None:
        """Records why a run is left out of the figures. Only a run's first error is kept."""
        what = str(error.changed(hint=""))
        remedy = (
            f"remove {self._directory.run(row.cell)} and run the same command to train it again"
        )
        line = f"{row.cell.run} is left out of figures: {what} (hint: {remedy})"
        self.damaged.setdefault(row.cell.run, line)


def _check_whole(curve: RunCurve, row: RunResults, at: str) -> None:
    """Raises `RecordError` if the log covers fewer iterations than the run's summary reports.

    This detects a log that was cut off at a line break, and therefore still parses.
    """
    logged = max((point.iterations for point in curve.points), default=0)
    wanted = row.settings.get("iterations", logged)
    if not curve.points or logged < wanted:
        raise RecordError(message=f"the log ends after {logged} of {wanted} iterations", at=at)


def _draw_samples(
    readable: _Readable, released: Released, directory: ComparisonDirectory
) -> list[Path]:
    """Draws generated images of every method, one figure per node count; returns the PNG files.

    The images come from the first seed, and from the node with the median final FID.
    """
    from p2pgan.comparison.panels import caption_of, file_name
    from p2pgan.views.pictures import samples_figure

    comparison = readable.shown
    paths, counted = [], comparison.samples(comparison.judged_by_node)
    for combination in comparison.combinations():
        arms = comparison.of(combination)
        sizes = sorted({arm.nodes for arm in arms if arm.nodes > 1} or {1})
        for nodes in sizes:
            of_size = [arm for arm in arms if arm.nodes in (1, nodes) and arm.whole]
            found = [_samples(arm.whole[0], readable, released) for arm in of_size]
            path = directory.figures / file_name(f"samples-n{nodes}", combination)
            if rows := dict(filter(None, found)):
                on = f"; FID on {counted}" if counted else ""
                details = f"n = {nodes}; node with median FID, first seed{on}"
                caption = caption_of(f"Samples at the end, {details}", combination)
                publish(samples_figure(rows, caption), path)
                paths.append(path)
    return paths


def _samples(row: RunResults, readable: _Readable, released: Released) -> tuple[str, Floats] | None:
    """Returns a run's label and samples, or `None` if it is damaged or is not a GAN."""
    from p2pgan.results.sheets import side_by_side

    if row.cell.run not in readable.runs or readable.runs[row.cell.run][0].is_single:
        return None
    run, curve = readable.runs[row.cell.run]
    cell, fids = row.cell, curve.at_end["fid"]
    try:
        ranked = sorted(fids, key=lambda node: fids[node]) or list(run.overlay.nodes)
        node = ranked[(len(ranked) - 1) // 2]
        if (sampler := released(run, [node], cell.seed)) is None:
            blank = np.ones((1, *run.model.image_shape), np.float32)
            why = "diverged" if row.state == "diverged" else "not shown: it copies training images"
            return f"{cell.name}, {why}", blank
        samples = with_masks(sampler).images(SAMPLES // 2 if run.config.mask_labels else SAMPLES)
    except P2PGanError as error:
        readable.leave_out(row, error)
        return None
    name = shared_names(run.directory).get(node) or node_name(node)
    of_node = f", {name}" if cell.nodes > 1 else ""
    fid = "diverged" if row.state == "diverged" else "not scored"
    fid = f"FID {number_text(fids[node])}" if node in fids else fid
    shown = side_by_side(samples, run.model.image_shape[0], _meaning=run.config._mask_meaning)
    return f"{cell.name}{of_node}, {fid}", shown
