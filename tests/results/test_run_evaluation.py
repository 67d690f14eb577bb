"""Utility and copies against images of one's own, by command and in Python."""

import json
import re
import sys
from dataclasses import replace
from pathlib import Path
from unittest.mock import ANY, Mock

import msgspec
import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.errors import ConfigError, DataError
from p2pgan.paths import remember
from p2pgan.record.rundir import to_json
from p2pgan.results import run_evaluation as evaluation
from p2pgan.results.generators import Choice
from p2pgan.results.run_evaluation import Evaluation
from p2pgan.results.saved import Run
from tests.api.given import QUICK
from tests.cli.results import complaint, output
from tests.cli.saved_runs import CLASSES, initial, save_run
from tests.sites import write_sites

pytestmark = pytest.mark.slow

CONFIG = msgspec.structs.replace(CLASSES, model="mlp-digits", nodes=2, device="cpu")


def site(seed):
    """Dark images of the first class, and bright ones of the third."""
    labels = 2 * (np.arange(100) % 2)
    images = np.random.default_rng(seed).integers(100, size=(100, 1, 8, 8), dtype=np.uint8)
    images[labels == 2] += 150
    return images, labels


@pytest.fixture
def run(tmp_path):
    """Of two daemons on this machine."""
    path = save_run(tmp_path / "run", CONFIG, {node: {"G": initial(CONFIG)} for node in "01"})
    for node in "01":
        images, labels = site(int(node))
        np.savez(tmp_path / f"{node}.npz", images=images, labels=labels, classes=CONFIG.classes)
        remember(path, node, str(tmp_path / f"{node}.npz"))
    return p2pgan.open(path)


def test_everybody_is_held_against_the_images_of_all(run):
    printed = json.loads(
        output("score", run.path, "--utility", "--copies", "--everybody", "--json")
    )
    for name, measure in {"utility": run.utility, "copies": run.copies}.items():
        assert printed[name] == json.loads(to_json(measure(everybody=True)))
        assert printed[name]["training"] + printed[name]["tests"] == 200
    assert printed["utility"]["real"]["by_class"] == [1, None, 1]
    assert printed["copies"]["near"] < 50, "chance lets a few samples resemble so small images"
    assert not printed["copies"]["many"]


def test_real_images_go_into_the_named_file_alone(run, tmp_path):
    before, picture = {*tmp_path.rglob("*")}, tmp_path / "pairs.png"
    asked = ("score", run.path, "--node", 1, "--picture", picture)
    assert int(re.search(r"([\d,]+) of 1,000 generated images", output(*asked))[1]) < 50
    assert {*tmp_path.rglob("*")} - before == {picture}
    assert sys.platform == "win32" or picture.stat().st_mode & 0o077 == 0
    assert "`--force`" in complaint(ConfigError, *asked)


def test_a_run_from_elsewhere_needs_images(run, tmp_path):
    moved = run.save(tmp_path / "moved")
    assert "--data" in complaint(DataError, "score", moved.path, "--node", 0, "--utility")
    assert moved.utility(node=0, data=site(3))["real"]["accuracy"] == 1
    assert moved.score(20, quality=True, data=site(3))["nodes"]["1"]["samples"] == 20
    with pytest.raises(ConfigError, match="images, or their path"):
        moved.copies(node=0, data="mnist")


def test_an_unconditional_run_has_copies_and_no_utility():
    run = p2pgan.simulate(nodes=2, data=site(0), train={"conditional": False}, **QUICK)
    assert run.copies(30)["images"] == 30
    assert run.score(20)["nodes"].keys() == {"0", "1"}
    with pytest.raises(ConfigError, match=r"labels.*train.conditional=true"):
        run.utility()
    assert "`--utility` or `--copies`" in complaint(ConfigError, "score", run.path, "--everybody")


@pytest.mark.always
def test_a_check_for_copies_keeps_generated_and_held_out_distances_apart(tmp_path, monkeypatch):
    measured = Mock(copied=4, copies=Mock(are_many=True))
    measured.generated.distances = torch.tensor([1.0, 2.0, 9.0])
    measured.tests.distances = torch.tensor([5.0, 7.0, 8.0])
    stubs = Mock(**{"memorisation.return_value": measured, "asdict.return_value": {}})
    for name in ("memorisation", "asdict", "training_images"):
        monkeypatch.setattr(evaluation, name, getattr(stubs, name))
    saved = Run.open(save_run(tmp_path / "run", CONFIG, {"1": {"G": initial(CONFIG)}}))
    found = evaluation.Evaluation(saved, Choice(["1"], ""), 9, "scans").copies()
    assert found == {"nodes": ["1"], "copied": 4, "many": True, "median": 2, "tests_median": 7}
    assert stubs.training_images.call_args.args[1:3] == ("1", Path("scans"))
    stubs.memorisation.assert_called_once_with(ANY, stubs.training_images(), 9, ANY)


@pytest.mark.filterwarnings("ignore:.*training was too short")
@pytest.mark.usefixtures("pretrained")
def test_a_count_of_copies_warns_if_training_images_have_been_removed(tmp_path, capsys):
    sites = write_sites(tmp_path, {"a": (1, 3)})
    settings = {"size": 8, "iterations": 2, "score": {"scorer": "random", "times": 1}}
    run = p2pgan.train(sites / "a", out=tmp_path / "run", progress=False, **settings)
    for is_removed in (False, True):
        if is_removed:
            min(sites.glob("a/*/*.png")).unlink()
        Evaluation(replace(Run.open(run.path), say=print), Choice(["0"], ""), 8).copies()
        assert ("have changed" in capsys.readouterr().out) == is_removed
