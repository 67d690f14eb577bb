"""Ends a training command: handles a second Ctrl-C, prints how to resume, and sets the status."""

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import typer

from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.terminal import say
from p2pgan.text.escaping import shell_word


@contextmanager
def second_interrupt_exits(command: str) -> Iterator[None]:
    """Makes a second Ctrl-C end the process at once. This is safe because saves are atomic."""
    from p2pgan.library.progress import on_first_interrupt

    def leave(*_: object) -> None:
        line = f"\nStopped at once. `p2pgan {command} --resume RUN` continues from the last save.\n"
        with suppress(OSError):
            if sys.stderr.isatty():
                os.write(2, b"\x1b[?25h")  # shows the cursor, which the bar has hidden
            os.write(2, line.encode())
        os._exit(EXIT_INTERRUPTED)

    def arm() -> None:
        if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
            signal.signal(signal.SIGINT, leave)

    token = on_first_interrupt.set(arm)
    try:
        yield
    finally:
        on_first_interrupt.reset(token)


def exit_unless_well(summary: Mapping[str, Any], command: str, run: Path, *, is_told: bool) -> None:
    """Exits with status 130 if the run was interrupted, and with 1 if it has no usable result.

    Args:
        summary: the content of the run's `summary.json`.
        command: the subcommand that can resume the run, such as `simulate`.
        run: the run directory.
        is_told: whether to print how to resume an interrupted run.
    """
    if summary["interrupted"]:
        if is_told:
            say(f"continue with: p2pgan {command} --resume {shell_word(run)}")
        raise typer.Exit(EXIT_INTERRUPTED)
    is_untrained = summary.get("minutes") and not summary["iterations"]
    are_apart = (summary.get("final") or {}).get("apart")
    if is_untrained or are_apart or "diverged" in summary.get("unusable", {}).values():
        raise typer.Exit(1)
