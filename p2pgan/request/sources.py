"""Where the settings of a run come from, and how they become one configuration.

Later sources override earlier ones: defaults, a recipe or a member's settings, a group file, a TOML
file, the environment, options, `--set`, and arguments in Python.
"""

import functools
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    RUN_TABLE,
    config_from,
    flat,
    merge,
    nested,
    read_tables,
    typed_value,
    variable_value,
)
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import OPTION_KEYS, ConfigError, DataError, P2PGanError, unknown_name
from p2pgan.paths import PathLike, absolute
from p2pgan.plan.own_code.loading import admitted
from p2pgan.stored.settings import for_new_run
from p2pgan.text.notes import note
from p2pgan.types import SITE_SEPARATOR

if TYPE_CHECKING:
    from p2pgan.plan.components import Clock

CLOCKS = ("lockstep", "virtual")

ENVIRONMENT_PREFIX = "P2PGAN_"
Layer = tuple[Mapping[str, Any], str]
"""Tables as in TOML, and where they come from."""

NOT_CONFIGURATION = frozenset({"P2PGAN_DATA_DIR", "P2PGAN_WEIGHTS_DIR"})
"""Environment variables that have the prefix but are not configuration keys."""

_OF_MACHINES = ("daemon.", "engine.", "keys")
"""The beginnings of keys that say how a machine is used, and not what is trained."""

_WHERE: Mapping[Clock, str] = {
    "virtual": "`--clock virtual`",
    "lockstep": "a simulation in lockstep",
    "daemons": "daemons",
}

_LENGTHS = {"iterations", "minutes"}
_PERIODS = {"exchange_every", "exchange_epochs"}


@dataclass(frozen=True)
class Sources:
    """The sources of one configuration: options, a file, `--set`, the environment, arguments."""

    options: Mapping[str, Any]
    """Values of the command line's options, `None` where not given."""
    file: Path | None = None
    """The TOML file of `--config`."""
    assignments: Sequence[str] = ()
    """`KEY=VALUE` of each `--set`."""
    environment: Mapping[str, str] = field(default_factory=dict)
    """The process's variables."""
    arguments: Mapping[str, Any] = field(default_factory=dict)
    """Nested settings of a call in Python."""
    _group: Layer | None = None
    """The settings of a daemon's group file."""

    def config(self, *beneath: Layer) -> RunConfig:
        """Merges all sources into one configuration.

        Args:
            beneath: more settings, such as a recipe's, which override only the defaults.
        Raises:
            ConfigError: for an unknown key or an invalid value, naming its source.
        """
        tables = _merged([tables for tables, _ in self._checked(beneath)])
        return config_from(tables, at="configuration")

    def given(self) -> dict[str, Any]:
        """Returns only the settings that the user gave, as nested dictionaries.

        Raises:
            ConfigError: for an unknown key or an invalid value, naming its source.
        """
        return _merged([tables for tables, _ in self._checked(())])

    @property
    def is_stored(self) -> bool:
        """Whether the file is the `run.toml` of an earlier run."""
        return self.file is not None and RUN_TABLE in read_tables(self.file)

    def with_options(self, **options: Any) -> Sources:
        """Returns a copy with further options, which a command declares itself."""
        return replace(self, options={**self.options, **options})

    def with_sites(self, paths: Sequence[PathLike]) -> Sources:
        """Returns a copy whose `dataset` has one site for each of `paths`, if there are any."""
        for path in paths:
            if SITE_SEPARATOR in str(absolute(path)):
                expected, hint = f"a path without `{SITE_SEPARATOR}`", "rename it, or use a symlink"
                raise ConfigError(expected=expected, got=f"`{path}`", at="PATH", hint=hint)
        listed = "".join(f"{absolute(path)}{SITE_SEPARATOR}" for path in paths)
        return self._with_images(paths, f"sites:{listed}")

    def with_data(self, paths: Sequence[PathLike]) -> Sources:
        """Returns a copy whose `dataset` is set from the paths given with `--data`.

        A single path is split among the nodes. With several, each path is one node's data.
        """
        if len(paths) != 1:
            return self.with_sites(paths)
        return self._with_images(paths, f"folder:{absolute(paths[0])}")

    def _with_images(self, paths: Sequence[PathLike], dataset: str) -> Sources:
        from p2pgan.data.archive import archive_of

        if not paths:
            return self
        for path in paths:
            if not (absolute(path).exists() or archive_of(absolute(path))):
                raise DataError(message="cannot read images: no such file or folder", at=str(path))
        if named := [tables["dataset"] for tables, _ in self._typed if "dataset" in tables]:
            hint = "leave one of the two out"
            message = f"image paths and `dataset={named[-1]}` cannot both be given"
            raise ConfigError(message=message, at="dataset", hint=hint)
        return self.with_options(dataset=dataset)

    @contextmanager
    def placing_errors(self) -> Iterator[None]:
        """Places an error at the file or variable that has a setting, if its option was not typed.

        The code that uses a setting does not know its source, and so names the option.
        """
        try:
            yield
        except P2PGanError as error:
            key = OPTION_KEYS.get(error.at, "")
            if key not in self.options or self.options[key] is not None:
                raise
            if key in _assigned_tables(self.assignments):
                raise
            if key in _environment_tables(self.environment):
                error.at = f"environment: {key}"
            elif self.file is not None and key in read_tables(self.file):
                error.at = f"{self.file}: {key}"
            raise

    def unread(self, config: RunConfig, clock: Clock | None = None) -> str:
        """Returns a line that names the given settings that have no effect; empty if none.

        Raises:
            ConfigError: for a typed setting that only another clock can apply.
        """
        from p2pgan.plan.compatibility import idle

        if clock is not None:
            # A file or the environment may serve several commands, so theirs are only reported.
            typed = merge(*(tables for tables, at in self._typed if at != "environment"))
            check_clock_applies(flat(typed), [config], clock)
        return "; ".join(
            f"without effect, as {reason}: {', '.join(f'`{key}`' for key in keys)}"
            for reason, keys in idle(config, clock, flat(self.given())).items()
        )

    def unread_by_all(self, configs: Sequence[RunConfig], clock: Clock) -> str:
        """Returns a line that names the given settings that no run of a comparison reads."""
        from p2pgan.plan.compatibility import idle

        given = flat(self.given())
        unread = [set().union(*idle(one, clock, given).values()) for one in configs]
        keys = ", ".join(f"`{key}`" for key in given if all(key in one for one in unread))
        return keys and f"without effect in every run: {keys}"

    @functools.cached_property
    def _typed(self) -> list[Layer]:
        """The settings from the environment, options, `--set` and Python arguments, in that order.

        Each comes with the name of its source. Only these sources may load user code; files may
        not.
        """
        layers = [
            (_environment_tables(self.environment), "environment"),
            ({k: v for k, v in self.options.items() if v is not None}, "options"),
            (_assigned_tables(self.assignments), "--set"),
            (self.arguments, "arguments"),
        ]
        return [(admitted(_with_checkpoint(tables)), at) for tables, at in layers]

    def _checked(self, beneath: Sequence[Layer]) -> list[Layer]:
        file = {} if self.file is None else for_new_run(read_tables(self.file), str(self.file))
        layers = [
            *beneath,
            *([self._group] if self._group else []),
            (file, str(self.file)),
            *self._typed,
        ]
        for tables, at in layers:
            try:
                config_from(tables, at=at)  # each alone first, so that an error names its source
            except ConfigError as error:
                raise _at_option(error) from None
            _check_one_length(tables, at)
        typed = merge(*(tables for tables, at in self._typed if at != "environment"))
        _check_one_length(typed, "options")
        return layers


def _with_checkpoint(tables: Mapping[str, Any]) -> Mapping[str, Any]:
    """Replaces a run's folder as `start_from` by the checkpoint that `sample` would take."""
    start = tables.get("start_from")
    if not (start and isinstance(start, str) and absolute(start).is_dir()):
        return tables
    from p2pgan.results.best_node import taken
    from p2pgan.results.finished import to_sample
    from p2pgan.results.saved import Run

    folder = to_sample(absolute(start), "last", lambda line: None)
    if folder != absolute(start):
        note("the latest training has no result, so `--from` takes the last one", str(folder))
    run = Run.open(folder)
    return {**tables, "start_from": str(run.file(taken(run, None).node))}


def _at_option(error: ConfigError) -> ConfigError:
    """Places an error in the source `options` at the options that were typed."""
    source, _, keys = error.at.partition("options: ")
    if source or not keys:
        return error
    return error.changed(at=", ".join(f"--{key}" for key in keys.replace("_", "-").split(", ")))


def _check_one_length(tables: Mapping[str, Any], at: str) -> None:
    if all(tables.get(key) is not None for key in _LENGTHS):
        raise ConfigError(
            message="a run is limited by `--minutes` or `iterations`, not both",
            at="--minutes" if at == "options" else f"{at}: minutes",
            hint="leave one of the two out",
        )


def _merged(layers: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Merges layers, and drops the earlier settings that a later layer supersedes.

    `exchange_every` and `exchange_epochs` replace each other, as do `iterations` and `minutes`, and
    `sites:PATH` replaces `data`.
    """
    merged: dict[str, Any] = {}
    for tables in layers:
        for rivals in (_LENGTHS, _PERIODS):
            if rivals & tables.keys():
                merged = {key: value for key, value in merged.items() if key not in rivals}
        if str(tables.get("dataset")).startswith("sites:"):
            merged.pop("data", None)
        merged = merge(merged, tables)
    return merged


def _environment_tables(environment: Mapping[str, str]) -> dict[str, Any]:
    """Converts variables such as `P2PGAN_TRAIN__LOSS=hinge` to nested tables."""
    tables: dict[str, Any] = {}
    for name, text in sorted(environment.items()):
        if name.startswith(ENVIRONMENT_PREFIX) and name not in NOT_CONFIGURATION:
            key = name.removeprefix(ENVIRONMENT_PREFIX).lower().replace("__", ".")
            tables = merge(tables, nested(key, variable_value(key, text)))
    return tables


def _assigned_tables(assignments: Sequence[str]) -> dict[str, Any]:
    """Converts assignments such as `train.loss=hinge` to nested tables; values are TOML or text."""
    tables: dict[str, Any] = {}
    for assignment in assignments:
        key, equals, text = assignment.partition("=")
        if not equals or not key.strip():
            raise ConfigError(expected="KEY=VALUE", got=f"`{assignment}`", at="--set")
        key = key.strip()
        tables = merge(tables, nested(key, typed_value(key, text, f"--set: {key}")))
    return tables


def check_clock(config: RunConfig, clock: str) -> None:
    """Raises a `ConfigError` unless `clock` names a simulator that can use these settings.

    It must be `lockstep` or `virtual`, and `virtual.*` settings need `virtual`.
    """
    if clock not in CLOCKS:
        raise unknown_name(ConfigError, "a clock", str(clock), CLOCKS, "--clock")
    if clock != "virtual" and config.virtual != VirtualConfig():
        raise ConfigError(
            message=f"`virtual.*` settings need `--clock virtual`, but the clock is `{clock}`",
            at="--clock",
        )


def check_clock_applies(keys: Iterable[str], configs: Sequence[RunConfig], clock: Clock) -> None:
    """Refuses a key that `clock` would ignore in all `configs`, unlike another clock."""
    from p2pgan.plan.compatibility import idle

    def is_read(key: str, by: Clock) -> bool:
        return any(not idle(config, by, [key]) for config in configs)

    for key in keys:
        if key.startswith(_OF_MACHINES) or is_read(key, clock):
            continue
        if places := [words for other, words in _WHERE.items() if is_read(key, other)]:
            raise ConfigError(
                message=f"this run cannot apply `{key}`, which needs {' or '.join(places)}",
                at=key,
                hint="leave it out",
            )
