"""Turns a user's functions into a text that is equal on every machine, to hash for own names.

A function is represented by its syntax tree, without its name, docstring and annotations. Each
global or closure variable is replaced by the text of its value, so helpers and constants are
included. Libraries are represented by name. A function without source, such as one typed at
Python's prompt, is represented by its bytecode, which differs between versions of Python.
"""

import ast
import dis
import hashlib
import inspect
import linecache
import logging
import sys
import warnings
from collections import namedtuple
from collections.abc import Iterator, Mapping
from contextlib import suppress
from enum import Enum
from functools import cached_property, partial
from pathlib import Path, PurePath
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, Final

import numpy as np
from torch import Tensor, nn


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


LIBRARIES: Final = {*sys.stdlib_module_names, "torch", "numpy", "scipy", "networkx", "p2pgan"}
"""Packages that are represented by name, even if the user passes one of their functions."""

IGNORED_FIELDS: Final = {
    *("annotation", "returns", "type_comment", "type_params"),
    *("ctx", "kind", "is_lazy"),
}

_TUPLE_FIELD: Final = type(vars(namedtuple("Named", "field"))["field"])
"""The type of a named tuple's fields, whose module differs between versions of Python."""

_UNKNOWN: Final = object()


def code_text(*values: object) -> str:
    """Returns a fingerprint of functions and other values that is equal on every machine.

    Nodes use it to check that they run the same user code.
    """
    return CodeReader({_package(value) for value in values}).text(values)


class CodeReader:
    """Computes machine-independent fingerprints of Python values, including functions' code.

    Args:
        packages: the packages that hold the user's code. Their source is fingerprinted even if they
            are installed; other installed packages count only by name.
    """

    def __init__(self, packages: set[str]) -> None:
        self._packages = packages
        self._read: dict[int, tuple[object, str]] = {}
        """The text of each object by id. The object is kept alive so that its id is not reused."""

    def text(self, value: object) -> str:
        if isinstance(value, np.generic):
            value = value.item()
        if value is None or type(value) in (bool, int, float, complex, str, bytes):
            return repr(value)
        if id(value) not in self._read:
            self._read[id(value)] = value, "recursion"
            whole = repr(self._parts(value)).encode()
            self._read[id(value)] = value, hashlib.blake2b(whole, digest_size=16).hexdigest()
        return self._read[id(value)][1]

    def _parts(self, value: Any) -> object:
        if isinstance(value, partial):
            return self.text([value.func, value.args, value.keywords])
        if isinstance(value, ModuleType | type) or inspect.isroutine(value):
            return self._definition(value)
        if isinstance(value, set | frozenset):
            return sorted(map(self.text, value))
        if isinstance(value, Enum):
            return value.name, self.text(value.value)
        return [self.text(type(value)), *map(self.text, _state(value))]

    def _definition(self, value: Any) -> object:
        """Returns the plain values from which a module, class or function is fingerprinted."""
        owner = getattr(value, "__self__", None)
        if isinstance(value, MethodType):
            return self.text(value.__func__), self.text(owner)
        if isinstance(value, FunctionType) and not self._is_library(value):
            return self._function(value)
        if isinstance(value, ModuleType | type) and not self._is_library(value):
            return self.text([getattr(value, "__bases__", ()), _members(value)])
        if isinstance(value, cached_property):
            return self.text(value.func)
        if inspect.isroutine(value) and hasattr(value, "__wrapped__"):
            return self._parts(value.__wrapped__)
        return _package(value), getattr(value, "__name__", ""), self.text(owner)

    def _function(self, function: FunctionType) -> object:
        outer, tree = outer_values(function), _tree(function.__code__)
        defaults = self.text([function.__defaults__, function.__kwdefaults__])
        if tree is None:
            codes = [(code.co_code, _steps(code)) for code in code_objects(function.__code__)]
            return self.text([codes, outer]), defaults
        tree.args.defaults, tree.args.kw_defaults = [], []
        body = [ast.Return(tree.body)] if isinstance(tree, ast.Lambda) else tree.body
        return self._syntax([tree.args, body], outer), defaults

    def _syntax(self, node: object, outer: Mapping[str, object]) -> object:
        """Converts a syntax tree to plain values that are equal in all versions of Python.

        Docstrings, annotations and empty fields are dropped. Names of global and closure variables
        (`outer`) are replaced by the fingerprints of their values.
        """
        if isinstance(node, list):
            return [self._syntax(part, outer) for part in node if not _is_docstring(part)]
        if not isinstance(node, ast.AST):
            return repr(node)
        if (value := self._value(node, outer)) is not _UNKNOWN:
            return self.text(value)
        if isinstance(node, ast.AnnAssign) and node.value is not None:
            node = ast.Assign([node.target], node.value)
        return type(node).__name__, {
            name: self._syntax(part, outer)
            for name, part in ast.iter_fields(node)
            if name not in IGNORED_FIELDS and part not in (None, [])
        }

    def _value(self, node: ast.AST, outer: Mapping[str, object]) -> object:
        """Returns the value that a name, or `module.attribute`, in the user's code refers to.

        `outer` holds the global and closure variables. Any other syntax node gives `_UNKNOWN`.
        """
        if isinstance(node, ast.Name):
            return outer.get(node.id, _UNKNOWN)
        if isinstance(node, ast.Attribute):
            module = self._value(node.value, outer)
            if isinstance(module, ModuleType) and not self._is_library(module):
                return getattr(module, node.attr, _UNKNOWN)
        return _UNKNOWN

    def _is_library(self, value: object) -> bool:
        package = _package(value)
        file = getattr(sys.modules.get(package), "__file__", None) or ""
        is_installed = not {"site-packages", "dist-packages"}.isdisjoint(Path(file).parts)
        return package in LIBRARIES or (is_installed and package not in self._packages)


def _package(value: object) -> str:
    while isinstance(value, partial):
        value = value.func
    if value is _TUPLE_FIELD or type(value) is _TUPLE_FIELD:
        return "_collections"
    if isinstance(value, FunctionType):  # a wrapper has the `__module__` of what it wraps
        name = value.__globals__.get("__name__")
    else:
        name = getattr(value, "__name__" if isinstance(value, ModuleType) else "__module__", "")
    return str(name).partition(".")[0]


def _state(value: Any) -> list[object]:
    """Returns the contents of an object that go into its fingerprint, such as a list's items.

    The result is empty for objects without stable contents, such as files, locks and loggers.
    """
    if isinstance(value, Tensor):
        value = value.detach().cpu().to_dense()
    state: list[object] = []
    if isinstance(value, Tensor | np.ndarray):
        state = [str(value.dtype), value.tolist()]
    elif isinstance(value, list | tuple | Mapping):
        state = [*(value.items() if isinstance(value, Mapping) else value)]
    elif isinstance(value, nn.Module):
        public = {name: part for name, part in vars(value).items() if not name.startswith("_")}
        state = [public, value.state_dict(), [*value.children()]]
    elif isinstance(value, property | PurePath):
        state = [value.fget if isinstance(value, property) else value.name]
    elif not isinstance(value, logging.Logger):
        with suppress(TypeError, RuntimeError, ValueError):
            reduced = value.__reduce_ex__(4)
            parts = [reduced] if isinstance(reduced, str) else reduced[1:]
            state = [[*part] if isinstance(part, Iterator) else part for part in parts]
    return state


def _members(owner: object) -> dict[str, object]:
    """Returns the members that the user defined in a class or a module."""
    if isinstance(owner, type) and issubclass(owner, Enum):
        return dict(owner.__members__)
    return {
        name: value
        for name, value in sorted(vars(owner).items())
        if not name.startswith("__") or name == "__call__" or _is_written(value)
    }


def _is_written(value: object) -> bool:
    """Whether `value` is a function that the user wrote, not one generated by `dataclass`."""
    is_own = isinstance(value, FunctionType) and _package(value) not in LIBRARIES
    return is_own and isinstance(value, FunctionType) and _tree(value.__code__) is not None


def _tree(code: CodeType) -> ast.FunctionDef | ast.Lambda | None:
    """Returns a function's syntax tree, or `None` if its source is missing or has changed."""
    file, flags = code.co_filename, ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    try:
        source = (
            Path(file).read_bytes() if Path(file).is_file() else "".join(linecache.getlines(file))
        )
        with warnings.catch_warnings(action="ignore"):
            module = ast.parse(source)
            compiled = compile(module, file, "exec", flags)
    except OSError, SyntaxError, ValueError:
        return None
    alike = [
        other for other in code_objects(compiled) if other.co_firstlineno == code.co_firstlineno
    ]
    if _steps(code) not in map(_steps, alike):
        return None
    functions = (
        node for node in ast.walk(module) if isinstance(node, ast.FunctionDef | ast.Lambda)
    )
    matches = [node for node in functions if _is_source(node, code)]
    return matches[-1] if matches else None


def _is_source(node: ast.FunctionDef | ast.Lambda, code: CodeType) -> bool:
    """Whether the syntax tree `node` is the definition that `code` was compiled from.

    Several lambdas on one line are told apart by their columns.
    """
    if isinstance(node, ast.FunctionDef):
        first = min([node.lineno, *(decorator.lineno for decorator in node.decorator_list)])
        return (node.name, first) == (code.co_name, code.co_firstlineno)
    body = node.body
    start, end = (body.lineno, body.col_offset), (body.end_lineno or 0, body.end_col_offset or 0)
    places = [(line or 0, column or 0) for line, _, column, last in code.co_positions() if last]
    is_inside = bool(places) and all(start <= place <= end for place in places)
    return (code.co_name, code.co_firstlineno) == ("<lambda>", node.lineno) and is_inside


def _steps(code: CodeType) -> list[tuple[str, object]]:
    """Returns the bytecode of `code` as (operation, operand) pairs, normalized for comparison.

    The same function gives the same list whether it was defined in a file or in a notebook.
    """

    def operand(step: dis.Instruction) -> object:
        if isinstance(step.argval, CodeType):
            return _steps(step.argval)
        return None if step.opcode in dis.hasjrel else step.argval

    return [
        (step.opname.replace("METHOD", "ATTR"), operand(step))
        for step in dis.get_instructions(code)
        if step.opname not in ("PUSH_NULL", "EXTENDED_ARG", "NOP")
    ]


def _is_docstring(node: object) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
