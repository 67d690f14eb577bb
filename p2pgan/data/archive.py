"""Reads zip and tar archives in place; member names never become paths on disk.

It also recognizes the small text files that Git LFS leaves in place of files it has not fetched.
"""

import io
import lzma
import stat
import tarfile
import tempfile
import threading
import zipfile
import zlib
from collections.abc import Iterator
from compression import zstd
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final, NamedTuple, Self

from p2pgan.errors import DataError

SUFFIXES: Final = (".zip", ".tar", ".tgz", ".tar.gz", ".tar.bz2", ".tar.xz")

MEMBER_BYTES_MAX: Final = 1 << 30
"""Largest unpacked member: each reading thread holds one in memory."""

GROWTH_MAX: Final = 200
"""Largest compression ratio of an archive that unpacks to more than `MEMBER_BYTES_MAX`."""

HEAD_BYTES: Final = 132
"""Leading bytes that identify a file's format."""

_DAMAGED: Final = (
    *(OSError, EOFError, ValueError, NotImplementedError),
    *(zipfile.BadZipFile, tarfile.TarError, zlib.error, lzma.LZMAError, zstd.ZstdError),
)

_ENCRYPTED: Final = 0x1
_UTF8: Final = 0x800
"""Flags of a zip file's member."""

Inside = tuple[str, ...]
"""A path in an archive: folders, then the name."""


@dataclass(frozen=True, slots=True)
class ArchivedFile:
    """A regular file in an archive."""

    stamp: tuple[int, int, int]
    """Its size, and two numbers that change with its content."""
    entry: zipfile.ZipInfo | tarfile.TarInfo
    head: bytes = b""
    """The leading bytes, cached for tar files, where seeking back is slow."""


def archive_stem(name: str) -> str:
    """Returns an archive's name without its suffix, or an empty string for any other name."""
    return next((name[: -len(end)] for end in SUFFIXES if name.lower().endswith(end)), "")


def archive_of(path: Path) -> Path | None:
    """Returns the archive file in a path, such as `scans.zip` for `scans.zip/train`, or `None`."""
    return next((p for p in (path, *path.parents) if archive_stem(p.name) and p.is_file()), None)


class Archive:
    """An open archive, which several threads may read; `with` closes it.

    Raises:
        DataError: if it is damaged, encrypted, or unpacks to more than the limits.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.members: dict[Inside, ArchivedFile] = {}
        self.links = 0
        """Symbolic links, which are not followed."""
        self._lock = threading.Lock()
        self._bytes = 0
        self._unpacked: tarfile.TarFile | None = None
        refuse_pointer_file(path)
        with ExitStack() as files, self._reading(()):
            self._stat = path.stat()
            if path.suffix.lower() == ".zip":
                self._zip = files.enter_context(zipfile.ZipFile(path))
                self._list_zip()
            else:
                self._tar = files.enter_context(tarfile.open(path))
                self._list_tar()
            self._files = files.pop_all()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._files.close()

    def head(self, inside: Inside) -> bytes:
        """Returns the first `HEAD_BYTES` of a member. Raises the same errors as `read`."""
        return self.members[inside].head or self.read(inside, HEAD_BYTES)

    def read(self, inside: Inside, most_bytes: int = MEMBER_BYTES_MAX) -> bytes:
        """Returns the content of a member, up to `most_bytes`.

        Raises:
            DataError: if it is damaged or not there.
        """
        with self._lock, self._reading(inside):
            if inside not in self.members:
                raise ValueError("the file is no longer in it")
            member = self.members[inside]
            if not member.stamp[0]:
                return b""
            with self._open(member.entry) as file:
                return file.read(min(most_bytes, member.stamp[0]))

    def _open(self, entry: zipfile.ZipInfo | tarfile.TarInfo) -> IO[bytes]:
        if isinstance(entry, zipfile.ZipInfo):
            return self._zip.open(entry)
        if self._unpacked is None:
            is_plain = self.path.suffix.lower() == ".tar"
            self._unpacked = self._tar if is_plain else self._decompressed()
        return _content(self._unpacked, entry)

    def _decompressed(self) -> tarfile.TarFile:
        """Decompresses the tar archive into a temporary file, and opens that copy.

        Random access to a compressed tar file is slow: each backward seek restarts decompression.
        """
        with ExitStack() as files:
            copy = files.enter_context(tempfile.TemporaryFile())
            self._tar.fileobj.seek(0)
            while chunk := self._tar.fileobj.read(1 << 20):
                copy.write(chunk)
            copy.seek(0)
            unpacked = files.enter_context(tarfile.open(fileobj=copy, mode="r:"))
            self._files.push(files.pop_all())
        return unpacked

    def _list_zip(self) -> None:
        for entry in self._zip.infolist():
            name = entry.filename.replace("\\", "/")  # as Windows PowerShell writes it
            if not entry.flag_bits & _UTF8:
                with suppress(UnicodeError):  # macOS writes UTF-8 without the flag
                    name = name.encode("cp437").decode()
            if entry.flag_bits & _ENCRYPTED:
                raise self._refused(f"`{name}` is protected by a password")
            # Python unpacks the other methods without a bound, or not at all.
            if entry.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
                raise self._refused(f"`{name}` uses a compression other than Deflate")
            self._count(name, entry.file_size)
            if stat.S_ISLNK(entry.external_attr >> 16):
                self.links += 1
            elif not name.endswith("/"):
                member = ArchivedFile((entry.file_size, entry.CRC, 0), entry)
                if self.members.setdefault(_inside(name), member).stamp != member.stamp:
                    raise self._refused(f"the archive contains `{name}` twice")

    def _list_tar(self) -> None:
        for entry in self._tar:
            self._count(entry.name, entry.size)
            if entry.isfile():
                stamp = (entry.size, self._stat.st_mtime_ns, entry.offset)
                head = _content(self._tar, entry).read(HEAD_BYTES)
                self.members[_inside(entry.name)] = ArchivedFile(stamp, entry, head)
            elif entry.islnk() and (first := self.members.get(_inside(entry.linkname))):
                self._count(entry.name, first.stamp[0])
                self.members[_inside(entry.name)] = first
            elif not entry.isdir():
                self.links += 1
        # `tarfile` takes a damaged header for the end, and leaves the checksum of gzip unread.
        while rest := self._tar.fileobj.read(1 << 20):
            self._count("", len(rest))
            if rest.strip(b"\0"):
                raise tarfile.ReadError("a damaged header")
        if self._tar.fileobj.tell() < self._tar.offset + tarfile.BLOCKSIZE:
            raise tarfile.ReadError("unexpected end of data")

    def _count(self, name: str, size_bytes: int) -> None:
        if size_bytes > MEMBER_BYTES_MAX:
            raise self._refused(f"`{name}` is larger than {MEMBER_BYTES_MAX:,} bytes")
        self._bytes += size_bytes
        if self._bytes > max(MEMBER_BYTES_MAX, GROWTH_MAX * self._stat.st_size):
            raise self._refused(f"the archive unpacks to more than {GROWTH_MAX} times its size")

    def _refused(self, message: str) -> DataError:
        return DataError(message=message, at=str(self.path), hint="unpack the archive first")

    @contextmanager
    def _reading(self, inside: Inside) -> Iterator[None]:
        try:
            yield
        except _DAMAGED as error:
            reason = str(error).partition("\n")[0].rstrip(":")
            got = getattr(error, "strerror", None) or f"it is damaged or incomplete ({reason})"
            raise DataError(
                message=f"cannot read the archive: {got}",
                got=got,
                at=str(self.path.joinpath(*inside)),
                hint="get a fresh copy of the archive, or unpack it first",
            ) from None


class Files(NamedTuple):
    """Reads files by their paths, which may lead into an archive. Threads may share it."""

    archive: Archive | None

    def open(self, path: Path) -> IO[bytes]:
        return io.BytesIO(self.read(path)) if self.archive else path.open("rb")

    def read(self, path: Path) -> bytes:
        if self.archive is None:
            return path.read_bytes()
        return self.archive.read(path.relative_to(self.archive.path).parts)


@contextmanager
def files_in(root: Path) -> Iterator[Files]:
    """Opens the archive that `root` leads into, if any. Raises the same errors as `Archive`."""
    path = archive_of(root)
    with Archive(path) if path else nullcontext() as archive:
        yield Files(archive)


def _content(archive: tarfile.TarFile, entry: tarfile.TarInfo) -> IO[bytes]:
    file = archive.extractfile(entry)
    assert file is not None, "a regular member has contents"
    return file


def _inside(name: str) -> Inside:
    return tuple(part for part in name.split("/") if part not in ("", ".", "..")) or (".",)


POINTER: Final = "Git LFS pointer"
FETCH: Final = "`git lfs pull` in its repository fetches the content"

_START: Final = b"version https://git-lfs."


def is_pointer(head: bytes) -> bool:
    return head.startswith(_START)


def refuse_pointer(head: bytes, at: Path | str) -> None:
    """Raises `DataError` if `head`, the first bytes of the file `at`, are those of a pointer."""
    if is_pointer(head):
        got = f"a {POINTER}"
        message = f"this file is {got}, and does not hold the data"
        raise DataError(message=message, got=got, at=str(at), hint=FETCH)


def refuse_pointer_file(path: Path) -> None:
    """Raises `DataError` if `path` is a pointer. Its reader reports any other problem."""
    with suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                refuse_pointer(file.read(len(_START)), path)
