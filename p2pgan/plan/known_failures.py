"""Warns before a run trains if runs like it are known to fail, and names the remedy."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import numpy as np
from msgspec.structs import replace

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import OWN, SITES
from p2pgan.errors import P2PGanError
from p2pgan.gan.models import is_single
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.compatibility import conflicts
from p2pgan.plan.components import Clock
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.prepare import prepare_all, with_model
from p2pgan.record.verdict import class_skew, minds_skew

SKEW_MAX: Final = 0.3
"""The `class_skew` above which averaging fails (`docs/methods/algorithms.md`)."""

_AVERAGING: Final = ("average", "sum-weights", "push-sum", "pairwise", "federated")
"""The families of algorithms in which a discriminator learns from one node's images at a time."""

_REMEDIES: Final = ("gossip-swap", "gossip-samples")


def is_at_risk(config: RunConfig) -> bool:
    """Returns whether a run with these settings would fail if its nodes held different classes.

    It reads no images. `config` must name its model.
    """
    chosen, source = ALGORITHMS.get(config.algorithm), config.dataset.partition(":")[0]
    is_plain = minds_skew(config.model) and not is_single(config.model)
    is_averaged = chosen is not None and chosen.family in _AVERAGING
    is_mended = config.train.tracking or config.replay.share
    may_differ = source == SITES or (source != OWN and config.partition != "iid")
    return is_plain and is_averaged and may_differ and not is_mended


def foreseen_failure(config: RunConfig, asked: RunConfig, clock: Clock, data_dir: Path) -> str:
    """Does as `failure_warning` for a run whose images have not been read yet."""
    with suppress(P2PGanError):  # the run's start reports it, with its notes on the images
        if config.virtual.train == "networks" and is_at_risk(with_model(config)):
            return failure_warning(prepare_all(config, data_dir), asked, clock)
    return ""


def failure_warning(plan: Experiment, asked: RunConfig, clock: Clock) -> str:
    """Returns a warning if the run averages plain GANs over very unlike nodes; else nothing.

    `asked` has the settings before the defaults, since a remedy gets its own.
    """
    config, data = plan.config, plan.dataset
    if not (is_at_risk(config) and plan.shards):
        return ""
    counts = [np.bincount(data.labels[own], minlength=data.classes) for own in plan.shards.values()]
    if class_skew(np.array(counts)) <= SKEW_MAX:
        return ""
    asked = replace(asked, model=config.model)
    names = [
        f"`{name}`"
        for name in _REMEDIES
        if not conflicts(replace(asked, algorithm=name), clock, ALGORITHMS[name])
    ]
    remedy = (
        f"use the algorithm {' or '.join(names)}" if names else "see `docs/methods/algorithms.md`"
    )
    return (
        f"warning: this run will probably fail: its nodes hold very different classes, and "
        f"`{config.algorithm}` cannot average `{config.model}` over such nodes; {remedy}"
    )
