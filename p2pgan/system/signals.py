"""The signals that ask a process to stop."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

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
