"""Networks, algorithms, rules and losses that a user brings as Python.

A *source* says where code lies: `FILE.py:NAME` or `package.module:NAME`. It is loaded only where
the user of this process has named it (`run.own_code.loading`), and is then kept in a `Registry`
under an *own name*, `own-LABEL-DIGEST`. Configurations, logs and messages hold own names, which
have no path. Looking a name up never loads anything, so neither a member nor a stored run can make
a node run code.
"""

import hashlib
import importlib
import importlib.util
import inspect
import re
import sys
import sysconfig
import traceback
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import Final, Generic, NamedTuple, TypeVar

from p2pgan.errors import ConfigError, P2PGanError, nearest

Value = TypeVar("Value")

OWN: Final = "own"

LABEL_MAX: Final = 32
LINE_MAX: Final = 300
DIGEST_BYTES: Final = 4

_SOURCE: Final = re.compile(r".+\.py(:[^:/\\]*)?|[^\W\d][\w.]*:[^\W\d]\w*")
_OWN_NAME: Final = re.compile(rf"{OWN}-(?P<label>\w+)-(?P<digest>[0-9a-f]{{8}})", re.ASCII)
_PACKAGE: Final = Path(__file__).parent


class Brought(NamedTuple):
    """An object of a user's, and where it comes from."""

    value: object
    label: str
    """Its name in the user's code."""
    place: str
    """`FILE:LINE`, for errors."""


def is_source(text: str) -> bool:
    """Whether a text says where code lies."""
    return _SOURCE.fullmatch(text) is not None


def is_own(name: str) -> bool:
    """Whether a name in a configuration stands for a user's code, loaded or not."""
    return _OWN_NAME.fullmatch(name) is not None or is_source(name)


def own_name(label: str, content: str) -> str:
    """The name of a user's code in configurations.

    Args:
        label: what the user calls it.
        content: equal for code that does the same, on any machine.
    """
    plain = re.sub(r"\W+", "_", label, flags=re.ASCII).strip("_")[:LABEL_MAX] or "code"
    digest = hashlib.blake2b(content.encode(), digest_size=DIGEST_BYTES).hexdigest()
    return f"{OWN}-{plain}-{digest}"


def identity(name: str) -> str:
    """A name without the label, which is each user's choice; built-in names stay as they are."""
    found = _OWN_NAME.fullmatch(name)
    return name if found is None else f"{OWN}-{found['digest']}"


def one_line(text: str) -> str:
    """A name or a line of an outline, from anywhere, fit for a terminal and a message."""
    return ascii(text)[1:-1][:LINE_MAX]


class Registry(Generic[Value]):
    """The code of one kind that this process's user has brought, by own name.

    Args:
        what: the kind, such as "the networks".
        option: how a user names it on the command line.
    """

    def __init__(self, what: str, option: str) -> None:
        self._what, self._option = what, option
        self._values: dict[str, Value] = {}

    def add(self, name: str, value: Value) -> str:
        """Keeps a value under its own name, which is returned."""
        self._values[name] = self._values[identity(name)] = value
        return name

    def __contains__(self, name: str) -> bool:
        return identity(name) in self._values

    def __getitem__(self, name: str) -> Value:
        """The value of that name, or of another label with the same digest.

        Raises:
            ConfigError: if the user has brought none.
        """
        if name not in self:
            raise ConfigError(
                expected=f"your own copy of {self._what} `{one_line(name)}`",
                got="the name alone",
                at=self._option.partition("=")[0].removesuffix(" FILE.py:FUNCTION"),
                hint=f"name it with `{self._option}`, or as an argument in Python; code that a "
                "file of settings or another node names is never loaded",
            )
        return self._values.get(name, self._values[identity(name)])


def brought(value: object, at: str) -> Brought:
    """What a source stands for, which runs its file; or an object, with its place.

    Args:
        value: as the user of this process has given it.
        at: the option or argument that it was given as.
    Raises:
        ConfigError: if the file is not there, raises, or has nothing of that name.
    """
    if not isinstance(value, str):
        label = getattr(value, "__name__", "")
        return Brought(value, label, defined_at(value) or caller() or at)
    where, _, name = (f"{value}:" if value.endswith(".py") else value).rpartition(":")
    module = _from_file(where, at) if where.endswith(".py") else _imported(where, at)
    if not hasattr(module, name):
        names = [known for known, found in vars(module).items() if _is_offered(module, found)]
        names = [known for known in names if not known.startswith("_")]
        raise ConfigError(
            expected=f"`{where}:NAME`, with a name that it defines",
            got=f"`{name}`" if name else "no name",
            at=at,
            hint=nearest(name, names) or f"it defines {', '.join(names[:10]) or 'nothing'}",
        )
    found = getattr(module, name)
    return Brought(found, name, defined_at(found) or _assigned_at(module, name) or where)


def absolute(source: str) -> str:
    """A source that means the same in any working directory."""
    where, _, name = source.rpartition(":")
    return f"{Path(where).expanduser().absolute()}:{name}" if where.endswith(".py") else source


@contextmanager
def blamed(expected: str, place: str, hint: str = "") -> Iterator[None]:
    """While entered, what a user's code raises becomes one error that names its file and line.

    Args:
        expected, hint: of the error.
        place: named if no line of the user's is in the traceback.
    Raises:
        ConfigError: with the exception as its cause.
    """
    try:
        yield
    except P2PGanError:
        raise
    except (Exception, SystemExit) as error:
        said, at = str(error), _innermost(traceback.extract_tb(error.__traceback__))
        if isinstance(error, SyntaxError) and error.filename:
            said, at = error.msg, _place(error.filename, error.lineno)
        got = ": ".join([type(error).__name__, *said.strip().splitlines()[:1]])
        raise ConfigError(expected=expected, got=f"`{got}`", at=at or place, hint=hint) from error


def caller() -> str:
    """`FILE:LINE` of the user's code that has called p2pgan; empty if there is none."""
    return _innermost(traceback.extract_stack())


def _from_file(where: str, at: str) -> ModuleType:
    """Runs a file once for each content that it has. It can import its neighbors, as a script."""
    path = Path(where).expanduser().absolute()
    try:
        content = path.read_bytes()
    except OSError as error:
        beside = [other.name for other in path.parent.glob("*.py") if other != path]
        raise ConfigError(
            expected="a readable Python file",
            got=error.strerror or str(error),
            at=f"{at} {where}",
            hint=nearest(path.name, beside),
        ) from None
    name = f"_p2pgan_user_{hashlib.blake2b(bytes(path) + content, digest_size=8).hexdigest()}"
    if name not in sys.modules:
        spec = importlib.util.spec_from_file_location(name, path)
        assert spec is not None
        module = sys.modules[name] = importlib.util.module_from_spec(spec)
        _search_in(path.parent)
        try:
            with blamed("a file that can be imported", where):
                # Not by the loader, whose cached bytecode misses edits within one second.
                exec(compile(content, path, "exec"), vars(module))
        except BaseException:
            del sys.modules[name]
            raise
    return sys.modules[name]


def _imported(name: str, at: str) -> ModuleType:
    _search_in(Path.cwd())
    with blamed("a module that can be imported", f"{at} {name}", "a file is named `FILE.py:NAME`"):
        return importlib.import_module(name)


def _search_in(folder: Path) -> None:
    """Last of all places, so that no file there hides an installed package."""
    if str(folder) not in sys.path:
        sys.path.append(str(folder))


def _is_offered(module: ModuleType, value: object) -> bool:
    """Whether a module has defined a function itself, or made an object of ours."""
    if inspect.isfunction(value):
        return value.__module__ == module.__name__
    return type(value).__module__.startswith(f"{_PACKAGE.name}.")


def defined_at(value: object) -> str:
    """`FILE:LINE` of a function; empty for anything else."""
    code = getattr(value, "__code__", None)
    return _place(code.co_filename, code.co_firstlineno) if code else ""


def _assigned_at(module: ModuleType, name: str) -> str:
    with suppress(OSError, TypeError):
        for number, line in enumerate(inspect.getsourcelines(module)[0], 1):
            if re.match(rf"(class )?{re.escape(name)}\b", line):
                return _place(inspect.getfile(module), number)
    return ""


def _innermost(frames: traceback.StackSummary) -> str:
    """The last line that is neither ours, nor Python's, nor an installed package's."""
    others = (str(_PACKAGE), sysconfig.get_path("stdlib"), sysconfig.get_path("scripts"))
    for frame in reversed(frames):
        path = Path(frame.filename)
        is_installed = {"site-packages", "dist-packages"} & {*path.parts}
        is_generated = frame.filename.startswith(("<frozen", "<string"))
        if not (is_installed or is_generated or any(map(path.is_relative_to, others))):
            return _place(frame.filename, frame.lineno)
    return ""


def _place(file: str, line: int | None) -> str:
    with suppress(ValueError, OSError):
        file = str(Path(file).relative_to(Path.cwd()))
    return f"{file}:{line}"
