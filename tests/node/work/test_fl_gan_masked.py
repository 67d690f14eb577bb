"""FL-GAN's two sides where updates are masked, on real networks."""

import dataclasses
from os import urandom

import msgspec
import numpy as np
import pytest
from msgspec.structs import replace

from p2pgan.config.exchange import FederatedConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.errors import RemoteProtocolError
from p2pgan.mixing.secure_keys import AgreementKeys
from p2pgan.node.wire import NodeKeys
from p2pgan.node.work.fl_gan import (
    MaskedModelWork,
    MaskedUpdateWork,
    MaskingGroup,
    ModelWork,
    UpdateWork,
)
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.types import NETS
from tests.node.seats import seat_of

CONFIG = RunConfig(
    algorithm="fl-gan",
    nodes=4,
    iterations=12,
    exchange_every=4,
    partition="quantity:1.0",
    device="cpu",
    score=ScoreConfig(samples=50),
)


def experiment_of(tmp_path, **fl):
    settings = FederatedConfig(secure=True, **fl)
    return prepare(msgspec.structs.replace(CONFIG, fl=settings), tmp_path)


def arrival(peer, data, slot=0, round_=1):
    return Arrival(
        peer=peer, exchange=f"{peer}.{slot}", nets=NETS, round=round_, data=data, slot=slot
    )


def model_of(coordinator):
    snapshot = coordinator.snapshot()
    return b"".join(snapshot[net] for net in NETS)


def floats(data):
    return np.frombuffer(data, dtype="<f4")


class Team:
    """A coordinator and all workers, without what lies between them."""

    def __init__(self, experiment, tmp_path):
        self.plan = experiment
        self.coordinator = MaskedModelWork(experiment, seat_of("coordinator", tmp_path / "c"))
        self.workers = {
            node: MaskedUpdateWork(experiment, seat_of(node, tmp_path / node))
            for node in experiment.nodes
        }

    def train(self, iterations=4):
        model = arrival("coordinator", model_of(self.coordinator))
        for worker in self.workers.values():
            worker.adopt(model)
            worker.train(iterations)

    def unmask(self, lost=""):
        """All questions of a round; the weights, and the masked updates.

        Args:
            lost: the worker that does not answer the second question.
        """
        answers = [arrival(node, worker.pack()[0]) for node, worker in self.workers.items()]
        updates = []
        for slot in (1, 2, 3):
            told = self.coordinator.relay(answers)
            answers = [
                arrival(node, self.workers[node].mask(arrival("c", data, slot))[0], slot)
                for node, data in told.items()
                if slot < 2 or node != lost
            ]
            updates = answers if slot == 2 else updates
        return self.coordinator.unmask(updates, answers), updates


@pytest.mark.sampled
@pytest.mark.parametrize(
    "fl", [{}, {"send": "deltas"}, {"momentum": 0.5}, {"weighting": "uniform"}], ids=str
)
@pytest.mark.parametrize("lost", ["", "2"])
def test_the_next_model_is_that_of_updates_in_the_open(tmp_path, fl, lost):
    """Up to the rounding of fixed point; and what is sent looks like nothing."""
    experiment = experiment_of(tmp_path, **fl)
    team = Team(experiment, tmp_path)
    plain = ModelWork(experiment, seat_of("coordinator", tmp_path / "plain"))
    for _ in range(2):
        team.train()
        packed = {node: UpdateWork.pack(worker)[0] for node, worker in team.workers.items()}
        in_the_open = [arrival(node, data, 2) for node, data in packed.items() if node != lost]
        wanted = plain.average(in_the_open)
        weights, masked = team.unmask(lost)
        assert weights == pytest.approx(wanted)
        difference = floats(model_of(team.coordinator)) - floats(model_of(plain))
        assert np.abs(difference).max() < 2e-6
        for update in masked:
            own = np.frombuffer(update.data, "<i4").astype(np.float64)
            told = np.corrcoef(own, floats(packed[update.peer]))[0, 1]
            assert abs(told) < 5 / np.sqrt(len(own))


def test_a_worker_whose_networks_have_diverged_says_so_and_nothing_else(tmp_path):
    team = Team(experiment_of(tmp_path), tmp_path)
    team.train(1)
    worker = team.workers["0"]
    worker._own("G")[0] = float("nan")
    introduction, images = worker.pack()
    assert images == 0
    with pytest.raises(RemoteProtocolError):
        worker.mask(arrival("coordinator", introduction, 1))


def test_what_is_beyond_the_limit_is_clipped_and_counted(tmp_path):
    team = Team(experiment_of(tmp_path, secure_limit=2.0), tmp_path)
    team.train(1)
    for worker in team.workers.values():
        worker._own("G")[:3] = 5.0
    counts = []
    mask = MaskedUpdateWork.mask

    for worker in team.workers.values():

        def counted(relayed, worker=worker):
            data, clipped = mask(worker, relayed)
            counts.append(clipped)
            return data, clipped

        worker.mask = counted  # type: ignore[method-assign]
    team.unmask()
    assert sorted(counts) == [0] * 8 + [3] * 4
    assert floats(model_of(team.coordinator))[:3].tolist() == pytest.approx([2.0] * 3)


@pytest.mark.parametrize("send", ["weights", "deltas"])
def test_a_mean_that_one_worker_has_spoilt_is_not_taken(tmp_path, send):
    """The round can be played again from the same model."""
    team = Team(experiment_of(tmp_path, send=send), tmp_path)
    team.train(1)
    team.unmask()
    team.train(1)
    before = model_of(team.coordinator)
    team.workers["2"]._own("G").mul_(1000.0)
    with pytest.raises(RemoteProtocolError, match="`norm`"):
        team.unmask()
    assert model_of(team.coordinator) == before
    team.train(1)
    team.unmask()
    assert model_of(team.coordinator) != before


def test_a_question_of_another_round_is_not_answered(tmp_path):
    team = Team(experiment_of(tmp_path), tmp_path)
    team.train(1)
    told = team.coordinator.relay([arrival(n, w.pack()[0]) for n, w in team.workers.items()])
    with pytest.raises(RemoteProtocolError, match="has not prepared"):
        team.workers["0"].mask(arrival("coordinator", told["0"], 1, round_=2))


def test_workers_with_keys_need_those_of_all_others(tmp_path):
    experiment = experiment_of(tmp_path)
    team = Team(experiment, tmp_path)
    secrets = {node: urandom(32) for node in experiment.nodes}
    public = {node: AgreementKeys(secret).public for node, secret in secrets.items()}
    for node in experiment.nodes:
        keys = NodeKeys(secret=secrets[node], public_of=public.get)
        seat = dataclasses.replace(seat_of(node, tmp_path / node), keys=keys)
        team.workers[node] = MaskedUpdateWork(experiment, seat)
    team.train(1)
    weights, _ = team.unmask()
    assert len(weights) == 4
    del public["3"]
    team.train(1)
    with pytest.raises(RemoteProtocolError, match="the public key of worker `3`"):
        team.unmask()


def test_workers_that_there_are_not_are_refused(tmp_path):
    """A coordinator can put any number into a roster."""
    circle = MaskingGroup(experiment_of(tmp_path), "run")
    identity = circle.identity(NodeKeys(secret=urandom(32), public_of=lambda node: None))
    assert identity is not None
    with pytest.raises(RemoteProtocolError, match="has only 4"):
        circle.weights([1, 5])
    with pytest.raises(RemoteProtocolError, match="has only 4"):
        identity.public_of(5)


def test_workers_that_were_given_different_models_tell_nothing(tmp_path):
    """Else one could be given the model, and the others one that they learn nothing from."""
    team = Team(experiment_of(tmp_path), tmp_path)
    model = arrival("coordinator", model_of(team.coordinator))
    for node, worker in team.workers.items():
        data = bytes(len(model.data)) if node == "2" else model.data
        worker.adopt(replace(model, data=data))
        worker.train(1)
    with pytest.raises(RemoteProtocolError, match="cannot decrypt"):
        team.unmask()
