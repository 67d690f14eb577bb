"""Reads and resizes a node's private images, and tells their owner what was left out."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan.data._held_out import ImageSpec
from p2pgan.data.images import _mask_survey
from p2pgan.data.images._classes import are_ids, missing_from, with_classes
from p2pgan.data.images._mask_files import check_complete
from p2pgan.data.images._mask_fitting import mask_reader
from p2pgan.data.images._sequences import channel_names, sequences_of
from p2pgan.data.images.archive import archive_of
from p2pgan.data.images.arrays import ArrayPart
from p2pgan.data.images.burned_in import without_text
from p2pgan.data.images.cache import forget_withdrawn, note_source, shape_name
from p2pgan.data.images.fitting import (
    LOCALIZERS,
    SHOWN_MAX,
    FittedImages,
    evenly_spaced,
    fitted,
    fitted_arrays,
    with_array_masks,
)
from p2pgan.data.images.sources import (
    IMAGES_MIN,
    TEST_MIN,
    Arrays,
    array_masks,
    images_at,
    labelled,
)
from p2pgan.data.images.tree import ImageTree
from p2pgan.data.types import Say
from p2pgan.errors import DataError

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
    paths = ["/".join(file.stored) for file in images.files]
    labels = [file.label * wanted.rules.needs_labels for file in images.files]
    sequences = sequences_of(paths, images.notes, labels, channel_names(listed.tables))
    images = replace(images, sequences=sequences)
    return _with_skipped(images, listed, tree, wanted)


def _fitted_tree(tree: ImageTree, wanted: ImageSpec, kept: Path | None, say: Say) -> FittedImages:
    if not wanted.rules.masks:
        return fitted(
            tree, wanted.shape, kept and kept / shape_name(wanted.rules, wanted.shape), say
        )
    for line in check_complete(tree):
        say(line)
    survey = _mask_survey.of_files(tree, kept)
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
                pixels = (pixels * (255 / pixels.max(axis=(1, 2, 3), keepdims=True))).astype(
                    np.uint8
                )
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
    if wanted.together not in ("none", "auto") and not all(part.groups for part in parts):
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
        survey = _mask_survey.of_arrays(wanted.rules, values, str(path))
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
