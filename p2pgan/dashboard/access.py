"""The dashboard's token, ports and host names, stored so that links survive a restart."""

import os
import re
import secrets
import tempfile
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final

import msgspec

from p2pgan._system.replacing import replace_file
from p2pgan._system.secret_files import exposure, is_ours, keep_secret
from p2pgan.errors import ConfigError

PORTS_MAX: Final = 16
"""Ports remembered for one user's concurrent dashboards."""

_NAME: Final = re.compile(r"(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*")


def _new_token() -> str:
    return secrets.token_urlsafe(24)


class _Kept(msgspec.Struct):
    token: Annotated[str, msgspec.Meta(pattern=r"\A[A-Za-z0-9_-]{32,}\Z")]
    ports: list[Annotated[int, msgspec.Meta(ge=1, le=65535)]]


@dataclass(kw_only=True)
class Access:
    """The token, ports and host names with which a browser can reach the dashboard.

    The token and ports can be saved in a file, so that bookmarks still work after a restart.
    """

    token: str = field(default_factory=_new_token)
    ports: list[int] = field(default_factory=list)
    """The ports to try, in order, if the user asks for none."""
    names: frozenset[str] = frozenset()
    """Further allowed host names. `*.example.org` matches all subdomains."""
    prefix: str | None = None
    """Path below which a proxy shows the page."""
    file: Path | None = None
    """The file that stores the token and ports; `None` to store nothing."""
    warn: Callable[[str], None] = lambda line: None

    def recall(self, *, renew: bool = False) -> None:
        """Loads the ports and the access token that an earlier dashboard saved.

        The saved token is not used if `renew` is set, or if other users could read the file.
        """
        if self.file is None:
            return
        try:
            kept = msgspec.json.decode(self.file.read_bytes(), type=_Kept)
            is_private = _is_private(self.file)
        except (FileNotFoundError, NotADirectoryError):
            return
        except (OSError, ValueError, msgspec.DecodeError):
            self.warn(f"cannot read {self.file}; using a new token and port")
            return
        self.ports = kept.ports
        if not is_private:
            self.warn(f"other users could read {self.file}; using a new token")
        elif not renew:
            self.token = kept.token

    def keep(self, port: int | None) -> None:
        """Saves the access token and `port`, so that the next dashboard can use the same URL.

        Pass `None` if the user chose the port; only automatically chosen ports are remembered.
        """
        if self.file is None:
            return
        if port is not None and port not in self.ports:
            self.ports = [*self.ports[: PORTS_MAX - 1], port]
        if port is not None and port != self.ports[0]:
            self.warn(f"the usual port {self.ports[0]} is taken; using port {port}")
        try:
            self.file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor, part = tempfile.mkstemp(dir=self.file.parent)
            with os.fdopen(descriptor, "wb") as written:
                keep_secret(Path(part))
                written.write(msgspec.json.encode(_Kept(self.token, self.ports)))
            replace_file(Path(part), self.file)
        except OSError as error:
            self.warn(f"cannot write {self.file}: {error.strerror}; links may break on restart")


def _is_private(file: Path) -> bool:
    return is_ours(file.stat()) and not exposure(file)


def host_names(given: Iterable[str]) -> frozenset[str]:
    """Validates and normalizes the values of `--allow-host`.

    Raises:
        ConfigError: for anything but a host name, or `*.` and a domain.
    """
    names = [name.lower().removesuffix(".") for name in given]
    for name in names:
        if not _NAME.fullmatch(name):
            raise ConfigError(
                expected="a host name, without scheme, port or path",
                got=f"`{name}`",
                at="--allow-host",
                hint="write a name such as `gpu7.example.org` or `*.example.org`",
            )
    return frozenset(names)
