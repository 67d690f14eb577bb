"""Loads and names the networks, algorithms, rules and losses that a user writes in Python.

A *source* says where code is: `FILE.py:NAME` or `package.module:NAME`. It is loaded only if the
user of this process has named it (`plan.own_code.loading`), and is then kept in a `Registry` under
an *own name*, `own-LABEL-DIGEST`. Configurations, logs and messages hold own names, which have no
path. Looking a name up never loads anything, so neither a peer nor a stored run can make a node run
code.
"""

import hashlib
import importlib
import importlib.util
import inspect
import re
import sys
import sysconfig
import traceback
from annotationlib import Format
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import ModuleType
from typing import Final, NamedTuple

from p2pgan.errors import ConfigError, P2PGanError, nearest
from p2pgan.text.reading import read_bytes

OWN: Final = "own"

LABEL_MAX: Final = 32
LINE_MAX: Final = 300
DIGEST_BYTES: Final = 4

_SOURCE: Final = re.compile(r".+\.py(:[^:/\\]*)?|[^\W\d][\w.]*:[^\W\d]\w*")
_OWN_NAME: Final = re.compile(rf"{OWN}-(?P<label>\w+)-(?P<digest>[0-9a-f]{{8}})", re.ASCII)
_PACKAGE: Final = Path(__file__).parent


class Brought(NamedTuple):
    """An object loaded from the user's Python code, with its name and where it is defined."""

    value: object
    label: str
    """Its name in the user's code."""
    place: str
    """`FILE:LINE`, for errors."""


def is_source(text: str) -> bool:
    """Returns whether the text has the form `FILE.py:NAME` or `package.module:NAME`."""
    return _SOURCE.fullmatch(text) is not None


def is_own(name: str) -> bool:
    """Returns whether a name in a configuration refers to user code, loaded or not."""
    return _OWN_NAME.fullmatch(name) is not None or is_source(name)


def own_name(label: str, content: str) -> str:
    """Returns the name by which settings and logs refer to a piece of the user's code.

    It has the form `own-LABEL-DIGEST`, where DIGEST is a hash of `content`.

    Args:
        label: the user's name for the code.
        content: the text to hash. It must be equal for equivalent code on any machine.
    """
    plain = re.sub(r"\W+", "_", label, flags=re.ASCII).strip("_")[:LABEL_MAX] or "code"
    digest = hashlib.blake2b(content.encode(), digest_size=DIGEST_BYTES).hexdigest()
    return f"{OWN}-{plain}-{digest}"


def identity(name: str) -> str:
    """Reduces a user-code name `own-LABEL-DIGEST` to `own-DIGEST`; other names are unchanged.

    The same code then compares equal, whatever label each user has given it.
    """
    match = _OWN_NAME.fullmatch(name)
    return name if match is None else f"{OWN}-{match['digest']}"


def label_in(name: str) -> str:
    """Reduces a user-code name `own-LABEL-DIGEST` to `LABEL`; other names are unchanged."""
    match = _OWN_NAME.fullmatch(name)
    return name if match is None else match["label"]


def one_line(text: str) -> str:
    """Escapes and truncates untrusted text, so that it is safe in a terminal or a message."""
    return ascii(text)[1:-1][:LINE_MAX]


class Registry[Value]:
    """Holds the user-written objects of one kind, such as losses, that this process has loaded.

    They are stored under names of the form `own-LABEL-DIGEST` (see `own_name`).

    Args:
        what: the kind of object, for error messages, such as "the networks".
        option: the command-line option that loads such an object, for hints.
    """

    def __init__(self, what: str, option: str) -> None:
        self._what, self._option = what, option
        self._values: dict[str, Value] = {}

    def add(self, name: str, value: Value) -> str:
        """Stores a user's object under `name` (made by `own_name`), and returns that name."""
        self._values[name] = self._values[identity(name)] = value
        return name

    def __contains__(self, name: str) -> bool:
        return identity(name) in self._values

    def __getitem__(self, name: str) -> Value:
        """Returns the user's object with this `own-LABEL-DIGEST` name. Only the digest must match.

        Raises:
            ConfigError: if the user has not loaded that code.
        """
        if name not in self:
            raise ConfigError(
                message=f"the run uses custom Python code that is not loaded: you need your own "
                f"copy of {self._what} `{one_line(name)}`",
                at=self._option.partition("=")[0].removesuffix(" FILE.py:FUNCTION"),
                hint=f"pass it with `{self._option}`, or as an argument in Python; for safety, "
                "p2pgan never loads code just because a settings file or another node names it",
            )
        return self._values.get(name, self._values[identity(name)])


def brought(value: object, at: str) -> Brought:
    """Returns an object of the user's code with its name and location, importing it if needed.

    Args:
        value: the object itself, or `FILE.py:NAME` or `package.module:NAME`. Importing runs that
            code, so the value must come from the local user and never from a peer.
        at: the option or argument that `value` was given as, for error messages.
    Raises:
        ConfigError: if the file is missing, raises, or does not define the name.
    """
    if not isinstance(value, str):
        label = getattr(value, "__name__", "")
        return Brought(value, label, defined_at(value) or caller() or at)
    where, _, name = (f"{value}:" if value.endswith(".py") else value).rpartition(":")
    module = _from_file(where, at) if where.endswith(".py") else _imported(where, at)
    if not hasattr(module, name):
        names = [known for known, member in vars(module).items() if _is_offered(module, member)]
        names = [known for known in names if not known.startswith("_")]
        raise ConfigError(
            message=f"`{where}` does not define `{name}`"
            if name
            else f"no name follows the file: write `{where}:NAME` to choose an object in it",
            at=at,
            hint=nearest(name, names) or f"it defines {', '.join(names[:10]) or 'nothing'}",
        )
    member = getattr(module, name)
    return Brought(member, name, defined_at(member) or _assigned_at(module, name) or where)


def absolute(source: str) -> str:
    """Makes the path in `FILE.py:NAME` absolute. `package.module:NAME` is returned unchanged."""
    where, _, name = source.rpartition(":")
    return f"{Path(where).expanduser().absolute()}:{name}" if where.endswith(".py") else source


@contextmanager
def blamed(expected: str, place: str, hint: str = "") -> Iterator[None]:
    """Turns an exception in the `with` block into a `ConfigError` at the user's file and line.

    Args:
        expected: what the user's code should have been, such as "a file that can be imported".
        place: the error's location if the traceback has no line of user code.
        hint: what the user can do about it.
    Raises:
        ConfigError: with the exception as its cause.
    """
    try:
        yield
    except P2PGanError:
        raise
    except (Exception, SystemExit) as error:
        reason, at = str(error), _innermost(traceback.extract_tb(error.__traceback__))
        if isinstance(error, SyntaxError) and error.filename:
            reason, at = error.msg, _place(error.filename, error.lineno)
        got = ": ".join([type(error).__name__, *reason.strip().splitlines()[:1]])
        raise ConfigError(expected=expected, got=f"`{got}`", at=at or place, hint=hint) from error


def caller() -> str:
    """Returns `FILE:LINE` of the user code that called p2pgan, or "" if there is none."""
    return _innermost(traceback.extract_stack())


def _from_file(where: str, at: str) -> ModuleType:
    """Imports the Python file at `where`, unless the same content is already imported.

    Like a script, the file can import other files in its folder. `at` is the option that named it,
    for error messages.
    """
    path = Path(where).expanduser().absolute()
    try:
        content = read_bytes(path, ConfigError)
    except ConfigError as error:
        beside = [other.name for other in path.parent.glob("*.py") if other != path]
        raise error.changed(at=f"{at} {where}", hint=nearest(path.name, beside)) from None
    name = f"_p2pgan_user_{hashlib.blake2b(bytes(path) + content, digest_size=8).hexdigest()}"
    if name not in sys.modules:
        spec = importlib.util.spec_from_file_location(name, path)
        assert spec is not None
        module = sys.modules[name] = importlib.util.module_from_spec(spec)
        _search_in(path.parent)
        try:
            with blamed("a file that can be imported", where):
                # The standard loader is avoided: its bytecode cache misses edits within one second.
                exec(compile(content, path, "exec"), vars(module))
        except BaseException:
            del sys.modules[name]
            raise
    return sys.modules[name]


def _imported(name: str, at: str) -> ModuleType:
    _search_in(Path.cwd())
    with blamed(
        "a module that can be imported", f"{at} {name}", "for a file, write `FILE.py:NAME`"
    ):
        return importlib.import_module(name)


def _search_in(folder: Path) -> None:
    """Adds a folder to the end of `sys.path`, so that its files cannot
    shadow installed packages."""
    if str(folder) not in sys.path:
        sys.path.append(str(folder))


def _is_offered(module: ModuleType, value: object) -> bool:
    """Returns whether to suggest `value` when the user asks for a name that `module` lacks.

    Functions defined in that module and instances of p2pgan's classes are suggested.
    """
    if inspect.isfunction(value):
        return value.__module__ == module.__name__
    return type(value).__module__.startswith(f"{_PACKAGE.name}.")


def signature_of_code(function: Callable[..., object]) -> inspect.Signature:
    """Returns a user's function's signature, whose annotations may name what is never imported."""
    return inspect.signature(function, annotation_format=Format.FORWARDREF)


def defined_at(value: object) -> str:
    """Returns `FILE:LINE` of a function, or "" for any other object."""
    code = getattr(value, "__code__", None)
    return _place(code.co_filename, code.co_firstlineno) if code else ""


def _assigned_at(module: ModuleType, name: str) -> str:
    with suppress(OSError, TypeError):
        for number, line in enumerate(inspect.getsourcelines(module)[0], 1):
            if re.match(rf"(class )?{re.escape(name)}\b", line):
                return _place(inspect.getfile(module), number)
    return ""


def _innermost(frames: traceback.StackSummary) -> str:
    """Returns `FILE:LINE` of the last frame outside p2pgan, Python and installed packages."""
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
