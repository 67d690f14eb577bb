"""The step that scores a node's networks: measure, build the record, and keep the best ones."""

from dataclasses import replace
from pathlib import Path

from torch import Tensor

from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.scoring.scores import Scores
from p2pgan.gan.scoring.sums import SharedReference
from p2pgan.plan.experiment import Experiment
from p2pgan.plan.plan import RunPlan
from p2pgan.plan.scoring import as_logged, scores_record
from p2pgan.record import schema
from p2pgan.results.best_checkpoint import keep_if_best


def score_and_keep(
    plan: RunPlan,
    networks: Checkpoint,
    last: Path,
    shared: "SharedReference | None",
    epsilon: float | None,
    *,
    has_tests: bool = True,
) -> schema.Scores:
    """Scores a node's generator, and saves its networks if they are its best so far.

    Args:
        networks: the node's current weights.
        last: the path of its latest checkpoint; the best one is saved in the same folder.
        shared: the pooled statistics of all nodes' test images, if there are any.
        epsilon: the privacy budget spent so far, for the record.
        has_tests: whether the node has test images. If not, the FID against `shared` decides.
    Returns:
        The log record of the scores. The caller fills in the round and logs it.
    """
    scores = record_of(plan, networks, shared, epsilon)
    keep_best(plan, last, networks, scores, has_tests=has_tests)
    return scores


# --------------------------------------------------------------------------------------------------
# The scores that a run logs: the same in daemons and in both simulators.


def scores_for_log(
    plan: RunPlan,
    vector_P: Tensor,
    node: str,
    shared: "SharedReference | None",
    *,
    is_result: bool = False,
) -> Scores:
    """Scores a node's generator, and adds the FID from which the run's trend starts.

    Args:
        shared: the pooled statistics of all nodes' test images, if there are any.
        is_result: whether the run ends with this generator, which may then get more draws.
    """
    real = None if shared is None else shared.real
    if not isinstance(plan, Experiment):
        return plan.score(vector_P, node, real)
    scoring = plan.scoring
    scores = (scoring._result_scores if is_result else plan.score)(vector_P, node, real)
    return replace(scores, initial_fid=scoring._initial_fid(node, real))


def record_of(
    plan: RunPlan,
    networks: Checkpoint,
    shared: "SharedReference | None",
    epsilon: float | None,
    *,
    is_result: bool = False,
) -> schema.Scores:
    """Returns `scores_for_log` as a record, whose round the caller fills in."""
    scores = scores_for_log(plan, networks.generator, networks.node, shared, is_result=is_result)
    record = scores_record(scores, shared, iterations=networks.iterations, epsilon=epsilon)
    return as_logged(record, plan)


def keep_best(
    plan: RunPlan, last: Path, networks: Checkpoint, scores: schema.Scores, *, has_tests: bool
) -> None:
    """Saves `networks` beside the checkpoint `last` if `scores` are the node's best so far."""
    is_shared = not has_tests or (plan.config.score.all_sites and scores.nodes_all is not None)
    keep_if_best(plan, last, networks, scores.fid_all if is_shared else scores.fid)
