"""A simulated run from its configuration to its directory."""

import json
import multiprocessing
import signal
import sys
import threading
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, ScoreConfig, TrainConfig
from p2pgan.errors import ConfigError, P2PGanError, RankLostError, RecordError
from p2pgan.gan.checkpoint import load
from p2pgan.gan.models import model
from p2pgan.record.reader import read
from p2pgan.record.schema import CheckpointSaved, Consensus, NodeStopped, Recognition, Scores
from p2pgan.results.saved import Run
from p2pgan.sim.lockstep.gossip import Lockstep
from p2pgan.sim.lockstep.run import simulate
from p2pgan.types import NETS
from tests.sim.finished import files, log

pytestmark = pytest.mark.slow


def timeless(finished):
    """The log without what a clock decides, and without the name of the run."""
    lines = finished.directory.events.read_text().splitlines()
    records = [json.loads(line) for line in lines]
    return [
        {key: v for key, v in record.items() if key not in ("wall", "run") and key[-2:] != "_s"}
        for record in records
    ]


def checkpoints(finished):
    """The vectors of all nodes; the name of the run in the files' heads is left out."""
    pair = model("mlp-digits")
    nodes = range(finished.summary["nodes"])
    saved = [load(finished.directory.checkpoint(str(node)), pair).vectors for node in nodes]
    return [vectors[net].numpy().tobytes() for vectors in saved for net in NETS]


def after(rounds):
    """Interrupts after so many rounds."""

    def on_round(simulation):
        if simulation.round == rounds:
            raise KeyboardInterrupt

    return on_round


def test_the_directory_is_as_contracted(simulated):
    finished = simulated()
    assert files(finished.directory.path) == {
        "run.toml",
        "overlay.json",
        "events.jsonl",
        "summary.json",
        "state.zip",
        *(f"nodes/{node}/checkpoint.safetensors" for node in range(3)),
        *(f"nodes/{node}/best.safetensors" for node in range(3)),
        *(f"nodes/{node}/samples/{after}.png" for node in range(3) for after in (20, 40)),
    }
    overlay = json.loads(finished.directory.overlay_json.read_text())
    assert [node["id"] for node in overlay["nodes"]] == ["0", "1", "2"]
    run_toml = finished.directory.read_run_toml()
    assert run_toml["exchange_every"] == 10
    assert run_toml["run"]["name"] == "run"
    assert run_toml["run"]["versions"].keys() == {"p2pgan", "python", "torch", "numpy"}


def test_the_summary_is_as_contracted(simulated):
    finished = simulated(partition="by-class:4", seed=3)
    summary = finished.summary
    assert summary == finished.directory.read_summary()
    contracted = {
        "run": "run",
        "algorithm": "gossip",
        "dataset": "digits",
        "partition": "by-class:4",
        "nodes": 3,
        "iterations": 40,
        "rounds": 4,
        "seed": 3,
    }
    assert {key: summary[key] for key in contracted} == contracted
    assert summary["interrupted"] is False
    for score in ("fid", "ms"):
        row = summary["scores"][score]
        assert row.keys() == {"mean", "std", "min", "max", "samples"}
        assert row["min"] <= row["mean"] <= row["max"]
        assert row["samples"] == 50
    assert summary["consensus"].keys() == {"g", "d"}
    assert summary["traffic"].keys() == {"messages", "bytes_total", "bytes_per_node", "kinds"}
    speed = summary["speed"]
    assert 0 < 3 * 40 / speed["node_iterations_per_s"] < speed["wall_s"]


def test_the_summary_repeats_the_log(simulated):
    finished = simulated()
    last = {r.node: r.body.fid for r in log(finished) if isinstance(r.body, Scores)}
    row = finished.summary["scores"]["fid"]
    assert set(last.values()) >= {row["min"], row["max"]}
    assert len(last) == 3
    consensus = [r.body for r in log(finished) if isinstance(r.body, Consensus)][-1]
    assert finished.summary["consensus"] == {"g": consensus.g, "d": consensus.d}


@pytest.mark.sampled
@pytest.mark.parametrize("algorithm", ["gossip", "gossip-ind", "fl-gan"])
def test_the_same_seed_is_the_same_run(simulated, algorithm):
    one, again = (
        simulated(name, algorithm=algorithm, seed=4, iterations=8, exchange_every=2)
        for name in ("one", "again")
    )
    assert timeless(one) == timeless(again)
    assert checkpoints(one) == checkpoints(again)


def test_another_seed_is_another_run(simulated):
    one, other = simulated("one", seed=1), simulated("other", seed=2)
    assert timeless(one)[1:] != timeless(other)[1:]
    assert all(a != b for a, b in zip(checkpoints(one), checkpoints(other), strict=True))


def test_an_interrupted_run_is_scored_once(simulated):
    """Scores are due after round 2; an interrupt right there does not repeat them."""
    scored = [r for r in log(simulated(on_round=after(2))) if r.kind == "scores"]
    assert len(scored) == 3


@pytest.mark.skipif(
    threading.current_thread() is not threading.main_thread(), reason="signals need the main thread"
)
def test_a_signal_ends_the_run_after_its_round(tmp_path):
    told = []
    config = RunConfig(nodes=2, iterations=40, exchange_every=10, device="cpu")

    def on_round(simulation):
        if simulation.round == 2:
            signal.raise_signal(signal.SIGINT)

    finished = simulate(
        config, Path("nowhere"), tmp_path / "run", on_round, lambda: told.append("wait")
    )
    assert (finished.summary["interrupted"], finished.summary["rounds"]) == (True, 2)
    assert told == ["wait"]
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.parametrize("when", ["measure", "save", "_save"])
@pytest.mark.skipif(
    threading.current_thread() is not threading.main_thread(), reason="signals need the main thread"
)
def test_a_signal_after_the_last_round_leaves_a_whole_run(simulated, monkeypatch, when):
    """The caller still learns of the interrupt."""
    usual = getattr(Lockstep, when)

    def signalled(simulation, *arguments):
        signal.raise_signal(signal.SIGINT)
        usual(simulation, *arguments)

    monkeypatch.setattr(Lockstep, when, signalled)
    finished = simulated(score=ScoreConfig(samples=50, every=0, final_samples=40))
    assert finished.is_stop_wanted
    assert finished.directory.read_summary()["interrupted"] is False
    assert finished.summary["quality"]["samples"] == 40
    assert finished.directory.checkpoint("2").is_file()
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.parametrize("final_samples", [0, 40])
def test_an_interrupt_at_the_last_round_cuts_off_what_comes_after(simulated, final_samples):
    score = ScoreConfig(samples=50, every=0, final_samples=final_samples)
    finished = simulated(on_round=after(4), score=score)
    assert finished.is_stop_wanted
    assert finished.summary["interrupted"] is (final_samples > 0)


def test_diverged_networks_are_saved_and_said_so(simulated):
    finished = simulated(train=TrainConfig(loss="lsgan", learning_rate_g=1e30))
    assert finished.directory.read_summary()["scores"]["fid"]["mean"] is None
    assert finished.directory.checkpoint("0").is_file()
    *_, last = (record.body for record in log(finished) if record.kind == "consensus")
    assert isinstance(last, Consensus)
    assert last.distances is None
    assert len(Run.open(finished.directory.path).draw_pictures()) == 3


@pytest.mark.always
def test_an_existing_directory_is_refused_and_untouched(simulated, tmp_path):
    place = tmp_path / "run"
    place.mkdir()
    (place / "thesis.txt").write_text("years of work")
    with pytest.raises(RecordError, match="not empty"):
        simulated()
    assert files(place) == {"thesis.txt"}


def test_the_log_is_written_round_by_round(simulated, tmp_path):
    """Who follows the log of a slow run sees each round as it ends."""
    seen = []

    def look(simulation):
        records = read(tmp_path / "run/events.jsonl")
        seen.append(sum(record.kind == "round_finished" for record in records))

    simulated(on_round=look)
    assert seen == [3, 6, 9, 12]


@pytest.mark.always
@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "gosip"},
        {"overlay": "rign"},
        {"nodes": 101},
        {"overlay": "star", "exchange": ExchangeConfig(fixed_points=False)},
    ],
)
def test_what_cannot_run_writes_nothing(simulated, tmp_path, settings):
    with pytest.raises(P2PGanError):
        simulated(**settings)
    assert files(tmp_path) == set()


def assert_close(one, other):
    """The same records in the same order, rounding apart."""
    assert len(one) == len(other)
    for a, b in zip(one, other, strict=True):
        # Rounding changes a fingerprint, and the test compares the networks themselves.
        assert bool(a.pop("fingerprint", None)) == bool(b.pop("fingerprint", None))
        for table in ("distances", "uncertainty"):
            assert a.pop(table, {}) == pytest.approx(b.pop(table, {}), rel=1e-3, abs=1e-6)
        numbers = [key for key, value in a.items() if isinstance(value, float)]
        assert {key: a[key] for key in numbers} == pytest.approx(
            {key: b[key] for key in numbers}, rel=1e-3, abs=1e-6
        )
        assert {k: v for k, v in a.items() if k not in numbers} == (
            {k: v for k, v in b.items() if k not in numbers}
        )


@pytest.mark.parametrize(
    ("algorithm", "count"),
    [
        ("standalone", 2),
        ("gossip", 3),
        ("gossip-ind", 2),
        ("push-sum", 3),
        ("ad-psgd", 2),
        ("fl-gan", 3),
    ],
)
def test_several_ranks_are_one_run(simulated, room, algorithm, count):
    """Log, networks and summary are those of one process: five nodes do not divide evenly."""
    settings = {
        "nodes": 5,
        "algorithm": algorithm,
        "overlay": "ring",
        "iterations": 8,
        "exchange_every": 2,
        "engine": EngineConfig(checkpoint_every=3),
    }
    alone = simulated("alone", **settings)
    finished = room(count).run(lambda ranks: simulated("shared", ranks=ranks, **settings))
    first = finished[0]
    assert_close(timeless(alone), timeless(first))
    for ours, theirs in zip(checkpoints(first), checkpoints(alone), strict=True):
        ours_P, theirs_P = (np.frombuffer(vector, np.float32) for vector in (ours, theirs))
        assert np.linalg.norm(ours_P - theirs_P) < 1e-3 * np.linalg.norm(theirs_P)
    assert [one.summary for one in finished] == [first.summary] * count
    assert first.directory.read_summary() == first.summary
    for key in ("algorithm", "rounds", "iterations", "traffic", "interrupted", "nodes"):
        assert first.summary[key] == alone.summary[key]
    assert files(first.directory.path) == files(alone.directory.path)


@pytest.mark.parametrize("count", [2, 3])
def test_several_ranks_measure_as_one(simulated, room, count):
    """Also where the middle rank has no node to measure."""
    settings = {
        "nodes": 7,
        "iterations": 4,
        "algorithm": "standalone",
        "score": ScoreConfig(samples=50, every=0, final_samples=40, final_nodes=2),
    }
    alone = simulated("alone", **settings)
    finished = room(count).run(lambda ranks: simulated("shared", ranks=ranks, **settings))
    first = finished[0].summary["quality"]
    expected = alone.summary["quality"]
    assert first["nodes"] == expected["nodes"] == ["0", "6"]
    assert first["real"] == expected["real"]
    assert first["histogram"] == pytest.approx(expected["histogram"], abs=0.03)
    for name in ("fid", "ms", "nearest"):
        assert first[name] == pytest.approx(expected[name], rel=1e-3, abs=1e-3)
    assert [one.summary["quality"] for one in finished] == [first] * count


@pytest.mark.parametrize("algorithm", ["standalone", "md-gan"])
def test_discriminators_are_tried_whenever_generators_are_scored(simulated, algorithm):
    score = ScoreConfig(samples=50, every=1, discriminators=True)
    finished = simulated(algorithm=algorithm, nodes=2, score=score)
    told = [
        (record.node, record.body)
        for record in log(finished)
        if isinstance(record.body, Recognition)
    ]
    rounds = finished.summary["rounds"]
    assert sorted(node for node, _ in told) == ["0"] * rounds + ["1"] * rounds
    last = [known for _, body in told[-2:] for known in body.classes if known is not None]
    assert finished.summary["recognition"]["least"] == min(last)


def test_images_of_all_nodes_together_are_scored(simulated):
    """Of two nodes that are equal, as good as of one; a coordinator's nodes are one anyway."""
    score = ScoreConfig(samples=51, every=0, final_samples=40)
    finished = simulated(algorithm="standalone", nodes=2, score=score)
    together, alone = finished.summary["together"], finished.summary["scores"]["fid"]
    assert together["samples"] == 51
    assert alone["min"] / 2 < together["fid"] < alone["max"] * 2
    assert finished.summary["quality"]["together"]["samples"] == 40
    assert simulated("other", algorithm="fl-gan", nodes=2).summary["together"] is None


@pytest.mark.always
@pytest.mark.parametrize("algorithm", ["md-gan", "gossip-samples"])
def test_one_generator_is_not_shared_out_nor_are_images(simulated, room, tmp_path, algorithm):
    """All ranks are told, before anything is written."""
    first, second = room(2).run(lambda ranks: simulated(algorithm=algorithm, ranks=ranks))
    assert isinstance(first, ConfigError)
    assert (first.got, first.at) == (f"`{algorithm}`", "--algorithm")
    assert "without `torchrun`" in first.hint
    assert first.message in str(second)
    assert files(tmp_path) == set()


def test_an_interrupt_of_one_rank_ends_all_after_the_same_round(simulated, room):
    def play(ranks):
        here = after(3) if ranks.link.rank == 1 else lambda simulation: None
        return simulated(on_round=here, ranks=ranks)

    first, second = room(2).run(play)
    assert (first.summary["interrupted"], first.summary["rounds"]) == (True, 3)
    assert first.summary == second.summary
    stops = [r.body for r in log(first) if isinstance(r.body, NodeStopped)]
    assert [(b.reason, b.rounds) for b in stops] == [("interrupted", 3)] * 3
    assert [r.body.iterations for r in log(first) if isinstance(r.body, CheckpointSaved)] == [
        30
    ] * 3


@pytest.mark.always
def test_a_second_interrupt_amid_a_round_leaves_without_a_word(simulated, room, monkeypatch):
    """The other ranks cannot be told to save."""

    def interrupted(lockstep):
        raise KeyboardInterrupt

    monkeypatch.setattr(Lockstep, "_play_round", interrupted)
    found = room(2).run(lambda ranks: simulated(ranks=ranks))
    assert [type(one) for one in found] == [KeyboardInterrupt] * 2


@pytest.mark.always
def test_more_ranks_than_nodes_write_nothing(simulated, room, tmp_path):
    errors = room(3).run(lambda ranks: simulated(ranks=ranks, nodes=2))
    assert all("(3) than nodes (2)" in str(error) for error in errors)
    assert files(tmp_path) == set()


@pytest.mark.always
def test_ranks_with_other_settings_write_nothing(simulated, room, tmp_path):
    errors = room(2).run(lambda ranks: simulated(ranks=ranks, seed=ranks.link.rank))
    assert all(isinstance(error, ConfigError) for error in errors)
    assert files(tmp_path) == set()


def test_a_place_that_is_taken_is_told_by_all(simulated, room):
    simulated()
    errors = room(2).run(lambda ranks: simulated(ranks=ranks))
    assert all("not empty" in str(error) for error in errors)


@pytest.mark.parametrize("failing", [False, True])
def test_no_worker_outlives_its_run(simulated, failing):
    """However it ends; and the run is the same as one that a single process trained."""
    seen = []

    def look(simulation):
        seen.append(len(multiprocessing.active_children()))
        if failing:
            raise RuntimeError("a callback that looks on has failed")

    settings = {"nodes": 10, "engine": EngineConfig(threads=2)}
    if failing:
        with pytest.raises(RuntimeError, match="looks on"):
            simulated("two", look, **settings)
    else:
        two = simulated("two", look, **settings).summary
        one = simulated("one", nodes=10, engine=EngineConfig(threads=1)).summary
        assert two["scores"]["fid"]["mean"] == pytest.approx(one["scores"]["fid"]["mean"], rel=0.01)
        assert two["traffic"] == one["traffic"]
    assert seen[0] == (2 if sys.platform.startswith("linux") else 0)
    assert not multiprocessing.active_children()


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="no workers here")
def test_a_lost_worker_ends_the_run_and_says_what_is_saved(simulated):
    """As after a night that ended with the memory full."""

    def kill(simulation):
        multiprocessing.active_children()[0].kill()

    engine = EngineConfig(threads=2, checkpoint_every=1)
    with pytest.raises(RankLostError, match="SIGKILL") as caught:
        simulated("run", kill, nodes=10, engine=engine)
    assert "after 1 round" in caught.value.at
    assert "every node's networks after 10 iterations or later are in" in caught.value.hint
    assert "engine.threads=1" in caught.value.hint
    assert not multiprocessing.active_children()
