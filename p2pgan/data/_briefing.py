"""Words the reading plan of a data set: what is chosen, why, and which setting changes it."""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from itertools import combinations, islice
from typing import Final

import numpy as np

from p2pgan.config._mask_labels import ANY, INDEX_MAX, REST, VOID, Meaning, values_of
from p2pgan.config._windows import PLANES
from p2pgan.data._mask_pictures import COLORS, own_colors
from p2pgan.data._small_classes import (
    at_site,
    classes_text,
    labels_shown,
    patients_text,
    small_classes,
)
from p2pgan.data.images._mask_agreement import ABSENT, SOFT, has_one_palette, names_of
from p2pgan.data.images._plan import Reading, misfits, pixel_lines, why_no_classes
from p2pgan.data.images._rules import RULES
from p2pgan.data.images._sequences import mixed_sequences
from p2pgan.data.images._words import is_id
from p2pgan.data.own import OwnImages
from p2pgan.text.wording import names_text

HEADING: Final = "the images are read by this plan (the settings in parentheses change it):"
_INDENT: Final = "  "

_EXAMINED: Final = 200
"""About how many masks of a site are examined for their background."""

_BACKGROUND_SHARE: Final = 2 / 3
"""A label with a larger share of the masks, or of their edges, may be their background."""


def plan_lines(
    reading: Reading,
    sites: Mapping[str, OwnImages],
    shape: tuple[int, int, int],
    *,
    uses_classes: bool,
    least: int = 1,
    pools: bool = False,
) -> list[str]:
    """Returns the plan's heading and its indented lines, followed by its warnings.

    A site leaves out its classes with fewer than `least` patients, unless it `pools` them.
    """
    if not reading.found.sizes:
        return []
    classes, warnings = _classes(sites, uses_classes, 1 if pools else least)
    limit = f"{'a class' if uses_classes else 'the run'} needs {least} "
    limit += "at all sites together" if pools else "at a site"
    patients = f"{_by_site(sites, 'patients')}; {limit if least > 1 else 'no limit applies'}"
    skipped = sum((own.skipped for own in sites.values()), Counter[str]())
    counts = ", ".join(f"{count:,} {kind}" for kind, count in skipped.items())
    masks, doubts = _masks(sites)
    lines = [
        *pixel_lines(reading, shape),
        *masks,
        f"classes: {classes} (`train.conditional`, `classes`, `site.labels`)",
        f"patients: {patients} (`site.together`, `site.min_patients`, `site.small_groups`)",
        f"test images: {_by_site(sites, 'tests')} (`site.split`, `site.test_share`)",
        f"skipped: {counts or 'nothing'} ({_skipping_settings(skipped)})",
    ]
    return [
        HEADING,
        *(_INDENT + line for line in lines),
        *misfits(reading, shape),
        *warnings,
        *doubts,
        *mixed_sequences(own._sequences for own in sites.values()),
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


def _skipping_settings(skipped: Counter[str]) -> str:
    """Names the settings that decide what is skipped."""
    keys = ["site.keep_masks", "site.keep_blank", "site.skip"]
    if any(f"{plane} slices" in skipped for plane in PLANES):
        keys.append("site.axis")
    if "masks" in skipped and not RULES.get().masks:
        keys.insert(0, "--masks")
    if "images without a mask" in skipped:
        keys.append("site.missing_masks")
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
    if not (reason := why_no_classes(counts, by_site=RULES.get().counts_patients)):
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


def _masks(sites: Mapping[str, OwnImages]) -> tuple[list[str], list[str]]:
    """Returns the plan's line on masks, and warnings about values that may be misread.

    Raises:
        DataError: if the sites name a value differently.
    """
    meaning = RULES.get().mask_meaning
    if not (labels := meaning.labels):
        return [], []
    marks = {mark for own in sites.values() for mark in own._mask_marks}
    names, shown = names_of(marks), {}
    for site, own in sites.items():
        both = (own.dataset.masks, own.dataset.test_masks)
        rows = np.concatenate([labels_shown(masks) for masks in both if masks is not None])
        shown[site] = rows[: len(rows) - own._repeats]
    every, parts = np.concatenate([*shown.values()]), []
    for number, (label, color) in enumerate(zip(labels, COLORS, strict=False), 1):
        values = values_of(label)
        text = "any other value" if label == ANY else " or ".join(values)
        if values[0].isdecimal() and int(values[0]) in names:
            text += f" {names_text([names[int(values[0])]])}"
        drawn = "" if own_colors(meaning) else f" (drawn {color})"
        parts.append(f"{text} in {every[:, number].sum():,}{drawn}")
    empty = (~every.any(axis=1)).sum()
    line = f"masks: {', '.join(parts)}; {empty:,} of {len(every):,} are empty"
    background = [*meaning.background_values, *["the rest"] * (REST in meaning.background)]
    line += f"; background: {', '.join(background) or 'none'}"
    line += f"; void: {', '.join(meaning.void)}" if meaning.void else ""
    held = {site: rows.any(axis=0) for site, rows in shown.items() if rows.any()}
    apart = ((a, b) for a, b in combinations(held, 2) if not (held[a] & held[b]).any())
    doubts = [
        f"warning: the masks of {names_text(pair)} have no label in common; if their values mean "
        "the same, say so with a bar, as in `--set 'mask_labels=1|2'`"
        for pair in islice(apart, 1)
    ]
    doubts += _background_doubts(sites, meaning)
    common = marks.intersection(*(own._mask_marks for own in sites.values()))
    absent = {mark[1:] for mark in common if mark.startswith(ABSENT)}
    if REST in meaning.background or any(mark.startswith(SOFT) for mark in marks):
        unseen = (label for number, label in enumerate(labels, 1) if not every[:, number].any())
        absent.update(*map(values_of, unseen))
    if absent:
        doubts.append(
            f"warning: found no {names_text(sorted(absent))} in the masks; unless another site has "
            "such values, check `mask_labels`, `mask_background` and `mask_void`"
        )
    elif (meaning.background or meaning.void) and (bare := sorted(sites.keys() - held.keys())):
        doubts.append(
            f"warning: no mask{at_site(bare[0])} shows a label; if its labels have other values, "
            "add these with a bar, as in `--set 'mask_labels=1|2'`"
        )
    *lower, highest = sorted(int(label) for label in labels if label.isdecimal()) or [0]
    if any(lower) and lower[-1] <= INDEX_MAX and highest == 255 and not meaning.void:
        doubts.append(
            "warning: 255 is taken for a label, but beside small numbers it often marks pixels "
            "whose label is not known; if so, `--set mask_void=255` ignores them"
        )
    if not has_one_palette(marks) and labels[1:] and "#" not in "".join(labels):
        doubts.append(
            "warning: the masks' palettes give one number different colors; if the colors are the "
            "labels, list them in `mask_labels`, as in `#ff0000`"
        )
    keys = "`mask_labels`, `mask_background`, `mask_void`, `site.missing_masks`"
    return [f"{line} ({keys})"], doubts


def _background_doubts(sites: Mapping[str, OwnImages], meaning: Meaning) -> list[str]:
    """Returns a warning if a label lies where a site's background should, or there is none."""
    if REST in meaning.background:
        return []
    filled = {site: _filled_shares(own) for site, own in sites.items()}
    plain = [site for site, shares in filled.items() if shares[0] > _BACKGROUND_SHARE]
    for site, shares in filled.items():
        number = 1 + int(shares[1:].argmax())
        label = meaning.labels[number - 1]
        value = values_of(label)[0].replace(ANY, "255")
        fills = shares[number] > _BACKGROUND_SHARE
        why = f"the label `{label}` fills most of the masks or of their edges"
        if fills and site not in plain and (plain or (meaning.background and value == "0")):
            remedy = "if the sites' backgrounds differ, list all in `mask_background`, or invert "
            remedy += "the masks whose background is a label elsewhere"
        elif not meaning.background and (fills or not shares[0]):
            why = why if fills else "no pixel of the masks is background"
            remedy = f"name its value, as in `--set 'mask_background={value}'`, or confirm the "
            remedy += "present one with that setting"
        else:
            continue
        return [f"warning: the background is in doubt{at_site(site)}, as {why}; {remedy}"]
    return []


def _filled_shares(own: OwnImages) -> np.ndarray:
    """Returns each label number's share of a site's masks, or of their edges if that is larger."""
    masks_MHW = own.dataset.masks
    assert masks_MHW is not None
    masks_MHW = masks_MHW[:: max(1, len(masks_MHW) // _EXAMINED)]
    edges = np.concatenate([masks_MHW[:, [0, -1]].ravel(), masks_MHW[:, :, [0, -1]].ravel()])
    counts = [np.bincount(one.ravel(), minlength=VOID)[:VOID] for one in (edges, masks_MHW)]
    return np.asarray(np.max([one / max(1, one.sum()) for one in counts], axis=0))


def _class_counts(own: OwnImages) -> Counter[str]:
    labels = np.concatenate([own.dataset.labels, own.dataset.test_labels])
    return +Counter(dict(zip(own.classes, np.bincount(labels).tolist(), strict=False)))
