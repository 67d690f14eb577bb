"""Loads a user's images for a run: one data set for all nodes, or each site's own."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import numpy as np

from p2pgan.config.run import RunConfig
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.datasets import FOLDER, MEMORY, SITES, Dataset, RunImages, Split, kind_of
from p2pgan.data.examples import read_examples
from p2pgan.data.memory import is_held
from p2pgan.errors import ConfigError, DataError
from p2pgan.images.min_patients import without_unlisted
from p2pgan.images.reading.fitting import fitted_arrays
from p2pgan.images.reading.own import OwnImages, existing_folder, folder_at, own_of_examples
from p2pgan.images.reading.rules import room_for
from p2pgan.images.reading.settings import check_labeled, read_sites, reading_rules, wanted_shape
from p2pgan.pixels import Indices
from p2pgan.plan.reading import check_apart
from p2pgan.text.notes import Say, unheard

_UNITS: Final = ("image", "file", "patient")
"""The values of `Dataset.unit`, from the weakest on."""


def one_data_set(
    config: RunConfig,
    shape: tuple[int, int, int],
    data_dir: Path,
    say: Say,
    stored: Sequence[Split] | None,
) -> RunImages:
    """Loads the folder, or the images in memory, that will be split among the nodes."""
    wanted, path = wanted_shape(config, shape, stored), config.dataset.partition(":")[2]
    classes, plan = tuple[str, ...](), config.site.plan
    if is_held(config.dataset):
        sites, plan = read_sites(config, wanted, unheard)
        held = _alone(config, sites)
        whole, classes = replace(held.whole, name=MEMORY), held.classes
    elif wanted.is_exact and (exact := read_examples(folder_at(path, data_dir))):
        whole = replace(own_of_examples(exact, wanted, path, say).dataset, name=FOLDER)
    else:
        place, note = existing_folder(path, data_dir)
        sites, plan = read_sites(config, replace(wanted, is_shared=True), say, place)
        whole = replace(sites[""].dataset, name=FOLDER, note=note, class_names=sites[""].classes)
    return RunImages(whole, whole, classes, plan=plan)


def resized(data: Dataset, shape: tuple[int, int, int], config: RunConfig) -> Dataset:
    """Returns a built-in data set whose images are fitted to `shape`."""
    images, tests = (
        fitted_arrays(reading_rules(config), [ArrayPart(part, ())], shape).pixels
        for part in (data.images, data.test_images)
    )
    return replace(data, images=images, test_images=tests)


def own_images(
    config: RunConfig, shape: tuple[int, int, int], say: Say, stored: Sequence[Split] | None = None
) -> RunImages:
    """Loads this node's own images, or those of all simulated sites, fitted to `shape`.

    A score or an audit gives the splits that the run has `stored`.

    Raises:
        ConfigError: for settings that do not apply to own images, or if the node has none.
        DataError: if they cannot be read.
    """
    check_apart(config)
    if config.data is None and kind_of(config.dataset) != SITES:
        raise ConfigError(
            message="this node has no images of its own to train on",
            at="--data",
            hint="give the path of its images, such as `--data ./scans`",
        )
    wanted = wanted_shape(config, shape, stored)
    try:
        sites, plan = read_sites(config, wanted, say)
    except DataError:
        is_site = config.data is not None
        read = is_site and without_unlisted(config, wanted, say)
        if not read:
            raise
        sites, plan = read
    images = _joined(config, sites) if config.data is None else _alone(config, sites)
    return replace(images, plan=plan)


def _alone(config: RunConfig, sites: Mapping[str, OwnImages]) -> RunImages:
    (own,) = sites.values()
    check_labeled(config, {"": own})
    return RunImages(own.dataset, own.dataset, own.classes)


def _joined(config: RunConfig, sites: Mapping[str, OwnImages]) -> RunImages:
    """Joins the data sets of all sites into one, and records which indices belong to each site."""
    owns = list(sites.values())
    classes = max((own.classes for own in owns), key=len)
    check_labeled(config, sites)
    data, scratch = [own.dataset for own in owns], reading_rules(config).scratch
    forms = {
        f"inputs {d.images.shape[1:]} with targets {d.training_targets.shape[1:]} of "
        f"{d.training_targets.dtype}"
        for d in data
    }
    if len(forms) > 1 or len({d.targets is None for d in data}) > 1:
        message = f"the nodes' data differ in shape or type: {' versus '.join(sorted(forms))}"
        raise DataError(message=message, at="data", hint="convert all nodes' data to one format")
    arrays: dict[str, Any] = {
        field: _stacked(data, field, scratch)
        for name in ("images", "labels", "targets", "masks")
        for field in (name, f"test_{name}")
        if getattr(data[0], field) is not None
    }
    splits = tuple(split for d in data for split in d.splits)
    whole = Dataset(SITES, **arrays, classes=max(1, len(classes)), splits=splits)
    if any(d.patients is not None for d in data):
        each = [d.patients_of(np.arange(len(d.images))) * len(data) + n for n, d in enumerate(data)]
        tested = [_test_patients(d) * len(data) + n for n, d in enumerate(data)]
        unit = min((d.unit for d in data), key=_UNITS.index)
        whole = replace(
            whole, patients=np.concatenate(each), test_patients=np.concatenate(tested), unit=unit
        )
    places: dict[str, tuple[Indices, Indices]] = {}
    begin = test_begin = 0
    for node, part in zip(sites, data, strict=True):
        end, test_end = begin + len(part.images), test_begin + len(part.test_images)
        places[node] = np.arange(begin, end), np.arange(test_begin, test_end)
        begin, test_begin = end, test_end
    return RunImages(whole, whole, classes, places)


def _test_patients(data: Dataset) -> np.ndarray:
    if data.test_patients is None:
        return len(data.images) + np.arange(len(data.test_images))
    return data.test_patients


def _stacked(data: Sequence[Dataset], field: str, scratch: Path | None) -> np.ndarray:
    """Concatenates one array of each data set. A large result is backed by a file in `scratch`."""
    parts: list[np.ndarray] = [getattr(one, field) for one in data]
    if len(parts) == 1:
        return parts[0]
    shape = (sum(map(len, parts)), *parts[0].shape[1:])
    room = room_for(shape, scratch) if parts[0].dtype == np.uint8 else None
    return np.concatenate(parts, out=room)
