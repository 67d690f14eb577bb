"""Opens a run that comes as one file: an archive, or the concatenated logs of its daemons.

Each is read from a temporary copy that lasts as long as the process.
"""

import re
import shutil
import tarfile
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Any, Final

from p2pgan.errors import RecordError
from p2pgan.record import reader
from p2pgan.record.parts import BROKEN, members_of
from p2pgan.record.schema import Record, encode
from p2pgan.temporary import temporary_folder

UNPACKED_BYTES_MAX: Final = 4 * 1024**3
MEMBERS_MAX: Final = 200_000

_INSPECTED: Final = re.compile(r"run\.toml|(overlay|summary)\.json|[^.].*\.(jsonl(\.\w+)?|png)")
"""The names of the files that are unpacked. Keys and networks stay in the archive."""

_Member = tuple[str, int, Callable[[], Any]]
"""An archive member: its name, its size in bytes, and a function that opens it."""


def is_archive(path: Path) -> bool:
    """Returns whether the file name ends like that of a zip or tar archive."""
    return re.search(r"\.(zip|tgz|tar(\.(gz|bz2|xz))?)$", path.name.lower()) is not None


def unpacked(archive: Path) -> Path:
    """Unpacks an archive into a temporary folder and returns the run directory inside it.

    If the archive holds no run directory but exactly one log file, that file is returned.

    Raises:
        RecordError: if the archive is broken or too large, or does not hold exactly one run.
    """
    folder = temporary_folder() / archive.name
    try:
        if archive.suffix.lower() == ".zip":
            with zipfile.ZipFile(archive) as zipped:
                _unpack(
                    (
                        (m.filename, m.file_size, partial(zipped.open, m))
                        for m in members_of(zipped)
                    ),
                    folder,
                )
        else:
            with tarfile.open(archive) as tar:
                _unpack(
                    ((m.name * m.isfile(), m.size, partial(tar.extractfile, m)) for m in tar),
                    folder,
                )
    except (OSError, EOFError, tarfile.TarError, *BROKEN) as error:
        got = str(error).partition(":\n")[0]
        raise RecordError(message=f"cannot read the archive: {got}", at=str(archive)) from None
    runs = {path.parent for path in folder.rglob("run.toml")}
    candidates = sorted(
        [run for run in runs if runs.isdisjoint(run.parents)] or folder.rglob("*.jsonl*")
    )
    if len(candidates) != 1:
        raise RecordError(
            expected="one run directory or one log in the archive",
            got=", ".join(f"`{path.relative_to(folder)}`" for path in candidates[:5]) or "none",
            at=str(archive),
            hint="unpack the archive and pass the path of one run",
        )
    return candidates[0]


def _unpack(members: Iterable[_Member], folder: Path) -> None:
    wanted, total_bytes = [], 0
    for count, (name, size_bytes, opened) in enumerate(members, 1):
        total_bytes += size_bytes
        if total_bytes > UNPACKED_BYTES_MAX or count > MEMBERS_MAX:
            raise OSError(
                f"it holds more than {UNPACKED_BYTES_MAX} bytes or {MEMBERS_MAX} files; "
                "unpack it first"
            )
        inside = PurePosixPath(name.replace("\\", "/").lstrip("/"))
        if _INSPECTED.fullmatch(inside.name):
            path = folder.joinpath(*inside.parts)
            if ".." in inside.parts or not path.is_relative_to(folder):
                raise OSError(f"the path `{name}` points outside the archive")
            wanted.append((path, opened))
    for path, opened in wanted:
        path.parent.mkdir(parents=True, exist_ok=True)
        with opened() as source, path.open("wb") as target:
            shutil.copyfileobj(source, target)


def in_order(log: Path) -> Path:
    """Returns the path of a log file whose records can be read in time order.

    This is `log` itself, unless that file was made by concatenating the logs of several nodes. Then
    it is a temporary copy, sorted by time.

    Raises:
        RecordError: if the log cannot be read, or the copy cannot be written.
    """
    if not _is_joined(log):
        return log
    try:
        folder = temporary_folder()
        files: dict[str, Path] = {}
        for gulp in reader.skimmed_gulps([log]):
            by_node = defaultdict(list)
            for record in gulp:
                by_node[record.node].append(record)
            for node, records in by_node.items():
                _append(files.setdefault(node, folder / str(len(files))), records)
        _append(folder / "events.jsonl", reader.skimmed(files.values()))
    except OSError as error:
        raise RecordError(
            message=f"cannot write a sorted temporary copy of the log: {error}",
            at=str(log),
            hint="free some disk space, or set `TMPDIR` to another folder",
        ) from None
    return folder / "events.jsonl"


def _is_joined(log: Path) -> bool:
    """Returns whether the file is a concatenation of the logs of several nodes.

    Such a file has `run_started` records from more than one node. In a simulator's log, that record
    names no node.
    """
    nodes = set()
    for record in reader.skimmed([log]):
        if not record.node:
            return False
        if record.kind == "run_started":
            nodes.add(record.node)
    return len(nodes) > 1


def _append(path: Path, records: Iterable[Record]) -> None:
    with path.open("ab") as file:
        file.writelines(encode(record.to_dict()) + b"\n" for record in records)
