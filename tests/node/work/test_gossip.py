"""The real networks behind a node: a cohort of one."""

import dataclasses
import multiprocessing
import queue

import msgspec
import networkx as nx
import numpy as np
import pytest
import torch
from msgspec import structs

import p2pgan
from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, ReplayConfig, ScoreConfig, TrainConfig
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import Memory, load
from p2pgan.gan.tasks import Losses
from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.mixing.drift import Tracking
from p2pgan.node.jobs import NodeScores
from p2pgan.node.saving import Resumption
from p2pgan.node.work.gossip import CohortWork, own_cohort
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import instructions as do
from p2pgan.protocol.frames import Arrival
from p2pgan.types import NETS
from tests.node.seats import SEALED, contents, seat_of
from tests.ports import free_addresses
from tests.sim.lockstep.untrained import small_plan


def daemon_work(experiment, node, path):
    return CohortWork(experiment, seat_of(node, path), own_cohort(experiment, node))


@pytest.fixture(scope="module")
def experiment(tmp_path_factory):
    config = RunConfig(nodes=3, iterations=10, device="cpu", score=ScoreConfig(samples=50))
    return prepare(config, tmp_path_factory.mktemp("data"))


@pytest.fixture
def work(experiment, tmp_path):
    return daemon_work(experiment, "1", tmp_path / "checkpoint.safetensors")


def numbers(work, net):
    return np.frombuffer(work.snapshot()[net], dtype="<f4")


def arrival(exchange, nets, *parts):
    data = b"".join(part.astype("<f4").tobytes() for part in parts)
    return Arrival(peer="0", exchange=exchange, nets=nets, round=1, data=data)


def test_a_snapshot_does_not_move_with_training(work):
    before = work.snapshot()
    kept = {net: bytes(data) for net, data in before.items()}
    loss_g, loss_d = work.train(3)
    assert np.isfinite([loss_g, loss_d]).all()
    assert before == kept
    assert all(work.snapshot()[net] != before[net] for net in NETS)


def test_mixing_is_the_uniform_mean_of_own_and_arrivals(work):
    own = {net: numbers(work, net).astype(np.float64) for net in NETS}
    rng = np.random.default_rng(0)
    others = [{net: rng.normal(size=own[net].size).astype("<f4") for net in NETS} for _ in "ab"]
    arrivals = [arrival(f"x{i}", NETS, other["G"], other["D"]) for i, other in enumerate(others)]
    weights = work.mix(do.Mix(arrivals=tuple(arrivals)))
    assert weights == {"x0": pytest.approx(1 / 3), "x1": pytest.approx(1 / 3)}
    for net in NETS:
        mean = (own[net] + others[0][net] + others[1][net]) / 3
        np.testing.assert_allclose(numbers(work, net), mean, rtol=1e-5, atol=1e-6)


def test_a_pair_is_judged_on_the_own_shard_and_changes_nothing(work, experiment):
    own = {net: numbers(work, net).copy() for net in NETS}
    pair = {net: 0.5 * own[net] for net in NETS}
    score = work.judge(arrival("x", NETS, pair["G"], pair["D"]))
    assert score == experiment.judge(torch.from_numpy(pair["G"]), "1")
    assert all((numbers(work, net) == own[net]).all() for net in NETS)


def test_an_adopted_pair_is_the_other_s_to_the_bit(work):
    pair = {net: 1.1 * numbers(work, net) for net in NETS}
    work.adopt(arrival("x", NETS, pair["G"], pair["D"]))
    for net in NETS:
        assert work.snapshot()[net] == pair[net].astype("<f4").tobytes()
    work.train(1)  # the networks still compute with views into the vector
    assert work.snapshot()["G"] != pair["G"].tobytes()


def test_groups_mix_each_its_own_network(work):
    own = {net: numbers(work, net).copy() for net in NETS}
    zeros = {net: np.zeros_like(own[net]) for net in NETS}
    arrivals = (
        arrival("d1", ("D",), zeros["D"]),
        arrival("d2", ("D",), zeros["D"]),
        arrival("g", ("G",), zeros["G"]),
    )
    weights = work.mix(do.Mix(arrivals=arrivals))
    assert weights == {"d1": pytest.approx(1 / 3), "d2": pytest.approx(1 / 3), "g": 0.5}
    np.testing.assert_allclose(numbers(work, "D"), own["D"] / 3, rtol=1e-5)
    np.testing.assert_allclose(numbers(work, "G"), own["G"] / 2, rtol=1e-5)


def test_what_changes_places_replaces_and_the_rest_is_averaged(work):
    """In one mixture; a discriminator that comes back is taken from those that were kept."""
    own = {net: numbers(work, net).astype(np.float64) for net in NETS}
    ones = {net: np.ones(own[net].size) for net in NETS}
    swapped = structs.replace(arrival("d", ("D",), ones["D"]), purpose="swap")
    weights = work.mix(do.Mix(arrivals=(arrival("g", ("G",), ones["G"]), swapped)))
    assert weights == {"g": 0.5, "d": 0.95}
    np.testing.assert_allclose(numbers(work, "G"), (own["G"] + 1) / 2, rtol=1e-6)
    np.testing.assert_allclose(numbers(work, "D"), 0.95 + 0.05 * own["D"], rtol=1e-6)
    refused = structs.replace(swapped, exchange="own.1", data=b"")
    kept = {"own.1": own["D"].astype("<f4").tobytes()}
    assert work.mix(do.Mix(arrivals=(refused,), kept=kept)) == {"own.1": 1.0}
    np.testing.assert_array_equal(numbers(work, "D"), own["D"].astype("<f4"))


def test_training_goes_on_after_mixing(work):
    """The networks compute with views into the mixed vector, which therefore must stay in place."""
    work.train(1)
    zeros = {net: np.zeros_like(numbers(work, net)) for net in NETS}
    for _ in range(40):
        work.mix(do.Mix(arrivals=(arrival("x", ("G", "D"), zeros["G"], zeros["D"]),)))
    assert np.abs(numbers(work, "G")).max() < 1e-9
    work.train(1)
    assert np.abs(numbers(work, "G")).max() > 1e-5


def test_a_discriminator_is_tried_as_in_lockstep(experiment, tmp_path):
    """Where somebody asks for it."""
    work = daemon_work(experiment, "1", tmp_path / "a")
    assert work.score().recognition is None
    score = msgspec.structs.replace(experiment.config.score, discriminators=True)
    config = msgspec.structs.replace(experiment.config, score=score)
    asked = dataclasses.replace(experiment, config=config)
    work = daemon_work(asked, "1", tmp_path / "b")
    work.train(2)
    found = work.score().recognition
    assert found is not None
    assert (found.iterations, found.samples) == (2, 50)
    vectors = work.checkpoint().vectors
    assert found.classes == asked.scoring.recognition(vectors["G"], vectors["D"], "1")


def test_scores_and_checkpoint(work, experiment):
    work.train(2)
    scores = work.score()
    assert scores.samples == 50
    assert scores.fid
    path = work.save()
    saved = load(path, experiment.model)
    assert (saved.node, saved.run, saved.iterations) == ("1", "run", 2)
    for net in NETS:
        assert torch.equal(saved.vectors[net], torch.from_numpy(numbers(work, net).copy()))


@pytest.mark.sampled
@pytest.mark.parametrize(("ema", "tracking"), [(0.0, False), (0.9, False), (0.9, True)])
@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_a_node_goes_on_from_its_checkpoint(tmp_path, moments, ema, tracking):
    """To the bit: networks, running mean, optimisers, corrections, and whatever it draws from."""
    experiment = exchanging(moments, tmp_path)
    train = TrainConfig(ema=ema, loss="wgan-gp", tracking=tracking, proximal=0.1 * tracking)
    config = msgspec.structs.replace(experiment.config, train=train)
    experiment = dataclasses.replace(experiment, config=config)
    whole, cut = (daemon_work(experiment, "0", tmp_path / name) for name in "ab")
    for work in (whole, cut):
        work.train(4)
        ones = [np.ones_like(numbers(work, net)) for net in NETS]
        work.mix(do.Mix(arrivals=(arrival("x", NETS, *ones),)))
        work.train(3)
    saved = Resumption.read(cut.save(SEALED), experiment.model)
    seat = seat_of("0", tmp_path / "c", saved)
    other = CohortWork(experiment, seat, own_cohort(experiment, "0"))
    assert contents(other.save(SEALED), experiment.model) == contents(saved.path, experiment.model)
    for work in (whole, other):
        work.train(1)
        work.train(4)
    assert contents(whole.save(SEALED), experiment.model) == contents(
        other.save(SEALED), experiment.model
    )
    assert load(seat.checkpoint, experiment.model).iterations == 12


@pytest.mark.parametrize("algorithm", ["gossip", "gossip-samples"])
def test_generated_images_go_on_as_well(tmp_path, algorithm):
    """Those that a node was sent, or has made for itself; also amid a round."""
    replay = ReplayConfig(share=0.5, images=20, alone=0.2)
    config = RunConfig(
        algorithm=algorithm, nodes=2, iterations=12, exchange_every=4, device="cpu", replay=replay
    )
    experiment = prepare(config, tmp_path)
    work, other = (daemon_work(experiment, node, tmp_path / node) for node in "01")
    for one in (work, other):
        one.train(4)
    if algorithm == "gossip-samples":
        came = Arrival(peer="1", exchange="x", nets=(), round=1, data=other.images())
        work.mix(do.Mix(arrivals=(came,)))
    work.train(2)
    saved = Resumption.read(work.save(SEALED), experiment.model)
    assert "store" in saved.checkpoint.kept
    again = CohortWork(experiment, seat_of("0", tmp_path / "c", saved), own_cohort(experiment, "0"))
    for one in (work, again):
        one.train(2)
        one.train(4)
    assert again.snapshot() == work.snapshot()
    assert again.images() == work.images()


def test_whoever_was_there_is_replaced(tmp_path):
    """In virtual time the cohort outlives its nodes."""
    experiment = exchanging("stay", tmp_path)
    begun = daemon_work(experiment, "0", tmp_path / "a")
    first = Resumption.of(tmp_path / "a", begun.checkpoint(SEALED))
    path = begun.save(SEALED)
    work = daemon_work(experiment, "0", tmp_path / "b")
    work.train(3)
    work.restore(first.checkpoint, first.kept)
    assert contents(work.save(SEALED), experiment.model) == contents(path, experiment.model)


def test_what_another_node_remembers_cannot_be_recalled(tmp_path):
    experiment = exchanging("stay", tmp_path)
    work = daemon_work(experiment, "0", tmp_path / "a")
    work.train(1)
    saved = Resumption.read(work.save(SEALED), experiment.model)
    moments = {"G.moments": saved.checkpoint.kept["G.moments"][1:]}
    with pytest.raises(CheckpointError, match=r"optimizer.*at checkpoint of node"):
        work.restore(dataclasses.replace(saved.checkpoint, kept=moments), saved.kept)
    kept = msgspec.structs.replace(saved.kept, memory=Memory(batches="nonsense"))
    with pytest.raises(CheckpointError, match=r"optimizer.*at checkpoint of node"):
        work.restore(saved.checkpoint, kept)


def test_nobody_goes_on_from_what_was_saved_without_a_state(work):
    work.train(1)
    assert not load(work.save(), work._plan.model).kept


def exchanging(moments, tmp_path):
    """Two nodes, rounds of four iterations."""
    return prepare(
        RunConfig(
            nodes=2,
            iterations=12,
            exchange_every=4,
            device="cpu",
            exchange=ExchangeConfig(moments=moments),
            engine=EngineConfig(block_nodes=1),  # as a daemon's node is computed
        ),
        tmp_path,
    )


@pytest.mark.always
@pytest.mark.parametrize("moments", ["stay", "reset", "travel"])
def test_two_daemons_are_two_simulated_nodes(moments, tmp_path):
    """To the bit, however the trainer slices its rounds."""
    experiment = exchanging(moments, tmp_path)
    cohort = experiment.cohort(experiment.nodes)
    daemons = [daemon_work(experiment, node, tmp_path / node) for node in experiment.nodes]
    for slices in ((4,), (1, 3), (2, 1, 1)):
        if moments == "reset":
            cohort.forget()
        cohort.train(4)
        for net in NETS:
            mix(mixing_rows([[1], [0]]), cohort.exchanged[net])
        for daemon in daemons:
            for count in slices:
                daemon.train(count)
        sent = [{net: numbers(daemon, net) for net in NETS} for daemon in daemons]
        for daemon, other in zip(daemons, reversed(sent), strict=True):
            daemon.mix(do.Mix(arrivals=(arrival("x", ("G", "D"), other["G"], other["D"]),)))
    for index, daemon in enumerate(daemons):
        for net in NETS:
            assert numbers(daemon, net).size == experiment.exchanged_size(net)
            assert numbers(daemon, net).tobytes() == cohort.exchanged[net][index].numpy().tobytes()


def test_a_node_says_after_a_round_whether_it_has_news(tmp_path):
    """As a simulated one does; amid a round, and in a checkpoint, nothing counts as sent."""
    experiment = exchanging("stay", tmp_path)
    work = daemon_work(experiment, "0", tmp_path / "plain")
    start = {net: numbers(work, net).astype(np.float64) for net in NETS}
    work.train(4)
    assert work.is_news()
    far = max(
        np.linalg.norm(numbers(work, net) - start[net]) / np.linalg.norm(numbers(work, net))
        for net in NETS
    )
    for share, expected in ((0.99, [True, False]), (1.01, [False, False])):
        exchange = ExchangeConfig(threshold=share * float(far))
        config = msgspec.structs.replace(experiment.config, exchange=exchange)
        watched = dataclasses.replace(experiment, config=config)
        other = daemon_work(watched, "0", tmp_path / "a")
        other.train(3)
        assert other.is_news()  # nobody asks yet
        saved = Resumption.read(other.save(SEALED), experiment.model)
        other = CohortWork(watched, seat_of("0", tmp_path / "b", saved), own_cohort(watched, "0"))
        other.train(1)
        assert [other.is_news(), other.is_news()] == expected


@pytest.mark.slow
@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_daemons_correct_their_steps_as_simulated_nodes_do(tmp_path, moments):
    """To the bit, however the trainer slices its rounds."""
    experiment = exchanging(moments, tmp_path)
    train = TrainConfig(tracking=True, proximal=0.1)
    config = msgspec.structs.replace(experiment.config, train=train)
    experiment = dataclasses.replace(experiment, config=config)
    cohort = experiment.cohort(experiment.nodes)
    tracked = [Tracking(cohort.exchanged[net], cohort.corrections[net]) for net in NETS]
    daemons = [daemon_work(experiment, node, tmp_path / node) for node in experiment.nodes]
    for slices in ((4,), (1, 3), (2, 1, 1)):
        for net in NETS:
            cohort.anchors[net].copy_(cohort.vectors[net])
        cohort.train(4)
        for tracking, net in zip(tracked, NETS, strict=True):
            tracking.arrive(4)
            mix(mixing_rows([[1], [0]]), cohort.exchanged[net])
            tracking.depart()
        for daemon in daemons:
            for count in slices:
                daemon.train(count)
        sent = [{net: numbers(daemon, net) for net in NETS} for daemon in daemons]
        for daemon, other in zip(daemons, reversed(sent), strict=True):
            daemon.mix(do.Mix(arrivals=(arrival("x", ("G", "D"), other["G"], other["D"]),)))
    assert cohort.corrections["D"].any()
    for index, daemon in enumerate(daemons):
        for net in NETS:
            assert numbers(daemon, net).tobytes() == cohort.exchanged[net][index].numpy().tobytes()


def test_a_node_that_hears_from_nobody_starts_adam_again_as_well(tmp_path):
    """Else nodes would differ in more than what they have heard."""

    def ends(moments):
        work = daemon_work(exchanging(moments, tmp_path), "0", tmp_path / "0")
        work.train(4)
        work.train(4)
        return work.snapshot()["G"]

    assert ends("reset") != ends("stay")


def test_second_moments_below_0_do_no_harm(tmp_path):
    """Adam takes their root. All else of the arrival is taken as it is."""
    experiment = exchanging("travel", tmp_path)
    work = daemon_work(experiment, "0", tmp_path / "0")
    work.train(2)
    own = {net: numbers(work, net).copy() for net in NETS}
    hostile = {net: np.full(own[net].size, -1.0) for net in NETS}
    work.mix(do.Mix(arrivals=(arrival("x", ("G", "D"), hostile["G"], hostile["D"]),)))
    for net in NETS:
        head = 2 * experiment.model.networks[net].size
        mixed = numbers(work, net)
        np.testing.assert_allclose(mixed[:head], (own[net][:head] - 1) / 2, rtol=1e-6)
        np.testing.assert_allclose(mixed[head:], own[net][head:] / 2, rtol=1e-6)
    work.train(1)
    assert all(np.isfinite(numbers(work, net)).all() for net in NETS)


def test_what_is_saved_is_the_networks_alone(tmp_path):
    experiment = exchanging("travel", tmp_path)
    work = daemon_work(experiment, "0", tmp_path / "0")
    work.train(1)
    saved = load(work.save(), experiment.model).vectors
    for net in NETS:
        assert saved[net].numpy().tobytes() == numbers(work, net)[: len(saved[net])].tobytes()


def test_a_running_mean_is_scored_and_saved_and_stays_here(experiment, work, tmp_path):
    config = msgspec.structs.replace(experiment.config, train=TrainConfig(ema=0.9))
    path = tmp_path / "mean.safetensors"
    other = daemon_work(dataclasses.replace(experiment, config=config), "1", path)
    for one in (work, other):
        one.train(4)
    assert other.snapshot() == work.snapshot()
    saved = load(other.save(), experiment.model)
    assert saved.ema is not None
    scores = other.score()
    assert scores.fid == experiment.score(saved.ema, "1").fid != work.score().fid
    assert load(work.save(), experiment.model).ema is None


def test_in_the_last_step_there_is_one_generator(experiment, tmp_path):
    """The running mean takes the generator's place, and follows what is adopted or mixed."""
    config = msgspec.structs.replace(
        experiment.config, train=TrainConfig(ema=0.9), final="agree", iterations=4
    )
    ending = dataclasses.replace(experiment, config=config)
    work = daemon_work(ending, "1", tmp_path / "mean.safetensors")
    work.train(2)
    work.score()
    assert saved_generators(work, ending) == 2  # amid the training nothing is replaced
    work.train(2)
    work.score()
    assert saved_generators(work, ending) == 1
    ones = {net: np.ones_like(numbers(work, net)) for net in NETS}
    work.mix(do.Mix(arrivals=(arrival("x", ("G", "D"), ones["G"], ones["D"]),)))
    assert saved_generators(work, ending) == 1
    work.adopt(arrival("y", ("G", "D"), ones["G"], ones["D"]))
    work.score()
    assert saved_generators(work, ending) == 1
    assert (numbers(work, "G") == 1).all()


@pytest.mark.parametrize("idle_resumes", [0, 1])
def test_after_the_last_step_a_node_keeps_the_result_and_trains_on_from_before_it(
    experiment, tmp_path, idle_resumes
):
    def started(iterations, saved=None):
        config = msgspec.structs.replace(
            experiment.config, train=TrainConfig(ema=0.9), final="average", iterations=iterations
        )
        plan = dataclasses.replace(experiment, config=config)
        seat = seat_of("1", tmp_path / "saved", saved and Resumption.read(saved, plan.model))
        return CohortWork(plan, seat, own_cohort(plan, "1"))

    whole, work = started(8), started(4)
    whole.train(8)
    work.train(4)
    work.score()
    work.adopt(arrival("x", ("G",), np.ones_like(numbers(work, "G"))))
    for _ in range(idle_resumes):
        work = started(4, work.save(SEALED))
        work.score()
        assert (numbers(work, "G") == 1).all()
    work = started(8, work.save(SEALED))
    assert (work.checkpoint().generator == 1).all()
    work.train(4)
    assert work.snapshot() == whole.snapshot()


def saved_generators(work, experiment):
    """1 if the generator and its running mean are the same, 2 if they differ."""
    saved = load(work.save(), experiment.model)
    assert saved.ema is not None
    return 1 if torch.equal(saved.ema, saved.vectors["G"]) else 2


def test_no_call_trains_past_the_end_of_a_round_that_resets(tmp_path):
    """It would miss the reset."""
    work = daemon_work(exchanging("reset", tmp_path), "0", tmp_path / "0")
    work.train(3)
    with pytest.raises(AssertionError, match="an exchange within a call"):
        work.train(2)
    work.train(1)
    work.train(4)


def test_daemons_that_pair_keep_their_sum_though_both_train(tmp_path):
    experiment = exchanging("stay", tmp_path)
    daemons = [daemon_work(experiment, node, tmp_path / node) for node in experiment.nodes]
    for daemon in daemons:
        daemon.train(4)
    sent = [{net: numbers(daemon, net).copy() for net in NETS} for daemon in daemons]
    for daemon in daemons:
        daemon.train(4)
    before = {net: sum(numbers(daemon, net) for daemon in daemons) for net in NETS}
    for own, daemon in enumerate(daemons):
        other = sent[1 - own]
        kept = {"base": b"".join(sent[own][net].astype("<f4").tobytes() for net in NETS)}
        came = arrival("x", NETS, other["G"], other["D"])
        assert daemon.mix(do.Mix(arrivals=(came,), bases={"x": "base"}, kept=kept)) == {"x": 0.5}
    for net in NETS:
        after = sum(numbers(daemon, net) for daemon in daemons)
        np.testing.assert_allclose(after, before[net], rtol=1e-5, atol=1e-6)


def test_what_comes_back_is_merged_by_its_weight(work):
    own = {net: numbers(work, net).astype(np.float64) for net in NETS}
    ones = b"".join(np.ones_like(own[net], dtype="<f4").tobytes() for net in NETS)
    returned = Arrival(peer="1", exchange="a.1", nets=NETS, round=1, data=b"")
    order = do.Mix(arrivals=(returned,), own=0.5, weights=(1.5,), kept={"a.1": ones})
    assert work.mix(order) == {"a.1": 0.75}
    for net in NETS:
        np.testing.assert_allclose(numbers(work, net), 0.25 * own[net] + 0.75, rtol=1e-5)


def test_a_difference_leaves_no_negative_second_moments(tmp_path):
    """Half of it may be more than there is; Adam takes the root."""
    experiment = exchanging("travel", tmp_path)
    work = daemon_work(experiment, "0", tmp_path / "0")
    work.train(2)
    zeros = {net: np.zeros_like(numbers(work, net)) for net in NETS}
    large = b"".join(np.ones_like(zeros[net]).astype("<f4").tobytes() for net in NETS)
    came = arrival("x", NETS, zeros["G"], zeros["D"])
    work.mix(do.Mix(arrivals=(came,), bases={"x": "base"}, kept={"base": large}))
    for net in NETS:
        size = experiment.model.networks[net].size
        assert (numbers(work, net)[2 * size :] >= 0).all()
        assert (numbers(work, net)[:size] < 0).any()


def test_clipped_gossip_goes_on_from_a_checkpoint_to_the_bit(tmp_path):
    """Amid a round, where it depends on how far the node has moved since it last mixed."""
    robust = RobustConfig(generator="clipped-gossip")
    config = RunConfig(nodes=3, iterations=40, device="cpu", robust=robust)
    experiment, path = prepare(config, tmp_path), tmp_path / "checkpoint.safetensors"
    whole = daemon_work(experiment, "1", path)
    came = [np.full(experiment.exchanged_size(net), 5.0) for net in NETS]
    whole.train(20)
    shares = whole.mix(do.Mix(arrivals=(arrival("x0", NETS, *came),)))
    assert 0 < shares["x0"] < 0.01
    whole.train(5)
    whole.save(SEALED)
    again = CohortWork(
        experiment,
        seat_of("1", path, Resumption.read(path, experiment.model)),
        own_cohort(experiment, "1"),
    )
    for work in (whole, again):
        work.train(15)
        work.mix(do.Mix(arrivals=(arrival("x1", NETS, *came),)))
    assert whole.snapshot() == again.snapshot()


QUIET = {"progress": False, "score": {"samples": 20, "every": 0}}


@pytest.fixture
def overlay():
    """Two nodes, of which the second never starts."""
    graph = nx.path_graph(2)
    nx.set_node_attributes(graph, free_addresses(graph), "address")
    return graph


@pytest.mark.slow
def test_a_newcomer_names_the_same_code_and_resumes_with_its_memory(tmp_path, overlay, monkeypatch):
    calls, sender = multiprocessing.Pipe(duplex=False)  # a node may be a process of its own
    said = queue.SimpleQueue()
    monkeypatch.setattr(p2pgan.Node, "_say", lambda self, line: said.put(line))

    def mix(at, own, arrivals):
        at.memory["calls"] = at.memory.get("calls", torch.tensor(0)) + 1
        if (at.node, at.nets) == ("new", ("G",)):
            sender.send((int(at.memory["calls"]), dict(at.overlay)))
        return torch.maximum(own, arrivals[0].vector)

    mine, renamed = (p2pgan.Algorithm(lambda at: at.neighbors, mix, name=name) for name in "ab")
    settings = {"overlay": overlay, "iterations": 10**7, "daemon": {"wait_s": 0}}
    with p2pgan.Node("0", algorithm=mine, out=tmp_path / "a", **settings, **QUIET) as member:
        newcomer = {"address": "tcp://127.0.0.1:*", "out": tmp_path / "b", **QUIET}
        other = newcomer | {"algorithm": p2pgan.Algorithm(mix=mix), "out": tmp_path / "c"}
        with pytest.raises(p2pgan.ConfigError, match="at --join"):
            p2pgan.Node("other", join=member.address, **other).start()
        # Members refuse it too, should it call all the same.
        monkeypatch.setattr("p2pgan.daemon.start.node_plan._check_same_code", lambda *_: None)
        with p2pgan.Node("other", join=member.address, **other):
            lines = iter(lambda: said.get(timeout=60), None)
            assert "node 0" in next(line for line in lines if "refuses us" in line)
        with p2pgan.Node("new", join=member.address, algorithm=renamed, **newcomer):
            assert calls.poll(60)
            count, overlay = calls.recv()
        assert count == 1
        assert "0" in overlay["new"]
        while calls.poll():
            count, _ = calls.recv()
        newcomer["daemon"] = settings["daemon"]
        with p2pgan.Node("new", join=member.address, resume=True, algorithm=renamed, **newcomer):
            assert calls.poll(60)
            assert calls.recv()[0] == count + 1


@pytest.mark.parametrize(("kept", "share"), [((), 0.75), (("x",), 1.0)])
def test_a_swap_keeps_a_share_of_the_own_discriminator_unless_it_was_refused(tmp_path, kept, share):
    work = daemon_work(small_plan("algorithm=gossip-swap swap.kept=0.25"), "1", tmp_path)
    own = numbers(work, "D")
    came = msgspec.structs.replace(arrival("x", ("D",), own + 1), purpose="swap")
    assert work.mix(do.Mix(arrivals=(came,), kept=kept)) == {"x": share}
    assert numbers(work, "D")[0] == pytest.approx(own[0] + share)


def test_a_gift_brings_its_iterations_and_restarts_the_moving_average(tmp_path):
    work = daemon_work(small_plan("algorithm=gossip train.ema=0.9 iterations=20"), "1", tmp_path)
    gift = arrival("x", NETS, *(np.full_like(numbers(work, net), 3) for net in NETS))
    work.adopt(msgspec.structs.replace(gift, purpose="gift", number=6))
    assert (work.checkpoint().iterations, work.checkpoint().ema[0]) == (6, 3)


def test_a_loss_is_infinite_only_if_the_generator_has_diverged(tmp_path):
    work = daemon_work(small_plan("algorithm=gossip"), "1", tmp_path)
    losses = Losses(d=np.array([2.0]), g=np.array([np.inf]))
    np.testing.assert_equal(work.trained(1, losses), (np.nan, 2))
    work.row.cohort.vectors["G"].detach()[0, 0] = np.nan
    assert work.trained(1, losses) == (np.inf, 2)


@pytest.mark.parametrize(("is_over", "wanted"), [(False, 1), (True, 2)])
def test_the_moving_average_replaces_the_generator_when_time_is_up(
    tmp_path, monkeypatch, is_over, wanted
):
    monkeypatch.setattr(CohortWork, "_score", lambda *_: NodeScores(samples=0))
    work = daemon_work(small_plan("algorithm=gossip train.ema=0.9 final=agree"), "1", tmp_path)
    work.row.cohort.vectors["G"].detach().fill_(1)
    work.row.cohort.scored.fill_(2)
    if is_over:
        work.end_training()
    work.score()
    assert numbers(work, "G")[0] == wanted
