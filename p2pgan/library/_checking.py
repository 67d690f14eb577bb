"""`p2pgan data check`: reports how a new run would read the images at some paths."""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from statistics import median_low
from typing import Any, Final

import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.data._briefing import is_of_plan
from p2pgan.data.images._examples import evenly_spaced
from p2pgan.data.images._words import is_id
from p2pgan.data.images.fitting import reading_progress
from p2pgan.data.own import OwnImages
from p2pgan.errors import DataError
from p2pgan.gan.models import model
from p2pgan.inspect.pictures import image_rows
from p2pgan.library.paths import absolute, data_dir
from p2pgan.library.sources import Sources
from p2pgan.pixels import to_float
from p2pgan.run._min_patients import protected
from p2pgan.run._reading import read_sites, wanted_shape
from p2pgan.run._resolver import best_settings
from p2pgan.run.defaults import with_settings
from p2pgan.run.images import Say

_COLUMNS: Final = 10
_ROWS_MIN, _ROWS_MAX = 4, 24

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
    config, said = sources.with_sites(paths).config(), list[str]()
    try:
        with reading_progress(say):
            best = best_settings(config, flat(sources.given()), "all nodes", data_dir())
            config = with_settings(config, best)
            wanted = wanted_shape(config, model(config.model or "mlp-digits").image_shape)
            wanted = replace(wanted, is_shared=True, shows_skipped=True)
            only = absolute(paths[0]) if len(paths) == 1 else None
            sites, plan = read_sites(config, wanted, said.append, only)
            _tell_of_few_patients(config, sites, said.append)
    finally:
        lines = [line for line in said if is_of_plan(line)]
        remarks = [line for line in said if line not in lines]
        for line in (*lines, *sorted(remarks, key=lambda line: "warning: " in line)):
            say(line)
    _draw(sites, sheet, by_class=config.uses_labels, say=say)
    owns = [*sites.values()]
    names = max((own.classes for own in owns), key=len)
    patients = (size for own in owns for size in Counter(filter(None, own.groups)).values())
    return {
        "shape": wanted.shape,
        "uses_classes": config.uses_labels,
        "plan": [line.strip() for line in lines[1:]],
        "settings": {"site.plan": plan},
        "all": _counts(owns),
        "sites": {name: _counts([own]) for name, own in sites.items() if name},
        "classes": _class_counts(owns, names),
        "images_by_patient": sorted(patients),
        "has_patient_ids": all(own.dataset.unit == "patient" for own in owns),
        "skipped": dict(sum((own.skipped for own in owns), Counter[str]())),
        "remarks": remarks,
        "contact_sheet": str(sheet),
    }


def _tell_of_few_patients(config: RunConfig, sites: Mapping[str, OwnImages], say: Say) -> None:
    """Warns of what `site.min_patients` means for each site. The images can be checked anyway."""
    for name, own in sites.items():
        try:
            shard = np.arange(len(own.dataset.labels))
            protected(config, own.dataset, {name: shard}, own.classes, say)
        except DataError as error:
            say(f"warning: a run on these images would be refused: {error}")


def _counts(owns: Sequence[OwnImages]) -> dict[str, int]:
    return _counted([row for number, own in enumerate(owns) for row in _rows(number, own)])


_Row = tuple[int, bool, tuple[int, str]]
"""An image's label, whether it is a test image, and its site and patient."""


def _rows(site: int, own: OwnImages) -> list[_Row]:
    data = own.dataset
    labels = [*data.labels.tolist(), *data.test_labels.tolist()]
    groups = own.groups or [""] * len(labels)
    return [(label, n >= len(data.labels), (site, groups[n])) for n, label in enumerate(labels)]


def _class_counts(owns: Sequence[OwnImages], names: Sequence[str]) -> dict[str, dict[str, int]]:
    by_label: list[list[_Row]] = [[] for _ in names]
    for number, own in enumerate(owns):
        if own.classes:
            for row in _rows(number, own):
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


def _draw(sites: Mapping[str, OwnImages], sheet: Path, *, by_class: bool, say: Say) -> None:
    """Writes a picture with a row of training images for each site and class, and skipped ones."""
    kinds = {}
    for site, own in sites.items():
        labels, places = own.dataset.labels, np.arange(len(own.dataset.labels))
        if not own.classes or not (by_class or _are_classes(own.classes)):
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
            rows[title] = to_float(own.dataset.images[chosen[first : first + _COLUMNS]])
    for kind in dict.fromkeys(kind for own in sites.values() for kind in own.examples):
        images = [one for own in sites.values() for one in own.examples.get(kind, ())]
        if images:
            rows[f"skipped: {kind}"] = to_float(np.stack(evenly_spaced(images, _COLUMNS)))
    image_rows(rows, sheet)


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
    kind = f"{width} x {height} {'gray' if channels == 1 else 'color'} images"
    lines.append(f"the model sees {kind}{' and their classes' if report['uses_classes'] else ''}")
    return [*lines, f"contact sheet: {report['contact_sheet']}  (shows real images)"]
