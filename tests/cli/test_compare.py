"""`p2pgan compare`, in this process: what the options mean, and what is shown."""

import json
import re

import pytest
import typer
from typer.testing import CliRunner

from p2pgan.cli.compare import compare, grid_of
from p2pgan.comparison.grid import Grid
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.request.sources import Sources
from p2pgan.sim.lockstep.gossip import Lockstep

TINY = ["-i", "4", "--exchange-every", "2", "--set", "score.samples=20", "--device", "cpu"]
GRID = ["--algorithms", "gossip,centralised", "--nodes", "1,2", "--out", "here"]
FEW = ["--set", "score.final_samples=20"]
SMALL = [*TINY, *FEW, *GRID]

OWN = {"--track", "--algorithms", "--nodes", "--seeds", "--vary", "--out", "--json", "--draw-only"}
OWN |= {"--cluster", "--jobs", "--sbatch", "--data", "--minutes", "--clock"}
"""Beyond the options of `simulate`, of which `--algorithm` and `--nodes` are left out."""


@pytest.fixture
def app():
    app = typer.Typer()
    app.command()(compare)
    return app


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.fixture(autouse=True)
def without_figures(monkeypatch):
    """`tests/comparison` draws them."""
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda figure, path: None)


def run(app, *arguments):
    result = CliRunner().invoke(app, arguments)
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def complaint(app, *arguments):
    error = CliRunner().invoke(app, arguments).exception
    assert isinstance(error, P2PGanError)
    return str(error)


def grid(*vary, of=None, algorithms=None, nodes=None, seeds=None, **options):
    sources = Sources(options)
    layers = [] if of is None else [(of.settings, of.at)]
    base = sources.config(*layers)
    usual = None if of is None else of.grid
    return grid_of(base, sources.given(), usual, (algorithms, nodes, seeds, vary))


@pytest.mark.slow
def test_tables_are_written_and_the_first_is_shown(app, tmp_path):
    result = run(app, *TINY, *GRID)
    assert result.exit_code == 0
    assert re.search(r"\| gossip +\| [0-9]+.* kB +\|", result.stdout)
    assert "here/table.md" in result.stdout
    assert "2 runs to train" in result.stderr
    assert "[2/2] gossip-n2-s0: FID" in result.stderr
    config = (tmp_path / "here/runs/gossip-n2-s0/run.toml").read_text()
    assert "final_samples = 10000" in config


@pytest.mark.slow
def test_again_nothing_is_trained_and_json_is_the_table(app, tmp_path):
    run(app, *SMALL)
    result = run(app, *SMALL, "--json")
    assert "0 runs to train; 2 runs already there" in result.stderr
    assert result.stdout == (tmp_path / "here/table.json").read_text()
    assert len(json.loads(result.stdout)["cells"]) == 2


@pytest.mark.slow
def test_drawing_only_needs_no_settings_and_trains_nothing(app, tmp_path, monkeypatch):
    run(app, *SMALL)
    table = (tmp_path / "here/table.md").read_text()
    (tmp_path / "here/table.md").unlink()
    monkeypatch.setattr(Lockstep, "run", None)
    result = run(app, "--out", "here", "--draw-only")
    assert (result.exit_code, "different code" in result.stderr) == (0, False)
    assert (tmp_path / "here/table.md").read_text() == table


def test_drawing_only_where_nothing_is(app, tmp_path):
    assert "no such folder" in complaint(app, "--out", "here", "--draw-only")
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--seeds", "7", "-i", "4"], "leave out --iterations, --seeds)"),
        (["--set", "train.loss=hinge", "--vary", "images=9"], "leave out --set, --vary)"),
        (["--config", "mine.toml", "--exchange-every", "2"], "--exchange-every, --config)"),
    ],
)
def test_drawing_only_refuses_settings(app, arguments, told):
    assert told in complaint(app, "--out", "here", "--draw-only", *arguments)


@pytest.mark.slow
def test_axes_alone_extend_what_is_there(app, tmp_path):
    run(app, *SMALL, "--seed", "3", "--vary", "exchange.fanout=1")
    result = run(app, "--out", "here", "--seeds", "2", "--device", "cpu")
    assert "2 runs to train; 2 runs already there" in result.stderr
    runs = {path.name for path in (tmp_path / "here/runs").iterdir()}
    gossip = {f"gossip-n2-exchange.fanout-1-s{seed}" for seed in (3, 4)}
    assert runs == {"centralised-n1-s3", "centralised-n1-s4", *gossip}
    assert "0 runs to train; 4 runs already there" in run(app, "--out", "here").stderr


@pytest.mark.slow
def test_a_setting_beside_the_axes_is_of_another_comparison(app, monkeypatch):
    run(app, *SMALL)
    told = complaint(app, "--out", "here", "--seeds", "2", "-i", "8")
    assert "cannot change `iterations` from `4` to `8` in an" in told
    assert "at here/compare.toml" in told
    assert "`exchange_every` from `2`" in complaint(app, "--out", "here", "--exchange-every", "3")
    assert "to extend" in told
    scorer = ("--set", "score.scorer=random")
    assert "`score.scorer` from its default to `random`" in complaint(app, "--out", "here", *scorer)
    monkeypatch.setenv("P2PGAN_ITERATIONS", "8")
    assert "`iterations` from `4`" in complaint(app, "--out", "here", "--seeds", "2")


@pytest.mark.slow
def test_one_node_that_has_no_run_is_told(app):
    result = run(app, *TINY, *FEW, "--algorithms", "gossip", "--nodes", "1,2", "--out", "here")
    assert "nothing is run with 1 node" in result.stderr
    assert "nothing is run" not in run(app, *SMALL).stderr


@pytest.mark.slow
def test_runs_of_other_code_are_told(app, tmp_path):
    run(app, *SMALL)
    path = tmp_path / "here/runs/gossip-n2-s0/run.toml"
    path.write_text(re.sub('(?m)^torch = ".*"', 'torch = "older"', path.read_text()))
    assert "older (1 run)" in run(app, "--out", "here", "--draw-only").stderr
    told = run(app, *SMALL, "--seeds", "2").stderr
    assert "older (1 run)" in told


@pytest.mark.slow
def test_a_damaged_run_is_told_and_the_table_is_shown(app, tmp_path):
    run(app, *SMALL)
    (tmp_path / "here/runs/gossip-n2-s0/events.jsonl").unlink()
    for arguments in (SMALL, ["--out", "here", "--draw-only"]):
        result = run(app, *arguments)
        assert (result.exit_code, "| gossip " in result.stdout) == (0, True)
        assert "gossip-n2-s0 is left out of figures" in result.stderr.splitlines()[-1]


@pytest.mark.slow
def test_an_interrupt_leaves_tables_and_is_status_130(app, tmp_path, monkeypatch):
    def interrupted(lockstep):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(Lockstep, "_play_round", interrupted)
        result = run(app, *SMALL)
    assert result.exit_code == 130
    assert "centralised-n1-s0: interrupted" in result.stderr
    assert "1 interrupted, 1 missing" in (tmp_path / "here/table.md").read_text()
    again = run(app, *SMALL)
    assert again.exit_code == 0
    assert "centralised-n1-s0 is not finished" in again.stderr


def test_what_is_not_said_is_usual():
    assert grid() == Grid(
        algorithms=("standalone", "fl-gan", "gossip", "gossip-ind", "centralised"),
        nodes=(10,),
        seeds=(0,),
    )
    assert grid(overlay="small-world-50").nodes == (50,)


@pytest.mark.parametrize(
    ("text", "key", "values"),
    [
        ("exchange_every=1,5,200", "exchange_every", (1, 5, 200)),
        ("overlay=ring;watts-strogatz:4,0.1", "overlay", ("ring", "watts-strogatz:4,0.1")),
        ("overlay=watts-strogatz:4,0.1;", "overlay", ("watts-strogatz:4,0.1",)),
        ("exchange.moments=stay, reset", "exchange.moments", ("stay", "reset")),
        ("train.conditional=true,false", "train.conditional", (True, False)),
    ],
)
def test_values_of_a_key(text, key, values):
    assert grid(text).vary == {key: values}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--nodes", "2,x"], "whole numbers of at least 1, got `x` - at --nodes"),
        (["--nodes", "2,,3"], "got `2,,3` - at --nodes"),
        (["--algorithms", "gosip"], "did you mean `gossip`?"),
        (["--vary", "exchange.fanout"], "KEY=VALUE,VALUE"),
        (["--vary", "exchange.fan=1"], "did you mean `exchange.fanout`?"),
        (
            ["--vary", "overlay=ring,watts-strogatz:2,0.1"],
            "at --vary overlay (hint: put semicolons",
        ),
        (["--vary", "overlay=ring,star:x"], "in the run `"),
        (["--vary", "seed=1"], "`--seeds`"),
        (
            ["--vary", "images=9", "--vary", "images=8"],
            "at --vary images",
        ),
        (["md-gan-mnit"], "did you mean `md-gan-mnist"),
        (["--partition", "by-class:11"], "K from 1 to 10"),
        (["--dataset", "mnist"], "p2pgan data download mnist"),
    ],
)
def test_wrong_input_is_one_line_and_writes_nothing(app, tmp_path, monkeypatch, arguments, told):
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "no-data"))
    line = complaint(app, *TINY, "--out", "here", *arguments)
    assert told in line
    assert "\n" not in line
    assert list(tmp_path.iterdir()) == []


def test_several_processes_are_refused(app, monkeypatch):
    several = {
        "RANK": "0",
        "WORLD_SIZE": "2",
        "LOCAL_RANK": "0",
        "LOCAL_WORLD_SIZE": "2",
        "MASTER_ADDR": "localhost",
        "MASTER_PORT": "29500",
    }
    for name, value in several.items():
        monkeypatch.setenv(name, value)
    assert "`torchrun` - at compare" in complaint(app, *SMALL)


def test_a_wrong_list_is_told_with_its_option():
    with pytest.raises(ConfigError, match="at --vary overlay"):
        grid("overlay=ring;;star")
