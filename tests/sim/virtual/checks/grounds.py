"""A made-up cluster for an invariant to inspect, in which nothing runs."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.phases import Phase
from p2pgan.sim.virtual.checks.invariant import Ground, OutageHistory
from p2pgan.sim.virtual.standin import stand_in


def ground_of(now, down="", **settings):
    """Three neighbors that have trained since time 0, except those that are `down`."""
    design = stand_in(RunConfig(**{"algorithm": "gossip", **settings}, nodes=3, overlay="complete"))
    living = [node for node in design.nodes if node not in down]
    machines = {node: Mock(PeerMachine, phase=Phase.TRAINING) for node in design.nodes}
    world = SimpleNamespace(
        timeline=SimpleNamespace(now=now),
        neighbors={node: design.overlay.neighbors(node) for node in design.nodes},
        members={
            node: Mock(machine=one, statistics=one.statistics) for node, one in machines.items()
        },
        network=SimpleNamespace(is_busy=lambda node, peer: False),
        living=living,
        is_living=living.__contains__,
        is_up=living.__contains__,
        is_suspended=lambda node: False,
        iteration_s=lambda node: 2.0,
    )
    weather = OutageHistory(design.nodes, 0.0)
    return Ground(
        world=world, plan=design, weather=weather, story=Mock(), replay="", followed=design.nodes
    )


def finding(complaint):
    """Expects a check to fail with these words, or to pass if there are none."""
    return pytest.raises(CheckFailed, match=complaint) if complaint else nullcontext()
