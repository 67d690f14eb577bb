"""Utility and copies of generators whose images are known."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.data.datasets import load
from p2pgan.errors import ConfigError, DataError
from p2pgan.pixels import to_float
from p2pgan.results import evaluation
from p2pgan.results.evaluation import memorisation, synthetic_set, utility

CPU = torch.device("cpu")


@pytest.fixture(scope="module")
def data():
    return load("digits", Path("nowhere")).reduced(300, np.random.default_rng(0))


def copier(data, shift=0):
    """Makes training images of the class `shift` after the wanted one; of no class, five."""

    def labelled(shares):
        for label, count in shares.items():
            chosen = slice(0, None, 60) if label is None else data.labels == (label + shift) % 10
            yield label, to_float(np.resize(data.images[chosen], (count, 1, 8, 8)))

    return SimpleNamespace(labelled=labelled, class_names=tuple("0123456789"), seed=0, model=data)


@pytest.mark.slow
def test_only_images_of_the_wanted_class_are_of_use(data):
    right, wrong = (utility(copier(data, shift), data, None, CPU) for shift in (0, 1))
    assert min(right.generated.accuracy, right.real.accuracy) > 0.85
    assert wrong.generated.accuracy < 0.1
    assert wrong.real == right.real
    assert (right.images, right.training, right.tests) == (300, 300, 197)


def test_classes_have_the_shares_of_the_real_ones(data):
    images, labels = synthetic_set(copier(data), np.array([2, 0, 2, 2]), 8)
    assert labels.tolist() == [0, 0, *[2] * 6]
    np.testing.assert_array_equal(images[2:], data.images[data.labels == 2][:6])


def test_the_slices_of_a_held_out_patient_count_once(data):
    sliced = replace(data, test_patients=np.arange(len(data.test_images)) % 2)
    assert memorisation(copier(data), sliced, 50, CPU).copies.tests == 2


def test_copies_count_although_every_test_image_is_a_flipped_training_image(data):
    flipped = replace(data, test_images=data.images[:100, ..., ::-1].copy())
    assert memorisation(copier(data), flipped, 50, CPU).copies.are_many


def test_nothing_to_tell_apart(data):
    with pytest.raises(DataError, match=r"one class.*at --data"):
        utility(copier(data), replace(data, labels=0 * data.labels), None, CPU)
    with pytest.raises(ConfigError, match="at least 10 images"):
        utility(copier(data), data, 9, CPU)


def test_copies_are_counted_and_each_is_shown_once(data, monkeypatch):
    monkeypatch.setattr(evaluation, "VALUES_AT_ONCE", 5000)
    found = memorisation(copier(data), data, 50, CPU)
    assert (found.copies.near, found.copied, found.copies.are_many) == (50, 5, True)
    for shown in found.generated.closest(data.images):
        assert sorted(shown.tolist()) == sorted(to_float(data.images[::60]).tolist())
    np.testing.assert_array_equal(*found.generated.closest(data.images))
    training = to_float(data.images)
    naive = [np.sqrt(((training - each) ** 2).sum((1, 2, 3))).min() for each in found.tests.images]
    np.testing.assert_allclose(found.tests.distances, naive, atol=1e-4)
