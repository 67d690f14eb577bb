"""The best checkpoint of a node."""

import math
from types import SimpleNamespace

import pytest

from p2pgan.config.robust import AttackConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.checkpoint import Checkpoint, about_of
from p2pgan.gan.scoring.scores import Scores
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.scoring_step import (
    BEST,
    best_summary,
    keep_before_divergence,
    keep_best,
    keep_if_best,
    record_of,
)
from tests.plan.experiments import experiment, unchecked


def test_only_a_lower_finite_fid_replaces_it(tmp_path):
    run, kept = experiment(), []
    for iterations, fid in enumerate([5.0, 6.0, 5.0, math.nan, None, 4.0]):
        networks = Checkpoint(vectors=run.first_vectors, run="", node="0", iterations=iterations)
        keep_if_best(run, tmp_path / "last", networks, fid)
        kept.append(about_of(tmp_path / BEST).iterations)
    assert kept == [0, 0, 0, 0, 0, 5]


@pytest.fixture(scope="module")
def plan():
    return unchecked(attack=AttackConfig(kind="noise", members=("2",)))


def offer(plan, directory, node, fid, iterations=7, factor=1.0):
    vectors = {"G": factor * plan.first_vectors["G"]}
    networks = Checkpoint(vectors=vectors, run="", node=node, iterations=iterations)
    directory.checkpoint(node).parent.mkdir(parents=True, exist_ok=True)
    keep_if_best(plan, directory.checkpoint(node), networks, fid)


@pytest.mark.parametrize(
    ("fids", "best"),
    [({"0": 5, "1": 4}, "1"), ({"0": 5, "coordinator": 4}, "coordinator"), ({"0": 4, "2": 1}, "0")],
)
def test_the_summary_names_the_lowest_fid_of_a_coordinator_or_an_honest_node(
    plan, tmp_path, fids, best
):
    directory = RunDirectory(tmp_path)
    assert best_summary(plan, directory) is None
    for node, fid in fids.items():
        offer(plan, directory, node, fid)
    path = f"nodes/{best}/best.safetensors"
    assert best_summary(plan, directory) == {"node": best, "fid": 4, "iterations": 7, "path": path}


@pytest.mark.parametrize("factor", [0.0, math.nan])
def test_a_failed_generator_is_never_the_best(plan, tmp_path, factor):
    offer(plan, RunDirectory(tmp_path), "0", 1.0, factor=factor)
    assert best_summary(plan, RunDirectory(tmp_path)) is None


@pytest.mark.parametrize(
    "score", [ScoreConfig(samples=60), ScoreConfig(samples=50, scorer="random")]
)
def test_a_fid_that_was_measured_in_another_way_does_not_count(plan, tmp_path, score):
    directory = RunDirectory(tmp_path)
    offer(unchecked(score=score), directory, "0", 1.0)
    assert best_summary(plan, directory) is None
    offer(plan, directory, "0", 9.0)
    assert best_summary(plan, directory)["fid"] == 9


@pytest.mark.parametrize(
    ("all_sites", "has_tests", "is_shared", "deciding"),
    [
        (False, True, True, 3),
        (False, False, True, 8),
        (True, True, True, 8),
        (True, True, False, 3),
    ],
)
def test_the_shared_fid_decides_for_all_sites_and_for_a_node_without_test_images(
    tmp_path, monkeypatch, all_sites, has_tests, is_shared, deciding
):
    run = unchecked(score=ScoreConfig(all_sites=all_sites))
    monkeypatch.setattr(LoadedPlan, "score", lambda *_: Scores(3.0, 1.0, 50, fid_all=8.0))
    shared = SimpleNamespace(nodes=3, real=SimpleNamespace(samples=90)) if is_shared else None
    networks = Checkpoint(vectors=run.first_vectors, run="", node="0", iterations=7)
    record = record_of(run, networks, shared, 2.5)
    keep_best(run, tmp_path / "last", networks, record, has_tests=has_tests)
    assert about_of(tmp_path / BEST).rating.fid == deciding
    assert (record.iterations, record.epsilon) == (7, 2.5)


def test_the_last_sound_networks_outlive_a_divergence_without_replacing_the_best(plan, tmp_path):
    directory = RunDirectory(tmp_path)
    for node in "01":
        directory.checkpoint(node).parent.mkdir(parents=True)
        directory.checkpoint(node).write_text("last")
    directory.checkpoint("1").with_name(BEST).write_text("best")
    keep_before_divergence(plan, directory)
    kept = {path.parent.name: path.read_text() for path in tmp_path.rglob(BEST)}
    assert kept == {"0": "last", "1": "best"}
