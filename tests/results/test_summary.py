"""What a run says of itself at its start and its end."""

import math
from dataclasses import replace
from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch
from PIL import Image

import p2pgan
from p2pgan.config.robust import AttackConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.pixels import to_float
from p2pgan.plan.draws import Draws
from p2pgan.plan.prepare import prepare
from p2pgan.plan.scoring import Scoring
from p2pgan.plan.start import begin, commit, versions
from p2pgan.record.problems import worded
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Tally
from p2pgan.results.conclusion import LastNetworks, holders, unusable
from p2pgan.results.coverage import site_coverage
from p2pgan.results.saved import Run
from p2pgan.results.summary import Ensemble, Outcome, Standings, consensus_record
from p2pgan.results.summary import summary as summarised
from p2pgan.sim.lockstep.run import simulate
from p2pgan.views.summary import summarise
from tests.plan.experiments import NOWHERE, unchecked
from tests.sites import write_shaded


def test_a_summary_says_where_the_time_went(finished):
    speed = Run.open(finished).directory.read_summary()["speed"]
    parts = [speed[part] for part in ("train_s", "exchange_s", "score_s", "log_s")]
    assert all(part > 0 for part in parts)
    assert sum(parts) < speed["wall_s"]
    assert speed["node_iterations_per_s"] == pytest.approx(2 * 40 / sum(parts[:2]))


def test_a_folder_of_images_is_trained_on_and_scored_by_random_features(tmp_path):
    """Its path is in the configuration, and not in the run's name."""
    pictures = tmp_path / "my pictures"
    pictures.mkdir()
    rng = np.random.default_rng(0)
    for number in range(40):
        pixels = rng.integers(0, 256, (9, 12), dtype=np.uint8)
        Image.fromarray(pixels).save(pictures / f"{number}.png")
    config = RunConfig(
        algorithm="standalone",
        dataset="folder:my pictures",
        model="mlp-digits",
        nodes=2,
        iterations=2,
        device="cpu",
        score=ScoreConfig(samples=4, final_samples=4),
    )
    out = tmp_path / "run"
    summary = simulate(config, tmp_path, out, lambda simulation: None).summary
    assert summary["scorer"] == "random"
    assert summary["scores"]["ms"]["mean"] == 1
    assert summary["scores"]["fid"]["mean"] > 0
    assert summary["quality"]["classes"]["mean"] == 1
    opened = Run.open(out)
    assert opened.config.dataset == "folder:my pictures"
    assert opened.scores(tmp_path).keys() == {"0", "1"}


def test_a_run_that_nobody_named_is_named_without_the_path_of_its_images(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    experiment = prepare(RunConfig(nodes=2, device="cpu"), NOWHERE)
    dataset = replace(experiment.dataset, name="folder")
    config = msgspec.structs.replace(experiment.config, dataset="folder:/a/b")
    moved = replace(experiment, dataset=dataset, config=config)
    assert begin(moved, None, moved.overlay).path.name == "gossip-folder-n2-s0"


def test_traffic_of_md_gan_is_batches_feedback_and_moves(finished):
    """Batches and feedback are no networks, which the other algorithms' shells count."""
    experiment = prepare(RunConfig(algorithm="md-gan", nodes=2, device="cpu"), NOWHERE)
    outcome = Outcome(
        rounds=1,
        iterations=20,
        node_iterations=40,
        standing=Standings(scores=[], consensus={}),
        messages=1,
        bytes_total=70,
        wall_s=2.0,
        busy_s=1.0,
        interrupted=False,
        kinds={
            "batches": Tally(messages=40, payload_bytes=800, bytes=900),
            "feedback": Tally(messages=40, payload_bytes=400, bytes=500),
            "move": Tally(messages=1, payload_bytes=70, bytes=80),
            "hello": Tally(messages=6, payload_bytes=0, bytes=60),
        },
    )
    traffic = summarised(RunDirectory(finished), experiment, outcome)["traffic"]
    assert (traffic["messages"], traffic["bytes_total"]) == (81, 1270)
    assert traffic["kinds"]["batches"] == {
        "direction": "coordinator to worker",
        "messages": 40,
        "payload_bytes": 800,
        "bytes": 900,
    }


def test_versions_and_commit():
    assert all(versions().values())
    found = commit()
    assert found is None or (len(found) == 40 and set(found) <= set("0123456789abcdef"))


def collapse_warnings(plan, directory, iterations):
    last = LastNetworks(directory, plan.model)
    found = (unusable(plan, last[n].generator, n, iterations) for n in holders(plan, last, None))
    return [one.text for one in worded(problem for some in found for problem in some)]


def test_collapsed_and_diverged_generators_are_named_and_untrained_ones_are_not(tmp_path):
    experiment, directory = prepare(RunConfig(nodes=4), Path()), RunDirectory(tmp_path)
    for node, factor in {"0": 1.0, "1": 0.01, "2": math.nan}.items():
        vectors = {net: factor * vector for net, vector in experiment.first_vectors.items()}
        saved = Checkpoint(vectors=vectors, run="r", node=node, iterations=0)
        save(directory.checkpoint(node), saved, experiment.model)
    assert collapse_warnings(experiment, directory, 1)[:2] == [
        "nodes that diverged (no finite score): `2`",
        "collapsed, making nearly one image only: `1`",
    ]


def test_a_coordinator_that_steps_too_far_is_warned_of(tmp_path):
    settings = {"algorithm": "fl-gan", "nodes": 2, "iterations": 1, "fl": {"step_size": 1e30}}
    with pytest.warns(UserWarning, match="try `fl.step_size=1`"):
        run = p2pgan.simulate(**settings, defaults="plain", out=tmp_path / "run", progress=False)
    assert {*run.summary["warnings"]} <= {*summarise(RunDirectory(run.path)).warnings}


def saved_by(path, factors, **settings):
    """Returns a plan and its directory, in which nodes have multiples of the first generator."""
    plan, directory = unchecked(**settings), RunDirectory(path)
    for node, factor in factors.items():
        vectors = {"G": factor * plan.first_vectors["G"]}
        saved = Checkpoint(vectors=vectors, run="r", node=node, iterations=0)
        save(directory.checkpoint(node), saved, plan.model)
    return plan, directory


HOSTILE = {"attack": AttackConfig(kind="noise", members=("1",))}


@pytest.mark.parametrize(
    ("settings", "sound"), [(HOSTILE, "0"), ({"algorithm": "fl-gan"}, "coordinator")]
)
def test_a_diverged_attacker_or_worker_is_no_failure_of_the_run(tmp_path, settings, sound):
    assert collapse_warnings(*saved_by(tmp_path, {sound: 1, "1": math.nan}, **settings), 1) == []


@pytest.mark.parametrize(
    ("settings", "saved", "members"),
    [(HOSTILE, "012", "02"), ({}, "0", ""), ({"algorithm": "fl-gan"}, "01", "")],
)
def test_an_ensemble_consists_of_several_honest_peers(tmp_path, settings, saved, members):
    plan, directory = saved_by(tmp_path, dict.fromkeys(saved, 1), **settings)
    ensemble = Ensemble.of(plan, LastNetworks(directory, plan.model))
    assert "".join(ensemble.saved if ensemble else "") == members


def test_a_consensus_record_has_the_finite_distances_of_generators():
    distances = {"G": np.array([2.0, math.nan]), "D": np.array([5.0, 5.0])}
    record = consensus_record("ab", distances, 3, 60)
    assert (record.round, record.iterations, record.distances) == (3, 60, {"a": 2.0})
    assert consensus_record("ab", {"D": distances["D"]}, 3).g is None


# --------------------------------------------------------------------------------------------------
# A generator that has forgotten a site shows in its coverage, and in its score.


def test_forgetting_a_site_is_seen_and_not_rewarded(tmp_path, monkeypatch):
    write_shaded(tmp_path / "a", "dark", 120, side=8)
    write_shaded(tmp_path / "b", "light", 60, side=8)
    score = {"all_sites": True, "samples": 100}
    tables = {"dataset": f"sites:{tmp_path}", "model": "mlp-digits", "score": score}
    plan = prepare(config_from(tables, at="test"), Path("nowhere"))
    everything = plan.scoring.real_images(100)
    own = torch.from_numpy(to_float(plan.dataset.images[plan.shards["0"][:100]]))
    monkeypatch.setattr(Scoring, "_generated", lambda self, images, *more: images)
    monkeypatch.setattr(Draws, "_generated", lambda self, images, *more: images)
    kept, forgotten = site_coverage(plan, own)
    assert (kept["name"], kept["share"], forgotten["share"]) == ("a", 1, 0)
    assert kept["coverage"] > 0.8
    assert forgotten["coverage"] == 0 < forgotten["real_coverage"]
    assert kept["due"] == pytest.approx(2 / 3, abs=0.05)
    assert plan.score(everything, "0").fid < plan.score(own, "0").fid
    plan.shards["0"] = plan.shards["0"][: len(plan.shards["1"])]  # as if a class were left out
    assert [site["due"] for site in site_coverage(plan, own)] == [0.5, 0.5]
