"""The published and our own parameter counts, and what goes in and comes out of every pair."""

from dataclasses import replace
from functools import lru_cache

import numpy as np
import pytest
import torch

from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.models import MODELS, USUAL_MODEL, model
from p2pgan.types import NETS
from p2pgan.user_code import own_name

COUNTS = {
    "mlp-digits": (28_992, 24_961),
    "mlp-mnist": (716_560, 670_219),  # thesis, section 5.3.1
    "mlp-mnist-small": (125_968, 118_411),
    "cnn-mnist-small": (243_489, 67_883),
    "cnn-mnist-ch4": (6_740_417, 6_556_865),
    "cnn-mnist": (736_769, 2_711_355),
    "cnn-cifar10": (2_932_611, 2_711_643),
    "cnn-cifar10-small": (308_835, 79_467),
    "cnn-celeba": (1_715_971, 2_629_553),
    "res-28-gray": (257_729, 88_459),
    "res-32-gray": (400_257, 289_803),
    "res-32": (401_283, 290_827),
    "res-64-gray": (1_241_377, 879_083),
    "res-64": (1_242_403, 880_107),
    "res-128-gray": (2_488_161, 2_005_099),
    "res-128": (2_489_187, 2_006_123),
}
"""Trained values of generator and discriminator."""

BUFFERS = {
    "cnn-mnist-small": 2 * (3136 + 32),
    "cnn-mnist-ch4": 2 * (1024 + 6272 + 64 + 32),
    "cnn-mnist": 2 * 32,
    "cnn-cifar10": 2 * (192 + 96),
    "cnn-cifar10-small": 2 * (4096 + 32),
    "cnn-celeba": 2 * 128,
}
"""Running statistics of the generator; discriminators have none."""


@pytest.mark.parametrize("name", MODELS)
def test_parameter_counts(name):
    pair = model(name)
    assert (pair.generator.parameters, pair.discriminator.parameters) == COUNTS[name]
    assert pair.generator.size - pair.generator.parameters == BUFFERS.get(name, 0)
    assert pair.discriminator.size == pair.discriminator.parameters


@lru_cache(maxsize=2)
def initial(network):
    return network.initial_vector(np.random.default_rng(0), "he")


def pair_outputs(pair, training):
    """Images and logits of two nodes for three latents each."""
    rng = np.random.default_rng(0)
    views = {
        net: pair.networks[net].views(initial(pair.networks[net]).repeat(2, 1).contiguous())
        for net in NETS
    }
    z = 3 * torch.from_numpy(rng.standard_normal((2, 3, pair.latent), "f"))
    with torch.no_grad():
        images = pair.generator.apply(views["G"], z, training=training)
        return images, pair.discriminator.apply(views["D"], images, training=training)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "training"), [*((name, False) for name in MODELS), *((name, True) for name in BUFFERS)]
)
def test_images_and_logits(name, training):
    pair = model(name)
    images, logits = pair_outputs(pair, training)
    assert images.shape == (2, 3, *pair.image_shape)
    assert logits.shape == (2, 3, 1 + pair.classes)
    assert images.abs().max() <= 1
    assert images.std() > 0.01  # neither black nor saturated
    assert logits.isfinite().all()


@pytest.mark.parametrize("name", MODELS)
def test_a_model_knows_its_name_and_usual_settings(name):
    pair = model(name)
    assert pair.name == name
    assert 1 < pair.batch_size <= 100
    assert 0 < pair.learning_rate < 0.01
    assert pair.classes in (0, 10)
    assert pair.networks == {"G": pair.generator, "D": pair.discriminator}


def test_digests_tell_the_models_apart_and_are_stable_between_calls():
    assert len({model(name).digest() for name in MODELS}) == len(MODELS)
    assert all(model(name).digest() == model(name).digest() for name in MODELS)


def test_every_data_set_has_a_usual_model():
    assert set(USUAL_MODEL) == {"digits", "mnist", "cifar10", "folder", "sites", "own"}
    assert set(USUAL_MODEL.values()) <= set(MODELS)


def test_an_unknown_model_names_the_nearest():
    with pytest.raises(ConfigError, match="did you mean `mlp-mnist`"):
        model("mlp-mnits")


@pytest.mark.parametrize(
    ("shapes", "name"),
    [
        ([(1, 8, 90)], "mlp-digits"),
        ([(1, 8, 8), (1, 40, 29)], "res-32-gray"),
        ([(1, 64, 64), (3, 8, 8)], "res-64"),
        ([(1, 500, 500)], "res-128-gray"),
    ],
)
def test_the_fitting_model_is_the_smallest_that_loses_no_size_or_color(shapes, name):
    assert models.fitting_model(shapes) == name


def test_a_fitting_site_model_has_the_largest_shorter_side_unless_one_is_given():
    assert models.fitting_site_model([(1, 20, 90), (1, 50, 40)]) == "joint-40-gray"
    assert models.fitting_site_model([(1, 8, 8), (3, 300, 300)]) == "joint-128"
    assert models.fitting_site_model([(3, 300, 300)], 24) == "joint-24"


def test_a_model_has_an_output_for_each_class_and_fewer_classes_than_latent_values():
    pair = model("mlp-digits").with_classes(31)
    assert (pair.classes, pair.discriminator.layers[-1].outputs) == (31, 32)
    with pytest.raises(ConfigError, match="fewer than 32 classes"):
        pair.with_classes(32)


def test_a_users_model_takes_only_the_classes_that_it_declares():
    own = replace(model("mlp-digits"), outline=("generator: a layer",), classes=3)
    assert own.with_classes(3) is own
    with pytest.raises(ConfigError, match="has 5 classes, but the model declares 3"):
        own.with_classes(5)


def test_a_stored_run_gets_the_reading_of_a_users_code_that_it_began_with(monkeypatch):
    def refused():
        raise ConfigError(message="cannot be read this way", at="here")

    new, other, old, unknown = (own_name("net", text) for text in "abcd")
    own = replace(model("mlp-digits"), others=(refused, lambda: other, lambda: old))
    monkeypatch.setattr(models, "OWN_MODELS", {new: own})
    found = [models.as_stored(new, stored) for stored in (old, new, unknown, None)]
    assert found == [old, new, new, new]


@pytest.mark.parametrize(
    ("name", "task"),
    [
        ("mlp-digits", "gan"),
        ("classifier-digits", "single"),
        ("joint-64", "sites"),
        ("mixture-28-gray-x4", "mixture"),
    ],
)
def test_the_name_of_a_model_tells_how_it_is_trained(name, task):
    assert models.task_of(name) == task
