"""Paths in a simulator's log stay valid when the run directory is moved."""

from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.output import with_relative_path


def test_a_path_becomes_relative(tmp_path):
    directory = RunDirectory(tmp_path)
    saved = schema.CheckpointSaved(path=str(directory.checkpoint("0")), iterations=3)
    assert with_relative_path(saved, directory).path == "nodes/0/checkpoint.safetensors"


def test_a_record_without_a_path_is_unchanged(tmp_path):
    started = schema.NodeStarted()
    assert with_relative_path(started, RunDirectory(tmp_path)) is started
