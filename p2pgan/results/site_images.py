"""Loads the training images of a stored run, and finds those that a node held out."""

from dataclasses import replace
from pathlib import Path

import numpy as np
from msgspec.structs import replace as replace_settings

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import OWN, Dataset, RunImages, has_own, kind_of
from p2pgan.errors import DataError
from p2pgan.gan.scoring.utility import Labels
from p2pgan.paths import remembered
from p2pgan.plan.images import shared_images
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.reading import patient_limit
from p2pgan.plan.splits import stored_splits
from p2pgan.results.saved import Run
from p2pgan.text.notes import Say


def one_of_each(patients: Labels, rng: np.random.Generator) -> Labels:
    """Returns the index of one random image of each patient, in random order."""
    order = rng.permutation(len(patients))
    return rng.permutation(order[np.unique(patients[order], return_index=True)[1]])


def held_out_of(plan: LoadedPlan, node: str) -> Labels:
    """Returns the indices of a node's held-out images.

    Of test images that all nodes share, it gets as many as have the class shares of its shard.
    Otherwise an attack would tell the two sets apart by their classes.
    """
    if node in plan.tests:
        return plan.tests[node]
    data = plan.dataset
    classes, counts = np.unique(data.labels[plan.shards[node]], return_counts=True)
    places = [np.flatnonzero(data.test_labels == label) for label in classes]
    pairs = [(own, count) for own, count in zip(places, counts, strict=True) if len(own)]
    if not pairs:
        return np.arange(len(data.test_images))
    scale = min(len(own) / count for own, count in pairs)
    return np.concatenate([own[: round(scale * count)] for own, count in pairs])


def part_of(data: Dataset, training: np.ndarray, tests: np.ndarray) -> Dataset:
    """Returns some training and test images of a data set, each given by indices or by a mask."""
    return replace(
        data,
        images=data.images[training],
        labels=data.labels[training],
        patients=None if data.patients is None else data.patients[training],
        masks=None if data.masks is None else data.masks[training],
        test_masks=None if data.test_masks is None else data.test_masks[tests],
        test_images=data.test_images[tests],
        test_labels=data.test_labels[tests],
        test_patients=None if data.test_patients is None else data.test_patients[tests],
    )


def training_images(
    run: Run, node: str, path: Path | None, data_dir: Path, say: Say, classes: tuple[str, ...] = ()
) -> Dataset:
    """Loads the images that the run was trained on, if this machine has them.

    Args:
        run: the saved run.
        node: the node whose images are loaded, if nodes have their own.
        path: the path of the images; `None`: the one recorded by the run or on this machine.
        data_dir: folder of the data sets.
        say: receives notes on a node's own images, for their owner only.
        classes: the class names for a node's own images, if the run has none.
    Raises:
        DataError: if they are not here, or cannot be read.
    """
    return _read(run, node, path, data_dir, say, classes).dataset


def images_of(
    run: Run, node: str, path: Path | None, data_dir: Path, say: Say, classes: tuple[str, ...]
) -> RunImages:
    """Loads images like `training_images`, together with their class names and sites.

    They are meant to be compared with samples, so void pixels in their masks become background.
    """
    images = _read(run, node, path, data_dir, say, classes)
    return replace(images, dataset=images.dataset._without_void())


def _read(
    run: Run, node: str, path: Path | None, data_dir: Path, say: Say, classes: tuple[str, ...]
) -> RunImages:
    config, shape, stored = run.config, run.model.image_shape, stored_splits(run.directory)
    place = None if path is None else str(path)
    if place is None and kind_of(config.dataset) == OWN:
        place = remembered(run.directory.path, node)
        if place is None:
            raise DataError(
                message="the path of the node's training images is not known on this machine",
                at="--data",
                hint="give the path, such as `--data ./scans`",
            )
    if place is not None:
        own = RunConfig(
            dataset=OWN,
            data=place,
            classes=config.classes or classes,
            masks=config.masks,
            mask_labels=config.mask_labels,
            mask_background=config.mask_background,
            mask_void=config.mask_void,
            site=config.site,
            privacy=config.privacy,
        )
        if patient_limit(run.config) > 1:  # the site may have small classes that the run lacks
            own = replace_settings(own, model=config.model, train=config.train)
        else:  # a limit would choose other test images than the run had
            own = replace_settings(own, site=replace_settings(config.site, min_patients=1))
        return image_product.own_images(own, shape, say, stored)
    if has_own(config):
        return image_product.own_images(config, shape, say, stored)
    return shared_images(config, shape, data_dir, stored=stored)
