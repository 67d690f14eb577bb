"""Finds what a site's masks hold, and derives `mask_labels` from the findings of all sites.

The facts about each file are cached, so that only new files are opened at the next start.
"""

import hashlib
import json
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import reduce
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import msgspec
import numpy as np

from p2pgan.config.image_form import ANY, INDEX_MAX, LABELS_MAX, REST, Meaning, values_of
from p2pgan.data.archive import files_in
from p2pgan.errors import DataError
from p2pgan.images.reading.cache import load, save
from p2pgan.images.reading.mask_pixels import (
    COLOR,
    DEEP_WHITE,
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
from p2pgan.images.reading.rules import Rules, with_progress
from p2pgan.images.reading.tree import ImageEntry, ImageTree
from p2pgan.text.wording import names_text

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


class _MaskFacts(msgspec.Struct, frozen=True, array_like=True, gc=False):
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

    def without(self, others: Collection[int], meant: Collection[int]) -> _MaskFacts:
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


_Known = dict[str, tuple[tuple[int, int, int], tuple[_MaskFacts, ...]]]


@dataclass(frozen=True)
class MaskSurvey:
    """What the masks of a site hold."""

    marks: frozenset[str]
    """Their values as marks, whose notation is listed below."""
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


def _of_new_files(tree: ImageTree, files: Sequence[ImageEntry]) -> list[tuple[_MaskFacts, ...]]:
    with files_in(tree.root) as source, ThreadPoolExecutor(_THREADS) as pool:

        def facts(file: ImageEntry) -> tuple[_MaskFacts, ...]:
            with reading(path := tree.root.joinpath(*file.inside)):
                planes = planes_of(tree.rules, path, source.read(path))
                return tuple(_facts(plane, is_exact=is_volume(path)) for plane in planes)

        return [*with_progress(pool.map(facts, files), len(files), "surveyed the masks of")]


def _facts(plane: Plane, *, is_exact: bool = False) -> _MaskFacts:
    distinct, counts = np.unique(plane.values_HW, return_counts=True)
    kept = _KEPT + int(distinct[0] == 0)
    sizes = dict(zip(distinct[:kept].tolist(), counts[:kept].tolist(), strict=True))
    palette = tuple(plane.palette.items())[:_KEPT]
    count, highest = int(np.count_nonzero(distinct)), int(distinct[-1])
    facts = _MaskFacts(sizes, count, highest, palette, plane.is_lossy, is_packed=plane.is_packed)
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
        high = reduce(np.maximum, [high[:-2], high[1:-1], high[2:]]).swapaxes(0, 1)
        low = reduce(np.minimum, [low[:-2], low[1:-1], low[2:]]).swapaxes(0, 1)
    is_flat_HW = (high - low).max(axis=2) <= _FLAT_RANGE
    values, counts = np.unique(values_HW[1:-1, 1:-1][is_flat_HW], return_counts=True)
    found = _clusters(Counter(dict(zip(values.tolist(), counts.tolist(), strict=True))))
    return tuple((value, count) for value, count in found.items() if count >= _FLAT_MIN)


def _clusters(counts: Counter[int]) -> Counter[int]:
    """Adds the count of each value to a near one that is more frequent, and drops those near 0."""
    values = [0, *sorted(counts, key=lambda value: (-counts[value], value))]
    colors, sizes = unpacked(values), np.array([counts[value] for value in values])
    largest = sizes[colors.max(axis=1) >= NEAR].max(initial=0)
    reaches = np.where(sizes >= max(_FLAT_MIN, _LARGE_SHARE * largest), NEAR, APART)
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


def _survey(
    rules: Rules, facts: Sequence[_MaskFacts], names: dict[int, str], at: str
) -> MaskSurvey:
    varied = [one for one in facts if one.count > 1 and not one.is_lossy]
    blended = [one for one in varied if one.blends]
    has_blends = len({value for one in blended for value in one.blends}) >= _BLENDS_MIN
    is_blended = has_blends and 2 * len(blended) >= len(varied)
    soft, exact = list[_MaskFacts](), list[_MaskFacts]()
    for one in facts:
        (soft if one.is_lossy or (is_blended and one.count > 1) else exact).append(one)
    solids = _solids(soft, at)
    found = {SOFT + text_of(value) for value in solids}
    others = unlabeled_values(rules.mask_meaning)
    if 0 not in others and any(0 in one.sizes for one in soft):
        found.add(SOFT + "0")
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
        found |= {indexed(index, color) for index, color in one.palette}
        found |= {text_of(value) for value in one.sizes if not one.palette}
        found |= {BOTH} if len(FOREGROUNDS & {*one.sizes}) > 1 else set()
    palettes = [one for one in exact if one.palette]
    are_packed = all(one.is_packed for one in palettes)
    if are_packed and len({len(one.palette) for one in palettes}) > 1:
        found |= set() if has_one_palette(found) else {BY_COLOR}
    found |= {name_mark(value, name) for value, name in names.items()}
    if len(values - {WHITE}) > 1 and values - FOREGROUNDS and not may_count:
        found.add(LABELED)
    if {*values, *solids} == {WHITE}:
        found.add(BINARY)
    return MaskSurvey(frozenset(found | absent), is_blended, solids, may_count, meant, strays)


def _absent(rules: Rules, exact: Sequence[_MaskFacts]) -> set[str]:
    """Returns the marks of the values that the settings name in vain, as far as that is known.

    Labels count only with `rest`, since a mistyped one otherwise leaves a value that is refused.
    """
    labels, background, void = rules.mask_meaning
    chosen = [value for label in labels for value in values_of(label) if REST in background]
    if not all(one.highest in one.sizes for one in exact):
        return set()
    held = {value for one in exact for value in (*one.sizes, *dict(one.palette).values())}
    named = {*chosen, *background, *void} - {REST}
    return {ABSENT + text for text in named if value_of(text) not in held}


def _meant_and_strays(
    exact: Sequence[_MaskFacts], named: Collection[int], solids: Sequence[int]
) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Returns the values of these masks that are meant, and the stray ones; none without strays.

    The indices of palettes may mean something else in each file, so they are taken as they are.
    """
    held = [
        MaskContent(one.sizes, [*dict(one.solids)] if len(one.blends) >= _BLENDS_MIN else None)
        for one in exact
    ]
    has_all_values = all(one.blends or one.highest in one.sizes for one in exact)
    if not has_all_values or any(one.palette for one in exact):
        return (), ()
    meant = meant_values(held, {*named, *solids})
    strays = {value for one in exact for value in one.sizes} - meant
    return (tuple(sorted(meant)), tuple(sorted(strays))) if strays else ((), ())


def _solids(soft: Sequence[_MaskFacts], at: str) -> tuple[int, ...]:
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


class MaskContent(NamedTuple):
    """What one mask holds."""

    sizes: Mapping[int, int]
    """The number of pixels of each value."""
    solids: Collection[int] | None = None
    """The values of its flat regions, if it has soft edges."""


def meant_values(masks: Sequence[MaskContent], named: Collection[int]) -> set[int]:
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


# Derives `mask_labels` from what all sites have found in their masks.
#
# A site's findings are a set of short texts, its marks, so that those of all sites are their union:
#
#     2, #ff0000    a value that occurs
#     ~200          a value that occurs in masks with soft edges, and is not exact
#     2:#ff0000     the index of a palette, with its color
#     2=liver       the name that nnU-Net's `dataset.json` gives a value
#     !2            a value that a setting names and no mask has; it is not told to other daemons
#     any           the values number objects
#     labeled       the values do not number objects
#     both          some mask has 255, and also 1 or 65535
#     colors        a site's palettes were made for each file, so that only their colors count
#     binary        a site's masks have only 255
#
# Marks may come from other daemons, so any other text is ignored.

SOFT: Final = "~"
ABSENT: Final = "!"
LABELED: Final = "labeled"
BOTH: Final = "both"
BINARY: Final = "binary"
BY_COLOR: Final = "colors"

NEAR: Final = 24
"""A value of a soft mask stands for a label whose channels differ from it by less than this."""

_VALUE: Final = "([0-9]{1,9}|#[0-9a-f]{6})"
_NAME_CHARS: Final = 10


def indexed(index: int, color: int) -> str:
    return f"{index}:{text_of(color)}"


def name_mark(value: int, name: str) -> str:
    return f"{value}={' '.join(re.split(r'[-_ ]+', name.casefold()))}"


def shortened(marks: Iterable[str]) -> list[str]:
    """Returns marks with short names in ASCII, which fit into a message."""

    def short(mark: str) -> str:
        value, sign, name = mark.partition("=")
        if not re.fullmatch(f"[ -~]{{0,{_NAME_CHARS}}}", name):
            digest = hashlib.sha256(name.encode(errors="replace")).hexdigest()
            name = f"{re.sub('[^ -~]', '', name)[:5]}.{digest}"[:_NAME_CHARS]
        return value + sign + name

    return sorted(short(mark) for mark in marks if not mark.startswith(ABSENT))


def _matches(pattern: str, marks: Collection[str]) -> list[re.Match[str]]:
    return [match for mark in sorted(marks) if (match := re.fullmatch(pattern, mark))]


def names_of(marks: Collection[str]) -> dict[int, str]:
    """Returns the names of the values.

    Raises:
        DataError: if a value has two names, or a name has two values.
    """
    names, values = dict[int, str](), dict[str, int]()
    for match in _matches("([0-9]{1,9})=(.*)", marks):
        value, name = int(match[1]), match[2]
        if names.setdefault(value, name) != name:
            problem = f"the value {value} is {names_text([names[value], name])}"
        elif values.setdefault(name, value) != value:
            problem = f"{names_text([name])} has the values {values[name]} and {value}"
        else:
            continue
        raise DataError(
            message=f"the sites name their masks' labels differently: {problem}",
            at="dataset.json",
            hint="give all sites the same values for the same labels, and the same names",
        )
    return names


def has_one_palette(marks: Collection[str]) -> bool:
    """Returns whether each index has one color in all masks, and each color one index."""
    pairs = [match.groups() for match in _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)]
    return all(len({*side}) == len(pairs) for side in zip(*pairs, strict=True))


def unlabeled_values(meaning: Meaning) -> set[int]:
    """Returns the values of the background and of void pixels."""
    return {*map(value_of, (*meaning.background_values, *meaning.void))}


def _has_colors(marks: Collection[str]) -> bool:
    """Returns whether some masks have colors that stand for no index."""
    return BY_COLOR in marks or bool(_matches(f"{SOFT}?#[0-9a-f]{{6}}", marks))


def _check_palettes(marks: Collection[str], others: Collection[int]) -> None:
    """Raises `DataError` if the indices and the colors of palettes would give different labels."""
    entries = [(int(m[1]), value_of(m[2])) for m in _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)]
    labeled = [(index, color) for index, color in entries if not {index, color} & {*others}]
    if _has_colors(marks) or has_one_palette([indexed(*entry) for entry in labeled]):
        return
    indices, colors = (
        ",".join(map(text_of, sorted({*side}))) for side in zip(*labeled, strict=True)
    )
    raise DataError(
        message="the masks' palettes pair numbers and colors in different ways, so either may be "
        "the labels",
        at="mask_labels",
        hint=f"use `--set mask_labels={indices}` if the numbers are, or `--set "
        f"'mask_labels={colors}'` if the colors are",
    )


def values_in(marks: Collection[str], others: Collection[int]) -> list[int]:
    """Returns the values but the `others`, where palettes give their indices if they can."""
    values = {value_of(match[1]) for match in _matches(_VALUE, marks)}
    soft = [value_of(match[1]) for match in _matches(SOFT + _VALUE, marks)]
    by_color = _has_colors(marks) or not has_one_palette(marks)
    palettes = _matches(f"([0-9]{{1,3}}):{_VALUE}", marks)
    entries = [(int(match[1]), value_of(match[2])) for match in palettes]
    # A number that names an index does not also name the entry of that gray.
    colors = {*others} - {index for index, _ in entries if index and not by_color}
    for index, color in entries:
        if color not in colors and (index not in others or (by_color and not index)):
            values.add(color if by_color else index)
    for value in soft:
        if np.abs(unpacked([*others, *values]) - unpacked(value)).max(axis=1).min() >= NEAR:
            values.add(value)
    return sorted(values.difference(others))


def agreed_labels(marks: Collection[str], meaning: Meaning | None = None) -> list[str]:
    """Returns the `mask_labels` for masks with these marks; none if all masks are empty.

    `meaning` has the values that are no labels, by default only 0.

    Raises:
        DataError: if the sites' values do not fit together, or are too many.
    """
    others = unlabeled_values(meaning or Meaning())
    names, values = names_of(marks), values_in(marks, others)
    listed = names_text(map(text_of, values), 8)
    if ANY in marks and (LABELED in marks or names):
        raise _open(f"some masks number their objects, but others have the labels {listed}")
    if ANY in marks:
        return [ANY]
    _check_palettes(marks, others)
    if len(values) > LABELS_MAX:
        raise _open(f"the masks have over {LABELS_MAX} values beside the background: {listed}")
    is_binary = {*values} <= FOREGROUNDS and not {LABELED, BOTH} & {*marks}
    if is_binary and DEEP_WHITE in values and not others & {1, WHITE}:
        return [f"{DEEP_WHITE}|{WHITE}|1"]
    if values and {*values} <= {1, WHITE} and BOTH not in marks and not others & {1, WHITE}:
        return [f"{WHITE}|1" if WHITE in values else f"1|{WHITE}"]
    if {1, WHITE} <= {*values} and (BOTH not in marks or BINARY in marks):
        raise _open(f"cannot tell whether 1 and {WHITE} are one label, among the values {listed}")
    if any(0 < value <= INDEX_MAX for value in values) and values[-1] >= COLOR:
        raise _open(f"cannot tell which numbers and colors are one label, among {listed}")
    if values[1:] and values[-1] == WHITE and 0 < values[-2] <= INDEX_MAX and WHITE not in names:
        raise DataError(
            message=f"cannot tell whether {WHITE} is a label or marks pixels to ignore, among the "
            f"values {listed}",
            at="mask_labels",
            hint=f"use `--set mask_void={WHITE}` to ignore those pixels, or `--set mask_labels="
            f"{','.join(map(text_of, values))}` if it is a label",
        )
    near = [(low, high) for low, high in pairwise(values) if high - low == 1 and high < COLOR]
    if len(near) == 1 and values[0] > INDEX_MAX and not names:
        ((low, high),) = near
        raise _open(f"cannot tell whether {low} and {high} are one gray, rounded in two ways")
    if _has_two_scales(values) and not names:
        raise _open(f"cannot tell whether some masks have the same labels as grays, among {listed}")
    return [*map(text_of, values)]


def _has_two_scales(values: list[int]) -> bool:
    """Returns whether sorted values are 1, 2, … and then as many multiples, such as 127 and 254."""
    count = len(values) // 2
    numbers, grays = values[:count], values[count:]
    if count < 2 or numbers != [*range(1, len(grays) + 1)] or grays[0] <= INDEX_MAX:
        return False
    return bool(np.allclose(grays, np.multiply(numbers, grays[-1] / count), atol=1))


def _open(message: str) -> DataError:
    return DataError(
        message=message,
        at="mask_labels",
        hint="list the labels, with a bar between values that mean the same, as in `--set "
        "'mask_labels=1|255,2'`, and set `mask_background` to `rest` to leave out all others; "
        "`mask_void` names values to ignore, and `--set mask_labels=any` makes all one label",
    )
