"""Gives each image of a folder its split, and finds the depth at which the classes begin."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from p2pgan.data.images._rules import ChoiceError
from p2pgan.data.images._splits import Folders, Place, are_few, places_of
from p2pgan.data.images._words import common_folders, is_filler, is_id, side_of
from p2pgan.data.images.tree import ImageEntry, ImageTree, loose, plain
from p2pgan.errors import DataError
from p2pgan.text.wording import names_text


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
    places: Mapping[Folders, Place],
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
    places: Mapping[Folders, Place],
    counts: Mapping[Folders, int],
    classes: Collection[str],
    notes: list[str],
) -> dict[Folders, Place]:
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
    places: Mapping[Folders, Place],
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


def _wrapper(places: Sequence[Place], classes: Collection[str]) -> str:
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
            f"warning: {len(tree.strays):,} images, such as `{'/'.join(tree.strays[0].stored)}`, "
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
