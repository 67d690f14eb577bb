"""The formats of `p2pgan logs export`."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from p2pgan.errors import RecordError
from p2pgan.files import made_whole
from p2pgan.inspect.exports.tables import write_csv, write_parquet
from p2pgan.inspect.exports.tensorboard import write_events
from p2pgan.inspect.exports.trace import write_trace
from p2pgan.record.rundir import Log

FORMATS: Final[Mapping[str, tuple[Callable[[Log, Path], int], str]]] = {
    "csv": (write_csv, "record"),
    "parquet": (write_parquet, "record"),
    "chrome-trace": (write_trace, "event"),
    "tensorboard": (write_events, "value"),
}
"""Each format's writer, and the noun for the items that it counts."""


def export(log: Log, format: str, out: Path) -> tuple[int, str]:
    """Writes a log atomically to `out`, a new path or an empty folder.

    Returns the number of items written and their noun.

    Raises:
        RecordError: if there is something at `out`, the log cannot be read, or the disk refuses.
        ConfigError: if the optional package is missing that the format needs.
    """
    if out.exists() and not (out.is_dir() and not any(out.iterdir())):
        raise RecordError(
            expected="a name that is not taken",
            got="a folder with something in it" if out.is_dir() else "an existing file",
            at=str(out),
            hint="choose another place with `--out`",
        )
    write, noun = FORMATS[format]
    with made_whole(out, RecordError) as part:
        return write(log, part), noun
