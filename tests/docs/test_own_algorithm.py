"""The page about one's own algorithm, run as it stands, and its runs read without the code."""

import os
import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.gan.losses import OWN_LOSSES
from p2pgan.gan.models import OWN_MODELS
from p2pgan.mixing.algorithms import OWN_ALGORITHMS
from p2pgan.mixing.robust import OWN_RULES

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/guides/own-algorithm.md").read_text("utf-8")
FILES = dict(re.findall(r"```python\n# (\S+)\n(.*?)```", PAGE, re.DOTALL))
BRIEF = "--iterations 6 --exchange-every 2 --set score.samples=20 --out run"
COMMANDS = re.findall(r"^\$ p2pgan (.+)$", PAGE, re.MULTILINE)


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text)


def done(command):
    """A command in a process that has loaded no code yet."""
    for registry in (OWN_ALGORITHMS, OWN_RULES, OWN_LOSSES, OWN_MODELS):
        registry._values.clear()
    result = CliRunner().invoke(app, shlex.split(command))
    assert result.exit_code == 0, (command, result.output, result.exception)
    return result.stdout


def read_without_code():
    for reader in ("summary", "traffic", "exchanges", "tail", "report"):
        assert done(f"logs {reader} run")


def commands(name):
    return [f"{command} {BRIEF}" for command in COMMANDS if command.startswith(name)]


@pytest.mark.parametrize("command", commands("simulate"))
def test_simulations(command):
    done(f"{command} --no-pictures")
    assert '"own-' in Path("run/run.toml").read_text()
    read_without_code()
    assert "FID" in done("score run")
    if "virtual" in command:
        assert "the same" in done("logs replay run --algorithm mine.py:metropolis")


def test_a_run_with_a_rule_is_played_again_with_its_file():
    rule = "--set robust.generator=rule.py:nearer"
    done(f"simulate --algorithm fl-gan {rule} --clock virtual -n 3 --no-pictures {BRIEF}")
    with pytest.raises(AssertionError, match="your own copy"):
        done("logs replay run")
    assert "the same" in done(f"logs replay run {rule}")


def test_a_run_of_own_networks_is_read_without_them():
    done(f"simulate --model '{ROOT}/examples/own_networks.py:dcgan' -n 2 --no-pictures {BRIEF}")
    read_without_code()


@pytest.mark.slow
@pytest.mark.parametrize("command", commands("compare"))
def test_comparisons(command):
    table = done(command)
    assert "own-" in table
    assert done(command) == table == done("compare --draw-only --out run")


@pytest.mark.slow
def test_daemons():
    (command,) = commands("up")
    code = "--set train.loss=loss.py:smoothed"
    words = shlex.split(f"{command} {code} --iterations 60 --set daemon.tape_mb=10")
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    subprocess.run([sys.executable, "-m", "p2pgan", *words], env=environment, check=True)
    assert '"weight":0.333' in "".join(log.read_text() for log in Path().rglob("events.jsonl"))
    read_without_code()
    done(f"logs replay run --algorithm mine.py:metropolis {code}")


@pytest.mark.slow
def test_the_example(capsys):
    path = ROOT / "examples/own_algorithm.py"
    assert all(len(text.splitlines()) <= 25 for text in (*FILES.values(), path.read_text()))
    runpy.run_path(str(path), run_name="__main__")
    assert "own-exponential-" in capsys.readouterr().out
