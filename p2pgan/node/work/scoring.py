"""Scores a node's generator; peers and both kinds of coordinator share this code."""

from collections.abc import Mapping, Sequence

from torch import Tensor

from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.gan.scoring.sums import SharedReference
from p2pgan.node.jobs import NodeScores, NodeWork
from p2pgan.node.saving import NodePlace
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import Plan
from p2pgan.protocol import instructions as do
from p2pgan.record.schema import Evaluated, Recognition
from p2pgan.results.gaps import sites_compared
from p2pgan.results.scoring_step import keep_best, record_of
from p2pgan.types import Net


class ScoredWork(NodeWork):
    """Base class for the work of a node that owns a generator and scores it."""

    def __init__(self, plan: Plan, place: NodePlace) -> None:
        self._plan, self._place = plan, place
        self._reference: SharedReference | None = None
        """Statistics of all nodes' test images, once they are known."""

    def learn_of(self, totals: Sequence[do.Total]) -> None:
        self._reference = self._plan.everybody((len(one.nodes), one.data) for one in totals)

    def _score(
        self, networks: Checkpoint, epsilon: float | None, *, has_tests: bool = True
    ) -> NodeScores:
        """Scores the generator in `networks`, saves samples, and keeps the best weights so far.

        Args:
            epsilon: the privacy budget spent so far, or `None` without differential privacy.
            has_tests: whether the node has test images. If not, it is scored only against the
                combined statistics of the other nodes' test images, if those are known.
        """
        plan, place, shared = self._plan, self._place, self._reference
        saved = place.save_samples(plan, networks.generator, networks.iterations)
        compared = sites_compared(plan, networks.generator, networks.iterations)
        if not has_tests and shared is None:
            return NodeScores(samples=0, saved=saved, compared=compared)
        scores = record_of(plan, networks, shared, epsilon, is_result=self.is_result)
        keep_best(plan, place.checkpoint, networks, scores, has_tests=has_tests)
        return NodeScores(
            fid=scores.fid if has_tests else scores.fid_all,
            ms=scores.ms,
            samples=scores.samples,
            epsilon=scores.epsilon,
            fid_all=scores.fid_all,
            images_all=scores.images_all,
            metrics=scores.metrics,
            uncertainty=scores.uncertainty,
            initial_fid=scores.initial_fid,
            saved=saved,
            compared=compared,
            is_single=isinstance(scores, Evaluated),
        )


class CoordinatorWork(ScoredWork):
    """The base class for a coordinator's computations, with the scoring of the global model.

    A coordinator has no training images, so the privacy cost that it reports is its workers'.
    """

    _plan: LoadedPlan

    def _score_model(self, vectors: Mapping[Net, Tensor], iterations: int) -> NodeScores:
        plan, place = self._plan, self._place
        networks = Checkpoint(
            vectors=vectors, run=place.run, node=place.node, iterations=iterations
        )
        epsilon = plan.epsilon(iterations)
        return self._score(networks, epsilon, has_tests=plan.scoring.can_score)


def recognition_of(
    plan: Plan, vectors: Mapping[Net, Tensor], node: str, iterations: int
) -> Recognition | None:
    """Returns a record of how a node's discriminator does on each class.

    Returns:
        The record, or `None` if `score.discriminators` is off or the networks are placeholders.
    """
    if not plan.config.score.discriminators or not isinstance(plan, LoadedPlan):
        return None
    classes = plan.scoring.recognition(vectors["G"], vectors["D"], node)
    return Recognition(
        iterations=iterations, samples=plan.config.score.samples, classes=list(classes)
    )
