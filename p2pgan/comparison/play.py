"""Runs the missing cells of a grid, in turn or as jobs, each as an ordinary simulation."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from msgspec.structs import replace

from p2pgan.comparison.cluster.options import Cluster
from p2pgan.comparison.cluster.spread import JobSpread, JobWatcher, check_no_jobs
from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest, decides_runs, try_lock
from p2pgan.comparison.grid import (
    AXES,
    DEFAULT,
    OF_OVERLAY,
    Grid,
    PlannedRun,
    grid_there,
    in_order,
    plan,
)
from p2pgan.comparison.inputs import Inputs, check_inputs, inputs_of
from p2pgan.comparison.own_metric import Metric, add_metric, check_metric
from p2pgan.comparison.read import OWN_METRIC
from p2pgan.comparison.training import (
    Step,
    add_usefulness,
    aside_of,
    can_go_on,
    is_whole,
    prepared,
    remove_run,
    train,
)
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    RUN_TABLE,
    config_from,
    flat,
    keys,
    read_settings,
    to_tables,
    value_of,
    with_settings,
)
from p2pgan.data.datasets import is_public
from p2pgan.errors import ConfigError, P2PGanError, RecordError, unknown_name
from p2pgan.files import entries_of, make_private
from p2pgan.gan.models import is_single, model
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.extending import stored_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.situation import has_own_images
from p2pgan.sim.output import Finished
from p2pgan.text.notes import warn
from p2pgan.text.wording import names_text
from p2pgan.user_code import identity, is_own

WAYS: Final = (DEFAULT, "gossip", "gossip-ind", "fl-gan", "md-gan", "standalone", "centralised")
"""The algorithms that are compared on a user's images, unless the user names some."""


class Design(NamedTuple):
    """The runs of a grid, and what `compare.toml` must store so that they can be extended."""

    grid: Grid
    runs: Sequence[PlannedRun]
    given: tuple[str, ...] = ()
    """See `Manifest.given`."""
    left_out: Mapping[str, str] = {}
    """See `Manifest.left_out`."""
    metric: Metric | None = None


def makes_own_images(config: RunConfig) -> bool:
    """Returns whether a run trains a generator on a user's own images."""
    return has_own_images(config) and not is_single(config.model)


@contextmanager
def in_run(cell: Cell) -> Iterator[None]:
    """Within this context, the place of an error names the run."""
    try:
        yield
    except P2PGanError as error:
        raise error.changed(at=f"{error.at}, in the run `{cell.run}`") from None


def with_defaults(run: PlannedRun, values: Mapping[str, Any]) -> PlannedRun:
    """Returns the run with these `values` among its settings, and among its cell's defaults."""
    cell = replace(run.cell, defaults={**run.cell.defaults, **values})
    return PlannedRun(cell, with_settings(run.config, values))


def label_of(cell: Cell) -> str:
    """Returns a run's method and varied settings in words, such as "`gossip` with `size=32`"."""
    varied = " and ".join(f"`{key}={value}`" for key, value in cell.vary.items())
    return f"`{cell.name}`" + (varied and f" with {varied}")


LOCK = ".lock"
"""In the directory; held while cells are run."""


class Watcher(JobWatcher, Protocol):
    """Receives the progress of a comparison."""

    def planned(self, todo: Sequence[PlannedRun], finished: int) -> None:
        """Called before training, with the runs to train and the number that finished earlier."""

    def stale(self, runs: Sequence[str]) -> None:
        """Called with the finished runs whose user-defined model has changed since they were
        trained."""

    def replaced(self, cell: Cell) -> None:
        """Called before an unfinished run that cannot go on is deleted, to start over."""

    def started(self, planned: PlannedRun) -> None:
        """Called when a run starts training."""

    def on_round(self, step: Step) -> None:
        """Called whenever the current run has advanced."""

    def on_interrupt(self) -> None:
        """Reports a Ctrl-C. The current round will still be finished."""

    def ended(self, planned: PlannedRun, summary: Mapping[str, Any]) -> None:
        """Called with a run's summary when the run has finished or was interrupted."""


def compare(
    base: RunConfig,
    grid: Grid | Design,
    directory: ComparisonDirectory,
    data_dir: Path,
    watcher: Watcher,
    cluster: Cluster | None = None,
) -> bool:
    """Trains the unfinished runs of a comparison, and returns whether Ctrl-C stopped it early.

    Runs are ordered by seed, and then by number of nodes, so that a comparison that is stopped
    early already has something to compare.

    Args:
        base: the settings that all runs share.
        grid: the algorithms, node counts, seeds and other settings to combine, or their runs.
        directory: the output directory. It may hold an earlier comparison with the same base and
            varied settings, which is then extended.
        data_dir: folder of the data sets.
        watcher: receives progress reports.
        cluster: where to submit the runs as jobs; `None` trains them in this process.
    Raises:
        RecordError: if the directory holds a comparison with other settings, or is in use.
        P2PGanError: for a run that cannot be trained, before anything is written; or a disk error.
    """
    design = grid if isinstance(grid, Design) else Design(grid, plan(base, grid))
    resolved = [_resolved(one, design, data_dir, is_job=bool(cluster)) for one in design.runs]
    all_planned = [planned for planned, _ in resolved]
    inputs = {planned.cell.run: found for planned, found in resolved}
    spread = cluster and JobSpread(cluster, all_planned, directory, data_dir, watcher)
    manifest, _ = _state(base, design, all_planned, directory)  # errors come before a file is made
    unchecked = _check_unchanged(manifest, inputs, directory, data_dir)
    with _locked(directory):
        if not all(is_public(planned.config) for planned in all_planned):
            make_private(directory.path)
        if spread is None:
            check_no_jobs(directory)
        manifest, todo = _state(base, design, all_planned, directory)
        if todo and unchecked:
            warn(
                "cannot tell whether the images have changed since "
                f"{names_text(unchecked)} trained; if they have, give another `--out`"
            )
        directory.write(manifest)
        _sweep(manifest, directory)
        todo.sort(key=lambda planned: (planned.cell.seed, planned.cell.nodes))
        watcher.planned(todo, len(all_planned) - len(todo))
        if stale := [p.cell.run for p in all_planned if _is_stale(p, directory) and p not in todo]:
            watcher.stale(stale)
        clear = partial(_clear, directory=directory, data_dir=data_dir, watcher=watcher)
        try:
            if spread is not None and spread.run(todo, clear):
                return True
            for planned in todo if spread is None else ():
                done = _run(planned, directory, data_dir, watcher)
                if done.summary["interrupted"] or (done.is_stop_wanted and planned != todo[-1]):
                    return True
                add_usefulness(planned.config, done.directory, data_dir)
            for planned in all_planned:  # jobs and interrupted calls leave it to be measured
                here = _on_cpu(planned.config) if cluster else planned.config
                add_usefulness(here, directory.run(planned.cell), data_dir)
            _check_unchanged(manifest, inputs, directory, data_dir)  # the runs may have taken days
            if design.metric is not None:
                _measure(design.metric, manifest, directory, data_dir)
            return False
        except KeyboardInterrupt:  # between two runs, or a second one in the midst of saving
            return True


def _on_cpu(config: RunConfig) -> RunConfig:
    """Returns a run's settings for work beside its training. A login node may have no GPU."""
    return replace(config, device="cpu")


def _resolved(
    planned: PlannedRun, design: Design, data_dir: Path, *, is_job: bool
) -> tuple[PlannedRun, Inputs]:
    """Returns the run with its automatic settings, except for the device of a job, and its inputs.

    Raises:
        P2PGanError: if it cannot be run.
    """
    cell, asked = planned
    with in_run(cell):
        found = prepared(PlannedRun(cell, _on_cpu(asked) if is_job else asked), data_dir)
        if design.metric is not None and planned == design.runs[0]:
            check_metric(design.metric, found)
    config = replace(found.config, device=asked.device) if is_job else found.config
    return PlannedRun(cell, config), inputs_of(found)


def _stored_plan(cell: Cell, directory: ComparisonDirectory, data_dir: Path) -> LoadedPlan:
    """Prepares a finished run again, without the code that only its training has needed."""
    config = _on_cpu(stored_config(directory.run(cell)))
    if is_own(config.algorithm):
        config = replace(config, algorithm="gossip")
    with in_run(cell):
        return prepared(PlannedRun(cell, config), data_dir)


def _check_unchanged(
    manifest: Manifest, inputs: dict[str, Inputs], directory: ComparisonDirectory, data_dir: Path
) -> list[str]:
    """Checks the inputs of all finished runs, and returns the runs whose inputs are not known."""
    unknown = []
    for cell in (cell for cell in manifest.cells if is_whole(directory.run(cell))):
        if cell.run not in inputs:
            inputs[cell.run] = {}
            with suppress(P2PGanError):  # its code or its files are not at hand
                inputs[cell.run] = inputs_of(_stored_plan(cell, directory, data_dir))
        if not check_inputs(inputs[cell.run], directory.run(cell)):
            unknown.append(cell.run)
    return unknown


def _measure(
    metric: Metric, manifest: Manifest, directory: ComparisonDirectory, data_dir: Path
) -> None:
    """Adds the user's metric to each finished run that lacks it."""
    for cell in (cell for cell in manifest.cells if is_whole(directory.run(cell))):
        if directory.run(cell).read_summary().get(OWN_METRIC, {}).get("name") != metric.name:
            add_metric(metric, _stored_plan(cell, directory, data_dir), directory.run(cell))


def _state(
    base: RunConfig,
    design: Design,
    all_planned: Sequence[PlannedRun],
    directory: ComparisonDirectory,
) -> tuple[Manifest, list[PlannedRun]]:
    """Returns the new content of `compare.toml`, and the runs that still need training.

    Raises:
        RecordError: if the directory or one of its runs has other settings, or a run's path holds
            unrelated files.
    """
    before = _earlier_manifest(directory)
    manifest = _joined(before, base, design, str(directory.compare_toml))
    known = {cell.run for cell in before.cells} if before else set()
    todo = [
        planned
        for planned in all_planned
        if not _is_finished(planned, directory, planned.cell.run in known)
    ]
    for planned in todo:
        _check_ours(planned.cell, directory, planned.cell.run in known)
    return manifest, todo


def _run(
    planned: PlannedRun, directory: ComparisonDirectory, data_dir: Path, watcher: Watcher
) -> Finished:
    """Trains one run of a comparison to its end, from where an earlier attempt has left it."""
    path = directory.run(planned.cell).path
    _clear(planned, directory, data_dir, watcher)
    watcher.started(planned)
    done = train(
        planned.cell, planned.config, data_dir, path, watcher.on_round, watcher.on_interrupt
    )
    watcher.ended(planned, done.summary)
    return done


def _clear(
    planned: PlannedRun, directory: ComparisonDirectory, data_dir: Path, watcher: Watcher
) -> None:
    """Removes the directory of an unfinished run, unless that can go on."""
    there = directory.run(planned.cell)
    if not there.path.exists():
        return
    if _is_stale(planned, directory) or not can_go_on(there, _on_cpu(planned.config), data_dir):
        watcher.replaced(planned.cell)
        remove_run(there.path)


def _earlier_manifest(directory: ComparisonDirectory) -> Manifest | None:
    """Returns the content of the directory's `compare.toml`, or `None` if it is new or empty.

    Raises:
        RecordError: if the directory holds something else, or an algorithm is unknown.
    """
    path = directory.path
    if directory.compare_toml.exists():
        manifest = directory.read()
        for name in (cell.algorithm for cell in manifest.cells):
            if name not in ALGORITHMS and not is_own(name):
                at = str(directory.compare_toml)
                raise unknown_name(RecordError, "an algorithm", name, ALGORITHMS, at)
        return manifest
    if path.exists() and (not path.is_dir() or any(p.name != LOCK for p in entries_of(path))):
        raise RecordError(
            message="this path exists, and is neither a comparison nor an empty folder",
            at=str(path),
            hint="choose another place with `--out`",
        )
    return None


def _joined(before: Manifest | None, base: RunConfig, design: Design, at: str) -> Manifest:
    """Returns the content of `compare.toml` with the runs of `design` added to those of `before`.

    Raises `RecordError` if the existing comparison has other settings.
    """
    grid, cells = design.grid, [planned.cell for planned in design.runs]
    vary = list(grid.vary)
    if before is None:
        tables = {key: value for key, value in to_tables(base).items() if key not in AXES}
        before = Manifest(
            clock=grid.clock,
            vary=tuple(vary),
            base=tables,
            given=design.given,
            is_sized_by_overlay=OF_OVERLAY in grid.nodes,
        )
    if before.clock != grid.clock:
        raise _another(f"the existing comparison runs with `--clock {before.clock}`", at)
    if odd := sorted(set(vary) ^ set(before.vary)):
        verb = "varies" if odd[0] in before.vary else "does not vary"
        raise _another(f"the existing comparison {verb} `{odd[0]}`", at)
    shared = [key for key in keys() if key not in {*AXES, *vary} and decides_runs(key, grid.clock)]
    _check_equal(config_from(before.base, at=at), base, shared, at)
    for name in sorted(before.variants.keys() & grid.variants.keys()):
        there, asked = before.variants[name], grid.variants[name]
        is_same = config_from(there, at=at) == config_from(asked, at=f"variant `{name}`")
        if not is_same or flat(there).keys() != flat(asked).keys():
            raise _another(f"the existing variant `{name}` has other settings", at)
    known = {cell.run: cell for cell in (*before.cells, *cells)}
    ordered = in_order(list(known.values()), before.vary)
    return replace(
        before,
        cells=tuple(ordered),
        variants={**before.variants, **grid.variants},
        algorithms=tuple(dict.fromkeys([*grid_there(before).algorithms, *grid.algorithms])),
        left_out={**before.left_out, **design.left_out},
        metric=design.metric.name if design.metric else "",
    )


def _is_finished(planned: PlannedRun, directory: ComparisonDirectory, is_known: bool) -> bool:
    """Returns whether the planned run has already been trained to its end in `directory`.

    `is_known` says that `compare.toml` lists the run. Its settings are then assumed to match if its
    own `run.toml` is unreadable.

    Raises:
        RecordError: if the stored run has other settings than the planned one.
    """
    there = directory.run(planned.cell)
    at = str(there.run_toml)
    try:
        config = config_from(read_settings(there.run_toml), at=at)
    except ConfigError:
        if not is_known:
            return False
    else:
        deciding = (key for key in keys() if decides_runs(key, planned.cell.clock))
        fixed = [key for key in deciding if key != "iterations" or not planned.cell.minutes]
        _check_equal(config, planned.config, fixed, at)
    try:
        there.summary.read_bytes()
    except FileNotFoundError:
        return False
    except OSError as error:
        raise RecordError(
            message=f"cannot read the run's summary: {error.strerror or error}",
            at=str(there.summary),
            hint="make the file readable; it is needed to tell whether the run has finished",
        ) from None
    return is_whole(there)


def _is_stale(planned: PlannedRun, directory: ComparisonDirectory) -> bool:
    """Returns whether the user-defined model has changed since this run was started."""
    if is_own(name := planned.config.model or ""):
        with suppress(ConfigError):  # a missing or damaged one says nothing
            about = directory.run(planned.cell).read_run_toml().get(RUN_TABLE, {})
            return about.get("fingerprint") not in (None, model(name).fingerprint)
    return False


def _check_equal(there: RunConfig, asked: RunConfig, of: Sequence[str], at: str) -> None:
    """Raises `RecordError` if the stored configuration `there` differs from the requested one.

    Only the settings named in `of` are compared.
    """
    odd = [
        (key, value_of(there, key), value_of(asked, key))
        for key in of
        if _unlabelled(there, key) != _unlabelled(asked, key)
    ]
    if odd:
        changes = (f"`{key}` from {_shown(old)} to {_shown(new)}" for key, old, new in odd)
        raise _another(f"cannot change {' and '.join(changes)} in an existing comparison", at)


def _shown(value: object) -> str:
    return "its default" if value is None else f"`{value}`"


def _unlabelled(config: RunConfig, key: str) -> object:
    """Returns a setting's value, without the user-chosen label if the value names user code.

    The label does not affect results, so it must not count when settings are compared.
    """
    value = value_of(config, key)
    return identity(value) if isinstance(value, str) else value


def _another(message: str, at: str) -> RecordError:
    hint = (
        "choose a new folder with `--out`; to extend the existing comparison, change only "
        "`--algorithms`, `--nodes`, `--seeds` or the values of `--vary`"
    )
    return RecordError(message=message, at=at, hint=hint)


def _check_ours(cell: Cell, directory: ComparisonDirectory, is_known: bool) -> None:
    """Raises `RecordError` if a run's path holds files that this comparison did not create."""
    path = directory.run(cell).path
    is_ours = is_known and path.is_dir() and not path.is_symlink()
    if is_ours:
        parts = [p.name for p in path.iterdir() if not p.name.startswith(".run.toml.")]
        is_ours = not parts or "run.toml" in parts
    if path.exists() and not is_ours:
        raise RecordError(
            message=f"the path of the run `{cell.run}` holds files that this comparison did not "
            "create",
            at=str(path),
            hint="move it away, or choose another place with `--out`",
        )


def _sweep(manifest: Manifest, directory: ComparisonDirectory) -> None:
    """Deletes the leftovers of run directories whose deletion was interrupted."""
    for cell in manifest.cells:
        aside = aside_of(directory.run(cell).path)
        if aside.is_dir() and not aside.is_symlink():
            remove_run(aside, aside)


@contextmanager
def _locked(directory: ComparisonDirectory) -> Iterator[None]:
    """Locks the directory against other comparisons. The lock ends with this process.

    Raises:
        RecordError: if it is already locked, or cannot be written.
    """
    path = directory.path / LOCK
    try:
        directory.path.mkdir(parents=True, exist_ok=True)
        file = path.open("wb")
    except OSError as error:
        raise RecordError(
            message=f"cannot write to the comparison's folder: {error.strerror or error}",
            at=str(directory),
            hint="choose another place with `--out`",
        ) from None
    with file:
        if not try_lock(file):
            raise RecordError(
                message="another comparison is using this directory",
                at=str(directory),
                hint="wait until it ends, or choose another folder with `--out`",
            )
        yield
