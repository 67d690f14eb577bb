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
    """While entered, the first SIGINT or SIGTERM is noted. After it, SIGINT raises
    `KeyboardInterrupt` at once; SIGTERM does nothing more, since schedulers repeat it.

    Leaves a signal alone outside the main thread, where the program has a handler for it, and in a
    process that was told to ignore it, as shells tell those that they run in the background.
    """

    def __init__(self, on_noted: Callable[[], None]) -> None:
        """`on_noted` is called at the first signal."""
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
            with suppress(OSError):  # nobody may be left to read what it says
                self._on_noted()
        elif number == signal.SIGINT:
            raise KeyboardInterrupt


def _in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


@contextmanager
def deferred_sigterm() -> Iterator[None]:
    """A SIGTERM that an `Interrupt` notes in the block ends the process after the block.

    For simulations in a user's program, which must not go on to its next one.
    """

    def end() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(signal.SIGTERM)
        raise SystemExit(128 + signal.SIGTERM)  # the first process of a container outlives it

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
            expected="all processes to go on",
            got="SIGTERM, which comes when another has ended",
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
