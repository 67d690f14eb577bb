"""`p2pgan train`, and `--data` for the commands that start all nodes."""

import json
import re
import time
from pathlib import Path

import pytest
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.api import simulation as training
from p2pgan.cli.app import app
from p2pgan.errors import CheckpointError, ConfigError, DataError
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.reading.briefing import HEADING
from p2pgan.results import conclusion
from p2pgan.sim.lockstep import time_limit
from p2pgan.text.wording import bytes_text
from tests.sites import write_shaded

QUICK = ("--set", "batch_size=2", "--set", "score.samples=16", "--set", "exchange_every=2")


@pytest.fixture(autouse=True)
def sites(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("north"), "dark")
    write_shaded(Path("south"), "light", side=32, mode="RGB")


@pytest.fixture
def offline(tmp_path, monkeypatch):
    monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", str(tmp_path / "weights"))


def run(*words):
    return CliRunner().invoke(app, list(words))


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_unlike_sites_give_one_generator_and_a_sheet():
    result = run("train", "north", "south", "-i", "4", "--out", "run", *QUICK)
    assert result.exit_code == 0, result.output
    for said in (
        "north: ",
        "`dark` 24",
        "model: joint-32 for",
        "Mbit/s",
        "next: p2pgan sample run",
    ):
        assert said in result.output
    assert "iid" not in result.output
    assert result.output.count("memoriz") == 2
    opened = p2pgan.open("run")
    assert (opened.classes, opened.summary["scorer"]) == (("dark", "light"), "efficientnet")
    assert [site["name"] for site in opened.summary["sites"]] == ["north", "south"]
    assert "\nsouth " in run("logs", "summary", "run").stdout
    assert re.search(
        r"node (0 at `north`|1 at `south`)", run("sample", "run", "--out", "s.npy").output
    )
    assert HEADING in result.output
    scored = run("score", "run").output
    assert "north: " in scored
    assert HEADING not in scored
    assert "(`site.window`)" not in scored
    for picture in ("preview.png", "real-and-generated.png"):
        Image.open(Path("run", picture)).close()


@pytest.mark.usefixtures("offline")
def test_a_named_model_needs_its_weights_and_damaged_ones_are_refused():
    assert isinstance(run("train", "north", "--set", "model=joint-32").exception, ConfigError)
    damaged = Path("weights/timm/resnet18.a1_in1k/model.safetensors")
    damaged.parent.mkdir(parents=True)
    damaged.write_bytes(b"half a download")
    error = run("train", "north").exception
    assert isinstance(error, CheckpointError)
    assert error.at.endswith(str(damaged))
    assert not Path("runs").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore:the (training was|time is) too short")
def test_the_clock_decides_the_iterations_and_a_run_can_get_more_time(monkeypatch):
    """On this clock a round takes 10 seconds, and all else none.

    The forecast times real iterations, so only a slow machine is warned before the run.
    """
    now = [0.0]
    play, clock = (
        time_limit.WallLimit.after_round,
        type("Clock", (), {"monotonic": lambda: now[0], "thread_time": time.thread_time}),
    )
    monkeypatch.setattr(training, "time", clock)
    monkeypatch.setattr("p2pgan.request.briefing.time", clock)
    monkeypatch.setattr(time_limit, "time", clock)
    monkeypatch.setattr(training.Simulation, "busy_s", property(lambda self: 10.0 * self.round))

    def after_round(limit, simulation):
        now[0] += 10
        play(limit, simulation)

    monkeypatch.setattr(time_limit.WallLimit, "after_round", after_round)
    small = {"batch_size": 2, "exchange_every": 1, "size": 16, "score": {"every": 0}}
    first = p2pgan.train("north", minutes=1, out="run", progress=False, **small)
    assert first.summary["iterations"] == first.settings["iterations"] in (6, 7, 8)
    before = first.summary["iterations"]
    longer = p2pgan.train(resume="run", minutes=1, progress=False)
    assert longer.summary["iterations"] - before in (5, 6, 7)
    assert not longer.interrupted
    with pytest.warns(UserWarning, match="training was too short"):
        shortest = p2pgan.train(resume="run", minutes=1e-6, progress=False)
    assert shortest.summary["iterations"] - longer.summary["iterations"] <= 2


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_collapsed_generator_fails_the_command_and_is_not_the_best(monkeypatch):
    images = JointFamily.images
    monkeypatch.setattr(JointFamily, "images", lambda *given: (0 * x for x in images(*given)))
    monkeypatch.setattr(conclusion, "SHORT_ITERATIONS", 0)
    monkeypatch.setattr(conclusion, "shortness", lambda *_: "")
    result = run("train", "north", "south", "-i", "2", "--size", "16", "--out", "run", *QUICK)
    assert result.exit_code == 1
    assert "collapsed" in result.output
    assert not [*Path("run").rglob("best.safetensors")]
    sampled = run("sample", "run", "--out", "some.png").output
    assert "collapsed" in sampled
    assert "best" not in sampled


@pytest.mark.sampled
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(
    ("words", "kind", "at"),
    [
        (("train", "north", "--minutes", "0"), ConfigError, "--minutes"),
        (("train", "north", "--minutes", "nan"), ConfigError, "--minutes"),
        (("train", "north", "--minutes", "1", "-i", "5"), ConfigError, "--minutes"),
        (("train", "north", "--size", "512"), ConfigError, "--size"),
        (("train", "north", "--set", "dataset=digits"), ConfigError, "dataset"),
        (("train",), ConfigError, "PATH"),
        (("train", "north", "west"), DataError, "west"),
        (("train", "north", "./north"), DataError, "the list of sites"),
        (("train", "single"), DataError, "single"),
        (("simulate", "--data", "north", "--dataset", "mnist"), ConfigError, "dataset"),
        (("up", "--data", "west"), DataError, "west"),
    ],
)
def test_wrong_input_is_refused_before_anything_is_written(words, kind, at):
    write_shaded(Path("single"), "dark", 1)
    error = run(*words).exception
    assert isinstance(error, kind)
    assert error.at.endswith(at)
    assert not Path("runs").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(
    ("words", "nodes"),
    [
        (("simulate", "--data", "north", "-n", "3", "--set", "site.min_patients=7"), 3),
        (("simulate", "--data", "north", "--data", "south", "--clock", "virtual"), 2),
        (("up", "--data", "north", "--data", "south"), 2),
    ],
)
def test_other_commands_take_paths_and_say_what_they_will_do(words, nodes):
    result = run(*words, "-i", "4", "--set", "size=16", "--json", "--no-pictures", *QUICK)
    assert result.exit_code == 0, result.output
    summary = json.loads(result.stdout)
    assert (summary["algorithm"], summary["nodes"]) == ("gossip", nodes)
    for said in ("images to train on", "model: joint-16", "expected: about"):
        assert said in result.stderr


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_train_takes_an_algorithm():
    asked = ("--algorithm", "fl-gan", "--size", "16", "-i", "2", "--json", *QUICK)
    result = run("train", "north", "south", *asked)
    assert json.loads(result.stdout)["algorithm"] == "fl-gan"


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(
    ("settings", "at"),
    [
        (("model=classifier-mnist",), "model"),
        (("privacy.epsilon=2", "model=mlp-digits"), "privacy"),
    ],
)
def test_what_cannot_be_trained_by_the_clock_is_refused(settings, at):
    assert run("train", "north", *(f"--set={one}" for one in settings)).exception.at == at


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_private_run_forecasts_the_traffic_of_its_last_rounds():
    private = ("--set", "privacy.epsilon=8", "--size", "8")
    write_shaded(Path("east"), "dark", side=16)
    result = run("train", "north", "south", "east", "--out", "run", *private)
    assert result.exit_code == 0, result.output
    averaging = p2pgan.open("run").summary["traffic"]["kinds"]["average"]
    each = bytes_text(averaging["payload_bytes"] / averaging["messages"])
    assert f"at the end {each} in each of the rounds" in " ".join(result.output.split())
