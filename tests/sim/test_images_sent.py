"""Generated images in a run: who learns from them and when, and what they cost."""

import pytest
import torch

from p2pgan.cli.log_details import extent_of
from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, read_settings
from p2pgan.config.training import ReplayConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.record.reader import read
from p2pgan.record.schema import VectorMixed, VectorSent
from p2pgan.request.traffic_formulas import RunExtent, predict
from p2pgan.sim.parallel.workers import WorkerPool
from p2pgan.types import NETS
from p2pgan.views.summary import RunState
from tests.node.seats import seat_of

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
SAMPLES = {
    "algorithm": "gossip-samples",
    "exchange": ExchangeConfig(fixed_points=False),
    "replay": ReplayConfig(images=10, alone=0.5),
}


def generator(finished):
    return load(finished.directory.checkpoint("0"), PAIR).vectors["G"]


def test_images_are_sent_once_nodes_have_trained_alone(simulated):
    """Of 4 rounds the first passes in silence; a formula knows the rest to the byte."""
    finished = simulated(**SAMPLES)
    bodies = [record.body for record in read(finished.directory.events)]
    sent = [body for body in bodies if isinstance(body, VectorSent)]
    assert sorted(body.round for body in sent) == [2] * 3 + [3] * 3 + [4] * 3
    assert {(tuple(body.nets), body.purpose) for body in sent} == {((), "images")}
    assert sum(isinstance(body, VectorMixed) for body in bodies) == len(sent)
    measured = RunState.read(finished.directory)
    config = config_from(read_settings(finished.directory.run_toml), at="run")
    made = RunExtent(iterations=40, rounds=extent_of(measured).rounds, is_networked=False)
    predicted, tally = predict(config, made)["images"], measured.kinds()["images"]
    assert (tally.messages, tally.payload_bytes) == (predicted.messages, predicted.payload_bytes)


def test_until_then_nodes_train_as_if_alone_and_then_not(simulated):
    """What comes after the last round changes nothing any more."""
    single = simulated("alone", algorithm="standalone")
    late = simulated("late", **SAMPLES | {"replay": ReplayConfig(alone=0.99)})
    early = simulated("early", **SAMPLES)
    assert torch.equal(generator(late), generator(single))
    assert not torch.equal(generator(early), generator(single))


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-ind", "gossip-swap", "fl-gan"])
@pytest.mark.thinned
def test_replay_begins_after_the_first_exchange(simulated, algorithm):
    def ends(iterations, share):
        settings = {"algorithm": algorithm, "iterations": iterations, "exchange_every": 5}
        replay = ReplayConfig(share=share)
        return generator(simulated(f"{iterations} {share}", replay=replay, **settings))

    assert torch.equal(ends(5, 0.5), ends(5, 0.0))
    assert not torch.equal(ends(10, 0.5), ends(10, 0.0))


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-samples"])
def test_daemons_do_what_simulated_nodes_do(algorithm, tmp_path):
    """To the bit, also where the nodes of a simulation are trained by several processes."""
    replay = ReplayConfig(images=10, alone=0.5, share=0.5)
    config = RunConfig(
        algorithm=algorithm, nodes=2, iterations=12, exchange_every=4, device="cpu", replay=replay
    )
    experiment = prepare(config, tmp_path)
    pool = WorkerPool(experiment, experiment.nodes, 2)
    works = [
        CohortWork(experiment, seat_of(node, tmp_path / node), own_cohort(experiment, node))
        for node in experiment.nodes
    ]
    try:
        for round_ in (1, 2, 3):
            if experiment.replays and round_ > 1:
                pool.replay([0, 1])
            pool.train(4)
            for work in works:
                work.train(3)
                assert not work.images(), "amid a round"
                work.train(1)
            sent = [work.images() for work in works]
            assert all(sent) == (algorithm == "gossip-samples" and round_ >= 2)
            if all(sent):
                assert sent == [pool.pack(0, round_), pool.pack(1, round_)]
                for index, data in enumerate(reversed(sent)):
                    pool.take(index, data)
                    came = Arrival(peer="x", exchange="x", nets=(), round=1, data=data)
                    assert works[index].mix(do.Mix(arrivals=(came,))) == {"x": 1.0}
        for index, work in enumerate(works):
            for net in NETS:
                assert work.snapshot()[net] == pool.vectors[net][index].numpy().tobytes()
    finally:
        pool.close()
