"""MD-GAN with hostile workers: what they say and send on is the same in lockstep and as daemons."""

from pathlib import Path

import pytest
import torch

from p2pgan.config.exchange import SplitConfig as Split
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.mixing.coordinator import first_places, moved
from p2pgan.node.md_gan import Parties
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Feedback
from p2pgan.types import COORDINATOR
from tests.node.seats import SEALED, seat_of

pytestmark = pytest.mark.slow


NODES, ROUNDS, EVERY = 5, 3, 2
SETTINGS = {
    "algorithm": "md-gan",
    "nodes": NODES,
    "iterations": ROUNDS * EVERY,
    "exchange_every": EVERY,
    "device": "cpu",
}


def came(data, slot, number=0):
    return Arrival(peer="x", exchange="x.1", nets=(), round=1, data=data, slot=slot, number=number)


def by_daemons(path, **settings):
    """The generator at the end, by the work of all daemons without what lies between them."""
    parties = Parties(prepare(RunConfig(**SETTINGS | settings), Path()))
    workers, draws = parties.plan.nodes, parties.draws()
    coordinator = GeneratorWork(parties, seat_of(COORDINATOR, path / "c"))
    critics = {node: CriticWork(parties, seat_of(node, path / node)) for node in workers}
    places = first_places(workers, NODES, draws)
    for slot, worker in places.items():
        critics[worker].make(slot)
    for done in range(1, ROUNDS * EVERY + 1):
        sent = zip(places, coordinator.generate(list(places)), strict=True)
        said = [(slot, critics[places[slot]].criticise(came(data, slot))) for slot, data in sent]
        coordinator.learn([Feedback(slot=slot, data=one.feedback) for slot, one in said])
        if done % EVERY == 0 and done < ROUNDS * EVERY:
            packed = {slot: critics[worker].pack() for slot, worker in places.items()}
            places = moved(places, workers, draws)
            for slot, (data, steps) in packed.items():
                critics[places[slot]].take(came(data, slot, steps))
    path = coordinator.save(SEALED)
    return load(path, parties.plan.model).vectors["G"]


@pytest.mark.parametrize("rule", ["mean", "median", "krum:1"])
@pytest.mark.parametrize("moments", ["travel", "reset"])
def test_daemons_do_what_lockstep_does(split, tmp_path, rule, moments):
    """Noise, so that every draw has to be the same; one batch, so that all judge the same."""
    settings = {
        "attack": AttackConfig(kind="noise", members=("1",), strength=0.5),
        "robust": RobustConfig(generator=rule),
        "md": Split(batches=1, moments=moments),
    }
    finished = split(**SETTINGS | settings)
    simulated = load(finished.directory.checkpoint(COORDINATOR), model("mlp-digits")).vectors["G"]
    apart = by_daemons(tmp_path / "nodes", **settings)
    torch.testing.assert_close(apart, simulated, rtol=1e-3, atol=1e-4)


@pytest.mark.parametrize("nets", ["G", "D"])
def test_feedback_and_discriminators_are_poisoned_apart(split, nets):
    """Without moves no node gets a hostile worker's discriminator."""
    attack = AttackConfig(kind="sign-flip", members=("1",), nets=nets)
    ends = {}
    for moves in (True, False):
        md = Split(batches=1, moves=moves)
        for name, given in (("clean", AttackConfig()), ("hostile", attack)):
            finished = split(f"{name}-{moves}", **SETTINGS, md=md, attack=given)
            path = finished.directory.checkpoint(COORDINATOR)
            ends[name, moves] = load(path, model("mlp-digits")).vectors["G"]
    assert not torch.equal(ends["clean", True], ends["hostile", True])
    assert torch.equal(ends["clean", False], ends["hostile", False]) == (nets == "D")
