"""Reads logs: a single one, several merged, one that still grows, or one in an archive."""

import errno
import os
import re
import shutil
import tarfile
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from itertools import chain
from pathlib import Path, PurePosixPath
from typing import Any, Final, Union
from unicodedata import normalize

import msgspec

from p2pgan.errors import RecordError
from p2pgan.record.order import Gulps, LogMerger
from p2pgan.record.parts import BROKEN, SEAM, LineBlock, LogLines, is_there, members_of, old_parts
from p2pgan.record.schema import KINDS, LINES, SCHEMA, AnyBody, Envelope, Record, Unknown, encode
from p2pgan.stored.logs import Conversion, is_readable, version_error
from p2pgan.temporary import temporary_folder
from p2pgan.text import decoding
from p2pgan.text.notes import note


class _Version(msgspec.Struct):
    schema: str


_decode_version = msgspec.json.Decoder(_Version).decode
_decode_raw = msgspec.json.Decoder(dict[str, Any]).decode
_envelopes: Final = msgspec.json.Decoder(Envelope)
_bodies: Final = msgspec.json.Decoder(AnyBody)
_lines: Final[msgspec.json.Decoder[Any]] = msgspec.json.Decoder(Union[LINES])  # noqa: UP007

type Decode = Callable[[bytes], list[Record]]


GULP: Final = 512
"""Records per batch."""

_BLANK: Final = b" \t\r\n\x1a"

_DIGITS_MAX: Final = 100
"""Longer whole numbers are refused, since views compute with their sums and products as floats."""

_AS_ZEROS: Final = bytes.maketrans(b"123456789", b"000000000")


def read(path: Path) -> Iterator[Record]:
    """Returns the records of one log, including its rotated files, in the order of writing.

    A last line that was cut short (the writer was killed, the disk was full) is left out.

    Raises:
        RecordError: while iterating, if the log is missing or unreadable, or if a line is not a
            record, has an unknown schema version, or belongs to another run.
    """
    return merged([path])


def merged(paths: Iterable[Path]) -> Iterator[Record]:
    """Returns the records of several logs as one stream, ordered by time (see `LogMerger`).

    Each node keeps its own order, even if its wall clock was set back during the run.

    Raises:
        RecordError: in the same cases as `read`.
    """
    return chain.from_iterable(_merged(paths, _apart))


def skimmed(paths: Iterable[Path]) -> Iterator[Record]:
    """Returns the same records as `merged`, but decodes them faster.

    Each item is one flat object (see `schema.LINES`) with the same attributes as a `Record`. Its
    `body` is the object itself, so it does not compare equal to a normally decoded body.
    """
    return chain.from_iterable(skimmed_gulps(paths))


def skimmed_gulps(paths: Iterable[Path]) -> Gulps:
    """Yields the same records as `skimmed`, in lists small enough to fit the CPU cache."""
    for gulp in _merged(paths, _in_one):
        records = list(gulp)
        for begin in range(0, len(records), GULP):
            yield records[begin : begin + GULP]


def skimmed_on(lines: LogLines) -> Gulps:
    """Yields batches of the records that the line reader `lines` has not returned yet.

    They are neither checked nor converted. It yields nothing if the log does not exist.
    """
    return _gulps(lines, _in_one)


class Follower:
    """Follows a growing log, which need not exist yet."""

    def __init__(self, path: Path) -> None:
        self._lines = LogLines(path)
        self._run = _OneRun(set())

    @property
    def offset(self) -> int:
        """The number of bytes consumed so far from the log file that is being read."""
        return self._lines.offset

    def skip(self) -> None:
        """Skips to the end of the log."""
        self._lines = LogLines(self._lines.log, after=max(old_parts(self._lines.log), default=0))
        while self._lines.take() is not None:
            pass

    def poll(self) -> list[Record]:
        """Returns the records whose lines were completed since the last call.

        Raises:
            RecordError: in the same cases as `read`, except that a missing file is no error.
        """
        return list(chain.from_iterable(self.gulps()))

    def gulps(self) -> Gulps:
        """Like `poll`, but yields the new records in batches instead of returning one list."""
        return _gulps(self._lines, _apart, self._run)


class _OneRun:
    """Checks that the records of a log all belong to one run and are in sequence.

    `names` is the set of run names seen so far. Checkers of logs that are read together share it,
    so that the user is told if those logs come from different runs.
    """

    def __init__(self, names: set[str]) -> None:
        self._names = names
        self._name: str | None = None
        self._seq: dict[str, int] = {}
        self.conversion = Conversion()

    def check(self, records: Iterable[Record], path: Path, first: int) -> None:
        """Raises `RecordError` if a record belongs to another run or is out of sequence.

        `path` and `first`, the line number of the first record, are used in the error message.
        """
        latest = self._seq
        for number, record in enumerate(records, first):
            step = record.seq - latest.get(record.node, -1)
            if record.run != self._name:
                # A node whose numbers go on has continued its own log, in a renamed folder.
                if step != 1 or record.node not in latest:
                    self._check_name(record.run, f"{path}: line {number}")
                self._name = record.run
            if step == 0:
                note("two records of a node have the same `seq`, but both are used", str(path))
            elif step < 0 and record.node in latest:
                raise RecordError(
                    message=f"records are out of order (number {record.seq} follows "
                    f"{latest[record.node]}): the log holds a second run named `{record.run}`, "
                    "or log files were concatenated in the wrong order",
                    at=f"{path}: line {number}",
                    hint="split the file before this line",
                )
            latest[record.node] = record.seq

    def _check_name(self, name: str, at: str) -> None:
        if self._name is not None and normalize("NFC", name) != normalize("NFC", self._name):
            raise RecordError(
                message=f"the log holds two runs: first `{self._name}`, then `{name}`",
                at=at,
                hint="split the file before this line, so that each run has its own",
            )
        if self._name is None and self._names and name not in self._names:
            note(f"logs of the runs `{min(self._names)}` and `{name}` are read as one", at)
        self._names.add(name)


def _merged(paths: Iterable[Path], decode: Decode) -> Gulps:
    names, paths = set[str](), [*paths]
    chunks = 4 if len(paths) == 1 else 1  # each block costs a look at the folder
    logs = {one: _present(LogLines(one, chunks=chunks), decode, _OneRun(names)) for one in paths}
    return next(iter(logs.values())) if len(logs) == 1 else iter(LogMerger().merge(logs))


def _present(lines: LogLines, decode: Decode, run: _OneRun) -> Gulps:
    if not is_there(lines.log):
        raise _unreadable(lines.log, os.strerror(errno.ENOENT))
    yield from _gulps(lines, decode, run)


def _gulps(lines: LogLines, decode: Decode, run: _OneRun | None = None) -> Gulps:
    try:
        while (chunk := lines.take()) is not None:
            if chunk.lines.strip(_BLANK):  # an empty batch would signal the end of the log
                yield _decoded(chunk, decode, run)
    except OSError as error:
        raise _unreadable(lines.log, error.strerror or str(error)) from None


def _unreadable(path: Path, what: str) -> RecordError:
    return RecordError(
        message=f"cannot read the log: {what}",
        got=what,
        at=str(path),
        hint="pass a run directory or its `events.jsonl`",
    )


def _decoded(chunk: LineBlock, decode: Decode, run: _OneRun | None) -> Iterable[Record]:
    """Decodes a block of log lines into records, which `run` checks if it is given.

    It tries `decode` on the whole block, and falls back to decoding line by line if a line is
    invalid or of an unknown kind or version.
    """
    try:
        records = [] if _has_many_digits(chunk.lines) else decode(chunk.lines)
    except msgspec.DecodeError, UnicodeDecodeError:
        records = []
    versions = {record.schema for record in records}
    if len(records) == chunk.number and all(map(is_readable, versions)):
        if run is not None:
            run.check(records, chunk.path, chunk.first)
            return run.conversion.current(records)
        return records
    return _line_by_line(chunk, run)


def _line_by_line(chunk: LineBlock, run: _OneRun | None) -> Iterator[Record]:
    for number, line in enumerate(chunk.lines.split(b"\n"), chunk.first):
        for data in filter(None, SEAM.split(line.strip(_BLANK))):
            record = _record(_in_utf8(data, chunk.path), chunk.path, number)
            if _has_many_digits(data):
                _check_numbers(record, f"{chunk.path}: line {number}")
            if run is not None:
                run.check([record], chunk.path, number)
                (record,) = run.conversion.current([record])
            yield record


def _has_many_digits(data: bytes) -> bool:
    """Returns whether `_DIGITS_MAX` digits stand in a row. Every tenth byte mostly settles it."""
    return all(
        b"0" * (_DIGITS_MAX // step) in data[::step].translate(_AS_ZEROS) for step in (10, 1)
    )


def _check_numbers(record: Record, at: str) -> None:
    """Refuses a record with an absurd count. Settings, such as a seed, may have any size."""
    for name, value in record.to_dict().items():
        if record.kind in KINDS and name != "config" and _is_huge(value):
            raise RecordError(
                message=f"`{name}` holds a number of more than {_DIGITS_MAX} digits",
                at=at,
                hint="correct or delete this line",
            )


def _is_huge(value: object) -> bool:
    if isinstance(value, dict | list):
        return any(map(_is_huge, value.values() if isinstance(value, dict) else value))
    return isinstance(value, int) and abs(value) >= 10**_DIGITS_MAX


def _in_utf8(line: bytes, path: Path) -> bytes:
    """Converts a Windows-1252 line to UTF-8. Other encodings are left to fail when parsed."""
    try:
        return line if line.isascii() else decoding.decode(line, str(path), RecordError).encode()
    except RecordError:
        return line


def _apart(lines: bytes) -> list[Record]:
    heads, bodies = _envelopes.decode_lines(lines), _bodies.decode_lines(lines)
    return [_joined(head, body) for head, body in zip(heads, bodies, strict=True)]


def _in_one(lines: bytes) -> list[Record]:
    return _lines.decode_lines(lines)


def _joined(head: Envelope, body: AnyBody | Unknown) -> Record:
    return Record(
        schema=head.schema,
        kind=head.kind,
        run=head.run,
        node=head.node,
        seq=head.seq,
        wall=head.wall,
        time_s=head.time_s,
        clock=head.clock,
        body=body,
    )


def _record(line: bytes, path: Path, number: int) -> Record:
    try:
        head = _envelopes.decode(line)
        if is_readable(head.schema):
            known = head.kind in KINDS
            return _joined(head, _bodies.decode(line) if known else Unknown(raw=_decode_raw(line)))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise _refusal(line, f"{path}: line {number}", str(error)) from None
    raise _refusal(line, f"{path}: line {number}", "another version")


def _refusal(line: bytes, at: str, what: str) -> RecordError:
    """Returns the error for a line that has another major schema version or is malformed."""
    try:
        schema = _decode_version(line).schema
    except msgspec.DecodeError, UnicodeDecodeError:
        schema = SCHEMA
    if not is_readable(schema):
        return version_error(schema, at)
    is_reshaped = line.strip() == b"{" or line.lstrip().startswith(b"[")
    what, _, place = what.partition(" - at ")
    return RecordError(
        expected="one JSON record per line",
        got=what if what.startswith("JSON") else what[:1].lower() + what[1:],
        at=f"{at}, {place}" if place else at,
        hint="convert the file with `jq -c '[.] | flatten[]' FILE`" if is_reshaped else "",
    )


# --------------------------------------------------------------------------------------------------
# Opens a run that comes as one file: an archive, or the concatenated logs of its daemons.
#
# Each is read from a temporary copy that lasts as long as the process.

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
        for gulp in skimmed_gulps([log]):
            by_node = defaultdict(list)
            for record in gulp:
                by_node[record.node].append(record)
            for node, records in by_node.items():
                _append(files.setdefault(node, folder / str(len(files))), records)
        _append(folder / "events.jsonl", skimmed(files.values()))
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
    for record in skimmed([log]):
        if not record.node:
            return False
        if record.kind == "run_started":
            nodes.add(record.node)
    return len(nodes) > 1


def _append(path: Path, records: Iterable[Record]) -> None:
    with path.open("ab") as file:
        file.writelines(encode(record.to_dict()) + b"\n" for record in records)
