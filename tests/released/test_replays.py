"""Recordings of 0.1.0 still open, and their replay is refused with the way out."""

import tarfile
from pathlib import Path

import pytest

import p2pgan
from p2pgan.errors import RecordError
from p2pgan.node.replay import play_run
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.virtual.replay import first_play


@pytest.fixture(scope="module")
def stored(tmp_path_factory):
    folder = tmp_path_factory.mktemp("replays")
    with tarfile.open(Path(__file__).with_name("0.1.0-replays.tar.xz")) as archive:
        archive.extractall(folder, filter="data")
    return folder


@pytest.mark.parametrize("name", ["virtual-ind", "virtual-md"])
def test_virtual_runs(stored, name):
    assert p2pgan.open(stored / name).summary
    with pytest.raises(RecordError, match="an earlier version") as refusal:
        first_play(stored / name)
    assert refusal.value.hint.startswith("replay it with p2pgan 0.1")


@pytest.mark.parametrize(("name", "nodes"), [("tapes-ind", 3), ("tapes-md", 5)])
def test_tapes(stored, name, nodes):
    assert len([*(stored / name).glob("nodes/*/machine.tape")]) == nodes
    with pytest.raises(RecordError, match="an earlier version") as refusal:
        next(play_run(RunDirectory(stored / name)))
    assert refusal.value.hint.startswith("replay it with p2pgan 0.1")
