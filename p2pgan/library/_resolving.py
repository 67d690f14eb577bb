"""Hands the sources of a new run's settings to the resolver, and tells the user what it found."""

from dataclasses import replace
from typing import Any

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, flat, read_tables
from p2pgan.data.images.fitting import reading_progress
from p2pgan.data.types import Say
from p2pgan.gan.scoring import resnet
from p2pgan.library.paths import data_dir
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay._group import is_group, listed_in
from p2pgan.run import compatibility
from p2pgan.run._resolver import Resolved, resolve
from p2pgan.run._situation import Situation, Way
from p2pgan.run.defaults import with_settings
from p2pgan.text.escaping import printable


def resolved(config: RunConfig, sources: Sources, way: Way, say: Say, **facts: Any) -> Resolved:
    """Returns the settings of a new run, and gets the pretrained weights that they need.

    Settings that come from an earlier run's `run.toml` get no defaults.

    Args:
        config: the user's settings, which come from `sources`.
        say: is told if the run does without its classes or the best scorer.
        facts: further fields of the run's `Situation`.
    """
    facts = {"given": flat(sources.given())} | facts
    run = Situation(config=config, way=way, data_dir=data_dir(), **facts)
    if is_stored(sources):
        return Resolved(replace(run, config=_without_unfit_pairs(config, sources)))
    if way != "daemon" and (overlay := listed_in(config.overlay)) and is_group(overlay):
        say(f"warning: only `p2pgan node start` reads the settings in {config.overlay}")
    if model_kind(config.model).is_pretrained:
        resnet.fetched(resnet.WEIGHTS, config.model or "")
    with reading_progress(say):
        result = resolve(run, resnet.fetched)
    for line in (*result.warnings, *result.notes):
        say(line)
    return result


def _without_unfit_pairs(config: RunConfig, sources: Sources) -> RunConfig:
    """Drops a stored run's pairs and their last mean, if the user's changes rule pairs out."""
    typed = flat(replace(sources, file=None).given())
    if config.exchange.draw != "pairs" or "exchange.draw" in typed:
        return config
    chosen = algorithm(config.algorithm)
    if chosen.family == "average" and not compatibility.conflicts(config, None, chosen):
        return config
    return with_settings(config, {"exchange.draw": "auto", "final": typed.get("final", "none")})


def is_stored(sources: Sources) -> bool:
    """Returns whether the settings come from the `run.toml` of an earlier run."""
    return sources.file is not None and RUN_TABLE in read_tables(sources.file)


def only_warnings(line: str) -> None:
    """Takes the lines about a run that shows no progress, and issues the warnings among them."""
    if line.startswith("warning: "):
        warn(printable(line))
