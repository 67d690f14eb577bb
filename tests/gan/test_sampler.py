"""Ensembles, truncation and interpolation against the plain generator."""

import math
from dataclasses import replace

import numpy as np
import pytest
import torch

from p2pgan.errors import CheckpointError
from p2pgan.gan.plain_module import plain_generator
from p2pgan.gan.sampler import Sampler
from p2pgan.plan.plan import model_of
from p2pgan.seeds import EVERYONE, stream
from tests.cli.saved_runs import CLASSES, initial

MODEL = model_of(CLASSES)
VECTORS = {node: initial(CLASSES, seed=seed) for seed, node in enumerate("xyz")}


def sampler(nodes, truncation=1.0):
    return Sampler(MODEL, {node: VECTORS[node] for node in nodes}, CLASSES.classes, 5, truncation)


def plain(node, z, label):
    module = plain_generator(MODEL, VECTORS[node], conditional=True).native
    return module(torch.from_numpy(z[None, :-3]), torch.tensor([label]))[0].numpy()


@pytest.mark.parametrize("truncation", [0, 0.5, 1])
def test_truncation_scales_the_noise_and_keeps_the_class(truncation):
    latents = stream(5, "x/2", "sample").standard_normal((4, MODEL.latent), "f")
    wanted = [plain("x", truncation * z, 2) for z in latents]
    np.testing.assert_allclose(sampler("x", truncation).images(4, 2), wanted, atol=1e-4)


def test_an_ensemble_has_what_each_makes_alone():
    alone = [sampler(node).images(count) for node, count in {"x": 3, "y": 2, "z": 2}.items()]
    np.testing.assert_array_equal(sampler("xyz").images(7), np.concatenate(alone))


def test_images_that_are_left_over_go_round():
    parts = sampler("xyz").labelled({0: 1, 1: 1, 2: 1})
    for node, (label, part) in zip("xyz", parts, strict=True):
        np.testing.assert_array_equal(part, sampler(node).images(1, label))


@pytest.mark.parametrize(("label", "labels"), [(None, [0, 1]), (2, [2, 2])])
def test_a_path_passes_its_latents_and_comes_back(label, labels):
    frames = np.stack([*sampler("xyz", 0.5).interpolation(2, 3, 2, label)])
    latents = stream(5, EVERYONE, "interpolation").standard_normal((2, 3, MODEL.latent), "f")
    half = math.sqrt(0.5)
    for place, (a, b, c) in enumerate(0.5 * latents):
        path = [a, half * (a + b), b, half * (b + c), c, half * (c + a)]
        wanted = [plain("xy"[place], z, labels[place]) for z in path]
        np.testing.assert_allclose(frames[:, place], wanted, atol=1e-4)


def test_a_diverged_generator_is_named():
    broken = replace(sampler("x"), generators={"x": VECTORS["x"] * math.nan})
    for images in (broken.labelled({0: 1}), broken.interpolation(1, 2, 1)):
        with pytest.raises(CheckpointError, match="diverged - at node `x`"):
            next(images)
