"""Suits what a command prints to the shells of this system."""

import io
import os
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path


def open_closed_streams() -> None:
    """Points each standard stream that was closed at the start, as by `>&-`, to the null device.

    The next file or socket would otherwise get its number, and with it all that a library prints.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            stream = Path(os.devnull).open(mode, encoding="utf-8")  # noqa: SIM115 - it stays open
            os.set_inheritable(stream.fileno(), True)
            setattr(sys, name, stream)


def encode_any_text(environment: Mapping[str, str]) -> None:
    """Lets the standard streams take characters such as ε, whatever the locale.

    Windows would write files and pipes in a legacy code page, and gets UTF-8.
    """
    for stream in (sys.stdout, sys.stderr):
        if not isinstance(stream, io.TextIOWrapper):
            continue
        if sys.platform == "win32":
            encoding = None if environment.get("PYTHONIOENCODING") else "utf-8"
            stream.reconfigure(encoding=encoding, errors="backslashreplace")
        elif stream.errors == "strict":
            stream.reconfigure(errors="backslashreplace")


def quoted(word: str) -> str:
    """Returns `word` as one argument. `cmd` and PowerShell have only double quotes in common."""
    if sys.platform == "win32":
        return word if re.fullmatch(r"[\w+=:./\\-]+", word) else '"' + word.replace('"', '""') + '"'
    return shlex.quote(word)
