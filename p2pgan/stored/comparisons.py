"""Converts the `compare.toml` of a comparison that an earlier version wrote."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from p2pgan.config.toml import flat, keys, read_settings, read_tables
from p2pgan.errors import ConfigError, RecordError
from p2pgan.stored import settings

FORMAT: Final = 2
"""The version of `compare.toml`, stored as `format`. Up to 0.7.0, the file had no such key."""


def current(tables: Mapping[str, Any], path: Path) -> dict[str, Any]:
    """Returns the tables of the `compare.toml` at `path` in today's form.

    Raises:
        RecordError: if a newer version wrote them.
    """
    version = tables.get("format", 1)
    if isinstance(version, int) and version > FORMAT:
        raise RecordError(
            message=f"a newer version of p2pgan wrote this comparison, in format {version}; "
            f"this one reads up to format {FORMAT}",
            at=str(path),
            hint="upgrade p2pgan",
        )
    converted = {**tables, "format": FORMAT}
    with suppress(TypeError, AttributeError, KeyError):  # the caller reports a damaged file
        base, variants = tables.get("base", {}), tables.get("variants", {})
        converted["base"] = settings.current(base, str(path))
        converted["variants"] = {name: settings.current(variants[name]) for name in variants}
        if version == 1:
            converted["cells"] = [_cell(cell, path) for cell in tables.get("cells", ())]
    return converted


def _cell(cell: Mapping[str, Any], path: Path) -> dict[str, Any]:
    """Returns a run's entry with the defaults that it was trained with, as far as they exist."""
    defaults = {key: value for key, value in cell.get("defaults", {}).items() if key in keys()}
    with suppress(ConfigError):  # the run was not begun
        run_toml = path.parent / "runs" / cell["run"] / "run.toml"
        written = flat(read_tables(run_toml))
        converted = flat(read_settings(run_toml)).items()
        defaults |= {key: value for key, value in converted if written.get(key) != value}
    return {**cell, "defaults": defaults}
