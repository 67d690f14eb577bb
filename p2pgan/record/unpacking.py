"""A log that was compressed, or saved in UTF-16 or with other line ends, as plain bytes."""

import bz2
import codecs
import gzip
import io
import lzma
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from p2pgan.text.decoding import unicode_encoding
from p2pgan.text.notes import note

SUFFIXES: Final = (".gz", ".bz2", ".xz", ".zip")
"""What a compressor appends to the name of a file. Its content says how it is read."""

HEAD_BYTES: Final = 65_536
"""The bytes that decide a file's format: more than its first line."""

BROKEN: Final = (zlib.error, lzma.LZMAError, zipfile.BadZipFile, UnicodeError, RuntimeError)
"""What decompressors raise beside `OSError`; the last for a password or an unknown method."""


def members_of(archive: zipfile.ZipFile) -> list[zipfile.ZipInfo]:
    """The files of an archive, without those that macOS adds."""
    return [
        one
        for one in archive.infolist()
        if not (one.is_dir() or one.filename.startswith("__MACOSX/"))
    ]


def _only_member(file: Any) -> Any:
    archive = zipfile.ZipFile(file)
    members = members_of(archive)
    if len(members) != 1:
        raise OSError(f"a zip archive of {len(members)} files in the place of one log")
    return archive.open(members[0])


def _unsupported(file: Any) -> Any:
    del file
    raise OSError("a file of zstd, 7-Zip or RAR, which has to be unpacked first")


_OPENERS: Final[dict[bytes, Any]] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ": lzma.open,
    b"PK\x03\x04": _only_member,
    **dict.fromkeys((b"\x28\xb5\x2f\xfd", b"7z\xbc\xaf", b"Rar!"), _unsupported),
}


def is_plain(head: bytes) -> bool:
    """Whether a file with this head can be read and appended to without conversion."""
    is_utf8 = unicode_encoding(head) == "utf-8"
    return is_utf8 and not head.startswith(tuple(_OPENERS)) and b"}\r{" not in head


def blocks_of(path: Path, size: int) -> Iterator[bytes]:
    """The content in UTF-8, about `size` bytes at a time. The file is not held open in between.

    Raises:
        OSError: if it cannot be read or is broken. One that ends early is read so far, with a note.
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
            # Block by block, so that a file that is cut short loses its last line alone.
            decoder = codecs.getincrementaldecoder(unicode_encoding(head))()
            text = io.IncrementalNewlineDecoder(decoder, translate=True)
            while block := file.read1(size):
                yield text.decode(block).encode()
    except EOFError:
        note("the compressed file is cut short; its last records are missing", str(path))
    except BROKEN as error:
        raise OSError(str(error)) from None


class _Reopened(io.RawIOBase):
    """A file that is open only during each read: there may be thousands of logs."""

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
