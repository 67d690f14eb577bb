"""A growing log reaches a tracker."""

from unittest.mock import Mock

import numpy as np
import pytest

from p2pgan.data.sheets import png_sheet
from p2pgan.errors import P2PGanError
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import NodeStarted, NodeStopped, RunStarted, SamplesSaved, Scores
from p2pgan.views.exports import trackers

SCORES = Scores(round=1, iterations=10, fid=4.0, samples=5)


@pytest.fixture
def source(tmp_path, write):
    log, first = RunDirectory(tmp_path), RunStarted(config={"seed": 1, "data": "x"}, versions={})
    for node in "ab":
        write(log.node_events(node), [(node, body) for body in (first, NodeStarted(), SCORES)])
    return trackers.TrackedLog(log, tmp_path, "a")


def sent(target):
    return [
        point.of for call in target.open.return_value.write.call_args_list for point in call.args[0]
    ]


def test_one_daemon_is_followed_to_its_end(source, write, monkeypatch):
    def meanwhile(_):
        assert sent(target) == ["nodes/a"]
        end = NodeStopped(reason="finished", iterations=10, rounds=1)
        write(source.log.node_events("a"), [("a", end)])

    monkeypatch.setattr(trackers, "time", Mock(sleep=meanwhile))
    trackers.send(source, [target := Mock()], Mock(), follow=True)
    assert sent(target) == ["nodes/a", "mean", "lowest", "highest"]
    assert target.open.call_args.args[0][1:3] == ("trial-a", {"seed": 1})
    target.open().close.assert_called_once_with("finished")


def test_a_failing_client_is_one_error(source):
    with pytest.raises(P2PGanError, match="ValueError: no key"):
        trackers.send(
            source, [Mock(open=Mock(side_effect=ValueError("no\nkey")))], Mock(), follow=False
        )


def test_beside_a_run_it_warns_once_and_tries_again(source):
    target, said = Mock(), []
    target.open.side_effect = [OSError(), OSError(), target.open.return_value]
    over = Mock(is_set=lambda: False, wait=lambda _: target.open.call_count == 3)
    trackers.keep_sending(source, target, said.append, over)
    assert [line.startswith("warning") for line in said] == [True, False]
    assert len(sent(target)) == 4


def test_folders_and_names_of_classes_stay_here(tmp_path, write):
    config = {"dataset": "sites:/srv/ward/scans/", "overlay": "/srv/a:b/x.json", "classes": ["flu"]}
    first = RunStarted(config={**config, "partition": "dirichlet:0.3"}, versions={})
    write(log := tmp_path / "events.jsonl", [("a", first), ("a", SCORES)])
    trackers.send(trackers.TrackedLog(log, tmp_path), [target := Mock()], Mock(), follow=False)
    told = {"dataset": "sites:scans", "overlay": "x.json", "partition": "dirichlet:0.3"}
    assert target.open.call_args.args[0].config == told


def test_a_failure_after_the_end_is_not_retried(source):
    target, said = Mock(open=Mock(side_effect=OSError())), []
    over = Mock(is_set=lambda: True, wait=Mock(side_effect=[True]))
    trackers.keep_sending(source, target, said.append, over)
    (warning,) = said
    assert "p2pgan logs track" in warning


@pytest.mark.parametrize("has_samples", [False, True])
def test_samples_are_sent_only_to_a_target_that_asks_for_them(source, write, has_samples):
    (source.log.path / "a.png").write_bytes(png_sheet(np.zeros((1, 1, 8, 8), np.float32), 1))
    saved = SamplesSaved(path="a.png", iterations=10, count=1, columns=1)
    write(source.log.node_events("a"), [("a", saved)])
    trackers.send(source, [target := Mock(has_samples=has_samples)], Mock(), follow=False)
    names = {point.name for call in target.open().write.call_args_list for point in call.args[0]}
    assert ("samples" in names) == has_samples
    target.open().close.assert_called_once_with("running")
