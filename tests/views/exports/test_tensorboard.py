"""Event files, read back record by record."""

import numpy as np
import pytest

from p2pgan.errors import ConfigError, RecordError
from p2pgan.record.schema import Consensus, SamplesSaved, Scores
from p2pgan.views.exports.tensorboard import write_events
from p2pgan.views.pictures import image_grid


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
