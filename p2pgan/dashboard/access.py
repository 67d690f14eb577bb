"""What lets a browser reach the dashboard: its token and its host names."""

import re
import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final

from p2pgan.errors import ConfigError

_NAME: Final = re.compile(r"(\*\.)?[a-z0-9_-]+(\.[a-z0-9_-]+)*")


@dataclass(frozen=True, kw_only=True)
class Access:
    """The token and host names of one start of the dashboard.

    The token is stored nowhere, so a link never opens what a later dashboard shows.
    """

    token: str = field(default_factory=lambda: secrets.token_urlsafe(24))
    names: frozenset[str] = frozenset()
    """Further allowed host names. `*.example.org` matches all subdomains."""
    prefix: str | None = None
    """Path below which a proxy shows the page."""
    say: Callable[[str], None] = lambda line: None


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
