"""What the clients are handed. Those of services are mocks: no test calls a server."""

import sys
from unittest.mock import Mock

import pytest

from p2pgan.errors import ConfigError
from p2pgan.views.exports import trackers
from p2pgan.views.exports.series import MetricPoint
from p2pgan.views.exports.trackers import Target, Tracked, targets_of

POINTS = [MetricPoint("mean", "score/fid", step, 1.0, 5.0) for step in (10, 20)]


@pytest.fixture
def tracked(tmp_path):
    return Tracked("abcdef12", "../trial", {"seed": 1}, tmp_path)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ("wand", "wandb"),
        ("mlflow:sqlite:///x", "MLFLOW_TRACKING_URI"),
        ("wandb", r"p2pgan\[wandb\]"),
        (True, "a tracker"),
    ],
)
def test_wrong_targets_are_refused(text, told, monkeypatch):
    monkeypatch.setattr(trackers, "find_spec", lambda name: None)
    with pytest.raises(ConfigError, match=told):
        targets_of(text, "--track")


def test_a_service_gets_samples_on_request_only(monkeypatch):
    monkeypatch.setattr(trackers, "find_spec", Mock())
    assert targets_of(["wandb", "wandb", "mlflow+samples:x"], "track") == [
        ("wandb", "", False),
        ("mlflow", "x", True),
    ]


def test_event_files_replace_those_of_the_same_run_alone(tracked, tmp_path):
    for run in (tracked, tracked._replace(id="other"), tracked):
        Target("tensorboard", "", True).open(run).write(POINTS)
    assert len(list(tmp_path.glob("tensorboard/*/mean/events.*"))) == 2


def test_wandb_goes_on_where_it_was_and_gets_few_nodes(tracked, monkeypatch):
    monkeypatch.setitem(sys.modules, "wandb", wandb := Mock())
    run = wandb.init.return_value = Mock(summary={}, dir="files")
    for points in (POINTS[:1], POINTS):
        (tracker := Target("wandb", "lab/gans", False).open(tracked)).write(points)
    assert [call.args[0] for call in run.log.call_args_list] == [
        {"iterations": step, "score/fid/mean": 5.0} for step in (10, 20)
    ]
    assert [wandb.init.call_args.kwargs[key] for key in ("entity", "project")] == ["lab", "gans"]
    tracker.write([POINTS[0]._replace(of=f"nodes/{node}") for node in range(100)])
    assert len(run.log.call_args.args[0]) == 1 + trackers.NODES_MAX


def test_mlflow_goes_on_where_it_was(tracked, monkeypatch):
    monkeypatch.setitem(sys.modules, "mlflow", mlflow := Mock())
    monkeypatch.setitem(sys.modules, "mlflow.entities", Mock(Metric=lambda *fields: fields))
    client = mlflow.MlflowClient()
    client.search_runs.return_value = [Mock(info=Mock(run_id="r"))]
    client.get_metric_history.return_value = [Mock(step=10)]
    tracker = Target("mlflow", "", False).open(tracked)
    tracker.write(POINTS)
    tracker.close("stopped")
    client.log_batch.assert_called_once_with("r", metrics=[("score/fid/mean", 5.0, 1000, 20)])
    client.set_terminated.assert_called_once_with("r", "KILLED")


def test_mlflow_gets_the_settings_samples_and_verdict_of_a_new_run(tracked, monkeypatch):
    mlflow = Mock(entities=Mock(Param=lambda *fields: fields))
    monkeypatch.setitem(sys.modules, "mlflow", mlflow)
    monkeypatch.setitem(sys.modules, "mlflow.entities", mlflow.entities)
    client = mlflow.MlflowClient()
    client.search_runs.return_value, client.create_run().info.run_id = [], "r"
    tracker = Target("mlflow", "gans", True).open(tracked)
    client.get_experiment_by_name.assert_called_once_with("gans")
    named = {"tags": {"p2pgan_id": tracked.id}, "run_name": tracked.name}
    assert client.create_run.call_args.kwargs == named
    client.log_batch.assert_called_once_with("r", params=[("seed", "1")])
    tracker.write([MetricPoint("nodes/a", "samples", 0, 1.0, b"png")])
    assert client.log_artifact.call_args.args[2] == "nodes/a/samples"
    tracker.note("It has learned")
    client.set_tag.assert_called_once_with("r", "verdict", "It has learned")
    tracker.close("running")
    client.set_terminated.assert_not_called()


@pytest.mark.parametrize(("end", "code"), [("finished", 0), ("stopped", 255)])
def test_wandb_is_told_how_the_run_ended(tracked, monkeypatch, end, code):
    monkeypatch.setitem(sys.modules, "wandb", wandb := Mock())
    run = wandb.init.return_value = Mock(summary={}, dir="files")
    tracker = Target("wandb", "gans", False).open(tracked)
    tracker.note("It has learned")
    tracker.close(end)
    assert run.summary == {"verdict": "It has learned"}
    run.finish.assert_called_once_with(exit_code=code)
