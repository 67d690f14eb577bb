"""Tiny runs in virtual time."""

from pathlib import Path

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.sim.virtual.run import simulate

NOWHERE = Path("no-data-needed")


@pytest.fixture
def virtual(tmp_path):
    """Runs three nodes for 40 iterations in 4 rounds, unless told otherwise."""

    def run(name="run", on_progress=lambda progress: None, replayed=None, made_up=None, **settings):
        defaults = {
            "algorithm": "gossip",
            "nodes": 3,
            "iterations": 40,
            "exchange_every": 10,
            "device": "cpu",
            "score": ScoreConfig(samples=50, every=0),
            "virtual": VirtualConfig(**(made_up or {})),
        }
        config = RunConfig(**defaults | settings)
        return simulate(config, NOWHERE, tmp_path / name, on_progress, name=replayed)

    return run
