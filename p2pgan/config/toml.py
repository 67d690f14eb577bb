"""Reads configurations from TOML and options, writes them, and selects what nodes share."""

import re
import tomllib
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from types import NoneType, UnionType
from typing import Any, Final, Literal, Union, get_args, get_origin

import msgspec
import tomli_w

from p2pgan.config.image_form import ReadingPlan, plan_of
from p2pgan.config.run import RunConfig
from p2pgan.config.training import SiteConfig
from p2pgan.config.values import IF_SET, LOCAL, Table, declared
from p2pgan.errors import ConfigError, nearest
from p2pgan.stored.settings import GONE, current
from p2pgan.text.decoding import syntax_hint
from p2pgan.text.notes import note
from p2pgan.text.numbers import GROUPED, ambiguous, readings
from p2pgan.text.reading import limited_depth, read_text, shallow
from p2pgan.user_code import OWN, identity, is_own

_NAMES: Final = ("fit", "aspect", "units", "window", "plan")


def form_to_tell(site: SiteConfig) -> dict[str, Any]:
    """Returns the table `site` for a newcomer, without the keys that have their plain values.

    Gray windows are told only with the units that they lead to. Otherwise each site has its own.
    """
    form = {"fit": site.fit, "aspect": site.aspect, "units": site.units}
    if site.units:
        plan = plan_of(site.plan or "") or ReadingPlan({})
        form |= {"window": site.window, "plan": str(ReadingPlan(plan.windows)) or None}
    return {name: value for name, value in form.items() if value != getattr(SiteConfig(), name)}


def told_form(told: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the form among a run's `told` settings, by dotted key, with the implied values."""
    implied: dict[str, Any] = {"site.fit": SiteConfig().fit}
    if "site.units" in told:
        implied["site.window"] = SiteConfig().window
    keys = (f"site.{name}" for name in _NAMES)
    return implied | {key: told[key] for key in keys if key in told}


RUN_TABLE = "run"
"""The table of `run.toml` that identifies the run. The other tables are configuration."""


def merge(*layers: Mapping[str, Any]) -> dict[str, Any]:
    """Merges nested tables key by key; later layers win."""
    merged: dict[str, Any] = {}
    for layer in layers:
        for key, value in layer.items():
            if isinstance(value, Mapping):
                below = merged.get(key)
                merged[key] = merge(below if isinstance(below, dict) else {}, value)
            else:
                merged[key] = value
    return merged


def nested(key: str, value: Any) -> dict[str, Any]:
    """Turns a key such as `train.loss` and its value into `{"train": {"loss": value}}`."""
    first, _, rest = key.partition(".")
    return {first: nested(rest, value) if rest else value}


def value_of(config: RunConfig, key: str) -> Any:
    """Returns the value of a key such as `train.loss`."""
    value: Any = config
    for name in key.split("."):
        value = getattr(value, name)
    return value


def config_from(tables: Mapping[str, Any], *, at: str) -> RunConfig:
    """Builds a configuration from nested tables, converting strings to numbers where needed.

    Args:
        tables: keys and sub-tables as in TOML; values may be text (options, environment).
        at: where the tables come from, for the error.
    Raises:
        ConfigError: for an unknown key or a value of the wrong type or range.
    """
    try:
        return msgspec.convert(fitted(tables), RunConfig, strict=False)
    except ConfigError as error:
        raise error.changed(at=f"{at}: {error.at}") from None
    except msgspec.ValidationError as error:
        raise _explained(error, tables, at) from None


LOCAL_KEYS: Final = tuple(key for key, _, marks in declared(RunConfig) if LOCAL in marks)
"""Keys and tables that may differ between the nodes of one run."""

CODE_KEYS: Final = ("model", "algorithm", "train.loss", "robust.generator", "robust.discriminator")
"""The keys that take a user's code."""

_IF_SET_KEYS: Final = tuple(key for key, _, marks in declared(RunConfig) if IF_SET in marks)


def common_settings(config: RunConfig) -> dict[str, Any]:
    """Returns the settings that must be equal at all nodes of a run, as nested plain values.

    The data set is included without its path, which differs between machines. User code is
    identified by its hash. A user's model appears only as `own`, because it is compared elsewhere,
    with a more detailed error.
    """
    tables = all_settings(config)
    tables["dataset"] = config.dataset.partition(":")[0]
    del tables["md"]["logarithm"]  # a worker gets two batches, however many are generated
    for key, name in own_code(config).items():
        tables = merge(tables, nested(key, OWN if key == "model" else identity(name)))
    _drop_unset(tables, config)
    tables["train"].pop("precision", None)
    return {key: value for key, value in tables.items() if key not in LOCAL_KEYS}


def told_settings(config: RunConfig) -> str:
    """Returns the run's settings as the TOML text that is sent to a node that joins.

    Private paths are removed, and so are the settings that each machine chooses for itself.
    """
    tables = to_tables(without_places(config))
    _drop_unset(tables, config)
    del tables["site"]
    if form := form_to_tell(config.site):
        tables["site"] = form
    tables.pop("start_from", None)
    if config.algorithm != "gossip-sites":
        tables["train"].pop("precision", None)
    for key in ("budget", "from_images"):
        tables["privacy"].pop(key, None)
    tables["engine"].pop("checkpoint_s", None)
    # A GPU's number is local, and only some machines have Apple's.
    tables["device"] = "auto" if config.device == "mps" else config.device.partition(":")[0]
    if config.algorithm != "md-gan":
        del tables["md"]["logarithm"]
    return tomli_w.dumps(tables)


def _drop_unset(tables: dict[str, Any], config: RunConfig) -> None:
    for key in _IF_SET_KEYS:
        if value_of(config, key) == value_of(RunConfig(), key):
            *table, name = key.split(".")
            (tables[table[0]] if table else tables).pop(name, None)


def own_code(config: RunConfig) -> dict[str, str]:
    """Returns the settings that refer to user code, as a mapping from key to registered name."""
    names = {key: value_of(config, key) or "" for key in CODE_KEYS}
    return {key: name for key, name in names.items() if is_own(name)}


def keys_without_code(tables: Mapping[str, Any]) -> list[str]:
    """Returns the keys of nested settings, except those whose values name user code."""
    return [key for key, value in flat(tables).items() if not (key in CODE_KEYS and is_own(value))]


def without_code(config: RunConfig) -> RunConfig:
    """Returns the configuration with the user's algorithm, rules and loss reset to the defaults.

    Neither sampling nor scoring depends on them.
    """
    keys = own_code(config).keys() - {"model"}
    if "algorithm" in keys:  # a built-in rule may only work with the user's algorithm
        keys |= {"robust.generator", "robust.discriminator"}
    usual = [nested(key, value_of(RunConfig(), key)) for key in keys]
    return config_from(merge(to_tables(config), *usual), at="the run's settings")


def without_places(config: RunConfig) -> RunConfig:
    """Returns `config` without the local paths that other machines should not learn.

    The path of a node's own images is removed, and other private paths are cut to their file name.
    """
    if config.start_from is not None:
        config = msgspec.structs.replace(config, start_from=Path(config.start_from).name)
    if config.dataset != "own":
        return config
    labels = config.site.labels and Path(config.site.labels).name
    site = msgspec.structs.replace(config.site, labels=labels, skip=())
    names = {key: Path(getattr(config, key)).name for key in ("keys", "overlay")}
    return msgspec.structs.replace(config, data=None, site=site, **names)


def flat(tables: Mapping[str, Any]) -> dict[str, Any]:
    """Flattens nested tables to dotted keys, such as `seed` and `train.loss`."""
    values: dict[str, Any] = {}
    for key, value in tables.items():
        if isinstance(value, Mapping):
            values |= {f"{key}.{inner}": below for inner, below in flat(value).items()}
        else:
            values[key] = value
    return values


def keys() -> list[str]:
    """Returns every configuration key in dotted form, such as `seed` and `train.loss`."""
    return list(_keys())


@cache
def _keys() -> tuple[str, ...]:
    return tuple(flat(msgspec.to_builtins(RunConfig())))


def unknown_key(key: str, at: str) -> ConfigError:
    """Returns the error for an unknown key, with the nearest known key as its hint."""
    hint = GONE.get(key) or nearest(key, keys()) or "run `p2pgan config` to list every key"
    if key in keys():  # as one name, such as a quoted key in TOML
        table, _, inner = key.rpartition(".")
        hint = f"give `{inner}` inside the table `{table}`"
    return ConfigError(expected="a known configuration key", got=f"`{key}`", at=at, hint=hint)


def _explained(error: msgspec.ValidationError, tables: Mapping[str, Any], at: str) -> ConfigError:
    """Converts a msgspec error to a `ConfigError` that names the dotted key and its value."""
    what, _, path = str(error).partition(" - at ")
    place = path.strip("`").removeprefix("$").removeprefix(".").partition("[")[0]
    unknown = re.fullmatch(r"Object contains unknown field `(.*)`", what)
    if unknown:
        key = f"{place}.{unknown[1]}".removeprefix(".")
        return unknown_key(key, at)
    kind, value = _field_type(place), _value_at(tables, place)
    is_sparse = place == "codec.format" and str(value).startswith(("top:", "rank:"))
    hint = f"use `codec.sparse={value}` instead" if is_sparse else ""
    expected = _KINDS.get(kind, kind)
    return ConfigError(expected=expected, got=f"`{value}`", at=f"{at}: {place}", hint=hint)


_KINDS = {"int": "a whole number", "float": "a number", "str": "text", "bool": "`true` or `false`"}


def _field_type(key: str) -> str:
    """Describes the values that the setting `key` accepts, for an error message.

    For simple types it returns the Python name, such as `int`.
    """
    kind = next(kind for name, kind, _ in declared(RunConfig) if name == key)
    if get_origin(kind) is tuple:
        return 'a list of strings, such as `["a", "b"]`'
    if get_origin(kind) is Literal:
        return "one of " + ", ".join(f"`{choice}`" for choice in get_args(kind))
    kinds = [k.__name__ for k in get_args(kind) or (kind,) if k is not NoneType]
    return "a table" if kinds[0].endswith("Config") else kinds[0]


def _value_at(tables: Any, key: str) -> Any:
    for name in key.split("."):
        tables = tables[name]
    return tables


def read_tables(path: Path) -> dict[str, Any]:
    """Reads the tables of a TOML file.

    Raises:
        ConfigError: if the file cannot be read or is not TOML.
    """
    return tables_of(read_text(path, ConfigError), str(path))


def tables_of(text: str, at: str) -> dict[str, Any]:
    """Parses TOML text into tables.

    Raises:
        ConfigError: if it is not TOML, or has `1.000` for a whole number.
    """
    try:
        with limited_depth(at, ConfigError):
            tables = shallow(tomllib.loads(text))
    except ValueError as error:  # a syntax error, or a number with thousands of digits
        match = re.search(r"at line ([0-9]+)", str(error))
        line = text.split("\n")[int(match[1]) - 1 if match else -1].strip()[:80]
        got = f"{error} in `{line}`" if line else str(error)
        raise ConfigError(expected="valid TOML", got=got, at=at, hint=syntax_hint(line)) from None
    if re.search(r"\b[1-9][0-9]{0,2}\.[0-9]{3}\b", text):
        _check_spellings(text, at)
    return tables


def _check_spellings(text: str, at: str) -> None:
    """Rejects numbers in TOML `text` such as `1.000`, which could mean either 1 or 1000."""
    for path, value in flat(tomllib.loads(text, parse_float=str)).items():
        key = re.sub(r"^recipe\.grid\.(vary|variants\.[^.]+)\.", "", path)
        for spelled in value if isinstance(value, list) else [value]:
            if isinstance(spelled, str) and GROUPED.fullmatch(spelled):
                name = re.escape(key.rpartition(".")[2])
                match = re.search(rf"(?m)^[^#\n]*\b{name}\b.*{re.escape(spelled)}", text)
                line = text.count("\n", 0, match.start()) + 1 if match else 0
                check_number(key, spelled, f"{at}: line {line}: {key}" if line else f"{at}: {key}")


def read_settings(path: Path) -> dict[str, Any]:
    """Reads the configuration tables of a file, without the `[run]` table of a `run.toml`.

    Raises:
        ConfigError: if the file cannot be read or is not TOML.
    """
    return current(read_tables(path), str(path))


def to_toml(config: RunConfig, **extra: Any) -> str:
    """Returns the configuration as TOML without `None` fields, followed by the `extra` tables."""
    return tomli_w.dumps(merge(to_tables(config), extra))


def to_tables(config: RunConfig) -> dict[str, Any]:
    """Returns the configuration as nested tables without `None` fields, which TOML lacks."""
    return _without_none(all_settings(config))


def all_settings(config: RunConfig) -> dict[str, Any]:
    """Returns the configuration as nested plain values, with either `iterations` or `minutes`."""
    tables: dict[str, Any] = msgspec.to_builtins(config)
    del tables["iterations" if config.minutes else "minutes"]
    return tables


def _without_none(tables: Mapping[str, Any]) -> dict[str, Any]:
    return {
        key: _without_none(value) if isinstance(value, Mapping) else value
        for key, value in tables.items()
        if value is not None
    }


_ALIASES: Final = {("algorithm", "centralized"): "centralised"}


def canonical(key: str, value: Any) -> Any:
    """Returns a value of the setting `key` in the one spelling that runs store and log."""
    return _ALIASES.get((key, value), value) if isinstance(value, str) else value


def toml_value(text: str) -> Any:
    """Parses the text as a TOML value, or returns it unchanged if it is not valid TOML."""
    try:
        return shallow(tomllib.loads(f"value = {text}"))["value"]
    except ValueError, RecursionError:
        return text


def typed_value(key: str, text: str, at: str) -> Any:
    """Parses the value of `KEY=VALUE` as TOML. For a string key, `2024.10` stays a string.

    Raises:
        ConfigError: if a number is ambiguous; see `check_number`.
    """
    text = text.strip()
    check_number(key, text, at)
    value = toml_value(text)
    if _types().get(key) == {tuple}:
        return _listed(text, value)
    return text if _types().get(key) == {str} and not isinstance(value, str) else value


def _listed(text: str, value: Any) -> Any:
    """Returns the value of a list-of-strings setting, given its `text` and its parsed TOML `value`.

    Items that TOML would read as integers, such as `+1` or `1_0`, are kept as they were typed.
    """
    if isinstance(value, list) and all(type(item) is int for item in value):
        return re.findall(r"[^][,\s]+", re.sub("#.*", "", text))
    return value if isinstance(value, str | list | dict) else text


def variable_value(key: str, text: str) -> Any:
    """Parses the `text` of an environment variable as the value of the setting `key`.

    Surrounding whitespace and quotes, which `.env` files often leave, are removed.
    """
    text = re.sub(r"""^(["'])(.*)\1$""", r"\2", text.strip())
    is_list = text.startswith("[") and _types().get(key) == {tuple}
    return _listed(text, toml_value(text)) if is_list else text


def check_number(key: str, text: str, at: str) -> None:
    """Rejects a number whose dot or comma could be either a decimal or a thousands separator.

    Examples are `1.000` for an integer setting, and `1,000` or `0,5` for any numeric setting.

    Raises:
        ConfigError: with the possible meanings as its hint.
    """
    types, meanings = _types().get(key, set()), readings(text)
    if not types & {int, float} or not meanings:
        return
    if GROUPED.fullmatch(text):
        if float not in types or "." not in meanings or "." not in text:
            raise ambiguous(ConfigError, text, at)
        if text.endswith("00") and key.endswith(("_s", "_mb", "_mbps")):
            note(f"`{text}` is read as {meanings['.']:g}, not as {meanings[',']}", key)
    elif "," in text:
        hint = f"did you mean {min(meanings.values()):.15g}?"
        raise ConfigError(
            expected="a number with a decimal point", got=f"`{text}`", at=at, hint=hint
        )


def fitted(tables: Mapping[str, Any], table: str = "") -> dict[str, Any]:
    """Converts nested settings to the types of their keys.

    An integer becomes a string where the key takes one, such as a port or a node id, and `a,b`
    becomes a list. An alias becomes the value that it stands for.

    Raises:
        ConfigError: if a number is ambiguous; see `check_number`.
    """
    return {name: _fitted(f"{table}{name}", value) for name, value in tables.items()}


def _fitted(key: str, value: Any) -> Any:
    if isinstance(value, Mapping):
        return fitted(value, f"{key}.")
    types = _types().get(key)
    if isinstance(value, str):
        check_number(key, value, key)
        if re.match(r"(\w+:)?[A-Za-z]:[\b\t\n\f\r]", value):
            message = f"a backslash in the path {value!r} was read as an escape character"
            raise ConfigError(message=message, at=key, hint="write `/` or two backslashes instead")
    if types == {tuple}:
        if type(value) in (str, int) and not re.search(r"[][\"]", str(value)):
            return [item.strip() for item in str(value).split(",") if item.strip()]
        return [*map(_as_text, value)] if isinstance(value, list | tuple) else value
    return canonical(key, _as_text(value)) if types == {str} else value


def _as_text(value: Any) -> Any:
    return str(value) if type(value) is int else value


@cache
def _types() -> dict[str, set[Any]]:
    """Returns the types that each key accepts, apart from `None`."""
    kinds = {
        key: get_args(one) if get_origin(one) in (Union, UnionType) else [one]
        for key, one, _ in declared(RunConfig)
    }
    return {key: {get_origin(one) or one for one in kinds[key]} - {NoneType} for key in kinds}


def with_settings(config: RunConfig, values: Mapping[str, Any]) -> RunConfig:
    """Returns the configuration with new values for some dotted keys."""
    changes = merge(*(nested(key, value) for key, value in values.items()))
    # Checking all tables again would take most of the time in which a run finds its settings.
    fields = msgspec.structs.asdict(config).items()
    kept = {name: one for name, one in fields if isinstance(one, Table) and name not in changes}
    return config_from(merge(to_tables(config) | kept, changes), at="defaults")
