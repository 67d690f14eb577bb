"""In real situations, the option that a command advises is one that this command accepts."""

import re
import shlex
import sys
from typing import NamedTuple

import numpy as np
import pytest
from PIL import Image

from p2pgan.cli.app import main
from p2pgan.config.toml import to_tables, with_settings
from p2pgan.gan.models import BUILT_IN
from p2pgan.plan import compatibility
from p2pgan.plan.implied import with_model
from p2pgan.record import verdict
from p2pgan.request.sources import Sources
from tests.docs.parsing import leaf_commands
from tests.sites import write_shaded, write_sites

COMMANDS = leaf_commands()
QUICK = {"SCORE__TIMES": "1", "SCORE__SAMPLES": "8", "SCORE__FINAL_SAMPLES": "0"}
NETS = """
from torch import nn
import p2pgan

def pair():
    generator = nn.Sequential(nn.Linear(4, 64), nn.Tanh(), nn.Unflatten(1, (1, 8, 8)))
    return p2pgan.Model(generator, nn.Sequential(nn.Flatten(), nn.Linear(64, 1)), latent=4)
"""


class Situation(NamedTuple):
    command: str
    advice: str
    """What the command must say."""
    remedy: str = ""
    """The words that follow the advice, if they are not the advice itself, or a new command."""
    replaces: str = ""
    """The words of the command that the remedy takes the place of."""
    before: str = ""
    """A command that leads up to the situation."""


SITES = "--data sites/a --data sites/b"
SCORED_SITES = "--data larger/a --data larger/b"
"""Sites with enough test images for scores."""
NODE = "node start --overlay two.json --id 0 --set daemon.wait_s=0 -i 2"
OVERLAY = "overlay new complete -n 2 --address-base tcp://127.0.0.1:1 --out two.json"
FIVE = "--data five --set site.min_patients=3"
PRIVATE = "--set privacy.noise=1"

# fmt: off
SITUATIONS = [
    Situation("train five -i 2 --set site.min_patients=3", "--batch-size", "--batch-size 2"),
    Situation(f"train five -i 2 --set site.min_patients=3 {PRIVATE}", "at --batch-size",
              "--batch-size 2"),
    Situation("train wide -i 2 --set site.aspect=1:1", "--set site.fit=pad"),
    Situation("train up-to-1 up-to-4 -i 2", "--set site.window=0..4"),
    Situation(f"train sites/a --set batch_size=8 {PRIVATE}", "-i 3000", "-i 2"),
    Situation("train sites/a -i 2 --set exchange_epochs=1", "--exchange-every",
              "--exchange-every 2", "--set exchange_epochs=1"),
    Situation("train sites/a -i 2 --model joint-8-gray --set score.scorer=random",
              "--set train.conditional=false"),
    Situation("train sites/a -i 2 --lr 0.1", "--set train.learning_rate=RATE",
              "--set train.learning_rate=0.1", "--lr 0.1"),
    Situation("train sites/a -i 2 --out r", "--resume r", replaces="--out r",
              before="train sites/a -i 2 --out r"),
    Situation("train --resume r", "--minutes M", "--minutes 0.001",
              before="train sites/a -i 2 --out r"),
    Situation("simulate -n 2 -i 2 --set virtual.loss=0.1", "--clock virtual"),
    Situation("simulate -n 4 -i 2 --overlay erdos-renyi:0.01", "--allow-disconnected"),
    Situation("simulate -n 200 -i 2", "--batch-size", "--batch-size 2 -n 100"),
    Situation("simulate -n 2 -i 2 --algorithm md-gan --final average", "leave it out", " ",
              "--final average"),
    Situation(f"simulate {FIVE} -i 2 -n 1", "at --batch-size", "--batch-size 1"),
    Situation("simulate -n 2 -i 2 --set data=sites/a", "--dataset folder:PATH",
              "--dataset folder:sites/a --batch-size 4", "--set data=sites/a"),
    Situation(f"simulate {SITES} -n 3 -i 2", "leave out `--nodes`", " ", "-n 3"),
    Situation("simulate --resume r", "-i TOTAL", "-i 4", before="simulate -n 2 -i 2 --out r"),
    Situation("compare --algorithms gossip -n 1 -i 2", "add `centralised` to `--algorithms`",
              "--algorithms gossip,centralised"),
    Situation("compare --algorithms gossip -n 2 -i 2 --vary seed=1,2", "--seeds", "--seeds 2",
              "--vary seed=1,2"),
    Situation(f"compare {SCORED_SITES} --algorithms gossip,fl-gan -i 2", "--seeds 3"),
    Situation(f"compare {SITES} --algorithms gossip --batch-size 8 {PRIVATE} --minutes 1",
              "--iterations", "--iterations 2", "--minutes 1"),
    Situation("compare --algorithms gossip -n 2 -i 4", "--out", "--out other",
              before="compare --algorithms gossip -n 2 -i 2"),
    Situation(f"config {SITES} --set exchange_epochs=1", "--exchange-every",
              "--exchange-every 2", "--set exchange_epochs=1"),
    Situation(f"up {FIVE} --data wide -i 2", "--batch-size", "--batch-size 2"),
    Situation("up -n 4 -i 2 --overlay erdos-renyi:0.01", "--allow-disconnected"),
    Situation(NODE.replace(" --id 0", ""), "--id", "--id 0", before=OVERLAY),
    Situation(f"{NODE} --dataset own", "--data ./scans", "--data sites/a", before=OVERLAY),
    Situation(f"{NODE} --dataset folder:sites/a --batch-size 4", "`--data`", "--data sites/a",
              "--dataset folder:sites/a", OVERLAY),
    Situation(f"{NODE} --data wide --set site.aspect=1:1", "--set site.fit=pad", before=OVERLAY),
    Situation("score r --data wide", "a run with `--set site.fit=pad`",
              "train wide -i 2 --set site.fit=pad", before="train sites/a -i 2 --out r"),
    Situation("score r --node 0", "--copies", before="train sites/a -i 2 --out r"),
    Situation("sample r --count 2 --out old.npy", "--force", before="train sites/a -i 2 --out r"),
    Situation("sample r --count 2 --class 1 --out new.npy", "train a new run",
              "train sites/a -i 2 --set train.conditional=true",
              before="train sites/a -i 2 --out r"),
    Situation("data check wide --set site.aspect=1:1 --set site.fit=pad", "--set site.fit=stretch",
              replaces="--set site.fit=pad"),
    Situation("data partition -n 200 --batch-size 32", "--batch-size", "--batch-size 2"),
    Situation("overlay new erdos-renyi:0.01 -n 4 --out o.json", "--allow-disconnected"),
    Situation(OVERLAY, "--force", before=OVERLAY),
    Situation("logs discriminators r", "--set score.discriminators=true",
              "simulate -n 2 -i 2 --set score.discriminators=true",
              before="simulate -n 2 -i 2 --out r"),
]
# fmt: on


class AcceptedError(Exception):
    """Ends a command where it would open its sockets."""


@pytest.fixture(scope="module")
def inputs(tmp_path_factory):
    root = tmp_path_factory.mktemp("advice")
    write_sites(root / "sites")
    write_sites(root / "larger", {"a": (0, 1), "b": (2, 3)}, count=150)
    write_shaded(root / "five", "dark", count=5, side=8)
    (root / "wide").mkdir()
    for number, pixels in enumerate(np.random.default_rng(0).integers(256, size=(40, 8, 20))):
        Image.fromarray(pixels.astype(np.uint8)).save(root / "wide" / f"{number}.png")
    for white in (1, 4):
        (folder := root / f"up-to-{white}").mkdir()
        for number, pixels in enumerate(np.random.default_rng(white).random((30, 8, 8), "f")):
            Image.fromarray(white * pixels).save(folder / f"{number}.tif")
    (root / "nets.py").write_text(NETS)
    return root


@pytest.fixture
def run(inputs, tmp_path, monkeypatch, capsys, no_forecasts):
    """Runs a command line as the program does, and returns its status and all that it said."""

    def accepted(*arguments):
        raise AcceptedError

    for path in inputs.iterdir():
        (tmp_path / path.name).symlink_to(path)
    (tmp_path / "old.npy").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "excepthook", sys.excepthook)  # Typer replaces it
    monkeypatch.setattr("p2pgan.results.saved.Run.draw_pictures", lambda run: [])
    monkeypatch.setattr("p2pgan.results.sheets.draw_comparison", lambda *drawn: None)
    monkeypatch.setattr("p2pgan.comparison.pictures.draw", lambda *drawn: [])
    monkeypatch.setattr("p2pgan.comparison.results.publish", lambda figure, path: None)
    monkeypatch.setattr("p2pgan.daemon.process.run_node", accepted)
    monkeypatch.setattr("p2pgan.daemon.up.processes.NodeProcesses.start", accepted)

    def run(line):
        with monkeypatch.context() as patch:
            if line.startswith(("train", "simulate", "compare")) and "--resume" not in line:
                for key, value in QUICK.items():
                    patch.setenv(f"P2PGAN_{key}", value)
            patch.setattr(sys, "argv", ["p2pgan", *shlex.split(line)])
            with pytest.raises((SystemExit, AcceptedError)) as ended:
                main()
        return getattr(ended.value, "code", 0), "".join(capsys.readouterr())

    return run


def command_of(line):
    return next((name for name in COMMANDS if f"{line} ".startswith(f"{name} ")), None)


def foreign_options(command, said):
    """Returns the options in backticks, outside whole command lines, that the command lacks.

    It may name `--set` for another run, if it says so.
    """
    offered = {flag for one in COMMANDS[command].params for flag in one.opts}
    said = re.sub(r"a (run with|new run [^`]*) `--set", "", said)
    return set(re.findall(r"(?:`|at )(--[a-z-]+)", said)) - offered


@pytest.mark.slow
@pytest.mark.usefixtures("rough_searches")
@pytest.mark.parametrize("situation", SITUATIONS, ids=lambda one: one.command)
def test_the_advice_is_accepted(situation, run, request):
    command, advice, remedy, replaces, before = situation
    if "joint" in command:
        request.getfixturevalue("pretrained")
    if before:
        assert run(before)[0] == 0
    _, said = run(command)
    assert advice in said
    assert not foreign_options(command_of(command), said)
    if not command_of(remedy):
        remedy = f"{command.replace(replaces, '')} {remedy or advice}"
    status, said = run(remedy)
    assert status == 0, said
    assert advice not in said


@pytest.mark.sampled
@pytest.mark.parametrize("privacy", [{}, {"epsilon": 8}])
@pytest.mark.parametrize("model", [*BUILT_IN, "mixture-8-x3"])
def test_an_algorithm_that_a_result_advises_takes_the_model(model, privacy, monkeypatch):
    config = with_model(Sources({"model": model, "privacy": privacy}).config())
    if compatibility.conflicts(config, None, compatibility.algorithm("gossip")):
        return
    monkeypatch.setattr(verdict, "are_uneven", lambda shards: True)
    remedy = verdict.remedy([9, 9, 9], to_tables(config), [], has_attackers=False)
    advised = re.findall("--set algorithm=([a-z-]+)", remedy)
    assert advised or config.model != "mlp-digits"
    for name in advised:
        compatibility.check(with_settings(config, {"algorithm": name}), "lockstep")
