"""`p2pgan export`: files that are used by the lines that it prints, and what is said of them."""

import json
from pathlib import Path

import msgspec
import pytest
import torch
import typer
from typer.testing import CliRunner

from p2pgan.cli.results import export
from p2pgan.cli.sample import sample
from p2pgan.config.run import RunConfig
from p2pgan.errors import CheckpointError, ConfigError, P2PGanError, RecordError
from p2pgan.gan.exports import KINDS
from p2pgan.types import COORDINATOR
from tests.daemon.forked import Forked

from .saved_runs import CLASSES, initial, save_run

app = typer.Typer()
app.command()(export)
app.command()(sample)

PLAIN = RunConfig(model="mlp-digits", dataset="own")


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    """Paths are relative, as they are typed."""
    monkeypatch.chdir(tmp_path)


def one_node(config=PLAIN):
    return save_run(Path("run"), config, {"0": {"G": initial(config)}})


def invoke(*arguments):
    return CliRunner().invoke(app, ["export", *map(str, arguments)])


def done(*arguments):
    result = invoke(*arguments)
    assert result.exit_code == 0, result.output
    return result


def complaint(kind, *arguments):
    error = invoke(*arguments).exception
    assert isinstance(error, kind), error
    assert "\n" not in str(error)
    return str(error)


def shapes_by(*pasted):
    """What each block of lines makes on its own, where p2pgan cannot be imported."""
    blocks = (f"exec({lines + 'print(*images.shape)'!r}, {{}})" for lines in pasted)
    blocked = "import sys; sys.modules.update({m: None for m in sys.modules if 'p2pgan' in m})"
    with Forked("-c", "\n".join([blocked, *blocks])) as process:
        assert process.wait() == 0, process.output
        return [line for line in process.output.splitlines() if line.startswith("16 ")]


@pytest.mark.slow
@pytest.mark.parametrize("ending", KINDS)
def test_stdout_is_three_lines_that_work(ending):
    """Whatever other nodes have named their classes."""
    names = ("'''\nimport os #", 'b"', "c\\")
    one_node(msgspec.structs.replace(CLASSES, classes=names))
    Path("new").mkdir()
    result = done("run", "--out", f"new/made{ending}")
    assert len(result.stdout.splitlines()) == 3
    about = json.loads(Path("new/made.json").read_text())
    assert about["classes"] == list(names)
    assert about["latent"] == 64 - 3
    assert about["image_shape"] == [1, 28, 28]
    assert (about["model"], about["node"], about["iterations"]) == ("mlp-mnist-small", "0", 7)
    pasted = [result.stdout]
    if ending != ".safetensors":  # from where the file lies
        moved = f"__import__('os').rename('new/made{ending}', 'made{ending}')"
        pasted.append("\n".join([moved, *about["usage"], ""]))
    assert shapes_by(*pasted) == ["16 1 28 28"] * len(pasted)


def test_the_running_mean_is_taken_if_there_is_one():
    mean = initial(PLAIN, seed=1)
    save_run(Path("run"), PLAIN, {"0": {"G": initial(PLAIN)}}, ema=mean)
    done("run", "--out", "g.safetensors")
    from safetensors.torch import load_file

    assert torch.equal(load_file("g.safetensors")["0.weight"].T.flatten(), mean[: 32 * 128])


def test_a_file_of_the_user_stays_even_if_forced():
    one_node()
    Path("g.py").write_text("mine")
    assert "`g.py`" in complaint(ConfigError, "run", "--out", "g.safetensors", "--force")
    assert {path.name for path in Path().iterdir()} == {"run", "g.py"}
    assert Path("g.py").read_text() == "mine"


@pytest.mark.parametrize("name", ["g.pt", "g", "pt2"])
def test_another_ending(name):
    one_node()
    assert "`.pt2`, `.onnx`, `.safetensors`" in complaint(ConfigError, "run", "--out", name)


def test_nodes_without_a_generator():
    one_node(msgspec.structs.replace(PLAIN, nodes=2))
    ask = ("--out", "g.pt2", "--node")
    assert "`0`, `1`" in complaint(RecordError, "run", *ask, "7")
    assert "does not exist" in complaint(CheckpointError, "run", *ask, "1")
    save_run(Path("none"), PLAIN, {})
    assert "saved networks" in complaint(RecordError, "none", "--out", "g.pt2")
    assert not Path("g.pt2").exists()


@pytest.mark.slow
def test_of_md_gan_the_coordinator_has_the_generator():
    config = RunConfig(algorithm="md-gan", model="mlp-digits", nodes=2)
    discriminator = {"D": initial(config, "D")}
    networks = {"0": discriminator, COORDINATOR: {"G": initial(config)}}
    save_run(Path("run"), config, networks)
    assert "node coordinator" in done("run", "--out", "g.pt2").stderr
    text = complaint(CheckpointError, "run", "--out", "h.pt2", "--node", "0")
    assert "coordinator's checkpoint" in text
    save_run(Path("worker"), config, {"0": discriminator})
    text = complaint(CheckpointError, "worker", "--out", "h.pt2")
    assert "coordinator's checkpoint" in text


@pytest.mark.slow
def test_a_generator_that_makes_training_images_again(tmp_path, monkeypatch):
    """A folder of its own images stands for those that it has learned by heart."""
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    one_node()
    for folder, seed in (("same", 0), ("others", 1)):
        ask = ["sample", "run", "--count", "1000", "--seed", str(seed), "--out", folder]
        assert CliRunner().invoke(app, ask).exit_code == 0
    assert "not compared with training images" in done("run", "--out", "a.safetensors").stderr
    assert json.loads(Path("a.json").read_text())["copies"] is None
    ask = ("run", "--out", "b.safetensors", "--data", "same")
    assert "reproduces training images" in complaint(ConfigError, *ask)
    result = done(*ask, "--accept-leak")
    assert "training images: " in result.stderr
    assert json.loads(Path("b.json").read_text())["copies"]["many"]
    assert "same" not in Path("b.json").read_text()
    ask = ("run", "--out", "c.safetensors", "--data", "others")
    assert "reproduces training images" in complaint(
        ConfigError, *ask
    )  # other images clear nothing
    assert "at others" in complaint(P2PGanError, "run", "--out", "d.pt2", "--data", "others/no")
