"""Defers stop signals to the end of a round, so that the saved state is consistent."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import FrameType, TracebackType
from typing import Any, Final, Self

from p2pgan.errors import RankLostError

ENDING: Final = [getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name)]
"""The signals of a scheduler and of a closed terminal, which stop a run as Ctrl-C does."""


@dataclass
class _Outside:
    """Handles SIGTERM before and after the rounds, and gives way to an `Interrupt` during them."""

    action: Callable[[], None]
    is_due: bool = False
    """Whether an `Interrupt` has noted a SIGTERM."""

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self.action()


class Interrupt:
    """Defers SIGINT and SIGTERM while the context is entered.

    The first signal is only noted. After it, SIGINT raises `KeyboardInterrupt` at once. A further
    SIGTERM does nothing, since schedulers repeat it.

    A signal is not deferred outside the main thread, if the program has its own handler for it, or
    if the process ignores it, as a shell's background jobs do.
    """

    def __init__(self, on_noted: Callable[[], None]) -> None:
        """Takes a callback, `on_noted`, that is called at the first signal."""
        self._on_noted = on_noted
        self._noted = False
        self._before: dict[int, Any] = {}

    @property
    def is_noted(self) -> bool:
        """Whether a signal has arrived, perhaps too late to shorten the run."""
        return self._noted

    def check(self) -> None:
        """Raises `KeyboardInterrupt` if a signal has been noted; to be called between rounds."""
        if self._noted:
            raise KeyboardInterrupt

    def __enter__(self) -> Self:
        usual = {signal.SIGINT: signal.default_int_handler} | dict.fromkeys(ENDING, signal.SIG_DFL)
        for number, default in usual.items() if _in_main_thread() else ():
            handler = signal.getsignal(number)
            if handler is default or isinstance(handler, _Outside):
                self._before[number] = handler
                signal.signal(number, self._note)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def _note(self, number: int, frame: FrameType | None) -> None:
        if isinstance(outside := self._before[number], _Outside):
            outside.is_due = True
        if not self._noted:
            self._noted = True
            with suppress(OSError):  # the terminal may already be closed
                self._on_noted()
        elif number == signal.SIGINT:
            raise KeyboardInterrupt


def _in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


@contextmanager
def deferred_sigterm() -> Iterator[None]:
    """Ends the process after the block if an `Interrupt` noted a SIGTERM during it.

    This keeps a user's program from starting its next simulation after a SIGTERM.
    """

    def end() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
        raise SystemExit(128 + signal.SIGTERM)  # PID 1 of a container ignores the signal

    if not _in_main_thread() or signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL:
        yield
        return
    outside = _Outside(end)
    taken = [number for number in ENDING if signal.getsignal(number) is signal.SIG_DFL]
    for number in taken:
        signal.signal(number, outside)
    try:
        yield
    finally:
        for number in taken:
            signal.signal(number, signal.SIG_DFL)
    if outside.is_due:
        end()


@contextmanager
def terminable(rank: int) -> Iterator[None]:
    """Turns SIGTERM into an error: `torchrun` sends it to all ranks when it has lost one.

    During the rounds an `Interrupt` takes the signal, and a lost rank shows by its closed
    connections. A rank that has lost another ignores SIGTERM, so that it can report the error. Does
    nothing outside the main thread.

    Raises:
        RankLostError: at the first SIGTERM, between two instructions.
    """

    def end() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        raise RankLostError(
            message="this process received SIGTERM, which `torchrun` sends when another one ends",
            at=f"rank {rank}",
        )

    if not _in_main_thread():
        yield
        return
    before = signal.signal(signal.SIGTERM, _Outside(end))
    try:
        yield
    except RankLostError:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        raise
    except BaseException:
        signal.signal(signal.SIGTERM, before)
        raise
    signal.signal(signal.SIGTERM, before)
