"""Gives each image of a folder its split, and finds the depth at which the classes begin.

A name alone does not make a folder a split, because `train`, `valid` and `test_tube` may be
classes. The folders beside it or below it must agree.
"""

import glob
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.errors import DataError
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.tree import ImageEntry, ImageTree, loose, plain
from p2pgan.images.reading.words import (
    common_folders,
    is_everyday,
    is_filler,
    is_id,
    own_words,
    side_of,
    split_words,
)
from p2pgan.text.wording import names_text

Folders = tuple[str, ...]

_Splits = dict[str, tuple[bool, Folders]]
"""Some split folders by name, each with whether it holds test images and the class it names."""

_STRAY_SHARE: Final = 0.05

_NAMED_MAX: Final = 5
"""The largest number of folders that a hint names."""


def are_few(count: int, total: int) -> bool:
    """Returns whether so few images may be strays, such as the previews of a data set."""
    return count <= max(_STRAY_SHARE * total, min(3, total / 5))


class FolderRole(NamedTuple):
    """What the path of a folder says about its images."""

    is_test: bool | None = None
    others: Folders = ()
    """The folders of the path that are not splits, and that may be classes or patients."""
    is_stray: bool = False
    """Whether the images lie outside the structure of the data set."""


@dataclass
class _Folder:
    path: Folders = ()
    own: int = 0
    """The number of images that lie directly in it."""
    total: int = 0
    below: dict[str, _Folder] = field(default_factory=dict)

    @cached_property
    def branches(self) -> set[str]:
        """The simplified names of its subfolders, at the first depth that may have classes."""
        if len(self.below) == 1 or all(side_of(name) is not None for name in self.below):
            return {name for one in self.below.values() for name in one.branches}
        return {*map(loose, self.below)}

    def holds(self, names: Collection[str]) -> bool:
        """Returns whether a folder at any depth below has one of these names."""
        return any(plain(name) in names or one.holds(names) for name, one in self.below.items())


def places_of(
    rules: Rules, counts: Mapping[Folders, int], classes: Collection[str], root: Path
) -> dict[Folders, FolderRole]:
    """Returns the place of each folder in `counts`, which has the numbers of images by folder.

    `classes` are the run's class names, if it sets any, and `root` is for errors.

    Raises:
        ChoiceError: if a folder may be a split as well as a class, or lies beside the splits.
    """
    top = _Folder()
    for path, count in counts.items():
        folder = top
        for depth, name in enumerate(path, start=1):
            folder.total += count
            folder = folder.below.setdefault(name, _Folder(path[:depth]))
        folder.own, folder.total = count, folder.total + count
    return dict(_Search(rules, classes, root).places(top, FolderRole()))


@dataclass
class _Search:
    """A walk through the folders that decides which of them are splits."""

    rules: Rules
    classes: Collection[str]
    root: Path

    def places(self, folder: _Folder, place: FolderRole) -> Iterator[tuple[Folders, FolderRole]]:
        """Yields the place of the images in `folder` and below, given what its path says."""
        splits = {} if place.is_stray else self._splits(folder, place)
        has_training = any(side_of(name) is False for name in splits)
        outside, is_alone = place, len(folder.below) == 1
        if has_training and self._has_strays(folder, splits):
            outside = place._replace(is_stray=True)
        elif splits and place.is_test is None:  # what is not held out is for training
            outside = place._replace(is_test=False)
        if folder.own:
            yield folder.path, outside
        for name, below in folder.below.items():
            if name in splits:
                side, kept = splits[name]
                inner = FolderRole(place.is_test or side, place.others + kept)
            elif has_training or (is_alone and is_filler(name) and plain(name) not in self.classes):
                inner = outside
            else:
                inner = outside._replace(others=(*place.others, name))
            yield from self.places(below, inner)

    def _splits(self, folder: _Folder, place: FolderRole) -> _Splits:
        """Returns the subfolders that are splits, with the side and the class that each names."""
        is_test = place.is_test
        has_class = any(plain(name) in self.classes for name in place.others)
        sides = {
            name: side
            for name, below in folder.below.items()
            if (side := side_of(name)) is not None
            and (has_class or plain(name) not in self.classes or below.holds(self.classes))
        }
        for name in _repeated_as_classes(folder, sides):
            del sides[name]
        if (chosen := self.rules.split) in folder.below:
            sides = dict.fromkeys(sides, False) | {chosen: True}
        elif {*map(split_words, folder.below)} == {("dev",), ("test",)}:
            # A model is developed on the one, and then tested on the other.
            sides = {name: split_words(name) == ("test",) for name in sides}
        others = [name for name in folder.below if name not in sides]
        if len({*sides.values()}) == 2:
            named = [{_rest(name) for name in sides if sides[name] == side} for side in (0, 1)]
            if len(others) < len(sides) or named[0] & named[1]:
                return _with_classes(sides)
        if not others:
            return self._alone(folder, sides, is_test)
        splits: _Splits = {}
        for name, side in sides.items():
            splits |= (self._tests if side else self._training)(folder, name, others, is_test)
        return splits

    def _alone(self, folder: _Folder, sides: Mapping[str, bool], is_test: bool | None) -> _Splits:
        """Decides about subfolders that all name one side, as in `train/train`."""
        splits: _Splits = {name: (sides[name], ()) for name in sides}
        if self.rules.split in sides:
            return splits
        if any(own_words(name) and (name,) != folder.path[-1:] for name in sides):
            return {}
        if is_test is not None:
            return splits if {*sides.values()} == {is_test} else {}
        return {} if all(sides[name] and is_everyday(name) for name in sides) else splits

    def _tests(
        self, folder: _Folder, name: str, others: list[str], is_test: bool | None
    ) -> _Splits:
        """Decides about a folder such as `test` that has no `train` beside it."""
        below, alone = folder.below[name], others[0] if len(others) == 1 else ""
        is_chosen, is_plain = name == self.rules.split, not own_words(name)
        if below.branches & {*map(loose, others)}:  # `cats`, `dogs` and `test/cats`
            return {name: (True, ())}
        if not is_chosen and _is_opposite(alone, name):
            return {}
        if is_filler(alone) and (is_plain or is_chosen):
            return {name: (True, ()), alone: (False, ())}
        is_mirror = alone and below.branches & folder.below[alone].branches
        if is_chosen or not is_everyday(name):
            twins = [other for other in others if own_words(name) and _rest(other) == _rest(name)]
            if len(twins) == 1:  # `cats` and `cats_test`
                return {name: (True, (twins[0],))}
            is_no_class = is_plain and split_words(name) != (name.lower(),)  # as `test_images`
            if is_chosen or is_mirror or is_no_class:
                return {name: (True, ()), alone: (False, ())} if alone else {name: (True, ())}
        is_open = is_plain and is_test is None and self.rules.split == "auto"
        if is_open and (is_mirror or not is_everyday(name)):
            raise ChoiceError(
                message=f"cannot tell whether `{name}`, beside {names_text(others, 3)}, holds "
                "test images or is a class",
                at=str(self.root.joinpath(*folder.path)),
                hint=f"set `site.split={name}` if they are test images, or `site.split=none` if "
                "it is a class",
            )
        return {}

    def _training(
        self, folder: _Folder, name: str, others: list[str], is_test: bool | None
    ) -> _Splits:
        """Decides about a folder such as `train` that has no `test` beside it.

        As a class, it would be built like the folders beside it.
        """
        if own_words(name) or is_test is not None:
            return {}
        is_unlike = not any(folder.below[other].branches for other in others)
        is_split = folder.below[name].branches and (is_unlike or len(others) == 1)
        return {name: (False, ())} if is_split or not is_everyday(name) else {}

    def _has_strays(self, folder: _Folder, splits: _Splits) -> bool:
        """Returns whether the images beside a training folder are left out.

        They are if they are few, or if they lack the classes of the training folder.
        """
        others = {name: one for name, one in folder.below.items() if name not in splits}
        count = folder.own + sum(one.total for one in others.values())
        has_classes = any(folder.below[name].branches for name in splits if not splits[name][0])
        are_unlabeled = has_classes and not any(one.branches for one in others.values())
        has_tests = any(side for side, _ in splits.values())
        if not count or are_few(count, folder.total) or (are_unlabeled and has_tests):
            return True
        if self.rules.split != "auto" or not (has_tests or others):
            return False
        hint = "move them into one of these folders, or set `site.split=none` to use all images"
        if name := min(others, default=""):
            paths = ("/".join(("", *folder.path, one)) for one in sorted(others)[:_NAMED_MAX])
            as_tests = "" if has_tests else f", `site.split={name}` takes it for the test images"
            hint = (
                f"`site.skip={','.join(map(glob.escape, paths))}` leaves out what is a copy or "
                f"not needed{as_tests}, and `classes` can list these folders as classes"
            )
        raise ChoiceError(
            message=f"found {f'`{name}`' if name else 'images'} outside the split folders "
            f"{names_text(splits)}",
            at=str(self.root.joinpath(*folder.path)),
            hint=hint,
        )


def _repeated_as_classes(folder: _Folder, names: Collection[str]) -> list[str]:
    """Returns the names that a split folder repeats with the others: `car`, `train`, `test/*`."""
    others = {loose(name) for name in folder.below if name not in names}
    splits = [name for name in names if folder.below[name].branches & others]
    repeated = {branch for name in splits for branch in folder.below[name].branches}
    return [name for name in names if name not in splits and loose(name) in repeated]


def _rest(name: str) -> tuple[str, ...]:
    """Returns what a name says besides its split: `cats` for `Cats_test`."""
    return tuple(word.lower() for word in own_words(name))


def _is_opposite(other: str, name: str) -> bool:
    """Returns whether two folders are a pair of classes, such as `invalid` and `valid`."""
    return bool(re.fullmatch(rf"control.*|(in|un|no[nt]?){re.escape(loose(name))}", loose(other)))


def _with_classes(sides: Mapping[str, bool]) -> _Splits:
    """Adds the classes to split folders that name one each, such as `trainA` and `testB`."""
    common = set.intersection(*({*_rest(name)} for name in sides))
    kinds = {
        name: "_".join(word for word in own_words(name) if word.lower() not in common)
        for name in sides
    }
    trained = {kinds[name] for name in sides if not sides[name]}
    are_classes = len(trained) > 1 and "" not in trained and {*kinds.values()} == trained
    return {name: (side, (kinds[name],) if are_classes else ()) for name, side in sides.items()}


def placed(tree: ImageTree, agreed: Sequence[str], notes: list[str]) -> ImageTree:
    """Returns `tree` with each image's split, its other folders, and the strays set apart.

    Folders that only wrap the classes are dropped from `others`. `agreed` holds the run's class
    names, if it sets any, and messages for the user are appended to `notes`.

    Raises:
        ChoiceError: if the folders have two plausible readings.
    """
    rules, classes = tree.rules, {*map(plain, agreed)}
    counts = Counter(file.inside[:-1] for file in tree.files)
    places = places_of(tree.rules, counts, classes, tree.root)
    places = _unwrapped(places, counts, classes, [] if tree.is_disc else notes)
    marks = [places[file.inside[:-1]].is_test for file in tree.files]
    if not any(marks) and rules.split == "auto":
        marks = _marks_of_names(tree.files) or marks
    if rules.is_private and rules.split != "none":
        marks = _private_marks(tree, marks, places, classes)
    # Whether an image is a stray depends on the others, which a private run must avoid.
    keeps_all = tree.is_disc or (rules.is_private and not rules.needs_labels)
    files, strays = list[ImageEntry](), list[ImageEntry]()
    for file, mark in zip(tree.files, marks, strict=True):
        place = places[file.inside[:-1]]
        entry = ImageEntry(file.inside, file.stamp, is_test=mark, others=place.others)
        (strays if place.is_stray and not keeps_all else files).append(entry)
    return replace(tree, files=tuple(files), strays=tuple(strays))


def _marks_of_names(files: Sequence[ImageEntry]) -> list[bool | None]:
    """Returns the side that each file names, as `Test_7.jpg` does, if nearly all name one.

    Both sides must occur.
    """
    marks, unmarked = list[bool | None](), 0
    for file in files:
        marks.append(side := side_of(file.inside[-1]))
        unmarked += side is None
        if not are_few(unmarked, len(files)):
            return []
    return marks if {*marks} >= {False, True} else []


def _private_marks(
    tree: ImageTree,
    marks: Sequence[bool | None],
    places: Mapping[Folders, FolderRole],
    classes: Collection[str],
) -> list[bool | None]:
    """Returns the side that each image's own folders name, so that no file moves the others.

    Raises:
        ChoiceError: if that holds out other images than `marks`, which rest on all folders.
    """
    chosen, sides = tree.rules.split, {}
    for path in places:
        names = [*path]
        if labels := [depth for depth, name in enumerate(path) if plain(name) in classes]:
            del names[labels[-1]]
        named = [side for name in names if (side := side_of(name)) is not None]
        sides[path] = any(named) if named else None
        if chosen != "auto":
            sides[path] = True if chosen in path else False if named else None
    own = [sides[file.inside[:-1]] for file in tree.files]
    for file, one, other in zip(tree.files, own, marks, strict=True):
        place = places[file.inside[:-1]]
        # A class such as `train` would get another split once the run has stored its classes.
        is_class = not classes and any(side_of(name) is not None for name in place.others[:1])
        if (is_class or bool(one) != bool(other)) and chosen == "auto" and not place.is_stray:
            raise ChoiceError(
                message="a private run judges each image by its own folders, which do not tell "
                "whether this is a test image",
                at=str(tree.root.joinpath(*file.inside)),
                hint="list the classes in `classes`, name the folder of the test images in "
                "`site.split`, or set `site.split=none`",
            )
    return own


def _unwrapped(
    places: Mapping[Folders, FolderRole],
    counts: Mapping[Folders, int],
    classes: Collection[str],
    notes: list[str],
) -> dict[Folders, FolderRole]:
    """Drops the folders that enclose all classes, and marks the few images beside them."""
    places, wrappers = dict(places), []
    parents = {path[:depth] for path in places for depth in range(len(path))}
    while True:
        for path in _strays(places, counts, parents, classes):
            places[path] = places[path]._replace(is_stray=True)
        if not (wrapper := _wrapper([one for one in places.values() if not one.is_stray], classes)):
            break
        wrappers.append(wrapper)
        for path, place in places.items():
            if place.others[:1] == (wrapper,):
                places[path] = place._replace(others=place.others[1:])
    if not classes and not all(map(is_filler, wrappers)):
        notes.append(
            f"`{'/'.join(map(plain, wrappers))}` holds all images, so it is no class unless "
            "`classes` lists it"
        )
    return places


def _strays(
    places: Mapping[Folders, FolderRole],
    counts: Mapping[Folders, int],
    parents: Collection[Folders],
    classes: Collection[str],
) -> list[Folders]:
    """Returns the folders with a few images that lie beside the classes, or beside their folder."""
    used = {path: place for path, place in places.items() if not place.is_stray}
    total, tops = sum(counts[path] for path in used), Counter[str]()
    for path, place in used.items():
        tops.update(dict.fromkeys(place.others[:1], counts[path]))
    if all(map(is_id, tops)):
        return []
    main = max(tops, key=tops.__getitem__)
    rest = [path for path, place in used.items() if place.others[:1] != (main,)]
    marked = {place.others[:1] for place in used.values() if place.is_test is not None}
    is_whole = is_filler(main) or marked == {(main,)}
    has_class = any(plain(name) in classes for path in rest for name in path)
    if is_whole and not has_class and are_few(total - tops[main], total):
        return [path for path in rest if not used[path].is_test]
    loose_ones = [path for path in rest if not used[path].others and path in parents]
    return loose_ones if are_few(sum(counts[path] for path in loose_ones), total) else []


def _wrapper(places: Sequence[FolderRole], classes: Collection[str]) -> str:
    """Returns the one folder that holds all training images, unless it is their class."""
    training = [place.others for place in places if not place.is_test]
    training = training or [place.others for place in places]
    if len({others[:1] for others in training}) != 1 or not training[0]:
        return ""
    top = training[0][0]
    if plain(top) in classes:  # it may still enclose them, as in `tumor/tumor` and `tumor/healthy`
        inner = [{*map(plain, others[1:])}.intersection(classes) for others in {*training}]
        return top if all(inner) and len(set[str]().union(*inner)) > 1 else ""
    for depth in range(1, max(map(len, training))):
        names = {others[depth] for others in training if len(others) > depth}
        if len(names) > 1:
            tested = {name for place in places if place.is_test for name in place.others}
            # A patient is not in both splits, but a class with a number for a name is.
            if not all(map(is_id, names)) or names <= tested:
                return top
            break
    return top if is_filler(top) else ""


def without_common_folders(tree: ImageTree) -> ImageTree:
    """Drops the folders that all images share, which are no class if a table gives the classes."""
    if not (depth := len(common_folders({file.others for file in tree.files}))):
        return tree
    return replace(tree, files=tuple(replace(f, others=f.others[depth:]) for f in tree.files))


def folder_classes(tree: ImageTree) -> set[str]:
    """Returns the names of the top folders of the training images, if there are several."""
    names = {plain(file.others[0]) for file in tree.files if file.others and not file.is_test}
    return names if len(names) > 1 else set()


def layout_warnings(tree: ImageTree) -> list[str]:
    """Returns a warning about a finished tree's strays, and asks about a split that it lacks."""
    lines = []
    if tree.strays:
        lines.append(
            f"warning: {len(tree.strays):,} images, such as `{tree.strays[0].path}`, "
            "lie outside the folders of the splits or classes, and are left out"
        )
    if tree.split_files and tree.rules.split == "auto" and not any(f.is_test for f in tree.files):
        tree.rules.ask(
            ChoiceError(
                message=f"found no test images in {names_text(tree.split_files, 3)}, although the "
                "name suggests a split",
                at=str(tree.root),
                hint="list the test images' file names in a `test.txt`, or use `--set "
                "site.split=none` to choose them by content",
            )
        )
    return lines


def check_shared_classes(tree: ImageTree) -> None:
    """Raises `DataError` if no class is in both splits, as with folders of cities or patients."""
    sides = [{file.label for file in tree.files if bool(file.is_test) == side} for side in (0, 1)]
    training, tests = ({*map(loose, names)} for names in sides)
    are_apart = min(len(training), len(tests)) > 1 and not training & tests
    if are_apart and tree.rules.split != "none" and not all(map(is_id, tree.names)):
        raise DataError(
            message=f"the training folders ({names_text(sides[0], 2)}) and the test folders "
            f"({names_text(sides[1], 2)}) share no name, so they do not seem to be classes",
            at=str(tree.root),
            hint="if they are classes, list them in `classes`, or set `site.split=none`",
        )
