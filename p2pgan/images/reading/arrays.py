"""Reads images from NumPy files: one array in `.npy`, or several with labels in `.npz`.

Arrays are recognized by their customary names: `images` and `labels`, `x_train` and `y_train`,
`train_images`, `val_images`. Ambiguous files are refused.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.config.image_form import ReadingPlan, Window
from p2pgan.data.arrays import ArrayPart, arrays_of
from p2pgan.errors import DataError
from p2pgan.images.reading import levels as _levels
from p2pgan.images.reading.levels import WHITES
from p2pgan.images.reading.rules import ChoiceError, Rules, room_for
from p2pgan.images.reading.tree import TESTS, TRAINING
from p2pgan.pixels import ImagesU8

IMAGES: Final = ("", "data", "image", "images", "img", "imgs", "x")
LABELS: Final = ("label", "labels", "target", "targets", "y")
CLASSES: Final = ("class_names", "classes", "label_names")
MASKS: Final = ("mask", "masks", "seg", "segs", "segmentation", "segmentations")
GROUPS: Final = tuple(
    noun + ending
    for noun in (
        "patient",
        "subject",
        "participant",
        "pid",
        "mrn",
        "donor",
        "child",
        "group",
        "case",
        "slide",
        "video",
    )
    for ending in ("", "s", "_id", "_ids", "id", "ids")
)
"""Recognized array names without their split; `""` matches a bare `train` or `test`."""

CHANNELS: Final = (1, 3, 4)
"""The accepted channel counts: grayscale, RGB and RGBA."""

_AT_ONCE: Final = 1 << 24
"""The number of values that are converted to bytes at a time."""


@dataclass(frozen=True)
class _Key:
    """An array name such as `x_train`, parsed into its split (`train`) and its kind (`x`)."""

    part: str
    """`train`, `val`, …, or empty."""
    kind: str

    @classmethod
    def of(cls, name: str) -> _Key:
        words = [word for word in re.split(r"[_\W]+", name.lower()) if word]
        part = next((word for word in words if word in (*TRAINING, *TESTS)), "")
        return cls(part, "_".join(word for word in words if word != part))


def read_arrays(rules: Rules, path: Path) -> tuple[list[ArrayPart], Counter[str]]:
    """Returns the images of a file by split, and the names of ignored arrays.

    Raises:
        DataError: if it cannot be read, holds no images, or is ambiguous.
    """
    # The images are copied to the scratch folder, so a mapped file may change later.
    arrays = arrays_of(path, is_mapped=rules.scratch is not None)
    if path.suffix.lower() == ".npy" or set(arrays) <= {"arr_0", "arr_1"}:
        names = ("images", "labels")  # as `np.savez(file, images, labels)` leaves them
        arrays = dict(zip(names, arrays.values(), strict=False))
    keys = {name: _Key.of(name) for name in arrays}
    images = [name for name, key in keys.items() if key.kind in IMAGES and arrays[name].ndim > 1]
    parts = [keys[name].part for name in images]
    if not images or len(set(parts)) < len(parts) or ("" in parts and len(parts) > 1):
        listed = ", ".join(f"`{name}` {_times(array)}" for name, array in arrays.items())
        raise DataError(
            expected="one array of images, such as `images`, or one for each split, such as "
            "`x_train` and `x_test`",
            got=listed or "no arrays",
            at=str(path),
        )
    used = set(images)

    def beside(part: str, kinds: Sequence[str]) -> str | None:
        names = [n for n, key in keys.items() if key.part == part and key.kind in kinds]
        if kinds is GROUPS:  # a patient may have several slides, and `videos` may hold pixels
            names = [name for name in names if arrays[name].ndim < 3]
            names.sort(key=lambda name: kinds.index(keys[name].kind))
        name = next(iter(names), None)
        used.update([name] if name else [])
        return name

    classes = beside("", CLASSES)
    ordered = {name: channels_first(arrays[name], f"`{name}` in {path}") for name in images}
    ends = {name: ends_of(array, f"`{name}` in {path}") for name, array in ordered.items()}
    splits, notes = [], list[str]()
    for name, part in zip(images, parts, strict=True):
        labels, patient_ids, masks = (beside(part, kinds) for kinds in (LABELS, GROUPS, MASKS))
        if labels and not masks and arrays[labels].ndim > 2:
            labels, masks = None, labels
        count, shape = len(arrays[name]), arrays[name].shape
        is_alone = len(images) == 1 and not labels  # labels would confirm the number of images
        if is_alone and len(shape) == 3 and shape[0] == shape[1] != shape[2]:
            rules.ask(
                ChoiceError(
                    message=f"cannot tell which axis of `{name}`, {_times(arrays[name])}, counts "
                    "the images",
                    at=str(path),
                    hint="save `array[:, None]` if the first does, or `numpy.moveaxis(array, -1, "
                    "0)[:, None]` if the last does",
                )
            )
        # Splits with the same dtype share one scale, so that a darker split stays darker.
        alike = [ends[other] for other in images if arrays[other].dtype == arrays[name].dtype]
        lowest, highest = float(np.min(alike)), float(np.max(alike))
        named: Sequence[str] = ()
        with rules.unless_unused(notes):
            named = label_names(arrays, labels, count, path, classes) if labels else ()
        splits.append(
            replace(
                scaled_part(rules, ordered[name], (lowest, highest), f"`{name}` in {path}"),
                labels=named,
                masks=arrays[masks] if masks else None,
                patient_ids=label_names(arrays, patient_ids, count, path) if patient_ids else (),
                is_test=part in TESTS if len(parts) > 1 else None,
            )
        )
    bare = [name for name, part in zip(images, splits, strict=True) if not part.labels]
    if len(labeled := _without_unlabeled_tests(rules, splits)) < len(splits):
        count = sum(len(part.images) for part in splits if not part.labels)
        note = (
            f"warning: {count:,} test images, such as `{bare[0]}`, have no class and are left out"
        )
        splits, bare = [replace(part, notes=[note]) for part in labeled], []
    with rules.unless_unused(notes):
        if 0 < len(bare) < len(splits):
            raise DataError(
                message=f"`{bare[0]}` has no labels, but other splits do",
                at=str(path),
                hint="add its labels, or leave that split out",
            )
    if notes:
        splits = [replace(part, labels=(), notes=notes[:1]) for part in splits]
    return splits, Counter({f"`{name}`": 1 for name in arrays if name not in used})


def _without_unlabeled_tests(rules: Rules, parts: list[ArrayPart]) -> list[ArrayPart]:
    """Leaves out test images without labels, if the run needs labels and all others have them."""
    labeled = [part for part in parts if part.labels]
    is_wanted = rules.needs_labels and labeled
    return labeled if is_wanted and all(part.labels or part.is_test for part in parts) else parts


def scaled_part(
    rules: Rules, array: npt.NDArray[Any], ends: tuple[float, float], at: str
) -> ArrayPart:
    """Returns an array as 8-bit images, and keeps its values for a plan if they had to be scaled.

    Raises:
        DataError: if its values are on no usual scale, and no setting names their window.
    """
    if array.dtype == bool or (array.dtype == np.uint8 and ends[1] > 1):
        return ArrayPart(as_bytes(rules, array, *ends, at), ())
    step = max(1, _AT_ONCE // array[0].size)
    rows = (array[first : first + step] for first in range(0, len(array), step))
    levels = [one for some in rows for one in _levels.measured_rows(some.reshape(len(some), -1))]
    part = ArrayPart(np.empty(0, np.uint8), (), source=array, levels=levels)
    try:
        return replace(part, images=as_bytes(rules, array, *ends, at))
    except DataError as error:
        windows = _levels.agreed([levels])
        if rules.plan and rules.plan.windows.keys() >= windows.keys():
            return replace(part, images=scaled_by_plan(rules, part)[0])
        is_usual = np.isfinite(ends).all() and all(
            map(_is_usual, windows, windows.values(), strict=True)
        )
        if rules.window == "auto" and not is_usual:
            hint = "name the values of black and white, as in `--set site.window=-3..3`"
            raise error.changed(hint=hint) from None
        rules = rules._replace(plan=ReadingPlan(windows))
        return replace(part, images=scaled_by_plan(rules, part)[0])


def _is_usual(kind: str, window: Window) -> bool:
    if kind == "integers":
        return window.black == 0 and window.white in WHITES
    return kind == "ct" or window in ((0, 1), (-1, 1), (0, WHITES[0]))


def scaled_by_plan(rules: Rules, part: ArrayPart) -> tuple[ImagesU8, list[tuple[str, ...]]]:
    """Returns a part's images as the plan scales them, and the keys of each image's notes."""
    source = part.source
    if source is None:
        return part.images, [()] * len(part.images)
    if source.dtype == np.uint8 and rules.is_private:
        return np.ascontiguousarray(source), [()] * len(source)
    pixels, notes = room_for(source.shape, rules.scratch), []
    for place, levels in enumerate(part.levels):
        pixels[place], keys = _levels.shown(rules, source[place], levels)
        notes.append(keys)
    return pixels, notes


def channels_first(array: npt.NDArray[Any], at: str) -> npt.NDArray[Any]:
    """Returns an image array with its axes in the order `[images, channels, height, width]`."""
    shape = array.shape
    if array.ndim == 3 and shape[-1] not in CHANNELS:
        return array[:, None]
    if array.ndim == 4 and (shape[1] in CHANNELS) != (shape[3] in CHANNELS):
        return array if shape[1] in CHANNELS else array.transpose(0, 3, 1, 2)
    raise DataError(
        expected="images of shape (N, H, W), (N, C, H, W) or (N, H, W, C), where C is 1, 3 or 4 "
        "and only one axis could be C",
        got=_times(array),
        at=at,
        hint="reshape the array before saving it",
    )


def ends_of(array: npt.NDArray[Any], at: str) -> tuple[float, float]:
    """Returns the lowest and the highest value."""
    if array.dtype.kind not in "buif" or not array.size:
        raise DataError(
            expected="numeric pixel values", got=f"{_times(array)} {array.dtype}", at=at
        )
    return float(array.min()), float(array.max())


def as_bytes(
    rules: Rules, array: npt.NDArray[Any], lowest: float, highest: float, at: str
) -> ImagesU8:
    """Rescales pixel values to uint8, guessing their scale from the lowest and highest value."""
    offset, white = range_of(lowest, highest, is_float=array.dtype.kind == "f", at=at)
    if array.dtype == np.uint8 and (white == WHITES[0] or rules.is_private):
        return np.ascontiguousarray(array)
    pixels = room_for(array.shape, rules.scratch)
    if rules.is_private and len(array) > 1 and array.dtype.kind != "f":
        for one, into in zip(array[:, None], pixels[:, None], strict=True):
            into[:] = as_bytes(rules, one, *ends_of(one, at), at)
        return pixels
    step = max(1, _AT_ONCE // array[0].size)
    for first in range(0, len(array), step):
        values = array[first : first + step].astype(np.float32)
        pixels[first : first + step] = np.rint((values + offset) * (255 / white))
    return pixels


def range_of(lowest: float, highest: float, *, is_float: bool, at: str) -> tuple[float, float]:
    """Guesses the scale of pixel values from their extremes, and returns `(offset, white)`.

    `(value + offset) / white` then lies between 0 (black) and 1 (white).
    """
    if is_float and -1 <= lowest < 0 and highest <= 1:
        return 1, 2
    if lowest >= 0 and highest <= 1:
        return 0, 1
    if lowest >= 0 and not is_float:
        for white in WHITES:
            if highest <= white:
                return 0, white
    # A maximum slightly above 1 is ambiguous, and 8-bit images rarely stay below 16.
    if lowest >= 0 and 16 <= highest <= 255:
        return 0, 255
    raise DataError(
        expected="pixel values in 0 … 1, -1 … 1 or 0 … 255, or whole numbers up to 65535",
        got=f"{lowest:g} … {highest:g}",
        at=at,
    )


def label_names(
    arrays: Mapping[str, npt.NDArray[Any]],
    name: str,
    count: int,
    path: Path | str,
    classes: str | None = None,
) -> list[str]:
    """Returns the array `arrays[name]` as one string per image, for use as labels or patient ids.

    It must have `count` entries. If `classes` names an array of class names, numeric labels are
    replaced by those names. `path` is used in errors.
    """
    array = arrays[name]
    if array.ndim == 2 and array.shape[1] == 1:
        array = array[:, 0]
    is_whole = array.dtype.kind in "biuUS" or (
        array.dtype.kind == "f" and bool((array == np.rint(array)).all())
    )
    if array.shape != (count,) or not is_whole:
        raise DataError(
            expected=f"{count:,} names or whole numbers, one for each image",
            got=f"{_times(array)} {array.dtype}",
            at=f"`{name}` in {path}",
            hint="`argmax(axis=1)` converts one-hot labels" if array.ndim == 2 else "",
        )
    if array.dtype.kind == "S":
        return [each.decode("utf-8", "replace") for each in array.tolist()]
    if array.dtype.kind == "U":
        return [str(each) for each in array.tolist()]
    places = [int(each) for each in array.tolist()]
    if classes is None:
        return [str(place) for place in places]
    listed = [
        each.decode("utf-8", "replace") if isinstance(each, bytes) else str(each)
        for each in arrays[classes].ravel().tolist()
    ]
    if min(places, default=0) < 0 or max(places, default=0) >= len(listed):
        raise DataError(
            expected=f"labels from 0 to {len(listed) - 1}, one for each class name in `{classes}`",
            got=f"{min(places)} to {max(places)}",
            at=f"`{name}` in {path}",
        )
    return [listed[place] for place in places]


def _times(array: npt.NDArray[Any]) -> str:
    return " x ".join(map(str, array.shape)) or "one value"
