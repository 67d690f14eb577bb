"""Finds the values that a user's function reads from outside itself."""

import dis
from collections.abc import Iterator
from contextlib import suppress
from types import CodeType, FunctionType


def outer_values(function: FunctionType) -> dict[str, object]:
    """Returns the globals and closure values that a function reads, except dunder names."""
    code, known = function.__code__, function.__globals__
    steps = [step for inner in code_objects(code) for step in dis.get_instructions(inner)]
    names = [step.argval for step in steps if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")]
    values = {name: known[name] for name in names if name in known and not name.endswith("__")}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            values[name] = cell.cell_contents
    return values


def code_objects(code: CodeType) -> Iterator[CodeType]:
    """Yields a function's code, and that of all functions inside it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from code_objects(constant)
