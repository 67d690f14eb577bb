"""Gathers the facts of a run: its overlay, its classes, and the images of each node.

The settings must name their model and batch. Nothing here changes the run's.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import msgspec
import numpy as np

from p2pgan import image_product
from p2pgan.config.run import RunConfig, asks_for_limit
from p2pgan.config.values import check
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import OWN, Dataset, RunImages, Split, has_own, kind_of
from p2pgan.data.partition import check_shards, partition
from p2pgan.errors import ConfigError
from p2pgan.gan.model import Model
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.resolve import is_family
from p2pgan.pixels import Indices
from p2pgan.plan.basis import RunFacts
from p2pgan.plan.compatibility import of_coordinator_without_images, refuse
from p2pgan.plan.components import Choices
from p2pgan.plan.images import (
    by_node,
    check_small,
    drawn_by_content,
    for_scores,
    numbered,
    shared_images,
    site_names,
    source_of,
    without_images,
)
from p2pgan.plan.implied import declared_classes, with_batch, with_model
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.reading import has_secrets, patient_limit
from p2pgan.plan.systems import system_of
from p2pgan.plan.validation import check_enough, check_fits
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.notes import Say, unheard


def gathered(
    config: RunConfig,
    data_dir: Path,
    say: Say,
    stored: Sequence[Split] | None = None,
    *,
    is_coordinator: bool = False,
) -> RunFacts:
    """Loads the images of all nodes, from their own data sets or from a common one."""
    if is_coordinator and system_of(config).hubs:
        return _for_coordinator(config, data_dir, say)
    if has_own(config):
        return _from_own(config, say, stored)
    return _from_shared(config, data_dir, say, stored)


def check_images(config: RunConfig, data_dir: Path) -> None:
    """Reads and splits a run's images in silence, and raises what `prepare` would for them."""
    gathered(with_batch(with_model(config)), data_dir, unheard)


def _from_shared(
    config: RunConfig, data_dir: Path, say: Say, stored: Sequence[Split] | None
) -> RunFacts:
    """Loads one data set and splits it into a shard for each node."""
    pair = model(config.model or "")
    images = shared_images(config, pair.image_shape, data_dir, say, stored)
    names = images.classes
    if pair.kind.is_site_model and not config.classes:  # only reading a file tells its classes
        names = names or images.dataset.class_names
    classes = names if config.train.conditional and names else config.classes
    if config.train.conditional and pair.outline and not names:
        pair.with_classes(images.dataset.classes)  # it raises if the model declares others
    _check_fits(config, images.dataset, classes)
    is_blind = config.partition.partition(":")[0] in ("iid", "quantity")
    expected = "`iid` or `quantity:ALPHA`, since the data have no classes to split by"
    check(is_blind or images.dataset.targets is None, "--partition", expected, config.partition)
    fewest = _fewest_images(config, pair)
    check_enough(config, images.dataset, fewest)
    overlay = system_of(config).overlay()
    rng = stream(config.seed, EVERYONE, "partition")
    shards = partition(system_of(config).partition, images.dataset.labels, len(overlay.nodes), rng)
    if has_secrets(config):
        shards = _private_shards(config, images.dataset, len(shards))
    check_shards(shards, fewest, overlay.nodes)
    sites = {node: (shard, None) for node, shard in zip(overlay.nodes, shards, strict=True)}
    images = _protected(config, replace(images, sites=sites), classes, say)
    check_shards([shard for shard, _ in images.sites.values()], fewest, overlay.nodes)
    return RunFacts(overlay, images, classes, config.dataset)


def _check_fits(config: RunConfig, data: Dataset, classes: tuple[str, ...]) -> None:
    pair = model(config.model or "")
    if config.train.conditional and classes:
        pair = pair.with_classes(len(classes))
    check_fits(pair, data, config, config.batch_size or 1)


def _private_shards(config: RunConfig, data: Dataset, count: int) -> list[Indices]:
    """Deals whole patients to `count` nodes, each without regard to the other patients."""
    if (config.partition, config.images) != ("iid", None):
        raise ConfigError(
            message="with differential privacy, a folder that is split among nodes cannot use "
            "`partition` or `images`, as one image could affect others' shards",
            at=config.dataset,
            hint="give each node its own subfolder, and use `--dataset sites:PATH`",
        )
    draws = drawn_by_content(data.images, b"shard")
    patients = data.patients_of(np.arange(len(draws)))
    lowest = np.ones(patients.max() + 1)
    np.minimum.at(lowest, patients, draws)
    sizes = np.bincount(patients)[patients]
    # The lowest of n uniform draws becomes uniform again, so that large patients spread out too.
    draws = np.where(sizes > 1, 1 - (1 - lowest[patients]) ** sizes, draws)
    places = np.minimum((draws * count).astype(int), count - 1)
    return [np.flatnonzero(places == place) for place in range(count)]


def _fewest_images(config: RunConfig, pair: Model) -> int:
    """Returns the smallest batch that a node's share of a data set must be able to fill.

    A `joint-` model may repeat images in a batch, so its large batch needs no larger share.
    """
    batch_size = config.batch_size or pair.batch_size
    return min(batch_size, pair.batch_size) if pair.kind.traits.has_large_batch else batch_size


def _from_own(config: RunConfig, say: Say, stored: Sequence[Split] | None) -> RunFacts:
    """Loads a separate data set for each node."""
    pair, declared = model(config.model or ""), _declaring(config)
    images = image_product.own_images(declared, pair.image_shape, say, stored)
    images = _for_outputs(declared, images)
    is_counted = images.sites and config.nodes is None and is_family(config.overlay)
    nodes = len(images.sites) if is_counted else config.nodes
    system = system_of(msgspec.structs.replace(config, nodes=nodes))
    overlay = system.overlay()
    images = replace(images, sites=system.separate_sites(images.sites))
    images = by_node(images, overlay.nodes, at=config.dataset)
    classes = _shared_classes(declared, images, say)
    _check_fits(config, images.dataset, classes)
    images = _protected(config, images, classes, say)
    # A time limit may yet take back a large batch, so the warning goes by the small one.
    shards = {node: shard for node, (shard, _) in images.sites.items()}
    check_small(config, shards, _fewest_images(config, pair), say)
    return RunFacts(overlay, images, classes, source_of(config))


def _declaring(config: RunConfig) -> RunConfig:
    """Returns the settings by which a node's own images are read."""
    return msgspec.structs.replace(config, classes=declared_classes(config))


def _shared_classes(config: RunConfig, images: RunImages, say: Say) -> tuple[str, ...]:
    """Returns the classes of a run with own images, and tells a node what the others must know."""
    if config.data is not None and config.uses_labels and not config.classes:
        names = ", ".join(f"`{name}`" for name in images.classes)
        say(f"the class names are sent to other nodes, so that all use the same classes: {names}")
    if config.data is not None and images.plan and config.site.plan is None:
        say(f"to read their images alike, other nodes need `--set site.plan='{images.plan}'`")
    return images.classes if config.uses_labels else config.classes


def _protected(
    config: RunConfig, images: RunImages, classes: tuple[str, ...], say: Say
) -> RunImages:
    """Returns `images` with only those in each shard that `site.min_patients` lets it train on."""
    if patient_limit(config) == 1 and not (
        asks_for_limit(config) or model(config.model or "").sites
    ):
        return images
    nodes = tuple(images.sites)
    is_alone = source_of(config) == OWN or len(nodes) == 1
    names = dict.fromkeys(nodes, "") if is_alone else site_names(config, nodes)
    shards = {names[node]: shard for node, (shard, _) in images.sites.items()}
    classes = images.classes or classes or images.dataset.class_names
    kept = image_product.protected(config, images.dataset, shards, classes, say)
    sites = {node: (kept[names[node]], tests) for node, (_, tests) in images.sites.items()}
    return replace(images, sites=sites)


def _for_outputs(config: RunConfig, images: RunImages) -> RunImages:
    objective = model(config.model or "").objective
    if objective is None or not objective.classifies or config.classes:
        return images
    if not len(images.dataset.images):  # a coordinator without class names assumes numbered classes
        return replace(images, classes=tuple(map(str, range(objective.outputs[0]))))
    return numbered(images, objective.outputs[0])


def _for_coordinator(config: RunConfig, data_dir: Path, say: Say) -> RunFacts:
    """Loads a coordinator's test images, if there are any. It needs no training images."""
    shape, classes = model(config.model or "").image_shape, config.classes
    if has_own(config):
        declared = _declaring(config)
        images = _for_outputs(declared, for_scores(declared, shape, say))
        classes = _shared_classes(declared, images, say)
    else:
        try:
            return _from_shared(config, data_dir, say, None)
        except MissingDataError as error:
            say(f"this coordinator does not score: {error.message or error.got}, at {error.at}")
            images = without_images(kind_of(config.dataset), shape)
    overlay, run = system_of(config).overlay(), Choices(config, algorithm(config.algorithm))
    refuse(of_coordinator_without_images(run), run)
    _check_fits(config, images.dataset, classes)
    return RunFacts(overlay, images, classes, OWN if has_own(config) else config.dataset)


def with_worker(plan: LoadedPlan, node: str, since: int) -> LoadedPlan:
    """Returns `plan` with training images for a worker that joined after the start.

    A worker with its own images keeps them. Otherwise the data set is split again for the larger
    number of workers, and the new worker takes the last shard, which overlaps the others' shards.

    Args:
        plan: the plan as the run began.
        node: the id of the new worker.
        since: 1 for the first worker that joined late, 2 for the second, and so on.
    Raises:
        DataError: if the shard has less than a batch.
    """
    if node in plan.shards:
        return plan
    config, shards, tests = plan.config, dict(plan.shards), dict(plan.tests)
    if config.dataset == OWN:
        first = plan.nodes[0]  # all have the images of this process
        shards[node], tests[node] = shards[first], tests[first]
    else:
        rng = stream(config.seed, EVERYONE, "partition")
        count = len(plan.nodes) + since
        last = partition(config.partition, plan.dataset.labels, count, rng)[-1]
        if patient_limit(config) > 1:
            kept = image_product.protected(config, plan.dataset, {node: last}, (), unheard)
            last = kept[node]
        check_shards([last], _fewest_images(config, plan.model), [node])
        shards[node] = last
    return replace(plan, shards=shards, tests=tests)
