"""Lockstep exchanges in which nodes mix one by one, against loops, and as runs."""

from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import SwapConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.plan.prepare import prepare
from p2pgan.record.reader import read
from p2pgan.record.schema import FaultInjected, Scores, VectorMixed
from p2pgan.sim.lockstep.exchange import Attackers, NodewiseExchange, OwnStates
from p2pgan.types import NETS
from tests.sim.lockstep.untrained import small_plan

ARRIVALS = [[1], [], [0, 3], [2]]
CLIPPED = RobustConfig(generator="clipped-gossip")


def experiment_of(**settings):
    return prepare(RunConfig(nodes=4, device="cpu", **settings), Path("no-data-needed"))


def networks(experiment):
    rng = np.random.default_rng(0)
    sizes = {net: experiment.exchanged_size(net) for net in NETS}
    return {
        net: torch.from_numpy(rng.normal(size=(4, size)).astype(np.float32))
        for net, size in sizes.items()
    }


def test_without_lies_it_is_the_product():
    experiment = experiment_of()
    vectors, rows = networks(experiment), mixing_rows(ARRIVALS)
    wanted = {net: matrix.clone() for net, matrix in vectors.items()}
    given = NodewiseExchange(experiment, vectors, OwnStates(experiment)).mix(NETS, rows)
    for net in NETS:
        mix(rows, wanted[net])
        torch.testing.assert_close(vectors[net], wanted[net], rtol=1e-5, atol=1e-6)
    assert given.w_MN.toarray() == pytest.approx(rows.w_MN.toarray()[rows.row_of_N])


def test_only_the_chosen_network_of_the_hostile_member_is_a_lie():
    attack = AttackConfig(kind="scaled", strength=3.0, members=("3",), nets="D")
    experiment = experiment_of(attack=attack)
    vectors = networks(experiment)
    before = {net: matrix.clone() for net, matrix in vectors.items()}
    NodewiseExchange(experiment, vectors, OwnStates(experiment)).mix(NETS, mixing_rows(ARRIVALS))
    for net, factor in (("G", 1.0), ("D", 3.0)):
        x_NE = before[net]  # type: ignore[index]
        wanted_E = (x_NE[2] + x_NE[0] + factor * x_NE[3]) / 3
        torch.testing.assert_close(vectors[net][2], wanted_E)  # type: ignore[index]
        torch.testing.assert_close(vectors[net][3], (x_NE[3] + x_NE[2]) / 2)  # type: ignore[index]


def test_a_node_that_gives_a_discriminator_away_may_lie_and_who_keeps_it_does_not():
    attack = AttackConfig(kind="scaled", strength=3.0, members=("1", "2"))
    liars = Attackers(experiment_of(algorithm="gossip-swap", attack=attack))
    x_NE = torch.ones(4, 5)
    liars.swap("D", x_NE, [1, 0, 2, 3])
    assert x_NE[:, 0].tolist() == [1, 3, 1, 1]


@pytest.mark.slow
def test_in_a_run_a_swapped_lie_arrives(simulated):
    """The only other node gets nothing but it."""
    settings = {"algorithm": "gossip-swap", "nodes": 2, "iterations": 1}
    attack = AttackConfig(kind="scaled", strength=0.0, members=("1",))
    finished = simulated(attack=attack, swap=SwapConfig(kept=0.0), **settings)
    discriminator = load(finished.directory.checkpoint("0"), model("mlp-digits")).vectors["D"]
    assert not discriminator.any()


def test_a_receiver_is_pushed_away_from_the_honest_mean():
    attack = AttackConfig(kind="dissensus", strength=1.0, members=("1",))
    experiment = experiment_of(attack=attack)
    vectors = networks(experiment)
    before_NE = vectors["G"].clone()
    NodewiseExchange(experiment, vectors, OwnStates(experiment)).mix(("G",), mixing_rows(ARRIVALS))
    away_E = before_NE[0] - before_NE[[0, 2, 3]].mean(0)
    torch.testing.assert_close(vectors["G"][0], before_NE[0] + away_E / 2, rtol=1e-4, atol=1e-5)


@pytest.mark.slow
def test_a_run_says_who_was_hostile_and_scores_the_others(simulated):
    attack = AttackConfig(kind="sign-flip", members=("2",))
    finished = simulated(nodes=4, attack=attack, robust=CLIPPED)
    assert finished.summary["hostile"] == ["2"]
    records = list(read(finished.directory.events))
    faults = [record for record in records if isinstance(record.body, FaultInjected)]
    assert [(r.node, r.body.detail) for r in faults] == [("2", "sign-flip of G and D")]  # type: ignore[union-attr]
    assert {r.node for r in records if isinstance(r.body, Scores)} == {"0", "1", "3"}
    lies = [r.body for r in records if isinstance(r.body, VectorMixed) and r.body.peer == "2"]
    assert lies
    assert all(lie.weight is not None and 0 < lie.weight < 0.1 for lie in lies)


def test_several_processes_are_refused(simulated, room):
    def run(ranks):
        simulated("ranks", ranks=ranks, robust=CLIPPED)

    with pytest.raises(ConfigError, match="all nodes in one process"):
        raise room(2).run(run)[0]


def test_only_attackers_forge_their_updates_for_a_coordinator():
    plan = small_plan("algorithm=fl-gan attack.kind=scaled attack.strength=3 attack.nets=D")
    liars, ones = Attackers(plan), {net: torch.ones(3, 5) for net in NETS}
    for net in NETS:
        liars.poison(net, ones[net])
    assert plan.attackers
    assert ones["D"][:, 0].tolist() == [3 if node in plan.attackers else 1 for node in plan.nodes]
    assert (ones["G"] == 1).all()
    assert (liars.without(ones["D"]) == 1).all()
