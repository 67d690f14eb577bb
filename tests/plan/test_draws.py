"""One generator gets one score: on any node, at any time, and for the price of one scoring."""

from collections import Counter
from dataclasses import replace

import msgspec
import numpy as np
import pytest
import torch

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.training import ScoreConfig
from p2pgan.gan.latents import even_latents, owners
from p2pgan.gan.models import model
from p2pgan.gan.scoring.scorer import Scorer
from p2pgan.gan.scoring.scores import score
from p2pgan.plan.draws import DRAWS_MAX, in_even_order
from p2pgan.results.scoring_step import scores_for_log
from p2pgan.seeds import stream
from tests.plan.experiments import experiment, unchecked

PAIRS = {"final": "average", "exchange": ExchangeConfig(draw="pairs")}


@pytest.fixture
def scored(monkeypatch):
    """The sizes of the batches that the scorer has seen."""
    sizes, call = [], Scorer.__call__
    monkeypatch.setattr(Scorer, "__call__", lambda *a: (sizes.append(len(a[1])), call(*a))[1])
    return sizes


def generator(plan, seed):
    return plan.model.generator.initial_vector(np.random.default_rng(seed), plan.config.train.init)


@pytest.mark.parametrize("seed", range(4))
def test_a_score_depends_on_neither_node_nor_process_nor_earlier_scores(seed):
    one, other = unchecked(seed=seed), unchecked(seed=seed)
    vector = generator(one, seed)
    other.score(generator(one, seed + 10), "1")
    assert one.score(vector, "0") == other.score(vector.clone(), "2")


def test_equal_generators_are_scored_once_and_a_changed_one_again(scored):
    plan = unchecked()
    vector = generator(plan, 0)
    first = plan.score(vector, "0")
    scored.clear()
    assert [plan.score(vector.clone(), node) for node in "12"] == [first, first]
    assert plan.scoring._pool_scores(dict.fromkeys("012", vector), 1) == first
    assert not scored
    vector[-1] += 1
    assert plan.score(vector, "0").fid != first.fid
    assert sum(scored) == 50


def test_nodes_with_their_own_test_images_share_the_samples_but_not_the_score(scored):
    plan = replace(unchecked(), tests={"0": np.arange(30), "1": np.arange(30, 70)})
    vector = generator(plan, 0)
    assert plan.score(vector, "0").fid != plan.score(vector, "1").fid
    assert sum(scored) == 30 + 40 + 50


@pytest.mark.parametrize(
    ("settings", "draws"),
    [
        (PAIRS, 3),
        ({"algorithm": "fl-gan"}, 3),
        ({"final": "agree", "nodes": 8}, DRAWS_MAX),
        ({"final": "average"}, 1),  # the nodes end with slightly different generators
        ({}, 1),
        (PAIRS | {"score": ScoreConfig(samples=50, scorer="random")}, 1),
    ],
)
def test_a_result_that_all_nodes_share_gets_a_draw_for_each(settings, draws):
    plan = experiment(**settings)
    vector = generator(plan, 0)
    assert scores_for_log(plan, vector, "0", None).uncertainty.draws == 1
    result = scores_for_log(plan, vector, "0", None, is_result=True)
    assert (result.uncertainty.draws, result.samples) == (draws, 50)
    assert plan.score(vector, "1").fid == result.fid


def test_the_score_of_several_draws_is_the_mean_of_plain_scores():
    plan = unchecked(**PAIRS)
    vector, scoring = generator(plan, 0), plan.scoring
    each = []
    for draw in range(3):
        latents = even_latents(plan.model, 50, stream(0, f"draw {draw}", "scores"), 0)
        (made,) = plan.model.family.images(vector, latents, 50)
        each.append(score(scoring.scorer, scoring.reference, made.detach()).fid)
    assert len({*each}) == 3
    assert scoring._result_scores(vector, "0").fid == pytest.approx(np.mean(each))


def test_logged_scores_carry_those_of_the_untrained_generator():
    plan = unchecked()
    logged = scores_for_log(plan, generator(plan, 5), "0", None)
    assert logged.initial_fid == plan.score(plan.first_vectors["G"], "0").fid != logged.fid


def test_pooled_samples_come_from_each_generator_in_its_place():
    plan = unchecked()
    vectors = {node: generator(plan, int(node)) for node in "012"}
    latents, draws = torch.randn(8, plan.model.latent), plan.scoring._draws
    pooled = draws._images(vectors, latents)
    for place, owner in enumerate(owners(8, 3, 0).tolist()):
        alone = draws._images({"0": vectors[str(owner)]}, latents)
        assert torch.allclose(pooled[place], alone[place], atol=1e-6)


@pytest.mark.parametrize(("generators", "classes"), [(3, 0), (10, 10), (16, 10), (4, 6)])
def test_every_generator_of_a_pool_gets_its_share_and_all_classes(generators, classes):
    dealt, period = owners(4 * generators * max(1, classes), generators, classes), max(1, classes)
    for count in (generators, 3 * generators + 1, len(dealt)):
        shares = torch.bincount(dealt[:count], minlength=generators)
        assert shares.max() - shares.min() <= 1
    if generators < 10:
        pairs = {(owner, place % period) for place, owner in enumerate(dealt.tolist())}
        assert len(pairs) == generators * period


@pytest.mark.parametrize("seed", range(4))
def test_even_latents_are_standard_normal_with_exact_class_shares(seed):
    pair = model("mlp-digits").with_classes(10)
    latents = even_latents(pair, 505, np.random.default_rng(seed), 10)
    noise, asked = latents[:, :-10], latents[:, -10:]
    assert sorted(asked.sum(0).tolist()) == [50] * 5 + [51] * 5
    assert asked[:100].sum(0).tolist() == [10] * 10
    # Independent latents would have means of 0.044, and of 0.14 within a class.
    assert noise.mean(0).square().mean().sqrt() < 0.015
    assert noise[::10].mean(0).square().mean().sqrt() < 0.07
    assert (noise.std(0) - 1).abs().max() < 0.05


@pytest.mark.parametrize("seed", range(4))
def test_any_first_part_of_an_even_order_has_the_class_shares(seed):
    rng = np.random.default_rng(seed)
    labels = rng.choice([0, 3, 7], 400, p=[0.7, 0.25, 0.05])
    order = in_even_order(labels, rng)
    assert sorted(order) == [*range(400)]
    for count in (20, 57, 300):
        taken = Counter(labels[order[:count]])
        assert all(abs(taken[one] - count * np.mean(labels == one)) < 2 for one in (0, 3, 7))


def test_equal_generators_have_one_quality_with_a_margin_and_a_share_of_copies():
    plan = unchecked(score=msgspec.structs.replace(ScoreConfig(), final_samples=60))
    vector = generator(plan, 0)
    quality = plan.scoring.quality(vector, "0")
    assert plan.scoring._pool_quality(dict.fromkeys("012", vector)) == quality
    assert 0 < quality.margin < quality.fid
    assert (quality.copies, quality.copies_limit) == (0, 5 / 61)


@pytest.mark.parametrize("generators", [2, 4, 16])
def test_every_generator_of_a_pool_gets_unbiased_latents(generators):
    latents = even_latents(model("mlp-digits"), 500 * generators, np.random.default_rng(0), 0)
    dealt = owners(len(latents), generators, 0)
    assert max(latents[dealt == one].mean(0).abs().max() for one in range(generators)) < 0.2
