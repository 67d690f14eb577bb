"""Finds the values that a site's masks hold, and whether they are labels, blends or objects.

The facts about each file are cached, so that only new files are opened at the next start.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import numpy as np

from p2pgan.config.mask_labels import ANY, INDEX_MAX, LABELS_MAX, REST, values_of
from p2pgan.data.images import mask_agreement as marks
from p2pgan.data.images.archive import files_in
from p2pgan.data.images.cache import load, save
from p2pgan.data.images.mask_agreement import NEAR
from p2pgan.data.images.mask_pixels import (
    COLOR,
    FOREGROUNDS,
    WHITE,
    Plane,
    Values,
    decoding,
    is_volume,
    packed,
    planes_of,
    reading,
    text_of,
    unpacked,
    value_of,
)
from p2pgan.data.images.rules import Rules, with_progress
from p2pgan.data.images.tree import ImageEntry, ImageTree
from p2pgan.errors import DataError

APART: Final = 48
"""JPEG changes no channel of a flat region by this much."""

_LARGE_SHARE: Final = 0.1
"""A flat region with this share of the largest one's pixels is no artifact of JPEG."""

_KEPT: Final = 4 * LABELS_MAX
"""The values of a file that are remembered. A site with more has numbered its objects."""

_FLAT_RANGE, _FLAT_MIN = 6, 9
"""A label of a soft mask has so many pixels whose neighbors differ by at most this range."""

_BLENDS_MIN: Final = 3
_OBJECTS_MIN: Final = 6
"""Masks that count up to smaller numbers may as well have nested labels."""

_THREADS: Final = 4


class _Facts(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What one mask holds."""

    sizes: dict[int, int]
    """Its lowest values, each with its number of pixels."""
    count: int
    """The number of its values other than 0."""
    highest: int
    palette: tuple[tuple[int, int], ...] = ()
    is_lossy: bool = False
    blends: tuple[int, ...] = ()
    """Some values that lie between their neighbors, if many of its values do."""
    solids: tuple[tuple[int, int], ...] = ()
    """The values of its flat regions, each with its number of pixels."""
    is_packed: bool = False

    def without(self, others: Collection[int], meant: Collection[int]) -> "_Facts":
        """Returns the facts about its labels, which are `meant` if any are, and not `others`.

        Here 0 counts as a value too, unless it is one of the `others`.
        """
        gone = {*others, *(index for index, color in self.palette if color in others)}
        kept = {*(meant or self.sizes)} - gone
        sizes = {value: size for value, size in self.sizes.items() if value in kept}
        if meant:  # a soft mask may have labels above its lowest values
            sizes |= {value: size for value, size in self.solids if value in kept}
        is_whole = bool(meant) or self.highest in self.sizes
        highest = max(sizes, default=0) if is_whole else self.highest
        count = len(sizes) if is_whole else self.count
        return msgspec.structs.replace(self, sizes=sizes, count=count, highest=highest)


_Known = dict[str, tuple[tuple[int, int, int], tuple[_Facts, ...]]]


@dataclass(frozen=True)
class MaskSurvey:
    """What the masks of a site hold."""

    marks: frozenset[str]
    """Their values in the notation of `_mask_agreement`."""
    is_blended: bool = False
    """Whether lossless masks have soft edges."""
    solids: tuple[int, ...] = ()
    """The values of the labels in the masks with soft edges."""
    may_count: bool = False
    """Whether the values may be labels as well as the numbers of objects."""
    meant: tuple[int, ...] = ()
    """The values that are not stray, if some are."""
    strays: tuple[int, ...] = ()

    def is_soft(self, plane: Plane) -> bool:
        """Returns whether a mask has values between its labels."""
        is_blended = self.is_blended and len(np.unique(plane.values_HW)) > 2
        return plane.is_lossy or is_blended


def of_arrays(rules: Rules, masks: Iterable[Values], at: str) -> MaskSurvey:
    """Surveys arrays of masks, each `[M, H, W]`."""
    return _survey(rules, [_facts(Plane(row)) for part in masks for row in part], {}, at)


def of_files(tree: ImageTree, kept: Path | None) -> MaskSurvey:
    """Surveys the masks of a tree's images, with a cache in the folder `kept`.

    Raises:
        DataError: if one cannot be read.
    """
    files = [*dict.fromkeys(one for file in tree.files for one in tree.pairs.get(file.inside, ()))]
    cache = kept and kept / "masks.values"
    known, way = load(cache, _Known) or {}, repr(decoding(tree.rules))
    names = {file: "/".join((way, *file.stored)) for file in files}
    fresh = {names[f]: known[names[f]] for f in files if known.get(names[f], [()])[0] == f.stamp}
    if new := [file for file in files if names[file] not in fresh]:
        found = zip(new, _of_new_files(tree, new), strict=True)
        fresh |= {names[file]: (file.stamp, facts) for file, facts in found}
    if cache and fresh != known:
        with suppress(DataError):
            save(cache, fresh)
    facts = [one for file in files for one in fresh[names[file]][1]]
    return _survey(tree.rules, facts, _label_names(tree), str(tree.root))


def _of_new_files(tree: ImageTree, files: Sequence[ImageEntry]) -> list[tuple[_Facts, ...]]:
    with files_in(tree.root) as source, ThreadPoolExecutor(_THREADS) as pool:

        def facts(file: ImageEntry) -> tuple[_Facts, ...]:
            with reading(path := tree.root.joinpath(*file.inside)):
                planes = planes_of(tree.rules, path, source.read(path))
                return tuple(_facts(plane, is_exact=is_volume(path)) for plane in planes)

        return [*with_progress(pool.map(facts, files), len(files), "surveyed the masks of")]


def _facts(plane: Plane, *, is_exact: bool = False) -> _Facts:
    distinct, counts = np.unique(plane.values_HW, return_counts=True)
    kept = _KEPT + int(distinct[0] == 0)
    sizes = dict(zip(distinct[:kept].tolist(), counts[:kept].tolist(), strict=True))
    palette = tuple(plane.palette.items())[:_KEPT]
    count, highest = int(np.count_nonzero(distinct)), int(distinct[-1])
    facts = _Facts(sizes, count, highest, palette, plane.is_lossy, is_packed=plane.is_packed)
    has_bytes = not ((distinct > WHITE) & (distinct < COLOR)).any()
    may_blend = len(distinct) > 2 and distinct[-1] >= APART and has_bytes and not is_exact
    if plane.palette or min(plane.values_HW.shape) < 3 or not (plane.is_lossy or may_blend):
        return facts
    blends, solids = _blends(plane.values_HW), solids_of(plane.values_HW)
    return msgspec.structs.replace(facts, blends=blends, solids=solids)


def channels_of(values_HW: Values) -> np.ndarray:
    """Returns values as `[H, W, C]`, with one channel if all are gray."""
    has_color = values_HW.max() >= COLOR
    return (unpacked(values_HW) if has_color else values_HW[..., None]).astype(np.int16)


def _blends(values_HW: Values) -> tuple[int, ...]:
    """Returns some values whose pixels mostly lie between two neighbors, if many values do."""
    around = np.pad(channels_of(values_HW).astype(np.int32), ((1, 1), (1, 1), (0, 0)), mode="edge")
    own = around[1:-1, 1:-1]
    down = (around[:-2, 1:-1] - own) * (around[2:, 1:-1] - own)
    across = (around[1:-1, :-2] - own) * (around[1:-1, 2:] - own)
    is_between_HW = (np.minimum(down, across) < 0).any(axis=2)
    values, counts = np.unique(values_HW, return_counts=True)
    some, between = np.unique(values_HW[is_between_HW], return_counts=True)
    blends = some[2 * between > counts[np.searchsorted(values, some)]]
    return tuple(blends[:_BLENDS_MIN].tolist()) if 3 * len(blends) >= len(values) - 1 else ()


def solids_of(values_HW: Values) -> tuple[tuple[int, int], ...]:
    """Returns the values of a soft mask's flat regions, each with its number of pixels."""
    high = low = channels_of(values_HW)
    for _ in range(2):  # down, and then across
        high = np.maximum(np.maximum(high[:-2], high[1:-1]), high[2:]).swapaxes(0, 1)
        low = np.minimum(np.minimum(low[:-2], low[1:-1]), low[2:]).swapaxes(0, 1)
    is_flat_HW = (high - low).max(axis=2) <= _FLAT_RANGE
    values, counts = np.unique(values_HW[1:-1, 1:-1][is_flat_HW], return_counts=True)
    found = _clusters(Counter(dict(zip(values.tolist(), counts.tolist(), strict=True))))
    return tuple((value, count) for value, count in found.items() if count >= _FLAT_MIN)


def _clusters(counts: Counter[int]) -> Counter[int]:
    """Adds the count of each value to a near one that is more frequent, and drops those near 0."""
    values = [0, *sorted(counts, key=lambda value: (-counts[value], value))]
    colors, sizes = unpacked(values), np.array([counts[value] for value in values])
    largest = sizes[colors.max(axis=1) >= marks.NEAR].max(initial=0)
    reaches = np.where(sizes >= max(_FLAT_MIN, _LARGE_SHARE * largest), marks.NEAR, APART)
    is_open, clusters = np.ones(len(values), bool), Counter[int]()
    while is_open.any():
        first = int(is_open.argmax())
        is_near = is_open & (np.abs(colors - colors[first]).max(axis=1) < reaches)
        clusters[values[first]] = int(sizes[is_near].sum())
        is_open &= ~is_near
    del clusters[0]
    return clusters


def _rounded(value: int) -> int:
    """Returns the round value that JPEG has probably changed into this one."""
    color = unpacked(value)
    for usual in (0, 128, WHITE):
        color[np.abs(color - usual) <= _FLAT_RANGE] = usual
    return int(packed(color))


def _survey(rules: Rules, facts: Sequence[_Facts], names: dict[int, str], at: str) -> MaskSurvey:
    varied = [one for one in facts if one.count > 1 and not one.is_lossy]
    blended = [one for one in varied if one.blends]
    has_blends = len({value for one in blended for value in one.blends}) >= _BLENDS_MIN
    is_blended = has_blends and 2 * len(blended) >= len(varied)
    soft, exact = list[_Facts](), list[_Facts]()
    for one in facts:
        (soft if one.is_lossy or (is_blended and one.count > 1) else exact).append(one)
    solids = _solids(soft, at)
    found = {marks.SOFT + text_of(value) for value in solids}
    others = marks.unlabeled_values(rules.mask_meaning)
    if 0 not in others and any(0 in one.sizes for one in soft):
        found.add(marks.SOFT + "0")
    absent = set() if soft else _absent(rules, exact)
    meant, strays = _meant_and_strays(exact, {*others, *names}, solids)
    exact = [one.without(others, meant) for one in exact]
    values = {value for one in exact for value in one.sizes}
    ends = Counter(one.highest for one in exact if one.count)
    counted = sum(one.count == one.highest for one in exact if one.count)
    are_counted = not names and counted >= 0.8 * ends.total()
    may_count = are_counted and len(ends) > 2
    # Few images have the most objects, whereas most images of organs show them all.
    has_objects = may_count and max(ends) >= _OBJECTS_MIN and 2 * ends[max(ends)] < ends.total()
    are_many = not names and len(values) >= (_KEPT // 2 if are_counted else _KEPT)
    if has_objects or are_many:
        return MaskSurvey(frozenset({ANY, *absent}), is_blended, solids, not are_many)
    for one in exact:
        found |= {marks.indexed(index, color) for index, color in one.palette}
        found |= {text_of(value) for value in one.sizes if not one.palette}
        found |= {marks.BOTH} if len(FOREGROUNDS & {*one.sizes}) > 1 else set()
    palettes = [one for one in exact if one.palette]
    are_packed = all(one.is_packed for one in palettes)
    if are_packed and len({len(one.palette) for one in palettes}) > 1:
        found |= set() if marks.has_one_palette(found) else {marks.BY_COLOR}
    found |= {marks.named(value, name) for value, name in names.items()}
    if len(values - {WHITE}) > 1 and values - FOREGROUNDS and not may_count:
        found.add(marks.LABELED)
    if {*values, *solids} == {WHITE}:
        found.add(marks.BINARY)
    return MaskSurvey(frozenset(found | absent), is_blended, solids, may_count, meant, strays)


def _absent(rules: Rules, exact: Sequence[_Facts]) -> set[str]:
    """Returns the marks of the values that the settings name in vain, as far as that is known.

    Labels count only with `rest`, since a mistyped one otherwise leaves a value that is refused.
    """
    labels, background, void = rules.mask_meaning
    chosen = [value for label in labels for value in values_of(label) if REST in background]
    if not all(one.highest in one.sizes for one in exact):
        return set()
    held = {value for one in exact for value in (*one.sizes, *dict(one.palette).values())}
    named = {*chosen, *background, *void} - {REST}
    return {marks.ABSENT + text for text in named if value_of(text) not in held}


def _meant_and_strays(
    exact: Sequence[_Facts], named: Collection[int], solids: Sequence[int]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Returns the values of these masks that are meant, and the stray ones; none without strays.

    The indices of palettes may mean something else in each file, so they are taken as they are.
    """
    held = [
        Held(one.sizes, [*dict(one.solids)] if len(one.blends) >= _BLENDS_MIN else None)
        for one in exact
    ]
    has_all_values = all(one.blends or one.highest in one.sizes for one in exact)
    if not has_all_values or any(one.palette for one in exact):
        return (), ()
    meant = meant_values(held, {*named, *solids})
    strays = {value for one in exact for value in one.sizes} - meant
    return (tuple(sorted(meant)), tuple(sorted(strays))) if strays else ((), ())


def _solids(soft: Sequence[_Facts], at: str) -> tuple[int, ...]:
    """Returns the values of the labels in a site's soft masks."""
    counts = Counter[int]()
    for one in soft:
        counts.update(dict(one.solids))
    highest = max((one.highest for one in soft), default=0)
    if 0 < highest < APART:
        raise DataError(
            message=f"the masks have values of at most {highest} in a format that changes such "
            "values, as JPEG does",
            at=at,
            hint="save the original masks as PNG files",
        )
    # Thin lines have no flat region.
    return tuple(sorted(map(_rounded, _clusters(counts)))) or ((WHITE,) if highest else ())


def _label_names(tree: ImageTree) -> dict[int, str]:
    """Returns the names that the `dataset.json` of nnU-Net gives the values other than 0."""
    for _, content in tree.tables:
        with suppress(ValueError, TypeError, AttributeError, KeyError, RecursionError):
            pairs = json.loads(content)["labels"].items()
            # Its first version maps values to names. A list of values is a region, not a label.
            pairs = [(b, a) if a.isdecimal() and isinstance(b, str) else (a, b) for a, b in pairs]
            names = {int(value): name for name, value in pairs if not isinstance(value, list)}
            return {value: name for value, name in names.items() if value > 0}
    return {}


EDGE: Final = 3
"""The width in pixels of a soft edge."""

_SPECK_PIXELS, _SPECK_SHARE = 9, 0.02
"""A speck has at most so many pixels, or this share of those of its mask that are not 0."""

_MASKS_MIN: Final = 10
"""Among fewer masks, it says nothing that only one has a value."""

_SHARE_MAX: Final = 0.01
"""Specks that together have a larger share of the pixels that are not 0 are what the masks show."""


class Held(NamedTuple):
    """What one mask holds."""

    sizes: Mapping[int, int]
    """The number of pixels of each value."""
    solids: Collection[int] | None = None
    """The values of its flat regions, if it has soft edges."""


def meant_values(masks: Sequence[Held], named: Collection[int]) -> set[int]:
    """Returns the values of a site's masks that are not stray. The `named` ones never are.

    A brush or a resizing leaves values that nobody has meant. Being small does not make a value
    stray, since a real label may be small too. It is stray if it is one of these:
    - a speck in a few masks, whose shade can hardly be told from the background's or a label's;
    - a value that occurs only in the few masks with soft edges, and forms no flat region there;
    - a few pixels in a single one of many masks.
    """
    crisp = [mask.sizes for mask in masks if mask.solids is None]
    sizes, larger = defaultdict[int, list[int]](list), Counter[int]()
    for mask in crisp:
        shown = sum(size for value, size in mask.items() if value)
        for value, size in mask.items():
            sizes[value].append(size)
            larger[value] += size > max(_SPECK_PIXELS, _SPECK_SHARE * shown)
    filled = sum(any(mask) for mask in crisp)
    sure = {0, *named, *(one for one in sizes if larger[one] or 2 * len(sizes[one]) >= filled)}
    # Small numbers are indices, of which neighboring ones mean different things.
    are_shades = len(sure) > 1 and min(sure - {0}) > INDEX_MAX

    def is_stray(value: int) -> bool:
        is_lone = len(sizes[value]) == 1 and sizes[value][0] <= _SPECK_PIXELS
        return (is_lone and filled >= _MASKS_MIN) or (are_shades and _is_near(value, sure))

    strays = {*filter(is_stray, sizes.keys() - sure)}
    pixels = {value: sum(each) for value, each in sizes.items() if value}
    if sum(pixels[value] for value in strays) > _SHARE_MAX * sum(pixels.values()):
        strays = set()
    meant = sure | (sizes.keys() - strays)
    for soft in masks:
        if soft.solids is not None and not are_shades:
            meant |= {*soft.sizes}
        for value in soft.solids or ():
            meant |= set() if _is_near(value, meant) else {value}
    return meant


def _is_near(value: int, others: Collection[int]) -> bool:
    return bool(np.abs(unpacked([*others]) - unpacked(value)).max(axis=1).min() < NEAR)


def without_strays(values_HW: Values, meant: Sequence[int]) -> Values:
    """Gives each pixel whose value is not `meant` the most similar value of those around it."""
    from scipy import ndimage  # slow to import

    is_stray_HW = ~np.isin(values_HW, meant)
    targets_K = np.intersect1d(values_HW, meant) if not is_stray_HW.all() else np.array(meant)
    offsets_KN3 = unpacked(targets_K)[:, None] - unpacked(values_HW[is_stray_HW])
    distances_KN = np.abs(offsets_KN3).max(axis=2).astype(float)
    is_near_KN = np.stack(
        [ndimage.maximum_filter(values_HW == one, 2 * EDGE + 1)[is_stray_HW] for one in targets_K]
    )
    distances_KN[~is_near_KN & is_near_KN.any(axis=0)] = np.inf
    clean_HW = values_HW.copy()
    clean_HW[is_stray_HW] = targets_K[distances_KN.argmin(axis=0)]
    return clean_HW
