"""The best known defaults for the keys that the user of a new run leaves unset."""

from typing import TYPE_CHECKING, Any, Final

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, config_from, flat, read_tables, value_of
from p2pgan.config.training import SamplesConfig
from p2pgan.library.paths import data_dir
from p2pgan.library.sources import Sources
from p2pgan.run.defaults import KEYS, Shell, best_settings, with_settings

if TYPE_CHECKING:
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.grid import Grid

SAMPLED_NODES: Final = 32
"""Nodes that save samples: as many as the dashboard shows."""


def open_settings(config: RunConfig, sources: Sources, shell: Shell) -> dict[str, Any]:
    """The best values of the keys that no source names; a stored `run.toml` leaves none open."""
    if sources.file is not None and RUN_TABLE in read_tables(sources.file):
        return {}
    return best_settings(config, flat(sources.given()), shell, data_dir())


def fresh(config: RunConfig, sources: Sources, shell: Shell) -> RunConfig:
    """The configuration with `open_settings` filled in."""
    best = open_settings(config, sources, shell)
    is_open = config.samples == SamplesConfig() and "samples.nodes" not in flat(sources.given())
    if best and is_open and shell == "all nodes":
        best["samples.nodes"] = SAMPLED_NODES
    return with_settings(config, best)


def fresh_base(
    base: RunConfig, grid: "Grid", sources: Sources, directory: "ComparisonDirectory"
) -> RunConfig:
    """A comparison's base with the defaults that suit all its runs; an existing one keeps its
    own."""
    from p2pgan.comparison.grid import plan

    given = {*flat(sources.given()), *grid.vary}
    if directory.is_there:
        there = config_from(directory.read().base, at=str(directory.compare_toml))
        open_keys = ("defaults", *(KEYS if base.defaults == "best" else ()))
        return with_settings(
            base, {key: value_of(there, key) for key in open_keys if key not in given}
        )
    cells = [planned for planned in plan(base, grid) if planned.cell.seed == grid.seeds[0]]
    if not any(open_settings(planned.config, sources, "all nodes") for planned in cells):
        return base
    first, *others = (best_settings(cell.config, given, "all nodes", data_dir()) for cell in cells)
    common = {
        key: value for key, value in first.items() if all(o.get(key) == value for o in others)
    }
    if any(("classes" in best) != ("classes" in common) for best in (first, *others)):
        common.pop("train.conditional", None)
        common.pop("train.projection", None)
    return with_settings(base, common)
