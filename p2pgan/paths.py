"""Paths of data sets and temporary runs, and the check against overwriting files."""

import os
from pathlib import Path

from p2pgan.errors import ConfigError, P2PGanError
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
    from platformdirs import user_cache_path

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
