"""The settings that each command would store for a new run, which `p2pgan config` shows."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Literal

from p2pgan import image_product
from p2pgan.api import simulation
from p2pgan.comparison.directory import ComparisonDirectory
from p2pgan.comparison.grids import base_of
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat, to_tables, with_settings
from p2pgan.daemon.start.group import with_group
from p2pgan.daemon.start.servers import WHY, server_defaults
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.data.datasets import OWN
from p2pgan.errors import P2PGanError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.paths import PathLike, data_dir, temporary
from p2pgan.plan.components import Clock
from p2pgan.plan.implied import with_batch, with_model
from p2pgan.request.planning import Daemon, Request, choose_settings, plan_run
from p2pgan.request.sources import Sources
from p2pgan.text.notes import Say, unheard

Command = Literal["simulate", "train", "compare", "up", "node"]


def settings_of_new_run(
    sources: Sources,
    command: Command,
    data: Sequence[PathLike],
    say: Say,
    clock: Clock = "lockstep",
) -> tuple[dict[str, Any], dict[str, str]]:
    """Plans a run, and returns its values that differ from `RunConfig()`, and their reasons.

    If the run cannot start here, they are the values that need no images.

    Args:
        data: the paths of the user's images. A daemon has the first, and the others theirs.
        say: is told what the command would warn of.
    """
    request, reasons = _request_of(command, sources, data, say, clock)
    request = replace(request, will_start=False)
    try:
        start = plan_run(request, say, _warnings(say), 0.0 if command == "train" else None)
        config, reasons = start.plan.config, {**reasons, **start.defaults}
        reasons |= dict.fromkeys(start.fitted, "it fits the time limit on this machine")
    except P2PGanError as error:
        chosen = choose_settings(request, unheard)
        config, reasons = _without_images(chosen.config), reasons | chosen.reasons
        is_elsewhere = config.dataset == OWN or isinstance(error, MissingDataError)
        if data or not is_elsewhere:
            say(f"warning: a run with these settings would be refused: {error}")
    values = flat(to_tables(config)) | {"score.scorer": config.scorer}
    plain = flat(to_tables(RunConfig()))
    values = {key: value for key, value in values.items() if value != plain.get(key)}
    usual = dict.fromkeys(values, "it follows from the data, the model or the algorithm")
    return values, usual | reasons | dict.fromkeys(flat(request.sources.given()), "you have set it")


def _request_of(
    command: Command, sources: Sources, data: Sequence[PathLike], say: Say, clock: Clock
) -> tuple[Request, dict[str, str]]:
    """Returns what the command would ask for, and the reasons for the defaults that it brings."""
    if command == "node":
        request = _of_daemon(with_group(sources, say), data)
        values = server_defaults(request.config, request.given) if request.is_new else {}
        config = with_settings(request.config, values)
        return replace(request, config=config), dict.fromkeys(values, WHY)
    if command == "train":
        length = [simulation.LENGTH] if data else []
        return Request.of(sources.with_sites(data), "lockstep", *length), {}
    request = Request.of(sources.with_data(data), "daemons" if command == "up" else clock)
    if command != "compare":
        return request, {}
    base, _ = base_of(request.sources, None, ComparisonDirectory(temporary("compare")))
    final = {"score.final_samples": base.score.final_samples}
    config = with_settings(request.config, final)
    request = replace(request, config=config, is_processor_time=clock == "lockstep")
    return request, dict.fromkeys(final, "a comparison measures the final quality")


def _of_daemon(sources: Sources, data: Sequence[PathLike]) -> Request:
    """Returns the request of a daemon that has met the owners of the other `data`."""
    sites = (
        image_product.surveys_of(sources.with_sites(data).config(), data_dir())
        if len(data) > 1
        else []
    )
    if sites and sources.given().keys().isdisjoint(("nodes", "overlay")):
        sources = sources.with_options(nodes=len(data))
    sources = sources.with_options(data=str(data[0]) if data else None)
    return replace(Request.of(sources, "daemons"), daemon=Daemon("", sites))


def _warnings(say: Say) -> Say:
    return lambda line: say(line) if line.startswith("warning: ") else None


def _without_images(config: RunConfig) -> RunConfig:
    """Returns `config` with the model, batch and period that it gets whatever its images are."""
    config = with_batch(with_model(config))
    if config.exchange_epochs is not None or config.exchange_every:
        return config
    return with_settings(config, {"exchange_every": algorithm(config.algorithm).usual_period})
