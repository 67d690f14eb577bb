"""Gives each image its masks, in a run that reads them.

A mask has a word such as `masks` or `_seg` in its path. Without such words, `_masks` finds it by
its content. It belongs to the image whose path is the same but for the words that only images or
only masks have.
"""

import hashlib
import re
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple

from p2pgan.errors import DataError
from p2pgan.images.reading.rules import ChoiceError
from p2pgan.images.reading.sequences import sequence_in, without_sequence
from p2pgan.images.reading.tree import ImageEntry, ImageTree, plain
from p2pgan.images.reading.words import common_folders, is_filler, side_of, split_words, words_of
from p2pgan.text.wording import count_text

_MASK: Final = re.compile(
    r"masks?|segs?|segm|segmentations?|gts?|(ground)?truths?|annotations?|annot?|anns?"
    r"|labels?|labelids|lbls?|trimaps?|manual|dseg"
)
"""Matches the words for a mask."""

_ENDING: Final = re.compile(r"(\.nii\.gz|(\.ome)?\.[^.]*[a-z][^.]*)$", re.IGNORECASE)
_CHANNEL: Final = re.compile(r"_00[0-9]{2}$")
_HASH: Final = re.compile(r"[-0-9a-f]{16,}")

_NUMBERED_KIND: Final = re.compile(
    r"class|cls|label|organ|task|rater|reader|expert|observer|annotator|manual"
)
"""Matches a word after which a number tells a kind of mask, and not one of several objects."""

_SPLIT_AND_MASK: Final = re.compile(rf"\b(train|val|test)({_MASK.pattern})\b")
_ORDINAL: Final = re.compile(r"\b([0-9]) (st|nd|rd)\b")

_POLYGONS: Final = (".json", ".geojson", ".txt", ".xml")

_GAP: Final = "*"
"""Stands for a word such as `mask` or `image` within a name."""

Inside = tuple[str, ...]
Words = tuple[str, ...]


def named_masks(tree: ImageTree) -> ImageTree:
    """Moves the files that their paths call masks from a tree's `files` to its `masks`."""
    below = defaultdict[Inside, set[bool]](set)
    outside = {_stem(f) for f in tree.files if not any(map(_has_mask_word, f.inside[:-1]))}
    for file in tree.files:
        marks = [*map(_has_mask_word, file.inside)]
        if _stem(file).isalnum() and _stem(file) in outside:
            marks[-1] = False  # an image's random id may contain a word such as `gt`
        for depth in range(1, len(marks)):
            if marks[depth - 1]:
                below[file.inside[:depth]].add(any(marks[depth:]))
    # A folder that holds both images and masks, as `segmentation/` may, says nothing.
    folders = {folder for folder, kinds in below.items() if len(kinds) == 1}
    folders -= {one for one in folders if all(f.inside[: len(one)] == one for f in tree.files)}
    masks = {f for f in tree.files if any(f.inside[:n] in folders for n in range(len(f.inside)))}
    taken = {_stem(file) for file in masks}
    words = {file: {*_words(_stem(file))} for file in tree.files}
    common = set.intersection(*words.values()) if words else set()
    for file in tree.files:
        if _stem(file) not in taken and any(map(_MASK.fullmatch, words[file] - common)):
            masks.add(file)
    if len(masks) == len(tree.files):
        return tree
    return replace(
        tree,
        files=tuple(file for file in tree.files if file not in masks),
        masks=tuple(file for file in tree.files if file in masks),
    )


def paired(tree: ImageTree) -> ImageTree:
    """Returns a tree whose `masks` are known with each of them in `pairs`, and no longer skipped.

    Test folders without any mask are left out, as are the images that `site.missing_masks` skips.

    Raises:
        DataError: if there are no masks, or it is unclear which image a mask belongs to.
    """
    if not tree.files:
        return tree
    if not tree.masks:
        raise _no_masks(tree)
    owners = _Matcher(tree, by_folder=False).owners()
    if _covered(owners) < len(tree.files):
        owners = max(owners, _Matcher(tree, by_folder=True).owners(), key=_covered)
    pairs = defaultdict[Inside, list[ImageEntry]](list)
    for mask, images in owners.items():
        _check_one_scan(tree, mask, images)
        for image in images:
            pairs[image.inside].append(mask)
    lone, remarks = [mask for mask in tree.masks if mask not in owners], [*tree.remarks]
    used = {mask.inside[:-1] for mask in owners}
    rivals = {_first_number(mask): [mask] for mask in lone if mask.inside[:-1] not in used}
    for inside, masks in pairs.items():
        _check_one_kind(tree, inside, [*masks, *rivals.get(_first_number(masks[0]), ())])
    if lone:
        remarks.append(f"warning: found no image for {_some(lone, 'mask')}")
    bare = [file for file in tree.files if file.inside not in pairs]
    if tree.rules.missing_masks != "skip":
        covered = {inside[:depth] for inside in pairs for depth in range(len(inside))}
        bare = [file for file in bare if _is_in_bare_tests(file, covered)]
    if bare:
        remarks.append(f"warning: left out, without a mask: {_some(bare, 'image')}")
    kept, gone = {inside: tuple(masks) for inside, masks in pairs.items()}, {*bare}
    passed_over = tree.passed_over.copy()
    del passed_over["masks"]
    passed_over["images without a mask"] = len(bare)
    return replace(
        tree,
        files=tuple(_stamped(f, kept.get(f.inside, ())) for f in tree.files if f not in gone),
        masks=tuple(lone),
        pairs=kept,
        passed_over=+passed_over,
        remarks=tuple(remarks),
    )


def _first_number(mask: ImageEntry) -> tuple[Words, ...]:
    """Returns what the masks of one image share if they lie in neighboring folders."""
    words = _core(_words(_stem(mask)))
    end = next((place + 1 for place, word in enumerate(words) if word.isdigit()), None)
    has_own_folder = any(map(_has_mask_word, mask.inside[-2:-1]))
    above = mask.inside[: -2 if has_own_folder else -1]
    return above, split_words("".join(mask.inside[-2:-1])), words[:end]


def _covered(owners: Mapping[ImageEntry, Sequence[ImageEntry]]) -> int:
    return len({image for images in owners.values() for image in images})


def check_complete(tree: ImageTree) -> list[str]:
    """Returns a line on the images without a mask, if `site.missing_masks` says they are empty.

    Raises:
        DataError: if it does not, or if some masks without an image may be theirs.
    """
    if not (bare := [file for file in tree.files if file.inside not in tree.pairs]):
        return []
    if tree.rules.missing_masks == "empty" and not tree.masks:
        return [f"taken to show no label, as there is no mask: {_some(bare, 'image')}"]
    lone = f", and no image for {_some(tree.masks, 'mask')}" if tree.masks else ""
    other = "`--set site.missing_masks=empty` if they show no label"
    if tree.masks:
        other = "`site.skip` to leave out masks that belong to no image"
    raise DataError(
        message=f"found no mask for {_some(bare, 'image')}{lone}",
        at=str(tree.root),
        hint="name each mask after its image; or use `--set site.missing_masks=skip` to leave such "
        f"images out, or {other}",
    )


def _no_masks(tree: ImageTree) -> DataError:
    message, example = "found no masks", "such as `masks/7.png` or `7_mask.png` for `7.png`"
    hint = f"give each image a mask, {example}, or leave out `--masks`"
    if endings := [f"`{ending}`" for ending in _POLYGONS if tree.passed_over[ending]]:
        message += f", only {' and '.join(endings)} files"
        message += "; polygons, as in COCO or YOLO files, are not read"
        hint = f"draw them into a PNG file for each image, {example}, with a value for each label"
    elif tree.passed_over:
        message += f"; {tree.passed_over_text}"
    return DataError(message=message, at=str(tree.root), hint=hint)


class _Path(NamedTuple):
    """A file's path as its folders and its name without the ending."""

    folders: Inside
    stem: str

    @property
    def folder_words(self) -> Words:
        return tuple(word for name in self.folders for word in _core(_words(name)))


class _Matcher:
    """Finds the images of masks by their names, or by the folders that are named after images."""

    def __init__(self, tree: ImageTree, *, by_folder: bool) -> None:
        self._images = {file: _image_path(file, by_folder=by_folder) for file in tree.files}
        self._masks = {file: _mask_path(file, by_folder=by_folder) for file in tree.masks}
        sides = [*self._images.values()], [*self._masks.values()]
        self._folders = _Vocabulary(*([{*one.folder_words} for one in side] for side in sides))
        self._names = _Vocabulary(*([{*_core(_words(one.stem))} for one in side] for side in sides))
        backwards = {_words(path.stem)[::-1] for path in sides[0]}
        self._ending = len(common_folders(backwards)) if len(backwards) > 1 else 0
        """The number of words with which all images' names end."""
        self._index = defaultdict[tuple[Words, Words], list[ImageEntry]](list)
        for file, path in self._images.items():
            folders = self._folders.shared(path.folder_words)
            for name in dict.fromkeys(self._names_of_image(path.stem)):
                self._index[folders, name].append(file)

    def owners(self) -> dict[ImageEntry, list[ImageEntry]]:
        """Returns the images that fit each mask equally well, for the masks that fit any."""
        found = {file: self._images_of(path) for file, path in self._masks.items()}
        return {file: images for file, images in found.items() if images}

    def _images_of(self, mask: _Path) -> list[ImageEntry]:
        folders = self._folders.shared(mask.folder_words)
        for name in self._names_of_mask(mask.stem):
            images = self._index.get((folders, name), ())
            if fitting := [one for one in images if not self._differ(self._images[one], mask)]:
                return fitting
        return []

    def _names_of_image(self, stem: str) -> Iterator[Words]:
        yield "exactly", stem
        yield "words", *_with_gaps(_words(stem))
        yield "core", *_core(_words(stem))
        yield "shared", *self._shared(_words(stem))
        yield "shared", *self._shared(_words(without_sequence(stem)))
        yield "start", *self._shared(_words(_CHANNEL.sub("", stem)))
        yield "start", *self._shared(_words(stem)[: -self._ending or None])

    def _names_of_mask(self, stem: str) -> Iterator[Words]:
        """Yields the names under which a mask's image may be listed, from the surest on."""
        words = _words(stem)
        ends = [place for place, word in enumerate(words) if place and _MASK.fullmatch(word)]
        starts = [words[: ends[0]], words] if ends else [words]
        yield "exactly", stem
        yield "words", *_with_gaps(words)
        yield from (("core", *_core(start)) for start in starts)
        yield from ((way, *self._shared(one)) for way in ("shared", "start") for one in starts)
        if len(_core(words)) > 1 and words[-1].isdigit():  # it numbers the masks of one image
            yield "core", *_core(words[:-1])

    def _shared(self, words: Words) -> Words:
        return tuple(word for word in _core(words) if word.isdigit() or word in self._names.both)

    def _differ(self, image: _Path, mask: _Path) -> bool:
        """Returns whether each has a word of its own, as `cat.png` and `dog_mask.png` do."""
        names = (_core(_words(one.stem)) for one in (image, mask))
        own = ([word for word in words if not word.isdigit()] for words in names)
        in_folders = self._folders.are_apart(image.folder_words, mask.folder_words)
        return in_folders or self._names.are_apart(*own)


class _Vocabulary:
    """The words that occur among both images and masks, or in all files of one side."""

    def __init__(self, images: Sequence[set[str]], masks: Sequence[set[str]]) -> None:
        self.both = set[str]().union(*images) & set[str]().union(*masks)
        self._usual = self.both | set.intersection(*images) | set.intersection(*masks)

    def shared(self, words: Words) -> Words:
        return tuple(word for word in words if word in self.both)

    def are_apart(self, *sides: Collection[str]) -> bool:
        return not any(self._usual.issuperset(words) for words in sides)


def _image_path(file: ImageEntry, *, by_folder: bool) -> _Path:
    folders, stem = tuple(map(plain, file.inside[:-1])), _stem(file)
    if not by_folder:
        return _Path(folders, stem)
    if not _core(_words(stem)):  # as in `p7/image.png`
        return _mask_path(file, by_folder=True)
    return _Path(tuple(name for name in folders if name != stem), stem)


def _mask_path(file: ImageEntry, *, by_folder: bool) -> _Path:
    folders = tuple(map(plain, file.inside[:-1]))
    named = [name for name in folders if _core(_words(name))]
    if by_folder and named:
        return _Path(tuple(name for name in folders if name != named[-1]), named[-1])
    return _Path(folders, _stem(file))


def _stem(file: ImageEntry) -> str:
    return _ENDING.sub("", plain(file.inside[-1]))


@lru_cache(maxsize=4096)
def _words(name: str) -> Words:
    words = " ".join(word.lower().lstrip("0") or "0" for word in words_of(name))
    words = _ORDINAL.sub(r"\1\2", _SPLIT_AND_MASK.sub(r"\1 \2", words))
    return tuple(words.replace("ground truth", "groundtruth").split())


def _has_mask_word(name: str) -> bool:
    return any(map(_MASK.fullmatch, _words(name)))


def _core(words: Words) -> Words:
    """Returns the words that may tell one image from another."""
    return tuple(word for word in _with_gaps(words) if word != _GAP)


@lru_cache(maxsize=4096)
def _with_gaps(words: Words) -> Words:
    marked = (_GAP if _MASK.fullmatch(word) or is_filler(word) else word for word in words)
    return tuple(" ".join(marked).strip(f"{_GAP} ").split())


def _check_one_scan(tree: ImageTree, mask: ImageEntry, images: Sequence[ImageEntry]) -> None:
    """Raises `ChoiceError` if a mask fits several images that are not the channels of one scan."""
    stems = [*map(_stem, images)]
    channels = {match[0] if (match := _CHANNEL.search(one)) else sequence_in(one) for one in stems}
    are_channels = len(channels - {""}) == len(images) and len({f.inside[:-1] for f in images}) == 1
    if images[1:] and not are_channels:
        raise ChoiceError(
            message=f"cannot tell whether the mask `{mask.path}` belongs to `{images[0].path}` "
            f"or to `{images[1].path}`",
            at=str(tree.root),
            hint="give the masks the same folders and names as their images, or leave out files "
            "with `site.skip`",
        )


def _check_one_kind(tree: ImageTree, image: Inside, masks: Sequence[ImageEntry]) -> None:
    """Raises `ChoiceError` if an image's masks differ in more than their numbers.

    They may then be those of different labels, raters or formats, which must not be joined.
    """

    def kind(mask: ImageEntry) -> tuple[Inside, Words]:
        words = _words(_HASH.sub("", mask.inside[-1]))
        return mask.inside[:-1], tuple(
            word
            for before, word in pairwise(("", *words))
            if not word.isdigit() or _NUMBERED_KIND.fullmatch(before)
        )

    if other := next((mask for mask in masks if kind(mask) != kind(masks[0])), None):
        raise ChoiceError(
            message=f"`{plain('/'.join(image))}` has masks of different kinds, `{masks[0].path}` "
            f"and `{other.path}`",
            at=str(tree.root),
            hint="leave out all kinds but one with `site.skip`; if they are different labels, "
            "merge them into one mask with a value for each",
        )


def _is_in_bare_tests(file: ImageEntry, covered: Collection[Inside]) -> bool:
    """Returns whether an image lies in a test folder that is not among the `covered` ones."""
    folders = file.inside[:-1]
    return any(side_of(name) and folders[: n + 1] not in covered for n, name in enumerate(folders))


def _stamped(image: ImageEntry, masks: Sequence[ImageEntry]) -> ImageEntry:
    """Returns an image with a stamp that changes with its masks, since they share its cache."""
    about = repr((image.stamp, [(mask.inside, mask.stamp) for mask in masks]))
    digest = int.from_bytes(hashlib.sha256(about.encode()).digest()[:7])
    return replace(image, stamp=(*image.stamp[:2], digest))


def _some(files: Sequence[ImageEntry], noun: str) -> str:
    return f"{count_text(len(files), noun)}, such as `{files[0].path}`"
