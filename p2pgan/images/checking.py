"""`p2pgan data check`: reports how a new run would read the images at some paths."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median_low
from typing import Any, Final

import msgspec
import numpy as np

from p2pgan.config.image_form import sample_size
from p2pgan.config.run import RunConfig
from p2pgan.data.sheets import overlaid
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.files import made_whole, private
from p2pgan.gan.family import ShardedImages
from p2pgan.gan.models import model
from p2pgan.gan.sampler import stretched
from p2pgan.images.min_patients import (
    census_of,
    check_applicable,
    check_sites,
    warnings_of,
    whole_shards,
)
from p2pgan.images.reading.briefing import is_of_plan
from p2pgan.images.reading.fitting import evenly_spaced
from p2pgan.images.reading.own import OwnImages
from p2pgan.images.reading.settings import check_labeled, read_sites, wanted_shape
from p2pgan.images.reading.tree import CONTACT_SHEET
from p2pgan.images.reading.words import is_id
from p2pgan.images.small_classes import ALL_IMAGES, Census
from p2pgan.paths import absolute
from p2pgan.pixels import to_float
from p2pgan.plan.reading import check_masks, with_masks
from p2pgan.record.problems import disagreement_text
from p2pgan.record.schema import Disagreement
from p2pgan.request.planning import Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.results.gaps import disagreements
from p2pgan.text.notes import Say, reading_progress
from p2pgan.views.pictures import png, rows_figure

_COLUMNS: Final = 10
_ROWS_MIN, _ROWS_MAX = 4, 24

_COMPARED: Final = 100
"""The images of each class at each site by which the sites are compared."""

_LISTED_MAX: Final = 20
"""The number of classes that the table lists."""


def checked(sources: Sources, path: Path | Sequence[Path], sheet: Path, say: Say) -> dict[str, Any]:
    """Reads the images at `path`, or at several, as a new run would, and returns a report.

    The report has the reading plan, the image counts by class and all warnings. A picture with
    some images of each site and class, and some skipped ones, is written to `sheet`.

    Raises:
        P2PGanError: for any problem that would stop a run on these images.
    """
    paths = [path] if isinstance(path, Path) else path
    _check_outside(sheet, paths)
    request, said = Request.of(sources.with_sites(paths), "lockstep"), list[str]()
    config = with_masks(choose_settings(request, say, fetches=False).config)
    try:
        with reading_progress(say):
            check_masks(config)
            wanted = wanted_shape(config, model(config.model or "mlp-digits").image_shape)
            wanted = replace(wanted, is_shared=True, shows_skipped=True)
            only = absolute(paths[0]) if len(paths) == 1 else None
            sites, plan = read_sites(config, wanted, said.append, only)
            check_labeled(config, sites)
            census = _census(config, sites, said.append)
            found = _disagreements(config, sites, census, said.append)
    finally:
        lines = [line for line in said if is_of_plan(line)]
        remarks = [line for line in said if line not in lines]
        for line in (*lines, *sorted(remarks, key=lambda line: "warning: " in line)):
            say(line)
    rows = {name: _rows(name, own, census) for name, own in sites.items()}
    _draw(sites, sheet, config, say)
    owns = [*sites.values()]
    names = max((own.classes for own in owns), key=len)
    patients = (size for own in owns for size in Counter(filter(None, own.patient_ids)).values())
    return {
        "shape": wanted.shape,
        "sample_shape": (wanted.shape[0], *sample_size(wanted.shape, config.site.aspect)),
        "uses_classes": config.uses_labels,
        "plan": [line.strip() for line in lines[1:]],
        "settings": {"site.plan": plan},
        "all": _counted([row for own in rows.values() for row in own]),
        "sites": {name: _counted(own) for name, own in rows.items() if name},
        "classes": _class_counts([rows[name] for name in sites if sites[name].classes], names),
        "groups": _groups(census, "class"),
        "mask_labels": [*config.mask_labels],
        "mask_groups": _groups(census.labels, "label") if census.labels else [],
        "missing_classes": census.lacking() if config.uses_labels else [],
        "disagreements": msgspec.to_builtins(found),
        "table": census.table() if census.least > 1 else [],
        "images_by_patient": sorted(patients),
        "has_patient_ids": all(own.dataset.unit == "patient" for own in owns),
        "skipped": dict(sum((own.skipped for own in owns), Counter[str]())),
        "remarks": remarks,
        "contact_sheet": str(sheet),
    }


def _groups(census: Census, kind: str) -> list[dict[str, Any]]:
    return [
        {"site": site, kind: name, "patients": count, "fate": census.fate(site, name)}
        for site, own in census.patients.items()
        for name, count in own.items()
    ]


def _census(config: RunConfig, sites: Mapping[str, OwnImages], say: Say) -> Census:
    """Warns of what `site.min_patients` means for each site. The images can be checked anyway."""
    shards = whole_shards(sites)
    census = census_of(config, shards, max((own.classes for own in sites.values()), key=len))
    if census.pools and len(sites) == 1:  # the sites that it pools with are elsewhere
        census = replace(census, is_complete=False)
    try:
        check_applicable(config)
        check_sites(census, shards)
    except P2PGanError as error:
        say(f"warning: a run on these images would be refused: {error}")
    else:
        for line in warnings_of(census):
            say(line)
    return census


def _disagreements(
    config: RunConfig, sites: Mapping[str, OwnImages], census: Census, say: Say
) -> list[Disagreement]:
    """Warns of the sites whose images contradict the others', in the classes that they train on."""
    if len(sites) < 2 or not config.model or not model(config.model).sites:
        return []
    names = max((own.classes for own in sites.values()), key=len) if config.uses_labels else ()
    small, shards = census.having("left out", "pooled"), dict[str, list[int]]()
    parts: list[tuple[np.ndarray, np.ndarray]] = []
    for site, own in sites.items():
        labels = own.dataset.labels * bool(names)
        for label in np.unique(labels).tolist():
            if not names or names[label] not in small[site]:
                places = evenly_spaced(np.flatnonzero(labels == label).tolist(), _COMPARED)
                start = sum(len(of_part) for _, of_part in parts)
                shards.setdefault(site, []).extend(range(start, start + len(places)))
                parts.append((own.dataset.images[places], labels[places]))
    if len({int(labels[0]) for _, labels in parts}) == len(parts):  # no class is at two sites
        return []
    images, labels = map(np.concatenate, zip(*parts, strict=True))
    data = ShardedImages(images, labels, {site: np.array(shard) for site, shard in shards.items()})
    try:
        odd = model(config.model).with_classes(len(names)).family.odd_shards(config, data)
    except ConfigError as error:  # the pretrained network cannot be downloaded
        say(f"the sites' images were not compared with each other: {error}")
        return []
    found = disagreements(odd, names)
    for one in found:
        say(f"warning: {disagreement_text(one)}")
    return found


_Row = tuple[int, bool, tuple[str, str]]
"""An image's label, whether it is a test image, and its site and patient."""


def _rows(site: str, own: OwnImages, census: Census) -> list[_Row]:
    """Returns the rows of a site's images, without those that its groups' small size costs it."""
    data, kept = own.dataset, {*census.kept[site].tolist()}
    if ALL_IMAGES in census.having("left out")[site]:  # the run is refused instead
        kept = {*range(len(data.labels))}
    labels = [*data.labels.tolist(), *data.test_labels.tolist()]
    labels = labels[: len(labels) - own.repeats]
    groups = own.patient_ids or [""] * len(labels)
    rows = [(label, n >= len(data.labels), (site, groups[n])) for n, label in enumerate(labels)]
    return [row for place, row in enumerate(rows) if row[1] or place in kept]


def _class_counts(sites: Sequence[list[_Row]], names: Sequence[str]) -> dict[str, dict[str, int]]:
    by_label: list[list[_Row]] = [[] for _ in names]
    for rows in sites:
        for row in rows:
            by_label[row[0]].append(row)
    return dict(zip(names, map(_counted, by_label), strict=True))


def _counted(rows: Sequence[_Row]) -> dict[str, int]:
    parts = {
        name: [patient for _, is_test, patient in rows if is_test == (name == "tests")]
        for name in ("training", "tests")
    }
    patients = {
        f"patients_in_{name}": len({one for one in part if one[1]}) for name, part in parts.items()
    }
    return {name: len(part) for name, part in parts.items()} | patients


def _are_classes(names: Collection[str]) -> bool:
    """Returns whether labels that the run does not use are still worth a row each."""
    return len(names) <= _LISTED_MAX and not all(map(is_id, names))


def _check_outside(sheet: Path, paths: Sequence[Path]) -> None:
    """Raises `ConfigError` if the picture would replace one of the images, or become one."""
    folders = sheet.resolve().parents
    if sheet.name != CONTACT_SHEET and any(absolute(path).resolve() in folders for path in paths):
        raise ConfigError(
            message="the picture would lie among the images, and a run would train on it",
            at=str(sheet),
            hint="choose an `--out` outside their folder",
        )


def _draw(sites: Mapping[str, OwnImages], sheet: Path, config: RunConfig, say: Say) -> None:
    """Writes a picture with a row of training images for each site and class, and skipped ones."""
    kinds = {}
    for site, own in sites.items():
        labels, places = own.dataset.labels, np.arange(len(own.dataset.labels))
        if not own.classes or not (config.uses_labels or _are_classes(own.classes)):
            kinds[site or "images"] = own, places
            continue
        for label in np.unique(labels).tolist():
            title = f"{site}: {own.classes[label]}" if site else own.classes[label]
            kinds[title] = own, places[labels == label]
    if len(kinds) > _ROWS_MAX:
        say(f"the contact sheet shows {_ROWS_MAX} of {len(kinds):,} sites and classes")
    rows, most = {}, _COLUMNS * -(-_ROWS_MIN // len(kinds))
    for name in evenly_spaced([*kinds], _ROWS_MAX):
        own, places = kinds[name]
        chosen = evenly_spaced(places.tolist(), most)
        for row, first in enumerate(range(0, len(chosen), _COLUMNS)):
            title = f"{name} ({row + 1})" if row else name
            some = chosen[first : first + _COLUMNS]
            rows[title] = to_float(own.dataset.images[some])
            if own.dataset.masks is not None:
                rows[title] = overlaid(rows[title], own.dataset.masks[some], config._mask_meaning)
    for kind in dict.fromkeys(kind for own in sites.values() for kind in own.examples):
        images = [one for own in sites.values() for one in own.examples.get(kind, ())]
        if images:
            rows[f"skipped: {kind}"] = to_float(np.stack(evenly_spaced(images, _COLUMNS)))
    if config.masks:  # gray rows must match the colored ones
        rows = {name: row.repeat(3 // row.shape[1], axis=1) for name, row in rows.items()}
    shown = {name: stretched(row, config.site.aspect) for name, row in rows.items()}
    with made_whole(sheet, RecordError) as part, private(part) as file:
        file.write(png(rows_figure(shown, "")))


def report_lines(report: dict[str, Any]) -> list[str]:
    """Formats the report of `p2pgan data check`: image counts by class, and the image size."""
    sizes, (channels, height, width) = report["images_by_patient"], report["shape"]
    header, group = ["training", "tests"], "patient" if report["has_patient_ids"] else "group"
    if sizes:
        header += [f"{group}s in training", f"{group}s in tests"]
    classes = [*report["classes"].items()]
    if not report["uses_classes"] and not _are_classes(report["classes"]):
        classes = []
    classes = classes[:_LISTED_MAX]
    sites = [(f"site {name}", counts) for name, counts in report["sites"].items()]
    rows = [*classes, *sites, ("all", report["all"])]
    side = max(5, *(len(name) for name, _ in rows))
    lines = ["  ".join([("class" if classes else "").ljust(side), *header])]
    for name, counts in rows:
        cells = (f"{n:>{len(top)},}" for top, n in zip(header, counts.values(), strict=False))
        lines.append("  ".join([name.ljust(side), *cells]))
    if classes and (more := len(report["classes"]) - len(classes)):
        lines.append(f"`--json` lists {more:,} more classes")
    if sizes:
        lines.append(f"images per {group}: {sizes[0]} to {sizes[-1]}, median {median_low(sizes)}")
    lines += report["table"]
    kind = f"{width} x {height} {'gray' if channels == 1 else 'color'} images"
    kind += " with their masks" if report["mask_labels"] else ""
    lines.append(f"the model sees {kind}{' and their classes' if report['uses_classes'] else ''}")
    return [*lines, f"contact sheet: {report['contact_sheet']}  (shows real images)"]
