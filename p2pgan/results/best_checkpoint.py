"""Each node's best networks by FID, kept beside its last ones."""

import math
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from p2pgan.errors import CheckpointError
from p2pgan.files import made_whole
from p2pgan.gan.checkpoint import Checkpoint, CheckpointHeader, Rating, about_of, encode
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.plan import RunPlan
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.collapse import failure
from p2pgan.system.files import replace_file
from p2pgan.types import COORDINATOR

BEST: Final = "best.safetensors"


def keep_if_best(plan: RunPlan, last: Path, networks: Checkpoint, fid: float | None) -> None:
    """Saves `networks` as the node's `best.safetensors` if `fid` is its lowest FID so far.

    `last` is the path of the node's latest checkpoint, in the same folder. A collapsed generator is
    never saved. The file holds its own score, so the comparison survives a restart. It is not
    flushed to disk, and a failed write does not stop training.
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


def best_summary(plan: RunPlan, directory: RunDirectory) -> dict[str, Any] | None:
    """Describes the run's checkpoint with the lowest FID, for `summary.json`.

    Returns its node, FID, iterations and path, or `None` if there is none. Simulated attackers are
    left out.
    """
    paths = {n: directory.checkpoint(n).with_name(BEST) for n in (COORDINATOR, *plan.honest)}
    kept = {node: rated for node, path in paths.items() if (rated := _kept(plan, path))}
    if not kept:
        return None
    node = min(kept, key=lambda node: kept[node][0])
    fid, about = kept[node]
    path = paths[node].relative_to(directory.path).as_posix()
    return {"node": node, "fid": fid, "iterations": about.iterations, "path": path}


def _kept(plan: RunPlan, path: Path) -> tuple[float, CheckpointHeader] | None:
    """Returns the FID and header stored in the checkpoint at `path`.

    Returns `None` if it has no FID, or one from another scorer or sample count than the run's.
    """
    about = about_of(path)
    if about is None or not isinstance(rating := about.rating, Rating):
        return None
    is_alike = (rating.scorer, rating.samples) == (plan.scorer_name, plan.config.score.samples)
    return (rating.fid, about) if is_alike else None


# --------------------------------------------------------------------------------------------------
# Keeps the last sound networks of a run that has diverged.


def keep_before_divergence(plan: RunPlan, directory: RunDirectory) -> None:
    """Renames each node's latest checkpoint to `best.safetensors`, unless that file exists.

    This keeps the only finite weights from being overwritten by diverged ones.
    """
    for last in map(directory.checkpoint, plan.generators):
        if last.is_file() and not last.with_name(BEST).exists():
            replace_file(last, last.with_name(BEST))
