"""Paths of data sets, temporary runs and nodes' images, and the check against overwriting files."""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from platformdirs import user_cache_path

from p2pgan.errors import ConfigError, DataError, P2PGanError
from p2pgan.files import made_whole, private
from p2pgan.temporary import temporary_folder

PathLike = str | os.PathLike[str]


def absolute(path: PathLike) -> Path:
    """Returns the absolute path, which stays valid if the working directory changes."""
    if not isinstance(path, str | os.PathLike):
        got = f"a value of the type `{type(path).__name__}`"  # type: ignore[unreachable]
        hint = "give a string or a `Path`; `train` takes several as separate arguments"
        raise ConfigError(expected="a path", got=got, at="data, or a PATH", hint=hint)
    if path == "":
        hint = "check for an unset shell variable, or write `.` for the working directory"
        raise ConfigError(expected="a path", got="an empty one", at="data, or a PATH", hint=hint)
    return Path(path).expanduser().absolute()


def temporary(name: str) -> Path:
    """Returns an unused path of that name, in a private folder that is removed at exit."""
    return temporary_folder() / name


def data_dir() -> Path:
    """Returns the folder of data sets: `P2PGAN_DATA_DIR`, or else the user's cache folder."""
    chosen = os.environ.get("P2PGAN_DATA_DIR", "").rstrip("\r\n")
    if chosen:
        return Path(chosen).expanduser()
    return user_cache_path("p2pgan", appauthor=False) / "data"


def check_free(out: Path, kind: type[P2PGanError], *, force: bool) -> None:
    """Refuses to write over a file, unless `--force` was given.

    Raises:
        kind: if the file exists.
    """
    if out.exists() and not force:
        raise kind(
            message="the file already exists",
            at=str(out),
            hint="pass `--force` to replace it",
        )


def usual_store() -> Path:
    """Returns the default folder for cached images, inside the user's cache directory."""
    return user_cache_path("p2pgan", appauthor=False) / "own"


def remember(run: Path, node: str, data: str) -> None:
    """Saves `data`, the path of a node's images, so that the run can be resumed without it.

    The path is private, so it goes into the user's cache instead of the run directory `run`.

    Raises:
        DataError: if the path cannot be saved.
    """
    note = _note(run, node)
    with suppress(OSError):  # `made_whole` says why
        note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with made_whole(note, DataError) as part, private(part) as file:
        file.write(os.fsencode(Path(data).expanduser().absolute()))


def remembered(run: Path, node: str) -> str | None:
    """Returns the path that `remember` stored on this machine, if any."""
    with suppress(OSError):
        return os.fsdecode(_note(run, node).read_bytes())
    return None


def _note(run: Path, node: str) -> Path:
    name = hashlib.blake2b(repr((str(run.resolve()), node)).encode(), digest_size=16).hexdigest()
    return usual_store() / "runs" / name
