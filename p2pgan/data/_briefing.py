"""Words the reading plan of a data set: what is chosen, why, and which setting changes it."""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from typing import Final

import numpy as np

from p2pgan.config._windows import PLANES
from p2pgan.data._mask_briefing import mask_lines
from p2pgan.data._small_classes import (
    at_site,
    classes_text,
    patients_text,
    small_classes,
)
from p2pgan.data.images._plan import Reading, misfits, pixel_lines, why_no_classes
from p2pgan.data.images._rules import Rules
from p2pgan.data.images._sequences import mixed_sequences
from p2pgan.data.images._words import is_id
from p2pgan.data.images.burned_in import MAY_SHOW_NAME
from p2pgan.data.own import OwnImages
from p2pgan.text.wording import names_text

HEADING: Final = "the images are read by this plan (the settings in parentheses change it):"
_INDENT: Final = "  "


def plan_lines(
    reading: Reading,
    sites: Mapping[str, OwnImages],
    shape: tuple[int, int, int],
    *,
    uses_classes: bool,
) -> list[str]:
    """Returns the plan's heading and its indented lines, followed by its warnings."""
    if not reading.found.sizes:
        return []
    least, pools = reading.rules.least, reading.rules.keeps_small
    classes, warnings = _classes(sites, uses_classes, 1 if pools else least)
    limit = f"{'a class' if uses_classes else 'the run'} needs {least} "
    limit += "at all sites together" if pools else "at a site"
    patients = f"{_by_site(sites, 'patients')}; {limit if least > 1 else 'no limit applies'}"
    skipped = sum((own.skipped for own in sites.values()), Counter[str]())
    counts = ", ".join(f"{count:,} {kind}" for kind, count in skipped.items())
    masks, doubts = mask_lines(reading.rules, sites)
    lines = [
        *pixel_lines(reading, shape),
        *masks,
        f"classes: {classes} (`train.conditional`, `classes`, `site.labels`)",
        f"patients: {patients} (`site.together`, `site.min_patients`, `site.small_groups`)",
        f"test images: {_by_site(sites, 'tests')} (`site.split`, `site.test_share`)",
        f"skipped: {counts or 'nothing'} ({_skipping_settings(reading.rules, skipped)})",
    ]
    return [
        HEADING,
        *(_INDENT + line for line in lines),
        *misfits(reading, shape),
        *warnings,
        *doubts,
        *mixed_sequences(own.sequences for own in sites.values()),
    ]


def is_of_plan(line: str) -> bool:
    """Returns whether a line for the user is the plan's heading or one of its indented lines."""
    return line == HEADING or line.startswith(_INDENT)


def without_plan(say: Callable[[str], None]) -> Callable[[str], None]:
    """Returns `say` for the images of a stored run, whose plan no setting can change any more.

    It drops the plan's heading and its indented lines, and passes on counts and warnings.
    """

    def said(line: str) -> None:
        if not is_of_plan(line):
            say(line)

    return said


def _skipping_settings(rules: Rules, skipped: Counter[str]) -> str:
    """Names the settings that decide what is skipped."""
    keys = ["site.keep_masks", "site.keep_blank", "site.skip"]
    if any(f"{plane} slices" in skipped for plane in PLANES):
        keys.append("site.axis")
    if "masks" in skipped and not rules.masks:
        keys.insert(0, "--masks")
    if "images without a mask" in skipped:
        keys.append("site.missing_masks")
    if MAY_SHOW_NAME in skipped:
        keys.append("site.burned_in_text")
    if "unlabeled images" in skipped:
        keys.append("train.conditional")
    return ", ".join(f"`{key}`" for key in keys)


def _by_site(sites: Mapping[str, OwnImages], topic: str) -> str:
    """Returns the sites' choice on a topic, and names the sites only if they differ."""
    choosers = defaultdict(list)
    for name, own in sites.items():
        choosers[own.choices[topic]].append(name)
    if len(choosers) == 1:
        return next(iter(choosers))
    return "; ".join(f"{text} at {names_text(names, 3)}" for text, names in choosers.items())


def _classes(sites: Mapping[str, OwnImages], are_used: bool, least: int) -> tuple[str, list[str]]:
    """Returns the plan's line on classes, and a warning if the run drops the images' classes."""
    counts = {name: _class_counts(own) for name, own in sites.items()}
    names = {name for own in sites.values() for name in own.classes}
    small = {
        name: [own.classes[label] for label in small_classes(own.dataset, least)]
        for name, own in sites.items()
        if own.classes and least > 1
    }
    fewer = f"fewer than {patients_text(next(iter(sites.values())).dataset, least)}"
    fewer += " (`site.min_patients`)"
    if are_used:
        left_out = classes_text(small)
        return names_text(names) + (left_out and f"; left out, with {fewer}: {left_out}"), []
    if len(names) > 1 and all(map(is_id, names)):
        return "none, as the subfolders are named like patients or storage", []
    if not (reason := why_no_classes(counts)):
        for name, own in small.items():
            if len(own) == len(np.unique(sites[name].dataset.labels)):
                return f"none, as every class{at_site(name)} has {fewer}", []
        return f"{len(names)} are found, but the model is not conditional", []
    if len(names) < 2:
        return f"none, as {reason}", []
    remedy = "label them to use the classes"
    if all(counts.values()):
        remedy = "`train.conditional=true` uses them"
    lost = f"{len(names):,} labels, such as `{min(names)}`"
    return f"none, as {reason}", [f"warning: {lost}, are not used as classes: {reason}; {remedy}"]


def _class_counts(own: OwnImages) -> Counter[str]:
    labels = np.concatenate([own.dataset.labels, own.dataset.test_labels])
    return +Counter(dict(zip(own.classes, np.bincount(labels).tolist(), strict=False)))
