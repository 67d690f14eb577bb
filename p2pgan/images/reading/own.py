"""Finds a node's private images, and reads them as its data set, with a stable test split.

Nothing here leaves the machine: `say` and the errors may name files, but reach only the owner's
terminal.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.data.archive import archive_of, archive_stem
from p2pgan.data.arrays import SUFFIXES as ARRAYS
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import OWN, TEST_MIN, Dataset, Split, restored
from p2pgan.data.examples import Examples, digests, read_examples
from p2pgan.errors import DataError
from p2pgan.files import natural
from p2pgan.images.reading import mask_survey, patients
from p2pgan.images.reading.burned_in import without_text
from p2pgan.images.reading.cache import forget_withdrawn, note_source, shape_name
from p2pgan.images.reading.copies import COPIES, copied_tests, with_copies_joined
from p2pgan.images.reading.decode import SUFFIXES
from p2pgan.images.reading.fitting import (
    LOCALIZERS,
    SHOWN_MAX,
    FittedImages,
    evenly_spaced,
    fitted,
    fitted_arrays,
    tests_first,
    with_array_masks,
)
from p2pgan.images.reading.held_out import (
    ImageOrigin,
    ImageSpec,
    chosen_for_tests,
    held_out,
    with_enough_tests,
)
from p2pgan.images.reading.mask_files import check_complete
from p2pgan.images.reading.mask_fitting import mask_reader
from p2pgan.images.reading.plan import Place, planned
from p2pgan.images.reading.sequences import Sequences, channel_names, sequences_of
from p2pgan.images.reading.sources import (
    IMAGES_MIN,
    Arrays,
    are_ids,
    array_masks,
    images_at,
    kept_folder,
    labelled,
    missing_from,
    with_classes,
)
from p2pgan.images.reading.tree import DICOM, IF_MOVED, ImageTree, is_hidden, spellings
from p2pgan.pixels import ImagesU8
from p2pgan.text.notes import Say
from p2pgan.types import SITE_SEPARATOR


def site_places(path: Path) -> list[tuple[str, Path]]:
    """Returns the name and path of each node's images.

    `path` is either a list of paths joined by `SITE_SEPARATOR`, or a folder with one subfolder,
    archive or NumPy file per node. A folder's entries are sorted naturally (2 before 10).
    """
    if str(path).endswith(SITE_SEPARATOR):
        return _listed_sites(str(path))
    try:
        below = [each for each in path.iterdir() if not is_hidden(each.name)]
    except OSError as error:
        got = error.strerror or str(error)
        hint = "unpack it first; each node's images may be an archive" if archive_of(path) else ""
        message = f"cannot list the folder that holds the nodes' images: {got}"
        raise DataError(message=message, at=str(path), hint=hint) from None
    places = [(each.name, each) for each in below if each.is_dir()]
    places += [(each.stem, each) for each in below if each.suffix.lower() in ARRAYS]
    unpacked = {name for name, _ in places}
    archives = [(archive_stem(each.name), each) for each in below if each.is_file()]
    places += [(name, each) for name, each in archives if name and name not in unpacked]
    names = [name for name, _ in places]
    images = sorted(each.name for each in below if each.suffix.lower() in {*SUFFIXES, DICOM})
    twice = sorted(name for name, count in Counter(names).items() if count > 1)
    if not places or images or twice:
        wrong = f"the loose image `{images[0]}`" if images else "none"
        raise DataError(
            expected="exactly one subfolder, archive or NumPy file for each node",
            got=f"several for `{twice[0]}`" if twice else wrong,
            at=str(path),
        )
    return sorted(places, key=lambda each: natural(each[0]))


def _listed_sites(text: str) -> list[tuple[str, Path]]:
    """Parses a list of image paths, one per node, into `(name, path)` pairs in the given order.

    The name is the last component of the path, or the whole path if any two names would be equal.
    """
    paths = [Path(part).expanduser() for part in text.split(SITE_SEPARATOR) if part]
    if len({path.resolve() for path in paths}) < len(paths):
        got = ", ".join(f"`{path}`" for path in paths)
        raise DataError(expected="a different path for each site", got=got, at="the list of sites")
    are_distinct = len({path.name for path in paths}) == len(paths)
    return [(path.name if are_distinct else str(path), path) for path in paths]


def existing_folder(path: str, data_dir: Path) -> tuple[Path, str]:
    """Returns where `folder:PATH` lies, and a note if it could lie in two places."""
    place = folder_at(path, data_dir)
    if not place.exists() and not archive_of(place):
        raise MissingDataError(
            message="no such folder",
            got="no such folder",
            at=path,
            hint=IF_MOVED
            if Path(path).expanduser().is_absolute()
            else f"check the path; it is in neither the working directory nor `{data_dir}`",
        )
    note = ""
    if not Path(path).is_absolute() and Path(path).exists() and (data_dir / path).exists():
        note = "the folder in the working directory, not the one among the data sets"
    return place, note


def folder_at(path: str, data_dir: Path) -> Path:
    """Resolves a path in the working directory if it exists there, else in `data_dir`."""
    here = Path(path).expanduser()
    return here if here.exists() or archive_of(here) else data_dir / here


CLASSES_MAX: Final = 100_000
"""Larger integer targets are not treated as class labels."""


@dataclass(frozen=True, eq=False)
class OwnImages:
    """A node's private images as a data set, with the class names and each image's patient."""

    dataset: Dataset
    classes: tuple[str, ...]
    """Names of the classes, by label; empty if there are none."""
    patient_ids: Sequence[str] = ()
    """The patient of each training image and then of each test image; empty where it is unknown."""
    choices: Mapping[str, str] = field(default_factory=dict)
    """How the `patients` and the `tests` were found, for the reading plan."""
    skipped: Counter[str] = field(default_factory=Counter)
    """The number of files or slices that are not trained on, by kind."""
    examples: Mapping[str, ImagesU8] = field(default_factory=dict)
    """A few skipped images of each kind."""
    repeats: int = 0
    """How many of the last test images are training images, because too few could be spared."""
    mask_marks: frozenset[str] = frozenset()
    """What the masks hold, as the marks of `mask_survey.py`."""
    sequences: Sequences = field(default_factory=dict)


def read_own(path: Path, wanted: ImageSpec, *, store: Path | None, say: Say) -> OwnImages:
    """Reads a node's private images, and splits them into training and test images.

    `path` is a folder, an archive or a NumPy file. The folder `store`, if given, caches the resized
    images and the split for the next time. `say` is called with messages for the user.

    Raises:
        DataError: if the images cannot be read, are too few, or have a class that is not in
            `wanted.classes`.
    """
    if wanted.is_exact and (examples := read_examples(path)):
        return own_of_examples(examples, wanted, str(path), say)
    kept = kept_folder(store, path, say)
    wanted = _with_plan(wanted, [path], store)
    return _parted(path, read_fitted(path, wanted, kept, say), wanted, kept, say)


def own_of_arrays(parts: Sequence[ArrayPart], wanted: ImageSpec, at: str, say: Say) -> OwnImages:
    """Resizes and splits in-memory images as `read_own` does for files, but without a cache.

    `at` is the location that error messages give.
    """
    wanted = _with_plan(wanted, [parts], None)
    return _parted(at, fitted_parts(at, parts, wanted, say), wanted, None, say)


def _with_plan(wanted: ImageSpec, places: Sequence[Place], store: Path | None) -> ImageSpec:
    """Derives a plan from the images at `places`, unless the rules have one."""
    if wanted.rules.plan is not None:
        return wanted
    return replace(wanted, rules=planned(wanted.rules, places, store, wanted.shape).rules)


def own_of_examples(examples: Examples, wanted: ImageSpec, at: str, say: Say) -> OwnImages:
    """Splits the inputs and targets of a supervised task into a training set and a test set.

    Targets that are single non-negative integers are treated as class labels.
    """
    x, y = examples.inputs, examples.targets
    if wanted.together not in ("none", "auto"):
        expected = "`none` or `auto`, because the arrays `x` and `y` cannot be grouped"
        raise DataError(expected=expected, got=f"`{wanted.together}`", at="site.together")
    is_test = np.arange(len(x)) >= len(x) - examples.tests
    if not examples.tests:
        origins = [ImageOrigin(digest, digest) for digest in digests(examples)]
        is_test = chosen_for_tests(origins, wanted.test_share, {})
    if (tests := int(is_test.sum())) < TEST_MIN:
        raise _not_parted(at, len(x) - tests, tests)
    are_labels = y.dtype.kind == "i" and y.ndim == 1 and 0 <= y.min() <= y.max() < CLASSES_MAX
    labels = y if are_labels else np.zeros(len(y), np.int64)
    classes = max(int(labels.max()) + 1, len(wanted.classes))
    names = wanted.classes or (tuple(map(str, range(classes))) if are_labels else ())
    data = Dataset(OWN, x[~is_test], labels[~is_test], x[is_test], labels[is_test], classes)
    if not are_labels:
        data = replace(data, targets=y[~is_test], test_targets=y[is_test])
    say(f"{len(data.images):,} examples to train on and {tests:,} for tests")
    return OwnImages(data, names)


def _parted(
    path: Path | str, found: FittedImages, wanted: ImageSpec, kept: Path | None, say: Say
) -> OwnImages:
    """Splits resized images into training and test images, and builds a node's data set from them.

    The split is saved in the cache folder `kept`, if one is given.
    """
    if len(found.files) < IMAGES_MIN:
        raise too_few(path, len(found.files))
    names = wanted.classes or _sorted({file.label for file in found.files})
    places = {name: place for place, name in enumerate(names)}
    patient_ids = patients.grouped(path, found, wanted.together, say)
    wanted = replace(wanted, together=patient_ids.together)
    rules, name = wanted.rules, "held-out"
    if rules.least > 1:  # each limit spares other patients, and so has its own record
        name += f"-{rules.least}{'-pooled' * rules.keeps_small}"
    ledger = None if kept is None or wanted.is_shared else kept / name
    if copies := copied_tests(path, found, patient_ids.names, say):
        found, patient_ids = found.without({COPIES: copies}), patient_ids.without({*copies})
    if shared := patients.shared_tests(found, patient_ids, say):
        found = found.without({"test images of training patients": shared})
        patient_ids = patient_ids.without({*shared})
    labels = np.array([places.get(file.label, 0) for file in found.files], dtype=np.int64)
    joined = with_copies_joined(found, patient_ids.names, say)
    whole = [""] * len(labels) if patient_ids.is_divided else joined
    (is_test, origin), remarks = held_out(found, wanted, whole, ledger, say), found.remarks
    patients.tell(patient_ids, is_test.tolist(), say)
    needs_tests = rules.least == 1 or len({*found.digests}) < IMAGES_MIN
    has_only_copies = needs_tests and wanted.together == "none" and not is_test.any()
    if has_only_copies and wanted.is_shared and not rules.is_private:
        is_test[: max(TEST_MIN, round(wanted.test_share * len(is_test)))] = True
        say("warning: nearly all images are copies of one, so the test images are copies too")
    if wanted.stored:
        is_test = restored(wanted.stored, found.keys, is_test)
    cut = tests_first(wanted.rules, found.pixels, is_test)
    if (needs_tests and cut < TEST_MIN) or cut == len(labels):
        raise _not_parted(path, len(labels) - cut, cut)
    dataset = Dataset(
        name=OWN,
        images=found.pixels[cut:],
        labels=labels[~is_test],
        test_images=found.pixels[:cut],
        test_labels=labels[is_test],
        classes=max(1, len(names)),
        splits=(Split.of(found.keys, is_test),),
    )
    if found.masks is not None:
        tests_first(wanted.rules, found.masks, is_test)
        dataset = replace(dataset, masks=found.masks[cut:], test_masks=found.masks[:cut])
    if wanted.together != "none" or any(joined):
        # An image without a group is a group of its own.
        each = [group or f"/{n}" for n, group in enumerate(joined)]
        numbers = np.unique(each, return_inverse=True)[1]
        dataset = replace(
            dataset,
            patients=numbers[~is_test],
            test_patients=numbers[is_test],
            unit=patient_ids.unit,
        )
    if not wanted.is_shared:
        _say_found(dataset, names, say)
    for line in remarks:
        say(line)
    ordered = [patient_ids.names[n] for n in np.argsort(is_test, kind="stable")]
    dataset = with_enough_tests(dataset, say)
    repeats = len(dataset.test_images) - cut
    ordered += ordered[:repeats]
    choices = {"patients": patient_ids.text, "tests": origin}
    return OwnImages(
        dataset,
        names,
        ordered,
        choices,
        found.left_out,
        found.examples,
        repeats,
        found.mask_marks,
        found.sequences,
    )


def read_folders(
    path: Path, wanted: ImageSpec, *, store: Path | None, say: Say
) -> dict[str, OwnImages]:
    """Reads the images of several nodes with `read_own`, from one subfolder or file per node.

    If `wanted` names no classes, every node gets the union of all nodes' classes.

    Raises:
        DataError: if `read_own` fails, there are no nodes, or they spell a class differently.
    """
    places = dict(site_places(path))
    wanted = _with_plan(wanted, [*places.values()], store)
    sites = {
        node: read_own(place, wanted, store=store, say=_named(node, say))
        for node, place in places.items()
    }
    if wanted.classes:
        return sites
    with wanted.rules.unless_unused([]):
        at = ", ".join(map(str, places.values()))
        spellings(at, sorted({name for own in sites.values() for name in own.classes}))
    return with_all_classes(sites)


def _say_found(dataset: Dataset, names: Sequence[str], say: Say) -> None:
    """Prints how many images each split and each class has, so that the user can spot mistakes."""
    labels = np.concatenate([dataset.labels, dataset.test_labels])
    counts = np.bincount(labels, minlength=len(names))
    listed = [f"`{name}` {counts[place]:,}" for place, name in enumerate(names[:NAMED_MAX])]
    if len(names) > NAMED_MAX:
        listed.append(f"{len(names) - NAMED_MAX:,} more classes")
    train, tests = len(dataset.images), len(dataset.test_images)
    classes = f": {', '.join(listed)}" if names else ""
    say(f"{train:,} images to train on and {tests:,} for tests{classes}")


def _not_parted(path: Path | str, training: int, tests: int) -> DataError:
    return DataError(
        message=f"the split leaves {training} images for training and {tests} for tests, but "
        f"training needs at least 1, and tests need {TEST_MIN}",
        at=str(path),
        hint="add more distinct images; duplicates and images of one patient are never separated",
    )


def _sorted(labels: set[str]) -> tuple[str, ...]:
    """Returns the class names in natural order (2 before 10), without the empty name."""
    return tuple(sorted(labels - {""}, key=natural))


def _named(node: str, say: Say) -> Say:
    return lambda line: say(f"{node}: {line}")


def with_all_classes(sites: dict[str, OwnImages]) -> dict[str, OwnImages]:
    """Renumbers each node's labels so that all nodes use the union of their class lists."""
    names = tuple(sorted({name for own in sites.values() for name in own.classes}, key=natural))
    result = {}
    for node, own in sites.items():
        places = np.array([names.index(name) for name in own.classes] or [0], dtype=np.int64)
        data = own.dataset
        data = replace(
            data,
            labels=places[data.labels],
            test_labels=places[data.test_labels],
            classes=max(1, len(names)),
        )
        result[node] = replace(own, dataset=data, classes=names if own.classes else ())
    return result


DAMAGED_SHARE: Final = 0.05
"""The share of files that may be damaged. One damaged file is always allowed."""

NAMED_MAX: Final = 10
"""The maximum number of damaged files or classes that a message lists."""


def read_fitted(path: Path, wanted: ImageSpec, kept: Path | None, say: Say) -> FittedImages:
    """Reads and resizes the images at a path."""
    tree = images_at(wanted.rules, path)
    if isinstance(tree, Arrays):
        if tree.passed_over_text:
            say(tree.passed_over_text)
        if wanted.rules.skip:
            say("warning: `site.skip` leaves out only files, and these images are arrays")
        for line in tree.parts[0].notes:
            say(line)
        return fitted_parts(path, tree.parts, wanted, say)
    listed, notes = tree, [*tree.remarks]
    try:
        tree = with_classes(tree, wanted.classes, notes)
        for line in (*notes, *_doubts(tree)):
            say(line)
        if not tree.files:
            raise too_few(path, 0, tree)
        images = _fitted_tree(tree, wanted, kept, say)
    finally:
        if kept is not None:
            forget_withdrawn(kept, {file.stored: file.stamp for file in listed.files})
            masks = (mask for own in listed.pairs.values() for mask in own)
            note_source(kept, listed.root, (file.inside for file in (*listed.files, *masks)))
    tree = replace(tree, passed_over=tree.passed_over + images.passed_over)
    if tree.passed_over:
        say(tree.passed_over_text)
    _check_damaged(path, tree, images, say)
    for kind, count in images.left_out.items():
        remedy = "`site.keep_blank=true`" if kind.startswith("blank") else "`site.axis=each`"
        say(f"left out: {count:,} {kind}" + f"; {remedy} trains on them" * (kind != LOCALIZERS))
    images = without_text(path, images, say, shows=wanted.shows_skipped)
    if len(images.files) < IMAGES_MIN:
        raise too_few(path, len(images.files), tree)
    patients.check_applied(path, images, tree.mentions)
    paths = [file.path for file in images.files]
    labels = [file.label * wanted.rules.needs_labels for file in images.files]
    sequences = sequences_of(paths, images.notes, labels, channel_names(listed.tables))
    images = replace(images, sequences=sequences)
    return _with_skipped(images, listed, tree, wanted)


def _fitted_tree(tree: ImageTree, wanted: ImageSpec, kept: Path | None, say: Say) -> FittedImages:
    if not wanted.rules.masks:
        cache = kept and kept / shape_name(wanted.rules, wanted.shape)
        return fitted(tree, wanted.shape, cache, say)
    for line in check_complete(tree):
        say(line)
    survey = mask_survey.of_files(tree, kept)
    reader = mask_reader(wanted.rules, survey, say)
    cache = kept and kept / shape_name(wanted.rules, wanted.shape, reader.key)
    return replace(fitted(tree, wanted.shape, cache, say, reader), mask_marks=survey.marks)


def _with_skipped(
    images: FittedImages, listed: ImageTree, used: ImageTree, wanted: ImageSpec
) -> FittedImages:
    """Adds the skipped files to the counts of `images`, and a few of them to its examples."""
    unlabeled = missing_from(replace(used, files=used.files + used.strays), listed)
    files = {"masks": listed.masks, "unlabeled images": unlabeled, "stray images": used.strays}
    counts = Counter({kind: len(some) for kind, some in files.items()})
    counts["unreadable files"] = len(images.damaged)
    counts["images without a mask"] = bare = used.passed_over["images without a mask"]
    counts["other files"] = used.passed_over.total() - used.passed_over["masks"] - bare
    examples = dict(images.examples)
    for kind, some in files.items():
        if some and wanted.shows_skipped:
            few = replace(listed, files=tuple(evenly_spaced(some, SHOWN_MAX)))
            if kind == "masks":
                few = few.with_rules(window="each", keep_blank=True)
            pixels = fitted(few, wanted.shape).pixels
            if kind == "masks" and pixels.any():  # labels such as 1 and 2 would look black
                pixels = pixels[pixels.any(axis=(1, 2, 3))]
                gains = 255 / pixels.max(axis=(1, 2, 3), keepdims=True)
                pixels = (pixels * gains).astype(np.uint8)
            examples[kind] = pixels[evenly_spaced(range(len(pixels)), SHOWN_MAX)]
    return replace(images, left_out=images.left_out + counts, examples=examples)


def _doubts(tree: ImageTree) -> list[str]:
    """Returns a warning if the run's classes are folders that look like patient ids."""
    if not (tree.rules.needs_labels and are_ids(tree)):
        return []
    some = f"subfolders such as `{tree.names[0]}` look like patients or storage"
    return [f"warning: {some}, but are taken as classes"]


def fitted_parts(
    path: Path | str, parts: Sequence[ArrayPart], wanted: ImageSpec, say: Say
) -> FittedImages:
    """Resizes arrays and maps their labels to the run's classes."""
    if wanted.rules.labels:
        hint = "remove `--labels`, and store the labels in an array named `labels`"
        raise DataError(
            message="a label table works only with image files, not arrays", at=str(path), hint=hint
        )
    if wanted.together == "file":
        message = "`site.together = file` works only with image files, not arrays"
        raise DataError(
            message=message, at=str(path), hint="store the patients in an array `groups`"
        )
    if wanted.together not in ("none", "auto") and not all(part.patient_ids for part in parts):
        raise DataError(
            message=f"`site.together = {wanted.together}` needs an array `groups`, but there is "
            "none",
            at=str(path),
        )
    named, notes = [replace(part, labels=()) for part in parts], list[str]()
    with wanted.rules.unless_unused(notes):
        named = labelled(parts, wanted.classes, path)
    for line in notes:
        say(line)
    found = fitted_arrays(wanted.rules, named, wanted.shape)
    if wanted.rules.masks:
        values = array_masks(parts, str(path))
        survey = mask_survey.of_arrays(wanted.rules, values, str(path))
        found = with_array_masks(found, values, mask_reader(wanted.rules, survey, say), str(path))
        return replace(found, mask_marks=survey.marks)
    if any(part.needs_masks for part in parts):
        raise DataError(
            expected="labels that are names or whole numbers, one for each image",
            got="a picture for each image",
            at=str(path),
            hint="if they are masks, pass `masks=True`",
        )
    if any(part.masks is not None for part in parts):
        say("passed over: the array of masks (`--masks` generates masks too)")
    return found


def _check_damaged(path: Path, tree: ImageTree, found: FittedImages, say: Say) -> None:
    """Reports the files that could not be read, and raises `DataError` if there are too many."""
    count, files = len(found.damaged), len(tree.files)
    if not count:
        return
    if not (archive_of(path) or path).exists():
        raise DataError(message="the folder disappeared while it was being read", at=str(path))
    for error in found.damaged[:NAMED_MAX]:
        say(f"left out: {error.at}: {error.got}")
    if count > NAMED_MAX:
        say(f"left out: {count - NAMED_MAX:,} more")
    first = f"`{found.damaged[0].at}`: {found.damaged[0].got}; {found.damaged[0].hint}"
    if count > max(1, DAMAGED_SHARE * files):
        raise DataError(
            message=f"{count:,} of {files:,} images cannot be read; at most {DAMAGED_SHARE:.0%} "
            "may be skipped",
            at=str(path),
            hint=f"the first is {first}",
        )
    marked, read = (sum(bool(file.is_test) for file in one.files) for one in (tree, found))
    if read < TEST_MIN <= marked and tree.rules.split != "none":
        say(f"warning: the marked test images cannot be read, so others are held out; see {first}")


def too_few(path: Path | str, count: int, tree: ImageTree | None = None) -> DataError:
    kinds = tree.passed_over if tree else Counter[str]()
    got = f"{count}" if count else "none"
    return DataError(
        expected=f"at least {IMAGES_MIN} images",
        got=f"{got}; {tree.passed_over_text}" if tree and kinds else got,
        at=str(path),
    )
