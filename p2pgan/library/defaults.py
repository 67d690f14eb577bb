"""The best known defaults for the keys that the user of a new run leaves unset."""

import json
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import DINO, RANDOM
from p2pgan.config.toml import RUN_TABLE, config_from, flat, read_tables, to_tables, value_of
from p2pgan.config.training import SamplesConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.hardware import Hardware, cores, threads_of_calls
from p2pgan.gan.models import model
from p2pgan.gan.scoring import dino, resnet
from p2pgan.gan.scoring.resnet import fetched
from p2pgan.library.paths import data_dir
from p2pgan.library.remarks import warn
from p2pgan.library.sources import Sources
from p2pgan.mixing.algorithms import algorithm
from p2pgan.run.defaults import (
    _WHOLE_SWAPS,
    KEYS,
    Shell,
    _against_parts,
    best_settings,
    with_settings,
)
from p2pgan.run.images import Say
from p2pgan.run.prepare import with_model
from p2pgan.text.escaping import shell_word
from p2pgan.text.wording import names_text

if TYPE_CHECKING:
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.grid import Grid

SAMPLED_NODES: Final = 32
"""Nodes that save samples: as many as the dashboard shows."""

_PIXEL_COST: Final = "which needs no download but makes less realistic images in the same time"


def open_settings(
    config: RunConfig, sources: Sources, shell: Shell, say: Say = warn
) -> dict[str, Any]:
    """Returns tuned default values, by dotted key, for the settings that the user left unset.

    The result is empty if the settings come from an earlier run's `run.toml`. Pretrained weights
    that the defaults need are downloaded; if that fails, `say` gets a warning and a fallback is
    used. `shell` says whether the command starts all nodes or only one.
    """
    if sources.file is not None and RUN_TABLE in read_tables(sources.file):
        return {}
    given = flat(sources.given())
    tuned = best_settings(config, given, shell, data_dir())
    best = _with_weights(tuned, say)
    if model_kind(tuned.get("model")).has_parts and best["model"] != tuned["model"]:
        # The fallback is a model that sites average, which has other defaults.
        fallback: dict[str, Any] = {
            key: best[key] for key in ("model", "score.scorer") if key in best
        }
        changed = with_settings(config, fallback)
        best = fallback | best_settings(changed, given, shell, data_dir())
    if shell == "all nodes" and (keys := _against_parts(config, tuned, data_dir())):
        say(
            f"warning: with this value of {names_text(keys)}, the run cannot train a `parts-` "
            f"model, which makes the best images; it trains `{best.get('model')}`"
        )
    if model_kind(config.model).is_pretrained:
        fetched(resnet.WEIGHTS, config.model or "")
    if shell == "one node" and config.defaults == "best" and "daemon.threads" not in given:
        chosen = model(with_model(with_settings(config, best)).model or "")
        threads = threads_of_calls(
            chosen, config.batch_size or chosen.batch_size, Hardware(cores())
        )
        if threads > 1:
            best["daemon.threads"] = threads
    return best


def _with_weights(best: dict[str, Any], say: Say) -> dict[str, Any]:
    """Downloads the pretrained weights that the default settings `best` need.

    Returns `best`, in which a model or scorer whose download failed is replaced by one that needs
    no download.
    """
    kind = model_kind(best.get("model"))
    substitutes = (
        ("model", kind.is_pretrained, resnet.WEIGHTS, kind.in_family("pixel").name, _PIXEL_COST),
        (
            "score.scorer",
            best.get("score.scorer") == DINO,
            dino.WEIGHTS,
            RANDOM,
            "whose FID shows only large differences",
        ),
    )
    for key, needy, file, other, cost in substitutes:
        try:
            if needy:
                fetched(file, best[key])
        except ConfigError as error:
            say(f"warning: this run falls back to `{key}={other}`, {cost}: {error}")
            best = best | {key: other}
    return best


def held_back(config: RunConfig, sources: Sources, best: Mapping[str, Any]) -> str:
    """Returns a tip that lists `--set` options for better images, or "" if there are none.

    They are tuned defaults that `p2pgan node start` does not apply on its own, because all nodes
    must agree on them.

    Args:
        config: the user's settings.
        sources: where those settings come from.
        best: the tuned defaults that the node does apply.
    """
    wanted = best_settings(config, flat(sources.given()), "all nodes", data_dir())
    keys = [key for key in wanted if wanted[key] != best.get(key)]
    keys = [key for key in keys if not key.startswith(("score.", "final"))]
    keys = ["algorithm"] if "algorithm" in keys else keys
    texts = {k: wanted[k] if isinstance(wanted[k], str) else json.dumps(wanted[k]) for k in keys}
    options = " ".join(f"--set {shell_word(f'{key}={text}')}" for key, text in texts.items())
    return options and f"for better images, add these options at every node: {options}"


def fresh(config: RunConfig, sources: Sources, shell: Shell, say: Say = warn) -> RunConfig:
    """Returns `config` with tuned defaults filled in for the settings that the user left unset."""
    best = open_settings(config, sources, shell, say)
    is_open = config.samples == SamplesConfig() and "samples.nodes" not in flat(sources.given())
    if best and is_open and shell == "all nodes":
        best["samples.nodes"] = SAMPLED_NODES
    return with_settings(config, best)


def new_run_values(sources: Sources) -> dict[str, Any]:
    """Returns the settings that a new simulation would use, where they differ from `RunConfig()`.

    They include both the user's values and the tuned defaults, by dotted key.
    """
    config = with_model(fresh(sources.config(), sources, "all nodes"))
    chosen = {
        "batch_size": config.batch_size or model(config.model or "").batch_size,
        "score.scorer": config.scorer,
    }
    if config.exchange_epochs is None:
        chosen["exchange_every"] = config.exchange_every or algorithm(config.algorithm).usual_period
    values, plain = flat(to_tables(config)) | chosen, flat(to_tables(RunConfig()))
    return {key: value for key, value in values.items() if value != plain.get(key)}


def fresh_base(
    base: RunConfig,
    grid: "Grid",
    sources: Sources,
    directory: "ComparisonDirectory",
    say: Say = warn,
) -> RunConfig:
    """Returns the settings common to a comparison's runs, with tuned defaults filled in.

    A tuned default is used only if it is the same for every run in `grid`. If `directory` already
    holds a comparison, its stored values are kept.
    """
    from p2pgan.comparison.grid import plan

    given = {*flat(sources.given()), *grid.vary, "algorithm"}
    if directory.is_there:
        there = config_from(directory.read().base, at=str(directory.compare_toml))
        open_keys = ("defaults", "revision", *(KEYS if base.defaults == "best" else ()))
        return with_settings(
            base, {key: value_of(there, key) for key in open_keys if key not in given}
        )
    cells = [planned for planned in plan(base, grid) if planned.cell.seed == grid.seeds[0]]
    if sources.file is not None and RUN_TABLE in read_tables(sources.file):
        return base
    if unread := sources.unread_by_all(
        with_settings(one.config, best_settings(one.config, given, "all nodes", data_dir()))
        for one in cells
    ):
        say(f"warning: {unread}")
    first, *others = (best_settings(cell.config, given, "all nodes", data_dir()) for cell in cells)
    common = {
        key: value for key, value in first.items() if all(o.get(key) == value for o in others)
    }
    if model_kind(
        common.get("model")
    ).has_parts:  # a run that swaps needs these, and the others ignore them
        common |= {key: value for key, value in _WHOLE_SWAPS.items() if key not in given}
    if any(("classes" in best) != ("classes" in common) for best in (first, *others)):
        common.pop("train.conditional", None)
        common.pop("train.projection", None)
    return with_settings(base, _with_weights(common, warn))
