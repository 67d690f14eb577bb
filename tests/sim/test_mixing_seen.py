"""What the log says about mixing (`inspect.vectors.mixing`) is what the simulator has mixed."""

from functools import reduce

import numpy as np
import pytest
from scipy.sparse import csr_array

from p2pgan.config.exchange import ExchangeConfig, FederatedConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.mixing.averaging import MixingMatrix
from p2pgan.sim.lockstep.exchange import NodewiseExchange
from p2pgan.sim.parallel.ranks import RankNodes
from p2pgan.types import NETS
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import TRAINING, mixing_of

pytestmark = pytest.mark.slow


NODES = 6
ROUNDS = 7

COMMON = {
    "nodes": NODES,
    "iterations": ROUNDS,
    "exchange_every": 1,
    "score": ScoreConfig(samples=20, every=0),
}


def dense(rows):
    return rows.w_MN.toarray()[rows.row_of_N]


@pytest.fixture
def used(monkeypatch):
    """Matrices that the simulator mixes with: in every round that of G, and then that of D."""
    found = []
    mix = RankNodes.mix

    def spy(self, rows, matrix):
        found.append(dense(rows))
        mix(self, rows, matrix)

    monkeypatch.setattr(RankNodes, "mix", spy)
    return found


@pytest.mark.parametrize(
    ("algorithm", "settings"),
    [
        ("standalone", {}),
        ("gossip", {}),
        ("gossip", {"exchange": ExchangeConfig(draw="push", fanout=2), "overlay": "ring"}),
        ("gossip-ind", {}),
        ("gosgd", {"exchange": ExchangeConfig(probability=0.6)}),
        ("push-sum", {"exchange": ExchangeConfig(fanout=2)}),
        ("ad-psgd", {}),
        ("fl-gan", {}),
        ("fl-gan", {"fl": FederatedConfig(fraction=0.5)}),
    ],
    ids=str,
)
def test_the_matrix_of_the_log_is_the_one_that_was_used(simulated, used, algorithm, settings):
    """Of all rounds, and of some."""
    finished = simulated(algorithm=algorithm, **COMMON | settings)
    assert len(used) == (0 if algorithm == "standalone" else 2 * ROUNDS)
    for window in (TRAINING, range(3, 6)):
        seen = {
            net: group
            for group in mixing_of(RunState.read(finished.directory), window)
            for net in group.nets
        }
        for place, net in enumerate(NETS):
            matrices = used[place::2][window.start - 1 : window.stop - 1]
            product = reduce(lambda w, later: later @ w, matrices, np.eye(NODES))
            np.testing.assert_allclose(seen[net].w_NN, product, rtol=0, atol=1e-12)


def test_weights_that_depend_on_the_networks_are_those_of_the_log(simulated, monkeypatch):
    """Each network has its own where they are exchanged apart."""
    found = []
    mix = NodewiseExchange.mix

    def spy(self, nets, rows, *rest):
        found.append(dense(mix(self, nets, rows, *rest)))
        return MixingMatrix(csr_array(found[-1]), np.arange(NODES))

    monkeypatch.setattr(NodewiseExchange, "mix", spy)
    robust = RobustConfig(generator="clipped-gossip:0.1")
    finished = simulated(algorithm="gossip-ind", robust=robust, **COMMON)
    assert 0 < found[0][0].min(where=found[0][0] > 0, initial=1) < 0.5, "some vector was clipped"
    for place, group in enumerate(mixing_of(RunState.read(finished.directory))):
        product = reduce(lambda w, later: later @ w, found[place::2])
        np.testing.assert_allclose(group.w_NN, product, rtol=0, atol=1e-12)
        assert group.notes == ["weights depended on the networks"]
