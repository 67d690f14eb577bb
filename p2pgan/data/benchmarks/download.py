"""Downloads MNIST and CIFAR-10 from public mirrors, and verifies the files on disk.

A download goes to a `.part` file, which is renamed once its SHA-256 matches. A later attempt
resumes it, from any mirror. Intact files are never replaced.
"""

import gzip
import hashlib
import http.client
import tarfile
import urllib.error
import urllib.request
import zlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Literal, Protocol

from p2pgan._system.replacing import replace_file
from p2pgan.data.benchmarks.catalog import (
    CIFAR_BATCH_BYTES,
    CIFAR_FOLDER,
    CONTENTS,
    FOLDERS,
    REMOTES,
    Remote,
)
from p2pgan.data.benchmarks.formats import read_plain
from p2pgan.data.benchmarks.read import (
    DatasetFiles,
    MissingDataError,
    elsewhere,
    find_file,
    folder_of,
)
from p2pgan.data.datasets import DATASETS, load
from p2pgan.errors import DataError, unknown_name

# --------------------------------------------------------------------------------------------------
# Verification

_PLAIN_BYTES_MAX = max(16 + 784 * 60_000, CIFAR_BATCH_BYTES)


@dataclass(frozen=True)
class DatasetState:
    """Whether a data set is present, missing or corrupt on disk, with its location and size."""

    name: str
    state: Literal["present", "missing", "corrupt"]
    """`missing`: at least one file that it needs is not there."""
    place: str
    """The data set's folder; empty for the built-in digits."""
    train_images: int
    test_images: int
    image_shape: tuple[int, ...]
    """`(C, H, W)`; empty if it cannot be loaded."""
    note: str
    """A description of the files that are missing, damaged or not original."""


def verify(name: str, data_dir: Path) -> DatasetState:
    """Loads a data set and compares its files with the published checksums.

    A well-formed file with a different checksum does not count as corrupt, since it may be a subset
    or a re-encoding. The result's `note` mentions such files.

    Raises:
        DataError: only if `name` is not a known data set.
    """
    place = str(folder_of(name, data_dir)) if name in FOLDERS else ""
    try:
        dataset = load(name, data_dir)
    except MissingDataError as error:
        hint = f"`p2pgan data download {name}` fetches it"
        has_some = Path(place).is_file() or DatasetFiles(Path(place)).has(name)
        note = str(error) if has_some or elsewhere(name, data_dir) else hint
        return DatasetState(name, "missing", place, 0, 0, (), note)
    except DataError as error:
        if name not in FOLDERS:
            raise
        return DatasetState(name, "corrupt", place, 0, 0, (), str(error))
    return DatasetState(
        name=name,
        state="present",
        place=place,
        train_images=len(dataset.labels),
        test_images=len(dataset.test_labels),
        image_shape=dataset.image_shape,
        note=dataset.note,
    )


def is_original(name: str, stem: str, data_dir: Path) -> bool:
    """Returns whether the file `stem` of data set `name` exists and has the published checksum."""
    return _is_original_in(folder_of(name, data_dir), name, stem)


def _is_original_in(folder: Path, name: str, stem: str) -> bool:
    path = find_file(folder, stem)
    if path is None:
        return False
    try:
        plain = read_plain(path, limit_bytes=_PLAIN_BYTES_MAX, name=name)
    except DataError:
        return False
    return hashlib.sha256(plain).hexdigest() == CONTENTS[name][stem]


Progress = Callable[[str, int, int], None]
"""Called with a file's name, received bytes and total bytes."""

_TIMEOUT_S = 30.0
"""The timeout after which a silent mirror is abandoned."""

_CHUNK_BYTES = 1 << 18


class Response(Protocol):
    """The part of an HTTP response that downloads use."""

    status: int
    headers: Any

    def read(self, size: int, /) -> bytes: ...
    def __enter__(self) -> "Response": ...
    def __exit__(self, *stop: object) -> object: ...


Opener = Callable[[urllib.request.Request], Response]


class _MirrorError(Exception):
    """A download from one mirror failed, so the next mirror should be tried."""


def open_url(request: urllib.request.Request) -> Response:
    """Opens a request with a timeout. Tests pass another opener."""
    response: Response = urllib.request.urlopen(request, timeout=_TIMEOUT_S)
    return response


def _silent(name: str, received_bytes: int, total_bytes: int) -> None:
    del name, received_bytes, total_bytes


def download(
    name: str, data_dir: Path, *, progress: Progress = _silent, opener: Opener = open_url
) -> list[Path]:
    """Downloads the missing files of a data set, and returns the paths of all its files.

    The list is empty for `digits`, which comes with scikit-learn and needs no download.

    Raises:
        DataError: for an unknown name, if no mirror serves a file, or if it cannot be written.
    """
    if name not in DATASETS:
        raise unknown_name(DataError, "a known data set", name, DATASETS, "the data set's name")
    if name not in REMOTES:
        return []
    folder = folder_of(name, data_dir)
    if not all(_is_original_in(folder, name, stem) for stem in CONTENTS[name]):
        folder = data_dir / FOLDERS[name]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        if name == "cifar10":
            _download_archive(data_dir, folder, progress, opener)
        else:
            for remote in REMOTES[name]:
                if not _is_original_in(folder, name, remote.name.removesuffix(".gz")):
                    fetch(remote, folder / remote.name, progress=progress, opener=opener)
    except OSError as error:
        raise DataError(
            message=f"cannot write the download: {error.strerror or error}",
            got=error.strerror or str(error),
            at=error.filename or str(folder),
            hint="set `P2PGAN_DATA_DIR` to another folder",
        ) from None
    return [path for stem in CONTENTS[name] if (path := find_file(folder, stem))]


def fetch(remote: Remote, path: Path, *, progress: Progress, opener: Opener) -> None:
    """Fetches one file from the first mirror that serves it whole and unchanged.

    Raises:
        DataError: if all mirrors fail, with each one's reason.
        OSError: if it cannot be written.
    """
    part = path.with_name(f"{path.name}.part")
    reasons = []
    for mirror in remote.mirrors:
        try:
            _fetch_from(mirror, remote, part, progress, opener)
        except _MirrorError as error:
            reasons.append(f"{mirror}: {error}")
        else:
            replace_file(part, path)
            return
    raise DataError(
        message=f"cannot download `{remote.name}`: {'; '.join(reasons)}",
        at=str(path.parent),
        hint="check the network and try again; the download will resume",
    )


def _fetch_from(
    mirror: str, remote: Remote, part: Path, progress: Progress, opener: Opener
) -> None:
    """Downloads `remote` from one mirror into the temporary file `part`, resuming if that exists.

    If a resumed download has the wrong checksum, it starts over, since the earlier bytes may be
    damaged.
    """
    resumed = part.exists()
    _append(mirror, remote, part, progress, opener)
    if resumed and part.stat().st_size >= remote.size_bytes and not _matches(part, remote):
        part.unlink()
        _append(mirror, remote, part, progress, opener)
    size_bytes = part.stat().st_size
    if size_bytes < remote.size_bytes:
        raise _MirrorError(f"ended after {size_bytes:,} of {remote.size_bytes:,} bytes")
    if not _matches(part, remote):
        part.unlink()
        raise _MirrorError("the SHA-256 checksum is wrong")


def _append(mirror: str, remote: Remote, part: Path, progress: Progress, opener: Opener) -> None:
    """Downloads the bytes that the partial file `part` still lacks, and appends them to it."""
    have_bytes = part.stat().st_size if part.exists() else 0
    if have_bytes >= remote.size_bytes:
        return
    request = urllib.request.Request(mirror + remote.name, headers={"User-Agent": "p2pgan"})
    if have_bytes:
        request.add_header("Range", f"bytes={have_bytes}-")
    try:
        response = opener(request)
    except urllib.error.HTTPError as error:
        error.close()
        raise _MirrorError(f"{error.code} {error.reason}") from None
    except (OSError, http.client.HTTPException) as error:
        raise _MirrorError(_reason(error)) from None
    with response:
        starts_over = not _continues(response, have_bytes)
        have_bytes = 0 if starts_over else have_bytes
        with part.open("wb" if starts_over else "ab") as file:
            for chunk in _chunks(response, remote.size_bytes - have_bytes):
                file.write(chunk)
                have_bytes += len(chunk)
                progress(remote.name, have_bytes, remote.size_bytes)


def _continues(response: Response, have_bytes: int) -> bool:
    """Returns whether the server honors the range request; many send the whole file instead."""
    came = str(response.headers.get("Content-Range", ""))
    return response.status == 206 and came.startswith(f"bytes {have_bytes}-")


def _chunks(response: Response, limit_bytes: int) -> Iterator[bytes]:
    """Yields the response body in chunks. Raises `_MirrorError` beyond `limit_bytes`."""
    while True:
        try:
            chunk = response.read(_CHUNK_BYTES)
        except (OSError, http.client.HTTPException) as error:
            raise _MirrorError(_reason(error)) from None
        if not chunk:
            return
        limit_bytes -= len(chunk)
        if limit_bytes < 0:
            raise _MirrorError("the download is larger than the original")
        yield chunk


def _matches(part: Path, remote: Remote) -> bool:
    with part.open("rb") as file:
        return (
            part.stat().st_size == remote.size_bytes
            and hashlib.file_digest(file, "sha256").hexdigest() == remote.sha256
        )


def _reason(error: Exception) -> str:
    """Returns the reason for a urllib or socket error, on one line."""
    reason = getattr(error, "reason", None) or getattr(error, "strerror", None) or error
    return " ".join(str(reason).split()) or type(error).__name__


def _download_archive(data_dir: Path, folder: Path, progress: Progress, opener: Opener) -> None:
    """Downloads the CIFAR-10 archive, unpacks it, and removes it."""
    if all(_is_original_in(folder, "cifar10", stem) for stem in CONTENTS["cifar10"]):
        return
    (remote,) = REMOTES["cifar10"]
    archive = data_dir / remote.name
    fetch(remote, archive, progress=progress, opener=opener)
    unpack_cifar(archive, folder)
    archive.unlink()


def unpack_cifar(archive: Path, folder: Path) -> None:
    """Extracts only the batches from a CIFAR-10 archive, and gzips each one.

    Only regular members with the expected names and size are read. They are written under fixed
    names, so the archive cannot choose any path.

    Raises:
        DataError: if the archive is damaged or lacks a batch.
    """
    wanted = {f"{CIFAR_FOLDER}/{stem}": stem for stem in CONTENTS["cifar10"]}
    try:
        with tarfile.open(archive, "r:gz") as members:
            for member in members:
                stem = wanted.get(member.name)
                if stem and member.isfile() and member.size == CIFAR_BATCH_BYTES:
                    _pack(members.extractfile(member), folder / f"{stem}.gz")
                    del wanted[member.name]
    except (tarfile.TarError, EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise _bad_archive(archive, f"`{error}`") from None
    if wanted:
        raise _bad_archive(
            archive, f"it has no file `{min(wanted)}` of {CIFAR_BATCH_BYTES:,} bytes"
        )


def _pack(source: IO[bytes] | None, path: Path) -> None:
    assert source is not None, "a regular member has contents"
    part = path.with_name(f"{path.name}.part")
    with source, gzip.open(part, "wb", compresslevel=1) as packed:
        packed.write(source.read())
    replace_file(part, path)


def _bad_archive(archive: Path, got: str) -> DataError:
    message = f"the CIFAR-10 archive is damaged: {got}"
    return DataError(message=message, at=str(archive), hint="delete it and download it again")
