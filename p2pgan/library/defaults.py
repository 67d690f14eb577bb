"""Resolves the settings of a new run from their sources, for commands and Python calls alike."""

from typing import TYPE_CHECKING, Any

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, config_from, flat, read_tables, value_of
from p2pgan.library._resolving import resolved, settings_of_new_run
from p2pgan.library.paths import data_dir
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.run._resolver import best_settings
from p2pgan.run.defaults import KEYS, Shell, with_settings
from p2pgan.run.defaults import SAMPLED_NODES as SAMPLED_NODES
from p2pgan.run.images import Say

if TYPE_CHECKING:
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.grid import Grid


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
    return settings_of_new_run(sources, "all nodes", warn)[0]


def fresh_base(
    base: RunConfig,
    grid: "Grid",
    sources: Sources,
    directory: "ComparisonDirectory",
    say: Say = warn,
) -> RunConfig:
    """Returns the settings common to a comparison's runs, with tuned defaults filled in.

    A tuned default is used only if it is the same for every run in `grid`. If `directory` already
    holds a comparison, its stored values are kept.
    """
    from p2pgan.comparison.grid import plan

    given = {*flat(sources.given()), *grid.vary, "algorithm"}
    if directory.is_there:
        there = config_from(directory.read().base, at=str(directory.compare_toml))
        open_keys = ("defaults", "revision", *(KEYS if base.defaults == "best" else ()))
        return with_settings(
            base, {key: value_of(there, key) for key in open_keys if key not in given}
        )
    cells = [planned for planned in plan(base, grid) if planned.cell.seed == grid.seeds[0]]
    if sources.file is not None and RUN_TABLE in read_tables(sources.file):
        return base
    if unread := sources.unread_by_all(
        with_settings(one.config, best_settings(one.config, given, "all nodes", data_dir()))
        for one in cells
    ):
        say(f"warning: {unread}")
    first, *others = (best_settings(cell.config, given, "all nodes", data_dir()) for cell in cells)
    common = {
        key: value for key, value in first.items() if all(o.get(key) == value for o in others)
    }
    if any(("classes" in best) != ("classes" in common) for best in (first, *others)):
        common.pop("train.conditional", None)
        common.pop("train.projection", None)
    return with_settings(base, common)
