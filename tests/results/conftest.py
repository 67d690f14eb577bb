"""A finished run that tests of results share."""

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.sim.lockstep.run import simulate
from tests.plan.experiments import NOWHERE


@pytest.fixture(scope="session")
def finished(tmp_path_factory):
    """Two nodes after 40 iterations."""
    config = RunConfig(nodes=2, iterations=40, device="cpu", score=ScoreConfig(samples=50))
    out = tmp_path_factory.mktemp("runs") / "tiny"
    return simulate(config, NOWHERE, out, lambda simulation: None).directory.path
