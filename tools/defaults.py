"""The defaults with which studies and tests train, without the planning of a whole run."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat, with_settings
from p2pgan.paths import data_dir
from p2pgan.plan.resolver import OF_ONE_MACHINE, resolve
from p2pgan.plan.situation import Situation, Way


def best_settings(
    config: RunConfig, given: Collection[str], way: Way, folder: Path
) -> dict[str, Any]:
    """Returns the tuned training settings for the keys that are not `given`, by dotted key."""
    values = resolve(Situation(config=config, given=given, way=way, data_dir=folder)).values
    return {key: value for key, value in values.items() if key not in OF_ONE_MACHINE}


def with_defaults(tables: Mapping[str, Any], *, at: str) -> RunConfig:
    """Returns the configuration that `p2pgan simulate` makes of these settings."""
    config = config_from(tables, at=at)
    return with_settings(config, best_settings(config, flat(tables), "all nodes", data_dir()))
