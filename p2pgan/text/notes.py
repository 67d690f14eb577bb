"""Logs notes on how a file was interpreted, as warnings of the logger `p2pgan` (on stderr)."""

import logging
from functools import lru_cache

from p2pgan.text.escaping import printable


@lru_cache(maxsize=1024)
def note(text: str, at: str) -> None:
    """Logs a warning about how the file `at` was interpreted. A repeated warning is skipped."""
    logging.getLogger("p2pgan").warning("note: %s - at %s", printable(text), printable(at))
