"""Resolves the settings of a new run from their sources, for commands and Python calls alike."""

from typing import Any

from p2pgan.config.run import RunConfig
from p2pgan.library._resolving import resolved
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.run.defaults import SAMPLED_NODES as SAMPLED_NODES
from p2pgan.run.defaults import Shell, with_settings
from p2pgan.run.images import Say


def open_settings(
    config: RunConfig, sources: Sources, shell: Shell, say: Say = warn
) -> dict[str, Any]:
    """Returns tuned default values, by dotted key, for the settings that the user left unset.

    The result is empty if the settings come from an earlier run's `run.toml`. Pretrained weights
    that the defaults need are downloaded; if that fails, `say` gets a warning and a fallback is
    used. `shell` says whether the command starts all nodes or only one.
    """
    return resolved(config, sources, "all nodes" if shell == "all nodes" else "daemon", say).values


def fresh(config: RunConfig, sources: Sources, shell: Shell, say: Say = warn) -> RunConfig:
    """Returns `config` with tuned defaults filled in for the settings that the user left unset."""
    return with_settings(config, open_settings(config, sources, shell, say))


def new_run_values(sources: Sources) -> dict[str, Any]:
    """Returns the settings that a new simulation would use, where they differ from `RunConfig()`.

    They include both the user's values and the tuned defaults, by dotted key.
    """
    from p2pgan.library._new_settings import settings_of_new_run  # slow to import

    return settings_of_new_run(sources, "simulate", (), warn)[0]
