"""What whole runs come to, where nodes crash, refuse vectors, or send their networks apart."""

from collections import defaultdict
from itertools import product
from pathlib import Path

import pytest

import p2pgan
from p2pgan.dashboard.state.frames import Frame
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.node import coordinated
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import VectorSent
from p2pgan.results.saved import Run
from p2pgan.views.summary import summarise

pytestmark = pytest.mark.slow


@pytest.fixture
def play(tmp_path):
    def run(clock="virtual", every=2, **settings):
        small = {"exchange_every": every, "score": {"samples": 50}, "engine": {"threads": 1}}
        out = tmp_path / clock
        p2pgan.simulate(clock=clock, out=out, progress=False, **small, **settings)
        return RunDirectory(out)

    return run


@pytest.mark.parametrize(
    ("clock", "draw"), [*product(("lockstep", "virtual"), ("permutation", "push"))]
)
def test_gossip_ind_sends_its_networks_to_different_neighbors(play, clock, draw):
    settings = {"nodes": 5, "overlay": "ring", "iterations": 20, "exchange": {"draw": draw}}
    peers = defaultdict(list)
    for record in records_of(play(clock, algorithm="gossip-ind", **settings)):
        if isinstance(record.body, VectorSent):
            peers[record.node, record.body.round].append(record.body.peer)
    both = [pair for pair in peers.values() if len(pair) == 2]
    assert len(both) > 5
    assert all(one != other for one, other in both)


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan"])
def test_final_scores_after_crashes_are_those_of_the_saved_generators(play, algorithm):
    virtual = {"crash": 0.02, "restart_s": 0.02, "duration_s": 0.55}
    directory = play(algorithm=algorithm, nodes=4, virtual=virtual)
    run, logged = Run.open(directory.path), summarise(directory)
    assert any(node.restarts for node in logged.troubled)
    experiment = prepare(run.config, Path())
    fids = [experiment.score(run.checkpoint(n).generator, n).fid for n in run.saved_nodes]
    mean = pytest.approx(sum(fids) / len(fids), rel=1e-4)
    assert directory.read_summary()["scores"]["fid"]["mean"] == mean
    assert logged.scores["fid"]["mean"] == logged.curves.scores[-1].fid.mean == mean
    timeline = Timeline(None)
    for record in records_of(directory):
        timeline.add(record)
    assert Frame(timeline, timeline.count).point("fid")[0] == mean


@pytest.mark.parametrize("refusals", [1, 1000], ids=["once", "always"])
def test_a_worker_that_refuses_a_discriminator_gets_another(play, monkeypatch, refusals):
    verdicts = iter(["norm"] * refusals)
    gates = iter([lambda came, _: next(verdicts, "") if came.purpose == "move" else ""])
    monkeypatch.setattr(coordinated, "of_discriminators", lambda _: next(gates, lambda *_: ""))
    with pytest.warns(UserWarning, match="refused as too large"):
        logged = summarise(play(algorithm="md-gan", nodes=3, iterations=100, every=10))
    assert min(node.iterations for node in logged.nodes) >= (95 if refusals == 1 else 50)
    assert logged.virtual_s < 10, "no deadline was waited for"


def test_the_step_size_of_the_coordinator_is_the_same_in_both_clocks(play):
    settings = {"algorithm": "fl-gan", "nodes": 2, "iterations": 2, "fl": {"step_size": 0.01}}
    settings["defaults"] = "plain"
    one, other = (Run.open(play(clock, **settings).path) for clock in ("lockstep", "virtual"))
    first = prepare(one.config, Path()).first_vectors["G"]
    moved = [float((r.checkpoint(r.saved_nodes[0]).generator - first).norm()) for r in (one, other)]
    assert 0 < moved[0] == pytest.approx(moved[1], rel=0.01)
    assert moved[0] < 0.01


def test_batches_as_bytes_are_the_same_in_both_clocks(play):
    settings = {"algorithm": "md-gan", "nodes": 2, "iterations": 4, "md": {"images": "bytes"}}
    settings |= {"classes": list("0123456789"), "train": {"conditional": True}}
    runs = [play(clock, **settings) for clock in ("lockstep", "virtual")]
    one, other = (Run.open(run.path).checkpoint("coordinator").generator for run in runs)
    assert float((one - other).abs().mean()) < 1e-7
    sent = [run.read_summary()["traffic"]["kinds"]["batches"]["payload_bytes"] for run in runs]
    assert sent == [4 * 2 * 2 * (4 + 16 * 64 + 4 * 16)] * 2
