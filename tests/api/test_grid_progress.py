"""A comparison tells how far it is."""

import io
from pathlib import Path
from unittest.mock import Mock

import pytest
from rich.console import Console

from p2pgan.api.grid_progress import GOES_ON, GridProgress, grid_progress
from p2pgan.comparison.cluster.spread import Failure
from p2pgan.comparison.grid import Grid, plan
from p2pgan.config.run import RunConfig

RUNS = plan(RunConfig(iterations=50), Grid(algorithms=("centralised", "gossip"), nodes=(3,)))


def summary(fid=12.3456, *, interrupted=False):
    scores = {"fid": {"mean": fid, "samples": 500}}
    return {"scores": scores, "interrupted": interrupted, "speed": {"wall_s": 61.6}}


@pytest.fixture
def text():
    return io.StringIO()


@pytest.fixture
def progress(text, monkeypatch):
    """Each look at the clock is a minute after the one before."""
    minutes = iter(range(100))
    monkeypatch.setattr("time.monotonic", lambda: 60.0 * next(minutes))
    return GridProgress(Console(file=text, width=200))


def play(progress, planned, told):
    progress.started(planned)
    progress.ended(planned, told)


def test_a_line_for_each_run_and_the_time_that_is_left(progress, text):
    """One node of four nodes' work took a minute."""
    progress.planned(RUNS, finished=1)
    play(progress, RUNS[0], summary())
    play(progress, RUNS[1], summary(None))
    assert text.getvalue().splitlines() == [
        "2 runs to train; 1 run already there",
        "computing on the CPU",
        "[1/2] centralised-n1-s0: FID 12.35 on 500 samples; 62 s, about 0:03:00 left",
        "[2/2] gossip-n3-s0: FID - on 500 samples; 62 s, about 0:00:00 left",
    ]


def test_the_thorough_measurement_is_told_if_there_is_one(progress, text):
    """As the table has it."""
    progress.planned(RUNS, finished=0)
    quality = {"fid": {"mean": 7.0}, "samples": 10_000}
    play(progress, RUNS[0], {**summary(), "quality": quality})
    assert "FID 7 on 10,000 samples;" in text.getvalue()


@pytest.mark.parametrize("margin_all", [None, 3.0])
def test_no_fid_of_too_few_test_images_is_told(progress, text, margin_all):
    progress.planned(RUNS, finished=0)
    uncertainty = {"margin": None, "margin_all": margin_all}
    play(progress, RUNS[0], {**summary(), "uncertainty": uncertainty})
    assert "centralised-n1-s0: no scores;" in text.getvalue()


def test_what_is_interrupted_or_replaced_is_told(progress, text):
    progress.planned(RUNS, finished=0)
    progress.replaced(RUNS[0].cell)
    progress.on_interrupt()
    play(progress, RUNS[0], summary(interrupted=True))
    assert text.getvalue().splitlines()[1:] == [
        "centralised-n1-s0 is not finished and restarts from the beginning",
        "Stopping after this round; Ctrl-C again stops at once.",
        "computing on the CPU",
        f"[1/2] centralised-n1-s0: interrupted; {GOES_ON}",
    ]


def test_nothing_is_written_to_stdout(capsys):
    with grid_progress() as progress:
        progress.planned(RUNS, finished=0)
    told = capsys.readouterr()
    assert (told.out, told.err) == ("", "2 runs to train\n")


def test_a_failed_job_is_counted_and_takes_no_more_time(progress, text):
    failure = Failure(RUNS[1].cell.run, "17", "out_of_memory", Path("job.log"), "killed")
    progress.planned(RUNS, 0)
    progress.job_failed(failure)
    progress.job_ended(RUNS[0], summary(), Path("run"))
    lines = text.getvalue().splitlines()
    assert progress.failures == [failure]
    assert lines[1].startswith(f"[1/2] {failure.run}: job 17")
    assert lines[-1].startswith(f"[2/2] {RUNS[0].cell.run}: ")
    assert lines[-1].endswith("about 0:00:00 left")


def test_trackers_follow_each_job_and_a_note_on_the_data_comes_once(text):
    tracking = Mock()
    progress = GridProgress(Console(file=text), tracking)
    progress.planned(RUNS, 0)
    for run in RUNS:
        progress.job_ended(run, summary() | {"data_note": "resized"}, Path(run.cell.run))
    followed = [call.args[0].name for call in tracking.follow.call_args_list]
    assert followed == [run.cell.run for run in RUNS]
    assert text.getvalue().count("data: resized") == 1
