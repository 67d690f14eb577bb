"""The command, with a handful of real daemons."""

import os
import select
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from p2pgan.record.reader import read
from p2pgan.record.schema import NodeStarted
from tools.reliability.hundred.__main__ import parse
from tools.reliability.hundred.switch import obstacle

pytestmark = pytest.mark.slow

FEW = (
    "--nodes 5 --degree 2 --kills 1 --joins 1 --slow 1 --reference 0 --round-s 0.1 --probe-s 0.1 "
    "--steady-s 0.5 --kill-s 1 --join-s 1 --partition-s 0.5 --heal-s 1 --slow-s 0.3"
)

COMMAND = [sys.executable, "-m", "tools.reliability.hundred", *FEW.split()]

ROOT = Path(__file__).parents[4]


def pids(keep: Path) -> list[int]:
    records = (r for log in keep.glob("daemons-0/nodes/*/events.jsonl") for r in read(log))
    return [r.body.pid for r in records if isinstance(r.body, NodeStarted) and r.body.pid]


@pytest.mark.skipif(bool(obstacle()), reason=obstacle())
def test_it_prints_both_clocks_and_leaves_no_daemon(tmp_path) -> None:
    command = [*COMMAND, "--keep", str(tmp_path / "runs")]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert "| until | 5 daemons | 5 virtual |" in done.stdout, done.stderr
    assert "| ended by themselves | 0 |" in done.stdout
    started = pids(tmp_path / "runs")
    assert len(started) >= 5
    assert not [pid for pid in started if Path(f"/proc/{pid}").exists()]


@pytest.mark.skipif(bool(obstacle()), reason=obstacle())
def test_no_daemon_outlives_a_killed_command(tmp_path) -> None:
    command = [*COMMAND, "--steady-s", "600", "--keep", str(tmp_path / "runs")]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.DEVNULL) as process:
        try:
            while len(started := pids(tmp_path / "runs")) < 5:
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(0.1)
            ends = [os.pidfd_open(pid) for pid in started]
        finally:
            process.send_signal(signal.SIGKILL)
    ended = [select.select([end], [], [], 30)[0] == [end] for end in ends]
    for end in ends:
        os.close(end)
    assert all(ended)


@pytest.mark.always
@pytest.mark.parametrize(
    ("words", "named"),
    [
        ("--kills 99", "`--kills`"),
        ("--joins -1", "--joins"),
        ("--slow 101", "`--slow`"),
        ("--nodes 2000", "1023"),
        ("--degree 100", "`--degree`"),
        ("--reference 3", "`--reference`"),
        ("--heal-s nan", "above 0"),
        ("--keep .", "`--keep`"),
    ],
)
def test_what_cannot_be_played_is_refused(words, named, capsys) -> None:
    with pytest.raises(SystemExit):
        parse(words.split())
    assert named in capsys.readouterr().err.splitlines()[-1]
