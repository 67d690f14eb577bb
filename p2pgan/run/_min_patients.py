"""Applies `site.min_patients`: nothing that leaves a site may describe fewer patients.

A `joint-` model learns the statistics of each class at each site, so a smaller class is left out of
that site's shard. A `parts-` model trains on all images, with a warning.
"""

from collections.abc import Mapping, Sequence

import numpy as np

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data._small_classes import at_site, classes_text, patients_text, small_classes
from p2pgan.data.datasets import Dataset
from p2pgan.data.types import Indices
from p2pgan.errors import DataError
from p2pgan.gan.sites._clusters import CLUSTER_MIN
from p2pgan.run._reading import Say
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
    if not (kind.is_joint or kind.has_parts):
        return dict(shards)
    small = {
        site: small_classes(data, least, shard) if config.train.conditional else []
        for site, shard in shards.items()
    }
    named = {site: [names[k] if names else str(k) for k in own] for site, own in small.items()}
    listed, fewer = classes_text(named), f"fewer than {patients_text(data, least)}"
    if kind.has_parts:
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
        say(
            f"warning: classes with {fewer} at a site are left out of its training, because the "
            f"generator could give them away (`{_KEY}`): {listed}"
        )
    return kept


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
