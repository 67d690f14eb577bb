import shutil
import zipfile
from pathlib import Path

import pytest

from p2pgan.errors import RecordError
from p2pgan.record import bundles
from p2pgan.record.rundir import RunDirectory, open_log, records_of
from p2pgan.record.schema import PeerJoined, RunStarted


@pytest.fixture
def run(tmp_path, writer_at):
    run = RunDirectory.create(tmp_path / "runs" / "trial", name="")
    run.run_toml.touch()
    for body in (RunStarted(config={}, versions={}, commit=""), PeerJoined(peer="x")):
        for node in "ab":
            with writer_at(run.node_events(node)) as writer:
                writer.write(body, node=node)
    return run


def archive_of(run, form="zip"):
    return Path(shutil.make_archive(run.path.parent, form, run.path.parent))


@pytest.mark.parametrize("form", ["zip", "gztar"])
def test_an_archive_is_read_as_its_run_without_keys(run, form):
    run.keys.mkdir()
    (run.keys / "a.key_secret").touch()
    opened = open_log(archive_of(run, form))
    assert list(records_of(opened)) == list(records_of(run))
    assert not opened.keys.exists()


def test_joined_logs_of_daemons_are_merged_by_time(run, tmp_path):
    (tmp_path / "all.jsonl").write_bytes(b"".join(map(Path.read_bytes, run.event_files())))
    assert list(records_of(open_log(tmp_path / "all.jsonl"))) == list(records_of(run))


@pytest.mark.parametrize(
    ("name", "cause"),
    [("../run.toml", "outside the archive"), ("next/run.toml", "`next`, `trial`")],
)
def test_archives_that_cannot_serve(run, name, cause):
    path = archive_of(run)
    with zipfile.ZipFile(path, "a") as archive:
        archive.writestr(name, "")
    with pytest.raises(RecordError, match=cause):
        open_log(path)


def test_a_large_archive_is_refused(run, monkeypatch):
    monkeypatch.setattr(bundles, "UNPACKED_BYTES_MAX", 10)
    with pytest.raises(RecordError, match="more than 10 bytes"):
        open_log(archive_of(run))
