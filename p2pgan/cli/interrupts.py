"""Handles Ctrl-C during start-up. This module is imported first, so it imports nothing slow."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final, NoReturn

from p2pgan.temporary import exit_at_once

EXIT_INTERRUPTED: Final = 130
"""The exit status that shells report for a command ended by SIGINT."""


@contextmanager
def ended_by_interrupt() -> Iterator[None]:
    """Makes SIGINT end the process at once and silently, unless the signal is ignored.

    Raising `KeyboardInterrupt` is not enough: libraries turn it into other errors during import.
    """
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield  # the caller's handler stays
        return
    signal.signal(signal.SIGINT, _end)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _end(number: int, frame: FrameType | None) -> NoReturn:
    del number, frame
    exit_at_once(EXIT_INTERRUPTED)
