"""The length of a comparison's runs: equal processor time, or what equal iterations will take."""

import math
import time
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from p2pgan.comparison._design import in_run, with_defaults
from p2pgan.comparison.directory import Cell, Manifest
from p2pgan.comparison.grid import PlannedRun
from p2pgan.config._model_kind import model_kind
from p2pgan.config.values import check
from p2pgan.errors import ConfigError, RecordError
from p2pgan.inspect.progress import left_text
from p2pgan.library.briefing import Forecast
from p2pgan.library.paths import data_dir
from p2pgan.library.time_limit import smaller_batch
from p2pgan.record._young import too_short
from p2pgan.run._scoring_time import sample_s, scores_in_time
from p2pgan.run.experiment import Experiment
from p2pgan.run.prepare import prepare_all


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


def timed(run: PlannedRun, minutes: float) -> PlannedRun:
    """Returns the run with a limit of `minutes`, and the iterations that should fit into it.

    The run corrects that estimate after each round.
    """
    run, config = run._replace(cell=replace(run.cell, minutes=minutes)), run.config
    if model_kind(config.model).traits.is_private:  # fitting takes seconds
        return run
    if config.privacy.is_on:
        with in_run(run.cell):
            message = "DP-SGD needs a fixed number of iterations, so that its ε can be computed"
            raise ConfigError(message=message, at="--minutes", hint="use `--iterations` instead")
    forecast = _forecast(run)
    if "batch_size" in run.cell.defaults and config.device in ("auto", "cpu"):
        wall_s = 60 * minutes * forecast.iteration_s / _iteration_s(forecast)
        if batch := smaller_batch(forecast, wall_s, given=()):
            run = with_defaults(run, batch)
            forecast = _forecast(run)
    iterations = max(1, round(60 * minutes / _iteration_s(forecast)))
    if iterations <= forecast.experiment.exchange_every:
        iterations = _tried(forecast.experiment, minutes)
    values = {"iterations": iterations}
    if config.score.every is None:
        rounds = iterations / forecast.experiment.exchange_every
        values["score.every"] = max(1, round(rounds / _score_times(run, forecast)))
    return with_defaults(run, values)


def _score_times(run: PlannedRun, forecast: Forecast) -> int:
    """Returns how often a timed run scores. All runs keep their samples, to stay comparable."""
    score, limit_s = run.config.score, 60 * run.cell.minutes
    if "score.times" not in run.cell.defaults:
        return score.times
    fewer = scores_in_time(score, sample_s(forecast.experiment), limit_s, given=())
    return max(2, fewer.get("score.times", score.times))  # a curve needs two points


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
    total_s = seeds * sum(_iteration_s(_forecast(run)) * run.config.iterations for run in runs)
    line = f"expected: about {left_text(total_s)} of processor time in all, plus scoring"
    if total_s > 5 * 60 * len(runs) * seeds and not any(run.config.privacy.is_on for run in runs):
        line += "; `--minutes 5` gives each run 5 minutes instead of equal iterations"
    return line


def _tried(experiment: Experiment, minutes: float) -> int:
    """Trains a copy of one node for its share of `minutes`, and returns how far it came.

    A run of one round cannot correct its length. The trial ends once there is time for a second.
    """
    cohort, count = experiment.cohort([next(iter(experiment.shards))], threads=1), 0
    end_s = time.thread_time() + 60 * minutes / experiment.round_nodes
    while count == 0 or (time.thread_time() < end_s and count <= experiment.exchange_every):
        cohort.train(1)
        count += 1
    return count


def _forecast(run: PlannedRun) -> Forecast:
    """Measures a run's speed on this machine, which may lack the GPUs of a cluster's jobs."""
    device = "cpu" if run.config.device == "cpu" else "auto"
    with in_run(run.cell):
        return Forecast.of(prepare_all(replace(run.config, device=device), data_dir()))


def _iteration_s(forecast: Forecast) -> float:
    """Returns the processor seconds, rather than the wall time, of an iteration of all nodes."""
    return forecast.iteration_s * min(forecast.experiment.round_nodes, forecast.experiment.threads)
