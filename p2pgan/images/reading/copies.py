"""Finds copies of images, also in another format or size.

They must not lie on both sides of the split, and must not count as further patients.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import numpy as np
import numpy.typing as npt

from p2pgan.data.datasets import TEST_MIN
from p2pgan.images.reading.cache import digest_of
from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.rules import ChoiceError
from p2pgan.images.reading.tree import as_text
from p2pgan.images.reading.words import common_folders, side_of
from p2pgan.pixels import ImagesU8
from p2pgan.text.notes import Say

Flags = npt.NDArray[np.bool_]

COPIES: Final = "copies of training images"

_SIDE_MIN: Final = 28
"""Smaller images lack the detail that tells a near copy from a similar image."""

_CELLS: Final = 16
"""The side of the thumbnails by which the nearest image is found."""

_CELL_ERROR_MAX: Final = 3
"""The number of gray levels by which a cell of a copy's thumbnail may differ."""

_DETAIL_SHARE: Final = 0.33
_DETAIL_SIDE: Final = 64
"""A copy differs from its original by at most this share of what a shift by one pixel changes. The
share shrinks with images below this side, whose pixels are coarser."""

_MEAN_ERROR_MAX: Final = 1.0
"""The number of gray levels by which the mean of a copy may differ."""

_AT_ONCE: Final = 256

_SEARCHED_MAX: Final = 1000
"""A class with more different images is searched only for exact copies, as it has enough anyway."""


def copied_tests(
    path: Path | str, found: FittedImages, patient_ids: Sequence[str], say: Say
) -> list[int]:
    """Returns the places of the marked test images to leave out as copies of training images.

    Raises:
        ChoiceError: if the folder at `path` holds several folds of one data set.
    """
    rules, is_test = found.rules, np.array([bool(file.is_test) for file in found.files])
    if rules.split == "none" or not is_test.any():
        return []
    is_copy = _copies_among(found.pixels, found.digests, is_test)
    if not is_copy.any():
        return []
    _check_one_fold(path, found)
    copies: list[int] = np.flatnonzero(is_copy).tolist()
    name = found.files[copies[0]].path
    some = f"{len(copies):,} of {is_test.sum():,} test images, such as `{name}`,"
    units = {patient_ids[place] or place for place in np.flatnonzero(is_test & ~is_copy).tolist()}
    # To hold out others in their place would let one image change several training images.
    if rules.is_private and len(units) < TEST_MIN:
        say(f"warning: {some} are {COPIES}; `site.split=none` holds out others")
        return []
    say(f"warning: {some} are {COPIES}, and are left out")
    return copies


def _check_one_fold(path: Path | str, found: FittedImages) -> None:
    """Raises `ChoiceError` if each test image is trained on in a folder that is no split."""
    pairs = [*zip(found.digests, found.files, strict=True)]
    training = {digest: file.inside[:-1] for digest, file in pairs if not file.is_test}
    folds = []
    for digest, file in pairs:
        if file.is_test:
            own, other = file.inside[:-1], training.get(digest, ())
            depth = len(common_folders({own, other}))
            if not other[depth:] or not any(map(side_of, own[depth + 1 :])):
                return
            folds.append((own[: depth + 1], other[: depth + 1]))
    one, other_fold = (as_text("/".join(fold)) for fold in min(folds))
    raise ChoiceError(
        message=f"the test images of `{one}` are training images of folders such as "
        f"`{other_fold}`, as in cross-validation",
        at=str(path),
        hint=f"choose one fold by adding it to the path, as in `{Path(path, one)}`",
    )


def with_near_copies(found: FittedImages, is_test: Flags, say: Say) -> Flags:
    """Adds their near copies to the test images that were chosen by content."""
    is_copy = _copies_among(found.pixels, found.digests, ~is_test)
    if not is_copy.any():
        return is_test
    some = f"{is_copy.sum():,} images are near copies of test images"
    if 2 * (is_test | is_copy).sum() > len(is_test):
        say(f"warning: {some}, but too many to hold out, so scores will be too good")
        return is_test
    say(f"{some}, and are held out with them")
    return is_test | is_copy


def with_copies_joined(found: FittedImages, patient_ids: Sequence[str], say: Say) -> list[str]:
    """Returns each image's group, where all groups that show the same pictures have one name.

    An image without a group counts as a group of its own, and gets a name only if it has copies.
    Patients who share just some pictures, such as blank slices, stay apart.
    """
    rules = found.rules
    if rules.least == 1 or rules.is_private:
        return [*patient_ids]
    units = [group or place for place, group in enumerate(patient_ids)]
    pictures = defaultdict[str | int, set[bytes]](set)
    for unit, picture in zip(units, _pictures(found), strict=True):
        pictures[unit].add(picture)
    alike = defaultdict[bytes, list[str | int]](list)
    for unit, own in pictures.items():
        alike[digest_of(np.frombuffer(b"".join(sorted(own)), np.uint8))].append(unit)
    names = {
        unit: f"copies {key.hex()}" for key, some in alike.items() if some[1:] for unit in some
    }
    repeated = {unit for some in alike.values() for unit in some[1:]}
    if copies := [place for place, unit in enumerate(units) if unit in repeated]:
        name = found.files[copies[0]].path
        say(
            f"{len(copies):,} images, such as `{name}`, are copies of others, and count as no "
            "further patients (`site.min_patients`)"
        )
    return [names.get(unit, group) for unit, group in zip(units, patient_ids, strict=True)]


def _pictures(found: FittedImages) -> list[bytes]:
    """Returns a digest for each image that its copies share, even mirrored or turned ones."""
    from scipy.cluster.hierarchy import DisjointSet  # slow to import

    classes = defaultdict[str, dict[bytes, int]](dict)
    for place, (file, digest) in enumerate(zip(found.files, found.digests, strict=True)):
        classes[file.label].setdefault(digest, place)
    same = DisjointSet(found.digests)
    for distinct in classes.values():
        if len(distinct) <= _SEARCHED_MAX and min(found.pixels.shape[2:]) >= _SIDE_MIN:
            digests = [*distinct]
            for one, other in _near_copies(found.pixels[[*distinct.values()]]):
                same.merge(digests[one], digests[other])
    least = {digest: first for some in same.subsets() for first in [min(some)] for digest in some}
    return [least[digest] for digest in found.digests]


def _near_copies(pixels: ImagesU8) -> Iterator[tuple[int, int]]:
    """Yields the places of images, each with that of an earlier one which it nearly equals."""
    cells = _thumbnails(pixels).astype(np.float32) - 128
    squares, is_later = (cells**2).sum(axis=1), ~np.tri(len(pixels), k=-1, dtype=bool)
    for seen, thumbnails in _turned(pixels):
        own = thumbnails.astype(np.float32) - 128
        nearest = np.where(is_later, np.inf, squares - 2 * own @ cells.T).argmin(axis=1)
        is_near = np.abs(own - cells[nearest]).max(axis=1) <= _CELL_ERROR_MAX
        for place in np.flatnonzero(is_near[1:]) + 1:
            if _is_copy(seen[place], pixels[nearest[place]]):
                yield int(place), int(nearest[place])


def _turned(pixels: ImagesU8) -> Iterator[tuple[ImagesU8, ImagesU8]]:
    """Yields the images mirrored and turned in each way that keeps their shape, with thumbnails."""
    count, _, height, width = pixels.shape
    high, wide = _cell_side(height), _cell_side(width)
    grids = _thumbnails(pixels).reshape(count, height // high, width // wide)
    has_margin = height % high or width % wide  # no cell covers it, and turning moves it
    for turns in range(0, 4, 1 if height == width else 2):
        for step in (1, -1):
            seen, own = (np.rot90(one[..., ::step], turns, (-2, -1)) for one in (pixels, grids))
            yield seen, _thumbnails(seen) if has_margin else own.reshape(count, -1)


def _copies_among(pixels: ImagesU8, digests: Sequence[bytes], is_asked: Flags) -> Flags:
    """Returns which of the images that `is_asked` marks equal an unmarked one, or nearly do.

    `pixels` is `[M, C, H, W]`, and `digests` are those of its images.
    """
    asked, originals = np.flatnonzero(is_asked), np.flatnonzero(~is_asked)
    known = {digests[place] for place in originals.tolist()}
    is_copy: Flags = is_asked & np.array([digest in known for digest in digests])
    if not (len(asked) and len(originals)) or min(pixels.shape[2:]) < _SIDE_MIN:
        return is_copy
    cells = np.concatenate(
        [_thumbnails(pixels[first : first + _AT_ONCE]) for first in range(0, len(pixels), _AT_ONCE)]
    )
    means = cells.mean(axis=1)
    asked, originals = (side[np.argsort(means[side], kind="stable")] for side in (asked, originals))
    ordered = means[originals]
    for first in range(0, len(asked), _AT_ONCE):
        some = asked[first : first + _AT_ONCE]
        ends = means[some[0]] - _MEAN_ERROR_MAX, means[some[-1]] + _MEAN_ERROR_MAX
        if len(alike := originals[slice(*np.searchsorted(ordered, ends))]):
            nearest = _nearest(cells, some, alike)
            errors = np.abs(cells[some].astype(np.int16) - cells[nearest]).max(axis=1)
            is_near = errors <= _CELL_ERROR_MAX
            for one, other in zip(some[is_near], nearest[is_near], strict=True):
                is_copy[one] |= _is_copy(pixels[one], pixels[other])
    return is_copy


def _thumbnails(pixels: ImagesU8) -> ImagesU8:
    """Returns the mean gray of each of up to `_CELLS` by `_CELLS` cells, as `[M, cells]`."""
    count, _, height, width = pixels.shape
    high, wide = _cell_side(height), _cell_side(width)
    rows, columns = height // high, width // wide
    cut = pixels[..., : rows * high, : columns * wide]
    sums = cut.reshape(count, -1, rows, high, columns * wide).sum(axis=3, dtype=np.uint32)
    sums = np.einsum("mckw->mck", sums.reshape(count, -1, rows * columns, wide))  # `sum` is slower
    means: ImagesU8 = np.rint(_gray(sums.swapaxes(0, 1)) / (high * wide)).astype(np.uint8)
    return means


def _cell_side(side: int) -> int:
    return max(4, -(-side // _CELLS))


def _gray(values: np.ndarray) -> np.ndarray:
    """Returns the brightness of values with channels first. JPEG keeps it better than color."""
    if len(values) < 3:
        return np.asarray(values[0], np.float64)
    return np.asarray(0.299 * values[0] + 0.587 * values[1] + 0.114 * values[2])


def _nearest(cells: ImagesU8, asked: np.ndarray, originals: np.ndarray) -> np.ndarray:
    """Returns the one of `originals` whose thumbnail is nearest to that of each of `asked`."""
    # These sums are whole numbers below 2 ** 24, so every machine finds the same image.
    own = cells[asked].astype(np.float32) - 128
    best, nearest = np.full(len(asked), np.inf), np.zeros(len(asked), np.int64)
    for first in range(0, len(originals), 8 * _AT_ONCE):
        some = originals[first : first + 8 * _AT_ONCE]
        others = cells[some].astype(np.float32) - 128
        distances = (others**2).sum(axis=1) - 2 * own @ others.T
        is_nearer = distances.min(axis=1) < best
        nearest[is_nearer] = some[distances.argmin(axis=1)][is_nearer]
        best = np.minimum(best, distances.min(axis=1))
    return nearest


def _is_copy(one_CHW: ImagesU8, other_CHW: ImagesU8) -> bool:
    """Returns whether two images agree in their fine detail, as two similar scenes would not."""
    tints = one_CHW.mean(axis=(1, 2)) - other_CHW.mean(axis=(1, 2))
    values = _gray(one_CHW)
    detail = sum((np.diff(values, axis=axis) ** 2).sum() for axis in (0, 1)) / 2
    error = ((values - _gray(other_CHW)) ** 2).sum()
    share = _DETAIL_SHARE * min(1, min(values.shape) / _DETAIL_SIDE)
    return bool(error <= share**2 * detail and np.abs(tints).max() <= _CELL_ERROR_MAX)
