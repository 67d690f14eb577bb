"""Applies `site.min_patients`: nothing that leaves a site may describe fewer patients.

A `joint-` model learns the statistics of each class at each site, so a smaller class is left out of
that site's shard. A `parts-` model trains on all images, with a warning.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from p2pgan import optional
from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data._small_classes import (
    at_site,
    classes_text,
    patients_by_class,
    patients_text,
    small_classes,
)
from p2pgan.data.datasets import Dataset
from p2pgan.data.images.sources import TEST_MIN
from p2pgan.data.types import Indices
from p2pgan.errors import DataError
from p2pgan.gan.sites._shared.clusters import CLUSTER_MIN
from p2pgan.run._reading import Say, read_sites, wanted_shape
from p2pgan.run._situation import surveys_of
from p2pgan.text.wording import names_text

_KEY = "site.min_patients"


class NoLargeClassError(DataError):
    """A site has enough patients in all, but not in any one class."""


def protected(
    config: RunConfig, data: Dataset, shards: Mapping[str, Indices], names: Sequence[str], say: Say
) -> dict[str, Indices]:
    """Returns the images that each site may train on, and warns of those that are left out.

    Args:
        shards: the training images of each site, by its name. The only site's name is empty.
        names: the class names by label; empty if the classes are known by their numbers.
    Raises:
        DataError: if a site would be left without images.
    """
    kind, least = model_kind(config.model), config.site.min_patients
    if kind.traits.small_classes == "kept":
        return dict(shards)
    small = {
        site: small_classes(data, least, shard) if config.train.conditional else []
        for site, shard in shards.items()
    }
    named = {site: [names[k] if names else str(k) for k in own] for site, own in small.items()}
    listed, fewer = classes_text(named), f"fewer than {patients_text(data, least)}"
    if not kind.omits_classes:
        narrow = [site for site, own in shards.items() if _may_isolate(config, data, own)]
        if listed or narrow:
            where = f" at {names_text(narrow)}" if any(narrow) else ""
            which = f"the classes {listed}" if listed else f"some groups{where}"
            say(
                "warning: a `parts-` model publishes a sketch of each group of images, and "
                f"{which} may have {fewer} (`{_KEY}`), which can identify them; the default model "
                "avoids that"
            )
        return dict(shards)
    for site, shard in shards.items():
        _check_enough(data, shard, site, least)
    kept = {site: own[~np.isin(data.labels[own], small[site])] for site, own in shards.items()}
    if emptied := [site for site, own in kept.items() if not len(own)]:
        raise NoLargeClassError(
            message=f"every class{at_site(emptied[0])} has {fewer}, so that the generator could "
            "give them away",
            at=_KEY,
            hint="train without classes (`--set train.conditional=false` at all nodes), or lower "
            "the setting if the images are not private",
        )
    if listed:
        say(_left_out_text(fewer, listed))
    return kept


def large_classes(config: RunConfig, data: Dataset, names: Sequence[str]) -> tuple[str, ...]:
    """Returns the names of the classes that a site with the images `data` may train on."""
    counts = patients_by_class(data)
    return tuple(names[k] for k, count in counts.items() if count >= config.site.min_patients)


def unlisted_classes(config: RunConfig) -> list[str]:
    """Returns the classes of a site's images that a conditional `joint-` model does not have."""
    is_site = config.data is not None and model_kind(config.model).omits_classes
    if not (is_site and config.train.conditional and config.classes):
        return []
    found = {name for survey in surveys_of(config, Path()) for name in survey.labels}
    return sorted(found - {*config.classes})


def without_unlisted(
    config: RunConfig, shape: tuple[int, int, int], say: Say
) -> "tuple[dict[str, optional.own_images.OwnImages], str | None] | None":
    """Reads a site's images like `read_sites`, without the small classes that the run lacks.

    A site can thus keep the name of a class that it leaves out to itself. Returns `None` unless the
    run lacks some of the site's small classes, and has all of its large ones.
    """
    if not (unlisted := unlisted_classes(config)):
        return None
    names, lines = (*config.classes, *unlisted), list[str]()
    wanted = replace(wanted_shape(config, shape), classes=names)
    try:
        sites, plan = read_sites(config, wanted, lines.append)
    except DataError:  # the caller reports why the images do not fit the run's own classes
        return None
    ((site, own),) = sites.items()
    large = large_classes(config, own.dataset, names)
    data = _of_first_classes(own.dataset, len(config.classes))
    if not large or {*large} & {*unlisted} or len(data.test_labels) < TEST_MIN:
        return None
    fewer = f"fewer than {patients_text(data, config.site.min_patients)}"
    for line in (*lines, _left_out_text(fewer, classes_text({"": unlisted}))):
        say(line)
    return {site: optional.own_images.OwnImages(data, config.classes)}, plan


def _of_first_classes(data: Dataset, count: int) -> Dataset:
    """Returns `data` with only the training and test images whose labels are below `count`."""
    kept, tests = data.labels < count, data.test_labels < count
    return replace(
        data,
        images=data.images[kept],
        labels=data.labels[kept],
        patients=None if data.patients is None else data.patients[kept],
        test_images=data.test_images[tests],
        test_labels=data.test_labels[tests],
        test_patients=None if data.test_patients is None else data.test_patients[tests],
        classes=count,
    )


def _left_out_text(fewer: str, listed: str) -> str:
    return (
        f"warning: classes with {fewer} at a site are left out of its training, because the "
        f"generator could give them away (`{_KEY}`): {listed}"
    )


def _check_enough(data: Dataset, shard: Indices, site: str, least: int) -> None:
    if (count := len(np.unique(data.patients_of(shard)))) < least:
        raise DataError(
            message=f"a site needs at least {patients_text(data, least)}, or the generator could "
            f"give them away, but the training set{at_site(site)} has {count}",
            at=_KEY,
            hint=f"add images, or use `--set {_KEY}={max(1, count)}` if they are not private",
        )


def _may_isolate(config: RunConfig, data: Dataset, shard: Indices) -> bool:
    """Returns whether too few patients have enough images to fill a group of a `parts-` model."""
    labels, patients = data.labels[shard] * config.train.conditional, data.patients_of(shard)
    for label in np.unique(labels):
        counts = np.sort(np.unique(patients[labels == label], return_counts=True)[1])[::-1]
        if counts[: config.site.min_patients - 1].sum() >= min(CLUSTER_MIN, counts.sum()):
            return True
    return False
