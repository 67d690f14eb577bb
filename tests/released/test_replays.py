"""Runs and tapes of 0.1.0 play again, though draws, batches, the gate and final scores differ."""

import tarfile
from pathlib import Path

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.node.replay import play_run
from p2pgan.record.rundir import RunDirectory


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replays")
    with tarfile.open(Path(__file__).with_name("0.1.0-replays.tar.xz")) as archive:
        archive.extractall(folder, filter="data")
    return folder


@pytest.mark.slow
@pytest.mark.parametrize("name", ["virtual-ind", "virtual-md"])
def test_virtual_runs(stored, tmp_path, name):
    asked = ["simulate", "--replay", str(stored / name), "--out", str(tmp_path / "again")]
    result = CliRunner().invoke(app, [*asked, "--no-pictures"])
    assert result.exit_code == 0, result.output
    assert "the same as" in result.output


@pytest.mark.parametrize(("name", "nodes"), [("tapes-ind", 3), ("tapes-md", 5)])
def test_tapes(stored, name, nodes):
    assert [one.events > 20 for one in play_run(RunDirectory(stored / name))] == [True] * nodes
