"""The settings with which the studies train."""

from collections.abc import Mapping
from typing import Any

from p2pgan.api.paths import data_dir
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat
from p2pgan.plan.defaults import with_settings
from p2pgan.plan.resolver import best_settings


def with_defaults(tables: Mapping[str, Any], *, at: str) -> RunConfig:
    """Returns the configuration that `p2pgan simulate` makes of these settings."""
    config = config_from(tables, at=at)
    return with_settings(config, best_settings(config, flat(tables), "all nodes", data_dir()))
