"""Checks a run's settings, gathers its images, and deals them out to the nodes of its overlay."""

import secrets
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import msgspec
import numpy as np

from p2pgan import image_product
from p2pgan.config.image_form import ratio_of
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig, asks_for_limit
from p2pgan.config.scorers import ACCURACY, LOSS, OF_SINGLE, RANDOM
from p2pgan.config.training import TrainConfig
from p2pgan.config.values import check
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import OWN, Dataset, RunImages, Split, has_own, kind_of
from p2pgan.data.partition import check_shards, partition
from p2pgan.errors import ConfigError
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.losses import loss
from p2pgan.gan.model import Model
from p2pgan.gan.models import USUAL_MODEL, fitting_model, model
from p2pgan.guarantee import check_unit
from p2pgan.mixing.algorithms import Algorithm, algorithm
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import is_family
from p2pgan.pixels import Indices
from p2pgan.plan import compatibility
from p2pgan.plan.batches import PrivacyCost, over_budget, with_noise
from p2pgan.plan.compatibility import of_coordinator_without_images, refuse
from p2pgan.plan.components import Choices, Clock
from p2pgan.plan.images import (
    by_node,
    check_small,
    drawn_by_content,
    for_scores,
    named,
    numbered,
    resizes_built_in,
    shared_images,
    site_names,
    with_plan,
    without_images,
)
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import with_schedule
from p2pgan.plan.own_step import completed, plan_class, streams_of
from p2pgan.plan.plan import classes_of, model_of, overlay_of
from p2pgan.plan.reading import (
    can_stretch,
    check_apart,
    check_masks,
    has_secrets,
    held_images,
    patient_limit,
    with_masks,
)
from p2pgan.plan.systems import system_of
from p2pgan.plan.validation import (
    check_buffer,
    check_enough,
    check_fits,
    check_privacy,
    check_settings,
)
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.notes import Say, unheard


def on_cpu(
    config: RunConfig,
    data_dir: Path,
    say: Say = unheard,
    *,
    is_coordinator: bool = False,
    clock: Clock | None = None,
    stored: Sequence[Split] | None = None,
) -> LoadedPlan:
    """Checks the settings, and returns the run with its images, before it is given a device."""
    chosen = algorithm(config.algorithm)
    asked = config = _before_reading(config, clock)
    if is_coordinator and chosen.has_coordinator:
        config, overlay, images = _for_coordinator(config, chosen, data_dir, say)
    else:
        config, overlay, images = _gathered(config, chosen, data_dir, say, stored)
    config, chosen = with_schedule(config, chosen, overlay)
    pair = model_of(config)
    shards = [training for training, _ in images.sites.values()]
    resolved = _on_overlay(config, chosen, overlay, shards, clock)
    if config.privacy.is_on:
        resolved = _with_privacy(resolved, pair, images.dataset, shards)
    if has_secrets(config) and config.uses_labels and not _with_classes(asked).classes:
        choices = tuple(dict.fromkeys([*config.privacy.from_images, "classes"]))
        privacy = msgspec.structs.replace(resolved.privacy, from_images=choices)
        resolved = msgspec.structs.replace(resolved, privacy=privacy)
    return plan_class(pair)(
        resolved,
        chosen,
        overlay,
        pair,
        images.dataset,
        {node: training for node, (training, _) in images.sites.items()},
        images.whole,
        tests={node: tests for node, (_, tests) in images.sites.items() if tests is not None},
        own_classes=images.classes,
        streams=streams_of(asked, overlay.nodes) if pair.step == "own" else {},
        secret=secrets.randbits(256) if has_secrets(config) else None,
    )


def _before_reading(config: RunConfig, clock: Clock | None) -> RunConfig:
    """Returns `config` with its model and batch, after the checks that need nothing else."""
    loss(config.train.loss)
    config = with_model(config)
    check_masks(config)
    pair = model(config.model or "")
    side = pair.image_shape[-1]
    check(config.size in (None, side), "size", f"{side}, the image size of the model", config.size)
    aspect, expected = config.site.aspect, "`1:1`, unless a built-in generator learns your images"
    check(ratio_of(aspect) == 1 or can_stretch(config), "site.aspect", expected, aspect)
    compatibility.check(config, clock)
    return msgspec.structs.replace(config, batch_size=config.batch_size or pair.batch_size)


def _on_overlay(
    config: RunConfig,
    chosen: Algorithm,
    overlay: Overlay,
    shards: list[Indices],
    clock: Clock | None,
) -> RunConfig:
    """Checks the settings against the overlay and the shards, and fills in the open ones."""
    pair, batch_size = model_of(config), config.batch_size or 1
    check_settings(config, chosen, pair, overlay, shards)
    resolved = msgspec.structs.replace(
        config,
        nodes=len(overlay.nodes),
        exchange_every=_exchange_every(config, batch_size, shards),
        exchange_epochs=None,
        train=_resolved_training(config, chosen, pair),
    )
    compatibility.check(resolved, clock, chosen)
    check_buffer(resolved, chosen)
    if pair.kind.slots and not chosen.is_pooled:
        _check_room(pair, len(overlay.nodes), chosen)
    return resolved


def check_without_images(config: RunConfig, shards: list[Indices]) -> None:
    """Raises what `prepare` would for the settings of daemons with such shards of any images."""
    config, chosen = _before_reading(config, "daemons"), algorithm(config.algorithm)
    if has_own(config):
        check_apart(config)
    overlay = overlay_of(config, chosen)
    config, chosen = with_schedule(config, chosen, overlay)
    config = _on_overlay(config, chosen, overlay, shards, "daemons")
    if config.privacy.is_on:
        check_privacy(config, model_of(config))


def check_images(config: RunConfig, data_dir: Path) -> None:
    """Reads and splits a run's images in silence, and raises what `prepare` would for them."""
    config = with_model(config)
    batch_size = config.batch_size or model(config.model or "").batch_size
    config = msgspec.structs.replace(config, batch_size=batch_size)
    _gathered(config, algorithm(config.algorithm), data_dir, unheard)


def _resolved_training(config: RunConfig, chosen: Algorithm, pair: Model) -> TrainConfig:
    """Returns `config.train` with the learning rates of a user's model or single network filled in.

    Gradient tracking and FedProx are turned off if the algorithm does not average networks.
    """
    train = config.train
    if pair.step == "own":  # a `Task` has its own optimizers
        return train
    if pair.objective is not None:
        rate = float(adam_of(train, pair, "G").learning_rate)
        train = msgspec.structs.replace(train, learning_rate=rate)
    elif pair.outline and train.learning_rate is None:
        train = msgspec.structs.replace(
            train,
            learning_rate_g=train.learning_rate_g or float(pair.learning_rate),
            learning_rate_d=train.learning_rate_d or float(pair.learning_rate),
        )
    if not chosen.reads("train.tracking"):  # without averaging, there is no drift to correct
        train = msgspec.structs.replace(train, tracking=False, proximal=0.0)
    return train


def _with_privacy(
    config: RunConfig, pair: Model, data: Dataset, shards: list[Indices]
) -> RunConfig:
    """Checks the differential-privacy settings, and converts a target ε to a noise level.

    The noise is set for the smallest of `shards`, which hold each node's image indices. Without
    shards, as at a coordinator, `config` is returned unchanged.
    """
    check_privacy(config, pair)
    if not shards:
        return config
    check_unit(config, data)
    units, batch = min(len(np.unique(data.patients_of(one))) for one in shards), config.batch_size
    check(
        (batch or 0) <= units,
        "--batch-size",
        f"a batch size of at most {units}, the fewest images (or patients) that any node has",
        batch,
    )
    given, config = config.privacy, with_noise(config, units)
    cost = PrivacyCost.of(config).epsilon(units, config.iterations)
    # Otherwise the daemon's privacy ledger enforces the budget.
    is_planned = given.epsilon is not None or config.dataset != OWN
    if given.budget is not None and cost > given.budget and is_planned:
        raise over_budget(cost, config)
    return config


def _check_room(pair: Model, nodes: int, chosen: Algorithm) -> None:
    """Raises `ConfigError` unless a model with a slot for each site fits the number of nodes."""
    most = pair.sites[1]
    if nodes > most:
        raise ConfigError(
            expected=f"at most {most} nodes for the model `{pair.name}`",
            got=str(nodes),
            at="--nodes",
            hint="take fewer nodes, or leave `model` unset",
        )
    if chosen.swapped and nodes < most:
        raise ConfigError(
            message=f"the rotation waits for a site for each of the {most} parts of "
            f"`{pair.name}`, but there are only {nodes}",
            at="model",
            hint=f"use the model `{pair.kind.with_slots(nodes).name}`",
        )


def with_model(config: RunConfig) -> RunConfig:
    """Returns the configuration with `model` set, and conditional if the generator takes labels.

    Raises:
        ConfigError: if the model is unknown, or a user's model does not fit the images in memory.
    """
    config, given = with_masks(config), held_images(config)
    kind = OWN if config.data is not None else kind_of(config.dataset)
    pair = model(
        config.model or (USUAL_MODEL[kind] if given is None else fitting_model(given.shapes))
    )
    if pair.completion is not None and not pair.step:
        pair = completed(pair, config)
    if pair.objective is not None:
        named = config.score.scorer
        check(
            named in (None, *OF_SINGLE),
            "score.scorer",
            "no scorer (a single network is scored by its loss)",
            named,
        )
        scorer = ACCURACY if pair.objective.classifies else LOSS
        score = msgspec.structs.replace(config.score, scorer=scorer)
        return msgspec.structs.replace(config, model=pair.name, score=score)
    if given is not None and pair.outline and (others := given.shapes - {pair.image_shape}):
        raise ConfigError(
            message=f"the generator makes images of shape {pair.image_shape}, but those in `data` "
            f"have shape {min(others)}",
            at=pair.place,
            hint="resize the images or, if the output is flat, set `image_shape` in `p2pgan.Model`",
        )
    conditional = config.train.conditional or pair.needs_labels
    train = msgspec.structs.replace(config.train, conditional=conditional)
    config = msgspec.structs.replace(config, model=pair.name, train=train)
    if config.score.scorer is None and resizes_built_in(config):  # its own takes only its shape
        score = msgspec.structs.replace(config.score, scorer=RANDOM)
        return msgspec.structs.replace(config, score=score)
    return config


def _with_classes(config: RunConfig) -> RunConfig:
    """Returns `config` with `classes` filled in from the overlay file or the user's model.

    If a node's labels are numbers, the model gives the class count, because the node may lack
    images of some classes.
    """
    classes = config.classes or classes_of(config.overlay)
    given, pair = held_images(config), model(config.model or "")
    is_numbered = config.data is not None and given is not None and given.is_numbered
    if not classes and is_numbered and pair.outline and config.train.conditional:
        classes = tuple(map(str, range(pair.classes)))
    return msgspec.structs.replace(config, classes=classes)


Gathered = tuple[RunConfig, Overlay, RunImages]
"""The configuration with its image-dependent keys set, the overlay, and every node's images."""


def _gathered(
    config: RunConfig,
    chosen: Algorithm,
    data_dir: Path,
    say: Say,
    stored: Sequence[Split] | None = None,
) -> Gathered:
    """Loads the images of all nodes, from their own data sets or from a common one."""
    if has_own(config):
        return _from_own(config, chosen, say, stored)
    return _from_shared(config, chosen, data_dir, say, stored)


def _from_shared(
    config: RunConfig, chosen: Algorithm, data_dir: Path, say: Say, stored: Sequence[Split] | None
) -> Gathered:
    """Loads one data set and splits it into a shard for each node."""
    pair = model_of(config)
    images = shared_images(config, pair.image_shape, data_dir, say, stored)
    config = with_plan(config, images)
    names = images.classes
    if pair.kind.is_site_model and not config.classes:  # only reading a file tells its classes
        names = names or images.dataset.class_names
    if config.train.conditional and names:
        config = msgspec.structs.replace(config, classes=names)
        pair = model_of(config)
    elif config.train.conditional and pair.outline:
        pair = pair.with_classes(images.dataset.classes)
    assert config.batch_size is not None
    check_fits(pair, images.dataset, config, config.batch_size)
    is_blind = config.partition.partition(":")[0] in ("iid", "quantity")
    expected = "`iid` or `quantity:ALPHA`, since the data have no classes to split by"
    check(is_blind or images.dataset.targets is None, "--partition", expected, config.partition)
    fewest = _fewest_images(config, pair)
    check_enough(config, images.dataset, fewest)
    overlay = overlay_of(config, chosen)
    rng = stream(config.seed, EVERYONE, "partition")
    shards = partition(system_of(config).partition, images.dataset.labels, len(overlay.nodes), rng)
    if has_secrets(config):
        shards = _private_shards(config, images.dataset, len(shards))
    check_shards(shards, fewest, overlay.nodes)
    sites = {node: (shard, None) for node, shard in zip(overlay.nodes, shards, strict=True)}
    images = _protected(config, replace(images, sites=sites), say)
    check_shards([shard for shard, _ in images.sites.values()], fewest, overlay.nodes)
    return config, overlay, images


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


def _from_own(
    config: RunConfig, chosen: Algorithm, say: Say, stored: Sequence[Split] | None
) -> Gathered:
    """Loads a separate data set for each node; returns the settings, overlay and images."""
    batch_size = config.batch_size or 1
    config = _with_classes(config)
    images = image_product.own_images(config, model(config.model or "").image_shape, say, stored)
    images = _for_outputs(config, images)
    if images.sites and config.nodes is None and is_family(config.overlay):
        config = msgspec.structs.replace(config, nodes=len(images.sites))
    overlay = overlay_of(config, chosen)
    images = replace(images, sites=system_of(config).separate_sites(images.sites))
    images = by_node(images, overlay.nodes, at=config.dataset)
    config = named(config, images, say)
    check_fits(model_of(config), images.dataset, config, batch_size)
    images = _protected(config, images, say)
    # A time limit may yet take back a large batch, so the warning goes by the small one.
    smallest = msgspec.structs.replace(config, batch_size=_fewest_images(config, model_of(config)))
    check_small(smallest, {node: shard for node, (shard, _) in images.sites.items()}, say)
    return config, overlay, images


def _protected(config: RunConfig, images: RunImages, say: Say) -> RunImages:
    """Returns `images` with only those in each shard that `site.min_patients` lets it train on."""
    if patient_limit(config) == 1 and not (asks_for_limit(config) or model_of(config).sites):
        return images
    nodes = tuple(images.sites)
    is_alone = config.dataset == OWN or len(nodes) == 1
    names = dict.fromkeys(nodes, "") if is_alone else site_names(config, nodes)
    shards = {names[node]: shard for node, (shard, _) in images.sites.items()}
    classes = images.classes or config.classes or images.dataset.class_names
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


def _for_coordinator(config: RunConfig, chosen: Algorithm, data_dir: Path, say: Say) -> Gathered:
    """Loads a coordinator's test images, if there are any. It needs no training images."""
    shape = model(config.model or "").image_shape
    if has_own(config):
        config = _with_classes(config)
        images = _for_outputs(config, for_scores(config, shape, say))
        config = msgspec.structs.replace(named(config, images, say), dataset=OWN)
    else:
        try:
            return _from_shared(config, chosen, data_dir, say, None)
        except MissingDataError as error:
            say(f"this coordinator does not score: {error.message or error.got}, at {error.at}")
            images = without_images(kind_of(config.dataset), shape)
    overlay = overlay_of(config, chosen)
    run = Choices(config, chosen)
    refuse(of_coordinator_without_images(run), run)
    check_fits(model_of(config), images.dataset, config, config.batch_size or 1)
    return config, overlay, images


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


def _exchange_every(config: RunConfig, batch_size: int, shards: Sequence[np.ndarray]) -> int:
    """Returns the number of iterations between two exchanges.

    `exchange_epochs` is converted using the mean shard size, so that all nodes get the same number.
    A mixture makes no passes over its images, and their number is private.
    """
    if config.exchange_epochs is None or model_kind(config.model).is_fitted:
        return config.exchange_every or algorithm(config.algorithm).usual_period
    mean_size = sum(len(shard) for shard in shards) / len(shards)
    return max(1, round(config.exchange_epochs * mean_size / batch_size))
