"""Whether the last step has left all nodes with one generator."""

from dataclasses import replace

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.conclusion import LastNetworks, nodes_apart
from p2pgan.sim.virtual.standin import stand_in


@pytest.fixture(scope="module")
def usual():
    return stand_in(RunConfig(nodes=3, final="average"))


@pytest.mark.parametrize(
    ("settings", "factors", "apart"),
    [
        ({}, (1, 1.004, 1), []),
        ({}, (1, 1.006, 1), ["1"]),
        ({}, (2, 1, 1), ["0"]),
        ({}, (1, 1, 2), ["2"]),
        ({}, (1, 1), []),
        ({"codec.format": "int8"}, (1, 1.02, 1), []),
        ({"codec.format": "int8"}, (1, 1.04, 1), ["1"]),
        ({"exchange.draw": "pairs"}, (1, 1.001, 1), ["1"]),
        ({"allow_disconnected": True}, (1, 2, 1), []),
        ({"attack.kind": "noise"}, (1, 2, 1), []),
        ({"robust.generator": "clipped-gossip"}, (1, 2, 1), []),
    ],
)
def test_nodes_that_end_away_from_the_majority_are_named(usual, tmp_path, settings, factors, apart):
    plan = replace(usual, config=with_settings(usual.config, settings))
    directory = RunDirectory(tmp_path)
    for node, factor in zip(plan.nodes, factors, strict=False):
        vectors = {"G": factor * (1 + plan.first_vectors["G"])}
        networks = Checkpoint(vectors=vectors, run="", node=node, iterations=1)
        save(directory.checkpoint(node), networks, plan.model)
    assert nodes_apart(plan, LastNetworks(directory, plan.model), plan.nodes) == apart
