"""Summing up a run out of what it left on the disk."""

import dataclasses
import math
from datetime import UTC, datetime

import msgspec
import pytest
import torch

from p2pgan.config.exchange import SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.node.ledger import ledger_beside
from p2pgan.node.results import Simulated, consensus, epsilon_of, last_step, sum_up
from p2pgan.plan.prepare import prepare
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    Agreed,
    NodeStarted,
    NodeStopped,
    PeerJoined,
    PeerLost,
    Problem,
    RoundFinished,
    Scores,
    VectorReceived,
    VectorSent,
)
from p2pgan.record.writer import RecordWriter
from p2pgan.results.conclusion import LastNetworks
from p2pgan.results.summary import Standings
from p2pgan.types import NETS
from p2pgan.views.summary import summarise


@pytest.fixture(scope="module")
def experiment(tmp_path_factory):
    config = RunConfig(nodes=2, iterations=40, device="cpu", score=ScoreConfig(samples=20))
    return prepare(config, tmp_path_factory.mktemp("data"))


def log(directory, node, *bodies):
    with RecordWriter(
        directory.node_events(node),
        "run",
        node,
        wall=lambda: datetime.now(UTC),
        time_s=lambda: 0.0,
    ) as writer:
        for body in bodies:
            writer.write(body)


def finished_round(round_, train_s, exchange_s):
    return RoundFinished(
        round=round_, iterations=20 * round_, train_s=train_s, exchange_s=exchange_s
    )


def vector(peer, exchange):
    return {"peer": peer, "round": 1, "nets": ["G"], "exchange": exchange, "bytes": 100}


@pytest.fixture
def directory(tmp_path):
    """Node 0 trained two rounds and sent two vectors, of which node 1 received one."""
    made = RunDirectory(tmp_path)
    made.run_toml.write_text("")
    log(
        made,
        "0",
        finished_round(1, 1.0, 0.5),
        VectorSent(**vector("1", "0.x.1")),  # type: ignore[arg-type]
        VectorSent(**vector("1", "0.x.2")),  # type: ignore[arg-type]
        finished_round(2, 2.0, None),
        Scores(round=2, iterations=40, fid=10.0, ms=4.0, samples=20),
        NodeStopped(reason="finished", iterations=40, rounds=2),
    )
    log(
        made,
        "1",
        finished_round(1, 3.0, 0.25),
        VectorReceived(**vector("0", "0.x.1")),  # type: ignore[arg-type]
        Scores(round=1, iterations=20, fid=20.0, ms=6.0, samples=20),
        NodeStopped(reason="interrupted", iterations=20, rounds=1),
    )
    return made


def test_nodes_work_side_by_side(directory):
    busy_s = [node.busy_s for node in summarise(directory).nodes]
    assert busy_s == pytest.approx([3.5, 3.25])


def test_the_summary_is_that_of_the_logs(experiment, directory):
    summary = sum_up(experiment, directory, wall_s=9.0, interrupted=True)
    kinds = summary["traffic"].pop("kinds")
    assert summary["traffic"] == {"messages": 2, "bytes_total": 200, "bytes_per_node": 100.0}
    assert (kinds["mix"]["messages"], kinds["mix"]["payload_bytes"]) == (2, 200)
    assert summary["least_iterations"] == 20
    assert summary["unaccounted"] == 2, "one that never came, and one that was never mixed"
    assert summary["scores"]["fid"]["mean"] == 15.0
    assert summary["scores"]["ms"]["max"] == 6.0
    assert summary["interrupted"] is True
    assert (summary["rounds"], summary["iterations"]) == (2, 40)
    assert summary["speed"] == {
        "wall_s": 9.0,
        "node_iterations_per_s": pytest.approx(60 / 3.5),
    }
    assert summary["consensus"] == {"g": None, "d": None}, "nobody has saved"
    assert summary["quality"] is None, "nobody asked"


def test_a_diverged_node_is_not_left_out_of_the_scores(experiment, directory):
    """The mean of those that did not diverge would look like success; the simulator says NaN."""
    nan = float("nan")
    log(directory, "1", Scores(round=2, iterations=40, fid=nan, ms=nan, samples=20))
    statistics = sum_up(experiment, directory, wall_s=9.0, interrupted=False)["scores"]
    assert math.isnan(statistics["fid"]["mean"])
    assert statistics["fid"]["samples"] == 20


def test_the_quality_is_that_of_the_saved_networks(directory):
    """Of those who saved; nobody's if the run was interrupted."""
    score = ScoreConfig(samples=20, final_samples=30)
    experiment = prepare(
        RunConfig(nodes=2, iterations=40, device="cpu", score=score), directory.path
    )
    assert sum_up(experiment, directory, wall_s=9.0, interrupted=False)["quality"] is None
    vectors = {net: matrix[0] for net, matrix in experiment.initial_rows(1).items()}
    checkpoint = Checkpoint(vectors=vectors, run="run", node="1", iterations=1)
    save(directory.checkpoint("1"), checkpoint, experiment.model)
    measured = sum_up(experiment, directory, wall_s=9.0, interrupted=False)["quality"]
    assert measured["nodes"] == ["1"]
    expected = experiment.scoring.quality(vectors["G"], "1")
    assert measured["nearest"]["mean"] == pytest.approx(expected.nearest)
    assert measured["samples"] == measured["real"]["samples"] == 30
    assert sum_up(experiment, directory, wall_s=9.0, interrupted=True)["quality"] is None


def test_each_checkpoint_is_read_once(directory, monkeypatch):
    score = ScoreConfig(samples=20, final_samples=30)
    config = RunConfig(nodes=2, iterations=40, device="cpu", score=score, final="average")
    plan, read = prepare(config, directory.path), []
    for node in plan.nodes:
        checkpoint = Checkpoint(vectors=plan.first_vectors, run="run", node=node, iterations=1)
        save(directory.checkpoint(node), checkpoint, plan.model)

    def counted(path, model):
        read.append(path)
        return load(path, model)

    monkeypatch.setattr("p2pgan.results.conclusion.load", counted)
    summary = sum_up(plan, directory, wall_s=9.0, interrupted=False)
    assert all(summary[key] for key in ("consensus", "quality", "together"))
    assert sorted(read) == [*map(directory.checkpoint, plan.nodes)]


def test_consensus_is_that_of_the_saved_networks(experiment, directory):
    sizes = {net: experiment.model.networks[net].size for net in NETS}
    for node, value in (("0", 1.0), ("1", 3.0)):
        assert consensus(experiment, LastNetworks(directory, experiment.model)) == {}
        vectors = {net: torch.full((sizes[net],), value) for net in NETS}
        checkpoint = Checkpoint(vectors=vectors, run="run", node=node, iterations=1)
        save(directory.checkpoint(node), checkpoint, experiment.model)
    expected = {net: pytest.approx(sizes[net] ** 0.5) for net in NETS}
    assert consensus(experiment, LastNetworks(directory, experiment.model)) == expected


def test_what_came_of_the_last_step(experiment, tmp_path):
    made = RunDirectory(tmp_path)
    made.run_toml.write_text("")
    for node, origin, fid in (("0", "1", 5.0), ("1", "1", 7.0)):
        log(
            made,
            node,
            Scores(round=1, iterations=20, fid=99.0, ms=2.0, samples=20),
            Scores(round=2, iterations=40, fid=fid, ms=3.0, samples=20),
            VectorSent(**{**vector("1", f"{node}.x.1"), "round": 11}),  # type: ignore[arg-type]
            Agreed(origin=origin, votes=3, merit=4.0),
            Scores(round=11, iterations=40, fid=4.0, ms=4.0, samples=20, after="agree"),
        )
    config = msgspec.structs.replace(experiment.config, final="agree")
    agreeing = dataclasses.replace(experiment, config=config)
    step = last_step(agreeing, made, 2, {"0", "1"})
    assert step is not None
    assert (step.step, step.rounds, step.agreed, step.origin) == ("agree", 9, 2, "1")
    assert step.before == Standings(scores=[(5.0, 3.0), (7.0, 3.0)], consensus={})
    assert last_step(experiment, made, 2, {"0", "1"}) is None


def test_of_two_pairs_that_as_many_hold_the_first_nodes_is_told(experiment, tmp_path):
    """As in lockstep, whoever wrote first."""
    made = RunDirectory(tmp_path)
    made.run_toml.write_text("")
    for node, origin in (("0", "1"), ("1", "0")):
        scores = Scores(round=11, iterations=40, fid=4.0, ms=4.0, samples=20, after="agree")
        log(made, node, Agreed(origin=origin, votes=3, merit=4.0), scores)
    config = msgspec.structs.replace(experiment.config, final="agree")
    step = last_step(dataclasses.replace(experiment, config=config), made, 2, {"0", "1"})
    assert step is not None
    assert (step.agreed, step.origin) == (1, "0")


def test_a_dead_node_is_in_neither_score_of_the_last_step(experiment, tmp_path):
    made = RunDirectory(tmp_path)
    made.run_toml.write_text("")
    log(made, "1", NodeStarted(), Scores(round=1, iterations=20, fid=200.0, ms=2.0, samples=20))
    log(
        made,
        "0",
        NodeStarted(),
        PeerLost(peer="1", reason="closed"),
        Scores(round=2, iterations=40, fid=6.0, ms=3.0, samples=20),
        Scores(round=3, iterations=40, fid=5.0, ms=3.0, samples=20, after="average"),
        NodeStopped(reason="finished", iterations=40, rounds=2),
    )
    config = msgspec.structs.replace(experiment.config, final="average")
    plan = dataclasses.replace(experiment, config=config)
    final = sum_up(plan, made, wall_s=9.0, interrupted=False)["final"]
    assert [final[when]["scores"]["fid"]["mean"] for when in ("before", "after")] == [6.0, 5.0]


def test_a_last_step_that_nobody_ended_is_none(experiment, directory):
    config = msgspec.structs.replace(experiment.config, final="agree")
    assert (
        last_step(dataclasses.replace(experiment, config=config), directory, 2, {"0", "1"}) is None
    )


def test_discriminators_may_be_of_another_model_than_the_generator(tmp_path):
    """As with one other model in `md.models`."""
    md = SplitConfig(models=("mlp-digits",))
    config = RunConfig(algorithm="md-gan", nodes=2, iterations=40, device="cpu", md=md)
    usual = prepare(config, tmp_path)
    other = dataclasses.replace(usual.model, name="another")
    experiment = dataclasses.replace(usual, model=other)
    size = usual.model.discriminator.size
    for node, value in (("0", 1.0), ("1", 3.0)):
        vectors = {"D": torch.full((size,), value)}
        checkpoint = Checkpoint(vectors=vectors, run="run", node=node, iterations=1)  # type: ignore[arg-type]
        save(RunDirectory(tmp_path).checkpoint(node), checkpoint, usual.model)
    last = LastNetworks(RunDirectory(tmp_path), experiment.model)
    assert consensus(experiment, last) == {"D": pytest.approx(size**0.5)}


def test_the_privacy_of_a_run_is_that_of_the_node_that_has_spent_most(experiment, directory):
    assert epsilon_of(experiment, directory) is None
    spent = [[Spending(noise=1.0, rate=1.0, steps=steps)] for steps in (2, 1)]
    for node, entries in zip("01", spent, strict=True):
        ledger_beside(directory.checkpoint(node)).write_bytes(msgspec.json.encode(entries))
    assert epsilon_of(experiment, directory) == epsilon(spent[0], experiment.config.privacy.delta)


def test_a_coordinator_s_iterations_are_not_counted_again_but_its_warnings_are(
    experiment, directory
):
    log(
        directory,
        "coordinator",
        NodeStopped(reason="finished", iterations=9, rounds=1, warnings=["late"]),
    )
    summary = sum_up(
        experiment, directory, wall_s=9.0, interrupted=False, simulated=Simulated(busy_s=2.0)
    )
    assert (summary["node_iterations"], summary["least_iterations"]) == ({"0": 40, "1": 20}, 20)
    assert summary["speed"]["node_iterations_per_s"] == (40 + 20) / 2
    assert "late" in summary["warnings"]


def test_only_counted_nodes_decide_the_least_iterations(experiment, directory):
    summary = sum_up(
        experiment, directory, wall_s=9.0, interrupted=False, simulated=Simulated(counted={"0"})
    )
    assert summary["least_iterations"] == 40


@pytest.mark.parametrize("code", ["fell_behind", "unsent"])
def test_the_same_problem_of_several_nodes_becomes_one(experiment, tmp_path, code):
    directory = RunDirectory(tmp_path)
    directory.run_toml.write_text("")
    for node in "01":
        problems = [Problem(code=code, nodes=[node])]
        stop = NodeStopped(reason="finished", iterations=40, rounds=2, problems=problems)
        log(directory, node, PeerJoined(peer="10"[int(node)]), stop)
    summary = sum_up(experiment, directory, wall_s=9.0, interrupted=False)
    (problem,) = [one for one in summary["outcome"]["problems"] if one["code"] == code]
    assert problem["nodes"] == ["0", "1"]
    assert sum(problem["text"] in line for line in summary["warnings"]) == 1


@pytest.mark.parametrize(
    ("minutes", "interrupted", "reason", "iterations", "codes"),
    [
        (1.0, False, "finished", 0, {"untrained"}),
        (1.0, True, "interrupted", 0, set()),
        (1.0, False, "finished", 20, {"died"}),
        (None, False, "finished", 0, {"died"}),
    ],
)
def test_a_run_names_its_dead_nodes_and_a_time_limit_without_training(
    experiment, tmp_path, minutes, interrupted, reason, iterations, codes
):
    directory = RunDirectory(tmp_path)
    directory.run_toml.write_text("")
    stop = NodeStopped(reason=reason, iterations=iterations, rounds=0)
    log(directory, "0", NodeStarted(), PeerJoined(peer="1"), stop)
    log(directory, "1", NodeStarted(), PeerJoined(peer="0"), *[stop] * ("died" not in codes))
    config = msgspec.structs.replace(experiment.config, minutes=minutes)
    timed = dataclasses.replace(experiment, config=config)
    problems = sum_up(timed, directory, wall_s=9.0, interrupted=interrupted)["outcome"]["problems"]
    assert {one["code"] for one in problems} - {"absent"} == codes
