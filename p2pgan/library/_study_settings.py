"""The settings of a study: those that a new one gets, and those that each site chooses."""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from typing import Any, Final

from p2pgan.config._model_kind import model_kind
from p2pgan.config._windows import COMMON_READING
from p2pgan.config.run import RunConfig
from p2pgan.errors import DataError, P2PGanError
from p2pgan.gan.models import model
from p2pgan.library._resolving import resolved
from p2pgan.library.paths import data_dir
from p2pgan.library.sources import Sources
from p2pgan.run._min_patients import NoLargeClassError, small_sites, trained_classes
from p2pgan.run._resolver import Resolved
from p2pgan.run._situation import check_folders, surveys_of
from p2pgan.run.defaults import with_settings
from p2pgan.run.experiment import Experiment
from p2pgan.run.images import Say, own_images, unheard
from p2pgan.run.prepare import check_images
from p2pgan.study._classes import are_classes, offered_classes, with_classes
from p2pgan.study._families import slots_for
from p2pgan.study._families.turns import is_long_enough, turn_iterations

OF_MACHINES: Final = ("data", "device", "daemon", "engine", "log", "site", "start_from")
"""Keys and tables that every site decides for itself."""


def is_local(key: str) -> bool:
    """Returns whether a site stores the setting for itself."""
    is_of_site = key.partition(".")[0] in (*OF_MACHINES, "privacy") or key == "train.precision"
    return is_of_site and key != "data"


def is_free(key: str) -> bool:
    """Returns whether a site can choose the setting, whatever the terms of its study are."""
    return is_local(key) and key not in COMMON_READING


def resolved_study(sources: Sources, data: str | None, sites: int, say: Say) -> Resolved:
    """Returns the settings for a new study, with defaults tuned to the founding site's `data`.

    `sites` is the number of sites that the study begins with.
    """
    config = with_settings(sources.config(), {"data": data})
    result = resolved(config, sources, "study", say, room=partial(slots_for, sites))
    result.run = replace(result.run, config=with_settings(result.config, {"score.shared": False}))
    result.reasons["score.shared"] = "the sites of a study share no statistics of their images"
    if line := sources.unread(result.config, "study"):
        say(line)
    return result


def own_classes(config: RunConfig, data: str | None) -> tuple[str, ...]:
    """Returns the classes that a site brings to a study that gathers them.

    Every member learns them with the site's name, so they lack those that the site leaves out.

    Raises:
        DataError: if they may be patients, or if all are too small. Bringing none would take the
            classes from all other sites.
    """
    unnamed = with_settings(with_classes(config, ()), {"data": data})
    surveys, is_strict = surveys_of(unnamed, data_dir()), config._has.checked_classes
    if not config.classes:
        check_folders(unnamed, surveys, data_dir())
    found = tuple(sorted({name for survey in surveys for name in survey.labels}))
    classes = found if is_strict else offered_classes(surveys)
    if not (classes and are_classes(classes)):
        return ()
    try:
        alone = with_settings(with_classes(unnamed, classes), {"nodes": 1})
        check_images(alone, data_dir())
        images = own_images(alone, model(config.model or "").image_shape, unheard)
    except NoLargeClassError:
        if is_strict:
            raise
        return ()
    except P2PGanError:  # preparing the site reports it
        return classes
    return trained_classes(alone, images.dataset, classes)


def check_may_drop_classes(config: RunConfig) -> None:
    """Raises `DataError` if a site that brings no classes is too small to cost a study its own."""
    if config.site._pools and any(small_sites(with_classes(config, ()))):
        raise DataError(
            message="the study has classes, but this site has none, and is too small to take them "
            "from the others (`site.min_patients`)",
            at="--data",
            hint="label the images, or ask the founder for a study with `train.conditional=false`",
        )


def founding_classes(
    config: RunConfig, given: Mapping[str, Any], data: str | None
) -> tuple[str, ...]:
    """Returns the classes that the founder brings, if the new study gathers those of its sites."""
    is_open = given.keys().isdisjoint(("classes", "train.conditional", "start_from"))
    is_gathered = is_open and model_kind(config.model).traits.gathers_classes
    return own_classes(config, data) if is_gathered else ()


def rounds_of(
    plan: Experiment, given: Mapping[str, Any], sites: int, fitting: float
) -> tuple[int, int, bool]:
    """Returns a new study's iterations, those of a round, and whether alike sites rotate.

    `fitting` is the number of iterations that fit into the study's minutes; 0 if it has none.
    """
    wanted, every = round(fitting) or plan.config.iterations, plan.exchange_every
    rotates = plan.model.kind.suits_rotation and "algorithm" not in given
    if rotates and given.keys().isdisjoint(("exchange_every", "exchange_epochs")):
        every = turn_iterations(wanted, sites)
    iterations = every * max(2, round(fitting / every)) if fitting else wanted
    return iterations, every, rotates and is_long_enough(iterations, sites, every)
