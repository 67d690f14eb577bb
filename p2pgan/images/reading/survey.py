"""Collects what all the images of a site declare and hold, before any of them is resized.

The facts about each file are cached, so that only new files are opened at the next start.
"""

import re
import struct
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from statistics import median_high
from typing import IO, Final

import msgspec
import numpy as np
import numpy.typing as npt
from PIL import Image

from p2pgan.config.image_form import PLANES, Levels, aspect_text
from p2pgan.data.archive import Files, files_in
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.surveys import FEW_COLORED, is_color_run
from p2pgan.errors import DataError
from p2pgan.images.reading import dicom
from p2pgan.images.reading.cache import load, save
from p2pgan.images.reading.decode import (
    DEEP_MODES,
    UNREADABLE,
    deep_frame,
    frames_of,
    is_oblong,
    is_turned,
    load_formats,
    pixel_aspect,
    scans_of,
    tag,
)
from p2pgan.images.reading.fitting import CORES
from p2pgan.images.reading.levels import DeepFrame
from p2pgan.images.reading.rules import Rules, with_progress
from p2pgan.images.reading.tree import ImageEntry, ImageTree
from p2pgan.images.reading.units import common_units
from p2pgan.pixels import ImagesU8
from p2pgan.seeds import EVERYONE, stream

_THUMBNAIL: Final = 64

_FAINT, _CLEAR = 3, 16
"""Differences in levels. JPEG spreads faint tints far around a colored line."""

_MARKS_SHARE: Final = 0.12
"""Thin, clear color on at most this share of what an image shows is taken for annotations."""

_SOLID_SHARE, _SOLID_PIXELS = 0.1, 3
"""Color is not thin if it fills a square of this share of the side, and at least so many pixels."""


def color_of(image: Image.Image) -> tuple[bool, bool]:
    """Returns whether an image has color, and whether it is gray with thin colored marks."""
    image.draft("RGB", (_THUMBNAIL, _THUMBNAIL))
    if image.width * image.height > _THUMBNAIL**2:
        image = image.resize((_THUMBNAIL, _THUMBNAIL), Image.Resampling.NEAREST)
    red, green, blue = np.asarray(image.convert("RGB")).astype(np.int16).transpose(2, 0, 1)
    tints = np.maximum(abs(red - green), abs(blue - green))
    is_tinted = tints > _FAINT
    if is_tinted.sum() <= max(2, red.size // 500):  # they are stray pixels
        return False, False
    # The background does not count, so that a few stained cells on black keep their color.
    background = np.bincount(green.ravel()).argmax()
    shown = (is_tinted | (abs(green - background) > _CLEAR)).sum()
    has_color = (tints > _CLEAR).sum() > _MARKS_SHARE * shown or is_tinted.sum() > shown / 2
    has_color = has_color or _has_solid_patch(tints > _CLEAR)
    return bool(has_color), not has_color


def _has_solid_patch(mask_HW: npt.NDArray[np.bool_]) -> bool:
    side = max(_SOLID_PIXELS, round(_SOLID_SHARE * min(mask_HW.shape)))
    for _ in range(side - 1):  # each pass takes one pixel off the height and width of all patches
        mask_HW = mask_HW[1:] & mask_HW[:-1]
        mask_HW = mask_HW[:, 1:] & mask_HW[:, :-1]
    return bool(mask_HW.any())


FEW_SHARE: Final = 0.05
"""Color in at most this share of the files may be a mistake, so that these files are counted."""

_AT_ONCE: Final = 32
"""The number of files that a thread opens in one task."""

_MANY: Final = 1_000
"""With so many files in color, a site counts as colored once they are not among `FEW_COLORED`."""

_ROWS_SEEN: Final = 256
"""The number of an array's images that tell its share in color."""

_WIDTH, _HEIGHT = 256, 257
"""TIFF's tags of the stored size. Some versions of Pillow report the upright size instead."""

_HEAD_BYTES: Final = 4_096
_UNUSUAL_PNG: Final = re.compile(rb"eXIf|pHYs(....)(?!\1)", re.DOTALL)
"""Matches the chunks that turn an image, or declare pixels that are not square."""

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
    has_marks: bool = False
    """Whether it is gray apart from small colored annotations."""
    aspect: float = 1.0
    """The height of a pixel over its width."""


_Known = dict[str, tuple[tuple[int, int, int], _Facts]]


@dataclass
class ImageFacts:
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
    marked: int = 0
    """The number of gray files with small colored annotations."""
    ratios: Counter[float] = field(default_factory=Counter)
    """The number of files by their width over their height, as they are shown."""
    color_shares: list[tuple[int, float]] = field(default_factory=list)
    """The number of files of each site, and the share of them with color."""

    def __add__(self, other: ImageFacts) -> ImageFacts:
        return ImageFacts(
            self.sizes + other.sizes,
            self.colored + other.colored,
            self.colored_example or other.colored_example,
            self.levels + other.levels,
            self.planes + other.planes,
            self.with_channels + other.with_channels,
            self.slice_planes + other.slice_planes,
            self.marked + other.marked,
            self.ratios + other.ratios,
            self.color_shares + other.color_shares,
        )

    @property
    def aspect(self) -> str:
        """The median proportions, as a value of `site.aspect`."""
        return aspect_text(median_high(self.ratios.elements()))

    def units(self, rules: Rules) -> str | None:
        """The value of `site.units` for these images, if they have common ones."""
        return common_units(rules, self.levels, self.sizes.total())

    @property
    def color_share(self) -> float:
        return self.colored / max(1, self.sizes.total())

    def as_site(self) -> ImageFacts:
        """Returns these findings as those of one whole site."""
        return replace(self, color_shares=[(self.sizes.total(), self.color_share)])

    def shape(self, rules: Rules) -> tuple[int, int, int]:
        """The number of channels that `site.color` and the images ask for, and the median size."""
        has_color = is_color_run(self.color_shares)
        if rules.is_private:
            has_color = self.colored > self.sizes.total() / 2
        if rules.color != "auto":
            has_color = rules.color == "color"
        # The shorter side decides, as it sets the side of the square that the networks see.
        sizes = sorted(self.sizes.elements(), key=lambda size: (min(size), max(size), size))
        height, width = sizes[len(sizes) // 2]  # of two middle sizes, the larger loses less
        return 3 if has_color else 1, int(height), int(width)


def of_arrays(rules: Rules, parts: Sequence[ArrayPart]) -> ImageFacts:
    """Returns the facts about the arrays of a site."""
    found = ImageFacts()
    for part in parts:
        count, channels, height, width = part.images.shape
        found.sizes[height, width] += count
        found.ratios[width / height] += count
        if channels >= 3 and count:
            colored, marked = _color_shares(rules, part.images)
            found.colored += round(count * colored)
            found.marked += round(count * marked)
        found.levels += [(row,) for row in part.levels]
    return found.as_site()


def _color_shares(rules: Rules, images: ImagesU8) -> tuple[float, float]:
    """Returns the shares of an array's RGB images that have color, and only colored marks."""
    if rules.is_private:
        return 1, 0
    rows = stream(0, EVERYONE, "images").permutation(len(images))[:_ROWS_SEEN]
    seen = [color_of(Image.fromarray(images[row, :3].transpose(1, 2, 0))) for row in rows]
    colored, marked = np.mean(seen, axis=0).tolist()
    return colored, marked


def of_files(tree: ImageTree, kept: Path | None, *, counts_color: bool = False) -> ImageFacts:
    """Returns the facts about all readable files of a tree, cached in the folder `kept`.

    Gray images are often stored in color, so pixels decide about color. Once many files have shown
    some, the others are taken at their word, unless `counts_color` asks for the exact number.
    """
    tree = tree.with_rules(plan=None)
    cache = kept and kept / f"{tree.rules.decoding}.facts"
    known = load(cache, _Known) or {}
    enough = max(min(_MANY, len(tree.files) / 2), FEW_COLORED * len(tree.files))
    if counts_color or tree.rules.is_private:
        enough = len(tree.files)
    found, fresh = ImageFacts(), _Known()
    for file, facts in with_progress(_all_facts(tree, known, enough), len(tree.files), "surveyed"):
        if facts is not None and facts.height and facts.width:
            fresh[file.path] = file.stamp, facts
            _add(found, file, facts)
    if cache and fresh != known:
        with suppress(DataError):
            save(cache, fresh)
        for other in {*cache.parent.glob("*.facts")} - {cache}:  # they may name removed files
            other.unlink(missing_ok=True)
    return found.as_site()


def _add(found: ImageFacts, file: ImageEntry, facts: _Facts) -> None:
    found.sizes[facts.height, facts.width] += 1
    found.ratios[facts.width / facts.height / (facts.aspect if is_oblong(facts.aspect) else 1)] += 1
    found.marked += facts.has_marks and not facts.has_color
    found.with_channels += facts.has_channels
    if facts.has_color is not False:
        found.colored += 1
        found.colored_example = found.colored_example or file.path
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
    colored, step = 0, _AT_ONCE * CORES
    load_formats()
    with files_in(tree.root) as source, dicom.without_warnings(), ThreadPoolExecutor(CORES) as pool:
        for first in range(0, len(tree.files), step):
            files = tree.files[first : first + step]
            tasks = [files[place : place + _AT_ONCE] for place in range(0, len(files), _AT_ONCE)]
            survey = partial(_some_facts, tree, source, known, colored <= enough)
            results = [facts for some in pool.map(survey, tasks) for facts in some]
            colored += sum(bool(facts and facts.has_color) for facts in results)
            yield from zip(files, results, strict=True)


def _some_facts(
    tree: ImageTree, source: Files, known: _Known, looks: bool, files: Sequence[ImageEntry]
) -> list[_Facts | None]:
    """Returns the facts about some files; `None` for those that reading will report."""
    results = []
    for file in files:
        stamp, facts = known.get(file.path, (None, None))
        if facts is None or stamp != file.stamp or (looks and facts.has_color is None):
            facts, path = None, tree.root.joinpath(*file.inside)
            with (
                suppress(DataError, dicom.UnreadableError, dicom.PassedOverError, *UNREADABLE),
                source.open(path) as content,
            ):
                facts = _facts(tree.rules, path, content, looks)
        results.append(facts)
    return results


def _facts(rules: Rules, path: Path, file: IO[bytes], looks: bool) -> _Facts:
    # A PNG file's header says all that is needed in a tenth of the time that Pillow takes.
    head = file.read(_HEAD_BYTES).ljust(_PNG.size)
    start, width, height, bits, color = _PNG.unpack_from(head)
    is_plain_png = start == _PNG_START and not _UNUSUAL_PNG.search(head)
    if is_plain_png and bits <= 8 and (color == 0 or (color == 2 and not looks)):
        return _Facts(height, width, False if color == 0 else None)
    if (scans := scans_of(rules, path, file)) is not None:
        return _of_scans(scans)
    levels, has_color, has_marks = list[Levels](), False, False
    with Image.open(file) as opened:
        width, height = tag(opened, _WIDTH, opened.width), tag(opened, _HEIGHT, opened.height)
        aspect = pixel_aspect(opened)
        if not is_plain_png and is_turned(opened):
            width, height = height, width
        for frame in frames_of(opened):
            if frame.mode in DEEP_MODES:
                levels += filter(None, [deep_frame(rules, frame).levels])
            elif frame.mode not in ("1", "L", "LA") and not has_color:
                if not looks and opened.format != "TIFF":
                    return _Facts(height, width, None, aspect=aspect)
                has_color, has_marks = color_of(frame)
    return _Facts(height, width, has_color, tuple(levels), has_marks=has_marks, aspect=aspect)


def _of_scans(frames: Iterator[DeepFrame]) -> _Facts:
    levels, has_color, has_marks, frame = [], False, False, None
    for frame in frames:
        if frame.levels:
            levels.append(frame.levels)
        if frame.values.ndim == 3 and not has_color:
            has_color, has_marks = color_of(Image.fromarray(frame.values))
        if frame.plane:  # the slices of a volume share one measure
            break
    if frame is None:
        raise dicom.PassedOverError("blank volumes")
    height, width = frame.values.shape[:2]
    has_channels = "channels" in frame.notes
    slice_plane = "" if frame.plane else next((one for one in PLANES if one in frame.notes), "")
    facts = _Facts(height, width, has_color, tuple(levels), frame.plane, has_channels, slice_plane)
    return msgspec.structs.replace(facts, has_marks=has_marks, aspect=float(frame.aspect))
