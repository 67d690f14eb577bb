"""Checks the settings with which a stored simulation goes on, and plans the rest of its run."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from msgspec import structs

from p2pgan.config.presets import round_s_of, values_of
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import CODE_KEYS, RUN_TABLE, config_from, flat, keys, value_of
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.hardware import cores
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.resolve import is_family
from p2pgan.plan.components import Clock
from p2pgan.plan.extending import stored_config
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import keep_private, versions
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.briefing import Forecast, is_instant
from p2pgan.request.planning import PlannedStart, prepared
from p2pgan.request.sources import check_clock
from p2pgan.request.time_limit import check_open_length
from p2pgan.text.escaping import shell_word
from p2pgan.text.notes import Say, unheard

LENGTH: Final = ("iterations", "minutes", "score.patience", "virtual.duration_s")

ROUNDING: Final = (
    "device",
    "engine.threads",
    "engine.block_nodes",
    "engine.precision",
    "train.precision",
)

FREE: Final = (
    *(
        "privacy.budget",
        "engine.checkpoint_every",
        "engine.checkpoint_s",
        "engine.rank_timeout_s",
        "log.part_bytes",
    ),
    *("data", "dataset", "start_from", *CODE_KEYS),  # images and code may lie elsewhere
)


class Resumed(NamedTuple):
    """A simulation that is about to resume."""

    directory: RunDirectory
    config: RunConfig
    clock: Literal["lockstep", "virtual"]
    is_over: bool
    """Whether the run has finished and the user did not ask to extend it."""
    notes: list[str]
    """Remarks for the user."""
    minutes: float | None = None
    """For how much longer a run in lockstep is to train, if a time was given."""

    def start(
        self, clock: Clock, briefing: Say = unheard, start_s: float | None = None
    ) -> PlannedStart:
        """Reads the run's images. With `start_s`, as for `plan_run`, it tells what time remains."""
        minutes = None if start_s is not None and is_instant(self.config) else self.minutes
        if minutes:
            check_open_length(self.config)
        try:
            plan = prepared(self.config, clock, briefing)
        except DataError as error:
            if ({*error.settings.values(), error.at} & {*keys()}) <= {*LENGTH, *ROUNDING, *FREE}:
                raise
            hint = "a resumed run keeps its settings, so start a new run with "
            hint += f"`--from {shell_word(self.directory.path)}`"
            hint += f", and for that one {error.hint}" if error.hint else ""
            raise error.changed(hint=hint) from None
        if isinstance(plan, LoadedPlan):
            plan.load_scorer()
        if minutes and start_s is not None and isinstance(plan, LoadedPlan):
            for line in Forecast.of(plan).lines_in(minutes, self.config.iterations, start_s):
                briefing(line)
        return PlannedStart(plan, clock, minutes, start_s=start_s)


def resumed(
    path: Path, given: Mapping[str, Any], *, out: object, recipe: object, wanted_clock: str
) -> Resumed:
    """Loads the settings of the simulation at `path`, in order to resume it.

    `given` has the settings that the user passed now; only a few, such as `iterations`, may differ
    from the stored ones. `out` and `recipe` must be `None`. `wanted_clock` is the simulator that
    the user asked for.

    Raises:
        P2PGanError: if it is not a simulation, or a setting may not change on resume.
    """
    from p2pgan.daemon.directory import resumed_config  # a new simulation needs nothing of daemons

    at = f"--resume {path}"
    if out is not None or recipe is not None:
        raise ConfigError(
            message=f"cannot use `--out` or a recipe (`{out or recipe}`) when resuming",
            at=at,
            hint="leave it out; a run resumes in its own directory, with its stored settings",
        )
    directory = RunDirectory.open(path.resolve())
    if any(log != directory.events for log in directory.event_files()):
        hint = "resume it with `p2pgan up --resume` or `p2pgan node start --resume`"
        raise ConfigError(message="this is a networked run, not a simulation", at=at, hint=hint)
    was, about = stored_config(directory), directory.read_run_toml().get(RUN_TABLE, {})
    clock, given, minutes = about.get("clock", "lockstep"), dict(given), None
    if clock == "lockstep" and "minutes" in given:
        # One more round makes a finished run resumable. The time then decides its real length.
        minutes = config_from({"minutes": given.pop("minutes")}, at=at).minutes
        given["iterations"] = was.iterations + (was.exchange_every or 1)
    if clock == "virtual" and "virtual" in given:
        given["virtual"] = _without_preset(given["virtual"], was)
    config = resumed_config(directory, given, has_its_overlay=True)
    changed = {key for key in flat(given) if value_of(config, key) != value_of(was, key)}
    if fixed := sorted(changed - {*LENGTH, *ROUNDING, *FREE}):
        raise ConfigError(
            message=f"cannot change {', '.join(f'`{key}`' for key in fixed)} when resuming",
            at=at,
            hint="leave these settings out; the run reads them from its `run.toml`",
        )
    # `lockstep` is the default, so the user may not have chosen it.
    if wanted_clock not in ("lockstep", clock):
        message = f"the run began with `--clock {clock}`, so it cannot resume with `{wanted_clock}`"
        raise ConfigError(message=message, at=at)
    check_clock(config, clock)
    keep_private(config, directory)
    if clock == "virtual":
        _check_no_shorter(was, config, at)
    is_finished = directory.summary.is_file() and not directory.read_summary().get("interrupted")
    if is_finished and changed.isdisjoint(LENGTH):
        more = "time with `--minutes TOTAL`" if was.minutes else "iterations with `-i TOTAL`"
        note = f"the run has finished; to train it further, give more {more}"
        if config.privacy.budget != was.privacy.budget:
            raise ConfigError(
                message="the run has finished, so a new ε cannot change its guarantee",
                at=at,
                hint="leave the setting out, or give more iterations with `-i TOTAL` as well",
            )
        return Resumed(directory, config, clock, True, [note])
    has_star = clock == "virtual" and algorithm(config.algorithm).has_coordinator
    if not is_family(config.overlay) and not has_star:  # the file may have moved or changed
        config = structs.replace(config, overlay=str(directory.overlay_json))
    others = sorted(changed.intersection(ROUNDING))
    others += [name for name, now in versions().items() if directory.made_by().get(name) != now]
    if config.engine.threads is None and about.get("threads") != cores():
        others.append("threads")
    effect = "it may train differently" if "p2pgan" in others else "results may differ by rounding"
    notes = [f"changed since the last start: {', '.join(others)}; {effect}"] if others else []
    if clock == "virtual":
        notes.append("a run in virtual time resumes by replaying from its beginning")
    return Resumed(directory, config, clock, False, notes, minutes)


def _without_preset(table: Mapping[str, Any], was: RunConfig) -> dict[str, Any]:
    """Replaces a preset by the values that it has in the run, as only those are stored."""
    preset = table.get("preset", "none")
    values = values_of(preset, was.seed, was.virtual.iteration_s, round_s_of(was))
    return {**values, **table, "preset": "none"}


def _check_no_shorter(was: RunConfig, config: RunConfig, at: str) -> None:
    """Rejects lowering `virtual.duration_s` or `score.patience` on resume; 0 means no limit.

    A run in virtual time resumes by replaying from its start, so a shorter run would replace it.
    """
    for key in ("virtual.duration_s", "score.patience"):
        before, now = value_of(was, key), value_of(config, key)
        if now and (not before or now < before):
            raise ConfigError(
                message=f"cannot tighten `{key}` from {before or 'no limit'} to {now:g} when "
                "resuming: the stored run would be replaced by a shorter one",
                at=at,
                hint="leave the setting out, or start a new run",
            )
