"""Plans the runs of a comparison, each with the settings that `simulate` would give it."""

import dataclasses
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from msgspec.structs import replace

from p2pgan.comparison.cluster.options import Cluster
from p2pgan.comparison.directory import Cell, ComparisonDirectory, Manifest
from p2pgan.comparison.grid import AXES, TOTAL_BATCH, Grid, PlannedRun, plan, without_a_run
from p2pgan.comparison.play import WAYS, Design, in_run, label_of, makes_own_images, with_defaults
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import RANDOM
from p2pgan.config.toml import config_from, flat, keys, value_of, with_settings
from p2pgan.config.values import check
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.paths import data_dir
from p2pgan.plan import compatibility
from p2pgan.plan.components import Clock
from p2pgan.plan.defaults import KEYS
from p2pgan.plan.implied import with_model
from p2pgan.plan.prepare import prepare_all
from p2pgan.plan.validation import failure_warning, is_at_risk
from p2pgan.record.verdict import too_short
from p2pgan.request.briefing import Forecast, is_instant
from p2pgan.request.planning import Request, choose_settings, plan_run
from p2pgan.request.sources import Sources, check_clock, check_clock_applies
from p2pgan.request.time_limit import check_open_length
from p2pgan.text.notes import Say, unheard
from p2pgan.text.wording import left_text


def checked_minutes(minutes: float | None, stored: Manifest, given: Collection[str]) -> float:
    """Returns the processor time of each run, or 0 if iterations set their length.

    Args:
        minutes: what the user asks for now.
        stored: the existing comparison, whose time holds if the user names none.
        given: the keys that the user sets or varies.
    """
    if minutes is not None:
        is_time = isinstance(minutes, int | float) and 0 < minutes < math.inf
        check(is_time, "--minutes", "a number of minutes above 0", minutes)
    if stored.cells and minutes not in (None, stored.minutes):
        length = f"{stored.minutes:g} minutes" if stored.minutes else "a number of iterations"
        raise RecordError(
            message=f"the runs of the existing comparison train for {length}",
            at="--minutes",
            hint="leave it out, or choose a new folder with `--out`",
        )
    if minutes and "iterations" in given:
        message = "the runs cannot be limited by both processor time and iterations"
        raise ConfigError(message=message, at="--minutes", hint="leave one of the two out")
    if stored.minutes and "iterations" in given:
        raise RecordError(
            message=f"the runs of the existing comparison train for {stored.minutes:g} minutes",
            at="--iterations",
            hint="leave it out, or choose a new folder with `--out`",
        )
    return float(minutes or stored.minutes)


def timed(run: PlannedRun, minutes: float, sources: Sources) -> PlannedRun:
    """Returns the run with a limit of `minutes`, and the iterations that should fit into it."""
    run = run._replace(cell=replace(run.cell, minutes=minutes))
    is_open = run.config.device in ("auto", "cpu")  # a GPU keeps the large batch
    request = Request(
        sources=sources,
        clock="lockstep",
        config=_on_this_machine(run.config),
        given={*keys()} - run.cell.defaults.keys() | (set() if is_open else {"batch_size"}),
        is_new=False,
        minutes=minutes,
        is_processor_time=True,
    )
    with in_run(run.cell):
        start = plan_run(request, unheard, unheard)
    return with_defaults(run, {key: value_of(start.plan.config, key) for key in start.fitted})


def shortness_lines(cells: Iterable[Cell]) -> list[str]:
    """Returns a warning if the time is too short for one of the `timed` runs on a user's images."""
    planned = [(cell.defaults.get("iterations", math.inf), cell.minutes) for cell in cells]
    iterations, minutes = min(planned, default=(math.inf, 0))
    return too_short(minutes, iterations)


def length_line(runs: Sequence[PlannedRun], seeds: int, minutes: float) -> str:
    """Tells how much processor time the `runs` of one seed will take with all `seeds`."""
    if minutes:
        each, total = (left_text(60 * minutes * count) for count in (1, len(runs) * seeds))
        return f"each run trains for {each} of processor time: {total} in all, plus scoring"
    lengths = [(_forecast(run), run.config.iterations) for run in runs]
    total_s = seeds * sum(one.cores * one.seconds(iterations) for one, iterations in lengths)
    line = f"expected: about {left_text(total_s)} of processor time in all, plus scoring"
    if total_s > 5 * 60 * len(runs) * seeds and not any(run.config.privacy.is_on for run in runs):
        line += "; `--minutes 5` gives each run 5 minutes instead of equal iterations"
    return line


def _forecast(run: PlannedRun) -> Forecast:
    with in_run(run.cell):
        return Forecast.of(prepare_all(_on_this_machine(run.config), data_dir()))


def _on_this_machine(config: RunConfig) -> RunConfig:
    """Returns the settings for trying a run here, which may lack the GPUs of a cluster's jobs."""
    return replace(config, device="cpu" if config.device == "cpu" else "auto")


def _foreseen_failure(config: RunConfig, request: Request) -> str:
    """Does as `failure_warning` for a run whose images have not been read yet."""
    with suppress(P2PGanError):  # the run's start reports it, with its notes on the images
        if config.virtual.train == "networks" and is_at_risk(with_model(config)):
            plan = prepare_all(_on_this_machine(config), data_dir())
            return failure_warning(plan, request.config, request.clock, request.title)
    return ""


_SCORING: Final = {
    "score.scorer": RANDOM,
    "score.samples": RunConfig().score.samples,
    "score.all_sites": False,
}
"""The keys in which runs on the same images must agree, with their values without a default."""

_KEPT: Final = ("defaults", "score.final_samples")
"""Keys besides the tuned ones for which an existing comparison's values are the defaults."""

Arms = dict[str, PlannedRun]
"""One run for each arm of runs that differ in their seed only, by `_arm_of`."""


def as_stored(
    base: RunConfig, grid: Grid, sources: Sources, directory: ComparisonDirectory
) -> RunConfig:
    """Returns `base` with an existing comparison's values for the defaults that the user left."""
    if not directory.is_there:
        return base
    given = {*flat(sources.given()), *grid.vary, "algorithm"}
    there = config_from(directory.read().base, at=str(directory.compare_toml))
    kept = (*_KEPT, *(KEYS if base.defaults == "best" else ()))
    return with_settings(base, {key: value_of(there, key) for key in kept if key not in given})


@dataclass(frozen=True)
class Planner:
    """Turns a grid into runs. Those that the directory lists already keep their stored defaults."""

    sources: Sources
    directory: ComparisonDirectory
    warn: Say
    say: Say | None
    """Is told how the user's images are read, and how long a new comparison of them will take."""
    cluster: Cluster | None = None
    """Where the runs will train as jobs, whose device decides their defaults."""
    _warned: set[str] = field(default_factory=set)

    def design(
        self, base: RunConfig, grid: Grid, minutes: float | None
    ) -> tuple[RunConfig, Design]:
        """Returns the settings that all runs start from, and the runs.

        Args:
            minutes: the processor time of each run, or its virtual time under that clock; `None`:
                as stored, or else iterations count.
        Raises:
            P2PGanError: for settings that cannot be run, or that differ from the stored ones.
        """
        base = as_stored(base, grid, self.sources, self.directory)
        of_variants = [key for name in grid.algorithms for key in grid.variants.get(name, ())]
        named = {*self.sources.given(), *grid.vary, *of_variants}
        minutes = checked_minutes(minutes, self._stored, named)
        if grid.clock == "virtual" and minutes:
            base, minutes = with_settings(base, {"minutes": minutes}), 0.0
        if grid.algorithms == WAYS and not self._given:  # no single model trains in all these ways
            grid = replace(grid, algorithms=Grid().algorithms)
        runs = plan(base, grid, self._default_algorithm)
        self._check_applied(runs, grid)
        cells = {_arm_of(cell): cell for cell in self._stored.cells}
        new: Arms = {}
        for run in runs:
            if (arm := _arm_of(run.cell)) not in cells and arm not in new:
                new[arm] = self._tuned(self._as_job(run), grid)
        new, left_out = self._scored_alike(new), dict[str, str]()
        if makes_own_images(base) or grid.clock == "virtual":
            new, left_out = _possible(new, [*cells.values()], grid)
        self._check_effects(base, [*new.values()], grid)
        self._tell([*new.values()], grid, left_out, minutes)
        for arm, run in new.items():
            cells[arm] = self._timed(run, minutes).cell if minutes else run.cell
        is_measured = minutes and not any(map(self._is_gpu_job, new.values()))
        if is_measured and self.say is not None and makes_own_images(base):
            for line in shortness_lines(cells[arm] for arm in new):
                self.say(line)
        runs = [self._like(run, cell) for run in runs if (cell := cells.get(_arm_of(run.cell)))]
        return base, Design(grid, runs, self._given, left_out)

    @cached_property
    def _stored(self) -> Manifest:
        """The existing comparison, which has no runs if the directory is new."""
        return self.directory.read() if self.directory.is_there else Manifest()

    @cached_property
    def _given(self) -> tuple[str, ...]:
        """The keys that get no default; empty if no key gets one. See `Manifest.given`."""
        if (self._stored.cells and not self._stored.given) or self.sources.is_stored:
            return ()
        return tuple(dict.fromkeys([*AXES, *self._stored.given, *flat(self.sources.given())]))

    def _as_job(self, run: PlannedRun) -> PlannedRun:
        """Returns the run with the device that it will have, if it trains as a job."""
        if self.cluster is None:
            return run
        device = self.cluster.device_for(run.config.device)
        return run._replace(config=replace(run.config, device=device))

    def _is_gpu_job(self, run: PlannedRun) -> bool:
        """Returns whether the speed of this machine says nothing about a run."""
        return self.cluster is not None and run.config.device != "cpu"

    def _timed(self, run: PlannedRun, minutes: float) -> PlannedRun:
        if not self._is_gpu_job(run):
            return timed(run, minutes, self.sources)
        if not is_instant(run.config):
            check_open_length(run.config)
        # The job fits its length to the time after each round, and its scores follow that length.
        return run._replace(cell=replace(run.cell, minutes=minutes))

    def _default_algorithm(self, config: RunConfig, varied: Collection[str]) -> str:
        """Returns the algorithm of a run that names none, but sets the `varied` keys."""
        for cell in self._stored.cells:
            is_alike = all(value_of(config, key) == value for key, value in cell.vary.items())
            if cell.is_default and cell.nodes == config.nodes and is_alike:
                return cell.algorithm
        if not self._given:
            return config.algorithm
        given = {*self._given, *varied} - {"algorithm"}
        return choose_settings(self._request(config, "lockstep", given), unheard).config.algorithm

    def _check_applied(self, runs: Sequence[PlannedRun], grid: Grid) -> None:
        """Raises `ConfigError` for settings that the clock or the tables cannot do justice to."""
        for cell, config in runs:
            check_clock(config, cell.clock)
            with in_run(cell):
                is_trained = config.virtual.train == "networks"
                expected = "`networks`, since a comparison ranks their scores"
                check(is_trained, "virtual.train", expected, config.virtual.train)
            if config.minutes and cell.clock != grid.clock:
                raise ConfigError(
                    message=f"`{cell.name}` runs on one machine, which has no virtual time",
                    at="--minutes",
                    hint="leave it out of `--algorithms`, or use `--iterations`",
                )

    def _check_effects(self, base: RunConfig, new: Sequence[PlannedRun], grid: Grid) -> None:
        """Raises `ConfigError` for settings that no run has, or that set the scores apart."""
        for name in grid.variants:
            if runs := [run for run in new if run.cell.variant == name]:
                _check_variant(name, runs, grid)
        if self._stored.cells:
            return
        for key in grid.vary:
            _check_keeps_scorer(key, f"--vary {key}")
            _check_effect(key, new, grid)
        if self.sources.is_stored:  # a stored run lists every key, also those of its own clock
            chosen = [*flat(dataclasses.replace(self.sources, file=None).given())]
        else:
            chosen = [key for key in keys() if value_of(base, key) != value_of(RunConfig(), key)]
        check_clock_applies([*chosen, *grid.vary], _on_clock(new, grid), grid.clock)

    def _given_in(self, run: PlannedRun, grid: Grid) -> set[str]:
        """Returns the keys that the user has chosen for a run."""
        given = {*self._given, *run.cell.vary, *flat(grid.variants.get(run.cell.variant, {}))}
        if "exchange_every" in grid.vary:  # rounds that grew would blur what is compared
            given.add("exchange.round_max")
        return given | {"batch_size"} if TOTAL_BATCH in given else given

    def _request(self, config: RunConfig, clock: Clock, given: Collection[str]) -> Request:
        is_new = bool(self._given)
        return Request(sources=self.sources, clock=clock, config=config, given=given, is_new=is_new)

    def _tuned(self, run: PlannedRun, grid: Grid) -> PlannedRun:
        """Returns a new run with the defaults that `simulate` would give it."""

        def warn(line: str) -> None:
            if line not in self._warned:
                self._warned.add(line)
                self.warn(line)

        with in_run(run.cell):
            # Runs that vary in their length all get the defaults of the shortest.
            shortest = min(grid.vary.get("iterations", [run.config.iterations]))
            config = with_settings(run.config, {"iterations": shortest})
            request = self._request(config, run.cell.clock, self._given_in(run, grid))
            request = dataclasses.replace(request, title=label_of(run.cell))
            tuned = with_defaults(run, choose_settings(request, warn).values)
        if self._given and (line := _foreseen_failure(tuned.config, request)):
            warn(line)
        return tuned

    def _scored_alike(self, new: Arms) -> Arms:
        """Gives all runs on a user's images the scoring of the stored ones, or else the best."""
        cells = self._stored.cells or [run.cell for run in new.values()]
        chosen = ("score.scorer", "score.all_sites")
        best = next((one.defaults for key in chosen for one in cells if key in one.defaults), None)
        if best is None:
            return new

        def changes(cell: Cell) -> dict[str, Any]:
            return {
                key: best.get(key, plain)
                for key, plain in _SCORING.items()
                if best.get(key, plain) != cell.defaults.get(key, plain) and key not in cell.vary
            }

        return {
            arm: with_defaults(run, changes(run.cell)) if makes_own_images(run.config) else run
            for arm, run in new.items()
        }

    def _like(self, run: PlannedRun, known: Cell) -> PlannedRun:
        """Returns the run with the defaults of `known`, which differs in its seed at most."""
        is_default = run.cell.is_default or known.is_default
        cell = replace(run.cell, is_default=is_default, minutes=known.minutes)
        defaults = {key: value for key, value in known.defaults.items() if key not in self._given}
        return with_defaults(PlannedRun(cell, run.config), defaults)

    def _tell(
        self, new: list[PlannedRun], grid: Grid, left_out: Mapping[str, str], minutes: float
    ) -> None:
        """Warns of runs and settings that are left out, and briefs a user with own images."""
        if line := without_a_run(grid):
            self.warn(line)
        for label, why in left_out.items():
            self.warn(f"warning: {label} is left out: {why}")
        if self._stored.cells:
            return
        if unread := self.sources.unread_by_all(_on_clock(new, grid), grid.clock):
            self.warn(f"warning: {unread}")
        shown = max(new, key=lambda run: (run.cell.is_default, run.cell.nodes))
        if self.say is not None and makes_own_images(shown.config):
            with in_run(shown.cell):
                prepare_all(_on_this_machine(shown.config), data_dir(), self.say)
            is_open = "iterations" not in {*self._given, *grid.vary} and not shown.config.minutes
            if minutes or (is_open and not self._is_gpu_job(shown)):
                self.say(length_line(new, len(grid.seeds), minutes))


def _arm_of(cell: Cell) -> str:
    """Returns the name of a run without its seed."""
    return cell.run.removesuffix(f"-s{cell.seed}")


def _on_clock(runs: Sequence[PlannedRun], grid: Grid) -> list[RunConfig]:
    """Returns the settings of the runs on the comparison's clock, or else those of the first."""
    return [run.config for run in runs if run.cell.clock == grid.clock] or [runs[0].config]


def _check_keeps_scorer(key: str, at: str) -> None:
    """Raises `ConfigError` if the setting in which runs differ is their scorer."""
    if key == "score.scorer":
        raise ConfigError(
            message="the runs of a comparison need the same scorer, since each has its own scale",
            at=at,
            hint="choose one for all runs with `--set score.scorer=NAME`, and rate a finished run "
            "by another with `p2pgan score RUN --scorer NAME`",
        )


def _check_variant(name: str, runs: Sequence[PlannedRun], grid: Grid) -> None:
    """Raises `ConfigError` if a setting of the variant cannot change any of its runs."""
    for key in sorted(flat(grid.variants[name]).keys() - {"algorithm", TOTAL_BATCH}):
        _check_keeps_scorer(key, f"variant `{name}`")
        reasons = [[*compatibility.idle(run.config, run.cell.clock, [key])] for run in runs]
        if all(reasons):
            raise ConfigError(
                message=f"`{key}` cannot change the runs of this variant, as {reasons[0][0]}",
                at=f"variant `{name}`",
                hint="leave it out, or choose an algorithm or a `--clock` that uses it",
            )


def _check_effect(key: str, runs: Sequence[PlannedRun], grid: Grid) -> None:
    """Raises `ConfigError` if the values of a varied setting cannot change any run."""
    usual = value_of(RunConfig(), key)
    changed = [run for run in runs if run.cell.vary.get(key, usual) != usual]
    reasons = [[*compatibility.idle(run.config, run.cell.clock, [key])] for run in changed]
    if len(grid.vary[key]) > 1 and all(reasons):
        why = reasons[0][0] if reasons else "none of the algorithms uses it"
        raise ConfigError(
            message=f"`{key}` cannot change any of these runs, as {why}",
            at=f"--vary {key}",
            hint="leave it out, or choose an algorithm or a `--clock` that uses it",
        )


def _possible(new: Arms, stored: Iterable[Cell], grid: Grid) -> tuple[Arms, dict[str, str]]:
    """Returns the runs whose algorithm takes their settings, and why the others are left out.

    Raises:
        ConfigError: if that leaves no run for an algorithm or a value that the user has named.
    """
    errors: dict[str, ConfigError] = {}
    for arm, run in new.items():
        config = with_model(run.config)
        try:
            compatibility.check(config, run.cell.clock)
        except ConfigError as error:
            errors[arm] = error
    kept = {arm: run for arm, run in new.items() if arm not in errors}
    cells = [*stored, *(run.cell for run in kept.values())]
    unnamed = WAYS if {*WAYS} <= {*grid.algorithms} else ()
    left_out = {}
    for arm, conflict in errors.items():
        cell = new[arm].cell
        has_method = cell.name in (*unnamed, *(one.name for one in cells)) or cell.is_default
        has_values = all(any(v in one.vary.items() for one in cells) for v in cell.vary.items())
        if not (cells and has_method and has_values):
            with in_run(cell):
                raise conflict
        left_out[label_of(cell)] = str(conflict.changed(at="", hint=""))
    return kept, left_out
