"""Trackers in their processes, beside real runs."""

import json
from contextlib import suppress
from unittest.mock import Mock

import pytest

import p2pgan
from p2pgan.api import tracking

pytestmark = pytest.mark.slow

QUICK = {"nodes": 2, "iterations": 20, "progress": False}


@pytest.mark.filterwarnings("ignore:a run in virtual time")
@pytest.mark.parametrize(("clock", "runs"), [("lockstep", 1), ("virtual", 2)])
def test_a_resumed_run_is_sent_too(clock, runs, tmp_path, capsys):
    run = p2pgan.simulate(**QUICK, clock=clock, out=tmp_path / "run")
    run.track("tensorboard")
    (first,) = run.path.glob("tensorboard/*/mean/*")
    size = first.stat().st_size
    p2pgan.simulate(resume=run.path, iterations=60, track="tensorboard")
    sizes = [file.stat().st_size for file in run.path.glob("tensorboard/*/mean/*")]
    assert len(sizes) == runs
    assert max(sizes) > size
    assert "warning" not in capsys.readouterr().err
    assert "tensorboard" not in (run.path / "run.toml").read_text()


def test_each_run_of_a_comparison_and_a_node_are_runs(tmp_path):
    track = f"tensorboard:{tmp_path / 'board'}"
    p2pgan.compare(algorithms=["gossip"], seeds=2, score={"final_samples": 0}, track=track, **QUICK)
    alone = {"nodes": 1, "iterations": 20, "address": "tcp://127.0.0.1:*", "out": tmp_path / "run"}
    with p2pgan.Node("0", run="alone", track=track, **alone) as node:
        node.wait()
    names = {path.parent.name[:-7] for path in tmp_path.glob("board/*/mean")}
    assert names == {"gossip-n2-s0", "gossip-n2-s1", "alone-0"}


@pytest.mark.parametrize(
    ("client", "patience_s", "told"),
    [
        ("print('hello'); raise ValueError('no key')", 200, "no key"),
        ("import os; os._exit(3)", 200, "wandb did not finish"),
        ("import threading; threading.Event().wait()", 0, "wandb did not finish"),
    ],
)
def test_a_client_that_fails_dies_or_hangs_is_a_warning(
    client, patience_s, told, tmp_path, monkeypatch, capfd
):
    (tmp_path / "wandb.py").write_text(client)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(tracking, "PATIENCE_S", patience_s)
    assert p2pgan.simulate(track="wandb", **QUICK).summary["iterations"] == 20
    out, err = capfd.readouterr()
    assert out == ""
    assert told in err


@pytest.mark.always
def test_no_file_names_a_tracker(tmp_path):
    (tmp_path / "run.toml").write_text('track = "tensorboard"')
    with pytest.raises(p2pgan.ConfigError, match="track"):
        p2pgan.simulate(config=tmp_path / "run.toml", **QUICK)


@pytest.fixture
def sender(monkeypatch):
    """Stands in for the process of a tracker."""
    sender = Mock()
    monkeypatch.setattr(tracking, "targets_of", lambda track, at: [track])
    monkeypatch.setattr(tracking, "_Sender", lambda target: sender)
    return sender


def orders(sender):
    return [call.args[0] and json.loads(call.args[0]) for call in sender.order.call_args_list]


@pytest.mark.always
def test_a_tracker_hears_of_each_run_once_and_then_of_the_end(sender, tmp_path):
    a, b, tracked = tmp_path / "a", tmp_path / "b", tracking.Trackers("board")
    with tracked.of_node(a, "7"):
        tracked.follow(a)
        tracked.follow(b)
    assert orders(sender) == [[str(a), str(a), "7"], [str(b), str(b), ""], ""]
    assert [call[0] for call in sender.method_calls[-2:]] == ["wait", "end"]


@pytest.mark.always
def test_a_replayed_run_is_sent_under_the_directory_that_it_resumes(sender, tmp_path):
    replayed, resumed = tmp_path / "replayed", tmp_path / "resumed"
    with tracking.Trackers("board", resumed=resumed) as tracked:
        tracked.follow(replayed)
    assert orders(sender) == [[str(path), str(resumed), ""] for path in (replayed, resumed)] + [""]


@pytest.mark.always
def test_a_resumption_that_fails_before_it_begins_sends_nothing(sender, tmp_path):
    with suppress(KeyError), tracking.Trackers("board", resumed=tmp_path):
        raise KeyError
    assert orders(sender) == []
