"""Replays a run in virtual time, to resume it or to compare the two logs."""

import math
import shutil
from collections.abc import Callable, Iterator
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, config_from, read_settings
from p2pgan.errors import ConfigError, RecordError
from p2pgan.files import replace_file
from p2pgan.guarantee import read_ledger
from p2pgan.node.ledger import RELEASED, ledger_beside
from p2pgan.plan.extending import check_budget
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.reading import has_secrets
from p2pgan.record.parts import LogLines
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import exclusive
from p2pgan.sim.output import Finished
from p2pgan.sim.virtual.run import Progress, new_run, prepared, run_to_end
from p2pgan.stored.logs import check_run

ASIDE: Final = ".resumed"
"""The folder in the run directory that holds the replay until it ends."""


def resume(
    config: RunConfig | Plan,
    data_dir: Path,
    directory: RunDirectory,
    on_progress: Callable[[Progress], None] = lambda progress: None,
    on_interrupt: Callable[[], None] = lambda: None,
) -> Finished:
    """Resumes a virtual-time simulation by running it again from the start with the same seed.

    The new results replace those in `directory`, unless the new run is interrupted before it gets
    as far as the old one. The other arguments are those of `simulate`.

    Raises:
        ConfigError: if running it again would spend ε again.
    """
    released: list[Path] = []
    plan = prepared(config, data_dir)
    if plan.config.privacy.is_on:
        released = _released(plan, directory)
        check_budget(plan, directory)
    name, aside = directory.read_run_toml()[RUN_TABLE].get("name"), directory.path / ASIDE
    with exclusive(directory.path):
        shutil.rmtree(aside, ignore_errors=True)
        out = aside / directory.path.resolve().name
        run = new_run(plan, data_dir, out, name)
        for path in released:
            copy = out / path.relative_to(directory.path)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, copy)
        new = run_to_end(run, on_progress, on_interrupt).summary
        old = directory.read_summary() if directory.summary.is_file() else new
        if new["interrupted"] and new["virtual"]["duration_s"] < old["virtual"]["duration_s"]:
            new = {**old, "interrupted": True}
        else:
            _replace(directory, out)
        shutil.rmtree(aside)
    return Finished(directory=directory, summary=new)


def _released(plan: Plan, directory: RunDirectory) -> list[Path]:
    """Returns the files with which a private run can be played again without new noise.

    On public images the seed draws the noise, so the run repeats itself. Noisy statistics that are
    released once are kept with their ledgers. The secret noise of DP-SGD cannot be repeated.

    Raises:
        ConfigError: if a node has trained by DP-SGD on private images.
    """
    if not (isinstance(plan, LoadedPlan) and has_secrets(plan.config)):
        return []
    ledgers = [ledger_beside(directory.checkpoint(node)) for node in plan.nodes]
    spent = [path for path in ledgers if read_ledger(path)]
    if spent and not plan.price.is_once:
        raise ConfigError(
            message="cannot resume this private run: virtual time plays a run again from its "
            "start, which would spend its ε a second time",
            at=str(directory.path),
            hint="use its generator as it is; private runs in lockstep and with `up` can resume",
        )
    kept = (file for path in spent for file in (path, path.with_name(RELEASED)))
    return [file for file in kept if file.is_file()]


def _replace(directory: RunDirectory, new: Path) -> None:
    """Replaces the files in a run directory with those of its rerun, which are in the folder `new`.

    The old summary is removed first and the new one is moved last, because a run without a summary
    counts as stopped.
    """
    directory.summary.unlink(missing_ok=True)
    of_nodes = ("checkpoint.safetensors", "best.safetensors", "samples/[0-9]*.png")
    for pattern in ("events.*jsonl*", *(f"nodes/*/{name}" for name in of_nodes)):
        for path in list(directory.path.glob(pattern)):
            path.unlink()
    files = [path for path in new.rglob("*") if path.is_file()]
    for path in sorted(files, key=lambda path: path.name == directory.summary.name):
        target = directory.path / path.relative_to(new)
        target.parent.mkdir(parents=True, exist_ok=True)
        replace_file(path, target)


OWN_TO_A_PLAY: Final = ("wall",)
"""The fields of a record that differ between a run and its replay."""

_ASSESSED: Final = ("warnings", "problems", "fingerprint")
"""The fields that depend on the last bit of each weight."""


_OF_THE_MACHINE: Final = ("versions", "commit", "real_fid")
_LOCAL_SETTINGS: Final = ("engine", "start_from")

COMPUTED: Final = dict.fromkeys(
    (
        "loss_d",
        "loss_g",
        "fid",
        "fid_all",
        "ms",
        "g",
        "d",
        "distances",
        "uncertainty",
        "initial_fid",
    )
)
"""The fields that are computed from the networks' weights."""

ROUNDING: Final = 1e-5
"""The relative difference that rounding explains, before training has amplified it."""

_decoder: Final = msgspec.json.Decoder(dict[str, Any])

SHOWN_CHARACTERS: Final = 160
"""Characters of a differing record that an error quotes."""


def first_play(path: Path) -> tuple[RunConfig, str]:
    """Reads the configuration and name of the run in the folder `path`, in order to replay it.

    Raises:
        RecordError, ConfigError: unless it is an uninterrupted simulation in virtual time.
    """
    directory = RunDirectory.open(path)
    tables = directory.read_run_toml()
    about: dict[str, Any] = tables.get(RUN_TABLE, {})
    if about.get("clock") != "virtual":
        raise ConfigError(
            message="cannot replay this run: it was not simulated in virtual time",
            at=str(directory.run_toml),
            hint="run it again with the same seed; only `--clock virtual` runs can be replayed",
        )
    check_run(tables, str(directory.run_toml))
    if directory.summary.is_file() and directory.read_summary().get("interrupted"):
        raise ConfigError(
            message="cannot replay this run: it was interrupted",
            at=str(directory.summary),
            hint="finish it with `--resume` first",
        )
    config = config_from(read_settings(directory.run_toml), at=str(directory.run_toml))
    if directory.start.is_file():
        config = msgspec.structs.replace(config, start_from=str(directory.start))
    engine = config.engine
    if engine.threads is None:  # rounding depends on the thread count
        engine = msgspec.structs.replace(engine, threads=about.get("threads"))
    return msgspec.structs.replace(config, engine=engine), str(about.get("name", path.name))


def check_same(
    first: RunDirectory, second: RunDirectory, on_drift: Callable[[int], None] | None = None
) -> int:
    """Checks that a run and its replay have equal logs, and returns the number of records.

    Args:
        on_drift: if given, rounding differences between processors are tolerated. If the logs first
            differ by less than `ROUNDING`, it is called with that record's number. Training
            amplifies such differences, so losses and scores are not compared from then on.
    Raises:
        RecordError: at the first record that differs.
    """
    count, drifts = 0, False
    for count, (one, other) in enumerate(zip_longest(_lines(first), _lines(second)), 1):
        if one != other and on_drift is not None and _has_same_course(one, other):
            if not drifts and _is_near(one, other):
                drifts = True
                on_drift(count)
            if drifts:
                continue
        if one != other:
            raise RecordError(
                message=f"the replay logged {_short(other)} where the run logged {_short(one)}",
                at=f"{second.events}, record {count}",
                hint=f"check that version, commit, data and thread count match {first.run_toml}",
            )
    return count


def _has_same_course(one: dict[str, Any] | None, other: dict[str, Any] | None) -> bool:
    return bool(one and other and one | COMPUTED == other | COMPUTED)


def _is_near(one: Any, other: Any) -> bool:
    if isinstance(one, dict) and isinstance(other, dict):
        return one.keys() == other.keys() and all(_is_near(one[key], other[key]) for key in one)
    if isinstance(one, float) and isinstance(other, float):
        return math.isclose(one, other, rel_tol=ROUNDING)
    return bool(one == other)


def _lines(directory: RunDirectory) -> Iterator[dict[str, Any]]:
    """Yields a run's log records without fields, like wall-clock time, that differ in a replay."""
    try:
        for chunk in iter(LogLines(directory.events).take, None):
            for record in _decoder.decode_lines(chunk.lines):
                kept = {key: record[key] for key in record if key not in OWN_TO_A_PLAY + _ASSESSED}
                if kept.get("kind") != "run_outcome":  # it follows from the other records
                    yield _without_machine(kept) if kept.get("kind") == "run_started" else kept
    except (OSError, msgspec.DecodeError) as error:
        message = f"cannot read the log: {error}"
        raise RecordError(message=message, at=str(directory.events)) from None


def _without_machine(record: dict[str, Any]) -> dict[str, Any]:
    """Returns a log's `run_started` record without what depends on the computer."""
    config = {key: value for key, value in record["config"].items() if key not in _LOCAL_SETTINGS}
    kept = {key: value for key, value in record.items() if key not in _OF_THE_MACHINE}
    return {**kept, "config": config}


def _short(record: dict[str, Any] | None) -> str:
    if record is None:
        return "no further record"
    text = msgspec.json.encode(record).decode()
    return f"`{text[:SHOWN_CHARACTERS]}{'…' if len(text) > SHOWN_CHARACTERS else ''}`"
