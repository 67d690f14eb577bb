"""What the log says about mixing is what became of the nodes' numbers, whatever happened to them.

No node trains, so that what a node holds in the end is its row of the effective mixing matrix times
what all held at the start. The simulator knows nothing of that matrix.
"""

import numpy as np
import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.gan.checkpoint import load
from p2pgan.record.reader import read
from p2pgan.sim.virtual.standin import stand_in
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import mixing_of

pytestmark = pytest.mark.slow


FAULTS = {
    "train": "none",
    "speeds": "lognormal:0.5",
    "latency_s": "uniform:0.01,0.1",
    "loss": 0.1,
    "duplication": 0.05,
    "reordering": 0.1,
    "crash": 0.002,
    "restart_s": 0.2,
}


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-ind", "gosgd", "push-sum", "ad-psgd"])
def test_numbers_that_no_node_trains_are_mixed_by_the_matrix_of_the_log(virtual, algorithm):
    settings = {
        "algorithm": algorithm,
        "nodes": 6,
        "iterations": 200,
        "seed": 3,
        "daemon": DaemonConfig(checkpoint_every=1),
    }
    finished = virtual(made_up=FAULTS, **settings)
    kinds = {record.kind for record in read(finished.directory.events)}
    assert {"checkpoint_restored", "vector_mixed"} <= kinds
    assert ("vector_returned" in kinds) == (algorithm == "push-sum")
    bundles = mixing_of(RunState.read(finished.directory))
    design = stand_in(RunConfig(**settings))
    for group in bundles:
        assert group.notes == []
        for net in group.nets:
            ends = [load(finished.directory.checkpoint(n), design.model) for n in group.nodes]
            held_NP = np.stack([end.vectors[net].numpy() for end in ends])
            start_NP = np.stack([design.optimum(node, net).numpy() for node in group.nodes])
            np.testing.assert_allclose(group.w_NN @ start_NP, held_NP, rtol=0, atol=2e-6)
