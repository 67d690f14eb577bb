"""Reads the lines of a log across its rotated, compressed or recoded parts.

`events.jsonl` is the current part. When it grows too large, it becomes `events.0001.jsonl` and so
on, and later `events.0001.jsonl.gz`. While both files exist, both are complete. Users may also
compress any part, or save it in UTF-16 or with other line ends.
"""

import bz2
import codecs
import gzip
import io
import json
import lzma
import os
import re
import zipfile
import zlib
from collections.abc import Iterator
from compression import zstd
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from p2pgan.text.notes import note

SUFFIXES: Final = (".gz", ".bz2", ".xz", ".zip")
"""The suffixes of compressed files. A file's content, not its suffix, decides the format."""

HEAD_BYTES: Final = 65_536
"""The number of leading bytes used to detect a file's format; longer than a first line."""

BROKEN: Final = (
    *(zlib.error, lzma.LZMAError, zstd.ZstdError, zipfile.BadZipFile),
    *(UnicodeError, RuntimeError),
)
"""Errors that decompressors raise besides `OSError`. `RuntimeError` means a password or an unknown
compression method."""


def members_of(archive: zipfile.ZipFile) -> list[zipfile.ZipInfo]:
    """Returns the file entries of a zip archive, without the `__MACOSX/` metadata of macOS."""
    return [
        one
        for one in archive.infolist()
        if not (one.is_dir() or one.filename.startswith("__MACOSX/"))
    ]


def _only_member(file: Any) -> Any:
    archive = zipfile.ZipFile(file)
    members = members_of(archive)
    if len(members) != 1:
        raise OSError(f"the zip archive holds {len(members)} files instead of one log")
    return archive.open(members[0])


def _unsupported(file: Any) -> Any:
    del file
    raise OSError("zstd, 7-Zip and RAR files must be unpacked first")


_OPENERS: Final[dict[bytes, Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
    b"PK\x03\x04": _only_member,
    **dict.fromkeys((b"\x28\xb5\x2f\xfd", b"7z\xbc\xaf", b"Rar!"), _unsupported),
}


def is_plain(head: bytes) -> bool:
    """Returns whether a file that begins with the bytes `head` is uncompressed UTF-8 text.

    Only such a log can be read and appended to directly. Bare carriage returns as line ends do not
    qualify.
    """
    is_utf8 = _encoding(head).startswith("utf-8")
    return is_utf8 and not head.startswith(tuple(_OPENERS)) and b"}\r{" not in head


def _encoding(head: bytes) -> str:
    """Returns the encoding of JSON. A power cut may have left zeros at the start of a log."""
    return json.detect_encoding(head[:4].replace(bytes(4), b""))


def blocks_of(path: Path, size: int) -> Iterator[bytes]:
    """Yields a file's content, decompressed and as UTF-8, in blocks of about `size`
    bytes.

    The file is closed between reads. If a compressed file is truncated, the user gets a notice and
    the readable part is returned.

    Raises:
        OSError: if the file is unreadable or corrupt.
    """
    try:
        file: Any = io.BufferedReader(_Reopened(path))
        head = file.peek()
        file = next(
            (unpack(file) for magic, unpack in _OPENERS.items() if head.startswith(magic)), file
        )
        head = file.peek(HEAD_BYTES)
        if is_plain(head) and not isinstance(file, io.BufferedReader):
            yield from iter(lambda: file.read1(size), b"")
        else:
            # Decode block by block, so that a truncated file loses only its last line.
            decoder = codecs.getincrementaldecoder(_encoding(head))()
            text = io.IncrementalNewlineDecoder(decoder, translate=True)
            while block := file.read1(size):
                yield text.decode(block).encode()
    except EOFError:
        note("the compressed file is cut short; its last records are missing", str(path))
    except BROKEN as error:
        raise OSError(str(error)) from None


class _Reopened(io.RawIOBase):
    """A file object that reopens its file for each read and closes it again.

    This lets thousands of logs be read together without running out of file descriptors.
    """

    def __init__(self, path: Path) -> None:
        self._path, self._offset = path, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._offset = offset + (0, self._offset, self._path.stat().st_size)[whence]
        return self._offset

    def readinto(self, buffer: Any) -> int:
        with self._path.open("rb") as file:
            file.seek(self._offset)
            count = file.readinto(buffer)
        self._offset += count
        return count


PACKED: Final = ".gz"

CHUNK_BYTES: Final = 65_536
"""The size of one read, which holds a few hundred records."""

PACKED_CHUNK_BYTES: Final = 65_536
"""Decompressed bytes read at once."""

LINE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The longest accepted line. It guards against small compressed files with huge lines."""

SEAM: Final = re.compile(rb'(?<=\})\s*(?=\{"\w)')
"""Matches the boundary between two records that were concatenated without a newline."""

GZIP: Final = 16 + zlib.MAX_WBITS
"""The `wbits` value that makes zlib write the gzip format."""


def old_part(log: Path, number: int) -> Path:
    """Returns the path that `log` gets when it is rotated, such as `events.0001.jsonl`."""
    return log.with_name(f"{log.stem}.{number:04}{log.suffix}")


def packed(part: Path) -> Path:
    """Returns the path that a rotated log file gets when it is compressed (`.gz` appended)."""
    return part.with_name(part.name + PACKED)


def old_parts(log: Path) -> dict[int, Path]:
    """Returns the older files that `log` was rotated into, by rotation number, oldest first.

    If a file exists both compressed and uncompressed, the uncompressed one is returned.

    Raises:
        OSError: if the folder exists but cannot be read.
    """
    try:
        names = os.listdir(log.parent)
    except FileNotFoundError, NotADirectoryError:
        return {}
    begin, end = log.stem + ".", log.suffix
    parts: dict[int, Path] = {}
    for name in sorted(names, key=len, reverse=True):  # compressed ones first
        if name.startswith(begin) and name.endswith((end, *(end + one for one in SUFFIXES))):
            number = name[len(begin) :].partition(".")[0]
            is_part = name.removeprefix(begin + number + end) in ("", *SUFFIXES)
            if is_part and re.fullmatch("[0-9]{4,}", number):
                # The writer may have compressed the part since the folder was listed.
                forms = log.with_name(name), packed(log.with_name(name))
                if path := next(filter(Path.is_file, forms), None):
                    parts[int(number)] = path
    return dict(sorted(parts.items())) if parts else parts


def latest_part(log: Path) -> Path:
    """Returns `log`, or its compressed copy (such as `events.jsonl.gz`) if only that exists."""
    if log.exists():
        return log
    return next(filter(Path.exists, (log.with_name(log.name + one) for one in SUFFIXES)), log)


def is_there(log: Path) -> bool:
    """Returns whether the log exists, as a current, compressed or rotated file.

    Only rotated files exist if the writer died right after a rotation.
    """
    return latest_part(log).exists() or bool(old_parts(log))


class LineBlock(NamedTuple):
    """Consecutive lines read from one log file, with their position in that file."""

    lines: bytes
    path: Path
    first: int
    """Number of the first line in its part, from 1."""
    number: int
    """The number of line ends."""


class LogLines:
    """Reads the complete lines of a log: first its rotated files, then the current one.

    The log may still grow, or not exist yet. No file stays open between reads, since there may be
    thousands of logs. If a file is rotated or compressed between two reads, reading continues at
    the same offset under its new name.

    Args:
        after: skip the rotated files with numbers up to and including this one.
        chunks: the size of a block, in `CHUNK_BYTES`.
    """

    def __init__(self, log: Path, after: int = 0, chunks: int = 1) -> None:
        self.log, self._chunks = log, chunks
        self._done = after
        """The number of the last rotated part that was read to its end."""
        self._unpacked: Iterator[bytes] | None = None
        self._lines = 0
        """Lines returned from the current part."""
        self.offset = 0
        """Uncompressed bytes returned from the current part."""

    def take(self) -> LineBlock | None:
        """Returns the next block of lines, or `None` if there is none yet.

        A truncated last line is skipped until it is complete. A last line that lacks only its
        newline is returned.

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
                continue  # it was rotated meanwhile, so we may have read the next part
            if lines:
                if b"\xef" in lines:  # three spaces for a byte order mark keep the offsets
                    lines = re.sub(rb'\xef\xbb\xbf(?=\{"\w|\r?\n)', b"   ", lines)
                count = len(lines) - len(lines.replace(b"\n", b""))  # far faster than `count`
                chunk = LineBlock(lines, path, self._lines + 1, count)
                self._lines += chunk.number
                self.offset += len(lines)
                return chunk
            if number is None:
                return None
            self._done, self._unpacked, self._lines, self.offset = number, None, 0, 0

    def _next_part(self) -> tuple[int | None, Path]:
        """Returns the rotation number and path of the log file to read from next.

        The number is `None` for the newest file, which has not been rotated yet.
        """
        later = ((n, path) for n, path in old_parts(self.log).items() if n > self._done)
        return next(later, (None, latest_part(self.log)))

    def _read(self, path: Path) -> bytes:
        if self._unpacked is None:
            with path.open("rb", buffering=0) as file:
                if is_plain(file.read(8 if self.offset else HEAD_BYTES)):
                    file.seek(self.offset)
                    size = self._chunks * CHUNK_BYTES
                    return next(_whole(iter(lambda: file.read(size), b"")), b"")
            self._unpacked = _whole(blocks_of(path, PACKED_CHUNK_BYTES), self.offset)
        try:
            return next(self._unpacked, b"")
        except OSError:
            self._unpacked = None  # so that the next read restarts instead of seeing the end
            raise


def _whole(blocks: Iterator[bytes], told: int = 0) -> Iterator[bytes]:
    """Regroups `blocks` of bytes into chunks of complete lines, skipping the first `told` bytes.

    Text after the last newline is yielded only as far as it consists of complete JSON records.
    """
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
    """Returns whether `line` is complete JSON. A truncated JSON object never parses."""
    try:
        msgspec.json.decode(line.decode("utf-8-sig", "replace").rstrip("\x1a"), type=dict | list)
    except msgspec.DecodeError, RecursionError:
        return False
    return True
