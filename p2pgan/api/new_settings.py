"""The settings that each command would store for a new run, which `p2pgan config` shows."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Literal

from p2pgan.api.grids import base_of
from p2pgan.api.group import with_group
from p2pgan.api.paths import PathLike, data_dir, temporary
from p2pgan.api.planning import is_stored, resolved
from p2pgan.api.servers import WHY, server_defaults
from p2pgan.api.sources import Sources
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, to_tables
from p2pgan.data.types import Say
from p2pgan.errors import P2PGanError
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan.defaults import on_one_machine
from p2pgan.plan.prepare import prepare, with_model
from p2pgan.plan.resolver import Resolved
from p2pgan.plan.situation import has_own_images, surveys_of

Command = Literal["simulate", "train", "compare", "up", "node"]


def settings_of_new_run(
    sources: Sources, command: Command, data: Sequence[PathLike], say: Say
) -> tuple[dict[str, Any], dict[str, str]]:
    """Returns the values that a new run would store, where they differ from `RunConfig()`.

    The second result has the reason for each of them.

    Args:
        data: the paths of the user's images. A daemon has the first, and the others theirs.
    """
    sources = with_group(sources, say) if command == "node" else sources
    result, given = _resolved_for(command, sources, data, say), flat(sources.given())
    config = with_model(result.config)
    try:
        if has_own_images(config):
            config = _prepared(config, say)
    except P2PGanError as error:
        if data:  # otherwise the images may be on other machines
            say(f"warning: a run with these settings would be refused: {error}")
    if command == "up":
        config = on_one_machine(config)
    usual = {"batch_size": config.batch_size or model(config.model or "").batch_size}
    if config.exchange_epochs is None:
        usual["exchange_every"] = config.exchange_every or algorithm(config.algorithm).usual_period
    values = flat(to_tables(config)) | usual | {"score.scorer": config.scorer}
    plain = flat(to_tables(RunConfig()))
    values = {key: value for key, value in values.items() if value != plain.get(key)}
    reasons = dict.fromkeys(values, "it follows from the data, the model or the algorithm")
    return values, reasons | dict.fromkeys(given, "you have set it") | result.reasons


def _resolved_for(
    command: Command, sources: Sources, data: Sequence[PathLike], say: Say
) -> Resolved:
    if command == "node":
        facts: dict[str, Any] = {}
        if len(data) > 1:  # the daemons tell each other about their images
            sites = surveys_of(sources.with_sites(data).config(), data_dir())
            facts = {"sites": sites, "has_met": True}
        own: dict[str, Any] = {"data": str(data[0]) if data else None}
        if facts and sources.given().keys().isdisjoint(("nodes", "overlay")):
            own["nodes"] = len(data)
        sources = replace(sources, options={**sources.options, **own})
        result = resolved(sources.config(), sources, "daemon", say, **facts)
        if not is_stored(sources):
            result.take(server_defaults(result.config, flat(sources.given())), WHY)
        return result
    sources = sources.with_sites(data) if command == "train" else sources.with_data(data)
    if command != "compare":
        return resolved(sources.config(), sources, "all nodes", say)
    base, _ = base_of(sources, None, ComparisonDirectory(temporary("compare")))
    result = resolved(base, sources, "all nodes", say)
    if "score.final_samples" not in flat(sources.given()):
        result.reasons["score.final_samples"] = "a comparison measures the final quality"
    return result


def _prepared(config: RunConfig, say: Say) -> RunConfig:
    """Returns the settings with those filled in that follow from reading the images.

    Of the notes on the images, `say` gets the warnings about too few patients.
    """

    def tell(line: str) -> None:
        if line.startswith("warning: ") and "`site.min_patients`" in line:
            say(line)

    return prepare(config, data_dir(), tell).config
