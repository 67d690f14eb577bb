"""Plays a run in virtual time again, to resume it or to compare the two logs."""

import math
import shutil
from collections.abc import Callable, Iterator
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, as_replayed, config_from, read_settings
from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.parts import Lines
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.writer import exclusive
from p2pgan.run.resume import check_budget
from p2pgan.sim.output import Finished
from p2pgan.sim.virtual.run import Progress, prepared, simulate

ASIDE: Final = ".resumed"
"""Folder in the run directory that holds the new play until it ends."""


def resume(
    config: RunConfig,
    data_dir: Path,
    directory: RunDirectory,
    on_progress: Callable[[Progress], None] = lambda progress: None,
    on_interrupt: Callable[[], None] = lambda: None,
) -> Finished:
    """Resumes a run by playing it again from its beginning; arguments as for `simulate`.

    The new play replaces the old one, unless it is interrupted at an earlier virtual time.
    """
    if config.privacy.is_on:
        check_budget(prepared(config, data_dir), directory)
    name, aside = directory.read_run_toml()[RUN_TABLE].get("name"), directory.path / ASIDE
    with exclusive(directory.path):
        shutil.rmtree(aside, ignore_errors=True)
        out = aside / directory.path.resolve().name
        new = simulate(config, data_dir, out, on_progress, on_interrupt, name).summary
        old = directory.read_summary() if directory.summary.is_file() else new
        if new["interrupted"] and new["virtual"]["duration_s"] < old["virtual"]["duration_s"]:
            new = {**old, "interrupted": True}
        else:
            _replace(directory, out)
        shutil.rmtree(aside)
    return Finished(directory=directory, summary=new)


def _replace(directory: RunDirectory, new: Path) -> None:
    """The summary goes first and comes last: without it, a run counts as stopped."""
    directory.summary.unlink(missing_ok=True)
    of_nodes = ("checkpoint.safetensors", "best.safetensors", "samples/[0-9]*.png")
    for pattern in ("events.*jsonl*", *(f"nodes/*/{name}" for name in of_nodes)):
        for path in list(directory.path.glob(pattern)):
            path.unlink()
    files = [path for path in new.rglob("*") if path.is_file()]
    for path in sorted(files, key=lambda path: path.name == directory.summary.name):
        target = directory.path / path.relative_to(new)
        target.parent.mkdir(parents=True, exist_ok=True)
        path.replace(target)


OWN_TO_A_PLAY: Final = ("wall",)
"""Fields of a record that differ from one play to the next."""

OWN_TO_A_VERSION: Final = ("versions", "commit", "shards", "class_names", "real_fid")
"""Fields of the first record that differ from one version to the next, or that some lack."""

COMPUTED: Final = dict.fromkeys(("loss_d", "loss_g", "fid", "fid_all", "ms", "g", "d", "distances"))
"""Fields that follow from the networks' values."""

ROUNDING: Final = 1e-5
"""The relative difference that rounding explains, before training has amplified it."""

_decoder: Final = msgspec.json.Decoder(dict[str, Any])

SHOWN_CHARACTERS: Final = 160
"""Characters of a differing record that an error quotes."""


def first_play(path: Path) -> tuple[RunConfig, str]:
    """The configuration and the name of the run in a directory.

    Raises:
        RecordError, ConfigError: unless it is an uninterrupted run in virtual time.
    """
    directory = RunDirectory.open(path)
    about: dict[str, Any] = directory.read_run_toml().get(RUN_TABLE, {})
    if about.get("clock") != "virtual":
        raise ConfigError(
            expected="a run in virtual time",
            got="a run by another clock",
            at=str(directory.run_toml),
            hint="`p2pgan simulate --clock virtual` makes one; others repeat by their seed",
        )
    if directory.summary.is_file() and directory.read_summary().get("interrupted"):
        raise ConfigError(
            expected="a run that went to its end",
            got="one that was interrupted, which no seed repeats",
            at=str(directory.summary),
        )
    config = config_from(as_replayed(read_settings(directory.run_toml)), at=str(directory.run_toml))
    if directory.start.is_file():
        config = msgspec.structs.replace(config, start_from=str(directory.start))
    engine = config.engine
    if engine.threads is None:  # bits depend on it
        engine = msgspec.structs.replace(engine, threads=about.get("threads"))
    return msgspec.structs.replace(config, engine=engine), str(about.get("name", path.name))


def check_same(
    first: RunDirectory, second: RunDirectory, on_drift: Callable[[int], None] | None = None
) -> int:
    """Compares two logs record by record; returns the number of records.

    Args:
        on_drift: allows for another processor's rounding, which training amplifies. If the first
            difference is within `ROUNDING`, it gets that record's number, and from there on the
            `COMPUTED` fields are not compared.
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
                expected=_short(one),
                got=_short(other),
                at=f"{second.events}, record {count}",
                hint="another version or commit, other data, or another number of threads: see "
                f"{first.run_toml}",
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
    """The records without the fields that may differ between plays."""
    try:
        for chunk in iter(Lines(directory.events).take, None):
            for record in _decoder.decode_lines(chunk.lines):
                kept = {key: value for key, value in record.items() if key not in OWN_TO_A_PLAY}
                yield _without_machine(kept) if kept.get("kind") == "run_started" else kept
    except (OSError, msgspec.DecodeError) as error:
        raise RecordError(expected="a log", got=str(error), at=str(directory.events)) from None


def _without_machine(record: dict[str, Any]) -> dict[str, Any]:
    """The first record without details of computer and version; missing keys get defaults."""
    config = msgspec.to_builtins(config_from(as_replayed(record["config"]), at="run_started"))
    config.pop("engine")
    config.pop("start_from")
    kept = {key: value for key, value in record.items() if key not in OWN_TO_A_VERSION}
    return {**kept, "config": config}


def _short(record: dict[str, Any] | None) -> str:
    if record is None:
        return "no further record"
    text = msgspec.json.encode(record).decode()
    return f"`{text[:SHOWN_CHARACTERS]}{'…' if len(text) > SHOWN_CHARACTERS else ''}`"
