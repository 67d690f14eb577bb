"""Checks that the operating system can run daemons."""

import sys

from p2pgan.errors import ConfigError


def require_unix() -> None:
    """Raises a `ConfigError` on Windows, which lacks the sockets and signals of a daemon."""
    if sys.platform == "win32":
        hint = "use WSL, or simulate the nodes with `p2pgan train` or `p2pgan simulate`"
        raise ConfigError(
            message="networked nodes need Linux, macOS or WSL", at="Windows", hint=hint
        )
