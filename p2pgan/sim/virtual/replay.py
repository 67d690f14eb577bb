"""Plays a run in virtual time again, to resume it or to compare the two logs."""

from collections.abc import Iterator
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.stored import as_replayed
from p2pgan.config.toml import RUN_TABLE, config_from, read_settings
from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.parts import Lines
from p2pgan.record.rundir import RunDirectory

OWN_TO_A_PLAY: Final = ("wall",)
"""Fields of a record that differ from one play to the next."""

OWN_TO_A_VERSION: Final = ("versions", "commit", "shards", "class_names", "real_fid")
"""Fields of the first record that differ from one version to the next, or that some lack."""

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


def check_same(first: RunDirectory, second: RunDirectory) -> int:
    """Compares two logs record by record; returns the number of records.

    Raises:
        RecordError: at the first record that differs.
    """
    count = 0
    for count, (one, other) in enumerate(zip_longest(_lines(first), _lines(second)), 1):
        if one != other:
            raise RecordError(
                expected=_short(one),
                got=_short(other),
                at=f"{second.events}, record {count}",
                hint="another version or commit, other data, or another number of threads: see "
                f"{first.run_toml}",
            )
    return count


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
