"""Gives a run's nodes their images: shards of one data set, or each node's own.

A daemon reads its own images from `data`. A simulation of the same nodes reads them from the
subfolders of `sites:PATH`. Both give a node the same shard, test images and labels.
"""

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import numpy as np

from p2pgan import image_product
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import OF_SINGLE
from p2pgan.config.values import check
from p2pgan.data.datasets import (
    DATASETS,
    FOLDER,
    OWN,
    SITES,
    Dataset,
    RunImages,
    Split,
    is_public,
    kind_of,
    load,
)
from p2pgan.data.memory import is_held
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.models import USUAL_MODEL, model, task_of
from p2pgan.overlay.graph import composed
from p2pgan.pixels import Indices
from p2pgan.plan.reading import check_apart
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.notes import Say, unheard
from p2pgan.types import SITE_SEPARATOR
from p2pgan.user_code import is_own

BY_HEART: Final = 200
"""With fewer training images than this, a discriminator reveals them: in three of four pairs, it
rates one above an unseen image of the same class."""


def drawn_by_content(images: np.ndarray, purpose: bytes) -> np.ndarray:
    """Hashes each image to a number in [0, 1) that does not depend on any other image."""
    digests = (hashlib.blake2b(one.tobytes(), digest_size=6, key=purpose) for one in images)
    return np.array([int.from_bytes(one.digest()) / 2**48 for one in digests])


def shared_images(
    config: RunConfig,
    shape: tuple[int, int, int],
    data_dir: Path,
    say: Say = unheard,
    stored: Sequence[Split] | None = None,
) -> RunImages:
    """Loads the one data set that will be split among the nodes.

    Images are resized to `shape`, but built-in ones only for a user's GAN. `say` receives notes for
    the user. A score or an audit gives the splits that the run has `stored`.

    Raises:
        DataError: if the data set is missing, damaged, or smaller than the setting `images`.
    """
    is_labelled = config.dataset in DATASETS and config.site.labels
    check(
        not is_labelled,
        "--labels",
        "your own images, since a built-in data set cannot take a label file",
        config.dataset,
    )
    if is_held(config.dataset) or config.dataset.partition(":")[0] == FOLDER:
        images = image_product.one_data_set(config, shape, data_dir, say, stored)
    else:
        whole = load(config.dataset, data_dir)
        if resizes_built_in(config):
            say(f"data: `{whole.name}` is resized from {whole.image_shape} to the model's {shape}")
            whole = image_product.resized(whole, shape, config)
        images = RunImages(whole, whole, plan=config.site.plan)
    if images.whole.note:
        say(f"data: {images.whole.note}")
    if config.images is None:
        return images
    rng = stream(config.seed, EVERYONE, "images")
    return replace(images, dataset=images.whole.reduced(config.images, rng))


def resizes_built_in(config: RunConfig) -> bool:
    """Returns whether a user's model makes images of another shape than its built-in data."""
    name = config.model or ""
    if not (is_own(name) and is_public(config)) or model(name).objective is not None:
        return False
    shape, usual = (model(one).image_shape for one in (name, USUAL_MODEL[config.dataset]))
    return shape != usual and shape[0] in (1, 3) and min(shape[1:]) > 1


def for_scores(config: RunConfig, shape: tuple[int, int, int], say: Say) -> RunImages:
    """Loads the images that a coordinator scores against, when its workers' data are private.

    If the coordinator was given no images, the result is an empty data set.

    Raises:
        ConfigError: if a conditional run has no `classes`, or a setting needs a common data set.
        DataError: if the images cannot be read.
    """
    if config.data is not None or kind_of(config.dataset) == SITES:
        images = image_product.own_images(config, shape, say)
        return replace(images, dataset=replace(images.dataset, name=OWN), sites={})
    check_apart(config)
    if config.train.conditional and not config.classes:
        raise ConfigError(
            message="the run is conditional, but the coordinator does not know the class names",
            at="classes",
            hint='list them in the settings or the overlay file, as in `classes = ["a", "b"]`',
        )
    scores = "does not score"
    if config.score.shared:
        scores = "does not score until its workers have shared statistics of theirs"
    say(f"this coordinator has no test images, and {scores}; give it some with `--data PATH`")
    return without_images(OWN, shape, config.classes)


def without_images(
    name: str, shape: tuple[int, int, int], classes: tuple[str, ...] = ()
) -> RunImages:
    """Returns an empty data set."""
    images, labels = np.zeros((0, *shape), np.uint8), np.zeros(0, np.int64)
    nothing = Dataset(name, images, labels, images, labels, classes=max(1, len(classes)))
    return RunImages(nothing, nothing, classes)


def by_node(images: RunImages, nodes: tuple[str, ...], *, at: str) -> RunImages:
    """Returns `images` with each site's data assigned to one node of the overlay.

    Args:
        images: the images of a run in which each node has its own.
        nodes: the ids of the overlay's nodes.
        at: the path of the sites, for errors.
    Raises:
        DataError: if the numbers of sites and nodes differ.
    """
    data, sites = images.dataset, images.sites
    if not sites:  # this process is one node; it has no other node's images
        whole = np.arange(len(data.images)), np.arange(len(data.test_images))
        return replace(images, sites=dict.fromkeys(nodes, whole))
    if len(sites) != len(nodes):
        is_list = is_held(at.removeprefix(f"{SITES}:"))
        raise DataError(
            message=f"the run has {len(nodes)} nodes, but the number of "
            f"{'data sets given' if is_list else 'site folders'} is {len(sites)}",
            at="data" if is_list else at,
            hint="leave out `--nodes`, or use an overlay with one node per site",
        )
    return replace(images, sites=dealt(sites, nodes))


def dealt[Site](sites: Mapping[str, Site], nodes: tuple[str, ...]) -> dict[str, Site]:
    """Maps each node id to one value of `sites`: by name if all names match, else in order."""
    by_name = {composed(name): site for name, site in sites.items()}
    if by_name.keys() != {*map(composed, nodes)}:
        return dict(zip(nodes, sites.values(), strict=True))
    return {node: by_name[composed(node)] for node in nodes}


def numbered(images: RunImages, outputs: int) -> RunImages:
    """Relabels images whose class names are numbers, so that the class "3" gets the label 3.

    Labels then match a classifier's `outputs` even at a node that lacks some classes. If any name
    is not a number below `outputs`, the images are returned unchanged.
    """
    names, data = images.classes, images.dataset
    if not names or not all(name.isdecimal() and int(name) < outputs for name in names):
        return images
    new = np.array([int(name) for name in names])
    data = replace(
        data, labels=new[data.labels], test_labels=new[data.test_labels], classes=outputs
    )
    return replace(images, dataset=data, whole=data, classes=tuple(map(str, range(outputs))))


def source_of(config: RunConfig) -> str:
    """Returns `dataset` with the absolute paths of all sites, or `own` for one node's images."""
    kind, _, path = config.dataset.partition(":")
    if config.data is not None or kind == OWN:
        return OWN
    if kind != SITES or is_held(path):
        return config.dataset
    if not path.endswith(SITE_SEPARATOR):
        return f"{SITES}:{Path(path).expanduser().absolute()}"
    places = (place.absolute() for _, place in image_product.site_places(Path(path)))
    return f"{SITES}:" + "".join(f"{place}{SITE_SEPARATOR}" for place in places)


def check_small(config: RunConfig, shards: Mapping[str, Indices], batch: int, say: Say) -> None:
    """Warns through `say` about nodes with very few training images.

    A node has too few if a discriminator would memorize them, or if they do not fill a batch.

    Raises:
        DataError: if a node has less than one batch and differential privacy is on.
    """
    is_alone = source_of(config) == OWN
    names = {} if is_alone else site_names(config, tuple(shards))
    for node, shard in [*shards.items()][: 1 if is_alone else None]:
        whose = "" if is_alone else f" of `{names[node]}`"
        if task_of(config.model) == "own":  # the shard holds only a sample of a task's examples
            continue
        if len(shard) < BY_HEART and not (config.privacy.is_on or config.scorer in OF_SINGLE):
            say(
                f"warning: {len(shard)} images{whose} to train on: with fewer than {BY_HEART}, the "
                "networks may memorize them, and reveal them when they leave the site"
            )
        if len(shard) >= batch:
            continue
        if config.privacy.is_on:
            raise DataError(
                message=f"differential privacy needs at least one batch of {batch} images per "
                f"node, but there are only {len(shard)} images{whose}",
                at="--batch-size",
                hint="use a smaller batch size",
            )
        # A large batch may yet give way to the small one.
        size = "" if model_kind(config.model).traits.has_large_batch else f" of {batch}"
        say(
            f"warning: {len(shard)} images{whose} to train on, fewer than a batch{size}: "
            "batches will repeat images, so a smaller `--batch-size` is cheaper"
        )


def site_names(config: RunConfig, nodes: tuple[str, ...]) -> dict[str, str]:
    """Returns the name of each node's site, or the node's id if the site has no name."""
    kind, _, path = config.dataset.partition(":")
    names = (
        [name for name, _ in image_product.site_places(Path(path).expanduser())]
        if kind == SITES and not is_held(path)
        else []
    )
    return dealt({name: name for name in (names if len(names) == len(nodes) else nodes)}, nodes)


def place_of(config: RunConfig, nodes: tuple[str, ...], node: str) -> str | None:
    """Returns the path of the images of `node` in a run with `dataset=sites:PATH`.

    Returns `None` for other kinds of data sets, or if `node` is not among `nodes`.

    Raises:
        DataError: if the folder no longer exists.
    """
    kind, _, path = config.dataset.partition(":")
    if kind != SITES or node not in nodes:
        return None
    return str(dealt(dict(image_product.site_places(Path(path))), nodes)[node])
