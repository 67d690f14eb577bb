"""Ends a training command: handles a second Ctrl-C, prints the result, and sets the status."""

import os
import signal
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

import typer

from p2pgan.cli.interrupts import EXIT_INTERRUPTED
from p2pgan.cli.terminal import print_json
from p2pgan.temporary import exit_at_once
from p2pgan.text.escaping import printable, shell_word

if TYPE_CHECKING:
    from p2pgan.record.rundir import RunDirectory


@contextmanager
def second_interrupt_exits(command: str) -> Iterator[None]:
    """Makes a second Ctrl-C end the process at once. This is safe because saves are atomic."""
    from p2pgan.api.progress import on_first_interrupt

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
    directory: RunDirectory,
    summary: Mapping[str, Any],
    command: str,
    *,
    as_json: bool,
    with_pictures: bool = False,
) -> None:
    """Prints the result of a run, which `command` has trained, in a few lines or as JSON."""
    from p2pgan.results.saved import Run
    from p2pgan.views.terminal.overview import ending_lines

    if with_pictures:
        Run.open(directory.path).draw_pictures()
    if as_json:
        print_json(summary)
    else:
        for line in ending_lines(directory, summary, _following(directory, summary, command)):
            typer.echo(printable(line))


def _following(directory: RunDirectory, summary: Mapping[str, Any], command: str) -> str:
    from p2pgan.config.scorers import OF_SINGLE
    from p2pgan.record.problems import next_command
    from p2pgan.stored.summaries import outcome_in

    outcome = outcome_in(summary)
    is_saved = command != "simulate" or "virtual" in summary or directory.state.is_file()
    if outcome.state == "interrupted" and is_saved:
        return f"p2pgan {command} --resume {shell_word(directory.path)}"
    has_images = summary["real"]["samples"] and summary["scorer"] not in OF_SINGLE
    return next_command(outcome, directory.path, summary["model"] if has_images else "")


def exit_unless_well(summary: Mapping[str, Any]) -> None:
    """Exits with the status of the outcome in a run's `summary.json`, unless that is 0."""
    from p2pgan.stored.summaries import outcome_in

    if status := outcome_in(summary).status:
        raise typer.Exit(status)
