"""Checks that the operating system can run `p2pgan up` and studies."""

import sys

from p2pgan.errors import ConfigError


def require_unix() -> None:
    """Raises a `ConfigError` on Windows, where `p2pgan up` and studies do not run."""
    if sys.platform == "win32":
        hint = "use WSL, or start each daemon with `p2pgan node start`, or use `p2pgan simulate`"
        raise ConfigError(
            message="`p2pgan up` and studies need Linux, macOS or WSL", at="Windows", hint=hint
        )
