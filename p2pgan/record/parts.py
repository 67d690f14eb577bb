"""Reads the lines of a log across its rotated, compressed or recoded parts.

`events.jsonl` is the current part. When it grows too large, it becomes `events.0001.jsonl` and so
on, and later `events.0001.jsonl.gz`. While both files exist, both are complete. Users may also
compress any part, or save it in UTF-16 or with other line ends.
"""

import codecs
import os
import re
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from p2pgan.record.unpacking import HEAD_BYTES, SUFFIXES, blocks_of, is_plain

PACKED: Final = ".gz"

CHUNK_BYTES: Final = 65_536
"""Read at once: some hundred records."""

PACKED_CHUNK_BYTES: Final = 65_536
"""Decompressed bytes read at once."""

LINE_BYTES_MAX: Final = 64 * 1024 * 1024
"""No record is nearly as long; a small compressed file can hold a line of any length."""

SEAM: Final = re.compile(rb'(?<=\})\s*(?=\{"\w)')
"""Where a file without a last line end was joined with the next."""

GZIP: Final = 16 + zlib.MAX_WBITS
"""Asks zlib for the format of gzip."""


def old_part(log: Path, number: int) -> Path:
    """The path of a rotated part before compression."""
    return log.with_name(f"{log.stem}.{number:04}{log.suffix}")


def packed(part: Path) -> Path:
    """The path of a rotated part after compression."""
    return part.with_name(part.name + PACKED)


def old_parts(log: Path) -> dict[int, Path]:
    """Old parts of a log by number, the oldest first; of one that is there twice, the plain file.

    Raises:
        OSError: if the folder cannot be read; one that is missing has none.
    """
    try:
        names = os.listdir(log.parent)
    except (FileNotFoundError, NotADirectoryError):
        return {}
    begin, end = log.stem + ".", log.suffix
    found: dict[int, Path] = {}
    for name in sorted(names, key=len, reverse=True):  # compressed ones first
        if name.startswith(begin) and name.endswith((end, *(end + one for one in SUFFIXES))):
            number = name[len(begin) :].partition(".")[0]
            is_part = name.removeprefix(begin + number + end) in ("", *SUFFIXES)
            if (
                is_part
                and re.fullmatch("[0-9]{4,}", number)
                and (path := log.with_name(name)).is_file()
            ):
                found[int(number)] = path
    return dict(sorted(found.items())) if found else found


def latest_part(log: Path) -> Path:
    """The current part, or its compressed copy if only that exists."""
    if log.exists():
        return log
    return next(filter(Path.exists, (log.with_name(log.name + one) for one in SUFFIXES)), log)


def is_there(log: Path) -> bool:
    """Whether any part exists; a writer may have died right after a rotation."""
    return latest_part(log).exists() or bool(old_parts(log))


class Chunk(NamedTuple):
    """Consecutive lines of one part."""

    lines: bytes
    path: Path
    first: int
    """Number of the first line in its part, from 1."""
    number: int
    """The number of line ends."""


class Lines:
    """Reads the complete lines of a log, which may still grow or not exist yet.

    No file stays open between reads, since there may be thousands of logs. A part that is rotated
    or compressed meanwhile is found again, and continued at the same offset.

    Args:
        after: the number of the last rotated part to skip.
    """

    def __init__(self, log: Path, after: int = 0) -> None:
        self.log = log
        self._done = after
        """The number of the last rotated part that was read to its end."""
        self._unpacked: Iterator[bytes] | None = None
        self._lines = 0
        """Lines returned from the current part."""
        self.offset = 0
        """Uncompressed bytes returned from the current part."""

    def take(self) -> Chunk | None:
        """Some more lines; `None`: there are no more for now.

        A last line that was cut short is left out, as long as it is. One that lacks only its line
        end is given without it.

        Raises:
            OSError: if a part cannot be read, or a compressed one is broken.
        """
        while True:
            number, path = self._next_part()
            try:
                lines = self._read(path)
            except FileNotFoundError:
                if number is None and self._next_part()[0] is None:
                    return None
                continue  # it was moved or compressed meanwhile
            if number is None and self._next_part()[0] is not None:
                continue  # it was moved meanwhile, and this may have been the one after it
            if lines:
                if codecs.BOM_UTF8 in lines:  # as many spaces, so that offsets hold
                    lines = re.sub(rb'\xef\xbb\xbf(?=\{"\w|\r?\n)', b"   ", lines)
                chunk = Chunk(lines, path, self._lines + 1, lines.count(b"\n"))
                self._lines += chunk.number
                self.offset += len(lines)
                return chunk
            if number is None:
                return None
            self._done, self._unpacked, self._lines, self.offset = number, None, 0, 0

    def _next_part(self) -> tuple[int | None, Path]:
        """Number and place of the part that is being read; `None`: it is the log itself."""
        later = ((n, path) for n, path in old_parts(self.log).items() if n > self._done)
        return next(later, (None, latest_part(self.log)))

    def _read(self, path: Path) -> bytes:
        if self._unpacked is None:
            with path.open("rb", buffering=0) as file:
                if is_plain(file.read(8 if self.offset else HEAD_BYTES)):
                    file.seek(self.offset)
                    return next(_whole(iter(lambda: file.read(CHUNK_BYTES), b"")), b"")
            self._unpacked = _whole(blocks_of(path, PACKED_CHUNK_BYTES), self.offset)
        try:
            return next(self._unpacked, b"")
        except OSError:
            self._unpacked = None  # the next look begins anew, and does not take this for the end
            raise


def _whole(blocks: Iterator[bytes], told: int = 0) -> Iterator[bytes]:
    """Whole lines, after `told` bytes; at the end also whole JSON without a line end."""
    rest = bytearray()
    for block in blocks:
        lines, end, begun = block[told:].rpartition(b"\n")
        told = max(0, told - len(block))
        if end:
            yield b"".join((rest, lines, end))
            rest.clear()
        rest += begun
        if len(rest) > LINE_BYTES_MAX:
            raise OSError(f"a line of more than {LINE_BYTES_MAX} bytes")
    last = max((seam.end() for seam in SEAM.finditer(rest)), default=0)
    if whole := rest if _is_complete(rest[last:]) else rest[:last]:
        yield bytes(whole)


def _is_complete(line: bytearray) -> bool:
    """No beginning of a JSON object is one itself."""
    try:
        msgspec.json.decode(line.decode("utf-8-sig", "replace").rstrip("\x1a"), type=dict | list)
    except (msgspec.DecodeError, RecursionError):
        return False
    return True
