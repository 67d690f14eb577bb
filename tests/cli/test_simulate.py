"""`p2pgan simulate`, in this process."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli.simulate import place_from, simulate
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.sim.parallel.ranks import Place

TINY = ["-n", "2", "-i", "20", "--set", "score.samples=50", "--device", "cpu"]


@pytest.fixture
def app():
    app = typer.Typer()
    app.command()(simulate)
    return app


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(app, *arguments):
    result = CliRunner().invoke(app, [*TINY, *arguments])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


@pytest.mark.slow
def test_it_prints_scores_costs_and_places(app, tmp_path):
    result = run(app, "--out", "here", "--no-pictures")
    assert result.exit_code == 0
    lines = result.stdout.splitlines()
    assert [line.partition(":")[0] for line in lines] == [
        "score",
        "cost",
        "outcome",
        "folder",
        "next",
    ]
    assert lines[3].startswith("folder: here ")
    assert "\x1b" not in result.output
    assert not (tmp_path / "here/pictures").exists()


@pytest.mark.slow
def test_json_is_the_summary_and_nothing_else(app, tmp_path):
    result = run(app, "--out", "here", "--json")
    assert result.stdout == (tmp_path / "here/summary.json").read_text()
    assert json.loads(result.stdout)["nodes"] == 2
    records = map(json.loads, (tmp_path / "here/events.jsonl").read_text().splitlines())
    scores = [one for one in records if (one["kind"], one["node"]) == ("scores", "0")]
    steps = [one["iterations"] for one in scores if "after" not in one]
    where, *heads = (line.partition(": FID ")[0] for line in result.stderr.splitlines())
    assert where.startswith("computing on ")
    assert heads == [f"iteration {step}/{steps[-1]}" for step in steps] != []
    assert (tmp_path / "here/pictures/samples.png").is_file()


@pytest.mark.slow
def test_a_setting_without_effect_is_told_beside_the_results(app):
    result = run(app, "--json", "--no-pictures", "--set", "swap.every=2")
    assert "`gossip` does not use it: `swap.every`" in result.stderr
    assert json.loads(result.stdout)["algorithm"] == "gossip"


@pytest.mark.slow
def test_a_recipe_is_refined_by_options(app):
    summary = json.loads(run(app, "quickstart", "-n", "6", "--no-pictures", "--json").stdout)
    found = {key: summary[key] for key in ("overlay", "iterations", "nodes", "exchange_every")}
    assert found == {
        "overlay": "watts-strogatz-6",
        "iterations": 20,
        "nodes": 6,
        "exchange_every": 20,
    }


def test_recipes_are_listed_and_nothing_is_run(app, tmp_path):
    assert "quickstart" in run(app, "--list").stdout.splitlines()
    listed = json.loads(run(app, "--list", "--json").stdout)
    assert "gossip-scaling" in [about["name"] for about in listed]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["quickstrat"], "did you mean `quickstart`?"),
        (["--train", "none"], "can only be used with `--clock virtual` - at --train"),
        (["--clock", "virtual", "--train", "none", "--algorithm", "md-gan"], "`--train networks`"),
        (["--clock", "virtual", "--final", "agree", "--algorithm", "fl-gan"], "at --final"),
        (["--clock", "virtual", "--set", "virtual.loss=-0.1"], "in [0, 1], got `-0.1`"),
        (["--clock", "virtual", "--set", "virtual.los=0.1"], "did you mean `virtual.loss`"),
        (
            ["--clock", "virtual", "--set", "virtual.preset=extrem"],
            "one of `none`, `extreme`, `random`",
        ),
        (["--clock", "virtual", "--set", "virtual.speeds=fast"], "at --set: virtual.speeds"),
        (["--clock", "virtual", "--set", "virtual.speeds=file:no.csv"], "no.csv"),
        (["--clock", "virtual", "--set", "virtual.sessions=file:no.csv"], "no.csv"),
        (["--clock", "virtual", "--set", "virtual.latency_s=overlay"], "`latency_s`"),
        (["--clock", "virtual", "--dataset", "mnist"], "p2pgan data download mnist"),
        (["--overlay", "rign"], "did you mean `ring`?"),
        (["--partition", "by-class:11"], "K from 1 to 10"),
        (["--nodes", "0"], "at --nodes"),
        (["--exchange-every", "5", "--exchange-epochs", "1"], "cannot both"),
        (["--set", "train.loss=hing"], "did you mean `hinge`?"),
        (["--dataset", "mnist"], "p2pgan data download mnist"),
    ],
)
def test_wrong_input_is_one_line_and_writes_nothing(app, tmp_path, monkeypatch, arguments, told):
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "no-data"))
    result = CliRunner().invoke(app, [*TINY, "--out", "here", *arguments])
    assert isinstance(result.exception, P2PGanError)
    assert told in str(result.exception)
    assert "\n" not in str(result.exception)
    assert list(tmp_path.iterdir()) == []


PROCESS = {
    "RANK": "3",
    "WORLD_SIZE": "4",
    "LOCAL_RANK": "1",
    "LOCAL_WORLD_SIZE": "2",
    "MASTER_ADDR": "10.0.0.1",
    "MASTER_PORT": "29500",
}


def test_a_place_is_what_torchrun_says():
    assert place_from(PROCESS) == Place(rank=3, count=4, local_rank=1, local_count=2)


@pytest.mark.parametrize(
    "environment",
    [{}, {"RANK": "0", "WORLD_SIZE": "4"}, PROCESS | {"WORLD_SIZE": "1"}, {"MASTER_ADDR": "x"}],
)
def test_without_others_there_is_no_place(environment):
    """A cluster's leftover variables do not make a run wait for nobody."""
    assert place_from(environment) is None


@pytest.mark.parametrize(
    ("name", "value", "told"),
    [
        ("RANK", "x", "got `x` - at RANK"),
        ("RANK", "4", "below WORLD_SIZE.*got `4` - at RANK"),
        ("LOCAL_RANK", "", "got nothing - at LOCAL_RANK"),
        ("MASTER_PORT", "", "got nothing - at MASTER_PORT"),
    ],
)
def test_a_place_that_makes_no_sense_is_refused(name, value, told):
    with pytest.raises(ConfigError, match=told):
        place_from(PROCESS | {name: value})


def torchrun(count, *arguments):
    loopback = "lo0" if sys.platform == "darwin" else "lo"
    package = str(Path(__file__).parents[2])
    environment = os.environ | {"GLOO_SOCKET_IFNAME": loopback, "PYTHONPATH": package}
    launcher = [sys.executable, "-m", "torch.distributed.run", "--standalone"]
    command = ["--nproc-per-node", str(count), "-m", "p2pgan", "simulate", *TINY, *arguments]
    return subprocess.run(
        [*launcher, *command], env=environment, capture_output=True, text=True, timeout=200
    )


@pytest.mark.slow
def test_torchrun_shares_the_nodes_and_one_process_speaks(tmp_path):
    done = torchrun(2, "--out", "here", "--json", "-n", "3", "--algorithm", "fl-gan")
    assert done.returncode == 0, done.stderr
    assert done.stdout == (tmp_path / "here/summary.json").read_text()
    assert json.loads(done.stdout)["nodes"] == 3
    assert "p2pgan" not in done.stderr
    assert (tmp_path / "here/pictures/samples.png").is_file()
    assert len(list(tmp_path.glob("here/nodes/*/checkpoint.safetensors"))) == 3


@pytest.mark.parametrize(
    ("words", "told"),
    [(["--minutes", "1"], "agree on the number"), (["--clock", "virtual"], "cannot be split")],
)
def test_torchrun_takes_no_minutes_and_no_virtual_time(app, monkeypatch, words, told):
    place = Place(rank=0, count=2, local_rank=0, local_count=2)
    monkeypatch.setattr("p2pgan.cli.simulate.place_from", lambda _: place)
    monkeypatch.setattr(
        "p2pgan.request.planning.choose_settings", lambda *_: pytest.fail("it began")
    )
    with pytest.raises(ConfigError, match=told):
        CliRunner().invoke(app, words, catch_exceptions=False)
