"""Hands the sources of a new run's settings to the resolver, and tells the user what it found."""

from contextlib import suppress
from typing import Any

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, flat, read_tables, to_tables
from p2pgan.errors import P2PGanError
from p2pgan.gan.models import model
from p2pgan.gan.scoring import resnet
from p2pgan.library.paths import data_dir
from p2pgan.library.sources import Sources
from p2pgan.mixing.algorithms import algorithm
from p2pgan.run._resolver import Resolved, resolve
from p2pgan.run._situation import Situation, Way, has_own_images
from p2pgan.run.images import Say
from p2pgan.run.prepare import prepare, with_model


def resolved(config: RunConfig, sources: Sources, way: Way, say: Say, **facts: Any) -> Resolved:
    """Returns the settings of a new run, and gets the pretrained weights that they need.

    Settings that come from an earlier run's `run.toml` get no defaults.

    Args:
        config: the user's settings, which come from `sources`.
        say: is warned of each fallback to a weaker model or scorer.
        facts: further fields of the run's `Situation`.
    """
    given = flat(sources.given())
    run = Situation(config=config, given=given, way=way, data_dir=data_dir(), **facts)
    if is_stored(sources):
        return Resolved(run)
    if model_kind(config.model).is_pretrained:
        resnet.fetched(resnet.WEIGHTS, config.model or "")
    result = resolve(run, resnet.fetched)
    for line in result.warnings:
        say(line)
    return result


def is_stored(sources: Sources) -> bool:
    """Returns whether the settings come from the `run.toml` of an earlier run."""
    return sources.file is not None and RUN_TABLE in read_tables(sources.file)


def settings_of_new_run(
    sources: Sources, way: Way, say: Say, **facts: Any
) -> tuple[dict[str, Any], dict[str, str]]:
    """Returns the values that a new run would store, where they differ from `RunConfig()`.

    The second result has the reason for each of them.
    """
    result = resolved(sources.config(), sources, way, say, **facts)
    config = with_model(result.config)
    if has_own_images(config):
        with suppress(P2PGanError):  # the images may be on other machines
            config = prepare(config, data_dir()).config
    usual = {"batch_size": config.batch_size or model(config.model or "").batch_size}
    if config.exchange_epochs is None:
        usual["exchange_every"] = config.exchange_every or algorithm(config.algorithm).usual_period
    values = flat(to_tables(config)) | usual | {"score.scorer": config.scorer}
    plain, given = flat(to_tables(RunConfig())), flat(sources.given())
    values = {key: value for key, value in values.items() if value != plain.get(key)}
    reasons = dict.fromkeys(values, "it follows from the data, the model or the algorithm")
    return values, reasons | dict.fromkeys(given, "you have set it") | result.reasons
