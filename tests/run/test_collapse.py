"""The word on generators that make one image only, or none."""

import math
from pathlib import Path

import pytest

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.inspect.summary import summarise
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.collapse import collapse_warnings
from p2pgan.run.prepare import prepare


def test_collapsed_and_diverged_generators_are_named_and_untrained_ones_are_not(tmp_path):
    experiment, directory = prepare(RunConfig(nodes=4), Path()), RunDirectory(tmp_path)
    for node, factor in {"0": 1.0, "1": 0.01, "2": math.nan}.items():
        vectors = {net: factor * vector for net, vector in experiment.first_vectors.items()}
        saved = Checkpoint(vectors=vectors, run="r", node=node, iterations=0)
        save(directory.checkpoint(node), saved, experiment.model)
    assert collapse_warnings(experiment, directory, 1)[:2] == [
        "nodes that diverged (no finite score): `2`",
        "collapsed, making nearly one image only: `1`",
    ]


def test_a_coordinator_that_steps_too_far_is_warned_of(tmp_path):
    settings = {"algorithm": "fl-gan", "nodes": 2, "iterations": 1, "fl": {"step_size": 1e30}}
    with pytest.warns(UserWarning, match="try `fl.step_size=1`"):
        run = p2pgan.simulate(**settings, defaults="plain", out=tmp_path / "run", progress=False)
    assert {*run.summary["warnings"]} <= {*summarise(RunDirectory(run.path)).warnings}
