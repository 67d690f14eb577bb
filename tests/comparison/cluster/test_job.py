"""A job trains what its order says, or says why not."""

from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import torch

from p2pgan.comparison.cluster import job
from p2pgan.comparison.cluster.job import open_submissions
from p2pgan.comparison.directory import ComparisonDirectory, try_lock
from p2pgan.comparison.grid import Grid, plan
from p2pgan.config.run import RunConfig
from p2pgan.errors import RecordError
from p2pgan.plan.own_code.loading import admit
from p2pgan.record.rundir import RunDirectory
from tests.comparison.cluster.given import PAIR, submitted


@pytest.fixture
def order(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)
    Path("nets.py").write_text(PAIR)
    base = RunConfig(model=admit("model", "nets.py:pair"), iterations=10**6, exchange_every=1)
    (planned,) = plan(base, Grid(algorithms=("gossip",), nodes=(2,)))
    made = job.order_of(planned, Path("run"), Path("data"), is_local=True)
    (tmp_path / "0.order").write_bytes(msgspec.msgpack.encode(made))
    return tmp_path / "0.order"


@pytest.mark.slow
def test_code_that_was_edited_in_the_queue_is_not_trained(order, capsys):
    Path("nets.py").write_text(PAIR + "# another\n")
    assert job.main(str(order)) == 1
    assert "has changed" in capsys.readouterr().err
    assert not Path("run").exists()


def test_a_withdrawn_order_is_not_begun(order, capsys):
    order.unlink()
    assert job.main(str(order)) == 1
    assert "job's settings file" in capsys.readouterr().err


@pytest.mark.slow
def test_a_local_job_stops_when_its_order_is_withdrawn(order, monkeypatch):
    monkeypatch.setattr(job, "admit", lambda *_: order.unlink())
    assert job.main(str(order)) == job.EXIT_STOPPED
    assert b'"interrupted": true' in Path("run/summary.json").read_bytes()


@pytest.fixture
def plain_order(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(torch, "set_num_threads", lambda _: None)
    (planned,) = plan(RunConfig(), Grid(algorithms=("gossip",), nodes=(2,)))
    made = job.order_of(planned, Path("run"), Path("data"), is_local=True)
    (tmp_path / "0.order").write_bytes(msgspec.msgpack.encode(made))
    return tmp_path / "0.order"


@pytest.mark.parametrize(
    ("is_interrupted", "status", "said"),
    [(False, 0, "finished"), (True, 130, "stopped before its end")],
)
def test_the_exit_status_says_whether_the_run_is_whole(
    plain_order, tmp_path, monkeypatch, capsys, is_interrupted, status, said
):
    done = SimpleNamespace(
        directory=RunDirectory(tmp_path), summary={"interrupted": is_interrupted}
    )
    done.directory.state.touch()
    monkeypatch.setattr("p2pgan.sim.lockstep.run.simulate", lambda *_: done)
    assert job.main(str(plain_order)) == status
    assert capsys.readouterr().err.splitlines()[-1] == said
    assert done.directory.state.exists() == is_interrupted


def test_an_order_that_another_job_holds_is_not_trained_twice(plain_order, monkeypatch):
    monkeypatch.setattr(job, "train", lambda *_: pytest.fail("it has trained"))
    with job.lock_of(plain_order).open("wb") as file:
        assert try_lock(file)
        assert job.main(str(plain_order)) == job.EXIT_STOPPED


def test_it_is_open_from_before_its_jobs_until_it_is_closed(tmp_path):
    made = submitted(tmp_path)
    assert open_submissions(ComparisonDirectory(tmp_path)) == [made]
    assert made.folder.stat().st_mode & 0o777 == 0o700
    made.note_id("7")
    made.log(1).write_text("first\nlast \x1b[2J\n\n")
    (made.folder / "7_1_submitted.pkl").touch()
    made.close()
    assert open_submissions(ComparisonDirectory(tmp_path)) == []
    assert [file.name for file in made.folder.iterdir()] == ["7_1_0_log.out"]
    assert made.last_line(1).startswith("last ")
    assert made.last_line(1).isprintable()
    assert made.last_line(0) == ""


@pytest.mark.parametrize("text", ["", '{"engine": "slurm", "runs": ["a"], "id": "--me"}'])
def test_a_damaged_record_is_not_taken_for_none(tmp_path, text):
    submitted(tmp_path).file.write_text(text)
    with pytest.raises(RecordError, match=r"at .*p2pgan-.*json"):
        open_submissions(ComparisonDirectory(tmp_path))
