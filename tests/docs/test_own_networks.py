"""The guide's own networks work in every kind of run, and are loaded only on request."""

import json
import re
from pathlib import Path

import pytest

from p2pgan import open as open_run
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.own_code.loading import admit
from p2pgan.results.saved import Run
from tests.docs.pages import files
from tests.docs.terminal import done, p2pgan, write_files

pytestmark = pytest.mark.slow

FILE = files("own-code")["nets.py"]
BRIEF = "-n 3 -i 4 --exchange-every 2 --set score.samples=20 --out run"
MODEL = "--model nets.py:pair"


@pytest.fixture(autouse=True)
def guide_files(empty_folder, blank_figures):
    write_files("own-code")
    Path("other.py").write_text(FILE.replace("0.2", "0.1"))


def simulate(options=""):
    return json.loads(done(f"simulate {MODEL} {BRIEF} --no-pictures --json {options}"))


@pytest.mark.parametrize(
    "options",
    [
        *(f"--algorithm {name}" for name in ALGORITHMS),
        "--final agree --set train.loss=wgan-gp --set train.ema=0.9",
        "--set codec.format=int8 --set codec.factored=true --set exchange.moments=travel",
    ],
)
@pytest.mark.thinned
def test_every_algorithm_trains_them(options):
    assert simulate(options)["scores"]["fid"]["mean"] > 0


def test_a_run_in_virtual_time_is_played_again_with_its_file():
    simulate("--clock virtual")
    assert "your own copy of the networks" in str(p2pgan("logs replay run").exception)
    assert "the same" in done(f"logs replay run {MODEL}")
    done(f"simulate --replay run {MODEL} --out again")


def test_a_stored_run_says_which_networks_it_needs_and_how_others_differ():
    name = simulate()["model"]
    done("logs summary run")
    done("logs report run")
    assert name in str(p2pgan("score run").exception)
    assert name in str(p2pgan("score run --model mlp-digits").exception)
    said = str(p2pgan("score run --model other.py:pair").exception)
    assert re.search(r"slope=0.2\)`.*slope=0.1\)` - at other.py:4", said)
    Path("renamed.py").write_text(FILE.replace("pair", "mine"))
    done("score run --model renamed.py:mine")


def test_code_that_a_file_of_settings_names_is_never_run():
    name, settings = simulate("--clock virtual")["model"], Path("run/run.toml")
    Path("theirs.py").write_text(f"open('ran', 'w').close()\n{FILE}")
    settings.write_text(settings.read_text().replace(name, "theirs.py:pair"))
    for command in (
        *("score run", "sample run --out x.png", "export run --out x.pt2", "logs replay run"),
        *("simulate --config run/run.toml", "compare --config run/run.toml --out grid"),
        "node start --resume --out run --id 0",
    ):
        assert "never loads" in str(p2pgan(command).exception), command
    Path("theirs.toml").write_text('model = "theirs.py:other"')
    resumed = p2pgan("node start --resume --out run --id 0 --config theirs.toml")
    assert "never loads" in str(resumed.exception)
    for grid in ('algorithms = ["theirs.py:pair"]', 'vary = { model = ["theirs.py:pair"] }'):
        Path("recipe.toml").write_text(f'[recipe]\nabout = "theirs"\n[recipe.grid]\n{grid}')
        assert "never loads" in str(p2pgan("compare recipe.toml --out grid").exception)
    assert not Path("ran").exists()


def test_built_in_images_are_resized_for_them():
    Path("nets.py").write_text(FILE.replace("8 * 8", "9 * 9"))
    simulate()
    assert open_run("run", model="nets.py:pair").sample(2).shape == (2, 1, 9, 9)


def test_networks_that_do_not_fit_each_other_are_told_with_file_and_line():
    Path("nets.py").write_text(FILE.replace("128, 8 * 8", "128, 9 * 9"))
    assert re.search(r"at nets.py:\d", str(p2pgan(f"simulate {MODEL} {BRIEF}").exception))


def test_daemons_train_them_and_go_on_with_the_same_alone():
    done(f"up {MODEL} {BRIEF} --no-pictures")
    assert Run.open(Path("run"), admit("model", "nets.py:pair")).checkpoint("2").iterations == 4
    assert "vector_mixed" in "".join(log.read_text() for log in Path("run").rglob("events.jsonl"))
    resume = "node start --resume --out run --id 0"
    assert "own-pair-" in str(p2pgan(resume).exception)
    assert "slope=0.1" in str(p2pgan(f"{resume} --model other.py:pair").exception)
