"""What a site remembers of its runs, whatever becomes of their folders.

The notes are in the user's folder for the state of programs, and only that user can read them.
"""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from platformdirs import user_state_path

from p2pgan.errors import RecordError
from p2pgan.files import write_atomic


class Note:
    """One text, which is found again by the words that say what it is about."""

    def __init__(self, kind: str, *about: str) -> None:
        name = hashlib.blake2b(repr(about).encode(), digest_size=16).hexdigest()
        self.path: Path = user_state_path("p2pgan", appauthor=False) / kind / name

    def read(self) -> str:
        """Returns the text, or "" if there is none."""
        with suppress(OSError):
            return os.fsdecode(self.path.read_bytes())
        return ""

    def write(self, text: str) -> None:
        """Replaces the text. Raises `RecordError` if that fails."""
        with suppress(OSError):  # the write says why
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomic(self.path, os.fsencode(text), RecordError)
