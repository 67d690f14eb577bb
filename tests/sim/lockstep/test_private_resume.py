"""A private mixture releases its statistics once, even if the run is extended."""

import pytest
import torch

import p2pgan
from tests.sites import write_shaded


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_finished_mixture_is_not_fitted_again_with_new_noise(tmp_path):
    sites = [write_shaded(tmp_path / name, "dark", 60, side=8) for name in ("north", "south")]
    given = {"privacy": {"epsilon": 50.0}, "score": {"scorer": "random", "samples": 16}}
    run = p2pgan.train(*sites, out=tmp_path / "run", progress=False, **given)
    released = run.sample(8, seed=1)
    extended = p2pgan.simulate(resume=run.path, iterations=2, progress=False)
    torch.testing.assert_close(extended.sample(8, seed=1), released, atol=1e-4, rtol=0)
