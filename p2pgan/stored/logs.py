"""Converts the records that earlier versions logged, and says which recordings can be replayed.

Fields that no record has any more are skipped, so the log of a study's site (0.2.0 to 0.7.0) reads
as that of any daemon whose neighbors keep their own logs.

A replay compares every message, so it needs the protocol that made the recording. The recordings
of other versions still open, and their logs and generators can be used.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from p2pgan.errors import ConfigError, RecordError
from p2pgan.record import schema
from p2pgan.record.schema import Problem, Record
from p2pgan.stored import settings
from p2pgan.stored.settings import FORMAT, revision_of

_MAJOR: Final = schema.SCHEMA.partition(".")[0]
_ENDS: Final = frozenset({"run_started", "node_stopped", "run_outcome"})
_OF_MEANS: Final = frozenset({"vector_mixed", "overlay_changed"})


def is_readable(version: str) -> bool:
    """Returns whether records with this `schema` can be read."""
    return version.partition(".")[0] == _MAJOR


def version_error(version: str, at: str) -> RecordError:
    """Returns the error for a record that is not readable."""
    major = version.partition(".")[0]
    if major.isdecimal() and major.strip("0"):
        return RecordError(
            message=f"a newer version of p2pgan wrote this log, in format {version}; this one "
            f"reads format {_MAJOR}.x",
            at=at,
            hint="upgrade p2pgan",
        )
    return RecordError(expected=f"format {_MAJOR}.x of the log", got=f"`{version}`", at=at)


def never_averaged(config: dict[str, Any]) -> bool:
    """Returns whether a run kept the newest copy of each part, in place of taking means."""
    virtual = config.get("virtual")
    is_real = not isinstance(virtual, dict) or virtual.get("train", "networks") == "networks"
    return is_real and str(config.get("model")).startswith("parts-")


def current_problems(problems: list[Problem]) -> list[Problem]:
    """Returns problems without the remedies that name a command which no longer exists."""
    return [replace(one, remedy="") if "p2pgan study" in one.remedy else one for one in problems]


class Conversion:
    """Converts the records of one log, which it must be given in order."""

    def __init__(self) -> None:
        self._kinds = _ENDS
        """The kinds of record that may change."""
        self._has_outcome = False
        """Whether the log has an outcome, which tells its problems."""

    def current(self, records: list[Record]) -> list[Record]:
        """Returns the next records as they would be written today."""
        return [self._record(one) if one.kind in self._kinds else one for one in records]

    def _record(self, record: Record) -> Record:
        body: Any = record.body
        converted = replace(body, **self._changes(body))
        return converted if body is record else replace(record, body=converted)

    def _changes(self, body: object) -> dict[str, Any]:
        match body:
            case schema.RunStarted():
                self._kinds = _ENDS | _OF_MEANS if never_averaged(body.config) else _ENDS
                with suppress(ConfigError):  # newer settings are only shown
                    return {"config": settings.current(body.config)}
            case schema.RunOutcome(problems=problems):
                self._has_outcome = True
                return {"problems": current_problems(problems)}
            case schema.NodeStopped(problems=None, warnings=[*lines]) if not self._has_outcome:
                return {"problems": [Problem(code="note", text=line) for line in lines]}
            case schema.NodeStopped(problems=[*problems]):
                return {"problems": current_problems(problems)}
            case schema.VectorMixed() if "G" in body.nets:  # some logged a weight all the same
                return {"weight": None}
            case schema.OverlayChanged():
                return {"spectral_gap": None}
        return {}


TAPE_FORMAT: Final = 2
"""The version of a new tape. Up to 0.7.0 it was 1."""


def check_tape(version: int, made_by: Mapping[str, str], at: str) -> None:
    """Raises `RecordError` unless a tape of this format can be replayed."""
    if version != TAPE_FORMAT:
        raise _refusal(made_by.get("p2pgan"), at, is_earlier=version < TAPE_FORMAT)


def check_run(tables: Mapping[str, Any], at: str) -> None:
    """Raises `RecordError` unless the run with these tables of `run.toml` can be replayed."""
    if (version := revision_of(tables)) != FORMAT:
        made_by = tables.get("run", {}).get("versions", {})
        raise _refusal(made_by.get("p2pgan"), at, is_earlier=version < FORMAT)


def _refusal(release: str | None, at: str, *, is_earlier: bool) -> RecordError:
    which = "an earlier" if is_earlier else "a newer"
    return RecordError(
        message=f"cannot replay this: {which} version of p2pgan recorded it, whose nodes send "
        "other messages",
        at=at,
        hint=f"replay it with p2pgan {release}" if release else "replay it with that version",
    )
