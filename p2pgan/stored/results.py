"""Tells the commands that use a result where that of a study (0.2.0 to 0.7.0) differs.

Each function takes a run's folder. For any other run, it changes nothing or returns `None`.
"""

from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from p2pgan.errors import ConfigError, unknown_name
from p2pgan.guarantee import Guarantee, weakest
from p2pgan.stored.studies import RECORD, study_in

OTHER_ENTRIES: Final = (RECORD,)
"""What else belongs to a run in its folder."""

OTHER_WEIGHTS: Final = (f"{RECORD}/o*.msgpack",)
"""The further files that hold whole generators."""

OTHER_EXCHANGES: Final = ("study",)
"""The further kinds of message in a log that have carried networks."""


class _Member(msgspec.Struct):
    iterations: Any
    share: Any
    confirmed: Any
    is_removed: Any


class _LastStatus(msgspec.Struct):
    """The last status of a study. It has no names of sites."""

    fingerprint: Any
    digest: str | None
    members: list[_Member]
    is_forced: bool = False
    has_keyed_slots: bool = False
    guarantee: dict[str, Any] | msgspec.UnsetType | None = msgspec.UNSET
    """The privacy guarantee that all sites have in common; `None` if one of them has none."""


class SitePart(NamedTuple):
    """A site's part of a generator."""

    slot: int
    has_rotated: bool
    """Whether parts may have trained on other sites' images than their own."""


def latent_stream(run: Path) -> str:
    """Returns the name of the random stream of all nodes' latents; empty if each has its own."""
    return "study" if _status_in(run) else ""


def overlay_tells_slots(run: Path) -> bool:
    """Returns whether a run's overlay tells which slot each of its sites has."""
    return _status_in(run) is None


def has_slots_from_names(run: Path) -> bool | None:
    """Returns whether the slots follow from the sites' names, unless the overlay tells that."""
    status = _status_in(run)
    return None if status is None else not status.has_keyed_slots


def recorded_part(run: Path, site: str, slots: int) -> SitePart | None:
    """Returns the part that the signed record gives a site, in a generator with so many `slots`.

    Raises:
        ConfigError: if that record lacks the site.
    """
    if (study := study_in(run)) is None:
        return None
    if site not in study.admitted:
        raise unknown_name(ConfigError, "a site of the study", site, study.admitted, "SITE")
    return SitePart(study.slots(slots)[site], study.has_rotated)


def recorded_keys(run: Path) -> dict[str, str] | None:
    """Returns each site's public CURVE key in the signed record, in hexadecimal."""
    if (study := study_in(run)) is None:
        return None
    return {name: member.curve.hex() for name, member in study.admitted.items()}


def common_guarantee(run: Path, own: Guarantee, otherwise: Guarantee) -> Guarantee | None:
    """Returns the guarantee of all sites, or `otherwise` if only this site's `own` is known."""
    status = _status_in(run)
    if status is None or status.guarantee is msgspec.UNSET:
        return otherwise
    common = msgspec.convert(status.guarantee, Guarantee | None)
    return common and weakest([common, own])


def export_entries(run: Path, *, has_digest: bool) -> dict[str, Any]:
    """Returns further entries for an export, without the names and the order of the sites."""
    if (status := _status_in(run)) is None:
        return {}
    about = {
        "fingerprint": status.fingerprint,
        "digest": status.digest if has_digest else None,
        "is_forced": status.is_forced,
        "members": sorted(msgspec.to_builtins(status.members), key=repr),
    }
    return {"run": None, "node": None, "study": about}


def passed_on_parts(run: Path, family: str) -> bool:
    """Returns whether a node has passed on the parts of other sites as they were."""
    return family == "parts" and _status_in(run) is not None


def with_sketches(what: str, family: str, *, has_generator: bool, has_discriminator: bool) -> str:
    """Adds what the networks of a `parts-` model carried to the description of a message."""
    if family != "parts" or not (has_generator or has_discriminator):
        return what
    part = "the part in training and " if has_discriminator else ""
    backgrounds = " and of their backgrounds" if has_generator else ""
    return f"{what}, with {part}sketches of the groups' mean images{backgrounds}"


def _status_in(run: Path) -> _LastStatus | None:
    try:
        return msgspec.json.decode((run / RECORD / "status.json").read_bytes(), type=_LastStatus)
    except OSError, msgspec.DecodeError:
        return None
