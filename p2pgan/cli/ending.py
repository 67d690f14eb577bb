"""Ends a training command: handles a second Ctrl-C, prints how to resume, and sets the status."""

import os
import signal
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import typer

from p2pgan._temporary import exit_at_once
from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.terminal import say
from p2pgan.text.escaping import printable, shell_word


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
        exit_at_once(EXIT_INTERRUPTED)

    def arm() -> None:
        if signal.getsignal(signal.SIGINT) != signal.SIG_IGN:
            signal.signal(signal.SIGINT, leave)

    token = on_first_interrupt.set(arm)
    try:
        yield
    finally:
        on_first_interrupt.reset(token)


def print_ending(
    summary: Mapping[str, Any], run: Path, *, as_json: bool, more: Sequence[str] = ()
) -> None:
    """Prints the outcome and the next command, or else the lines `more`. JSON has it already."""
    if as_json:
        return
    from p2pgan.config.scorers import OF_SINGLE
    from p2pgan.inspect._named import site_names
    from p2pgan.record._closing import next_command, outcome_lines, with_names
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.stored.summaries import outcome_in

    outcome = outcome_in(summary)
    lines = ["", *outcome_lines(with_names(outcome, site_names(RunDirectory(run))))]
    if more:
        lines += ["next:", *more]
    elif outcome.state != "interrupted":  # `exit_unless_well` then says how to continue
        has_images = summary.get("real", {}).get("samples")
        model = summary["model"] if has_images and summary.get("scorer") not in OF_SINGLE else ""
        lines.append(f"next: {next_command(outcome, run, model)}")
    typer.echo("\n".join(map(printable, lines)))


def exit_unless_well(summary: Mapping[str, Any], command: str, run: Path, *, is_told: bool) -> None:
    """Exits with the status of the run's outcome, unless that is 0.

    Args:
        summary: the content of the run's `summary.json`.
        command: the subcommand that can resume the run, such as `simulate`.
        run: the run directory.
        is_told: whether to print how to resume an interrupted run.
    """
    from p2pgan.stored.summaries import outcome_in

    outcome = outcome_in(summary)
    if outcome.state == "interrupted" and is_told:
        say(f"continue with: p2pgan {command} --resume {shell_word(run)}")
    if outcome.status:
        raise typer.Exit(outcome.status)
