"""Gives the images of a folder their classes, from label tables or from subfolders."""

from collections.abc import Sequence
from dataclasses import replace

from p2pgan.data.images.labels import with_tables
from p2pgan.data.images.layout import (
    check_shared_classes,
    layout_warnings,
    placed,
    without_common_folders,
)
from p2pgan.data.images.masks import check_listed_classes
from p2pgan.data.images.rules import ChoiceError
from p2pgan.data.images.tree import (
    ImageEntry,
    ImageTree,
    classified,
    loose,
    plain,
    spellings,
)
from p2pgan.data.images.words import is_id, may_be_patients
from p2pgan.errors import DataError
from p2pgan.text.wording import names_text


def with_classes(tree: ImageTree, agreed: Sequence[str], notes: list[str]) -> ImageTree:
    """Assigns classes and patients to images from label tables, or else classes from subfolders.

    `agreed` holds the run's class names, if it sets any. Warnings are appended to `notes`.

    Raises:
        DataError: if the run needs classes, and they are ambiguous.
    """
    labeled = None
    check_listed_classes(tree, agreed)
    tree = placed(tree, agreed, notes)
    with tree.rules.unless_unused(notes):
        if tree.files:
            tree = with_tables(tree, agreed, notes)
        if tree.names:
            tree = without_common_folders(tree)
        labeled = (_of_tables if tree.names else _of_folders)(tree, agreed)
    notes += layout_warnings(tree)
    if labeled and (bare := len(tree.files) - len(labeled.files)):
        name = missing_from(labeled, tree)[0].path
        notes.append(f"warning: {bare:,} images, such as `{name}`, have no class and are left out")
    return labeled or replace(tree, files=tuple(replace(f, label="") for f in tree.files))


def missing_from(part: ImageTree, whole: ImageTree) -> list[ImageEntry]:
    kept = {file.inside for file in part.files}
    return [file for file in whole.files if file.inside not in kept]


def _of_folders(tree: ImageTree, agreed: Sequence[str]) -> ImageTree:
    labeled = classified(tree, agreed)
    if tree.rules.masks and not agreed and len(labeled.names) == len(tree.files):
        return tree  # each folder holds one image with its masks
    if not agreed and are_patients(labeled):
        if not tree.rules.needs_labels:
            return tree
        if _are_flat(labeled):
            raise DataError(
                message=f"`site.together=folder` makes patients of {names_text(labeled.names, 3)}, "
                "so the images have no classes, but the run needs some",
                at=str(tree.root),
                hint="give the classes in a table (`--labels FILE`), or leave out `site.together` "
                "if these folders are classes",
            )
    if not agreed:
        check_shared_classes(labeled)
    return labeled


def _of_tables(tree: ImageTree, agreed: Sequence[str]) -> ImageTree:
    """Returns `tree` with only the images that got a class from a label table (CSV or JSON)."""
    at, known = f"the table of {tree.root}", [one for one in tree.files if one.label]
    if len(known) < len(tree.files) and not tree.rules.needs_labels:
        raise DataError(
            message=f"{len(tree.files) - len(known):,} images have no class",
            at=at,
            hint="`train.conditional=true` uses the classes, and leaves those images out",
        )
    spelled = spellings_of({file.label for file in known}, agreed, at)
    return replace(tree, files=tuple(replace(one, label=spelled[one.label]) for one in known))


def are_ids(tree: ImageTree) -> bool:
    """Returns whether the class subfolders are named like patients, dates or storage folders."""
    return len(tree.names) > 1 and all(map(is_id, tree.names)) and _has_class_folders(tree)


def are_patients(tree: ImageTree) -> bool:
    """Returns whether `site.together=folder` means the folders that `tree` has taken for classes.

    Otherwise it means their subfolders. It cannot if there are none, or if they repeat a few words,
    such as `left` and `right`. In a private run, `_patients` judges each image on its own.
    """
    rules = tree.rules
    if not (rules.together == "folder" and _has_class_folders(tree)):
        return False
    if rules.is_private:
        return rules.needs_labels and _are_flat(tree)
    below = {file.others[0] for file in tree.files if file.others}
    are_views = len(below) < len(tree.names) and not all(map(is_id, below))
    return _are_flat(tree) or are_views or may_be_patients(tree.names)


def check_not_patients(tree: ImageTree) -> None:
    """Raises `ChoiceError` if the classes are folders that nothing tells from patients."""
    is_said = tree.rules.together not in ("auto", "file") or all(f.patient for f in tree.files)
    if not (is_said or are_ids(tree)) and may_be_patients(tree.names) and _has_class_folders(tree):
        raise ChoiceError(
            message=f"cannot tell whether the folders {names_text(tree.names, 3)} are patients or "
            "classes",
            at=str(tree.root),
            hint="use `--set site.together=folder` if they are patients, or `--set "
            "train.conditional=true` if they are classes",
        )


def _has_class_folders(tree: ImageTree) -> bool:
    return bool(tree.files) and all(file.label in map(plain, file.inside) for file in tree.files)


def _are_flat(tree: ImageTree) -> bool:
    """Returns whether most class folders have no subfolders."""
    return 2 * len({file.label for file in tree.files if file.others}) < len(tree.names)


def spellings_of(labels: set[str], agreed: Sequence[str], at: str) -> dict[str, str]:
    if not agreed:
        return spellings(at, sorted(labels))
    names = {plain(name): name for name in agreed}
    if unknown := sorted(label for label in labels if plain(label) not in names):
        near = {loose(name): name for name in agreed}.get(loose(unknown[0]))
        raise DataError(
            expected=f"one of the run's classes ({names_text(agreed, 20)})",
            got=f"`{unknown[0]}`",
            at=at,
            hint=f"did you mean `{near}`?"
            if near
            else "leave those images out, or train a new model with the class in `classes`",
        )
    return {label: names[plain(label)] for label in labels}
