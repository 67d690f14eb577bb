"""Says which recordings can be replayed: tapes of daemons, and runs in virtual time.

A replay compares every message, so it needs the protocol that made the recording. The recordings
of other versions still open, and their logs and generators can be used.
"""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.errors import RecordError
from p2pgan.stored.settings import FORMAT, revision_of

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
