"""Assembles the `p2pgan` command from its subcommands.

Commands import slow modules themselves, so that help, lists and completion answer at once.
"""

import errno
import io
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from p2pgan import __version__
from p2pgan.cli import (
    compare,
    config,
    dashboard,
    data,
    doctor,
    keys,
    logs,
    node,
    overlay,
    results,
    runs,
    sample,
    score,
    simulate,
    up,
)
from p2pgan.cli.command_set import command_set
from p2pgan.cli.options import rejoined
from p2pgan.cli.terminal import say
from p2pgan.errors import CheckFailed, P2PGanError, out_of_memory
from p2pgan.system.limits import limit_threads
from p2pgan.system.shell import encode_any_text, open_closed_streams

EXIT_FAILED = 1

TRAIN, RESULTS, PREPARE, DEPLOY = "Train", "Results", "Prepare", "Several machines"

_PACKAGE = Path(__file__).parents[1]
_MANUAL = (_PACKAGE if (_PACKAGE / "docs").is_dir() else _PACKAGE.parent) / "docs"
"""The manual's folder: inside the package in a wheel, and beside it in a checkout."""

_USES = """\b
1. Run daemons, on this machine or on a server at each site:
     p2pgan up --nodes 3
     p2pgan node start --overlay group.json --data PATH
2. Simulate an overlay, with its machines, links and faults:
     p2pgan simulate --clock virtual --overlay two-clusters-10
3. Inspect the log of either:
     p2pgan logs report RUN"""

app = command_set(
    "Train one image generator (a GAN) on the images of many sites, by gossip between peers.\n\n"
    + _USES,
    name="p2pgan",
    epilog="\b\nA first run: p2pgan simulate quickstart\nYour own images: p2pgan train PATH\n"
    f"The manual: {_MANUAL}",
    context_settings={"help_option_names": ["-h", "--help"]},
    pretty_exceptions_enable=False,
)
app.command(rich_help_panel=TRAIN)(simulate.train)
app.command(rich_help_panel=TRAIN)(simulate.simulate)
app.command(rich_help_panel=TRAIN)(compare.compare)
app.command(rich_help_panel=TRAIN)(up.up)

app.command(rich_help_panel=RESULTS)(runs.runs)
app.command(rich_help_panel=RESULTS)(dashboard.dashboard)
app.command(rich_help_panel=RESULTS)(sample.sample)
app.command(rich_help_panel=RESULTS)(score.score)
app.command(rich_help_panel=RESULTS)(results.audit)
app.command(rich_help_panel=RESULTS)(results.verdicts)
app.command(rich_help_panel=RESULTS)(results.export)
app.command(rich_help_panel=RESULTS)(score.personalise)
app.command("personalize", hidden=True)(score.personalise)
app.command(rich_help_panel=RESULTS)(results.withdraw)
app.add_typer(logs.app, name="logs", rich_help_panel=RESULTS)

app.command(rich_help_panel=PREPARE)(config.recipes)
app.command(rich_help_panel=PREPARE)(config.config)
app.add_typer(data.app, name="data", rich_help_panel=PREPARE)
app.add_typer(overlay.app, name="overlay", rich_help_panel=PREPARE)

app.command(rich_help_panel=DEPLOY)(doctor.doctor)
app.add_typer(keys.app, name="keys", rich_help_panel=DEPLOY)
app.add_typer(node.app, name="node", rich_help_panel=DEPLOY)


def _print_version(wanted: bool) -> None:
    if wanted:
        typer.echo(f"p2pgan {__version__}")
        raise typer.Exit


@app.callback()
def _options(
    version: Annotated[
        bool,
        typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version."),
    ] = False,
) -> None:
    """Declares the global options, such as `--version`, that come before the subcommand."""


class _Remarks(io.FileIO):
    """A stream for stderr that ignores write errors, so a closed terminal does not end a run."""

    def write(self, data: Any) -> int:
        with suppress(OSError):
            super().write(data)
        return len(data)


def _takes_bytes(stream: object) -> bool:
    """Returns whether a text stream ends in a plain file, which a console of Windows does not."""
    buffer = getattr(stream, "buffer", None)
    return isinstance(getattr(buffer, "raw", buffer), io.FileIO)


def _run() -> None:
    """Runs the command. Running out of memory becomes a `P2PGanError`."""
    try:
        app(prog_name="p2pgan")  # also when it runs as `python -m p2pgan`
    except Exception as error:
        if (worded := out_of_memory(error)) is None:
            raise
        raise worded from None


def main() -> None:
    """Runs the command line. A `P2PGanError` becomes one line on stderr and exit status 1."""
    # OpenMP threads that busy-wait slow small models down up to a hundredfold when another
    # multithreaded program is running. Torch reads this variable when it is imported.
    os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")
    limit_threads(os.environ)
    os.environ.update(rejoined(os.environ))
    open_closed_streams()
    encode_any_text(os.environ)
    if sys.stderr is sys.__stderr__ and sys.stderr and _takes_bytes(sys.stderr):
        raw, encoding = _Remarks(2, "w", closefd=False), sys.stderr.encoding
        sys.stderr = io.TextIOWrapper(raw, encoding, "backslashreplace", write_through=True)
    try:
        _run()
    except P2PGanError as error:
        if isinstance(error, CheckFailed):
            say(error.story)
        say(f"p2pgan: {error}")
        sys.exit(EXIT_FAILED)
    except UnicodeEncodeError as error:
        say(
            f"p2pgan: this system's locale cannot write {error.object!a} (hint: set `PYTHONUTF8=1`)"
        )
        sys.exit(EXIT_FAILED)
    except BrokenPipeError:
        # The reader has closed the pipe, as `head` does.
        sys.stderr.close()
        sys.exit(EXIT_FAILED)
    except OSError as error:
        if error.filename is not None:
            say(f"p2pgan: cannot use this path: {error.strerror} - at {error.filename!r}")
            sys.exit(EXIT_FAILED)
        if error.errno != errno.ENOSPC:
            raise
        say(f"p2pgan: cannot write the output: {error.strerror} - at stdout")
        # Flushing the buffer at exit would fail again, with a traceback.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(EXIT_FAILED)
