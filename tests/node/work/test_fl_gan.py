"""FL-GAN's two sides on real networks."""

import msgspec
import numpy as np
import pytest
from msgspec import structs

from p2pgan.compression.formats import words
from p2pgan.config.exchange import ExchangeConfig, FederatedConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig, TrainConfig
from p2pgan.gan.checkpoint import load
from p2pgan.gan.tasks import Losses
from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.node.saving import Resumption, SealedState
from p2pgan.node.work.fl_gan import AsyncModelWork, ModelWork, UpdateWork
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.sim.lockstep.fl_gan import Federation
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks
from p2pgan.types import NETS
from tests.node.seats import seat_of
from tests.sim.lockstep.untrained import small_plan

CONFIG = RunConfig(
    algorithm="fl-gan",
    nodes=3,
    iterations=12,
    exchange_every=4,
    device="cpu",
    score=ScoreConfig(samples=50),
)


def experiment_of(tmp_path, **changes):
    return prepare(msgspec.structs.replace(CONFIG, **changes), tmp_path)


def arrival(peer, data):
    return Arrival(peer=peer, exchange=f"{peer}.1", nets=NETS, round=1, data=data)


def model_of(coordinator):
    snapshot = coordinator.snapshot()
    return b"".join(snapshot[net] for net in NETS)


def floats(data):
    return np.frombuffer(data, dtype="<f4")


class Team:
    """A coordinator and all workers, without what lies between them."""

    def __init__(self, experiment, tmp_path):
        self.plan = experiment
        self.path = tmp_path / "coordinator" / "checkpoint.safetensors"
        self.coordinator = ModelWork(experiment, seat_of("coordinator", self.path))
        self.workers = {
            node: UpdateWork(experiment, seat_of(node, tmp_path / node))
            for node in experiment.nodes
        }

    def play_round(self, iterations=4):
        model, updates = model_of(self.coordinator), []
        for node, worker in self.workers.items():
            worker.adopt(arrival("coordinator", model))
            worker.train(iterations)
            data, images = worker.pack()
            assert images == len(self.plan.shards[node])
            updates.append(arrival(node, data))
        return self.coordinator.average(updates)


@pytest.mark.always
@pytest.mark.parametrize("send", ["weights", "deltas"])
@pytest.mark.parametrize("moments", ["stay", "travel", "reset"])
def test_rounds_are_those_of_lockstep(tmp_path, send, moments):
    """Everybody trains and takes the mean, whatever is sent."""
    experiment = experiment_of(
        tmp_path,
        fl=FederatedConfig(send=send, weighting="uniform"),
        exchange=ExchangeConfig(moments=moments),
    )
    team, cohort = Team(experiment, tmp_path), experiment.cohort(experiment.nodes)
    for _ in range(3):
        team.play_round()
        if moments == "reset":
            cohort.forget()
        cohort.train(4)
        for net in NETS:
            mix(mixing_rows([range(3)] * 3), cohort.exchanged[net])
    for net in NETS:
        mean = cohort.exchanged[net][0].numpy()
        np.testing.assert_allclose(
            floats(team.coordinator.snapshot()[net]), mean, rtol=1e-3, atol=2e-5
        )


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["median", "krum:0", "geometric-median", "centred-clipping"])
@pytest.mark.parametrize("send", ["weights", "deltas"])
def test_rounds_with_robust_rules_are_those_of_lockstep(tmp_path, send, rule):
    """Whatever is sent; with momentum, moments that travel, and another rule for the other net."""
    experiment = experiment_of(
        tmp_path,
        fl=FederatedConfig(send=send, momentum=0.5),
        exchange=ExchangeConfig(moments="travel"),
        partition="quantity:1.0",
        robust=RobustConfig(generator=rule, discriminator="trimmed-mean:1"),
    )
    team, cohort = Team(experiment, tmp_path), experiment.cohort(experiment.nodes)
    shares = RankNodes(Ranks(Alone()), 3)
    federation = Federation(experiment, shares, cohort.exchanged)
    for _ in range(3):
        team.play_round()
        weights = federation.select()
        cohort.train(4)
        for net in NETS:
            federation.average(net, weights)
    for net in NETS:
        mean = cohort.exchanged[net][0].numpy()
        np.testing.assert_allclose(
            floats(team.coordinator.snapshot()[net]), mean, rtol=1e-3, atol=2e-5
        )


@pytest.mark.parametrize("send", ["weights", "deltas"])
def test_a_hostile_worker_sends_poison_whatever_it_is_asked_for(tmp_path, send):
    """The network that the coordinator makes of it is the one with its signs flipped."""
    attack = AttackConfig(kind="sign-flip", members=("1",), nets="D")
    experiment = experiment_of(tmp_path, fl=FederatedConfig(send=send), attack=attack)
    team = Team(experiment, tmp_path)
    worker, model = team.workers["1"], model_of(team.coordinator)
    worker.adopt(arrival("coordinator", model))
    worker.train(4)
    truth = b"".join(words(worker.row.cohort.vectors[net][0]) for net in NETS)
    size = experiment.model.generator.size
    came = floats(worker.pack()[0]) + (floats(model) if send == "deltas" else 0)
    np.testing.assert_allclose(came[:size], floats(truth)[:size], atol=1e-6)
    np.testing.assert_allclose(came[size:], -floats(truth)[size:], atol=1e-6)


def test_a_free_rider_sends_back_what_it_got(tmp_path):
    attack = AttackConfig(kind="free-rider", members=("1",))
    experiment = experiment_of(tmp_path, attack=attack)
    team = Team(experiment, tmp_path)
    for node, is_same in (("0", False), ("1", True)):
        model = model_of(team.coordinator)
        team.workers[node].adopt(arrival("coordinator", model))
        losses = team.workers[node].train(4)
        assert np.isnan(losses).all() == is_same
        assert (team.workers[node].pack()[0] == model) == is_same


def test_weights_follow_from_the_shards(tmp_path):
    experiment = experiment_of(tmp_path, partition="quantity:1.0")
    weights = Team(experiment, tmp_path).play_round(1)
    sizes = {node: len(shard) for node, shard in experiment.shards.items()}
    assert len({*sizes.values()}) > 1
    for node in experiment.nodes:
        assert weights[f"{node}.1"] == pytest.approx(sizes[node] / sum(sizes.values()))


def test_a_round_that_was_cut_short_does_not_spoil_the_next(tmp_path):
    """A worker that is late drops what it trained, and takes the newer model."""
    experiment = experiment_of(tmp_path, exchange=ExchangeConfig(moments="reset"))
    team = Team(experiment, tmp_path)
    worker = team.workers["0"]
    worker.adopt(arrival("coordinator", model_of(team.coordinator)))
    worker.train(3)
    team.play_round()
    team.play_round()


@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_a_coordinator_goes_on_where_it_was_saved(tmp_path, moments):
    experiment = experiment_of(
        tmp_path, fl=FederatedConfig(momentum=0.5), exchange=ExchangeConfig(moments=moments)
    )
    team = Team(experiment, tmp_path)
    team.play_round()
    path = team.coordinator.save(SealedState(machine=b"where", draws=()).encode())
    saved = Resumption.read(path, experiment.model)
    assert saved.sealed.machine == b"where"
    assert saved.checkpoint.iterations == 4
    again = ModelWork(experiment, seat_of("coordinator", path, saved))
    assert model_of(again) == model_of(team.coordinator)
    updates = [arrival("1", model_of(again))]
    assert team.coordinator.average(updates) == again.average(updates) == {"1.1": 1.0}
    assert model_of(again) == model_of(team.coordinator)
    assert model_of(again) != updates[0].data, "it has momentum"


def test_where_nobody_knows_the_shards_workers_say_what_they_have(tmp_path):
    settings = msgspec.structs.replace(CONFIG, dataset="own", model="mlp-digits")
    experiment = prepare(settings, tmp_path, is_coordinator=True)
    coordinator = ModelWork(experiment, seat_of("coordinator", tmp_path / "model"))
    model = model_of(coordinator)
    told = {"0": 30, "1": 60, "new": 10, "liar": 0}
    updates = [
        structs.replace(arrival(peer, model), number=images) for peer, images in told.items()
    ]
    weights = coordinator.average(updates)
    counts = {"0.1": 30, "1.1": 60, "new.1": 10, "liar.1": 1}
    assert weights == pytest.approx({name: count / 101 for name, count in counts.items()})


def test_where_all_know_the_shards_a_worker_s_word_counts_nothing(tmp_path):
    coordinator = ModelWork(experiment_of(tmp_path), seat_of("coordinator", tmp_path / "model"))
    model = model_of(coordinator)
    updates = [structs.replace(arrival(peer, model), number=10**9 * int(peer)) for peer in "01"]
    assert list(coordinator.average(updates).values()) == pytest.approx([0.5, 0.5], abs=1e-3)


def test_the_coordinator_scores_and_saves_its_own_generator(tmp_path):
    experiment = experiment_of(tmp_path)
    team = Team(experiment, tmp_path)
    team.play_round()
    scores = team.coordinator.score()
    assert scores.samples == 50
    assert scores.fid
    saved = load(team.coordinator.save(b""), experiment.model)
    assert saved.node == "coordinator"
    assert saved.generator.numpy().tobytes() == team.coordinator.snapshot()["G"]


def test_negative_second_moments_of_a_worker_do_no_harm(tmp_path):
    experiment = experiment_of(tmp_path, exchange=ExchangeConfig(moments="travel"))
    team = Team(experiment, tmp_path)
    hostile = np.full(len(floats(model_of(team.coordinator))), -1.0, dtype="<f4").tobytes()
    team.coordinator.average([arrival("0", hostile)])
    for net in NETS:
        size = experiment.model.networks[net].size
        vector = floats(team.coordinator.snapshot()[net])
        assert (vector[: 2 * size] == -1).all()
        assert (vector[2 * size :] == 0).all()


@pytest.mark.parametrize("send", ["weights", "deltas"])
def test_a_late_update_adds_its_change_and_sets_nothing_back(tmp_path, send):
    team = Team(experiment_of(tmp_path, fl=FederatedConfig(send=send)), tmp_path)
    first = floats(model_of(team.coordinator))
    team.coordinator.keep_models([1])
    team.play_round()
    second, change = floats(model_of(team.coordinator)), np.zeros_like(first)
    change[:10] = 0.5
    update = change if send == "deltas" else first + change
    team.coordinator.average([arrival("0", update.tobytes())])
    np.testing.assert_allclose(floats(model_of(team.coordinator)), second + change, atol=1e-6)


def moved_by(coordinator, *amounts):
    """Lets each worker add an amount to all values, and returns the change of the model."""
    before = floats(model_of(coordinator))
    coordinator.average(
        [arrival(str(i), (before + one).tobytes()) for i, one in enumerate(amounts)]
    )
    return floats(model_of(coordinator)) - before


def test_a_coordinator_steps_toward_the_mean_by_its_step_size(tmp_path):
    plan = small_plan("algorithm=fl-gan fl.step_size=0.5 fl.weighting=uniform")
    coordinator = ModelWork(plan, seat_of("coordinator", tmp_path))
    assert moved_by(coordinator, 1, 2, 6)[0] == pytest.approx(1.5)


def test_a_coordinator_repeats_the_share_of_its_last_step_that_is_its_momentum(tmp_path):
    plan = small_plan("algorithm=fl-gan fl.momentum=0.25")
    coordinator = ModelWork(plan, seat_of("coordinator", tmp_path))
    moved_by(coordinator, 4)
    first, second = (moved_by(coordinator, 0)[0] for _ in range(2))
    assert first > 0
    assert second == pytest.approx(0.25 * first, rel=1e-3)


def test_an_elastic_worker_keeps_its_share_only_once_it_has_trained(tmp_path):
    worker = UpdateWork(
        small_plan("algorithm=fl-gan fl.elastic=0.25 fl.send=weights"), seat_of("0", tmp_path)
    )
    ones = np.ones_like(floats(worker.pack()[0]))
    worker.adopt(arrival("coordinator", ones.tobytes()))
    assert floats(worker.pack()[0])[0] == 1
    worker.trained(2, Losses.missing(1))
    worker.adopt(arrival("coordinator", (5 * ones).tobytes()))
    assert floats(worker.pack()[0])[0] == 4


def test_an_asynchronous_coordinator_goes_on_alike_from_its_checkpoint(tmp_path):
    plan, path = small_plan("algorithm=asgd"), tmp_path / "checkpoint.safetensors"
    first, worker = (
        AsyncModelWork(plan, seat_of("coordinator", path)),
        UpdateWork(plan, seat_of("0", path)),
    )
    begun = model_of(first)
    worker.adopt(arrival("coordinator", begun))
    for vectors_NP in worker.row.cohort.vectors.values():
        vectors_NP.detach().add_(1)
    updates = [arrival(node, worker.pack()[0]) for node in plan.nodes]
    assert first.average(updates).keys() == {"0.1", "1.1", "2.1"}
    assert floats(model_of(first)).sum() > floats(begun).sum()
    saved = Resumption.read(first.save(SealedState(machine=b"", draws=()).encode()), plan.model)
    second = AsyncModelWork(plan, seat_of("coordinator", path, saved))
    assert (saved.checkpoint.iterations, model_of(second)) == (2, model_of(first))
    assert (
        load(second.save(b""), plan.model).kept["G.pushes"].equal(saved.checkpoint.kept["G.pushes"])
    )


def test_the_saved_generator_is_the_moving_average_of_the_rounds_models(tmp_path):
    team = Team(experiment_of(tmp_path, train=TrainConfig(ema=0.5)), tmp_path)
    expected = floats(team.coordinator.snapshot()["G"]).astype(float)
    for decay in (4 / 13, 8 / 17, 0.5):  # after `t` iterations, it is at most `t / (t + 9)`
        team.play_round()
        expected += (1 - decay**4) * (floats(team.coordinator.snapshot()["G"]) - expected)
    saved = load(team.coordinator.save(b"state"), team.plan.model)
    np.testing.assert_allclose(saved.generator, expected, atol=1e-6)
