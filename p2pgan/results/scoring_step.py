"""Scores a node's networks for the log, and keeps its best ones beside its last ones."""

import math
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from torch import Tensor

from p2pgan.errors import CheckpointError
from p2pgan.files import made_whole, replace_file
from p2pgan.gan.checkpoint import Checkpoint, about_of, encode
from p2pgan.gan.checkpoint_header import CheckpointHeader, Rating
from p2pgan.gan.scoring.scores import Scores
from p2pgan.gan.scoring.sums import SharedReference, images_min
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.plan.scoring import as_logged, scores_record
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.conclusion import failure
from p2pgan.types import COORDINATOR

BEST: Final = "best.safetensors"


def keep_if_best(plan: Plan, last: Path, networks: Checkpoint, fid: float | None) -> None:
    """Saves `networks` as the node's `best.safetensors` if `fid` is its lowest FID so far.

    `last` is the path of the node's latest checkpoint, in the same folder. A collapsed generator is
    never saved. The file holds its own score, so the comparison survives a restart. It is not
    flushed to disk, and a failed write does not stop training.
    """
    if fid is None or not math.isfinite(fid) or not isinstance(plan, LoadedPlan):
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


def best_summary(plan: Plan, directory: RunDirectory) -> dict[str, Any] | None:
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


def _kept(plan: Plan, path: Path) -> tuple[float, CheckpointHeader] | None:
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


def keep_before_divergence(plan: Plan, directory: RunDirectory) -> None:
    """Renames each node's latest checkpoint to `best.safetensors`, unless that file exists.

    This keeps the only finite weights from being overwritten by diverged ones.
    """
    for last in map(directory.checkpoint, plan.generators):
        if last.is_file() and not last.with_name(BEST).exists():
            replace_file(last, last.with_name(BEST))


# --------------------------------------------------------------------------------------------------
# The scores that a run logs: the same in daemons and in both simulators.


def cover_of(plan: Plan, node: str) -> float:
    """Returns a node's test images as a share of those that hide a single one in a sum.

    Others learn it, so the number is rounded down to a power of two, and a private run has only 0
    and 1. At 0, the node adds nothing to the sum.
    """
    if plan.gives_sums(node):
        return 1.0
    if not isinstance(plan, LoadedPlan) or plan.config.privacy.is_on:
        return 0.0
    count = len(plan.tests.get(node, ()))
    rounded = 1 << (count.bit_length() - 1) if count > 1 else 0
    return rounded / images_min(plan.scoring.scorer.features)


def scores_for_log(
    plan: Plan,
    vector_P: Tensor,
    node: str,
    shared: SharedReference | None,
    *,
    is_result: bool = False,
) -> Scores:
    """Scores a node's generator, and adds the FID from which the run's trend starts.

    Args:
        shared: the pooled statistics of all nodes' test images, if there are any.
        is_result: whether the run ends with this generator, which may then get more draws.
    """
    real = None if shared is None else shared.real
    if not isinstance(plan, LoadedPlan):
        return plan.score(vector_P, node, real)
    scoring = plan.scoring
    scores = (scoring._result_scores if is_result else plan.score)(vector_P, node, real)
    return replace(scores, initial_fid=scoring._initial_fid(node, real))


def record_of(
    plan: Plan,
    networks: Checkpoint,
    shared: SharedReference | None,
    epsilon: float | None,
    *,
    is_result: bool = False,
) -> schema.Scores:
    """Returns `scores_for_log` as a record, whose round the caller fills in."""
    scores = scores_for_log(plan, networks.generator, networks.node, shared, is_result=is_result)
    record = scores_record(scores, shared, iterations=networks.iterations, epsilon=epsilon)
    return as_logged(record, plan.model)


def keep_best(
    plan: Plan, last: Path, networks: Checkpoint, scores: schema.Scores, *, has_tests: bool
) -> None:
    """Saves `networks` beside the checkpoint `last` if `scores` are the node's best so far."""
    is_shared = not has_tests or (plan.config.score.all_sites and scores.nodes_all is not None)
    keep_if_best(plan, last, networks, scores.fid_all if is_shared else scores.fid)
