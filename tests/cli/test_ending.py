"""A training command's exit status tells how its run ended."""

from types import SimpleNamespace

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.cli.ending import exit_unless_well
from p2pgan.config.run import RunConfig
from p2pgan.record.rundir import RunDirectory


def status(summary):
    try:
        exit_unless_well(summary)
    except typer.Exit as ending:
        return ending.exit_code
    return 0


@pytest.mark.parametrize(
    ("summary", "expected"),
    [
        ({"minutes": 5, "iterations": 0}, 1),
        ({"minutes": 5, "iterations": 1}, 0),
        ({"final": {"apart": ["1"]}}, 1),
        ({"final": {"apart": []}}, 0),
        ({"unusable": {"0": "collapsed"}}, 1),
        ({"unusable": {"0": "diverged"}, "interrupted": True}, 130),
    ],
)
def test_a_run_fails_if_it_never_trained_or_its_nodes_stayed_apart(summary, expected):
    assert status({"interrupted": False} | summary) == expected


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """The directory of a run whose results are not printed."""
    monkeypatch.setattr("p2pgan.cli.up.print_ending", lambda *_, **__: None)
    return RunDirectory(tmp_path)


@pytest.mark.parametrize(
    ("failed", "interrupted", "expected"), [([], False, 0), (["1"], False, 1), (["1"], True, 130)]
)
def test_up_fails_if_a_node_has_failed(directory, monkeypatch, failed, interrupted, expected):
    ended = SimpleNamespace(
        directory=directory,
        summary={
            "nodes": 2,
            "interrupted": interrupted,
            "failed": dict.fromkeys(failed, "killed"),
        },
        failed=failed,
        interrupted=interrupted,
        aborted=False,
    )
    directory.run_toml.touch()
    monkeypatch.setattr("p2pgan.daemon.up.forks.warm_up", lambda: None)
    monkeypatch.setattr("p2pgan.daemon.up.supervisor.config_of", lambda *_: RunConfig())
    monkeypatch.setattr("p2pgan.daemon.up.supervisor.up", lambda *_, **__: ended)
    result = CliRunner().invoke(app, ["up", "--resume", str(directory)], catch_exceptions=False)
    assert result.exit_code == expected
