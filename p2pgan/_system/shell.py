"""Suits what a command prints to the shells of this system."""

import io
import re
import shlex
import sys
from collections.abc import Mapping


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
