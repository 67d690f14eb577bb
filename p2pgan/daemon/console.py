"""Prints a daemon's lines in a thread, so that a held terminal or a full pipe stops nothing."""

import logging
import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import copy_context
from typing import Final

from p2pgan.text.wording import count_text

WAITING_MAX: Final = 1000
"""Lines that are kept while the output is blocked. The oldest give way to further ones."""


@contextmanager
def unblocked[Shown](
    say: Callable[[Shown | str], None],
) -> Iterator[Callable[[Shown | str], None]]:
    """Yields a function that hands lines to `say` in order, and never waits for it.

    Leaving the context waits until the last lines are printed. Ctrl-C ends that wait.
    """
    console = _PendingLines(say)
    thread = threading.Thread(
        target=copy_context().run, args=[console.print_all], name="console", daemon=True
    )
    thread.start()
    try:
        yield console.add
    finally:
        console.close()
        thread.join()


@contextmanager
def notes_through(tell: Callable[[str], None]) -> Iterator[None]:
    """Hands the package's logged notes to `tell`, since a thread that prints one could block."""
    logger, handler = logging.getLogger("p2pgan"), _Notes(tell)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


class _Notes(logging.Handler):
    def __init__(self, tell: Callable[[str], None]) -> None:
        super().__init__()
        self._tell = tell

    def emit(self, record: logging.LogRecord) -> None:
        self._tell(record.getMessage())


class _PendingLines[Shown]:
    """The lines that wait to be printed."""

    def __init__(self, say: Callable[[Shown | str], None]) -> None:
        self._say, self._changed = say, threading.Condition()
        self._lines: deque[Shown | str] = deque(maxlen=WAITING_MAX)
        self._left_out, self._is_closed = 0, False

    def add(self, line: Shown | str) -> None:
        with self._changed:
            self._left_out += len(self._lines) == WAITING_MAX
            self._lines.append(line)
            self._changed.notify()

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify()

    def print_all(self) -> None:
        while (line := self._next()) is not None:
            with suppress(OSError, ValueError):  # the terminal, pipe or stream was closed
                self._say(line)

    def _next(self) -> Shown | str | None:
        """Waits for the next line. Returns `None` once no more will come."""
        with self._changed:
            self._changed.wait_for(lambda: self._lines or self._is_closed)
            left_out, self._left_out = self._left_out, 0
            if left_out:
                return f"note: left out {count_text(left_out, 'line')} while the output was blocked"
            return self._lines.popleft() if self._lines else None
