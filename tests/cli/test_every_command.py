"""One real run of every command, which is part of the quick tests however long it takes."""

import json
import re
from pathlib import Path

import pytest
import torch

from tests.docs.parsing import leaf_commands
from tests.docs.terminal import Terminal, wait_for_mixing, wait_until
from tests.sites import write_shaded

pytestmark = pytest.mark.always


@pytest.fixture
def terminal(tmp_path, monkeypatch):
    """A shell in an empty folder. It has two threads, so that runs divide their work as usual."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "data"))
    threads = torch.get_num_threads()
    torch.set_num_threads(2)
    with Terminal() as opened:
        yield opened
    torch.set_num_threads(threads)


def test_every_command_is_run_here():
    """Only `data download` is not, because it needs a mirror: see `test_download.py`."""
    source = Path(__file__).read_text("utf-8")
    missing = [name for name in leaf_commands() if not re.search(f'"p2pgan {name}[ "]', source)]
    assert missing == ["data download"]


def test_commands_that_prepare_a_run(terminal):
    assert "quickstart" in terminal.run("p2pgan recipes")
    assert "iterations" in terminal.run("p2pgan config")
    assert "digits" in terminal.run("p2pgan data list")
    assert terminal.run("p2pgan data partition -n 3")
    assert "north: 500 images" in terminal.run("p2pgan data example --out example")
    assert "ring" in terminal.run("p2pgan overlay list")
    terminal.run("p2pgan overlay new ring -n 4 --out ring.json")
    terminal.run("p2pgan overlay convert ring.json ring.graphml")
    assert terminal.run("p2pgan overlay show ring.graphml")
    assert "diameter" in terminal.run("p2pgan overlay stats ring.json")
    terminal.run("p2pgan overlay draw ring.json --out ring.svg")
    assert "<svg" in Path("ring.svg").read_text()
    terminal.run("p2pgan keys new a b")
    assert len(list(Path("keys").iterdir())) >= 2
    assert "torch" in terminal.run("p2pgan doctor").lower()


@pytest.mark.usefixtures("rough_audits")
def test_commands_that_train_and_use_a_generator(terminal):
    write_shaded(Path("north"), "dark", 110)
    write_shaded(Path("south"), "light", 110)
    assert "dark" in terminal.run("p2pgan data check north south")
    terminal.run(
        "p2pgan train north south -i 4 --set batch_size=2 --set score.scorer=random --out run"
    )
    terminal.run("p2pgan sample run --count 4 --out samples")
    assert len(list(Path("samples").rglob("*.png"))) == 4
    assert "1 (south)" in terminal.run("p2pgan score run")
    assert "north, south (by site)" in terminal.run("p2pgan logs summary run")
    terminal.run("p2pgan logs report run")
    assert '<th scope="row">south</th>' in Path("run/report.html").read_text()
    terminal.run("p2pgan audit run")
    outcome = json.loads(Path("audit.json").read_text())["outcome"]
    terminal.run("p2pgan export run --out generator.safetensors")
    assert json.loads(Path("generator.json").read_text())["audit"]["outcome"] == outcome
    assert "north" in terminal.run("p2pgan verdicts run")
    assert "cannot erase" in terminal.run("p2pgan withdraw run south --yes")
    assert not Path("run/report.html").exists()


def test_commands_that_simulate_and_read_a_log(terminal):
    terminal.run("p2pgan simulate -n 3 --set score.discriminators=true --no-pictures --out run")
    terminal.run("p2pgan simulate -n 3 --clock virtual --no-pictures --out virtual")
    assert "virtual" in terminal.run("p2pgan runs .")
    assert "FID" in terminal.run("p2pgan personalise run --iterations 2")
    assert "FID" in terminal.run("p2pgan logs summary run")
    assert terminal.run("p2pgan logs exchanges run")
    assert terminal.run("p2pgan logs traffic run")
    assert "spectral gap" in terminal.run("p2pgan logs mixing run")
    assert terminal.run("p2pgan logs discriminators run")
    assert terminal.run("p2pgan logs node run 1")
    assert terminal.run("p2pgan logs diff run virtual")
    sent = terminal.run("p2pgan logs tail virtual --kind vector_sent --json")
    exchange = re.search(r'"exchange": ?"(.+?)"', sent)[1]
    assert exchange in terminal.run(f"p2pgan logs path virtual {exchange}")
    terminal.run("p2pgan logs replay virtual")
    terminal.run("p2pgan logs graph run --out graph.gexf")
    terminal.run("p2pgan logs export run --format csv --out tables")
    terminal.run("p2pgan logs track run --to tensorboard:board")
    terminal.run("p2pgan logs report run --out report.html")
    assert {"graph.gexf", "tables", "board", "report.html"} <= {*map(str, Path().iterdir())}
    assert "?token=" in terminal.run("p2pgan dashboard run --port 0")


def test_a_comparison(terminal, blank_figures):
    terminal.run("p2pgan compare --algorithms gossip,fl-gan --nodes 2 --out grid")
    assert "fl-gan" in Path("grid/table.md").read_text()


def test_commands_that_run_daemons(terminal):
    assert "FID" in terminal.run("p2pgan up -n 2 --no-pictures --out supervised")
    terminal.run("p2pgan overlay new complete --hosts 127.0.0.1:1,127.0.0.1:2 --out two.json")
    shared = """--overlay two.json -i 1000000 --set 'daemon.readers=["*"]' --out two"""
    for node in "01":
        terminal.run(f"p2pgan node start --id {node} {shared} &")
    wait_for_mixing(Path("two"), terminal.jobs)
    terminal.run("p2pgan node pause --run two")
    wait_until(lambda: "paused" in terminal.run("p2pgan node status --run two"), *terminal.jobs)
    assert terminal.run("p2pgan node peers --run two")
    assert terminal.run("p2pgan node scores --run two")
    terminal.run("p2pgan node checkpoint --run two")
    terminal.run("p2pgan logs fetch tcp://127.0.0.1:1 --out copy")
    assert list(Path("copy").rglob("events.jsonl"))
    terminal.run("p2pgan node resume --run two")
    terminal.run("p2pgan node stop --run two")
    terminal.run("wait")
    assert len(list(Path("two").rglob("checkpoint.safetensors"))) == 2
