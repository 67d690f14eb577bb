"""Turns the values of a mask into label numbers, and gives it exactly its image's geometry."""

from collections.abc import Callable, Sequence
from itertools import combinations_with_replacement
from pathlib import Path
from typing import Final

import numpy as np
from PIL import Image

from p2pgan.config.image_form import ANY, REST, VOID, Meaning, values_of
from p2pgan.errors import DataError
from p2pgan.images.reading import nifti
from p2pgan.images.reading.decode import Geometry, Page
from p2pgan.images.reading.mask_pixels import (
    COLOR,
    DEEP_WHITE,
    WHITE,
    Plane,
    Values,
    decoding,
    is_volume,
    numbers,
    planes_of,
    reading,
    text_of,
    unpacked,
    value_of,
)
from p2pgan.images.reading.mask_survey import (
    APART,
    BY_COLOR,
    EDGE,
    NEAR,
    SOFT,
    MaskSurvey,
    agreed_labels,
    channels_of,
    without_strays,
)
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.pixels import ImagesU8
from p2pgan.text.notes import Say
from p2pgan.text.wording import count_text, names_text

_TURNS: Final[dict[int, Callable[[np.ndarray], np.ndarray]]] = {
    2: np.fliplr,
    3: lambda plane: np.rot90(plane, 2),
    4: np.flipud,
    5: np.transpose,
    6: lambda plane: np.rot90(plane, -1),
    7: lambda plane: np.rot90(plane, 2).T,
    8: np.rot90,
}
"""How each value of the orientation tag makes stored pixels upright."""

_SHADED_SHARE: Final = 0.25
"""A soft mask with a larger share of pixels far from all labels is some other picture."""

_BROKEN_SHARE, _PIECES_MORE = 0.25, 2
"""Resizing has broken a label if it loses this share of its area, and has so many more pieces."""

_FOREIGN, _FOREIGN_PIXELS = 60, 9
"""A soft mask has a further label if so many pixels are this far from all blends of the others."""

_LUMA: Final = (0.299, 0.587, 0.114)
"""The shares of red, green and blue in a JPEG's brightness."""

Notes = tuple[str, ...]


class MaskReader:
    """Reads the masks of one site by what the run's settings say of their values."""

    def __init__(self, rules: Rules, survey: MaskSurvey, meaning: Meaning) -> None:
        self._rules, self._survey, self._meaning = rules, survey, meaning
        labeled = {
            value_of(text): number
            for number, label in enumerate(meaning.labels, 1)
            for text in values_of(label)
            if text != ANY
        }
        self._others = dict.fromkeys(map(value_of, meaning.background_values), 0)
        self._others |= dict.fromkeys(map(value_of, meaning.void), VOID)
        self._numbers = self._others | labeled
        self._rest = 1 if ANY in meaning.labels else 0 if REST in meaning.background else None
        """The label number of all values that no setting names, if these are allowed."""
        self._kept = sorted({*survey.meant, *self._numbers})
        """A value that is stray at this site may be a label of the run."""
        self._by_color = max(labeled, default=0) >= COLOR or BY_COLOR in survey.marks
        self._shades = [0, *survey.solids]
        """The values of the regions in soft masks, beginning with the background."""
        grounds = [one for one in survey.solids if self._numbers.get(self._nearest(one)) == 0]
        if decoding(rules).background and grounds:
            black = [0] * (0 in self._numbers or SOFT + "0" in survey.marks)
            self._shades = [*dict.fromkeys([*grounds, *black, *survey.solids])]

    @property
    def key(self) -> str:
        """What decides the result beside the files, for the name of the cache."""
        survey = self._survey
        found = self._by_color, survey.is_blended, self._shades, survey.meant
        return repr((self._meaning, *found))

    def of_files(
        self,
        image: Path,
        pages: Sequence[Page],
        masks: Sequence[Path],
        read: Callable[[Path], bytes],
    ) -> list[tuple[ImagesU8, Notes]]:
        """Returns the joined `masks` for each page of the file `image`, with the notes on them.

        Raises:
            DataError: if one is damaged, does not fit the image, or has an unknown value.
        """
        joined: list[ImagesU8] = []
        notes = [set[str]() for _ in pages]
        for path in masks:
            for place, plane in enumerate(_planes_for(self._rules, image, pages, path, read)):
                own_HW = self._numbered(plane, str(path), notes[place])
                own_HW = _upright(own_HW, plane, pages[place].geometry, notes[place])
                _check_size(own_HW, pages[place].geometry, image, path)
                if place == len(joined):
                    joined.append(own_HW)
                else:
                    joined[place] = _joined(joined[place], own_HW, path)
                    notes[place].add("joined")
        if not masks:
            return [(np.zeros(page.pixels.shape[1:], np.uint8), ()) for page in pages]
        return [
            (_placed(whole, page.geometry, page.pixels.shape[1:], own), tuple(sorted(own)))
            for whole, page, own in zip(joined, pages, notes, strict=True)
        ]

    def of_array(
        self, values_HW: Values, geometry: Geometry, sides: tuple[int, ...], at: str
    ) -> tuple[ImagesU8, Notes]:
        """Returns one mask of an array at the model's height and width, with the notes on it."""
        notes = set[str]()
        mask_HW = _placed(self._numbered(Plane(values_HW), at, notes), geometry, sides, notes)
        return mask_HW, tuple(sorted(notes))

    def _numbered(self, plane: Plane, at: str, notes: set[str]) -> ImagesU8:
        values_HW, is_soft = plane.values_HW, self._survey.is_soft(plane)
        if plane.hides_black and not self._meaning.background:
            message = "cannot tell whether the mask's black regions are background or a label"
            hint = (
                "use `--set mask_background=0` if they are background like the transparent ones, "
                "or `--set mask_background=255` if they are a label"
            )
            self._rules.ask(ChoiceError(message=message, at=at, hint=hint))
        if is_soft:
            values_HW = _sharpened(values_HW, self._shades, at)
            self._restore_thin(plane, values_HW, notes)
            notes.add("soft")
        elif self._survey.meant and not np.isin(values_HW, self._kept).all():
            values_HW = without_strays(values_HW, self._kept)
        values = np.unique(values_HW)
        meant = [self._meant(value, plane) for value in values.tolist()]
        meant = [*map(self._nearest, meant)] if is_soft else meant
        is_binary = self._rest is None and {*meant} <= {0, DEEP_WHITE}
        if is_binary and DEEP_WHITE not in self._numbers and self._numbers.get(WHITE, VOID) != VOID:
            meant = [min(value, WHITE) for value in meant]
        unknown = [text_of(value) for value in meant if value not in self._numbers]
        if unknown and self._rest is None:
            raise DataError(
                message=f"the mask has {names_text(unknown)}, but the run's labels are "
                f"{names_text(self._meaning.labels, 16)} (`mask_labels`)",
                at=at,
                hint="correct the mask, or begin a new run whose `mask_labels` list the "
                "values of all sites, as in `--set mask_labels=1,2,3`; `rest` as "
                "`mask_background` makes all other values background, and `mask_void` names "
                "values to ignore",
            )
        table = np.array([self._numbers.get(value, self._rest) for value in meant], np.uint8)
        is_one_label = self._numbers.get(1, 0) == self._numbers.get(WHITE) not in (0, VOID)
        if is_one_label and {1, WHITE} <= {*meant}:  # a run may have joined these unasked
            notes.add("merged")
        return table[np.searchsorted(values, values_HW)]

    def _restore_thin(self, soft: Plane, sharp_HW: Values, notes: set[str]) -> None:
        """Puts named values that are too thin for flat regions into `sharp_HW`, and notes others.

        Their pixels are those that no blend of two regions explains.
        """
        from scipy import ndimage  # slow to import

        is_changed_HW = soft.values_HW != sharp_HW
        values_N, places = np.unique(soft.values_HW[is_changed_HW], return_inverse=True)
        colors_N3 = unpacked(values_N).astype(float)
        gaps_N, thin_N = _gaps_to_blends(colors_N3, self._shades), np.full(len(values_N), -1)
        is_foreign_N = gaps_N > _FOREIGN
        named = np.array(sorted(self._numbers))
        for value in named[_gaps_to_blends(unpacked(named), self._shades) > _FOREIGN]:
            own_N = np.linalg.norm(colors_N3 - unpacked(value), axis=1)
            if soft.is_lossy:
                own_N = np.minimum(own_N, _gaps_to_line(colors_N3, value, self._shades[0]))
            thin_N[is_foreign_N & (own_N < gaps_N)] = value
            gaps_N = np.minimum(gaps_N, own_N)
        is_lost = (is_foreign_N & (thin_N < 0))[places]
        if self._rest != 0 and is_lost.sum() >= _FOREIGN_PIXELS and (thin_N < 0).all():
            # JPEG makes up colors at the edges of colored regions.
            is_core_HW = ndimage.minimum_filter(sharp_HW >= COLOR, 3)
            is_lost &= ~ndimage.maximum_filter(is_core_HW, 2 * EDGE + 1)[is_changed_HW]
            notes.update(["foreign"] if is_lost.sum() >= _FOREIGN_PIXELS else [])
        thin = thin_N[places]
        sharp_HW[is_changed_HW] = np.where(thin < 0, sharp_HW[is_changed_HW], thin)

    def _meant(self, value: int, plane: Plane) -> int:
        """Returns a palette index in the form that the settings use: as an index, or as its color.

        The settings may name some entries by color, and others by index. Beside colors, 0 is black.
        """
        color = plane.palette.get(value, value)
        if value and value in self._numbers and color not in self._numbers:
            return value
        is_other = color in self._others and value not in self._numbers
        return color if self._by_color or is_other else value

    def _nearest(self, value: int) -> int:
        known = [*self._numbers]
        distances = np.abs(unpacked(known) - unpacked(value)).max(axis=1)
        return known[int(distances.argmin())] if distances.min() < NEAR else value


def _gaps_to_line(colors_N3: np.ndarray, value: int, ground: int) -> np.ndarray:
    """Returns how far some colors are from those that a thin line of `value` has in a JPEG.

    JPEG keeps the line's brightness, but spreads its hue over the neighboring pixels.
    """
    color_3, ground_3 = unpacked([value, ground])
    brightness, own_N = (color_3 - ground_3) @ _LUMA, (colors_N3 - ground_3) @ _LUMA
    hues_K3 = np.outer((0.7, 0.4), color_3 - ground_3 - brightness)
    looks_K3 = (ground_3 + brightness + hues_K3).clip(0, WHITE)
    gaps_N: np.ndarray = np.linalg.norm(colors_N3[:, None] - looks_K3, axis=2).min(axis=1)
    return np.where(np.abs(own_N - brightness) < np.abs(own_N), gaps_N, np.inf)


def mask_reader(rules: Rules, survey: MaskSurvey, say: Say) -> MaskReader:
    """Returns the reader of a site's masks, and warns if their numbers have two readings."""
    meaning = rules.mask_meaning
    labels = meaning.labels or tuple(agreed_labels(survey.marks, meaning))
    if survey.may_count and len(labels) > 1 and REST not in meaning.background:
        say(
            "warning: each mask counts up from 1, and each number is taken for a label; if the "
            "numbers are those of objects, `--set mask_labels=any` makes them one label"
        )
    elif survey.may_count and ANY in labels:
        say(
            "warning: each mask counts up from 1, and the numbers are taken for objects of one "
            "label; if they are different labels, list them, as in `--set mask_labels=1,2,3`"
        )
    named = {value_of(value) for one in labels if one != ANY for value in values_of(one)}
    if strays := [text_of(value) for value in survey.strays if value not in named]:
        say(
            f"warning: the values {names_text(strays)} occur only as specks or soft edges in a few "
            "masks, and get those of their surroundings; list any that are labels in `mask_labels`"
        )
    return MaskReader(rules, survey, meaning._replace(labels=labels))


def _planes_for(
    rules: Rules, image: Path, pages: Sequence[Page], mask: Path, read: Callable[[Path], bytes]
) -> list[Plane]:
    """Returns a plane of the file `mask` for each page of its image."""
    if is_volume(image) != is_volume(mask):
        message = f"only one of this mask and its image `{image.name}` is a NIfTI volume"
        raise DataError(message=message, at=str(mask), hint="save both in one format")
    with reading(mask):
        if is_volume(mask):
            slices = nifti.label_slices(read(mask), read(image), pages[0].notes)
            planes = [Plane(one) for one in numbers(slices)]
        else:
            planes = planes_of(rules, mask, read(mask))
    if len(planes) != len(pages):
        noun = "slice" if is_volume(mask) else "page"
        raise DataError(
            message=f"the mask has {count_text(len(planes), noun)}, but its image `{image.name}` "
            f"has {len(pages):,}",
            at=str(mask),
            hint=f"give it one for each {noun} of the image",
        )
    return planes


def _upright(mask_HW: ImagesU8, plane: Plane, geometry: Geometry, notes: set[str]) -> ImagesU8:
    """Turns a mask as its image's tag says, unless its own tag or its size shows it is upright."""
    if plane.is_upright or geometry.orientation not in _TURNS:
        return mask_HW
    turned_HW = _TURNS[geometry.orientation](mask_HW)
    if turned_HW.shape == mask_HW.shape:
        notes.add("turned")
    return turned_HW if turned_HW.shape == geometry.sides else mask_HW


def _check_size(mask_HW: ImagesU8, geometry: Geometry, image: Path, mask: Path) -> None:
    if mask_HW.shape != geometry.sides:
        own, wanted = (f"{width} x {height}" for height, width in (mask_HW.shape, geometry.sides))
        raise DataError(
            message=f"the mask has {own} pixels, but its image `{image.name}` has {wanted}",
            at=str(mask),
            hint="if it shows the whole image, resize it with the nearest neighbor's value",
        )


def _joined(one_HW: ImagesU8, other_HW: ImagesU8, path: Path) -> ImagesU8:
    low_HW, high_HW = np.minimum(one_HW, other_HW), np.maximum(one_HW, other_HW)
    if ((low_HW > 0) & (low_HW < high_HW) & (high_HW != VOID)).any():
        message = "this mask and another one of the same image give some pixels different labels"
        raise DataError(message=message, at=str(path), hint="merge them into one mask")
    return np.where(low_HW > 0, low_HW, high_HW)  # a label wins over a void pixel


def _gaps_to_blends(colors_N3: np.ndarray, shades: Sequence[int]) -> np.ndarray:
    """Returns the distance of each color from the nearest blend of two `shades`."""
    gaps_N = np.full(len(colors_N3), np.inf)
    for start, end in combinations_with_replacement(unpacked(shades).astype(float), 2):
        step, offsets_N3 = end - start, colors_N3 - start
        shares_N1 = (offsets_N3 @ step / max(1, step @ step)).clip(0, 1)[:, None]
        gaps_N = np.minimum(gaps_N, np.linalg.norm(offsets_N3 - shares_N1 * step, axis=1))
    return gaps_N


def _sharpened(values_HW: Values, shades: Sequence[int], at: str) -> Values:
    """Gives each pixel of a soft mask the nearest of the `shades`, whose first is the background.

    An edge may pass through the shade of a third label, so a label counts only near its regions.
    """
    from scipy import ndimage  # slow to import

    targets = np.array(shades, np.int32)
    pixels_HWC = channels_of(values_HW).astype(np.float32)
    distances_KHW = np.stack([((pixels_HWC - one) ** 2).mean(axis=2) for one in unpacked(targets)])
    if (distances_KHW.min(axis=0) > APART**2).mean() > _SHADED_SHARE:
        message = "the mask has many shades, as a photograph or a map of probabilities does"
        hint = "save it with one value for each label, or leave such files out with `site.skip`"
        raise DataError(message=message, at=at, hint=hint)
    if len(shades) > 2:
        is_label_KHW = distances_KHW.argmin(axis=0) == np.arange(1, len(targets))[:, None, None]
        is_core_KHW = ndimage.minimum_filter(is_label_KHW, (1, 3, 3))
        is_near_KHW = ndimage.maximum_filter(is_core_KHW, (1, 2 * EDGE + 1, 2 * EDGE + 1))
        distances_KHW[1:][~is_near_KHW & is_near_KHW.any(axis=0)] = np.inf
    sharp_HW: Values = targets[distances_KHW.argmin(axis=0)]
    return sharp_HW


def _placed(
    whole_HW: ImagesU8, geometry: Geometry, sides: tuple[int, ...], notes: set[str]
) -> ImagesU8:
    """Crops, resizes and pads a mask as its image was. A pixel gets the label that covers most."""
    source_HW, placement = whole_HW[geometry.region], geometry.placement
    left, top, width, height = placement.inner or (0, 0, sides[1], sides[0])
    mask_HW = np.zeros(sides, np.uint8)
    inner_HW = mask_HW[top : top + height, left : left + width]
    labels = np.flatnonzero(np.bincount(source_HW.ravel())).astype(np.uint8)
    if len(labels) == 1:
        inner_HW[:] = labels[0]
        return mask_HW
    (across, down), (rows, columns) = placement.kept, source_HW.shape
    x, y = columns * (1 - across) / 2, rows * (1 - down) / 2
    box = x, y, columns - x, rows - y
    # The mean over a pixel's area shrinks best, but would enlarge into blocks.
    is_enlarged = width > columns * across or height > rows * down
    way = Image.Resampling.BILINEAR if is_enlarged else Image.Resampling.BOX
    planes = (Image.fromarray((source_HW == label).astype(np.float32)) for label in labels)
    shares_KHW = np.stack([np.asarray(one.resize((width, height), way, box)) for one in planes])
    inner_HW[:] = labels[shares_KHW.argmax(axis=0)]
    for label, shares_HW in zip(labels, shares_KHW, strict=True):
        if label in (0, VOID):
            continue
        if 2 * (inner_HW == label).sum() < shares_HW.sum():
            notes.add("thin")
            if not (inner_HW == label).any():  # the image still shows it
                inner_HW[np.unravel_index(shares_HW.argmax(), shares_HW.shape)] = label
        elif _is_broken(source_HW == label, shares_HW, inner_HW == label):
            notes.add("thin")
    return mask_HW


def _is_broken(source_HW: np.ndarray, shares_HW: np.ndarray, resized_HW: np.ndarray) -> bool:
    """Returns whether a label has fallen into pieces, given its `shares` of the resized pixels."""
    if shares_HW[~resized_HW].sum() <= _BROKEN_SHARE * shares_HW.sum():
        return False
    from scipy import ndimage  # slow to import

    before, after = (ndimage.label(one, np.ones((3, 3)))[0] for one in (source_HW, resized_HW))
    # Specks that are smaller than a resized pixel vanish, and must not make up for new pieces.
    wholes = (np.bincount(before.ravel())[1:] >= source_HW.size / resized_HW.size / 2).sum()
    return bool(after.max() >= wholes + _PIECES_MORE)
