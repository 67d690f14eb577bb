"""Members that only pretend to train, in lockstep."""

from pathlib import Path

import pytest
import torch

from p2pgan.config.robust import AttackConfig
from p2pgan.config.run import RunConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.plan.prepare import prepare
from p2pgan.record.reader import read
from p2pgan.record.schema import FaultInjected, RoundFinished

pytestmark = pytest.mark.slow


SETTINGS = {"nodes": 2, "iterations": 3, "exchange_every": 3, "device": "cpu"}
RIDER = AttackConfig(kind="free-rider", members=("1",))


def generator(finished):
    return load(finished.directory.checkpoint("0"), model("mlp-digits")).vectors["G"]


def test_half_of_what_one_has_learnt_is_left_where_the_other_learns_nothing(simulated):
    alone = generator(simulated("alone", algorithm="standalone", **SETTINGS))
    start = prepare(RunConfig(**SETTINGS), Path()).initial_rows(1)["G"][0]
    finished = simulated("fl", algorithm="fl-gan", attack=RIDER, **SETTINGS)
    torch.testing.assert_close(generator(finished), (start + alone) / 2, rtol=1e-4, atol=1e-6)


def test_the_log_says_who_and_knows_no_losses(simulated):
    records = list(read(simulated(attack=RIDER, **SETTINGS).directory.events))
    losses = {r.node: r.body.loss_g for r in records if isinstance(r.body, RoundFinished)}
    assert losses["0"] is not None
    assert losses["1"] is None
    faults = [(r.node, r.body.fault) for r in records if isinstance(r.body, FaultInjected)]
    assert faults == [("1", "attack")]
