"""Merits at a glance: what tells a network from none."""

import statistics
from pathlib import Path

import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.gan.scoring.merit import discriminator_merit, generator_merit, mean_features
from p2pgan.mixing.averaging import mix, mixing_rows
from p2pgan.plan.prepare import prepare
from p2pgan.types import NETS


@pytest.fixture(scope="module")
def experiment():
    return prepare(RunConfig(nodes=2, device="cpu"), Path("no-data-needed"))


def test_a_discriminator_is_worth_how_far_it_agrees_with_the_own_one(experiment):
    model, rng = experiment.model, torch.Generator().manual_seed(0)
    own_P = experiment.initial_rows(1)["D"][0]
    other_P = own_P + 0.1 * torch.randn(len(own_P), generator=rng)
    images = torch.rand(20, *model.image_shape, generator=rng) * 2 - 1
    logits = []
    for vector_P in (own_P, other_P):
        views = model.discriminator.views(vector_P[None])
        logits.append(model.discriminator.apply(views, images[None], training=False).flatten())
    expected = statistics.correlation(*(found.tolist() for found in logits))
    found = discriminator_merit(model, other_P, own_P, images)
    assert found == pytest.approx(max(0.0, expected), abs=1e-5)
    assert discriminator_merit(model, own_P, own_P, images) == pytest.approx(1)
    assert discriminator_merit(model, own_P * torch.nan, own_P, images) == 0


def test_a_generator_is_worth_the_less_the_farther_its_images_are(experiment):
    images = torch.from_numpy(experiment.dataset.images[:200]).float() / 127.5 - 1
    real_F = mean_features(experiment.scoring.scorer, images[:100])
    good, poor, none = (
        generator_merit(experiment.scoring.scorer, real_F, made)
        for made in (images[100:], torch.zeros_like(images[100:]), images[100:] * torch.nan)
    )
    assert good > 10 * poor > 0
    assert none == 0


@pytest.mark.slow
def test_what_others_have_trained_is_worth_more_than_lies(experiment):
    """Of nodes that exchange, with a network whose signs are flipped."""
    cohort = experiment.cohort(experiment.nodes)
    for _ in range(2):
        cohort.train(40)
        for net in NETS:
            mix(mixing_rows([[1], [0]]), cohort.exchanged[net])
    cohort.train(20)
    own = {net: cohort.vectors[net][0] for net in NETS}
    for net in NETS:
        tried = own[net], cohort.vectors[net][1], -own[net]
        mine, others, lies = (experiment.merit(net, vector_P, own, "0") for vector_P in tried)
        assert others > max(mine / 3, lies), net


def test_with_projection_the_logits_of_classes_count(tmp_path):
    train = TrainConfig(conditional=True, projection=True)
    made = prepare(RunConfig(nodes=2, classes=tuple("0123456789"), train=train), tmp_path)
    own_P = made.initial_rows(1)["D"][0]
    other_P = torch.cat([own_P[:-10], 1e3 * torch.arange(10)])  # the biases of the classes
    pair = made.model, other_P, own_P, made.scoring.real_images(20)
    assert discriminator_merit(*pair) == pytest.approx(1)
    assert discriminator_merit(*pair, projection=True) < 0.7
