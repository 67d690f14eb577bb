"""The guide's own algorithm, rule and loss work in every kind of run, whose logs need no code."""

from pathlib import Path

import pytest

from tests.docs.pages import ROOT
from tests.docs.terminal import done, write_files

pytestmark = pytest.mark.slow

BRIEF = "--nodes 4 --iterations 6 --exchange-every 2 --set score.samples=20 --out run"
ALGORITHM = "--algorithm mine.py:metropolis"
RULE = "--set robust.generator=rule.py:nearer"
LOSS = "--set train.loss=loss.py:smoothed"


@pytest.fixture(autouse=True)
def guide_files(empty_folder, blank_figures):
    write_files("own-code")


def read_without_code():
    for reader in ("summary", "traffic", "exchanges", "tail", "report"):
        assert done(f"logs {reader} run")


@pytest.mark.parametrize(
    "options",
    [
        f"{ALGORITHM} --overlay ring",
        f"{ALGORITHM} --clock virtual",
        f"--algorithm fl-gan {RULE} --set attack.kind=scaled",
        LOSS,
    ],
)
def test_simulations(options):
    done(f"simulate {options} {BRIEF} --no-pictures")
    assert '"own-' in Path("run/run.toml").read_text()
    read_without_code()
    assert "FID" in done("score run")
    if "virtual" in options:
        assert "the same" in done(f"logs replay run {ALGORITHM}")


def test_a_run_with_a_rule_is_played_again_with_its_file():
    done(f"simulate --algorithm fl-gan {RULE} --clock virtual --no-pictures {BRIEF}")
    with pytest.raises(AssertionError, match="never loads"):
        done("logs replay run")
    assert "the same" in done(f"logs replay run {RULE}")


def test_a_run_of_own_networks_is_read_without_them():
    done(f"simulate --model '{ROOT}/examples/own_networks.py:dcgan' --no-pictures {BRIEF}")
    read_without_code()


@pytest.mark.parametrize(
    "axes", ["gossip,mine.py:metropolis", "gossip --vary train.loss=hinge,loss.py:smoothed"]
)
def test_comparisons(axes):
    command = f"compare --algorithms {axes} {BRIEF} --set score.final_samples=20"
    table = done(command)
    assert f"| {axes.rpartition(':')[2]} " in table
    assert done(command) == table == done("compare --draw-only --out run")


def test_daemons():
    done(f"up {ALGORITHM} {LOSS} {BRIEF} -n 3 -i 60 --set daemon.tape_mb=10 --no-pictures")
    assert '"weight":0.333' in "".join(log.read_text() for log in Path().rglob("events.jsonl"))
    read_without_code()
    done(f"logs replay run {ALGORITHM} {LOSS}")
