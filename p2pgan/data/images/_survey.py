"""Collects what all the images of a site declare and hold, before any of them is resized.

The facts about each file are cached, so that only new files are opened at the next start.
"""

import io
import struct
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import IO, Final

import msgspec
import numpy as np
from PIL import Image

from p2pgan.config._windows import PLANES
from p2pgan.data.images import _levels, dicom
from p2pgan.data.images._levels import Levels
from p2pgan.data.images._pages import DEEP_MODES, UNREADABLE, frames_of, scans_of
from p2pgan.data.images._progress import PROGRESS, with_progress
from p2pgan.data.images._rules import RULES, changed_rules, threads
from p2pgan.data.images.archive import Archive, archive_of
from p2pgan.data.images.arrays import ArrayPart
from p2pgan.data.images.cache import private
from p2pgan.data.images.fitting import CORES, silent
from p2pgan.data.images.tree import ImageEntry, ImageTree
from p2pgan.errors import DataError
from p2pgan.files import made_whole

FEW_SHARE: Final = 0.05
"""Color in at most this share of the files may be a mistake, so that these files are counted."""

_AT_ONCE: Final = 32
"""The number of files that a thread opens in one task."""

_THUMBNAIL: Final = 64

_PNG: Final = struct.Struct(">16sIIBB")
_PNG_START: Final = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR"


class _Facts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What the plan needs to know of one file."""

    height: int
    width: int
    has_color: bool | None = False
    """`None` if the file is stored in color, but its pixels were not looked at."""
    levels: tuple[Levels, ...] = ()
    plane: str = ""
    """The plane in which a volume was scanned."""
    has_channels: bool = False
    slice_plane: str = ""
    """The plane of a DICOM file's slices, which cannot be cut anew."""


_Known = dict[str, tuple[tuple[int, int, int], _Facts]]


@dataclass
class Findings:
    """The facts about the images of one or more sites. Each row of an array counts as a file."""

    sizes: Counter[tuple[int, int]] = field(default_factory=Counter)
    """The number of files of each height and width."""
    colored: int = 0
    """The number of files with color."""
    colored_example: str = ""
    levels: list[Sequence[Levels]] = field(default_factory=list)
    """The measures of each file's images of more than 8 bits."""
    planes: Counter[str] = field(default_factory=Counter)
    """The number of volumes by the plane in which they were scanned."""
    with_channels: int = 0
    slice_planes: Counter[str] = field(default_factory=Counter)
    """The number of DICOM files by the plane of their slices."""

    def __add__(self, other: "Findings") -> "Findings":
        return Findings(
            self.sizes + other.sizes,
            self.colored + other.colored,
            self.colored_example or other.colored_example,
            self.levels + other.levels,
            self.planes + other.planes,
            self.with_channels + other.with_channels,
            self.slice_planes + other.slice_planes,
        )

    @property
    def shape(self) -> tuple[int, int, int]:
        """The number of channels that `site.color` and the images ask for, and the median size."""
        rules = RULES.get()
        has_color = self.colored > (self.sizes.total() / 2 if rules.is_private else 0)
        if rules.color != "auto":
            has_color = rules.color == "color"
        # The shorter side decides, as it sets the side of the square that an image is cropped to.
        sizes = sorted(self.sizes.elements(), key=lambda size: (min(size), max(size), size))
        height, width = sizes[len(sizes) // 2]  # of two middle sizes, the larger loses less
        return 3 if has_color else 1, int(height), int(width)


def of_arrays(parts: Sequence[ArrayPart]) -> Findings:
    """Returns the facts about arrays, whose shape declares their color."""
    found = Findings()
    for part in parts:
        count, channels, height, width = part.images.shape
        found.sizes[height, width] += count
        if channels >= 3:
            found.colored += count
        found.levels += [(row,) for row in part.levels]
    return found


def of_files(tree: ImageTree, kept: Path | None, *, counts_color: bool = False) -> Findings:
    """Returns the facts about all readable files of a tree, cached in the folder `kept`.

    Gray images are often stored in color, so pixels decide about color. Once many files have shown
    some, the others are taken at their word, unless `counts_color` asks for the exact number.
    """
    with changed_rules(plan=None):
        cache = kept and kept / f"{RULES.get().decoding}.facts"
        known = _read(cache)
        enough = max(20, FEW_SHARE * len(tree.files))
        if counts_color or RULES.get().is_private:
            enough = len(tree.files)
        found, fresh = Findings(), _Known()
        steps = with_progress(
            _all_facts(tree, known, enough), len(tree.files), PROGRESS.get() or silent, "surveyed"
        )
        for file, facts in steps:
            if facts is not None:
                fresh[_name(file)] = file.stamp, facts
                _add(found, file, facts)
    if cache and fresh != known:
        with suppress(DataError), made_whole(cache, DataError) as part, private(part) as out:
            out.write(msgspec.msgpack.encode(fresh))
        for other in {*cache.parent.glob("*.facts")} - {cache}:  # they may name removed files
            other.unlink(missing_ok=True)
    return found


def _name(file: ImageEntry) -> str:
    return "/".join(file.stored)


def _read(cache: Path | None) -> _Known:
    with suppress(OSError, msgspec.DecodeError):
        if cache:
            return msgspec.msgpack.decode(cache.read_bytes(), type=_Known)
    return {}


def _add(found: Findings, file: ImageEntry, facts: _Facts) -> None:
    found.sizes[facts.height, facts.width] += 1
    found.with_channels += facts.has_channels
    if facts.has_color is not False:
        found.colored += 1
        found.colored_example = found.colored_example or _name(file)
    if facts.levels:
        found.levels.append(facts.levels)
    if facts.plane:
        found.planes[facts.plane] += 1
    if facts.slice_plane:
        found.slice_planes[facts.slice_plane] += 1


def _all_facts(
    tree: ImageTree, known: _Known, enough: float
) -> Iterator[tuple[ImageEntry, _Facts | None]]:
    """Yields each file with its facts; color is looked for until over `enough` files have it."""
    packed, colored, step = archive_of(tree.root), 0, _AT_ONCE * (CORES or 1)
    Image.init()  # not by all threads at once
    with (
        Archive(packed) if packed else nullcontext() as archive,
        dicom.without_warnings(),
        threads(CORES) as pool,
    ):
        for first in range(0, len(tree.files), step):
            files = tree.files[first : first + step]
            tasks = [files[place : place + _AT_ONCE] for place in range(0, len(files), _AT_ONCE)]
            survey = partial(_some_facts, tree.root, archive, known, colored <= enough)
            results = [facts for some in pool.map(survey, tasks) for facts in some]
            colored += sum(bool(facts and facts.has_color) for facts in results)
            yield from zip(files, results, strict=True)


def _some_facts(
    root: Path, archive: Archive | None, known: _Known, looks: bool, files: Sequence[ImageEntry]
) -> list[_Facts | None]:
    """Returns the facts about some files; `None` for those that reading will report."""
    results = []
    for file in files:
        stamp, facts = known.get(_name(file), (None, None))
        if facts is None or stamp != file.stamp or (looks and facts.has_color is None):
            facts, path = None, root.joinpath(*file.inside)
            with (
                suppress(DataError, dicom.UnreadableError, dicom.PassedOverError, *UNREADABLE),
                _opened(path, archive) as content,
            ):
                facts = _facts(path, content, looks)
        results.append(facts)
    return results


def _opened(path: Path, archive: Archive | None) -> IO[bytes]:
    if archive is None:
        return path.open("rb")
    return io.BytesIO(archive.read(path.relative_to(archive.path).parts))


def _facts(path: Path, file: IO[bytes], looks: bool) -> _Facts:
    # A PNG file's header says all that is needed in a tenth of the time that Pillow takes.
    start, width, height, bits, color = _PNG.unpack(file.read(_PNG.size).ljust(_PNG.size))
    if start == _PNG_START and bits <= 8 and (color == 0 or (color == 2 and not looks)):
        return _Facts(height, width, False if color == 0 else None)
    if (scans := scans_of(path, file)) is not None:
        return _of_scans(scans)
    levels, has_color = [], False
    with Image.open(file) as opened:
        width, height = opened.size
        for frame in frames_of(opened):
            if frame.mode in DEEP_MODES:
                levels.append(_levels.measured(np.asarray(frame)))
            elif frame.mode not in ("1", "L", "LA") and not has_color:
                if not looks and opened.format != "TIFF":
                    return _Facts(height, width, None)
                has_color = _has_color(frame)
    return _Facts(height, width, has_color, tuple(levels))


def _of_scans(frames: Iterator[dicom.DicomFrame]) -> _Facts:
    levels, has_color, frame = [], False, None
    for frame in frames:
        if frame.levels:
            levels.append(frame.levels)
        has_color = has_color or (
            frame.values.ndim == 3 and _has_color(Image.fromarray(frame.values))
        )
        if frame.plane:  # the slices of a volume share one measure
            break
    if frame is None:
        raise dicom.PassedOverError("blank volumes")
    height, width = frame.values.shape[:2]
    has_channels = "channels" in frame.notes
    slice_plane = "" if frame.plane else next((one for one in PLANES if one in frame.notes), "")
    return _Facts(height, width, has_color, tuple(levels), frame.plane, has_channels, slice_plane)


def _has_color(image: Image.Image) -> bool:
    """Returns whether more than a few stray pixels of an image have color."""
    image.draft("RGB", (_THUMBNAIL, _THUMBNAIL))
    if image.width * image.height > _THUMBNAIL**2:
        image = image.resize((_THUMBNAIL, _THUMBNAIL), Image.Resampling.NEAREST)
    red, green, blue = np.asarray(image.convert("RGB")).astype(np.int16).transpose(2, 0, 1)
    tinted = np.count_nonzero(np.maximum(abs(red - green), abs(blue - green)) > 3)
    return bool(tinted > max(2, red.size // 500))
