"""Finds the folders that divide a data set into training and test images, at any depth.

A name alone does not decide, because `train`, `valid` and `test_tube` may be classes. A folder is
a split if the folders beside it or below it agree.
"""

import glob
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from p2pgan.data.images._rules import ChoiceError, Rules
from p2pgan.data.images._words import is_everyday, is_filler, own_words, side_of, split_words
from p2pgan.data.images.tree import loose, plain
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


class Place(NamedTuple):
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
    below: dict[str, "_Folder"] = field(default_factory=dict)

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
) -> dict[Folders, Place]:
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
    return dict(_Search(rules, classes, root).places(top, Place()))


@dataclass
class _Search:
    """A walk through the folders that decides which of them are splits."""

    rules: Rules
    classes: Collection[str]
    root: Path

    def places(self, folder: _Folder, place: Place) -> Iterator[tuple[Folders, Place]]:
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
                inner = Place(place.is_test or side, place.others + kept)
            elif has_training or (is_alone and is_filler(name) and plain(name) not in self.classes):
                inner = outside
            else:
                inner = outside._replace(others=(*place.others, name))
            yield from self.places(below, inner)

    def _splits(self, folder: _Folder, place: Place) -> _Splits:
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
