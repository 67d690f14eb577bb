"""Detects the image source at a path, and gives its images their classes."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from p2pgan.data.arrays import SUFFIXES as ARRAYS
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.benchmarks.read import MissingDataError, files_at, published_in, read_published
from p2pgan.data.datasets import TEST_MIN
from p2pgan.data.surveys import Survey
from p2pgan.errors import DataError
from p2pgan.images.reading import mask_survey
from p2pgan.images.reading import survey as _survey
from p2pgan.images.reading.arrays import read_arrays
from p2pgan.images.reading.cache import private_folder
from p2pgan.images.reading.labels import with_tables
from p2pgan.images.reading.layout import (
    check_shared_classes,
    layout_warnings,
    placed,
    without_common_folders,
)
from p2pgan.images.reading.mask_files import check_complete, named_masks, paired
from p2pgan.images.reading.mask_pixels import Values, array_planes
from p2pgan.images.reading.masks import check_listed_classes, without_masks
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.tree import (
    ImageEntry,
    ImageTree,
    classified,
    images_below,
    loose,
    plain,
    spellings,
)
from p2pgan.images.reading.words import are_known_people, is_id, may_be_patients
from p2pgan.text.notes import Say, unheard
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
    such as `left` and `right`. In a private run, `patients.py` judges each image on its own.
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


IMAGES_MIN = 2 * TEST_MIN


@dataclass(frozen=True)
class Arrays:
    """Images that are already loaded as arrays, such as those of a NumPy file or of MNIST."""

    parts: Sequence[ArrayPart]
    passed_over_text: str = ""


def images_at(rules: Rules, path: Path) -> ImageTree | Arrays:
    """Returns a listing of the image files at `path`, or loaded arrays if it holds arrays.

    `path` may be a folder, an archive, a NumPy file, or a copy of MNIST or CIFAR-10.

    Raises:
        DataError: if it cannot be read.
    """
    if _is_array_file(path):
        _refuse_split_column(rules, path)
        parts, others = read_arrays(rules, path)
        return Arrays(parts, f"passed over: {', '.join(sorted(others))}" if others else "")
    if rules.masks:
        return paired(_with_masks_known(rules, path))
    tree = images_below(rules, path)
    # Too few to train on: a data set may come with a picture of itself.
    if len(tree.files) < IMAGES_MIN and (published := published_in(path)):
        _refuse_split_column(rules, path)
        beside = f"passed over: {len(tree.files)} image files" if tree.files else ""
        return Arrays(_published_parts(*published), beside)
    return without_masks(tree)


def _with_masks_known(rules: Rules, path: Path) -> ImageTree:
    """Lists the images and masks at `path`. Only if no name tells them apart does the content."""
    tree = replace(named_masks(images_below(rules._replace(keep_masks=True), path)), rules=rules)
    try:
        return tree if tree.masks else without_masks(tree)
    except ChoiceError as error:
        raise error.changed(hint="if they are masks, put `mask` into their folder's name") from None


def array_masks(parts: Sequence[ArrayPart], at: str) -> list[Values]:
    """Returns the values of each part's masks, or raises `DataError` if they do not fit."""
    given = [(part.masks, part.images.shape) for part in parts if part.masks is not None]
    if len(given) < len(parts):
        raise DataError(
            message="found no masks" + (" for some splits" if given else ""),
            at=at,
            hint="save an array `masks` beside `images` in an `.npz` file, or pass `(images, "
            "masks)` in Python",
        )
    return [array_planes(masks, shape, f"the masks of {at}") for masks, shape in given]


def mask_marks(rules: Rules, place: Path | Sequence[ArrayPart]) -> frozenset[str]:
    """Returns what the masks at a place hold, or raises `DataError` if they cannot be read."""
    at = str(place) if isinstance(place, Path) else "data"
    return _mask_marks(rules, _source(rules, place), at)


def _mask_marks(rules: Rules, source: ImageTree | Arrays, at: str = "data") -> frozenset[str]:
    if isinstance(source, Arrays):
        return mask_survey.of_arrays(rules, array_masks(source.parts, at), at).marks
    with suppress(DataError):  # a stray picture needs no mask
        source = placed(source, (), [])
    check_complete(source)
    kept = kept_folder(rules.scratch, source.root, unheard)
    return mask_survey.of_files(source, kept).marks


def _refuse_split_column(rules: Rules, path: Path) -> None:
    """Raises `DataError` if `site.split` names a column, since the arrays at `path` have none."""
    if (column := rules.split) not in ("auto", "none"):
        raise DataError(
            message=f"no table has a column `{column}`, because {path} holds arrays",
            at="site.split",
            hint="leave the setting out; arrays named `x_train` and `x_test` give their own split",
        )


def _published_parts(name: str, place: Path) -> list[ArrayPart]:
    """Reads the splits of MNIST or CIFAR-10. One split is enough."""
    parts = []
    missing: list[MissingDataError] = []
    with files_at(place) as files:
        for is_test in (False, True):
            try:
                part = read_published(name, files, is_test=is_test)
            except MissingDataError as error:
                missing.append(error)
                continue
            labels = [LABELS[name][label] for label in part.labels.tolist()]
            parts.append(ArrayPart(part.images, labels, is_test=is_test))
    if not parts:
        raise missing[0]
    return [replace(parts[0], is_test=None)] if missing else parts


def labelled(parts: Sequence[ArrayPart], agreed: Sequence[str], at: Path | str) -> list[ArrayPart]:
    """Normalizes the Unicode form of the labels, and checks them against the run's classes.

    `agreed` holds the run's class names; if it is empty, any label is accepted.

    Raises:
        DataError: for a label that is not in `agreed`, or two that differ only in spelling.
    """
    if agreed and not all(part.labels for part in parts):
        raise DataError(message="the run needs classes, but the data has no `labels`", at=str(at))
    place = f"{at}, where an array `classes` may name the labels" if agreed else str(at)
    spelled = spellings_of({label for part in parts for label in part.labels}, agreed, place)
    return [replace(part, labels=[spelled[label] for label in part.labels]) for part in parts]


def kept_folder(store: Path | None, path: Path, say: Say) -> Path | None:
    """Returns the folder in `store` that caches the images at `path`; `None` without a `store`.

    If the folder cannot be created, it reports that through `say` and returns `None`.
    """
    try:
        return None if store is None else private_folder(store, path)
    except DataError as error:
        say(f"nothing is cached for the next start: {error}")
        return None


def survey_sites(rules: Rules, places: Sequence[Path | Sequence[ArrayPart]]) -> list[Survey]:
    """Surveys each readable site. All get the shape of their images taken together."""
    surveys, found = [], _survey.ImageFacts()
    for place in places:
        with suppress(DataError):
            source = _source(rules, place)
            if (own := findings_of(rules, source, rules.scratch)).sizes:
                marks = _mask_marks(rules, source) if rules.masks else frozenset[str]()
                found += own
                labels, count = _labels(source), own.sizes.total()
                survey = Survey(own.shape(rules), labels, count, color_share=own.color_share)
                surveys.append(survey._replace(mask_marks=marks))
    if not surveys:
        return []
    together = Survey(found.shape(rules), Counter(), aspect=found.aspect, units=found.units(rules))
    return [one._in_form_of(together) for one in surveys]


def _source(rules: Rules, place: Path | Sequence[ArrayPart]) -> ImageTree | Arrays:
    if not isinstance(place, Path):
        return Arrays(place)
    if _is_array_file(place):
        with suppress(DataError):
            return images_at(rules._replace(needs_labels=True), place)
        rules = rules._replace(needs_labels=False)
    return images_at(rules, place)


def _is_array_file(path: Path) -> bool:
    return path.is_file() and path.suffix.lower() in ARRAYS


def findings_of(
    rules: Rules, source: ImageTree | Arrays, store: Path | None, *, counts_color: bool = False
) -> _survey.ImageFacts:
    if isinstance(source, Arrays):
        return _survey.of_arrays(rules, source.parts)
    with suppress(DataError):  # a stray picture has no say in the plan
        source = placed(source, (), [])
    kept = kept_folder(store, source.root, unheard)
    return _survey.of_files(source, kept, counts_color=counts_color)


def _labels(source: ImageTree | Arrays) -> Counter[str]:
    if isinstance(source, Arrays):
        return Counter(label for part in source.parts for label in part.labels)
    # Reading the images reports an error, unless `classes` settles it.
    with suppress(DataError):
        tree = with_classes(source.with_rules(needs_labels=True), (), [])
        if not (are_ids(tree) or are_patients(tree)):
            return Counter(file.label for file in tree.files if file.label)
    return Counter()


def class_names(rules: Rules, path: Path) -> list[str]:
    """Returns the class names of the image files at `path`, without decoding; none for arrays."""
    source = images_at(rules, path)
    return [] if isinstance(source, Arrays) else list(with_classes(source, (), []).names)


def check_classes(rules: Rules, place: Path | Sequence[ArrayPart]) -> None:
    """Raises `ChoiceError` if the classes at a place may as well be patients."""
    source = _source(rules, place)
    if isinstance(source, ImageTree):
        source = with_classes(source, (), [])
        check_not_patients(source)
        names, has_ids = source.names, all(file.patient for file in source.files)
    else:
        names, has_ids = tuple(_labels(source)), all(part.patient_ids for part in source.parts)
    if are_known_people(names) and not has_ids and rules.together in ("auto", "file"):
        raise ChoiceError(
            message=f"cannot tell whether the labels {names_text(names, 3)} are patients or "
            "classes",
            at=str(place) if isinstance(place, Path) else "data",
            hint="name their column or array `patient` if they are patients, or use `--set "
            "train.conditional=true` if they are classes",
        )
