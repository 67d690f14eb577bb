"""Decodes and resizes many images in parallel, with a cache.

Threads suffice, since Pillow releases the GIL.
"""

import math
from collections import Counter
from collections.abc import Callable, Generator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt
from PIL import Image

from p2pgan.config.image_form import PLANES, ratio_of
from p2pgan.data.archive import Files, files_in
from p2pgan.data.arrays import ArrayPart
from p2pgan.errors import DataError
from p2pgan.images.reading import dicom
from p2pgan.images.reading.arrays import scaled_by_plan
from p2pgan.images.reading.cache import Cache, FileEntry, PageEntry, digest_of, write_cache
from p2pgan.images.reading.decode import Geometry, byte_page, load_formats, read_image
from p2pgan.images.reading.levels import BLANK
from p2pgan.images.reading.mask_fitting import MaskReader
from p2pgan.images.reading.mask_pixels import Values
from p2pgan.images.reading.rules import Rules, room_for, with_progress
from p2pgan.images.reading.sequences import Sequences
from p2pgan.images.reading.tree import ImageEntry, ImageTree
from p2pgan.pixels import ImagesU8
from p2pgan.system.limits import usable_cores
from p2pgan.text.notes import Say, unheard

DARK: Final = 64
"""Images with no brighter pixel are reported: their value range may have been misread."""


ARRAYS_AT_ONCE: Final = 100
"""The number of in-memory images that a thread resizes in one task."""

CORES: Final = usable_cores()
"""Threads that read images: as many as there are cores for this process."""

LOCALIZERS: Final = "localizers"

_FLAT: Final = 32
"""Images with a smaller range of values are reported: they may be stored with an offset."""

_NOTES: Final = {
    "transparent": "{} have a fourth channel that is read as transparency, which becomes white",
    "fourth": "warning: {} have a fourth channel that is not transparency; it is ignored",
    "cropped": "warning: {} lose over a quarter to cropping; a run with `--set site.fit=pad` "
    "keeps all",
    "padded": "{} get narrow black borders, as their proportions are not the run's (`site.fit`)",
    "much padded": "warning: {} have other proportions than the run (`site.aspect`), and get wide "
    "black borders that the model learns; a run with `--set site.fit=stretch` fills them",
    "extended": "{} are widened with more of their black background, to the run's proportions",
    "distorted": "{} are stretched a little, to the run's proportions (`site.fit`)",
    "much distorted": "warning: {} have other proportions than the run (`site.aspect`), and are "
    "stretched by over a third; a run with `--set site.fit=pad` keeps their shapes between black "
    "borders",
    "soft": "{} have masks with soft edges, whose pixels get the nearest label",
    "foreign": "warning: {} have masks with soft edges whose thin lines or dots match no label, "
    "and may be misread; list all labels in `mask_labels`, or save the masks with exact values",
    "joined": "{} have several numbered masks, which are joined; equal values become one label",
    "merged": "warning: {} have masks with both 1 and 255, which `mask_labels` makes one label",
    "turned": "warning: {} are turned by their orientation tag, and their masks with them; `p2pgan "
    "data check --masks` shows whether they fit; if not, save the images upright",
    "thin": "warning: {} have a label so thin that resizing breaks it into pieces or loses most "
    "of it; a larger `size`, or images that are cut into tiles, keep it whole",
    "mask": "warning: {} have at most four shades, as masks do",
    "region": "{} are cropped to the scan region that they declare",
    "volumes": "warning: {} are from files with several volumes, of which the first is read",
    "stretched": "{} are stretched, because their files say that the pixels are not square",
    "flat": "warning: {} have almost no contrast; `site.window` sets black and white",
    "empty": "warning: {} are blank or nearly black, and are trained on",
    "labels": "warning: {} are from volumes of flat regions, as segmentations are",
    "channels": "{} are made of their files' channels, the first as red (`site.channels`)",
    "faint": "warning: {} have a channel that is nearly black, as all channels share one window; "
    "`site.channels` can choose it alone",
    "not finite": "warning: {} have pixels that are NaN, which become black, or infinite",
    "animated": "warning: {} are the first frames of animations, whose other frames are not read",
    "clipped": "warning: {} exceed the window, and are clipped (`site.window`)",
    "own window": "warning: {} lie far outside the window, and each is scaled on its own",
    "other window": "warning: {} name another window than the one that all CT gets (`site.window`)",
    "recut": "warning: {} are from volumes that were scanned in another plane (`site.axis`)",
}


_FILES_AT_ONCE: Final = 256
"""The number of files handed to the threads at a time, which bounds the pending results."""


@dataclass(frozen=True, eq=False)
class FittedImages:
    """Images that were resized to one shape, with the file that each came from."""

    pixels: ImagesU8
    """`[M, C, H, W]`."""
    files: Sequence[ImageEntry]
    """The source of each image; a multi-page file appears once per page."""
    keys: Sequence[bytes]
    """File digest and page number of each image."""
    digests: Sequence[bytes]
    """Pixel digest of each image."""
    damaged: Sequence[DataError]
    """The errors of unreadable files, which are skipped."""
    rules: Rules
    passed_over: Counter[str] = field(default_factory=Counter)
    """Files that turned out to have nothing to train on, by kind."""
    notes: Sequence[tuple[str, ...]] = ()
    """For each image, the keys of the notes that the user gets about it."""
    patients: Sequence[str] = ()
    """For each image, the digest of the patient or volume that its file names, if any."""
    left_out: Counter[str] = field(default_factory=Counter)
    """Slices that are not trained on, by kind."""
    examples: Mapping[str, ImagesU8] = field(default_factory=dict)
    """A few slices of each kind in `left_out`."""
    masks: ImagesU8 | None = None
    """The label number of each pixel, `[M, H, W]`, in a run with masks."""
    geometries: Sequence[Geometry] = ()
    """How the images of arrays were fitted, until their masks have followed."""
    sequences: Sequences = field(default_factory=dict)
    mask_marks: frozenset[str] = frozenset()
    """What the masks held, as the marks of `mask_survey.py`."""

    def without(self, skipped: Mapping[str, Sequence[int]]) -> FittedImages:
        """Removes the images at some places, given by kind, and counts them. It reuses `pixels`."""
        if not (gone := {place for places in skipped.values() for place in places}):
            return self
        kept = [place for place in range(len(self.files)) if place not in gone]
        examples = {
            kind: self.pixels[evenly_spaced(some, SHOWN_MAX)] for kind, some in skipped.items()
        }
        for row, place in enumerate(kept):
            self.pixels[row] = self.pixels[place]
            if self.masks is not None:
                self.masks[row] = self.masks[place]
        fields = ("files", "keys", "digests", "notes", "patients")
        rest: dict[str, Any] = {
            name: [values[n] for n in kept] for name in fields if (values := getattr(self, name))
        }
        return replace(
            self,
            pixels=self.pixels[: len(kept)],
            masks=None if self.masks is None else self.masks[: len(kept)],
            left_out=self.left_out + Counter({kind: len(some) for kind, some in skipped.items()}),
            examples={**self.examples, **examples},
            **rest,
        )

    @property
    def remarks(self) -> list[str]:
        """Messages that tell the user how pixel values were interpreted, to reveal mistakes."""
        lines, plan = [], self.rules.plan
        has_windows = plan is not None and bool(plan.windows)
        brightest = self.pixels.max(axis=(1, 2, 3))
        if (dark := int((brightest < DARK).sum())) == len(brightest):
            lines.append(f"the images are dark: nothing is brighter than {brightest.max()} of 255")
        elif has_windows and 2 * dark >= len(brightest):
            lines.append(f"{dark:,} of the images are dark: nothing in them reaches {DARK} of 255")
        marked: dict[str, list[int]] = {key: [] for key in (*_NOTES, *PLANES, "blank")}
        for place, keys in enumerate(self.notes):
            for key in keys:
                marked.setdefault(key, []).append(place)
        spans = brightest - self.pixels.min(axis=(1, 2, 3))
        flat = (spans > 0) & (spans < _FLAT) & (brightest >= DARK)
        marked["flat"] = np.flatnonzero(flat).tolist()
        if not marked["blank"]:
            marked["empty"] = np.flatnonzero((brightest < BLANK) | (spans == 0)).tolist()
        for key in ("mask", "labels", "empty"):
            if len(marked[key]) == len(brightest):  # then they are meant to be so
                marked[key] = []
        slices = {name: len(marked[name]) for name in PLANES if marked[name]}
        lines += _plane_warnings(self.rules, slices)
        for key in _NOTES:
            if places := marked[key]:
                name = "/".join(self.files[places[0]].stored)
                some = f"{len(places):,} of {len(brightest):,} images, such as `{name}`,"
                lines.append(_NOTES[key].format(some))
        return lines


def _plane_warnings(rules: Rules, slices: Mapping[str, int]) -> list[str]:
    """Returns a warning if the slices, counted by plane, are not all in the run's plane."""
    if rules.axis != "auto" or not slices:
        return []
    counts = ", ".join(f"{count:,} {plane}" for plane, count in slices.items())
    if len(slices) > 1:
        return [f"warning: the slices are {counts}; `site.axis` chooses a plane"]
    if rules.plan and rules.plan.plane and rules.plan.plane not in slices:
        return [f"warning: the slices are {counts}, but the run's are {rules.plan.plane}"]
    return []


def fitted(
    tree: ImageTree,
    shape: tuple[int, int, int],
    cache: Path | None = None,
    say: Say = unheard,
    masks: MaskReader | None = None,
) -> FittedImages:
    """Decodes the images of a folder and resizes them to `shape`, which is `(C, H, W)`.

    If a `cache` file is given, unchanged images are read from it, and it is updated. It holds the
    `masks` as a further channel. `say` gets progress messages, and any failure to write the cache.
    """
    rows = _Rows(tree.rules, (shape[0] + bool(masks), *shape[1:]), len(tree.files))
    with (
        Cache.opened(cache, rows.image_bytes) as kept,
        files_in(tree.root) as source,
        dicom.without_warnings(),
    ):
        decode = partial(_decode, tree, source, shape, masks)
        new = [file for file in tree.files if kept.read(file.stored, file.stamp) is None]
        decoded = _decoded(decode, new, say)
        try:
            for file in tree.files:
                entry = kept.read(file.stored, file.stamp)
                if entry is None:
                    rows.add(file, next(decoded))
                elif kept.pixels(entry, rows.room(len(entry.pages))):
                    rows.keep(file, entry)
                else:
                    rows.add(file, decode(file))
        except BaseException:
            if len(rows.entries) > len(kept.entries):  # the next start resumes from here
                _write(cache, rows, say)
            raise
        finally:
            decoded.close()
        if rows.is_new or len(rows.entries) != len(kept.entries):
            _write(cache, rows, say)
    return _without_skipped(_with_masks_apart(rows.result()) if masks else rows.result())


def _with_masks_apart(both: FittedImages) -> FittedImages:
    """Moves the last channel to `masks`. Images are copies whatever their masks are."""
    count, channels, *sides = both.pixels.shape
    pixels = room_for((count, channels - 1, *sides), both.rules.scratch)
    masks = room_for((count, *sides), both.rules.scratch)
    pixels[:], masks[:] = both.pixels[:, :-1], both.pixels[:, -1]
    return replace(both, pixels=pixels, masks=masks, digests=[*map(digest_of, pixels)])


def _without_skipped(images: FittedImages) -> FittedImages:
    """Removes blank slices, localizers, and slices in another plane than `site.axis` names."""
    rules, kinds = images.rules, {}
    if not rules.keep_blank:
        kinds["blank"] = "blank slices"
    if rules.axis in PLANES:
        kinds |= {plane: f"{plane} slices" for plane in PLANES if plane != rules.axis}
    if not all("localizer" in notes for notes in images.notes):
        kinds["localizer"] = LOCALIZERS
    skipped: dict[str, list[int]] = {}
    for place, notes in enumerate(images.notes):
        if kind := next((kinds[key] for key in notes if key in kinds), ""):
            skipped.setdefault(kind, []).append(place)
    return images.without(skipped)


def fitted_arrays(
    rules: Rules, parts: Sequence[ArrayPart], shape: tuple[int, int, int]
) -> FittedImages:
    """Resizes images that are in memory, as `fitted` does for files."""
    pixels = room_for((sum(len(part.images) for part in parts), *shape), rules.scratch)
    notes: list[tuple[str, ...]] = []
    files: list[ImageEntry] = []
    keys: list[bytes] = []
    geometries: list[Geometry] = []
    for part in parts:
        first = len(files)
        images, scaling = scaled_by_plan(rules, part)
        keys += [digest_of(image) for image in images]
        fitting, own = _fit_all(rules, images, pixels[first : first + len(images)])
        geometries += own
        notes += [one + other for one, other in zip(scaling, fitting, strict=True)]
        for place in range(len(part.images)):
            group = part.patient_ids[place] if part.patient_ids else ""
            label = part.labels[place] if part.labels else ""
            inside = (group or str(place),)
            files.append(ImageEntry(inside, (0, 0, 0), label, part.is_test, (group,), group))
    digests = [digest_of(image) for image in pixels]
    return FittedImages(
        pixels, files, keys, digests, damaged=(), rules=rules, notes=notes, geometries=geometries
    )


def with_array_masks(
    found: FittedImages, values: Sequence[Values], reader: MaskReader, at: str
) -> FittedImages:
    """Adds the masks to the result of `fitted_arrays`, given those of each part."""
    masks = room_for((len(found.pixels), *found.pixels.shape[2:]), found.rules.scratch)
    notes = [*found.notes]
    for place, row in enumerate(row for part in values for row in part):
        where = f"mask {place} of {at}"
        masks[place], own = reader.of_array(row, found.geometries[place], masks.shape[1:], where)
        notes[place] += own
    return replace(found, masks=masks, notes=notes, geometries=())


def _fit_all(
    rules: Rules, images: ImagesU8, into: ImagesU8
) -> tuple[list[tuple[str, ...]], list[Geometry]]:
    notes: list[tuple[str, ...]] = [()] * len(images)
    geometries = [Geometry()] * len(images)
    if images.shape == into.shape and ratio_of(rules.aspect) == 1:
        into[:] = images
        return notes, geometries
    channels, height, width = into.shape[1:]

    def fit_some(first: int) -> None:
        for place in range(first, min(first + ARRAYS_AT_ONCE, len(images))):
            image = images[place].transpose(1, 2, 0)
            opened = Image.fromarray(image[..., 0] if image.shape[2] == 1 else image)
            page = byte_page(rules, opened, (channels, height, width))
            into[place], notes[place], geometries[place] = page.pixels, page.notes, page.geometry

    with ThreadPoolExecutor(CORES) as pool:
        list(pool.map(fit_some, range(0, len(images), ARRAYS_AT_ONCE)))
    return notes, geometries


def tests_first(rules: Rules, pixels: ImagesU8, is_test: npt.NDArray[np.bool_]) -> int:
    """Moves test images to the front, in place and in order; returns their count."""
    first = int(is_test.sum())
    tests = room_for((first, *pixels.shape[1:]), rules.scratch)
    pixels.take(np.flatnonzero(is_test), axis=0, out=tests, mode="clip")  # "raise" would buffer
    training = np.flatnonzero(~is_test)
    for place in range(len(training) - 1, -1, -1):
        pixels[first + place] = pixels[training[place]]
    pixels[:first] = tests
    return first


Decoded = tuple[FileEntry, ImagesU8] | DataError | str
"""A file's entry and images, its error, or the category under which it is skipped."""


class _Rows:
    """A growing array of images."""

    def __init__(self, rules: Rules, shape: tuple[int, int, int], images: int) -> None:
        self._rules = rules
        self._pixels = room_for((images, *shape), rules.scratch)
        self._files: list[ImageEntry] = []
        self._damaged: list[DataError] = []
        self._passed_over = Counter[str]()
        self.image_bytes = math.prod(shape)
        self.entries: list[FileEntry] = []
        self.is_new = False

    @property
    def pixels(self) -> ImagesU8:
        return self._pixels[: len(self._files)]

    def room(self, images: int) -> ImagesU8:
        """Returns a writable view for the next `images` images, enlarging the array if needed."""
        first = len(self._files)
        if first + images > len(self._pixels):
            count = max(first + images, 2 * first)
            more = room_for((count, *self._pixels.shape[1:]), self._rules.scratch)
            more[:first], self._pixels = self.pixels, more
        return self._pixels[first : first + images]

    def add(self, file: ImageEntry, decoded: Decoded) -> None:
        if isinstance(decoded, DataError):
            self._damaged.append(decoded)
            return
        if isinstance(decoded, str):
            self._passed_over[decoded] += 1
            return
        entry, images = decoded
        self.room(len(images))[:] = images
        self.keep(file, entry)
        self.is_new = True

    def keep(self, file: ImageEntry, entry: FileEntry) -> None:
        """Appends a file whose pixels were already written into the view that `room` returned."""
        self._files += [file] * len(entry.pages)
        self.entries.append(entry)

    def result(self) -> FittedImages:
        pages = [page for entry in self.entries for page in entry.pages]
        keys = [one.digest + n.to_bytes(4) for one in self.entries for n in range(len(one.pages))]
        if self._rules.is_private:
            # A file's digest covers all its pages, so one page would change the others' keys.
            keys = [page.digest for page in pages]
        return FittedImages(
            pixels=self.pixels,
            files=self._files,
            keys=keys,
            digests=[page.digest for page in pages],
            damaged=self._damaged,
            rules=self._rules,
            passed_over=self._passed_over,
            notes=[page.notes for page in pages],
            patients=[page.patient for page in pages],
        )


def _decoded(
    decode: Callable[[ImageEntry], Decoded], files: Sequence[ImageEntry], say: Say
) -> Generator[Decoded]:
    """Decodes files in a thread pool, yielding in order and reporting progress."""
    load_formats()
    pool = ThreadPoolExecutor(CORES)
    try:
        some = (files[n : n + _FILES_AT_ONCE] for n in range(0, len(files), _FILES_AT_ONCE))
        done = (each for part in some for each in pool.map(decode, part))
        yield from with_progress(done, len(files), "read", say)
    finally:
        pool.shutdown(cancel_futures=True)


def _decode(
    tree: ImageTree,
    source: Files,
    shape: tuple[int, int, int],
    masks: MaskReader | None,
    file: ImageEntry,
) -> Decoded:
    """Decodes a file. A few damaged images are tolerated, but a faulty mask raises `DataError`."""
    path = tree.root.joinpath(*file.inside)
    try:
        decoded = read_image(tree.rules, path, shape, source.read(path) if source.archive else None)
    except dicom.PassedOverError as kind:
        return str(kind)
    except DataError as error:  # without its traceback, which holds the file's content
        return error.changed()
    found = decoded.pages
    if masks:
        paths = [tree.root.joinpath(*mask.inside) for mask in tree.pairs.get(file.inside, ())]
        pairs = zip(found, masks.of_files(path, found, paths, source.read), strict=True)
        found = tuple(
            replace(page, pixels=np.concatenate([page.pixels, [mask]]), notes=page.notes + notes)
            for page, (mask, notes) in pairs
        )
    images = np.stack([page.pixels for page in found])
    pages = tuple(PageEntry(digest_of(p.pixels), p.notes, p.patient) for p in found)
    return FileEntry(file.stored, file.stamp, decoded.digest, pages), images


def _write(cache: Path | None, rows: _Rows, say: Say) -> None:
    """Writes the cache; a failure is only reported."""
    if cache is not None:
        try:
            write_cache(cache, rows.pixels, rows.entries)
        except DataError as error:
            say(f"cannot cache the images, so the next start reads them again: {error}")


SHOWN_MAX: Final = 10
"""The number of skipped images of one kind that are kept to be shown."""


def evenly_spaced[Item](items: Sequence[Item], most: int) -> list[Item]:
    """Returns up to `most` evenly spaced items."""
    count = min(len(items), most)
    return [items[number * len(items) // count] for number in range(count)]
