"""Every key with its type, default and meaning, for `p2pgan config` and the reference page."""

import ast
import inspect
import json
import sys
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import msgspec

from p2pgan.config.run import RunConfig

_TYPE_NAMES = {
    str: "text",
    Literal: "text",
    int: "integer",
    float: "number",
    bool: "boolean",
    tuple: "list",
}


class Setting(msgspec.Struct, frozen=True):
    """The documentation of one configuration key: its type, choices, default and meaning."""

    key: str
    type: str
    choices: tuple[str, ...]
    default: Any
    meaning: str
    value: Any = None
    """The value that a new run gets, if `p2pgan config` has computed it."""
    reason: str = ""
    """Why a new run gets that value, if it is not the plain default."""

    @property
    def table(self) -> str:
        """The TOML table that holds the key, such as `train`; empty for a top-level key."""
        return self.key.rpartition(".")[0]

    @property
    def default_text(self) -> str:
        """The default in TOML; empty if the key is unset."""
        return "" if self.default is None else json.dumps(self.default)

    @property
    def value_text(self) -> str:
        """`value` in TOML; empty if the key is unset."""
        return "" if self.value is None else json.dumps(self.value)


@cache
def settings() -> tuple[Setting, ...]:
    """Returns the documentation of every configuration key, grouped by TOML table."""
    return tuple(one for name, table in _tables().items() for one in _settings_of(table, name))


def table_meanings() -> dict[str, str]:
    """Returns the description of each TOML table of settings by its name; "" is the top level."""
    return {name: _prose(table.__doc__ or "") for name, table in _tables().items()}


def _tables() -> dict[str, type[msgspec.Struct]]:
    fields = msgspec.structs.asdict(RunConfig()).items()
    return {"": RunConfig, **{k: type(v) for k, v in fields if isinstance(v, msgspec.Struct)}}


def _settings_of(table: type[msgspec.Struct], name: str) -> Iterator[Setting]:
    kinds_of = get_type_hints(table)
    for field in msgspec.structs.fields(table):
        kind = kinds_of[field.name]
        if isinstance(field.default, msgspec.Struct):
            continue
        if get_origin(kind) is Literal:
            choices, words = get_args(kind), ", ".join(get_args(kind))
        else:
            is_union = get_origin(kind) in (Union, UnionType)
            kinds = [get_origin(one) or one for one in (get_args(kind) if is_union else [kind])]
            words = " or ".join(_TYPE_NAMES[one] for one in kinds if one is not NoneType)
            choices = ("true", "false") if kind is bool else ()
        meaning = _field_docstrings(table.__module__)[table.__name__, field.name]
        yield Setting(f"{name}.{field.name}".lstrip("."), words, choices, field.default, meaning)


@cache
def _field_docstrings(module: str) -> dict[tuple[str, str], str]:
    """Returns the docstrings of the class fields in `module`, by (class name, field name).

    They are parsed from the source, because Python discards them at run time.
    """
    return {
        (node.name, ast.unparse(field.target)): _prose(ast.literal_eval(after.value))
        for node in ast.parse(inspect.getsource(sys.modules[module])).body
        if isinstance(node, ast.ClassDef)
        for field, after in pairwise(node.body)
        if isinstance(field, ast.AnnAssign) and isinstance(after, ast.Expr)
    }


def _prose(docstring: str) -> str:
    return " ".join(docstring.split()).replace(". `None`", ". Unset").replace("`None`", "unset")
