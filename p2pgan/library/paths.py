"""Where things lie: data sets, temporary runs, and files that must not replace others unasked."""

import atexit
import os
import shutil
import tempfile
from pathlib import Path

from p2pgan.errors import ConfigError, P2PGanError

PathLike = str | os.PathLike[str]


def absolute(path: PathLike) -> Path:
    """A path that means the same after the program has changed its working directory."""
    if path == "":
        hint = "a variable may be unset; write `.` for the working directory"
        raise ConfigError(expected="a path", got="an empty one", at="data, or a PATH", hint=hint)
    return Path(path).expanduser().absolute()


def temporary(name: str) -> Path:
    """A free path of that name, in a private folder that is removed when this process ends."""
    folder, owner = tempfile.mkdtemp(prefix="p2pgan-"), os.getpid()

    @atexit.register
    def remove() -> None:
        if os.getpid() == owner:  # a fork inherits the handler
            shutil.rmtree(folder, ignore_errors=True)

    return Path(folder) / name


def data_dir() -> Path:
    """Where data sets lie: `P2PGAN_DATA_DIR`, else the platform's cache folder of the user."""
    chosen = os.environ.get("P2PGAN_DATA_DIR", "").rstrip("\r\n")
    if chosen:
        return Path(chosen).expanduser()
    from platformdirs import user_cache_path

    return user_cache_path("p2pgan", appauthor=False) / "data"


def check_free(out: Path, kind: type[P2PGanError], *, force: bool) -> None:
    """Refuses to write over a file, unless `--force` was given.

    Raises:
        kind: if the file is there.
    """
    if out.exists() and not force:
        raise kind(
            expected="a file that is not there yet",
            got="an existing one",
            at=str(out),
            hint="pass `--force` to replace it",
        )
