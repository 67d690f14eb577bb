"""Words the reading plan of a data set: what is chosen, why, and which setting changes it."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import combinations, islice
from typing import Final

import numpy as np

from p2pgan.config.image_form import ANY, PLANES, REST, VOID, Meaning, values_of
from p2pgan.data.datasets import labels_shown
from p2pgan.data.sheets import COLORS, own_colors
from p2pgan.data.surveys import why_no_classes
from p2pgan.images.reading.burned_in import MAY_SHOW_NAME
from p2pgan.images.reading.mask_survey import ABSENT, SOFT, names_of
from p2pgan.images.reading.own import OwnImages
from p2pgan.images.reading.plan import Reading, misfits, pixel_lines
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.images.reading.sequences import mixed_sequences
from p2pgan.images.reading.words import is_id
from p2pgan.images.small_classes import at_site, classes_text, patients_text, small_classes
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


_EXAMINED: Final = 200
"""About how many masks of a site are examined for their background and rims."""

_BACKGROUND_SHARE: Final = 2 / 3
"""A label with a larger share of the masks, or of their edges, may be their background."""

_NEARLY_ALL: Final = 0.9
"""An inverted mask has a label on this share of its edge, and a rim has it between two values."""


def mask_lines(rules: Rules, sites: Mapping[str, OwnImages]) -> tuple[list[str], list[str]]:
    """Returns the plan's line on masks, and warnings about values that may be misread.

    Raises:
        DataError: if the sites name a value differently.
    """
    meaning = rules.mask_meaning
    if not (labels := meaning.labels):
        return [], []
    marks = {mark for own in sites.values() for mark in own.mask_marks}
    names, shown = names_of(marks), {}
    for site, own in sites.items():
        both = (own.dataset.masks, own.dataset.test_masks)
        rows = np.concatenate([labels_shown(masks) for masks in both if masks is not None])
        shown[site] = rows[: len(rows) - own.repeats]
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
    doubts += _background_doubts(rules, sites, meaning)
    for site, own in sites.items():
        doubts += [*_inverted(rules, site, own, meaning), *_rims(site, own, labels)]
    common = marks.intersection(*(own.mask_marks for own in sites.values()))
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
    keys = "`mask_labels`, `mask_background`, `mask_void`, `site.missing_masks`"
    return [f"{line} ({keys})"], doubts


def _background_doubts(rules: Rules, sites: Mapping[str, OwnImages], meaning: Meaning) -> list[str]:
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
        doubt = f"the background is in doubt{at_site(site)}, as {why}"
        if fills and not meaning.background:
            rules.ask(ChoiceError(message=doubt, at="mask_background", hint=remedy))
        return [f"warning: {doubt}; {remedy}"]
    return []


def _filled_shares(own: OwnImages) -> np.ndarray:
    """Returns each label number's share of a site's masks, or of their edges if that is larger."""
    masks_MHW = _examined(own)
    edges = np.concatenate([masks_MHW[:, [0, -1]].ravel(), masks_MHW[:, :, [0, -1]].ravel()])
    counts = [np.bincount(one.ravel(), minlength=VOID)[:VOID] for one in (edges, masks_MHW)]
    return np.asarray(np.max([one / max(1, int(one.sum())) for one in counts], axis=0))


def _inverted(rules: Rules, site: str, own: OwnImages, meaning: Meaning) -> Iterator[str]:
    """Yields a warning if labels fill the edges of some masks, and hardly touch those of most.

    Raises:
        ChoiceError: if most of those enclose background, as a tile inside an object would not.
    """
    parts = [one for one in (own.dataset.masks, own.dataset.test_masks) if one is not None]
    edges_MN = np.vstack([np.hstack([m[:, 0], m[:, -1], m[..., 0], m[..., -1]]) for m in parts])
    shares_M = ((edges_MN > 0) & (edges_MN != VOID)).mean(axis=1)
    filled, free = (shares_M > _NEARLY_ALL).sum(), (shares_M < 1 - _NEARLY_ALL).sum()
    if 0 < filled < free and filled + free > _NEARLY_ALL * len(shares_M):
        doubt = (
            f"labels fill the edges of {filled:,} of the {len(shares_M):,} masks{at_site(site)}, "
            "but hardly touch those of the others"
        )
        remedy = "if these masks are inverted or should be empty, correct them"
        has_hole_M = np.concatenate([masks.min(axis=(1, 2)) == 0 for masks in parts])
        holed = (has_hole_M & (shares_M == 1)).sum()
        if 2 * holed > filled and holed > 1 and not meaning.background:
            hint = f"{remedy}; if they are right, use `--set mask_background=0`"
            rules.ask(ChoiceError(message=doubt, at="the masks", hint=hint))
        yield f"warning: {doubt}; {remedy}"


def _rims(site: str, own: OwnImages, labels: Sequence[str]) -> Iterator[str]:
    """Yields a warning if some labels are only the steps between a lower and a higher value."""
    from scipy import ndimage  # slow to import

    if len(labels) < 2 or not all(map(str.isdecimal, labels)):
        return
    masks_MHW, numbers = _examined(own), np.zeros(1 + VOID, int)
    numbers[1 : 1 + len(labels)] = [*map(int, labels)]
    values_MHW = numbers[masks_MHW]
    is_step_MHW = ndimage.minimum_filter(values_MHW, (1, 3, 3)) < values_MHW
    is_step_MHW &= ndimage.maximum_filter(values_MHW, (1, 3, 3)) > values_MHW
    steps = {label: is_step_MHW[masks_MHW == number] for number, label in enumerate(labels, 1)}
    if rims := [label for label, one in steps.items() if one.sum() > _NEARLY_ALL * len(one)]:
        yield (
            f"warning: the masks{at_site(site)} have {names_text(rims)} only between a lower and a "
            "higher value; if a resizing has blended those, resize with the nearest neighbor's "
            f"value, or use `--set mask_void={','.join(rims)}`"
        )


def _examined(own: OwnImages) -> np.ndarray:
    masks_MHW = own.dataset.masks
    assert masks_MHW is not None
    return masks_MHW[:: max(1, len(masks_MHW) // _EXAMINED)]
