"""Prints notes, JSON, columns and log lines. Colors are used only on a terminal."""

import json
import sys
from collections.abc import Iterable, Sequence
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
import typer

from p2pgan.record.order import RecordClock
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from rich.console import Console
    from rich.table import Table

    from p2pgan.record.schema import Record
    from p2pgan.views.terminal.sentences import Weight

STYLES: Final[dict[Weight, str]] = {
    "warning": "bold yellow",
    "news": "bold",
    "progress": "",
    "detail": "dim",
}
"""The style for each record weight. No information is conveyed by color alone."""


def say(line: str) -> None:
    """Prints a line on stderr, where it does not mix with a command's results."""
    typer.echo(line, err=True)


def print_json(document: Any) -> None:
    """Prints a command's result as JSON, escaping non-ASCII characters if stdout is not UTF-8."""
    from p2pgan.config.scorers import worded
    from p2pgan.record.rundir import to_json

    document = worded(document)
    try:
        text = to_json(document)
        is_utf8 = (sys.stdout.encoding or "utf-8").lower() == "utf-8"
    except UnicodeEncodeError:  # a path with bytes of another encoding
        text, is_utf8 = json.dumps(msgspec.to_builtins(document)), False
    if not is_utf8:
        text = json.dumps(json.loads(text, parse_constant=lambda _: None), indent=2) + "\n"
    sys.stdout.write(text)


def print_columns(rows: Iterable[Sequence[object]]) -> None:
    """Prints aligned columns, with a dash for `None`. No cell is cut or wrapped."""
    cells = [["-" if cell is None else printable(str(cell)) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    typer.echo(
        "\n".join("  ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in cells)
    )


def print_whole(console: Console, table: Table) -> None:
    """Prints a table, and widens the console so that no cell is cut short."""
    whole = console.measure(table, options=console.options.update_width(sys.maxsize)).maximum
    console.width = max(console.width, whole)
    console.print(table)


def print_text(text: str) -> None:
    """Prints text, and highlights its warning lines."""
    from p2pgan.views.terminal.overview import WARNING

    print_lines(
        (line, "warning" if line.startswith(WARNING) else "progress") for line in text.splitlines()
    )


def print_lines(lines: Iterable[tuple[str, Weight]]) -> None:
    """Prints (line, importance) pairs, styling each line by its importance, such as `warning`.

    Nothing is styled if stdout is not a terminal, and no color is used with `NO_COLOR`.
    """
    console = _console()
    for line, weight in lines:
        if console is None:
            sys.stdout.write(f"{line}\n")
        else:
            # Names must not be read as markup or wrapped.
            console.print(
                line,
                style=STYLES[weight],
                soft_wrap=True,
                highlight=False,
                markup=False,
                emoji=False,
            )
    sys.stdout.flush()


@cache
def _console() -> Console | None:
    """Returns a console if stdout is a terminal. Otherwise `rich` is not imported."""
    if not sys.stdout.isatty():
        return None
    from rich.console import Console

    return Console()


class RecordPrinter:
    """Prints log records for `p2pgan logs tail`, one line each.

    Args:
        plain: whether to print raw kinds and fields instead of sentences.
        as_json: whether to print each record as one line of JSON.
        is_gan: whether the run is known to train a generator and a discriminator.
    """

    def __init__(self, *, plain: bool, as_json: bool, is_gan: bool = True) -> None:
        self._plain, self._as_json, self._is_gan = plain, as_json, is_gan

    def show(self, records: Iterable[Record], clock: RecordClock) -> None:
        """Prints records, using `clock` to format their times."""
        from p2pgan.record.schema import encode
        from p2pgan.views.terminal.sentences import line_in_words, weigh
        from p2pgan.views.terminal.tail import line_of

        if self._as_json:
            for record in records:
                sys.stdout.write(f"{encode(record.to_dict()).decode()}\n")
            sys.stdout.flush()
        elif self._plain:
            print_lines((line_of(record, clock), weigh(record)) for record in records)
        else:
            line = partial(line_in_words, is_gan=self._is_gan)
            print_lines((line(record, clock), weigh(record)) for record in records)
