"""The first record of a log, with what it may tell of the nodes' images."""

from collections.abc import Sequence
from statistics import fmean
from typing import Final, Literal

import msgspec
import numpy as np

from p2pgan.data.catalog import LABELS
from p2pgan.data.datasets import OWN
from p2pgan.mixing.weights import power_of_two
from p2pgan.record.schema import RunStarted, Shard
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.run.summary import run_started

SLOW_SCORERS: Final = ("inception", "resnet18")
"""A daemon that scored real images with them at its start would keep its peers waiting."""


def first_record(
    design: RunPlan,
    time: Literal["virtual"] | None = None,
    *,
    node: str | None = None,
    is_anew: bool = False,
) -> RunStarted:
    """As `run_started`, with the shards and the FID of real images.

    Args:
        design: what is run.
        time, is_anew: as in the record.
        node: the daemon whose log it is; `None`: a simulation of all nodes.
    """
    record = run_started(design.config, time, is_anew=is_anew)
    if not isinstance(design, Experiment):
        return record
    nodes = [one for one in design.shards if node in (None, one)]
    shards = {one: _shard(design, one) for one in nodes}
    names = None
    if any(shard.classes for shard in shards.values()):
        data = design.dataset
        known = design.own_classes or design.class_names or LABELS.get(data.name)
        names = list(known or map(str, range(data.classes)))
    is_worker = node is not None and not design.system.is_owner(node)
    is_scored = node is None or not (is_worker or design.config.scorer in SLOW_SCORERS)
    is_scored = is_scored and not design.config.privacy.is_on  # ε would not cover it
    scored = design.system.peers(nodes) if time else nodes
    real_fid = _real_fid(design, scored) if is_scored and design.scoring.can_score else None
    return msgspec.structs.replace(record, shards=shards, class_names=names, real_fid=real_fid)


def _shard(experiment: Experiment, node: str) -> Shard:
    config, data, shard = experiment.config, experiment.dataset, experiment.shards[node]
    if (config.dataset == OWN or config.privacy.is_on) and not config.site.share_classes:
        counted = experiment.counted(node)
        return Shard(images=power_of_two(counted) if counted else None, is_private=True)
    counts = np.bincount(data.labels[shard], minlength=data.classes).tolist()
    has_classes = data.classes > 1 or any(experiment.own_classes)
    return Shard(images=len(shard), classes=counts if has_classes else None)


def _real_fid(experiment: Experiment, nodes: Sequence[str]) -> float:
    """Against the same test images as the generators."""
    scored = [node for node in nodes if node in experiment.generators and node in experiment.tests]
    if not scored:
        return experiment.score_real().fid
    real_KCHW = experiment.scoring.real_images(experiment.config.score.samples)
    return fmean(
        experiment.scoring.score_images(real_KCHW, experiment.scoring.reference_of(n)).fid
        for n in scored
    )
