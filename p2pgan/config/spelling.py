"""Parses values from files, options and environment variables by the type of their key."""

import re
import tomllib
from collections.abc import Mapping
from functools import cache
from types import NoneType, UnionType
from typing import Any, Final, Union, get_args, get_origin

from p2pgan.config.run import RunConfig
from p2pgan.config.values import declared
from p2pgan.errors import ConfigError
from p2pgan.text.notes import note
from p2pgan.text.table import GROUPED, ambiguous, readings

_ALIASES: Final = {("algorithm", "centralized"): "centralised"}


def canonical(key: str, value: Any) -> Any:
    """Returns a value of the setting `key` in the one spelling that runs store and log."""
    return _ALIASES.get((key, value), value) if isinstance(value, str) else value


def toml_value(text: str) -> Any:
    """Parses the text as a TOML value, or returns it unchanged if it is not valid TOML."""
    try:
        return tomllib.loads(f"value = {text}")["value"]
    except ValueError:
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
