"""The measurement of scorers against each other."""

from pathlib import Path

import numpy as np

from p2pgan.data.datasets import load
from tools.studies.scorers import SAMPLES, fids, worse


def test_every_set_has_as_many_images_where_there_are_and_worse_ones_score_worse() -> None:
    sets = worse(load("digits", Path("nowhere")), np.random.default_rng(0))
    few = {"one class missing", "five classes missing", "one class"}
    assert {len(images) for name, images in sets.items() if name not in few} == {SAMPLES}
    found, _ = fids("digits", sets)
    assert found["held against"] < 1e-6 < found["real images"]
    assert min(fid for name, fid in found.items() if name != "held against") == found["real images"]
