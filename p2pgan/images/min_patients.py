"""Applies `site.min_patients`: a site trains on no group with fewer patients unasked.

A smaller class is left out of that site's shard, whatever the model is. A site that pools such
classes keeps them, and its training step waits until all sites together have enough patients.
The same holds for the images that show a label of the masks, since no label may be erased.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

import numpy as np

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig, asks_for_limit
from p2pgan.data.datasets import OWN, Dataset, has_own, labels_shown
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.models import model
from p2pgan.images.reading.held_out import ImageSpec, with_enough_tests
from p2pgan.images.reading.own import OwnImages
from p2pgan.images.reading.settings import own_places, read_sites, reading_rules, wanted_shape
from p2pgan.images.reading.sources import survey_sites
from p2pgan.images.small_classes import (
    ALL_IMAGES,
    Census,
    at_site,
    classes_text,
    label_name,
    patients_text,
)
from p2pgan.pixels import Indices
from p2pgan.plan.reading import NoLargeClassError, patient_limit
from p2pgan.text.notes import Say, unheard
from p2pgan.text.wording import count_text, names_text

_KEY = "site.min_patients"

_POOLING = (
    "`--set site.small_groups=pool` learns small classes together with other sites: the export "
    "then reveals about as much as of one class of their total size, but other members can tell "
    "from a site's updates who was in its class"
)

Shards = Mapping[str, tuple[Dataset, Indices]]
"""The training images of each site, by its name. The only site's name is empty."""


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
    sites = {site: (data, shard) for site, shard in shards.items()}
    if patient_limit(config) == 1:
        check_applicable(config)
        return dict(shards)
    # Nodes that share one data set, and have no parts of their own, are one site.
    is_one = not (has_own(config) or model_kind(config.model).is_site_model)
    if is_one:
        sites = {"": (data, np.arange(len(data.labels)))}
    census = census_of(config, sites, names)
    if any(
        any(one.having("pooled", "left out").values()) for one in (census, census.labels) if one
    ):
        for line in census.table():
            say(line)
    check_sites(census, sites)
    for line in warnings_of(census):
        say(line)
    if is_one:
        return {site: own[np.isin(own, census.kept[""])] for site, own in shards.items()}
    return dict(census.kept)


def census_of(config: RunConfig, sites: Shards, names: Sequence[str]) -> Census:
    """Counts the patients of the groups that the run's model tells apart.

    Leaving out one group's images may make another too small, so it counts until nothing changes.
    A group that is left out keeps the count that was too small.
    """
    has_ids = any(data.patients is not None for data, _ in sites.values())
    blank = Census(
        patients={},
        least=patient_limit(config),
        pools=config.site._pools,
        is_complete=config.dataset != OWN and config.data is None,
        noun="patient" if has_ids else "training image",
    )
    groups = [
        {site: _by_class(config, *own, names) for site, own in sites.items()},
        {site: _by_label(config, *own) for site, own in sites.items()},
    ]
    counts = [{site: dict[str, int]() for site in sites} for _ in groups]
    classes, labels = (replace(blank, patients=own) for own in counts)
    kept, gone = {site: shard for site, (_, shard) in sites.items()}, set[tuple[int, str, str]]()
    every = [(kind, site, name) for kind in (0, 1) for site in sites for name in groups[kind][site]]
    while True:
        for kind, site, name in (group for group in every if group not in gone):
            left = np.intersect1d(groups[kind][site][name], kept[site])
            counts[kind][site][name] = _patients(sites[site][0], left)
        small = {one for one in every if (classes, labels)[one[0]].fate(*one[1:]) == "left out"}
        if small <= gone:
            return replace(classes, labels=labels if config.mask_labels else None, kept=kept)
        for kind, site, name in small - gone:
            kept[site] = kept[site][~np.isin(kept[site], groups[kind][site][name])]
        gone |= small


def _by_class(
    config: RunConfig, data: Dataset, shard: Indices, names: Sequence[str]
) -> dict[str, Indices]:
    if not config.uses_labels:
        return {ALL_IMAGES: shard}
    labels = data.labels[shard]
    return {names[k] if names else str(k): shard[labels == k] for k in np.unique(labels).tolist()}


def _by_label(config: RunConfig, data: Dataset, shard: Indices) -> dict[str, Indices]:
    if data.masks is None:
        return {}
    shown = labels_shown(data.masks[shard])
    groups = {label_name(one): shard[shown[:, k]] for k, one in enumerate(config.mask_labels, 1)}
    return {name: images for name, images in groups.items() if len(images)}


def check_applicable(config: RunConfig) -> None:
    """Raises `ConfigError` if the settings ask for a limit that this run cannot apply."""
    if asks_for_limit(config) and patient_limit(config) < config.site.min_patients:
        why = "the patients in the batches of a `Task` cannot be counted"
        hint = "leave out this setting and `site.small_groups`"
        raise ConfigError(message=f"cannot apply the limit: {why}", at=_KEY, hint=hint)


def check_sites(census: Census, sites: Shards) -> None:
    """Raises `DataError` if a site would be left without images."""
    emptied = [site for site, own in census.having("trained", "pooled").items() if not own]
    if not emptied:
        return
    site = min(emptied, key=lambda site: _patients(*sites[site]))
    count, enough = _patients(*sites[site]), patients_text(sites[site][0], census.least)
    others = "add sites that have such images" if census.pools else _POOLING
    if count < census.least:
        ids = "" if sites[site][0].patients is None else "; `site.together` says who is one patient"
        raise DataError(
            message=f"a site needs at least {enough}, or the generator could give them away, but "
            f"the training set{at_site(site)} has {count}",
            at=_KEY,
            hint=f"add images, or use `--set {_KEY}={max(1, count)}` if they are not private"
            f"{ids}; or else {others}",
        )
    if census.labels and (small := _small_labels(census.labels)[site]):
        left = f"without the images that show {names_text(small)}, with fewer than {enough}"
        has_classes = ALL_IMAGES not in census.patients[site]
        if not has_classes or len(census.classes) - len(census.lacking()) > 1:
            raise DataError(
                message=f"too few images are left{at_site(site)} {left}",
                at=_KEY,
                hint=f"add images, or lower the setting if they are not private; or else {others}",
            )
    costs_others = len(census.classes) - len(census.lacking()) > 1
    raise (DataError if costs_others else NoLargeClassError)(
        message=f"every class{at_site(site)} has fewer than {enough}, so that the generator could "
        "give them away",
        at=_KEY,
        hint="train without this site, or without classes (`--set train.conditional=false` at all "
        f"nodes), or lower the setting if the images are not private; or else {others}",
    )


def _small_labels(labels: Census) -> dict[str, list[str]]:
    """Returns each site's labels that have cost it images."""
    left_out = labels.having("left out").items()
    return {site: [name for name in own if labels.patients[site][name]] for site, own in left_out}


def warnings_of(census: Census) -> list[str]:
    """Returns lines on the classes and labels that are left out, and on those that are pooled."""
    lines = _warnings(census, _left_out_text)
    if census.labels is not None:
        lines += _warnings(census.labels, _left_out_labels_text)
    return [*dict.fromkeys(lines)]


def _warnings(census: Census, left_out_text: Callable[[str, str], str]) -> list[str]:
    lines, fewer = [], f"fewer than {count_text(census.least, census.noun)}"
    if listed := classes_text(census.having("left out")):
        line = left_out_text(fewer, listed)
        if census.is_complete and (lacking := census.lacking()):
            line += f"; the generator will lack {names_text(lacking, 20)}"
        lines.append(line)
        # A pool may be larger than these counts, because it gives up no test images.
        holders = Counter(name for own in census.patients.values() for name in own)
        small = (name for own in census.having("left out").values() for name in own)
        could_pool = not census.is_complete or any(holders[name] > 1 for name in small)
        if could_pool and not census.pools:
            lines.append(_POOLING)
    if listed := classes_text(census.having("pooled")):
        lines.append(
            f"warning: groups with {fewer} (`{_KEY}`) are trained on once all sites together have "
            "enough; other members learn their sizes, and can tell from a site's updates who was "
            f"in them: {listed}"
        )
    return lines


def trained_classes(config: RunConfig, data: Dataset, names: Sequence[str]) -> tuple[str, ...]:
    """Returns the names of the classes that a site with the images `data` may train on."""
    census = census_of(config, {"": (data, np.arange(len(data.labels)))}, names)
    return tuple(census.having("trained", "pooled")[""])


def small_sites(config: RunConfig) -> list[bool]:
    """Reads this process's sites, and tells for each whether none of its groups reaches the limit.

    Such a site has no say in the reading plan and the use of classes. The list is empty if the run
    has no sites or no limit, or if the images cannot be read, which starting the run reports.
    """
    if patient_limit(config) == 1 or not has_own(config):
        return []
    try:
        wanted = wanted_shape(config, model(config.model or "mlp-digits").image_shape)
        sites, _ = read_sites(config, wanted, unheard)
    except DataError:
        return []
    census = census_of(config, whole_shards(sites), ())
    return [not trained for trained in census.having("trained").values()]


def whole_shards(sites: Mapping[str, OwnImages]) -> Shards:
    return {name: (own.dataset, np.arange(len(own.dataset.labels))) for name, own in sites.items()}


def unlisted_classes(config: RunConfig) -> list[str]:
    """Returns the classes of a site's images that a conditional run with a limit does not have."""
    is_site = config.data is not None and patient_limit(config) > 1
    if not (is_site and config.train.conditional and config.classes):
        return []
    surveys = survey_sites(reading_rules(config), own_places(config))
    found = {name for survey in surveys for name in survey.labels}
    return sorted(found - {*config.classes})


def without_unlisted(
    config: RunConfig, wanted: ImageSpec, say: Say
) -> tuple[dict[str, OwnImages], str | None] | None:
    """Reads a site's images like `read_sites`, without the small classes that the run lacks.

    A site can thus keep the name of a class that it leaves out to itself. Returns `None` unless the
    run lacks some of the site's small classes, and has all of its large ones.
    """
    if not (unlisted := unlisted_classes(config)):
        return None
    names, lines = (*config.classes, *unlisted), list[str]()
    wanted = replace(wanted, classes=names)
    try:
        sites, plan = read_sites(config, wanted, lines.append)
    except DataError:  # the caller reports why the images do not fit the run's own classes
        return None
    ((site, own),) = sites.items()
    large = trained_classes(config, own.dataset, names)
    if not large or {*large} & {*unlisted}:
        return None
    data, count = own.dataset, len(config.classes)
    data = data.subset(data.labels < count, data.test_labels < count)
    data = with_enough_tests(replace(data, classes=count), lines.append)
    fewer = f"fewer than {patients_text(data, config.site.min_patients)}"
    lines += census_of(config, whole_shards(sites), names).table()
    for line in (*lines, _left_out_text(fewer, classes_text({"": unlisted})), _POOLING):
        say(line)
    return {site: OwnImages(data, config.classes)}, plan


def _left_out_text(fewer: str, listed: str) -> str:
    return (
        f"warning: classes with {fewer} at a site are left out of its training, because the "
        f"generator could give them away (`{_KEY}`): {listed}"
    )


def _left_out_labels_text(fewer: str, listed: str) -> str:
    return (
        f"warning: images whose masks show a label with {fewer} at a site are left out of its "
        f"training, because the generator could give them away (`{_KEY}`): {listed}"
    )


def _patients(data: Dataset, shard: Indices) -> int:
    return len(np.unique(data.patients_of(shard)))
