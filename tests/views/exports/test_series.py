"""Means of a growing log."""

import subprocess
import sys
from math import nan

import numpy as np
import pytest

from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.reader import Follower
from p2pgan.record.schema import (
    Consensus,
    Evaluated,
    FaultInjected,
    NodeStarted,
    RoundFinished,
    SamplesSaved,
    Scores,
)
from p2pgan.views.exports.series import TrackedSeries, write_events
from p2pgan.views.pictures import image_grid


def rounds(node, loss):
    return [(node, RoundFinished(round=i, iterations=10 * i, loss_g=loss)) for i in (1, 2)]


@pytest.mark.parametrize(
    ("later", "mean"), [(rounds("b", 3.0), 2.0), ([("b", FaultInjected(fault="crash"))], 1.0)]
)
def test_a_mean_waits_for_a_slow_node_and_not_for_a_dead_one(tmp_path, write, later, mean):
    log = tmp_path / "events.jsonl"
    series, follower = TrackedSeries(log), Follower(log)

    def means(lines, is_last=False):
        write(log, lines)
        points = [*series.points(follower.poll()), *series.over_nodes(is_last=is_last)]
        return [(one.step, one.value) for one in points if one.of == "mean"]

    assert means([("a", NodeStarted()), ("b", NodeStarted()), *rounds("a", 1.0)]) == []
    assert means(later) == [(10, mean)]
    assert means([], is_last=True) == [(20, mean)]


@pytest.mark.parametrize(
    ("nodes", "fids", "expected"),
    [("ab", [2.0, None], [nan] * 3), ("abb", [2.0, 90.0, 4.0], [3, 2, 4])],
)
def test_a_diverged_node_counts_and_none_counts_twice(tmp_path, write, nodes, fids, expected):
    series = TrackedSeries(log := tmp_path / "events.jsonl")
    scores = [Scores(round=1, iterations=10, fid=fid, samples=5) for fid in fids]
    write(log, list(zip(nodes, scores, strict=True)))
    list(series.points(Follower(log).poll()))
    found = [one.value for one in series.over_nodes(is_last=True) if one.name == "score/fid"]
    assert found == pytest.approx(expected, nan_ok=True)


@pytest.mark.parametrize(
    ("body", "fields", "values"),
    [
        (
            RoundFinished,
            {"loss_d": 1.0, "loss_g": 2.0},
            {"loss/discriminator": 1, "loss/generator": 2},
        ),
        (RoundFinished, {"loss_g": 2.0, "metrics": {"top 1": 3.0}}, {"step/top_1": 3}),
        (
            Evaluated,
            {"fid": 1.0, "ms": 0.5, "samples": 5},
            {"score/loss": 1, "score/accuracy": 0.5},
        ),
        (
            Scores,
            {"fid": 4.0, "ms": 2.0, "samples": 5, "fid_all": 3.0, "after": "average"},
            {
                "score_after_average/fid": 4,
                "score_after_average/ms": 2,
                "score_after_average/fid_all": 3,
            },
        ),
    ],
)
def test_each_figure_is_sent_under_its_own_name(tmp_path, write, body, fields, values):
    write(log := tmp_path / "events.jsonl", [("a", body(round=1, iterations=10, **fields))])
    points = list(TrackedSeries(log).points(Follower(log).poll()))
    assert {one.name: one.value for one in points} == values
    assert {(one.of, one.step) for one in points} == {("nodes/a", 10)}


def events_in(folder):
    """A record is its length in 8 bytes, their checksum in 4, the event, and its checksum in 4."""
    from tensorboardX.proto.event_pb2 import Event
    from tensorboardX.record_writer import masked_crc32c

    (file,) = folder.glob("events.out.tfevents.*")
    data = file.read_bytes()
    while data:
        size = int.from_bytes(data[:8], "little")
        event, checksum = data[12 : 12 + size], data[12 + size : 16 + size]
        assert checksum == masked_crc32c(event).to_bytes(4, "little")
        yield Event.FromString(event)
        data = data[16 + size :]


def scalars(folder, name):
    return [
        (event.step, value.simple_value)
        for event in events_in(folder)
        for value in event.summary.value
        if value.tag == name
    ]


def test_each_node_is_a_run_beside_those_of_all(run, tmp_path):
    board = tmp_path / "board"
    write_events(run, board)
    runs = {path.parent.relative_to(board).as_posix() for path in board.rglob("events.*")}
    assert runs == {"mean", "lowest", "highest", "nodes/a", "nodes/b", "nodes/c"}
    assert scalars(board / "nodes" / "b", "score/fid") == [(20, 20.0), (40, 10.0)]
    assert scalars(board / "nodes" / "c", "score/fid") == [(20, 30.0)], "then it diverged"
    np.testing.assert_equal(scalars(board / "mean", "score/fid"), [(20, 20.0), (40, np.nan)])
    np.testing.assert_equal(scalars(board / "highest", "score/fid"), [(20, 30.0), (40, np.nan)])
    assert scalars(board / "lowest", "loss/generator") == [(20, 1.0), (40, 0.5)]
    assert scalars(board / "mean", "consensus/discriminator") == [(20, 2.0), (40, 4.0)]


def test_the_mean_of_consensus_is_that_of_the_log(run, tmp_path, write):
    run.events.unlink()
    body = Consensus(round=1, iterations=20, g=5.0, distances={"a": 1.0, "b": 7.0})
    after = Scores(round=1, iterations=20, fid=1.0, ms=1.0, samples=5, after="average")
    write(run.events, [("", body), ("a", after)])
    write_events(run, tmp_path / "board")
    assert scalars(tmp_path / "board" / "mean", "consensus/generator") == [(20, 5.0)]
    assert scalars(tmp_path / "board" / "nodes" / "b", "consensus/generator") == [(20, 7.0)]
    assert scalars(tmp_path / "board" / "nodes" / "a", "score_after_average/fid") == [(20, 1.0)]


def test_pictures_come_along_if_they_are_of_the_run(run, tmp_path, write):
    image_grid(np.zeros((2, 1, 4, 8)), run.path / "samples" / "a.png")
    image_grid(np.zeros((1, 1, 4, 4)), tmp_path / "secret.png")
    run.events.unlink()
    paths = ["samples/a.png", "samples/gone.png", "../secret.png", "run.toml"]
    saved = [SamplesSaved(path=path, iterations=20, count=2, columns=2) for path in paths]
    write(run.events, [("a", body) for body in saved])
    assert write_events(run, tmp_path / "board") == 1
    (picture,) = [
        value.image
        for event in events_in(tmp_path / "board" / "nodes" / "a")
        for value in event.summary.value
    ]
    assert picture.encoded_image_string == (run.path / "samples" / "a.png").read_bytes()
    assert picture.width > picture.height > 0
    assert write_events(run.events, tmp_path / "alone") == 0


def test_an_id_that_is_no_name_of_a_folder_is_refused(run, tmp_path, write):
    run.events.unlink()
    write(run.events, [("../x", Scores(round=1, iterations=1, fid=1.0, ms=1.0, samples=1))])
    with pytest.raises(RecordError, match="at node of a record"):
        write_events(run, tmp_path / "board")


def test_without_tensorboardx_it_says_what_to_install(run, tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.views.exports.tables.find_spec", lambda name: None)
    with pytest.raises(ConfigError, match=r"pip install 'p2pgan\[export\]'"):
        write_events(run, tmp_path / "board")


@pytest.mark.slow
def test_event_files_are_written_without_pytorch_and_leave_it_importable(tmp_path, write):
    pytest.importorskip("tensorboardX")
    write(tmp_path / "events.jsonl", [("a", NodeStarted()), *rounds("a", 1.0)])
    code = (
        "import sys; from pathlib import Path\n"
        "from p2pgan.views.exports.series import write_events\n"
        "assert write_events(Path('events.jsonl'), Path('out'))\n"
        "assert 'torch' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True, cwd=tmp_path)
