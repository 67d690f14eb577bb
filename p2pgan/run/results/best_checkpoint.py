"""Each node's best networks by FID, kept beside its last ones."""

import math
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from p2pgan.errors import CheckpointError
from p2pgan.files import made_whole
from p2pgan.gan.checkpoint import Checkpoint, CheckpointHeader, Rating, about_of, encode
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.experiment import Experiment
from p2pgan.run.plan import RunPlan
from p2pgan.run.results.collapse import failure
from p2pgan.types import COORDINATOR

BEST: Final = "best.safetensors"


def keep_if_best(plan: RunPlan, last: Path, networks: Checkpoint, fid: float | None) -> None:
    """Saves networks beside the checkpoint `last` if they have the node's best FID so far.

    A collapsed generator is never saved. The file holds its own score, so the comparison survives a
    restart. It is not flushed to disk, and a failed write does not stop training.
    """
    if fid is None or not math.isfinite(fid) or not isinstance(plan, Experiment):
        return
    path = last.with_name(BEST)
    if (kept := _kept(plan, path)) is not None and kept[0] <= fid:
        return
    is_gan = plan.model.objective is None
    if is_gan and failure(plan, networks.generator, networks.node, networks.iterations):
        return
    rating = Rating(fid=float(fid), scorer=plan.scorer_name, samples=plan.config.score.samples)
    data = encode(replace(networks, rating=rating), plan.model)
    with (
        suppress(CheckpointError),
        made_whole(path, CheckpointError, outlasts_power_cut=False) as part,
    ):
        part.write_bytes(data)


def _keep_before_divergence(plan: RunPlan, directory: RunDirectory) -> None:
    """Makes the last checkpoint the best one of each node that has none, so that diverged
    networks do not replace the only finite ones."""
    for last in map(directory.checkpoint, plan.generators):
        if last.is_file() and not last.with_name(BEST).exists():
            last.rename(last.with_name(BEST))


def best_summary(plan: RunPlan, directory: RunDirectory) -> dict[str, Any] | None:
    """Returns the summary's `best`: the best checkpoint of any honest node, or `None`."""
    paths = {n: directory.checkpoint(n).with_name(BEST) for n in (COORDINATOR, *plan.honest)}
    kept = {node: rated for node, path in paths.items() if (rated := _kept(plan, path))}
    if not kept:
        return None
    node = min(kept, key=lambda node: kept[node][0])
    fid, about = kept[node]
    path = paths[node].relative_to(directory.path).as_posix()
    return {"node": node, "fid": fid, "iterations": about.iterations, "path": path}


def _kept(plan: RunPlan, path: Path) -> tuple[float, CheckpointHeader] | None:
    """Returns a checkpoint's FID and header, if it was scored with the run's current settings."""
    about = about_of(path)
    if about is None or not isinstance(rating := about.rating, Rating):
        return None
    is_alike = (rating.scorer, rating.samples) == (plan.scorer_name, plan.config.score.samples)
    return (rating.fid, about) if is_alike else None
