"""Completes the settings with what they imply, before any image is read."""

import msgspec

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import ACCURACY, LOSS, OF_SINGLE, RANDOM
from p2pgan.config.values import check
from p2pgan.data.datasets import OWN, kind_of
from p2pgan.errors import ConfigError
from p2pgan.gan.models import USUAL_MODEL, fitting_model, model
from p2pgan.plan.images import resizes_built_in
from p2pgan.plan.own_step import completed
from p2pgan.plan.plan import classes_of
from p2pgan.plan.reading import held_images, with_masks


def with_batch(config: RunConfig) -> RunConfig:
    """Returns `config`, which must name its model, with that model's batch unless it has one."""
    batch_size = config.batch_size or model(config.model or "").batch_size
    return msgspec.structs.replace(config, batch_size=batch_size)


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


def declared_classes(config: RunConfig) -> tuple[str, ...]:
    """Returns the classes that the settings, the overlay file or the user's model declare.

    If a node's labels are numbers, the model gives the class count, because the node may lack
    images of some classes.
    """
    classes = config.classes or classes_of(config.overlay)
    given, pair = held_images(config), model(config.model or "")
    is_numbered = config.data is not None and given is not None and given.is_numbered
    if not classes and is_numbered and pair.outline and config.train.conditional:
        classes = tuple(map(str, range(pair.classes)))
    return classes
