"""The best checkpoint of a node."""

import math

from p2pgan.gan.checkpoint import Checkpoint, about_of
from p2pgan.run.results.best_checkpoint import BEST, keep_if_best
from tests.run.experiments import experiment


def test_only_a_lower_finite_fid_replaces_it(tmp_path):
    run, kept = experiment(), []
    for iterations, fid in enumerate([5.0, 6.0, 5.0, math.nan, None, 4.0]):
        networks = Checkpoint(vectors=run.first_vectors, run="", node="0", iterations=iterations)
        keep_if_best(run, tmp_path / "last", networks, fid)
        kept.append(about_of(tmp_path / BEST).iterations)
    assert kept == [0, 0, 0, 0, 0, 5]
