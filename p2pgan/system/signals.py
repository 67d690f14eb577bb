"""The signals that ask a process to stop, at once or at the end of a round."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from types import FrameType, TracebackType
from typing import Any, Final, Self

from p2pgan.errors import RankLostError

ENDING: Final = [
    getattr(signal, name) for name in ("SIGTERM", "SIGHUP", "SIGBREAK") if hasattr(signal, name)
]
"""The signals of a scheduler, of a closed terminal and of Ctrl-Break under Windows."""


@contextmanager
def stopped_by_signals(stop: Callable[[str], None], abort: Callable[[], None]) -> Iterator[None]:
    """Calls `stop` at the first stop signal, with its reason, and `abort` at any later Ctrl-C.

    A hangup that `nohup` ignores stays ignored. Outside the main thread, nothing is handled.
    """
    is_stopping = False

    def on_signal(number: int, _frame: object) -> None:
        nonlocal is_stopping
        is_first, is_stopping = not is_stopping, True
        if is_first:
            stop("interrupted" if number == signal.SIGINT else "terminated")
        elif number == signal.SIGINT:
            abort()

    heard = (number for number in ENDING if signal.getsignal(number) != signal.SIG_IGN)
    is_main = threading.current_thread() is threading.main_thread()
    numbers = {signal.SIGINT, signal.SIGTERM, *heard} if is_main else ()
    before = {number: signal.signal(number, on_signal) for number in numbers}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


@dataclass
class _Outside:
    """A SIGTERM handler that calls `action`, for the time before and after the training rounds.

    During the rounds, an `Interrupt` replaces it and only sets `is_due` when the signal arrives.
    """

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
        """Whether a stop signal, such as Ctrl-C or SIGTERM, has arrived and was deferred."""
        return self._noted

    def check(self) -> None:
        """Raises `KeyboardInterrupt` if a stop signal has arrived. Call it between rounds."""
        if self._noted:
            raise KeyboardInterrupt

    def __enter__(self) -> Self:
        usual = {signal.SIGINT: signal.default_int_handler} | dict.fromkeys(ENDING, signal.SIG_DFL)
        if _in_main_thread():
            for number, default in usual.items():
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
    """Ends the process after the `with` block if a simulation in it was stopped by SIGTERM.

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
    """Turns SIGTERM into an error within the `with` block, in the process numbered `rank`.

    `torchrun` sends SIGTERM to all its processes when one of them dies. During training rounds,
    `Interrupt` handles the signal instead, and a dead process is noticed by its closed connections.
    After a `RankLostError`, SIGTERM is ignored so that the error can be reported. Does nothing
    outside the main thread.

    Raises:
        RankLostError: at the first SIGTERM, wherever the code is at that moment.
    """

    def end() -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        raise RankLostError(
            message="stopped by SIGTERM; `torchrun` sends it when another process of the run dies",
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
