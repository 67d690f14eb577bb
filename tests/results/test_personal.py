"""Personalisation trains at home, and leaves the shared networks alone."""

import pytest
import torch

import p2pgan
from p2pgan.errors import CheckpointError, ConfigError
from tests.sites import write_shaded

pytestmark = pytest.mark.slow

UNEVEN = {"nodes": 2, "partition": "by-class:5", "iterations": 40, "progress": False}


@pytest.mark.parametrize(("algorithm", "clock"), [("gossip", "lockstep"), ("fl-gan", "virtual")])
def test_a_classifier_gains_at_home_and_loses_elsewhere(algorithm, clock):
    run = p2pgan.simulate(model="classifier-digits", algorithm=algorithm, clock=clock, **UNEVEN)
    shared = {path: path.read_bytes() for path in run.path.rglob("*.safetensors")}
    rows = run.personalise(100)["nodes"]
    assert [*rows] == run.at_checkpoint("personal").nodes == ["0", "1"]
    for row in rows.values():
        assert row["own"]["after"]["loss"] < row["own"]["before"]["loss"]
        assert row["everybody"]["after"]["loss"] > row["everybody"]["before"]["loss"]
        assert row["own"]["after"]["samples"] < row["everybody"]["after"]["samples"]
    assert all(path.read_bytes() == content for path, content in shared.items())


def test_personal_generators_are_sampled_by_node():
    with pytest.warns(UserWarning, match="will probably fail"):
        run = p2pgan.simulate(**UNEVEN)
    with pytest.raises(CheckpointError, match="personalise"):
        run.at_checkpoint("personal")
    row = run.personalize(5)["nodes"]["1"]["everybody"]
    assert row["before"]["fid"] == pytest.approx(run.scores[-1]["fid"])
    personal = run.at_checkpoint("personal")
    assert personal.score()["nodes"]["1"]["fid"] == pytest.approx(row["after"]["fid"])
    assert not torch.equal(personal.sample(2, node="1"), run.sample(2, node="1"))
    with pytest.raises(ConfigError, match="--node"):
        personal.sample(2)


def test_a_private_run_spends_no_more():
    pytest.importorskip("opacus")
    run = p2pgan.simulate(nodes=2, iterations=1, privacy={"noise": 1.0}, progress=False)
    with pytest.raises(ConfigError, match="private"):
        run.personalise(5)


def test_own_images_close_the_folder_of_a_public_run(tmp_path):
    plain = {"algorithm": "standalone", "defaults": "plain", "progress": False}
    run = p2pgan.simulate(nodes=1, iterations=2, out=tmp_path / "run", **plain)
    run.path.chmod(0o755)
    write_shaded(tmp_path / "scans", "dark", 300, side=8)
    run.personalise(1, data=tmp_path / "scans")
    assert not run.path.stat().st_mode & 0o077
