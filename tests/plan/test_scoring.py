"""Scores, quality and votes of a run, which repeat and leave the training alone."""

import math

import numpy as np
import pytest
import torch

from p2pgan.config.training import ScoreConfig
from p2pgan.errors import DataError
from p2pgan.gan.latents import images
from p2pgan.gan.scoring.scores import reference
from p2pgan.gan.scoring.sums import SharedReference
from p2pgan.pixels import to_float
from p2pgan.plan.scoring import scores_record
from p2pgan.seeds import stream
from p2pgan.types import NETS
from tests.plan.experiments import complaint, experiment


def test_scoring_does_not_disturb_training():
    prepared = experiment()
    scored, plain = prepared.cohort(["0", "1"]), prepared.cohort(["0", "1"])
    for _ in range(2):
        scored.train(3)
        plain.train(3)
        prepared.score(scored.vectors["G"][0], "0")
        prepared.score_real()
    for net in NETS:
        assert torch.equal(scored.vectors[net], plain.vectors[net])


def test_a_diverged_generator_scores_nothing():
    """Training that blows up must not end the run of all others."""
    prepared = experiment()
    vector = prepared.cohort(["0"]).vectors["G"][0]
    vector[5] = float("nan")
    scores = prepared.score(vector, "0")
    assert math.isnan(scores.fid)
    assert math.isnan(scores.ms)
    assert scores.samples == 50


@pytest.mark.parametrize(
    ("count", "measured"),
    [(1, "0"), (2, "0 8"), (3, "0 4 8"), (4, "0 3 5 8"), (9, "0 1 2 3 4 5 6 7 8"), (50, None)],
)
def test_measured_nodes_are_spread_evenly(count, measured):
    prepared = experiment(nodes=9, score=ScoreConfig(samples=50, final_nodes=count))
    expected = list(prepared.nodes) if measured is None else measured.split()
    assert prepared.scoring.measured_nodes == expected


def test_measuring_does_not_disturb_training_and_repeats():
    prepared = experiment(score=ScoreConfig(samples=50, final_samples=60))
    measured, plain = prepared.cohort(["0", "1"]), prepared.cohort(["0", "1"])
    for cohort in (measured, plain):
        cohort.train(3)
    first = prepared.scoring.quality(measured.vectors["G"][0], "0")
    assert first == prepared.scoring.quality(measured.vectors["G"][0], "0")
    assert first == prepared.scoring.quality(measured.vectors["G"][0], "1")
    assert first.samples == 60
    prepared.scoring.quality_real()
    for cohort in (measured, plain):
        cohort.train(3)
    for net in NETS:
        assert torch.equal(measured.vectors[net], plain.vectors[net])


def test_real_images_are_of_better_quality_than_untrained_generators():
    prepared = experiment(score=ScoreConfig(samples=50, final_samples=200))
    untrained = prepared.scoring.quality(prepared.cohort(["0"]).vectors["G"][0], "0")
    real = prepared.scoring.quality_real()
    assert (real.samples, real.compared, real.nearest_samples) == (200, 197, 197)
    assert real.fid < untrained.fid / 5
    assert real.precision > untrained.precision
    assert real.recall > untrained.recall
    assert real.class_kl < 0.1 < untrained.class_kl
    assert 0 < real.nearest < untrained.nearest


def test_nearest_images_are_of_the_whole_training_set():
    """Copies of training images, wherever they lie in it, are found out."""
    prepared = experiment(score=ScoreConfig(samples=50, final_samples=200))
    images = torch.from_numpy(to_float(prepared.dataset.images[-200:]))
    assert prepared.scoring.yardstick.quality(images).nearest == 0


def test_real_images_are_in_random_order():
    """Precision, recall and nearest images take the first of them only."""
    prepared = experiment(score=ScoreConfig(samples=50, final_samples=1000))
    chosen, whole = prepared.scoring.yardstick.test_MCHW, to_float(prepared.dataset.test_images)
    assert not np.array_equal(chosen.numpy(), whole)
    assert np.array_equal(np.sort(chosen.numpy(), axis=0), np.sort(whole, axis=0))


def test_a_vote_rests_on_the_judges_shard_alone():
    """By a naive computation, and the same again whatever else is judged meanwhile."""
    prepared = experiment(partition="by-class:4")
    cohort = prepared.cohort(["0", "1"])
    cohort.train(20)
    first, other = cohort.vectors["G"]
    vote = prepared.judge(first, "2")
    assert prepared.judge(other, "2") != vote
    assert prepared.judge(first, "2") == vote != prepared.judge(first, "1")
    rng = stream(0, "2", "judgement")
    shard = prepared.dataset.images[prepared.shards["2"]]
    real = torch.from_numpy(to_float(shard[np.sort(rng.permutation(len(shard))[:1000])]))
    fake = images(prepared.model, first, 50, rng)
    features = [prepared.scoring.scorer(part)[1].double().numpy() for part in (real, fake)]
    (mean_a, cov_a), (mean_b, cov_b) = ((f.mean(0), np.cov(f.T)) for f in features)
    roots = np.sqrt(np.linalg.eigvals(cov_a @ cov_b).astype(complex)).real
    wanted = np.square(mean_a - mean_b).sum() + np.trace(cov_a + cov_b) - 2 * roots.sum()
    assert vote == pytest.approx(wanted, rel=1e-3)


def test_a_judge_looks_at_its_shard_once(monkeypatch):
    prepared = experiment()
    scored = []

    def count(scorer, images_KCHW):
        scored.append(len(images_KCHW))
        return reference(scorer, images_KCHW)

    monkeypatch.setattr("p2pgan.plan.scoring.reference", count)
    first = prepared.cohort(["0"]).vectors["G"][0]
    votes = [prepared.judge(first, judge) for judge in ("1", "2", "1", "2")]
    assert scored == [len(prepared.shards[judge]) for judge in ("1", "2")]
    assert votes[:2] == votes[2:]
    assert votes[0] != votes[1]


@pytest.mark.parametrize(("final", "nodes"), [("agree", 1), ("average", 100), ("none", 100)])
def test_shards_of_one_image_do_where_nobody_judges(final, nodes):
    assert len(experiment(final=final, nodes=nodes, images=100, batch_size=1).shards) == nodes


def test_a_shard_that_nobody_can_judge_on_is_refused_before_the_training():
    text = complaint(DataError, final="agree", nodes=51, images=100, batch_size=1)
    assert "at least 2 images per node" in text
    assert "at node 49, with `final=agree`" in text


def test_a_diverged_generator_gets_the_worst_vote():
    prepared = experiment()
    vector = prepared.cohort(["0"]).vectors["G"][0]
    vector[5] = float("inf")
    assert prepared.judge(vector, "1") == math.inf


def test_a_record_names_the_shared_reference_only_if_there_is_one():
    run = experiment()
    shared, vector = SharedReference(3, run.scoring.reference), run.first_vectors["G"]
    scores = run.score(vector, "0", shared.real)
    told = scores_record(scores, shared, round_=2, iterations=40, epsilon=1.5, after="agree")
    assert (told.fid, told.ms, told.fid_all) == (scores.fid, scores.ms, scores.fid_all)
    assert (told.round, told.iterations, told.epsilon, told.after) == (2, 40, 1.5, "agree")
    assert (told.samples, told.nodes_all, told.images_all) == (50, 3, 50)
    alone = scores_record(run.score(vector, "0"), None, iterations=40, epsilon=None)
    assert (alone.fid_all, alone.nodes_all, alone.images_all) == (None, None, None)
