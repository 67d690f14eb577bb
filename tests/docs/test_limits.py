"""The documented limits match the code, and every field of a message has one."""

import importlib
import re
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Final

import msgspec
import pytest
from msgspec import inspect

import p2pgan
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import Message

PACKAGE: Final = Path(p2pgan.__file__).parent
PAGE: Final = (PACKAGE.parent / "docs/reference/limits.md").read_text(encoding="utf-8")

ROW: Final = re.compile(r"\| .+? \| ([\d.,]+)[^|]* \| .+ \| `([a-z_.]+)\.([A-Z_]+)` \|")
ROWS: Final = [row.groups() for line in PAGE.splitlines() if (row := ROW.fullmatch(line))]
"""Value, module and name of every limit."""

FACING: Final = ("protocol/**/*.py", "node/wire.py", "daemon/control_socket.py")
"""Modules that handle input from peers."""

OWN: Final = {
    "MAX_TIMES",
    "MAX_HERD",
    "MAX_FACTOR",
    "HEALTH_MAX",
    "COPIES_MAX",
    "PATH_BYTES_MAX",
    "_FOR_A_NEIGHBOR_MAX",
    "_SENDINGS_MAX",
    "_UNTRIED_MAX",
} | {*("CATCH_UP_MAX", "_BACKOFF_MAX", "_LATE_MAX", "_LEAD_MAX", "_SKIPS_MAX", "_REFUSALS_MAX")}
"""Bounds of what a node does by itself."""


def module(name: str) -> ModuleType:
    return importlib.import_module(f"p2pgan.{name}")


@pytest.mark.sampled
@pytest.mark.parametrize(("value", "where", "name"), ROWS)
def test_a_limit_is_as_documented(value: str, where: str, name: str) -> None:
    assert f"{getattr(module(where), name):,}" == value


def test_no_limit_is_missing() -> None:
    tables = [line for line in PAGE.splitlines() if line.startswith("| ")]
    heads = [line for line in tables if line.endswith(("| name |", "| --- |"))]
    assert len(ROWS) == len(tables) - len(heads) > 30
    listed = {name for _, _, name in ROWS}
    defined = {
        name
        for pattern in FACING
        for path in PACKAGE.glob(pattern)
        for name in re.findall(r"^((?:MAX_\w+|\w+_MAX)): Final", path.read_text("utf-8"), re.M)
    }
    assert len(defined) > 20
    assert defined - OWN <= listed


def unbounded(kind: inspect.Type, at: str) -> Iterator[str]:
    """Paths of the unbounded fields of a type."""
    match kind:
        case inspect.StructType():
            for field in kind.fields:
                yield from unbounded(field.type, f"{at}.{field.name}")
        case inspect.UnionType():
            for one in kind.types:
                yield from unbounded(one, at)
        case inspect.TupleType():
            for place, one in enumerate(kind.item_types):
                yield from unbounded(one, f"{at}[{place}]")
        case inspect.VarTupleType():
            if kind.max_length is None:
                yield at
            yield from unbounded(kind.item_type, f"{at}[]")
        case inspect.StrType() | inspect.BytesType():
            if kind.max_length is None:
                yield at
        case inspect.IntType() | inspect.FloatType():
            if kind.ge is None or kind.le is None:
                yield at
        case inspect.LiteralType() | inspect.BoolType() | inspect.NoneType():
            pass
        case _:
            yield f"{at}: {kind}"


def test_every_field_of_every_message_is_bounded() -> None:
    assert list(unbounded(inspect.type_info(Message), "message")) == []


def test_what_a_newcomer_is_told_is_bounded_as_a_whole() -> None:
    """Its texts are as long as they like, within `MAX_CHARTER_BYTES`."""
    found = list(unbounded(inspect.type_info(Charter), "charter"))
    assert found == ["charter.config", "charter.overlay"]


def test_a_field_without_a_bound_is_seen() -> None:
    class Careless(msgspec.Struct):
        text: str
        parts: tuple[bytes, ...]
        number: int

    found = list(unbounded(inspect.type_info(Careless), "x"))
    assert found == ["x.text", "x.parts", "x.parts[]", "x.number"]
