"""Generates the reference page of the log from the docstrings of the schema."""

import ast
import inspect
from collections.abc import Iterator

import msgspec

from p2pgan.record import schema

_HEAD = """\
# Records

One JSON object a line, in `RUN/events.jsonl` (simulator) or `RUN/nodes/<id>/events.jsonl`
(daemons), and in old parts beside them (`docs/guides/inspecting.md`). Schema `{version}`. A reader
ignores fields and kinds that it does not know, refuses another major version, and leaves out a last
line that was cut short. Fields that do not apply are left out; a number that is not finite is
`null`.

This page is generated from `p2pgan/record/schema.py` by `python -m tools.make_records`.

"""


_VECTOR = schema.VectorBody.__name__


def records_page() -> str:
    """Returns the Markdown text of `docs/reference/records.md`, which describes the log format."""
    classes = {node.name: node for node in _tree().body if isinstance(node, ast.ClassDef)}
    parts = ["## Every record\n\n" + _section(classes, "Envelope")]
    parts += ["## Every vector record\n\n" + _section(classes, _VECTOR)]
    parts += [
        f"## `{kind}`\n\n" + _section(classes, body.__name__) for kind, body in schema.KINDS.items()
    ]
    parts += [f"## `{name}`\n\n" + _section(classes, name) for name in ("Shard", "Tally")]
    return _HEAD.format(version=schema.SCHEMA) + "\n".join(parts)


def _tree() -> ast.Module:
    return ast.parse(inspect.getsource(schema))


def _section(classes: dict[str, ast.ClassDef], name: str) -> str:
    written = {f.name: f.encode_name for f in msgspec.structs.fields(getattr(schema, name))}
    rows = {
        field: f"| `{written[field]}` | {kind} | {text} |\n"
        for field, kind, text in _fields(classes, name)
    }
    about = _one_line(ast.get_docstring(classes[name]) or "")
    if getattr(schema, name).__base__ is schema.VectorBody:
        about += " It has [the fields of every vector record](#every-vector-record)."
    if not rows:
        return f"{about}\n"
    return f"{about}\n\n| field | type | meaning |\n| --- | --- | --- |\n" + "".join(rows.values())


def _fields(classes: dict[str, ast.ClassDef], name: str) -> Iterator[tuple[str, str, str]]:
    """Yields the name, type and docstring of each field of the class `name`, inherited ones first.

    `classes` maps class names to their syntax trees. The fields that all vector records share are
    left to their own section.
    """
    node = classes[name]
    for base in node.bases:
        if isinstance(base, ast.Name) and base.id in classes.keys() - {_VECTOR}:
            yield from _fields(classes, base.id)
    for field, text in zip(node.body, node.body[1:], strict=False):
        if isinstance(field, ast.AnnAssign) and isinstance(field.target, ast.Name):
            assert isinstance(text, ast.Expr)
            assert isinstance(text.value, ast.Constant)
            yield field.target.id, _type(field.annotation), _one_line(str(text.value.value))


def _type(annotation: ast.expr) -> str:
    """Formats an annotation for the reference page, showing `| None` as "optional"."""
    text = ast.unparse(annotation)
    if text.startswith("Annotated[datetime"):
        return "time"
    match annotation:
        case ast.Subscript(value=ast.Name(id="Annotated"), slice=ast.Tuple(elts=[limited, _])):
            text = ast.unparse(limited)
    for alias, plain in {"_Seconds": "float", "_Count": "int", "_Name": "str"}.items():
        text = text.replace(alias, plain)
    optional = text.removesuffix(" | None")
    shown = optional.replace("|", r"\|")  # a bare one would end the cell
    return f"`{shown}`" + ("" if optional == text else ", optional")


def _one_line(text: str) -> str:
    return " ".join(text.split())


if __name__ == "__main__":
    import sys

    sys.stdout.write(records_page())
