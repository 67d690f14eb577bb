"""Writes `p2pgan/api/settings.py`, the configuration as typed dictionaries."""

import ast
from collections.abc import Iterator
from pathlib import Path

PACKAGE = Path(__file__).parents[1] / "p2pgan"
TARGET = PACKAGE / "api" / "settings.py"

NAMED = ("algorithm", "nodes", "overlay", "data", "model", "minutes")
"""Keys that are parameters of their own."""

WIDER = {
    "keys": "PathLike",
    "train.loss": "LossLike",
    "robust.generator": "RuleLike",
    "robust.discriminator": "RuleLike",
}
"""Keys that take more in Python than in a file."""

HEAD = '''\
"""The configuration as typed dictionaries, which editors complete and type checkers check.

Generated from `p2pgan/config/` by `python tools/make_settings.py`.
"""

from typing import Literal, TypedDict

from p2pgan.api.argument_types import LossLike, RuleLike
from p2pgan.paths import PathLike
'''

Struct = tuple[ast.ClassDef, list[str]]
"""A class, and the lines of its file."""


def module_text() -> str:
    """A dictionary for each table, then `Settings` for the top level."""
    structs: dict[str, Struct] = {}
    for path in sorted((PACKAGE / "config").glob("*.py")):
        text = path.read_text("utf-8")
        classes = [node for node in ast.parse(text).body if isinstance(node, ast.ClassDef)]
        structs |= {node.name: (node, text.splitlines()) for node in classes}
    fields = [node for node in structs["RunConfig"][0].body if isinstance(node, ast.AnnAssign)]
    kinds = {f"{ast.unparse(field.target)}.": ast.unparse(_bare(field)) for field in fields}
    tables = {prefix: kind for prefix, kind in kinds.items() if kind in structs} | {"": "RunConfig"}
    parts = ["\n".join(_lines(structs[kind], prefix)) + "\n" for prefix, kind in tables.items()]
    return "\n\n".join([HEAD, *parts])


def _lines(struct: Struct, prefix: str) -> Iterator[str]:
    node, source = struct
    yield f"class {_type(node.name).removeprefix('Run')}(TypedDict, total=False):"
    key = ""
    for part in node.body:
        if isinstance(part, ast.AnnAssign):
            name = ast.unparse(part.target)
            if (key := prefix + name) not in NAMED:
                written = ast.get_source_segment("\n".join(source), _bare(part)) or ""
                yield f"    {name}: {WIDER.get(key) or _type(written)}"
        elif isinstance(part, ast.Expr) and key not in NAMED:
            yield from source[part.lineno - 1 : part.end_lineno]
            if not key:
                yield ""


def _bare(field: ast.AnnAssign) -> ast.expr:
    """The type of a field without its range and marks."""
    kind = field.annotation
    return kind.slice.elts[0] if ast.unparse(kind).startswith("Annotated[") else kind


def _type(annotation: str) -> str:
    wider = annotation.replace("tuple[str, ...]", "list[str] | tuple[str, ...]")
    return wider.replace("Config", "Settings")


if __name__ == "__main__":
    TARGET.write_text(module_text(), encoding="utf-8")
