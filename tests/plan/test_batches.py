"""Batches with terms, what they cost, and whole runs that cannot get round them."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import SplitConfig
from p2pgan.config.robust import RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import PrivacyConfig, TrainConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.plan.batches import PrivacyCost, PrivateBatches, over_budget, with_noise
from p2pgan.plan.prepare import prepare
from p2pgan.plan.settling import check_without_images
from p2pgan.sim.lockstep.run import simulate

NOISY = PrivacyConfig(noise=2.0)


def config(**settings):
    defaults = {
        "nodes": 3,
        "images": 60,
        "iterations": 4,
        "exchange_every": 2,
        "batch_size": 4,
        "device": "cpu",
        "privacy": NOISY,
    }
    return RunConfig(**defaults | settings)


@pytest.fixture(scope="module")
def experiment():
    return prepare(config(), Path())


def test_a_batch_has_images_of_the_own_shard_where_it_says_so(experiment):
    batches = experiment.batches(experiment.nodes)
    assert isinstance(batches, PrivateBatches)
    images = torch.from_numpy(experiment.dataset.images).float() / 127.5 - 1
    sizes = []
    for batch in batches([0, 2], 60):
        assert batch.terms is not None
        for row, node in enumerate(("0", "2")):
            own = images[experiment.shards[node]].flatten(1)
            there = batch.images[row][batch.terms.present_NB[row] > 0].flatten(1)
            assert all((own == image).all(1).any() for image in there)
            sizes.append(len(there))
        assert batch.images.shape[1] == max(sizes[-2:])
    assert np.mean(sizes) == pytest.approx(4, abs=0.8)
    assert len(set(sizes)) > 3, "batches of one size are no Poisson samples"


def test_a_node_draws_the_same_alone_and_among_others(experiment):
    """Daemon and simulator; what is beside a smaller batch has no part in it."""
    together, alone = experiment.batches(experiment.nodes), experiment.batches(["1"])
    for ours, own in zip(together([0, 1], 5), alone([0], 5), strict=True):
        assert ours.terms is not None
        there = ours.terms.present_NB[1] > 0
        torch.testing.assert_close(ours.images[1][there], own.images[0], rtol=0, atol=0)


def test_who_knows_the_seed_of_the_run_knows_nothing_of_a_secret_one(experiment):
    known, hidden = (
        next(iter(one.batches(["0"])([0], 1)))
        for one in (experiment, replace(experiment, secret=7))
    )
    assert known.terms is not None
    assert hidden.terms is not None
    network = experiment.model.discriminator
    noise, other = (terms.noise_of(network)[0] for terms in (known.terms, hidden.terms))
    assert not torch.equal(noise, other)


@pytest.mark.parametrize(("is_split", "noise", "steps"), [(False, 2.0, 30), (True, 1.0, 10)])
def test_several_steps_on_one_batch_are_one_with_less_noise(is_split, noise, steps):
    price = PrivacyCost(NOISY, batch=4, steps=4 if is_split else 3, is_split=is_split)
    assert price.spending(20, 10) == Spending(noise=noise, rate=0.2, steps=steps)


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "md-gan"])
def test_a_wanted_epsilon_becomes_noise(algorithm):
    asked = config(
        algorithm=algorithm,
        privacy=PrivacyConfig(epsilon=5.0),
        train=TrainConfig(discriminator_steps=2),
    )
    got = prepare(asked, Path())
    assert got.config.privacy.epsilon is None
    spent = got.epsilon(got.config.iterations)
    assert spent is not None
    assert 4.5 < spent <= 5.0


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan", "md-gan", "centralised"])
def test_every_system_keeps_to_the_terms_and_says_what_it_cost(algorithm, tmp_path):
    settings = config(algorithm=algorithm, md=SplitConfig(batches=1))
    done = simulate(settings, Path(), tmp_path / "run", lambda simulation: None)
    shard = 60 if algorithm == "centralised" else 20
    wanted = epsilon([Spending(noise=2.0, rate=4 / shard, steps=4)], 1e-5)
    assert done.summary["privacy"] == {
        "epsilon": pytest.approx(wanted),
        "delta": 1e-5,
        "noise": 2.0,
        "clip": 1.0,
    }


@pytest.mark.parametrize(
    ("settings", "at"),
    [
        ({"model": "cnn-mnist", "dataset": "mnist"}, "--model"),
        ({"train": TrainConfig(loss="wgan-gp")}, "train.loss"),
        ({"final": "agree"}, "--final"),
        ({"robust": RobustConfig(score_gate=3.0)}, "robust.score_gate"),
    ],
)
def test_what_lets_images_out_past_the_noise_is_refused(settings, at):
    asked = config(**settings)
    with pytest.raises(ConfigError) as caught:
        check_without_images(asked, [np.arange(100)])
    assert at in caught.value.at


@pytest.mark.parametrize(
    ("settings", "rate", "steps", "factor"),
    [
        ({}, 0.2, 16, 1),
        ({"algorithm": "md-gan"}, 0.2, 4, 2),
        ({"model": "mixture-8-gray-x1"}, 1, 1, 1),
    ],
)
@pytest.mark.parametrize("budget", [None, 9.0])
def test_a_target_epsilon_becomes_the_noise_for_all_releases_and_the_budget(
    monkeypatch, settings, rate, steps, factor, budget
):
    noises = {(5.0, 1e-5, rate, steps): 3.0}
    monkeypatch.setattr("p2pgan.gan.privacy.noise_for", lambda *asked: noises[asked])
    privacy, train = PrivacyConfig(epsilon=5.0, budget=budget), TrainConfig(discriminator_steps=4)
    result = with_noise(config(privacy=privacy, train=train, **settings), 20)
    assert result.privacy == PrivacyConfig(noise=3.0 * factor, budget=budget or 5.0)
    assert PrivacyCost.of(result).spending(20, 4) == Spending(noise=3.0, rate=rate, steps=steps)


def test_the_smallest_shard_sets_the_epsilon_of_a_run(experiment, monkeypatch):
    monkeypatch.setattr(PrivacyCost, "epsilon", lambda _, shard, iterations: iterations / shard)
    uneven = replace(experiment, shards={**experiment.shards, "1": experiment.shards["1"][:5]})
    assert (uneven.epsilon(40), uneven.epsilon(40, "0")) == (40 / 5, 40 / 20)


def test_the_suggested_budget_is_rounded_up():
    assert "privacy.budget=1.24`" in over_budget(1.231, config()).hint
