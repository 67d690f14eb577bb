"""The step that scores a node's networks: measure, build the record, and keep the best ones."""

from pathlib import Path

from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.scoring.sums import SharedReference
from p2pgan.record import schema
from p2pgan.run.plan import RunPlan
from p2pgan.run.results._logged_scores import keep_best, record_of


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
