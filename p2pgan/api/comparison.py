"""`p2pgan.compare`: trains and compares a grid of runs."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal, Unpack

from p2pgan.api.argument_types import AlgorithmLike, Data, ModelLike, OverlayLike
from p2pgan.api.arguments import plain, read_arguments, with_settings
from p2pgan.api.grid_progress import grid_progress
from p2pgan.api.progress import stderr_lines
from p2pgan.api.run import Run
from p2pgan.api.settings import Settings
from p2pgan.api.tracking import Track, Trackers
from p2pgan.comparison import play
from p2pgan.comparison.cells import named_settings
from p2pgan.comparison.cluster.options import EngineName, cluster_from
from p2pgan.comparison.comparing import Planner
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grids import (
    SEEDS_MAX,
    GivenAxes,
    base_of,
    clock_for,
    grid_from,
    recipe_named,
)
from p2pgan.comparison.own_metric import MetricFunction, metric_of
from p2pgan.comparison.read import read
from p2pgan.comparison.results import Results, read_results, write_results
from p2pgan.config.toml import flat
from p2pgan.config.values import check
from p2pgan.data.memory import MemoryImages
from p2pgan.errors import ConfigError, P2PGanError, unknown_name
from p2pgan.paths import PathLike, absolute, data_dir, temporary
from p2pgan.plan.implied import with_model
from p2pgan.results import saved
from p2pgan.system.signals import deferred_sigterm
from p2pgan.text.notes import warn

if TYPE_CHECKING:
    from matplotlib.figure import Figure


class Comparison:
    """The result of `compare`, which `open` returns too. It shows as a table of FIDs."""

    def __init__(
        self, path: Path, results: Results, images: MemoryImages | None, *, interrupted: bool
    ):
        self.path = path
        """The directory, with tables, figures and runs."""
        self.interrupted = interrupted
        """Whether Ctrl-C stopped the comparison early. The same call with `out=path` resumes it."""
        self.failed: dict[str, Path] = {}
        """The log of each run whose job has failed; the same call trains them again."""
        self.figures = {file.stem: file for file in results.paths if file.suffix == ".png"}
        """The files of its figures, by name."""
        self._directory = ComparisonDirectory(path)
        self._overview, self._images = results.overview, images
        self._runs: dict[str, Run] = {}
        with suppress(P2PGanError):  # a damaged run raises only when it is accessed
            # Open them now, before modules of the same structure replace their models.
            self._runs = self.runs

    @property
    def scores(self) -> list[dict[str, Any]]:
        """One row per run, with the columns of `table.csv`, ready for `pandas.DataFrame`."""
        table = read(self._directory)
        return [
            {"run": row.cell.run, "algorithm": row.cell.name}
            | {"nodes": row.cell.nodes, "seed": row.cell.seed}
            | {key: row.cell.vary.get(key) for key in table.manifest.vary}
            | {"state": row.state}
            | {table.column(name): row.figures.get(name) for name in table.figures}
            | {key: row.settings.get(key) for key in named_settings(table)}
            for row in table.rows
        ]

    @property
    def runs(self) -> dict[str, Run]:
        """The runs that have a result, by name."""
        places = {cell.run: self._directory.run(cell) for cell in self._directory.read().cells}
        return {
            name: self._runs.get(name) or Run(saved.Run.open(place.path), self._images)
            for name, place in places.items()
            if place.summary.is_file()
        }

    def plot(self, name: str | None = None) -> "Figure":  # noqa: UP037 - `inspect.signature` would look the name up
        """Returns the figure `name`, a key of `figures`; by default the score curves."""
        from p2pgan.views.run_figures import file_figure

        name = name or next(iter(self.figures), "scores")
        if name not in self.figures:
            raise unknown_name(ConfigError, "a figure of finished runs", name, self.figures, "plot")
        return file_figure(self.figures[name])

    def __repr__(self) -> str:
        return self._overview

    def _repr_markdown_(self) -> str:
        return self._overview


def open_comparison(directory: ComparisonDirectory) -> Comparison:
    """Returns the comparison in a directory, as far as it has come."""
    is_whole = all(row.is_whole for row in read(directory).rows)
    return Comparison(directory.path, read_results(directory), None, interrupted=not is_whole)


@with_settings
def compare(
    recipe: PathLike | None = None,
    *,
    algorithms: Sequence[AlgorithmLike] | None = None,
    nodes: int | Sequence[int] | None = None,
    seeds: int | Sequence[int] | None = None,
    vary: Mapping[str, Iterable[Any]] | None = None,
    metric: MetricFunction | str | None = None,
    minutes: float | None = None,
    clock: Literal["lockstep", "virtual"] | None = None,
    overlay: OverlayLike | Sequence[OverlayLike] | None = None,
    data: Data | None = None,
    model: ModelLike | None = None,
    out: PathLike | None = None,
    config: PathLike | None = None,
    progress: bool = True,
    track: Track = None,
    cluster: EngineName | None = None,
    jobs: int | None = None,
    sbatch: Mapping[str, str | int] | None = None,
    **settings: Unpack[Settings],
) -> Comparison:
    """Trains a grid of runs and makes tables and figures of them, as `p2pgan compare` does.

    Each run gets the settings that `simulate` would give it. Finished runs in `out` are not
    trained again, so the same call resumes after an interrupt.

    >>> import p2pgan
    >>> found = p2pgan.compare(
    ...     algorithms=["gossip", "fl-gan"], nodes=2, iterations=20, score={"final_samples": 0}
    ... )
    >>> sorted(row["algorithm"] for row in found.scores)
    ['fl-gan', 'gossip']

    Args:
        recipe: the name or file of a recipe, whose settings and axes other arguments override.
        algorithms: names, your own, variants of the recipe, or `default` for the one that
            `simulate` would choose. Your own images get the default, `gossip`, `gossip-ind`,
            `fl-gan`, `md-gan`, `standalone` and `centralised`.
        nodes: one number of nodes, or several.
        seeds: the number of seeds, counted up from `seed`, or a list of seeds.
        vary: more axes, such as `{"train.loss": ["hinge", "lsgan"]}`.
        metric: a function `metric(fake, real, features)` that ranks the runs in place of FID; lower
            is better. It gets samples and test images `(N, C, H, W)` in [-1, 1], and a function
            that gives their features `(N, F)`. Finished runs are measured without training again.
        minutes: the processor time that each run trains for, all its nodes together, instead of
            equal `iterations`; virtual time under that clock.
        clock: as for `simulate`. By default that of the recipe or of `out`, or else `lockstep`.
        overlay: as for `simulate`, or a list of overlays to compare. A list of nothing but
            networkx graphs is one schedule; compare those with `vary={"overlay": graphs}`.
        out: a new directory, or one to resume. By default, a temporary one that is removed when
            Python exits.
        cluster: train each run as a job, on `slurm` or in `local` processes. Images and your own
            code must be files.
        jobs: the number of jobs that run at once.
        sbatch: options of `sbatch`, such as `{"partition": "gpu", "time": "4:00:00", "gpus": 1}`.
        data, model, config, progress, track, settings: as for `simulate`.
    Raises:
        P2PGanError: for settings that cannot be run, before anything is trained.
    """
    from p2pgan.images.release.gate import sampler_for_figure

    spread = cluster_from(cluster, plain("jobs", jobs), plain("sbatch", sbatch))
    check(cluster != "slurm" or out is not None, "out", "a folder that all machines share", out)
    axes = _axes(algorithms, plain("nodes", nodes), plain("seeds", seeds), vary or {})
    if isinstance(overlay, list | tuple) and any(isinstance(one, str | Path) for one in overlay):
        check("overlay" not in axes.vary, "overlay", "one list, here or in `vary`", overlay)
        axes = axes._replace(vary={**axes.vary, "overlay": _values("overlay", overlay)})
        overlay = None
    given = read_arguments({**settings, "overlay": overlay, "data": data, "model": model}, config)
    directory = ComparisonDirectory(temporary("compare") if out is None else absolute(out))
    named = recipe_named(None if recipe is None else str(recipe))
    base, usual = base_of(given.sources, named, directory)
    axes = axes._replace(clock=clock_for(directory, clock))
    grid = grid_from(base, given.sources.given(), usual, axes)
    planner = Planner(given.sources, directory, warn, stderr_lines() if progress else None, spread)
    base, design = planner.design(base, grid, plain("minutes", minutes))
    design = design._replace(metric=metric_of(metric))
    if given.images:
        for run in {run.config.model: run for run in design.runs}.values():
            given.warn_of_fitting(with_model(run.config))
    with (
        Trackers(track) as tracking,
        grid_progress(is_shown=progress, tracking=tracking) as watcher,
        deferred_sigterm(),
    ):
        interrupted = play.compare(base, design, directory, data_dir(), watcher, spread)
    results = write_results(directory, sampler_for_figure)
    if results.mixed:
        warn(f"the runs were trained by different code: {'; '.join(results.mixed)}")
    for line in results.damaged:
        warn(line)
    if interrupted:
        warn(f"interrupted; the same call with `out={str(directory)!r}` resumes it")
    for failure in watcher.failures:
        warn(str(failure).replace("\n ", ";"))
    comparison = Comparison(directory.path, results, given.images, interrupted=interrupted)
    comparison.failed = {failure.run: failure.log for failure in watcher.failures}
    return comparison


def _axes(algorithms: object, nodes: object, seeds: object, vary: Mapping[str, Any]) -> GivenAxes:
    check(isinstance(vary, Mapping), "vary", "a dictionary of keys and their values", vary)
    if "data" in vary:
        hint = "vary `dataset` instead, or run a separate comparison for each set of images"
        raise ConfigError(
            message="`data` cannot vary between the runs of a comparison", at="vary", hint=hint
        )
    if isinstance(seeds, int):
        check(1 <= seeds <= SEEDS_MAX, "seeds", f"1 to {SEEDS_MAX} seeds, or a list", seeds)
    return GivenAxes(
        None if algorithms is None else _values("algorithms", algorithms),
        None if nodes is None else _numbers("nodes", [nodes] if isinstance(nodes, int) else nodes),
        seeds if seeds is None or isinstance(seeds, int) else _numbers("seeds", seeds),
        {key: _values(key, values) for key, values in flat(vary).items()},
    )


def _values(key: str, values: Any) -> list[Any]:
    check(isinstance(values, Iterable) and not isinstance(values, str), key, "a list", values)
    return [plain(key, value) for value in values]


def _numbers(key: str, values: object) -> list[int]:
    numbers = _values(key, values)
    check(all(type(value) is int for value in numbers), key, "whole numbers", values)
    return numbers
