"""What a coordinator finds out about its generator."""

from torch import Tensor

from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.node.jobs import NodeScores
from p2pgan.node.saving import NodePlace
from p2pgan.run.experiment import Experiment
from p2pgan.run.keeping import keep_if_best
from p2pgan.run.shared_scores import SharedReference
from p2pgan.types import Net


def scores_of(
    experiment: Experiment,
    seat: NodePlace,
    vector_P: Tensor,
    iterations: int,
    everybody: SharedReference | None = None,
    discriminator_P: Tensor | None = None,
) -> NodeScores:
    """Scores where there are test images, or statistics of the workers'; images of the generator
    are saved without them as well.

    Args:
        experiment: what is run.
        seat: the coordinator's.
        vector_P: the generator.
        iterations: made so far.
        everybody: the workers' test images, once statistics of them are known.
        discriminator_P: kept with the generator, if that is the best so far.
    """
    saved = seat.save_samples(experiment, vector_P, iterations)
    if not experiment.can_score and everybody is None:
        return NodeScores(samples=0, saved=saved)
    real = None if everybody is None else everybody.real
    scores = experiment.score(vector_P, seat.node, real)
    fid = scores.fid if experiment.can_score else scores.fid_all  # there is no other
    vectors: dict[Net, Tensor] = {"G": vector_P}
    if discriminator_P is not None:
        vectors["D"] = discriminator_P
    networks = Checkpoint(vectors=vectors, run=seat.run, node=seat.node, iterations=iterations)
    keep_if_best(experiment, seat.checkpoint, networks, fid)
    return NodeScores(
        fid=fid,
        ms=scores.ms,
        samples=scores.samples,
        epsilon=experiment.epsilon(iterations),
        fid_all=scores.fid_all,
        images_all=None if real is None else real.samples,
        saved=saved,
    )
