"""A training command's exit status tells how its run ended."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.cli.ending import exit_unless_well
from p2pgan.config.run import RunConfig
from p2pgan.record.rundir import RunDirectory


def status(summary, *, is_told=True):
    try:
        exit_unless_well(summary, "train", Path("my run"), is_told=is_told)
    except typer.Exit as ending:
        return ending.exit_code
    return 0


@pytest.mark.parametrize(("unusable", "expected"), [({}, 0), ({"0": "diverged"}, 1)])
def test_a_diverged_generator_fails_the_command(unusable, expected):
    assert status({"interrupted": False, "unusable": unusable}) == expected


@pytest.mark.parametrize("is_told", [True, False])
def test_an_interrupted_run_names_the_command_that_resumes_it(capsys, is_told):
    assert status({"interrupted": True}, is_told=is_told) == 130
    assert ("p2pgan train --resume 'my run'" in "".join(capsys.readouterr())) == is_told


@pytest.mark.parametrize(
    ("summary", "expected"),
    [
        ({"minutes": 5, "iterations": 0}, 1),
        ({"minutes": 5, "iterations": 1}, 0),
        ({"final": {"apart": ["1"]}}, 1),
        ({"final": {"apart": []}}, 0),
        ({"unusable": {"0": "collapsed"}}, 0),
        ({"unusable": {"0": "diverged"}, "interrupted": True}, 130),
    ],
)
def test_a_run_fails_if_it_never_trained_or_its_nodes_stayed_apart(summary, expected):
    assert status({"interrupted": False} | summary) == expected


@pytest.fixture
def directory(tmp_path, monkeypatch):
    """The directory of a run whose results are not printed."""
    monkeypatch.setattr("p2pgan.cli.show.print_results", lambda *_, **__: None)
    return RunDirectory(tmp_path)


@pytest.mark.parametrize(
    ("summary", "noise", "expected", "advice"),
    [
        ({}, 0, 0, (True, True)),
        ({}, 1, 0, (False, False)),
        ({"verdict": {"trend": "worse"}}, 0, 0, (False, False)),
        ({"unusable": {"0": "collapsed"}}, 0, 1, (True, True)),
        ({"unusable": {"0": "diverged"}}, 0, 1, (True, True)),
        ({"unusable": {"0": "collapsed"}, "interrupted": True}, 1, 130, (True, False)),
    ],
)
def test_train_fails_on_an_unusable_generator_and_offers_more_time_only_without_privacy(
    directory, monkeypatch, summary, noise, expected, advice
):
    directory.run_toml.write_text(f"privacy.noise = {noise}")
    usual = {"model": "mlp-digits", "dataset": "sites:a", "interrupted": False, "unusable": {}}
    directory.write_summary(usual | summary)
    monkeypatch.setattr("p2pgan.library.training.train_sites", lambda *_: directory)
    result = CliRunner().invoke(app, ["train"], catch_exceptions=False)
    assert result.exit_code == expected
    assert ("--resume" in result.stdout, "--minutes" in result.stdout) == advice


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
    assert ("1 of 2 nodes failed: `1`" in result.stderr) == (expected == 1)
