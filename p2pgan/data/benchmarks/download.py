"""Downloads MNIST and CIFAR-10 from public mirrors, and verifies the files on disk.

A file gets its name only once its SHA-256 matches. Intact files are never replaced.
"""

import gzip
import hashlib
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from p2pgan.data.archive import Archive
from p2pgan.data.benchmarks.catalog import (
    CIFAR_BATCH_BYTES,
    CIFAR_FOLDER,
    CONTENTS,
    FOLDERS,
    REMOTES,
    Remote,
)
from p2pgan.data.benchmarks.read import (
    DatasetFiles,
    MissingDataError,
    elsewhere,
    find_file,
    folder_of,
    read_plain,
)
from p2pgan.data.datasets import DATASETS, load
from p2pgan.errors import DataError, unknown_name
from p2pgan.files import write_atomic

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


def is_original(folder: Path, name: str, stem: str) -> bool:
    """Returns whether the file `stem` of a data set is in `folder`, with the published checksum."""
    path = find_file(folder, stem)
    if path is None:
        return False
    try:
        plain = read_plain(path, limit_bytes=_PLAIN_BYTES_MAX, name=name)
    except DataError:
        return False
    return hashlib.sha256(plain).hexdigest() == CONTENTS[name][stem]


_TIMEOUT_S = 30.0
"""The timeout after which a silent mirror is abandoned."""


def download(name: str, data_dir: Path) -> list[Path]:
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
    if not all(is_original(folder, name, stem) for stem in CONTENTS[name]):
        folder = data_dir / FOLDERS[name]
    try:
        folder.mkdir(parents=True, exist_ok=True)
        if name == "cifar10":
            _download_archive(data_dir, folder)
        else:
            for remote in REMOTES[name]:
                if not is_original(folder, name, remote.name.removesuffix(".gz")):
                    fetch(remote, folder / remote.name)
    except OSError as error:
        raise DataError(
            message=f"cannot write the download: {error.strerror or error}",
            got=error.strerror or str(error),
            at=error.filename or str(folder),
            hint="set `P2PGAN_DATA_DIR` to another folder",
        ) from None
    return [path for stem in CONTENTS[name] if (path := find_file(folder, stem))]


def fetch(remote: Remote, path: Path) -> None:
    """Fetches one file from the first mirror that serves it whole and unchanged.

    Raises:
        DataError: if all mirrors fail, with each one's reason.
        OSError: if it cannot be written.
    """
    import pooch
    from requests import RequestException

    pooch.get_logger().setLevel("WARNING")
    downloader = pooch.HTTPDownloader(progressbar=sys.stderr.isatty(), timeout=_TIMEOUT_S)
    reasons = []
    for mirror in remote.mirrors:
        url = mirror + remote.name
        try:
            pooch.retrieve(url, remote.sha256, path.name, path.parent, downloader=downloader)
        except RequestException as error:
            reasons.append(f"{mirror}: {' '.join(str(error).split())}")
        except ValueError:
            reasons.append(f"{mirror}: the SHA-256 checksum is wrong")
        else:
            return
    raise DataError(
        message=f"cannot download `{remote.name}`: {'; '.join(reasons)}",
        at=str(path.parent),
        hint="check the network and try again",
    )


def _download_archive(data_dir: Path, folder: Path) -> None:
    """Downloads the CIFAR-10 archive, keeps only its batches, gzipped, and removes it."""
    if all(is_original(folder, "cifar10", stem) for stem in CONTENTS["cifar10"]):
        return
    (remote,) = REMOTES["cifar10"]
    archive = data_dir / remote.name
    fetch(remote, archive)
    with Archive(archive) as members:
        for stem in CONTENTS["cifar10"]:
            packed = gzip.compress(members.read((CIFAR_FOLDER, stem)), compresslevel=1)
            write_atomic(folder / f"{stem}.gz", packed, DataError)
    archive.unlink()
