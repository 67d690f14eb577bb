"""`p2pgan data check`: reports how a new run would read the images at a path."""

from collections import Counter
from dataclasses import replace
from pathlib import Path
from statistics import median_low
from typing import Any, Final

import numpy as np

from p2pgan.config.toml import flat
from p2pgan.data.images.cache import usual_store
from p2pgan.data.images.fitting import reading_progress
from p2pgan.data.own import OwnImages, read_own
from p2pgan.gan.models import model
from p2pgan.inspect.pictures import image_rows
from p2pgan.library.paths import absolute, data_dir
from p2pgan.library.sources import Sources
from p2pgan.pixels import to_float
from p2pgan.run.defaults import best_settings, with_settings
from p2pgan.run.images import Say, _reading, _wanted

_COLUMNS: Final = 10
_ROWS_MIN, _ROWS_MAX = 4, 12


def checked(sources: Sources, path: Path, sheet: Path, say: Say) -> dict[str, Any]:
    """Reads the images at `path` as a new run would, and returns a report on them.

    The report has the image counts by class and all warnings. A picture with some images of each
    class is written to `sheet`.

    Raises:
        P2PGanError: for any problem that would stop a run on these images.
    """
    config, remarks = sources.with_sites([path]).config(), list[str]()
    best = best_settings(config, flat(sources.given()), "all nodes", data_dir())
    config = with_settings(config, best)
    wanted = _wanted(config, model(config.model or "mlp-digits").image_shape)
    try:
        with _reading(config), reading_progress(say):
            wanted = replace(wanted, is_shared=True)
            own = read_own(absolute(path), wanted, store=usual_store(), say=remarks.append)
    finally:
        for line in remarks:
            say(line)
    _draw(own, sheet)
    data, groups = own.dataset, np.array(own.groups)
    labels = np.concatenate([data.labels, data.test_labels])
    is_test = np.arange(len(labels)) >= len(data.labels)

    def counts(chosen: np.ndarray) -> dict[str, int]:
        parts = {"training": chosen & ~is_test, "tests": chosen & is_test}
        patients = {f"patients_in_{k}": len({*groups[part]} - {""}) for k, part in parts.items()}
        return {name: int(part.sum()) for name, part in parts.items()} | patients

    return {
        "shape": wanted.shape,
        "uses_classes": config.uses_labels,
        "all": counts(labels >= 0),
        "classes": {name: counts(labels == n) for n, name in enumerate(own.classes)},
        "images_by_patient": sorted(Counter(filter(None, own.groups)).values()),
        "remarks": remarks,
        "contact_sheet": str(sheet),
    }


def _draw(own: OwnImages, sheet: Path) -> None:
    """Writes a picture to `sheet` that shows some training images of each class, in rows."""
    data, names, rows = own.dataset, own.classes or ("images",), {}
    each = -(-_ROWS_MIN // len(names))
    for label, name in enumerate(names[:_ROWS_MAX]):
        places = np.flatnonzero(data.labels == label)
        count = min(len(places), each * _COLUMNS)
        places = places[np.arange(count) * len(places) // max(1, count)]
        for row, first in enumerate(range(0, len(places), _COLUMNS)):
            title = f"{name} ({row + 1})" if row else name
            rows[title] = to_float(data.images[places[first : first + _COLUMNS]])
    image_rows(rows, sheet)


def report_lines(report: dict[str, Any]) -> list[str]:
    """Formats the report of `p2pgan data check`: image counts by class, and the image size."""
    sizes, (channels, height, width) = report["images_by_patient"], report["shape"]
    header = ["training", "tests", *["patients in training", "patients in tests"] * bool(sizes)]
    rows = [*report["classes"].items(), ("all", report["all"])]
    side = max(5, *(len(name) for name, _ in rows))
    lines = ["  ".join(["class".ljust(side), *header])]
    for name, counts in rows:
        cells = (f"{n:>{len(top)},}" for top, n in zip(header, counts.values(), strict=False))
        lines.append("  ".join([name.ljust(side), *cells]))
    if sizes:
        lines.append(f"images per patient: {sizes[0]} to {sizes[-1]}, median {median_low(sizes)}")
    kind = f"{width} x {height} {'gray' if channels == 1 else 'color'} images"
    lines.append(f"the model sees {kind}{' and their classes' * report['uses_classes']}")
    return [*lines, f"contact sheet: {report['contact_sheet']}  (shows real images)"]
