"""Checks that the operating system can run daemons."""

import sys

from p2pgan.errors import ConfigError


def require_unix() -> None:
    """Raises a `ConfigError` on Windows, which lacks the sockets and signals of a daemon."""
    if sys.platform == "win32":
        hint = "`p2pgan train` and `p2pgan simulate` work here"
        raise ConfigError(message="daemons need Linux, macOS or WSL", at="Windows", hint=hint)
