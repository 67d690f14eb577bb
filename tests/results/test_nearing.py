"""A run warns at its end if its samples near the training images."""

from types import SimpleNamespace

import numpy as np
import pytest
import torch
from sklearn.datasets import load_digits
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset
from p2pgan.pixels import to_float
from p2pgan.results.conclusion import examined, may_near, nearing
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


def test_the_slices_of_two_held_out_patients_are_too_few_to_judge_by():
    labels = np.zeros(200, int)
    patients = {"patients": labels, "test_patients": np.arange(200) % 2}
    plan = SimpleNamespace(
        dataset=Dataset("digits", TRAINING, labels, NEW, labels, 1, **patients),
        config=SimpleNamespace(seed=0),
        scoring=SimpleNamespace(part_of_all=lambda *_: torch.from_numpy(to_float(TRAINING))),
    )
    assert nearing(plan, {"0": None}) == []


def test_a_small_site_that_is_copied_is_named_among_large_ones():
    labels, sizes = np.zeros(200, int), {"0": 70, "1": 60, "2": 50, "3": 20}
    plan = SimpleNamespace(
        dataset=Dataset("sites", TRAINING, labels, TESTS, labels[:20], 1),
        config=SimpleNamespace(seed=0),
        shards={node: np.arange(size) for node, size in sizes.items()},
        size_table=True,
        for_site=lambda _, node: TRAINING[-20:] if node == "3" else NEW,
        scoring=SimpleNamespace(part_of_all=lambda made, *_: torch.from_numpy(to_float(made))),
    )
    assert examined(plan, dict.fromkeys(sizes, "same")) == {"3": "3", "2": "2", "1": "1"}
    assert examined(plan, {"hub": "one"}) == dict.fromkeys("321", "hub")
    (problem,) = nearing(plan, dict.fromkeys("321", NEW))
    assert problem.nodes == ["3"]


@pytest.mark.parametrize(
    ("iterations", "images", "settings", "expected"),
    [
        (200, 50, {}, True),
        (199, 50, {}, False),
        (200, 100, {}, False),
        (200, 0, {}, False),
        (1, 100, {"start_from": "earlier"}, True),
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


@pytest.mark.slow
def test_a_run_that_copies_is_not_told_to_go_on_and_passes_its_warning_on(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    digits = (load_digits().images * 15).astype(np.uint8)
    np.savez("few.npz", x_train=digits[:24], x_test=digits[24:64])
    np.savez("many.npz", images=digits[100:500])
    first = CliRunner().invoke(app, "train few.npz --model mlp-digits -i 2500 --out first")
    assert "begun to near the training images" in first.output
    assert "p2pgan audit" in first.output
    assert "--resume" not in first.output
    second = CliRunner().invoke(app, "train many.npz --from first -i 20 --out second")
    assert "continues weights that may leak" in second.output
