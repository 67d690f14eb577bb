"""The formats of `p2pgan logs export`."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from p2pgan.errors import RecordError
from p2pgan.files import made_whole
from p2pgan.record.rundir import Log
from p2pgan.system.files import entries_of
from p2pgan.views.exports.tables import write_csv, write_parquet
from p2pgan.views.exports.tensorboard import write_events
from p2pgan.views.exports.trace import write_trace
from p2pgan.views.sharing import Sharing

FORMATS: Final[Mapping[str, tuple[Callable[[Log, Path], int], str]]] = {
    "csv": (write_csv, "record"),
    "parquet": (write_parquet, "record"),
    "chrome-trace": (write_trace, "event"),
    "tensorboard": (write_events, "value"),
}
"""Each format's writer, and the noun for the items that it counts."""


def export(log: Log, format: str, out: Path) -> tuple[int, str]:
    """Converts a log to `format` and writes it atomically to `out`, a new path or an empty folder.

    Returns how many items were written and what they are called, such as `(120, "record")`.

    Raises:
        RecordError: if `out` exists already, the log cannot be read, or the write fails.
        ConfigError: if the format needs an optional package that is missing.
    """
    if out.exists() and not (out.is_dir() and not entries_of(out)):
        raise RecordError(
            message="the output folder is not empty" if out.is_dir() else "the output file exists",
            at=str(out),
            hint="choose another place with `--out`",
        )
    write, noun = FORMATS[format]
    with made_whole(out, RecordError) as part:
        return write(Sharing(log, is_named=format == "chrome-trace").log, part), noun
