"""A run warns at its end if its samples near the training images."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset
from p2pgan.pixels import to_float
from p2pgan.run.results._nearing import may_near, nearing
from tools.studies.audit import patterns

TRAINING, TESTS, NEW = np.split(
    patterns(np.random.default_rng(0).standard_normal((420, 25))), [200, 220]
)


@pytest.mark.parametrize("tests", [0, 20])
def test_only_the_generator_whose_samples_are_faded_copies_is_named(tests):
    copying = np.concatenate([(0.6 * TRAINING[:30] + 50).astype(np.uint8), NEW[30:]])
    samples = {"0": to_float(NEW), "1": to_float(copying), "2": to_float(NEW) * np.nan}
    labels = np.zeros(200, int)
    plan = SimpleNamespace(
        dataset=Dataset("digits", TRAINING, labels, TESTS[:tests], labels[:tests], 1),
        config=SimpleNamespace(seed=0),
        scoring=SimpleNamespace(part_of_all=lambda _, node, count: torch.from_numpy(samples[node])),
    )
    (problem,) = nearing(plan, dict.fromkeys(samples))
    assert (problem.code, problem.nodes) == ("nears_images", ["1"])
    assert any(f"{share}%" in problem.text for share in range(15, 19))


def test_the_images_of_one_patient_cannot_stand_in_for_held_out_ones():
    labels = np.zeros(200, int)
    plan = SimpleNamespace(
        dataset=Dataset("digits", TRAINING, labels, TESTS[:0], labels[:0], 1, patients=labels),
        config=SimpleNamespace(seed=0),
        scoring=SimpleNamespace(part_of_all=lambda *_: torch.from_numpy(to_float(NEW))),
    )
    assert nearing(plan, {"0": None}) == []


@pytest.mark.parametrize(
    ("iterations", "images", "settings", "expected"),
    [
        (200, 50, {}, True),
        (199, 50, {}, False),
        (200, 100, {}, False),
        (200, 0, {}, False),
        (1, 100, {"start_from": "earlier"}, True),
        (200, 50, {"revision": 8}, False),
    ],
)
def test_only_a_run_that_has_repeated_its_images_is_searched(
    iterations, images, settings, expected
):
    plan = SimpleNamespace(
        config=RunConfig(batch_size=10, **settings),
        model=SimpleNamespace(objective=None),
        shards={"0": np.arange(images)},
    )
    assert may_near(plan, iterations) == expected


@pytest.mark.slow
@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
def test_a_run_that_learns_a_few_digits_by_heart_warns_and_still_succeeds(clock):
    settings = {"nodes": 2, "images": 32, "score": {"samples": 20, "times": 1}}
    with pytest.warns(UserWarning, match="begun to near"):
        run = p2pgan.simulate(iterations=500, clock=clock, progress=False, **settings)
    assert run.summary["outcome"]["status"] == 0
