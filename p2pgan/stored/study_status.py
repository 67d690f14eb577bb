"""Reads what a study of 0.2.0 to 0.7.0 last wrote about its result, in `study/status.json`."""

from pathlib import Path
from typing import Any

import msgspec


class _Member(msgspec.Struct):
    iterations: Any
    share: Any
    confirmed: Any
    is_removed: Any


class StudyStatus(msgspec.Struct):
    """The last status of a study. It has no names of sites."""

    fingerprint: Any
    digest: str | None
    members: list[_Member]
    is_forced: bool = False
    has_keyed_slots: bool = False
    guarantee: dict[str, Any] | msgspec.UnsetType | None = msgspec.UNSET
    """The privacy guarantee that all sites have in common; `None` if one of them has none."""

    def about(self, *, is_result: bool) -> dict[str, Any]:
        """Describes the study for an export, without the order of its sites."""
        return {
            "fingerprint": self.fingerprint,
            "digest": self.digest if is_result else None,
            "is_forced": self.is_forced,
            "members": sorted(msgspec.to_builtins(self.members), key=repr),
        }


def status_in(run: Path) -> StudyStatus | None:
    """Returns the status of the study in a run's folder, or `None` if there is none to read."""
    try:
        return msgspec.json.decode((run / "study" / "status.json").read_bytes(), type=StudyStatus)
    except (OSError, msgspec.DecodeError):
        return None
