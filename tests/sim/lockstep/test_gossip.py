"""What happens between two rounds: who sends what to whom, and what becomes of the vectors."""

import math
from collections import Counter
from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import SamplesConfig, ScoreConfig
from p2pgan.gan.models import model
from p2pgan.plan.prepare import prepare
from p2pgan.record.reader import read
from p2pgan.record.schema import (
    Consensus,
    NodeStopped,
    Quality,
    RoundFinished,
    SamplesSaved,
    VectorMixed,
    VectorSent,
)
from p2pgan.types import NETS
from tests.sim.finished import bodies, vectors
from tests.sim.lockstep.untrained import Drifting, drifted, engine, levels

pytestmark = pytest.mark.slow


SETTINGS = {
    "nodes": 3,
    "iterations": 40,
    "exchange_every": 10,
    "device": "cpu",
}
"""As in `simulated`."""

PAIR = model("mlp-digits")
SIZE_BYTES = {net: 4 * PAIR.networks[net].size for net in NETS}


def test_two_gossiping_nodes_that_must_exchange_are_fl_gan(simulated):
    """The thesis's n = 2: averaging with the only peer is the coordinator's mean, bit for bit."""
    forced = ExchangeConfig(fixed_points=False)
    gossip = simulated("gossip", nodes=2, exchange=forced)
    fl_gan = simulated("fl-gan", nodes=2, algorithm="fl-gan")
    for node in (0, 1):
        for net in NETS:
            assert torch.equal(vectors(gossip, node)[net], vectors(fl_gan, node)[net])
    assert gossip.summary["consensus"] == {"g": 0, "d": 0}


def test_standalone_nodes_train_as_if_no_other_node_were_there(simulated):
    """Rounds of another length change nothing where nothing is exchanged."""
    short = simulated("short", algorithm="standalone")
    long = simulated("long", algorithm="standalone", exchange_every=40)
    for net in NETS:
        assert torch.equal(vectors(short, 1)[net], vectors(long, 1)[net])


def test_vectors_travel_along_edges_only(simulated):
    finished = simulated(nodes=4, overlay="ring", iterations=100, exchange_every=5)
    pairs = {(node, body.peer) for node, body in bodies(finished, VectorSent)}
    assert pairs <= {(str(i), str((i + step) % 4)) for i in range(4) for step in (1, -1)}
    assert len(pairs) > 4


def test_every_node_tells_its_story(simulated):
    finished = simulated()
    by_node = {}
    for record in read(finished.directory.events):
        by_node.setdefault(record.node, []).append(record)
    assert by_node.keys() == {"", "0", "1", "2"}
    for records in by_node.values():
        assert [record.seq for record in records] == list(range(len(records)))
        clocks = [record.clock for record in records]
        assert clocks == sorted(clocks)
    assert by_node[""][0].kind == "run_started"
    assert by_node["1"][0].kind == "node_started"
    assert [r.kind for r in by_node["1"]][-2:] == ["checkpoint_saved", "node_stopped"]
    kinds = Counter(record.kind for record in by_node["1"])
    assert (kinds["round_finished"], kinds["scores"]) == (4, 2)


def test_the_distance_of_every_generator_is_on_record(simulated):
    finished = simulated()
    (_, first), (_, last) = bodies(finished, Consensus)
    rows = torch.stack([vectors(finished, node)["G"] for node in range(3)]).double()
    wanted = (rows - rows.mean(0)).norm(dim=1).tolist()
    assert last.distances == {str(n): pytest.approx(far) for n, far in enumerate(wanted)}
    for body in (first, last):
        squares = [far**2 for far in body.distances.values()]
        assert math.sqrt(sum(squares) / 3) == pytest.approx(body.g)


@pytest.mark.parametrize(
    ("algorithm", "nodes"), [("gossip", ["0", "2"]), ("md-gan", ["coordinator"])]
)
def test_images_are_saved_whenever_nodes_are_scored(simulated, algorithm, nodes):
    """Those of the end are what the saved generator makes."""
    finished = simulated(algorithm=algorithm, samples=SamplesConfig(images=4, nodes=2))
    saved = bodies(finished, SamplesSaved)
    assert [node for node, _ in saved] == 2 * nodes
    assert [body.iterations for _, body in saved] == [20] * len(nodes) + [40] * len(nodes)
    for node, body in saved:
        assert body.path == f"nodes/{node}/samples/{body.iterations}.png"
        assert (body.count, body.columns) == (4, 4)
        assert (finished.directory.path / body.path).is_file()


def test_the_quality_is_on_record_once_at_the_end(simulated):
    """Of the nodes asked for; the rest of the run is as without."""
    score = ScoreConfig(samples=50, every=2, final_samples=60, final_nodes=2)
    finished = simulated("measured", score=score)
    records = bodies(finished, Quality)
    assert [node for node, _ in records] == ["0", "2"]
    experiment = prepare(RunConfig(**{**SETTINGS, "score": score}), Path("no-data-needed"))
    for node, body in records:
        quality = experiment.scoring.quality(vectors(finished, int(node))["G"], node)
        assert (body.round, body.iterations, body.samples) == (4, 40, 60)
        assert body.fid == pytest.approx(quality.fid)
        assert body.nearest == pytest.approx(quality.nearest)
        assert body.histogram == pytest.approx(quality.histogram)
    plain = simulated("plain")
    assert plain.summary["quality"] is None
    assert bodies(plain, Quality) == []
    assert plain.summary["scores"] == finished.summary["scores"]
    assert torch.equal(vectors(plain, 0)["G"], vectors(finished, 0)["G"])


def test_the_quality_is_in_the_summary_with_its_floor(simulated):
    score = ScoreConfig(samples=50, every=2, final_samples=60, final_nodes=2)
    finished = simulated(score=score)
    quality, records = finished.summary["quality"], [b for _, b in bodies(finished, Quality)]
    assert (quality["samples"], quality["compared"], quality["nearest_samples"]) == (60, 60, 60)
    assert quality["nodes"] == ["0", "2"]
    for name in ("fid", "ms", "precision", "recall", "classes", "class_kl", "nearest"):
        figures = [getattr(body, name) for body in records]
        assert quality[name]["mean"] == pytest.approx(sum(figures) / 2)
        assert quality[name]["max"] == max(figures)
        assert quality["real"][name] >= 0
    assert sum(quality["histogram"]) == pytest.approx(1)
    assert quality["real"]["fid"] < quality["fid"]["min"]


def test_a_run_can_be_measured_more_than_once(simulated):
    """Before and after a last step, say; the summary has the last one."""

    def look(simulation):
        if simulation.round == 2:
            simulation.measure()

    finished = simulated(on_round=look, score=ScoreConfig(samples=50, final_samples=60))
    records = bodies(finished, Quality)
    assert [body.round for _, body in records] == [2, 2, 2, 4, 4, 4]
    last = [body.fid for _, body in records[3:]]
    assert finished.summary["quality"]["fid"]["max"] == max(last)


def replayed(finished, nodes):
    """The mass of each node by the log: who sent to whom, all weights halved or divided."""
    weights_N = np.ones(nodes)
    mixed = bodies(finished, VectorMixed)
    for round_ in sorted({body.round for _, body in mixed}):
        ways = [(int(b.peer), int(node), b) for node, b in mixed if b.round == round_]
        sent_N = np.bincount([sender for sender, _, _ in ways], minlength=nodes)
        pieces_N = weights_N / (1 + sent_N)
        weights_N = pieces_N.copy()
        for sender, receiver, _ in ways:
            weights_N[receiver] += pieces_N[sender]
        for sender, receiver, body in ways:
            assert body.weight == pytest.approx(pieces_N[sender] / weights_N[receiver])
    return weights_N


@pytest.mark.parametrize("algorithm", ["gosgd", "push-sum"])
@pytest.mark.parametrize("fanout", [1, 2])
@pytest.mark.thinned
def test_weights_travel_in_lockstep(simulated, algorithm, fanout):
    exchange = ExchangeConfig(fanout=fanout, probability=0.8)
    finished = simulated(algorithm=algorithm, nodes=5, iterations=80, exchange=exchange)
    weights_N = replayed(finished, 5)
    assert weights_N.sum() == pytest.approx(5)
    assert weights_N.std() > 0.01
    purpose = "mass" if algorithm == "push-sum" else None
    assert {body.purpose for _, body in bodies(finished, VectorSent)} == {purpose}


@pytest.mark.parametrize("algorithm", ["gosgd", "push-sum", "ad-psgd"])
def test_the_last_step_averages_plainly(simulated, algorithm):
    finished = simulated(algorithm=algorithm, final="average")
    averaged = [b for _, b in bodies(finished, VectorMixed) if b.purpose == "average"]
    assert averaged
    assert {round(1 / body.weight) for body in averaged} <= {2, 3}
    assert all(body.weight in (1 / 2, 1 / 3) for body in averaged)
    assert finished.summary["consensus"]["g"] < 0.1


@pytest.mark.parametrize("algorithm", ["gossip-ind", "push-sum"])
def test_a_node_that_has_hardly_moved_sends_nothing(simulated, algorithm):
    """Until the last step, in which every node sends."""

    def sent(threshold, **settings):
        exchange = ExchangeConfig(threshold=threshold, fixed_points=False)
        name = f"{threshold}{settings}"
        finished = simulated(name, algorithm=algorithm, exchange=exchange, **settings)
        return [body for _, body in bodies(finished, VectorSent)]

    every = sent(0.0)
    assert len(every) > len(sent(0.08)) > 0
    assert sent(1e-9) == every
    assert sent(10.0) == []
    assert {body.purpose for body in sent(10.0, final="average")} == {"average"}


def test_ranks_know_who_has_news(room, simulated):
    exchange = ExchangeConfig(threshold=0.08)
    alone = simulated("alone", exchange=exchange)
    first, *_ = room(2).run(lambda ranks: simulated("two", ranks=ranks, exchange=exchange))
    assert bodies(first, VectorSent) == bodies(alone, VectorSent)


@pytest.mark.always
def test_the_last_round_trains_only_the_iterations_that_are_left(tmp_path):
    run = drifted(tmp_path, "algorithm=standalone iterations=5")
    assert [count for count, _ in run.trainings] == [2, 2, 1]
    assert (run.round, run.iterations, run.messages) == (3, 5, 0)
    own = [body for node, body in run.records.of(RoundFinished) if node == "1"]
    assert [(one.round, one.iterations) for one in own] == [(1, 2), (2, 4), (3, 5)]
    assert (own[0].loss_d, own[0].loss_g) == (2, -2)


@pytest.mark.always
@pytest.mark.parametrize("algorithm", ["gossip-ind", "push-sum"])
def test_the_logged_shares_are_those_by_which_nodes_have_mixed(tmp_path, algorithm):
    run = drifted(tmp_path, f"algorithm={algorithm} nodes=4")
    assert run.records.of(VectorMixed)
    for net in NETS:
        wanted = [1.0, 2.0, 3.0, 4.0]
        for node, body in run.records.of(VectorMixed):
            if net in body.nets:
                wanted[int(node)] += body.weight * (int(body.peer) - int(node))
        assert run.cohort.vectors[net][:, 0].tolist() == pytest.approx(wanted)
    sent = [body for _, body in run.records.of(VectorSent)]
    assert all(one.bytes == sum(SIZE_BYTES[net] for net in one.nets) for one in sent)
    assert (run.messages, run.bytes_total) == (len(sent), sum(one.bytes for one in sent))


@pytest.mark.always
@pytest.mark.parametrize(("threshold", "sends"), [("1e9", False), ("1e-9", True)])
def test_a_node_sends_only_if_it_has_moved_by_the_threshold(tmp_path, threshold, sends):
    run = drifted(tmp_path, f"iterations=4 exchange.threshold={threshold}")
    assert any(body.round == 2 for _, body in run.records.of(VectorSent)) == sends


@pytest.mark.always
def test_only_the_selected_workers_train_and_count_iterations(tmp_path):
    run = drifted(tmp_path, "algorithm=fl-gan nodes=4 fl.fraction=0.5 fl.weighting=uniform")
    [(_, chosen)] = run.trainings
    assert len(chosen) == 2
    assert levels(run.cohort.vectors) == pytest.approx([np.mean(chosen) + 1] * 4)
    assert [int(node) for node, _ in run.records.of(RoundFinished)] == chosen
    run.save("interrupted")
    stops = [(body.reason, body.iterations) for _, body in run.records.of(NodeStopped)]
    assert stops == [("interrupted", 2 * (node in chosen)) for node in range(4)]
    assert run.saved_iterations == 2


@pytest.mark.always
def test_a_restored_engine_goes_on_with_the_same_draws_and_counts(tmp_path):
    settings = "algorithm=gossip-ind nodes=4 iterations=4"
    whole, resumed = (engine(Drifting, tmp_path, settings) for _ in range(2))
    states = []
    whole.on_state = lambda run: states.append([*run.state()])
    whole.run()
    resumed.restore(iter(states[-1]))
    resumed.run()
    assert len(resumed.trainings) == 1
    assert resumed.records == whole.records[-len(resumed.records) :]
    assert all(torch.equal(resumed.cohort.vectors[net], whole.cohort.vectors[net]) for net in NETS)
    for name in ("messages", "bytes_total", "kinds"):
        assert getattr(resumed, name) == getattr(whole, name)
