"""A run in virtual time from its configuration to its directory."""

import json
import statistics
from pathlib import Path

import pytest
import torch

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import CodecConfig, ExchangeConfig, GateConfig, SwapConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ReplayConfig, SamplesConfig, ScoreConfig, TrainConfig
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import CheckFailed, ConfigError, P2PGanError
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.gan.stores import origin_of
from p2pgan.record.schema import (
    CheckpointSaved,
    Consensus,
    FaultInjected,
    NodeStopped,
    Recognition,
    RoundFinished,
    SamplesSaved,
    Scores,
    VectorDropped,
    VectorReceived,
    VectorSent,
)
from p2pgan.sim.lockstep.run import simulate as lockstep
from p2pgan.sim.virtual.checks.nodes import BoundedWaits
from p2pgan.sim.virtual.run import prepared, simulate
from p2pgan.sim.virtual.standin import StandIn
from p2pgan.sim.virtual.worker import VirtualWorker
from p2pgan.types import NETS
from p2pgan.views.summary import summarise
from tests.sim.finished import files, log

pytestmark = pytest.mark.slow


MADE_UP = {"train": "gradient-free"}
"""No data, no networks."""


def of(finished, kind):
    return [record for record in log(finished) if isinstance(record.body, kind)]


def bodies(finished, kind):
    return [record.body for record in log(finished) if isinstance(record.body, kind)]


def test_the_directory_is_as_contracted(virtual):
    finished = virtual()
    assert files(finished.directory.path) == {
        "run.toml",
        "overlay.json",
        "events.jsonl",
        "summary.json",
        *(f"nodes/{node}/checkpoint.safetensors" for node in range(3)),
        *(f"nodes/{node}/best.safetensors" for node in range(3)),
        *(saved.path for saved in bodies(finished, SamplesSaved)),
    }
    run_toml = finished.directory.read_run_toml()
    assert run_toml["run"]["clock"] == "virtual"
    assert run_toml["run"]["name"] == "run"
    assert run_toml["virtual"]["train"] == "networks"
    overlay = json.loads(finished.directory.overlay_json.read_text())
    assert [node["id"] for node in overlay["nodes"]] == ["0", "1", "2"]
    for record in of(finished, CheckpointSaved):
        assert isinstance(record.body, CheckpointSaved)
        assert (finished.directory.path / record.body.path).is_file()
    records = log(finished)
    assert len({(record.node, record.seq) for record in records}) == len(records)
    assert {record.run for record in records} == {"run"}
    times = [record.time_s for record in records]
    assert times == sorted(times)


def test_the_summary_says_what_the_log_says(virtual):
    finished = virtual(made_up={"speeds": "lognormal:0.5"})
    summary = finished.summary
    assert summary == finished.directory.read_summary()
    assert (summary["rounds"], summary["iterations"], summary["interrupted"]) == (4, 40, False)
    assert summary["unaccounted"] == 0
    logged = summarise(finished.directory)
    assert summary["traffic"]["messages"] == logged.sent
    told = summary["virtual"]
    assert told.keys() == {
        *("duration_s", "events", "batched_calls", "trainings"),
        *("messages_lost", "faults", "survivors", "trace"),
    }
    assert told["duration_s"] == pytest.approx(log(finished)[-1].time_s)
    assert (told["trainings"], told["survivors"], told["messages_lost"]) == (12, 3, 0)
    assert told["faults"] == {}
    last = {r.node: r.body.fid or 0.0 for r in log(finished) if isinstance(r.body, Scores)}
    assert summary["scores"]["fid"]["mean"] == pytest.approx(statistics.mean(last.values()))


def networks(finished):
    pair = model("mlp-digits")
    saved = [load(finished.directory.checkpoint(str(n)), pair).vectors for n in range(3)]
    return {net: torch.stack([vectors[net] for vectors in saved]) for net in NETS}


@pytest.mark.parametrize("speeds", ["equal", "lognormal:1"])
def test_alone_all_learn_what_they_learn_in_lockstep(virtual, tmp_path, speeds):
    """Without exchanges the pace does not matter."""
    finished = virtual(algorithm="standalone", made_up={"speeds": speeds})
    config = RunConfig(
        algorithm="standalone",
        nodes=3,
        iterations=40,
        exchange_every=10,
        device="cpu",
        score=ScoreConfig(samples=50, every=0),
    )
    other = lockstep(config, Path("no-data-needed"), tmp_path / "lockstep", lambda simulation: None)
    ours, theirs = (networks(one) for one in (finished, other))  # type: ignore[arg-type]
    for net in NETS:
        torch.testing.assert_close(ours[net], theirs[net], atol=1e-5, rtol=0.0)
    assert finished.summary["scores"]["fid"]["mean"] == pytest.approx(
        other.summary["scores"]["fid"]["mean"], rel=1e-3
    )


def test_a_free_rider_only_pretends_to_train(virtual):
    """It makes as many rounds as the others, of which it has no losses to tell."""
    finished = virtual(attack=AttackConfig(kind="free-rider", members=("1",)))
    losses = {}
    for record in of(finished, RoundFinished):
        assert isinstance(record.body, RoundFinished)
        losses.setdefault(record.node, set()).add(record.body.loss_g is None)
    assert losses == {"0": {False}, "1": {True}, "2": {False}}
    assert {node.iterations for node in summarise(finished.directory).nodes} == {40}


# -- looks at the nodes ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("every_s", "times"),
    [(0.1, [0.1, 0.2, 0.3, 0.4]), (None, [0.4 / 10 * n for n in range(1, 11)]), (0.0, [])],
)
def test_nodes_are_looked_at_in_virtual_time(virtual, every_s, times):
    """But while they have done nothing yet. Their consensus is measured once more at the end."""
    finished = virtual(made_up={**MADE_UP, "score_every_s": every_s, "score_nodes": 2})
    *looks, end_s = [record.time_s for record in of(finished, Consensus)]
    assert end_s == log(finished)[-1].time_s
    assert looks == pytest.approx([at_s for at_s in times if at_s > 0.11])
    scored = of(finished, Scores)[: 2 * len(looks)]
    assert [record.time_s for record in scored] == pytest.approx(
        [at_s for at_s in looks for _ in range(2)]
    )
    assert {record.node for record in scored} <= {"0", "2"}


def test_a_run_that_waits_for_long_is_looked_at_until_its_end(virtual):
    """Two of three messages are lost: swaps wait, ten times as long as the training takes. Looks
    become rarer, and try discriminators as well."""
    finished = virtual(
        algorithm="gossip-swap",
        exchange_every=1,
        iterations=20,
        swap=SwapConfig(wait_s=1.0),
        score=ScoreConfig(samples=20, discriminators=True),
        made_up={"loss": 0.66},
    )
    *looks, end_s = [record.time_s for record in of(finished, Consensus)]
    assert end_s > 2.0, "training takes 0.2 s"
    assert looks[-1] > end_s / 2
    assert len(looks) < 20
    tried = {record.time_s for record in of(finished, Recognition)}
    assert {*looks} <= tried


def test_a_look_saves_images_and_measures_distances(virtual):
    """Of all nodes that may save some, whichever is scored, and once more by the nodes
    themselves at their end."""
    finished = virtual(samples=SamplesConfig(nodes=2), made_up={"score_nodes": 1})
    assert {record.node for record in of(finished, SamplesSaved)} == {"0", "2"}
    for saved in bodies(finished, SamplesSaved):
        assert (finished.directory.path / saved.path).is_file()
    *_, last = bodies(finished, Consensus)
    rows = networks(finished)["G"].double()
    wanted = (rows - rows.mean(0)).norm(dim=1).tolist()
    assert last.distances is not None
    assert list(last.distances.values()) == pytest.approx(wanted)


def test_the_end_comes_when_it_was_asked_for(virtual):
    finished = virtual(iterations=10**6, made_up={**MADE_UP, "duration_s": 1.23, "score_nodes": 1})
    assert finished.summary["virtual"]["duration_s"] == pytest.approx(1.23)
    assert finished.summary["interrupted"] is False
    assert summarise(finished.directory).iterations == 123
    assert {node.stopped for node in summarise(finished.directory).nodes} == {"stopped"}


@pytest.mark.parametrize("pauses", [0.0, 36000.0])
def test_no_node_makes_more_than_it_has_time_for(virtual, tmp_path, pauses):
    """Though others are done sooner, and what has begun is computed with them."""
    path = tmp_path / "speeds.csv"
    path.write_text("node,speed\n0,100\n1,1\n2,1\n")
    made_up = {"speeds": f"file:{path}", "duration_s": 1.0, "pauses": pauses, "pause_s": 0.05}
    finished = virtual(iterations=10**6, exchange_every=1000, made_up=MADE_UP | made_up)
    for node in "12":
        trained_s = 1.0
        for record in of(finished, FaultInjected):
            if record.node == node and record.time_s < 1.0:
                left_s = 1.0 - record.time_s
                trained_s += left_s if record.body.detail == "ends" else -left_s  # type: ignore[union-attr]
        assert (trained_s == 1.0) == (not pauses)
        (told,) = [r.body for r in of(finished, NodeStopped) if r.node == node]
        assert told.iterations == int(trained_s / 0.01 + 1e-6)  # type: ignore[union-attr]


def test_with_equal_machines_all_are_stopped_at_the_end_of_a_round(virtual):
    """A node that begins the next one has made nothing of it."""
    finished = virtual(iterations=10**6, made_up={"duration_s": 0.2, "score_every_s": 0.0})
    assert summarise(finished.directory).iterations == 20


# -- without networks, and with faults -------------------------------------------------------------


FAULTY = {
    **MADE_UP,
    "crash": 0.01,
    "restart_s": 0.3,
    "joins": 0.3,
    "partitions": 7200.0,
    "partition_s": 0.2,
    "freezes": 3600.0,
    "freeze_s": 0.1,
    "loss": 0.05,
    "corruption": 0.02,
    "latency_s": "uniform:0.001,0.01",
}


def test_faults_are_written_and_counted(virtual):
    finished = virtual(nodes=8, iterations=200, made_up=FAULTY)
    told = finished.summary["virtual"]["faults"]
    assert set(told) >= {"crash", "late", "partition", "freeze"}
    assert told == dict(sorted(told.items()))
    begun = {}
    for record in of(finished, FaultInjected):
        assert isinstance(record.body, FaultInjected)
        if not str(record.body.detail).startswith("ends"):
            begun[record.body.fault] = begun.get(record.body.fault, 0) + 1
    assert begun == told
    assert finished.summary["virtual"]["messages_lost"] > 0
    assert finished.summary["virtual"]["survivors"] == 8


@pytest.mark.parametrize("fault", [{"delay_rounds": 3.0}, {"duplication": 1.0}, {"loss": 0.4}])
def test_vectors_of_several_chunks_arrive_whole_or_not_at_all(virtual, fault):
    finished = virtual(
        nodes=4,
        overlay="complete",
        iterations=120,
        daemon=DaemonConfig(chunk_bytes=65_536),
        made_up=fault | {"score_every_s": 0.0},
    )
    assert of(finished, VectorReceived)
    reasons = {r.body.reason for r in of(finished, VectorDropped)}  # type: ignore[union-attr]
    assert "order" not in reasons
    sent, received = len(of(finished, VectorSent)), len(of(finished, VectorReceived))
    if "loss" in fault:
        assert received > sent / 3, "as likely as a vector of one chunk"


@pytest.mark.parametrize("duration_s", [0.0, 0.25])
def test_a_run_ends_though_a_node_sleeps_for_ever(virtual, tmp_path, duration_s):
    """It is away after its last session."""
    path = tmp_path / "sessions.csv"
    path.write_text("node,on_s,off_s\n0,0,100\n1,0,0.05\n2,0,100\n")
    made_up = {**MADE_UP, "sessions": f"file:{path}", "duration_s": duration_s}
    finished = virtual(made_up=made_up)
    assert finished.summary["virtual"]["survivors"] == 2
    assert finished.summary["virtual"]["faults"] == {"absence": 1}


@pytest.mark.always
def test_a_node_that_is_forgotten_is_found(virtual, monkeypatch):
    """Nothing is due any more, and a node is left: a run does not go on for ever."""
    monkeypatch.setattr(VirtualWorker, "_trained", lambda worker: None)
    monkeypatch.setattr(BoundedWaits, "sweep", lambda invariant: None)
    with pytest.raises(CheckFailed, match="3 still running"):
        virtual(made_up=MADE_UP)


def test_if_all_crash_for_good_there_is_a_summary_without_scores(virtual):
    finished = virtual(made_up={**MADE_UP, "crash": 1.0})
    assert finished.summary["virtual"]["survivors"] == 0
    assert finished.summary["virtual"]["faults"] == {"crash": 3}
    assert finished.summary["iterations"] == 0


# -- what cannot be run ----------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("settings", "at"),
    [
        ({"algorithm": "gossip-feedback"}, "--algorithm"),
        ({"algorithm": "fl-gan", "final": "agree"}, "--final"),
        ({"algorithm": "gosgd", "exchange": ExchangeConfig(draw="permutation")}, "exchange.draw"),
        ({"virtual": VirtualConfig(speeds="file:none.csv")}, "none.csv"),
        ({"virtual": VirtualConfig(sessions="file:none.csv")}, "none.csv"),
        ({"virtual": VirtualConfig(latency_s="overlay")}, "virtual.latency_s"),
        ({"virtual": VirtualConfig(delay_rounds=1), "algorithm": "fl-gan"}, "virtual.delay_rounds"),
        ({"virtual": VirtualConfig(**MADE_UP), "algorithm": "md-gan"}, "--algorithm"),
        (
            {"virtual": VirtualConfig(**MADE_UP), "score": ScoreConfig(final_samples=9)},
            "score.final_samples",
        ),
    ],
)
def test_what_cannot_be_run_is_one_line(virtual, tmp_path, settings, at):
    with pytest.raises(P2PGanError) as caught:
        virtual(**settings)
    assert at in caught.value.at
    assert "\n" not in str(caught.value)
    assert list(tmp_path.iterdir()) == [], "nothing is written"


@pytest.mark.always
def test_a_preset_is_resolved_before_anything_is_made_of_it():
    config = RunConfig(nodes=2, virtual=VirtualConfig(preset="extreme", **MADE_UP), device="cpu")
    design = prepared(config, Path("none"))
    assert isinstance(design, StandIn)
    assert design.config.virtual.loss > 0
    assert design.config.exchange_every is not None
    with pytest.raises(ConfigError):
        prepared(RunConfig(algorithm="gossip-feedback", device="cpu"), Path("none"))


def test_images_reach_all_nodes_of_a_ring_at_their_own_pace(virtual):
    """The one on the other side has them of a neighbor: no node sends networks."""
    replay = ReplayConfig(images=5, alone=0.1)
    settings = {"algorithm": "gossip-samples", "replay": replay, "nodes": 4}
    finished = virtual("ring", overlay="ring", exchange_every=1, **settings)
    (kind,) = finished.summary["traffic"]["kinds"].keys() & {"mix", "images"}
    assert kind == "images"
    origins = [origin_of(node) for node in "0123"]
    for node in "0123":
        store = (
            load(finished.directory.checkpoint(node), model("mlp-digits"))
            .kept["store"]
            .numpy()
            .tobytes()
        )
        assert all(origin in store for origin in origins)


def test_lies_reach_others_in_virtual_time_and_clipping_withstands_them(virtual):
    """Scores are distances from what all nodes could reach together."""
    attack = AttackConfig(kind="scaled", strength=100.0, members=("3",))
    settings = {"made_up": MADE_UP, "nodes": 8, "iterations": 400, "attack": attack}
    settings["gate"] = GateConfig(norm=0)  # else no such vector would come to be mixed
    trusting = virtual("trusting", robust=RobustConfig(guard=False), **settings)
    wary = virtual("wary", robust=RobustConfig(generator="clipped-gossip", guard=False), **settings)
    faults = [(record.node, record.body) for record in of(wary, FaultInjected)]
    assert faults == [("3", FaultInjected(fault="attack", detail="scaled of G and D"))]
    assert wary.summary["hostile"] == ["3"]
    far, near = (run.summary["scores"]["fid"]["mean"] for run in (trusting, wary))
    assert far > 10 * near


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_rounded_networks_are_exchanged_as_all_others(virtual, algorithm):
    """By the machines of the daemons; what is sent comes, and has the announced size."""
    finished = virtual(
        algorithm=algorithm,
        codec=CodecConfig(format="int8", feedback=True),
        exchange=ExchangeConfig(moments="travel"),
        train=TrainConfig(beta1=0),
    )
    received = bodies(finished, VectorReceived)
    assert {body.bytes for body in received} == {111_296}
    assert len(received) == len(bodies(finished, VectorSent)) >= 12
    assert not [body for body in bodies(finished, VectorDropped) if body.reason != "finished"]


def test_a_look_scores_the_running_mean_as_it_is_at_that_time(tmp_path):
    """The slow node's second round is computed with the fast one's, long before it is due."""

    def fids(iterations):
        config = RunConfig(
            algorithm="standalone",
            nodes=2,
            overlay="complete",
            iterations=iterations,
            exchange_every=10,
            train=TrainConfig(ema=0.9),
            virtual=VirtualConfig(
                speeds="classes:0.5x1,0.5x3",
                iteration_s=1,
                score_every_s=18,
            ),
        )
        scores = of(simulate(config, tmp_path, tmp_path / str(iterations)), Scores)
        return {one.node: one.body.fid for one in scores if one.body.iterations == 10}

    ((slow, fid),) = fids(60).items()
    assert fid == pytest.approx(fids(10)[slow], rel=1e-3)


def test_the_last_report_has_the_scores_of_nodes_that_ended_early(tmp_path):
    virtual = VirtualConfig(speeds="classes:0.5x1,0.5x3", score_every_s=10, iteration_s=1)
    config = RunConfig(nodes=2, overlay="complete", iterations=15, virtual=virtual)
    reports = []
    simulate(config, tmp_path, tmp_path / "run", reports.append)
    assert [one.iterations for one in reports[-1].scores] == [15, 15]


@pytest.mark.always
def test_too_many_voters_are_refused_before_their_overlay_is_built(tmp_path):
    config = RunConfig(nodes=10**6, final="agree", virtual=VirtualConfig(train="none"))
    with pytest.raises(ConfigError, match="at most 3,000"):
        prepared(config, tmp_path)
