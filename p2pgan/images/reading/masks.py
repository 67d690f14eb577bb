"""Finds segmentation masks by their content, and by the images that they are paired with.

Files are grouped into kinds by the words that many paths share, such as `trimaps` and `png`. What
is left of a name is its core, which a mask shares with its image. A sample decides about a kind, so
that few files are opened.
"""

import glob
import io
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache
from typing import Final, Literal, NamedTuple

import numpy as np
from PIL import Image

from p2pgan.data.archive import files_in
from p2pgan.errors import DataError
from p2pgan.images.reading import dicom, nifti
from p2pgan.images.reading.decode import SUFFIXES, UNREADABLE
from p2pgan.images.reading.fitting import evenly_spaced
from p2pgan.images.reading.rules import ChoiceError
from p2pgan.images.reading.tree import ImageEntry, ImageTree, plain
from p2pgan.images.reading.words import (
    MASK,
    common_folders,
    is_filler,
    is_id,
    own_words,
    split_words,
    words_of,
)

_SAMPLE: Final = 16
"""The number of files of a kind that are opened."""

_DOUBTS_MAX: Final = 3

_SIDE: Final = 128
"""The longest side at which the content of a file is judged."""


_MIDDLE, _INSTANCES_MIN = 512, 16
"""The side of the part in which numbered objects are looked for at full size, and their least
number. Fewer are found among the masks with few shades."""

_PAINTS, _PAINT_APART, _PAINTED_SHARE = 4, 16, 1 / 3
"""In a painted file, so many values that are this far from the background have this share of the
other pixels."""


class _Content(NamedTuple):
    """What a file shows."""

    look: Literal["shades", "regions", "strokes", "blank"] = "shades"
    """All but `shades`, which a photograph or a scan has, may be a mask."""
    sides: tuple[int, ...] = ()
    """Its shorter and its longer side, if they are known."""
    is_painted: bool = False
    """Whether it has flat colors between its shades, as a mask with many soft edges does."""


_Look = Callable[[ImageEntry], _Content]

_KNOWN: Final[dict[tuple[tuple[str, ...], tuple[int, int, int]], _Content]] = {}
"""The content of files by path and stamp, since a start lists a folder several times."""


def without_masks(tree: ImageTree) -> ImageTree:
    """Moves the masks among a tree's files to `masks`, which holds those known by their names.

    Raises:
        ChoiceError: if some files may be masks as well as a class.
    """
    if tree.rules.keep_masks or not tree.files:
        return tree
    with _looks(tree) as look:
        if _are_drawings(tree, look):
            files = sorted((*tree.files, *tree.masks), key=lambda f: (f.inside[:-1], f.inside))
            remark = (
                f"warning: files such as `{tree.masks[0].path}` are named as masks, but are "
                "trained on, as all other images are drawings too; `site.skip` can leave them out"
            )
            tree = replace(tree, files=tuple(files), masks=(), remarks=(*tree.remarks, remark))
        search = _MaskSearch(tree, look)
        found = {file.inside: file for kind in search.kinds() for file in search.masks_of(kind)}
    masks = (*tree.masks, *found.values())
    return replace(
        tree,
        files=tuple(file for file in tree.files if file.inside not in found),
        masks=masks,
        passed_over=+Counter({**tree.passed_over, "masks": len(masks)}),
        remarks=(*tree.remarks, *search.remarks()),
    )


def check_listed_classes(tree: ImageTree, agreed: Sequence[str]) -> None:
    """Raises `ChoiceError` if one of the run's classes is a folder that holds only masks.

    With a table, the images need not lie in the folders of their classes.
    """
    if not (agreed and tree.masks) or tree.tables or tree.other_tables or tree.rules.labels:
        return
    masks, images = (
        {plain(name) for path in {file.inside[:-1] for file in files} for name in path}
        for files in (tree.masks, tree.files)
    )
    if lost := sorted((masks - images).intersection(map(plain, agreed))):
        raise ChoiceError(
            message=f"`classes` lists `{lost[0]}`, but all files in that folder look like masks",
            at=str(tree.root),
            hint=f"`site.keep_masks=true` trains on them, and `site.skip={glob.escape(lost[0])}` "
            "leaves them out",
        )


def _are_drawings(tree: ImageTree, look: _Look) -> bool:
    """Returns whether the files named as masks are the class `mask` among drawings."""
    if not tree.masks or tree.rules.is_private:
        return False
    named, others = ({file.inside[:-1] for file in files} for files in (tree.masks, tree.files))
    own = {name for path in others for name in path} - {name for path in named for name in path}
    is_class = all("mask" in words_of("/".join(path).lower()) for path in named)
    if named & others or not (is_class and own and all(map(own_words, own))):
        return False
    return all(look(file).look != "shades" for file in _sample(tree.files))


def _sample(files: Sequence[ImageEntry]) -> list[ImageEntry]:
    return evenly_spaced(files, _SAMPLE)


class _Name(NamedTuple):
    """The parts of a file's path."""

    core: tuple[str, ...]
    """The words of its name that few files have, which identify the image."""
    words: tuple[str, ...]
    """The other words of its name."""
    suffix: str


@dataclass
class _Pair:
    """A file that looks like a mask, and the most similarly named file that does not."""

    mask: ImageEntry
    image: ImageEntry
    is_only: bool
    """Whether no other image is as near by its path."""


class _MaskSearch:
    """The files of a tree by their kinds and by the cores of their names."""

    def __init__(self, tree: ImageTree, look: _Look) -> None:
        self._tree, self._look = tree, look
        self._names = _names(tree.files)
        self._namesakes: dict[tuple[str, ...], list[ImageEntry]] = defaultdict(list)
        for file in tree.files:
            self._namesakes[self._names[file.inside].core].append(file)
        self._doubts: list[str] = []

    def kinds(self) -> list[list[ImageEntry]]:
        """Returns the groups of files that share their suffix and frequent words, largest first."""
        folders = Counter(name for file in self._tree.files for name in file.inside[:-1])
        least, kinds = max(3, len(self._names) // 100), defaultdict(list)
        frequent = {name for name, count in folders.items() if count >= least and not is_id(name)}
        usual = Counter(name.words for name in self._names.values())
        for file in self._tree.files:
            name = self._names[file.inside]
            words = name.words if usual[name.words] >= least else self._role(name)
            path = tuple(folder for folder in file.inside[:-1] if folder in frequent)
            if name.suffix in SUFFIXES or name.suffix in nifti.SUFFIXES:
                kinds[path, words, name.suffix].append(file)
        return sorted(kinds.values(), key=len, reverse=True)

    def _role(self, name: _Name) -> tuple[str, ...]:
        """Returns the words of a name that a namesake lacks, and so not the letters of a hash."""
        namesakes = self._namesakes[name.core][:_SAMPLE]
        others = [self._names[file.inside].words for file in namesakes]
        role = [*name.words] if len(others) > 1 else []
        for word in {*role}:
            for _ in range(min(words.count(word) for words in (name.words, *others))):
                role.remove(word)
        return tuple(role)

    def remarks(self) -> list[str]:
        """Returns warnings about the kinds that may have been misjudged."""
        return self._doubts[:_DOUBTS_MAX]

    def masks_of(self, kind: list[ImageEntry]) -> list[ImageEntry]:
        """Returns the masks among the files of one kind."""
        sample = _sample(kind)
        paired = [file for file in sample if self._has_namesake(file)]
        if 2 * len(paired) < len(sample):
            return self._named_masks(kind)
        if all(self._is_shaded(file) for file in paired[:: max(1, len(paired) // 3)]):
            images = [self._unnamed_namesake(file) for file in paired if _is_named(file)]
            if len(images) == len(paired) and all(images):
                both = zip(paired, filter(None, images), strict=True)
                doubts = [_Pair(mask, image, is_only=False) for mask, image in both]
                self._tree.rules.ask(
                    self._choice("some files are named as masks, but have many shades", doubts)
                )
            return []
        pairs = [p for file in paired if not self._is_shaded(file) and (p := self._pair(file))]
        if 2 * len(pairs) <= len(paired) or not self._are_masks(kind, pairs):
            return []
        self._refuse_if_private(pairs)
        if len(pairs) < len(sample):  # the kind is mixed, so each file is judged
            return [file for file in kind if self._has_namesake(file) and not self._is_shaded(file)]
        return [file for file in kind if self._has_namesake(file) or not self._is_shaded(file)]

    def _named_masks(self, kind: list[ImageEntry]) -> list[ImageEntry]:
        """Returns the masks of a kind without namesakes, which only a name such as `gt` reveals."""
        if not all(_is_named(file) and not self._is_shaded(file) for file in _sample(kind)):
            return []
        images = (f for f in _sample(self._tree.files) if not _is_named(f) and self._is_shaded(f))
        if (image := next(images, None)) is None:
            return []
        self._refuse_if_private([_Pair(file, image, is_only=False) for file in _sample(kind)])
        return [file for file in kind if not self._is_shaded(file)]

    def _refuse_if_private(self, pairs: Sequence[_Pair]) -> None:
        if self._tree.rules.is_private:
            message = "a private run judges each file on its own, so it cannot pair masks"
            raise self._choice(message, pairs)

    def _is_shaded(self, file: ImageEntry) -> bool:
        content = self._look(file)
        is_soft_mask = content.is_painted and _is_named(file) and self._has_namesake(file)
        return content.look == "shades" and not is_soft_mask

    def _has_namesake(self, file: ImageEntry) -> bool:
        return len(self._namesakes[self._names[file.inside].core]) > 1

    def _unnamed_namesake(self, file: ImageEntry) -> ImageEntry | None:
        others = self._namesakes[self._names[file.inside].core][:_SAMPLE]
        return next((one for one in others if not _is_named(one) and self._is_shaded(one)), None)

    def _pair(self, mask: ImageEntry) -> _Pair | None:
        """Returns a flat file with the nearest namesake that has shades and its proportions."""
        name = self._names[mask.inside]
        parts = {*mask.inside[:-1], *name.words}

        def nearness(file: ImageEntry) -> tuple[bool, int]:
            shared = parts.intersection((*file.inside[:-1], *self._names[file.inside].words))
            return file.inside[:-1] == mask.inside[:-1], len(shared)

        others = [file for file in self._namesakes[name.core] if file is not mask]
        nearest = sorted(others, key=nearness, reverse=True)[:_SAMPLE]
        images = (file for file in nearest if self._is_shaded(file))
        if (image := next(images, None)) is None:
            return None
        one, other = self._look(mask).sides, self._look(image).sides
        if one and other and abs(one[0] * other[1] / (one[1] * other[0]) - 1) > 0.02:
            return None
        second = next(images, None)
        return _Pair(mask, image, second is None or nearness(second) < nearness(image))

    def _are_masks(self, kind: list[ImageEntry], pairs: list[_Pair]) -> bool:
        """Returns whether flat files with namesakes are masks, rather than a class of drawings."""
        if 2 * sum(map(self._is_certain, pairs)) > len(pairs):
            return True
        alike = [
            p for p in pairs if p.is_only and self._look(p.mask).sides == self._look(p.image).sides
        ]
        if len(alike) < max(3, 0.8 * min(len(kind), _SAMPLE)):
            return False
        looks = Counter(self._look(pair.mask).look for pair in alike)
        # Classes are often numbered alike, so a shared number alone says little.
        is_telling = any(self._shares_more_than_a_number(pair) for pair in alike)
        if looks["regions"] > looks["strokes"]:
            cores = Counter(len(files) > 1 for files in self._namesakes.values())
            if is_telling or cores[True] >= 0.9 * cores.total():
                self._doubts.append(
                    f"warning: files such as `{alike[0].mask.path}` are left out as masks; if "
                    "they are a class, set `site.keep_masks=true`"
                )
                return True
        elif not is_telling:
            self._doubts.append(
                f"warning: {len(kind):,} drawings, such as `{alike[0].mask.path}`, are numbered "
                f"like other images, and are trained on; if they are masks, set "
                f"`site.skip={_pattern(alike)}`"
            )
            return False
        raise self._choice("cannot tell whether some files are masks or a class", alike)

    def _is_certain(self, pair: _Pair) -> bool:
        """Returns whether the paths of a pair show that the two files are not of two classes."""
        mask, image = pair.mask.inside, pair.image.inside
        if _is_named(pair.mask) and not _is_named(pair.image):
            return True
        if mask[:-1] == image[:-1]:
            own = {*self._names[image].words} - {*self._names[mask].words}
            return all(is_filler(word) or word.isdigit() or split_words(word) for word in own)
        folders = {*image[:-1]} - {*mask[:-1]}
        splits = {word for name in mask[:-1] for word in split_words(name)}
        # A folder such as `images` or `train_images` is no class, so the one beside it is none.
        classless = [n for n in folders if any(map(is_filler, words_of(n))) and not own_words(n)]
        return not folders or any(splits.issuperset(split_words(name)) for name in classless)

    def _shares_more_than_a_number(self, pair: _Pair) -> bool:
        mask, image = pair.mask.inside, pair.image.inside
        name = self._names[mask]
        has_class = len(mask) > 2 and mask[-2] == image[-2:][0] and bool(own_words(mask[-2]))
        return has_class or len(name.core) > 1 or not "".join(name.core).isdigit()

    def _choice(self, message: str, pairs: Sequence[_Pair]) -> ChoiceError:
        mask, image = pairs[0].mask.path, pairs[0].image.path
        return ChoiceError(
            message=f"{message}: `{mask}` looks like a mask for images such as `{image}`",
            at=str(self._tree.root),
            hint=f"`site.skip={_pattern(pairs)}` leaves such files out, and "
            "`site.keep_masks=true` trains on them",
        )


def _pattern(pairs: Sequence[_Pair]) -> str:
    """Returns a value of `site.skip` that matches the masks of some pairs, but not their images."""
    mask, image = pairs[0].mask.inside, pairs[0].image.inside
    if folders := [name for name in mask[:-1] if name not in image[:-1]]:
        return glob.escape(folders[0])
    names = [pair.mask.inside[-1] for pair in pairs]
    end = _common_start([name[::-1] for name in names])[::-1]
    if not image[-1].endswith(end):
        return f"*{glob.escape(end)}"
    return f"{glob.escape(_common_start(names))}*"


def _common_start(names: Sequence[str]) -> str:
    return "".join(common_folders({*map(tuple, names)}))


def _is_named(file: ImageEntry) -> bool:
    """Returns whether a path has a word for masks, also within a name such as `gtFine`."""
    return bool(MASK.search("/".join("_".join(words_of(name)) for name in file.inside)))


def _names(files: Sequence[ImageEntry]) -> dict[tuple[str, ...], _Name]:
    """Splits the name of each file into its core, its frequent words and its suffix."""

    @cache
    def split(name: str) -> tuple[list[str], str]:
        suffix = ".nii.gz" if name.lower().endswith(".nii.gz") else name[name.rfind(".") :].lower()
        stem = name[: -len(suffix)] if "." in name else name
        return [word.lower().lstrip("0") or "0" for word in words_of(stem)], suffix

    names = [split(file.inside[-1]) for file in files]
    counts = Counter(word for words, _ in names for word in {*words})
    # A number is a role, as in `7_0` and `7_1`, only if it is much more frequent than an id.
    frequent = {
        word
        for word, count in counts.items()
        if count >= (max(8, len(files) / 5) if word.isdigit() else max(3, len(files) / 100))
    }
    result = {}
    for file, (words, suffix) in zip(files, names, strict=True):
        core = tuple(word for word in words if word not in frequent)
        # The id of `1_manual1` is a frequent word too, and `p7/scan.png` has its id in its folder.
        core = core or tuple(filter(str.isdigit, words))[:1] or file.inside[:-1]
        result[file.inside] = _Name(core, tuple(word for word in words if word in frequent), suffix)
    return result


@contextmanager
def _looks(tree: ImageTree) -> Iterator[_Look]:
    """Yields a function that judges the content of a file; it opens an archive only if needed."""
    with ExitStack() as stack, dicom.without_warnings():
        source = cache(lambda: stack.enter_context(files_in(tree.root)))

        def look(file: ImageEntry) -> _Content:
            if (key := (file.inside, file.stamp)) not in _KNOWN:
                _KNOWN[key], path = _Content(), tree.root.joinpath(*file.inside)
                with suppress(DataError, *UNREADABLE):  # decoding it reports the damage
                    _KNOWN[key] = _content(file.inside[-1], lambda: source().read(path))
            return _KNOWN[key]

        yield look


def _content(name: str, read: Callable[[], bytes]) -> _Content:
    if name.lower().endswith(nifti.SUFFIXES):
        return _Content("regions" if nifti.is_mask(read) else "shades")
    if not name.lower().endswith(tuple(SUFFIXES)):
        return _Content()
    with Image.open(io.BytesIO(read())) as image:
        sides, step = tuple(sorted(image.size)), -(-max(image.size) // _SIDE)
        size = max(1, image.width // step), max(1, image.height // step)
        small = image.resize(size, Image.Resampling.NEAREST)
        middle = _middle(image) if image.format != "JPEG" else None
    values = np.asarray(
        small if small.mode.startswith(("I", "F")) else small.convert("L"), np.float32
    )
    look = _look_of(values)
    if look in ("shades", "strokes") and middle is not None and _are_instances(middle):
        look = "regions"
    return _Content(look, sides, _is_painted(values))


def _is_painted(values_HW: np.ndarray) -> bool:
    """Returns whether a few exact values, unlike the most frequent one, fill much of the rest."""
    shades, counts = np.unique(values_HW, return_counts=True)
    is_apart = np.abs(shades - shades[counts.argmax()]) >= _PAINT_APART
    painted = np.sort(counts[is_apart])[-_PAINTS:].sum()
    return bool(painted > _PAINTED_SHARE * (values_HW.size - counts.max()))


def _middle(image: Image.Image) -> np.ndarray:
    """Returns a number for the value or color of each pixel in the middle of an image."""
    left, top = (max(0, (side - _MIDDLE) // 2) for side in image.size)
    part = image.crop(
        (left, top, min(image.width, left + _MIDDLE), min(image.height, top + _MIDDLE))
    )
    if len(part.getbands()) == 1:
        return np.asarray(part)
    numbers: np.ndarray = np.asarray(part.convert("RGB")) @ np.array([1, 1 << 8, 1 << 16])
    return numbers


def _are_instances(values_HW: np.ndarray) -> bool:
    """Returns whether each of many values fills one compact patch, as numbered cells do.

    A photograph's values are scattered. If it has 16 bits and was enlarged, they may be patches,
    but these neither lie on a background nor have consecutive numbers.
    """
    if (values_HW[1:] == values_HW[:-1]).mean() < 0.5:
        return False
    values, numbers, counts = np.unique(values_HW, return_inverse=True, return_counts=True)
    has_background = counts.max() > max(0.02 * values_HW.size, 4 * np.median(counts))
    is_numbered = float(values[-1]) - float(values[0]) < 2 * len(values)
    if len(values) < _INSTANCES_MIN or not (has_background or is_numbered):
        return False
    order, starts = np.argsort(numbers.ravel(), kind="stable"), np.cumsum(counts) - counts
    places_2N = np.stack(np.divmod(order, values_HW.shape[1]))
    ends = np.maximum.reduceat(places_2N, starts, 1), np.minimum.reduceat(places_2N, starts, 1)
    sides = (ends[0] - ends[1]).max(axis=0) + 1
    return bool(np.median(counts) >= 4 and np.median(counts / sides**2) > 0.25)


def _look_of(values_HW: np.ndarray) -> Literal["shades", "regions", "strokes", "blank"]:
    """Judges whether pixels are labels, and if so, whether they form regions or thin strokes."""
    shades, counts = np.unique(values_HW, return_counts=True)
    if len(shades) == 1:
        return "blank"
    if _is_stark(values_HW):
        values_HW = values_HW > 127
        inside = values_HW != (values_HW.mean() > 0.5)
    else:
        inside = values_HW != shades[counts.argmax()]
        # A dull photograph has few shades too, but each lies next to another.
        is_sparse = len(shades) <= 4 or np.ptp(shades) > 4 * len(shades)
        has_few = is_sparse and len(shades) <= min(32, values_HW.size / 16)
        if not has_few and _flat_share(values_HW, inside, 1) < 0.6:
            return "shades"
    reach = max(1, max(values_HW.shape) // 32)
    return "regions" if _flat_share(values_HW, inside, reach) > 0.25 else "strokes"


def _is_stark(values_HW: np.ndarray) -> bool:
    """Returns whether an image is black and white, but for soft edges or the noise of JPEG."""
    if values_HW.max() > 255:  # a deep scan on black has shades
        return False
    dark, bright = (values_HW < 32).mean(), (values_HW > 223).mean()
    pure = ((values_HW <= 4) | ((values_HW >= 251) & (values_HW <= 255))).mean()
    between = 1 - dark - bright
    return bool(pure > 0.7 and min(dark, bright) > 0 and between < min(0.25, 4 * min(dark, bright)))


def _flat_share(values_HW: np.ndarray, inside_HW: np.ndarray, reach: int) -> float:
    """Returns the share of the `inside` pixels that equal their four neighbors at `reach`."""
    is_flat = inside_HW.copy()
    for axis in (0, 1):
        for shift in (-reach, reach):
            is_flat &= values_HW == np.roll(values_HW, shift, axis)
    return float(is_flat.sum() / max(1, inside_HW.sum()))
