"""Quotes a word for the shells of this system."""

import re
import shlex
import sys


def quoted(word: str) -> str:
    """Returns `word` as one argument. `cmd` and PowerShell have only double quotes in common."""
    if sys.platform == "win32":
        return word if re.fullmatch(r"[\w+=:./\\-]+", word) else '"' + word.replace('"', '""') + '"'
    return shlex.quote(word)
