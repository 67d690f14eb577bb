"""Ensembles, animations and best checkpoints, by command and in Python."""

import json
import math

import msgspec
import numpy as np
import pytest
import torch
from PIL import Image, ImageSequence

import p2pgan
from p2pgan.config.robust import AttackConfig
from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.plan.plan import model_of
from p2pgan.record.schema import Scores
from p2pgan.results.generators import check_file
from p2pgan.views.pictures import tiles
from tests.cli.results import complaint, output
from tests.cli.saved_runs import initial, save_run

CONFIG = RunConfig(model="mlp-digits", nodes=2, device="cpu")


@pytest.fixture
def run(tmp_path):
    networks = {node: {"G": initial(CONFIG, seed=int(node))} for node in "01"}
    return p2pgan.open(save_run(tmp_path / "run", CONFIG, networks))


def test_everybody_by_command_and_in_python(run, tmp_path):
    asked = ("sample", run.path, "--everybody", "--count", 6, "--truncation", 0.5, "--out")
    assert "6 images of 2 nodes together" in output(*asked, tmp_path / "x.npy")
    wanted = torch.cat([run.sample(3, node=node, truncation=0.5) for node in "01"])
    np.testing.assert_array_equal(np.load(tmp_path / "x.npy"), wanted)
    assert torch.equal(run.sample(6, everybody=True, truncation=0.5), wanted)
    output(*asked, tmp_path / "folder")
    assert len({path.read_bytes() for path in (tmp_path / "folder").iterdir()}) == 6


def test_unfit_nodes_are_left_out_and_named(tmp_path, capsys):
    attack = AttackConfig(kind="free-rider", members=("1",))
    config, G = msgspec.structs.replace(CONFIG, nodes=4, attack=attack), initial(CONFIG)
    networks = {"0": {"G": G}, "1": {"G": G}, "2": {"G": G * math.nan}}
    run = p2pgan.open(save_run(tmp_path / "run", config, networks))
    assert torch.equal(run.sample(4, everybody=True), run.sample(4, node=0))
    assert capsys.readouterr().err.splitlines() == [
        "left out (without saved networks): 3",
        "left out (hostile): 1",
        "left out (diverged): 2",
    ]


@pytest.mark.slow
def test_an_animation_shows_the_frames_in_a_loop(run, tmp_path):
    frames = run.interpolate(4, latents=2, frames=3, node=1).numpy()
    path = run.animate(tmp_path / "a.gif", 4, latents=2, frames=3, node=1)
    with Image.open(path) as file:
        assert file.info["loop"] == 0
        shown = [np.asarray(frame.convert("RGB")) for frame in ImageSequence.Iterator(file)]
    np.testing.assert_array_equal(shown, [np.rint(255 * tiles(frame, 2)) for frame in frames])
    asked = ("sample", run.path, "--node", 1, "--count", 4, "--interpolate", 2, "--frames", 3)
    for name in ("b.gif", "b.npy"):
        assert "6 frames of 4 images" in output(*asked, "--out", tmp_path / name)
    assert (tmp_path / "b.gif").read_bytes() == path.read_bytes()
    np.testing.assert_array_equal(np.load(tmp_path / "b.npy"), frames)
    assert "`.gif` or `.npy`" in complaint(ConfigError, *asked, "--out", tmp_path / "folder")


@pytest.mark.parametrize(
    ("asked", "told"),
    [
        ({"node": 0, "everybody": True}, "not both"),
        *(({"truncation": value}, "from 0 to 1") for value in (-1, 1.5, math.nan, "1", True)),
        ({"latents": 1}, "at least 2"),
        ({"frames": 10**9}, "at most 100,000 images"),
        ({"label": 1}, "without labels"),
    ],
)
def test_what_is_refused(run, asked, told):
    with pytest.raises(ConfigError, match=told):
        run.interpolate(**{"node": 0, **asked})


def keep_best(run, node):
    vectors = {"G": initial(CONFIG, seed=9)}
    best = Checkpoint(vectors=vectors, run="trial", node=node, iterations=3)
    save(run.path / "nodes" / node / "best.safetensors", best, model_of(CONFIG))
    return vectors


@pytest.mark.slow
def test_best_checkpoints_go_by_their_own_scores(run, tmp_path, write):
    fids = [("0", 3, 20.0), ("1", 3, 10.0), ("0", 7, 30.0), ("1", 7, 40.0)]
    scores = [(n, Scores(round=i, iterations=i, fid=fid, samples=9)) for n, i, fid in fids]
    write(run.path / "events.jsonl", scores)
    twin = p2pgan.open(save_run(tmp_path / "twin", CONFIG, {n: keep_best(run, n) for n in "01"}))
    best = p2pgan.open(run.path, checkpoint="best")
    assert (run.best, best.best, best.at_checkpoint("last").best) == ("0", "1", "0")
    text = output("sample", run.path, "--checkpoint", "best", "--out", tmp_path / "x.npy")
    assert "node 1, the best of 2, best checkpoint after 3 iterations (FID 10 " in text
    np.testing.assert_array_equal(np.load(tmp_path / "x.npy"), twin.sample(node=1))
    assert output("score", run.path, "--checkpoint", "best") == output("score", twin.path)
    about = json.loads(best.export(tmp_path / "g.safetensors").with_suffix(".json").read_text())
    assert (about["checkpoint"], about["iterations"], about["scores"]["fid"]) == ("best", 3, 10)


def test_the_last_never_stands_in_for_the_best(run):
    asked = ("score", run.path, "--checkpoint")
    assert "best.safetensors" in complaint(CheckpointError, *asked, "best")
    assert "`last`" in complaint(ConfigError, *asked, "latest")
    keep_best(run, "0")
    assert run.at_checkpoint("best").nodes == ["0"]
    with pytest.raises(CheckpointError, match="no best checkpoint"):
        run.at_checkpoint("best").sample(node=1)


@pytest.mark.parametrize(
    ("name", "told"),
    [("a.png", "ends in `.gif`"), ("old.gif", "already exists"), ("no/a.gif", "does not exist")],
)
def test_an_output_file_needs_its_suffix_a_folder_and_a_free_name(tmp_path, name, told):
    (tmp_path / "old.gif").touch()
    check_file(tmp_path / "old.gif", ".gif", "out", force=True)
    with pytest.raises(ConfigError, match=told):
        check_file(tmp_path / name, ".gif", "out", force=False)
