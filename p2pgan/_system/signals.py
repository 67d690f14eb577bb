"""The signals that ask a process to stop."""

import signal
from typing import Final

ENDING: Final = [
    getattr(signal, name) for name in ("SIGTERM", "SIGHUP", "SIGBREAK") if hasattr(signal, name)
]
"""The signals of a scheduler, of a closed terminal and of Ctrl-Break under Windows."""


def stop_signals() -> list[signal.Signals]:
    """Returns the signals that stop a daemon. A hangup that `nohup` ignores is not among them."""
    usual = [signal.SIGINT, signal.SIGTERM]
    others = (number for number in ENDING if number not in usual)
    return [*usual, *(number for number in others if signal.getsignal(number) != signal.SIG_IGN)]
