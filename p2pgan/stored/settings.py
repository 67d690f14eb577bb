"""Converts settings that an earlier version wrote, in a `run.toml` or in a user's TOML file."""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.config.model_kind import model_kind
from p2pgan.errors import ConfigError

FORMAT: Final = 10
"""The version of a new run's folder, stored as `format` in the table `[run]` of `run.toml`.

A group file has it as `group_format`. Up to 0.7.0, the setting `revision` held this number, from 1
to 9. Version 0.1.0 wrote neither.
"""

GONE: Final = {
    "revision": "leave it out; every run trains with today's step, so repeat an old result with "
    "the release that computed it"
}
"""What to do about each setting that a file may still hold, but that nothing else takes."""

_TABLE_NODES_MAX: Final = 1000
"""Above this many nodes, a run without `membership.views` tracked all members; now it would not."""


def revision_of(tables: Mapping[str, Any]) -> int:
    """Returns the format in which a run was begun, given all tables of its `run.toml`."""
    about = tables.get("run")
    if not isinstance(about, Mapping):
        return _whole(tables.get("revision"), FORMAT)
    return _whole(about.get("format"), _whole(tables.get("revision"), 1))


def _whole(value: object, otherwise: int) -> int:
    return value if isinstance(value, int) else otherwise


def check_format(found: object, at: str) -> None:
    """Raises `ConfigError` if a file names a format that only a newer version writes."""
    if _whole(found, FORMAT) > FORMAT:
        raise ConfigError(
            message=f"a newer version of p2pgan wrote this file, in format {found}; "
            f"this one reads up to format {FORMAT}",
            at=at,
            hint="upgrade p2pgan",
        )


def current(tables: Mapping[str, Any], at: str = "run.toml") -> dict[str, Any]:
    """Returns the settings with which the run that has these tables in `run.toml` goes on.

    Raises:
        ConfigError: if a newer version wrote them.
    """
    settings = for_new_run(tables, at)
    is_earlier_run = "run" in tables and revision_of(tables) < FORMAT
    return _with_its_images(settings) if is_earlier_run else settings


def for_new_run(tables: Mapping[str, Any], at: str) -> dict[str, Any]:
    """Returns the settings in a TOML file's tables as they are spelled today, without `[run]`.

    A new run gets today's protections, also if the file is the `run.toml` of an earlier version.

    Raises:
        ConfigError: if a newer version wrote them.
    """
    revision = revision_of(tables)
    check_format(revision, at)
    settings = {key: value for key, value in tables.items() if key not in ("run", *GONE)}
    if "run" not in tables:
        return settings
    if revision <= 8 and settings.get("masks") and settings.get("mask_shapes", "auto") == "auto":
        settings["mask_shapes"] = "drawn"  # what `auto` meant
    if revision <= 4 and str(settings.get("model")).startswith("classifier-"):
        settings["model"] += "-signed"  # it saw pixels in [-1, 1]
    privacy = settings.get("privacy")
    if revision <= 2 and isinstance(privacy, Mapping) and not _is_private(settings):
        settings["privacy"] = {key: one for key, one in privacy.items() if key != "budget"}
    nodes = settings.get("nodes")
    if isinstance(nodes, int) and nodes > _TABLE_NODES_MAX:
        _fill_in(settings, "membership", views="table")
    if settings.get("algorithm") == "md-gan":
        _fill_in(settings, "md", logarithm="natural")
    return settings


def _with_its_images(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns settings of 0.7.0 or earlier that keep a run's images, and its ledger's unit.

    A private run had no limit on patients. A mixture has released its statistics, so it gets none.
    """
    if not isinstance(site := settings.get("site"), Mapping):
        return {**settings}
    site = {"burned_in_text": "keep", **site}
    if _is_private(settings) and site.get("together") == "auto":
        site["together"] = "none"
    if _is_private(settings) and model_kind(str(settings.get("model"))).traits.is_private:
        site["min_patients"] = 1
    return {**settings, "site": site}


def _is_private(settings: Mapping[str, Any]) -> bool:
    privacy = settings.get("privacy")
    return isinstance(privacy, Mapping) and bool(privacy.get("noise") or privacy.get("epsilon"))


def _fill_in(settings: dict[str, Any], table: str, **values: Any) -> None:
    """Gives a table the values that a run had before there were keys for them."""
    if isinstance(settings.get(table), Mapping):
        settings[table] = {**values, **settings[table]}
