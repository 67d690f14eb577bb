"""Finds the settings in which the runs of a comparison differ, from their `run.toml`."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from p2pgan.comparison.cells import aligned_table, value_text
from p2pgan.comparison.directory import Clock, ComparisonDirectory, decides_runs
from p2pgan.comparison.grid import AXES, irrelevant
from p2pgan.comparison.read import Arm, GridResults, placeless
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys, value_of
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.extending import stored_config
from p2pgan.text.escaping import markdown_text

_OF_TIME: Final = ("iterations", "score.every")
"""The keys that follow from a limit of processor time."""

_LISTED_MAX: Final = 3
"""Longer lists, such as the names of the classes, are only counted."""


class DifferingValues(NamedTuple):
    """The values that an arm of runs has for the settings in which the arms differ."""

    arm: Arm
    settings: dict[str, Any]
    """The values by dotted key, without the keys that the algorithm does not read."""

    def to_dict(self) -> dict[str, Any]:
        arm = self.arm
        names = {"method": arm.name, "nodes": arm.nodes, "vary": dict(arm.vary)}
        return {**names, "settings": self.settings}


def differences_of(
    comparison: GridResults, directory: ComparisonDirectory
) -> list[DifferingValues]:
    """Returns the settings that differ besides the axes, for each arm that has a readable run."""
    manifest, found = comparison.manifest, []
    axes = {*AXES, *manifest.vary, *(_OF_TIME if manifest.minutes else ())}
    for arm in comparison.arms:
        for row in arm.whole[:1]:
            with suppress(ConfigError):  # the results report a damaged run
                config = stored_config(directory.run(row.cell))
                found.append(DifferingValues(arm, _read_settings(config, axes, manifest.clock)))
    differing = [
        key
        for key in keys()
        if len({repr(one.settings[key]) for one in found if key in one.settings}) > 1
    ]
    return [
        DifferingValues(arm, {key: settings[key] for key in differing if key in settings})
        for arm, settings in found
        if differing
    ]


def _read_settings(config: RunConfig, axes: set[str], clock: Clock) -> dict[str, Any]:
    """Returns the settings that affect a run, except for `axes`. Own algorithms are like gossip."""
    chosen = ALGORITHMS.get(config.algorithm, ALGORITHMS["gossip"])
    left_out = axes | irrelevant(chosen, config, clock)
    values = {key: value_of(config, key) for key in keys() if decides_runs(key, clock)}
    values["score.scorer"] = config.scorer
    return {key: placeless(key, value) for key, value in values.items() if key not in left_out}


def differences_text(differences: Sequence[DifferingValues]) -> str:
    """Returns a Markdown table with a row for each setting; runs that agree share a column."""
    if not differences:
        return ""
    columns: dict[str, list[DifferingValues]] = {}
    for one in differences:
        columns.setdefault(repr(one.settings), []).append(one)
    header = [
        markdown_text("; ".join(dict.fromkeys(_name(one, differences) for one in alike)))
        for alike in columns.values()
    ]
    rows = [
        [f"`{key}`", *(_text(alike[0].settings, key) for alike in columns.values())]
        for key in keys()
        if any(key in one.settings for one in differences)
    ]
    note = "A dash marks a setting that the algorithm does not read."
    table = aligned_table(["setting", *header], rows)
    has_dash = any("-" in row for row in rows)
    return "\n\n".join(["## Settings in which the runs differ", table, *[note] * has_dash])


def _name(one: DifferingValues, differences: Sequence[DifferingValues]) -> str:
    """Returns the method's name, and those of its axes along which its settings differ."""
    own = [other for other in differences if other.arm.name == one.arm.name]

    def matters(key: str) -> bool:
        rest = {name: value for name, value in _axes(one).items() if name != key}
        alike = (other for other in own if rest.items() <= _axes(other).items())
        return any(other.settings != one.settings for other in alike)

    axes = {key: value for key, value in _axes(one).items() if matters(key)}
    namesakes = (other for other in own if axes.items() <= _axes(other).items())
    if any(other.settings != one.settings for other in namesakes):  # axes that change together
        axes = _axes(one)
    return ", ".join([one.arm.name, *(f"{key}={value}" for key, value in axes.items())])


def _axes(one: DifferingValues) -> dict[str, Any]:
    return {"nodes": one.arm.nodes, **one.arm.vary}


def _text(settings: dict[str, Any], key: str) -> str:
    value = settings.get(key, "-")
    if isinstance(value, tuple):
        value = f"{len(value)} names" if len(value) > _LISTED_MAX else ", ".join(map(str, value))
    if isinstance(value, bool):
        return str(value).lower()
    return "unset" if value is None else value_text(value) or "none"
