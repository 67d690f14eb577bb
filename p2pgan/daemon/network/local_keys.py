"""The keys that a user's daemons on one machine make unasked, and by which they know each other.

Any user can connect to a loopback port. So a daemon on private images that is given no keys takes
them from a folder that only its own user can read.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from filelock import FileLock
from platformdirs import user_state_path

from p2pgan._system.secret_files import keep_secret
from p2pgan.daemon.network.keys import Keyring, is_local, provide
from p2pgan.errors import ConfigError

VISITOR: Final = "(visitor)"
"""The name of the key with which the user's commands call such daemons, as to join their run."""


def local_keys(nodes: Iterable[str]) -> Path:
    """Returns the user's key folder, after making the key pairs of `nodes` that it lacks.

    Raises:
        ConfigError: if the folder cannot be written, or a key pair in it is not usable.
    """
    folder = _folder()
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        keep_secret(folder)
        with FileLock(folder / ".lock"):
            provide("auto", folder, [*nodes, VISITOR])
    except OSError as error:
        raise ConfigError(
            message=f"cannot make the keys that keep other users out: {error.strerror or error}",
            at=str(folder),
            hint="make keys in another folder with `p2pgan keys new`, and name it with `--keys`",
        ) from None
    return folder


def visitor_keys(address: str) -> Keyring | None:
    """Returns the keys for calling the user's own daemon at `address`, if there can be one."""
    if not (_folder().is_dir() and is_local(address)):
        return None
    return Keyring(local_keys([]), VISITOR)


def _folder() -> Path:
    return user_state_path() / "p2pgan" / "keys"
