"""Samples have the proportions and units of the real images, however they are asked for."""

import json
import tomllib

import numpy as np
import pytest
import torch
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import told_settings, with_settings
from p2pgan.daemon.joining import settings_of
from p2pgan.daemon.start.other_sites import _introduction, _of_running, _surveys
from p2pgan.errors import ConfigError
from p2pgan.images.surveying import surveys_of
from p2pgan.plan.prepare import prepare
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import decode, encode
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.meeting import READING, Meeting
from p2pgan.protocol.messages import MAX_LISTED, SiteImages

SHAPE = (1, 8, 20)


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    folder = tmp_path_factory.mktemp("strips")
    images = np.random.default_rng(0).integers(4000, size=(80, *SHAPE), dtype="u2")
    np.savez(folder / "scans.npz", x=images, y=np.arange(80) % 2)
    return p2pgan.simulate(
        dataset=f"sites:{folder / 'scans.npz'}|",
        iterations=2,
        train={"conditional": True},
        score={"scorer": "random", "samples": 8},
        out=folder / "run",
        progress=False,
    )


def sample(run, out, *words):
    return CliRunner().invoke(app, ["sample", str(run.path), "--count=2", f"--out={out}", *words])


def test_python_and_previews_have_the_proportions(run):
    assert run.sample(2).shape == run.generator()(torch.randn(2, run.latent)).shape == (2, *SHAPE)
    assert run.interpolate(1, latents=2, frames=1).shape == (2, 1, *SHAPE)
    with Image.open(next(run.path.glob("nodes/*/samples/*.png"))) as sheet:
        assert sheet.width * sheet.height == run.settings["samples"]["images"] * np.prod(SHAPE)
    assert run.copies(8)["images"] == 8


def test_one_option_writes_the_same_images_in_the_units_of_the_source(run, tmp_path):
    sample(run, tmp_path / "bytes")
    sample(run, tmp_path / "deep", "--source-units")
    with (
        Image.open(tmp_path / "bytes/0/0.png") as low,
        Image.open(tmp_path / "deep/0/0.png") as deep,
    ):
        assert deep.size == (20, 8)
        assert np.abs(np.asarray(deep) / 4095 * 255 - np.asarray(low)).max() < 0.6
    sample(run, tmp_path / "deep.npy", "--source-units")
    assert (np.load(tmp_path / "deep.npy") == run.in_source_units(run.sample(2)).numpy()).all()
    assert "`.npy`" in str(sample(run, tmp_path / "sheet.png", "--source-units").exception)


def test_built_in_data_has_no_units_and_no_other_proportions(tmp_path):
    digits = p2pgan.simulate(nodes=1, iterations=1, progress=False)
    assert "not known" in str(sample(digits, tmp_path / "deep", "--source-units").exception)
    assert not (tmp_path / "deep").exists()
    with pytest.raises(ConfigError, match=r"site\.aspect"):
        prepare(with_settings(RunConfig(), {"site.aspect": "2:1"}), tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("suffix", ["safetensors", "pt2", "onnx"])
def test_an_export_makes_the_images_of_the_run(run, tmp_path, monkeypatch, suffix):
    if suffix == "onnx":
        pytest.importorskip("onnxruntime")
    monkeypatch.chdir(tmp_path)
    about, names = json.loads(run.export(f"g.{suffix}").with_suffix(".json").read_text()), {}
    assert (about["image_shape"], about["source_range"]) == ([*SHAPE], [0, 4095])
    exec("\n".join(about["usage"]), names)
    latents, labels = torch.linspace(-2, 2, 3 * run.latent).view(3, -1), torch.tensor([0, 1, 0])
    if suffix == "onnx":
        inputs = {"latents": latents.numpy(), "labels": labels.numpy()}
        images = torch.tensor(names["generator"].run(None, inputs)[0])
    else:
        images = names["generator"](latents, labels)
    torch.testing.assert_close(images, run.generator()(latents, labels), atol=1e-4, rtol=0)


def word_of(meeting):
    (call,) = meeting.handle(ev.LinkUp(peer="other"))
    return ev.Received(route=b"other", message=decode(encode(call.message))[0])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_daemons_choose_the_form_that_a_simulation_of_their_images_has(tmp_path, seed):
    rng, meetings = np.random.default_rng(seed), []
    for node in "abc":
        images = rng.integers(4000, size=(32, *rng.integers(8, 17, 2), 3), dtype="u2")
        gray = images[rng.integers(9) :]
        gray[:] = gray[..., :1]
        np.save(tmp_path / f"{node}.npy", images)
        given = {"data": str(tmp_path / f"{node}.npy"), "nodes": 1}
        config = with_settings(RunConfig(), given)
        own = surveys_of(config, tmp_path)
        meetings.append(Meeting(node, "abc", READING, ()))
        meetings[-1].tell(*_introduction(config, given, own, print, is_hub=False), (own[0].units,))
    for source, target in ((0, 1), (1, 2), (2, 1), (1, 0)):
        meetings[target].handle(word_of(meetings[source]))
    sites = "".join(f"{tmp_path / node}.npy|" for node in "abc")
    right = surveys_of(RunConfig(dataset=f"sites:{sites}"), tmp_path)[0]
    for meeting in meetings:
        met = _surveys(meeting.findings, ())[0]
        assert (met.aspect, met.units, met.shape[0]) == (right.aspect, "0..4095", right.shape[0])


@pytest.mark.parametrize("units", [("0..1023", "0..4095"), ("", "0..4095"), ("nonsense",) * 2])
def test_the_most_daemons_hear_that_their_units_differ(units):
    nodes, classes = [*map(str, range(MAX_LISTED))], [f"{n:011}" for n in range(MAX_LISTED)]
    images = SiteImages(10**6, 3000, True, True, log_ratio=-(2**15), color_share=120)
    ours = Meeting("0", nodes, READING, ())
    for number, node in enumerate(nodes):
        theirs = Meeting(node, nodes, READING, ())
        theirs.tell(images, classes if number == 0 else (), (units[number % 2],))
        theirs.get_ready()
        ours.handle(word_of(theirs))
    met = _surveys(word_of(ours).message.findings, ())[0]
    assert (met.aspect, met.units) == ("1:16", None)


def test_a_newcomer_is_told_the_form_and_nothing_else_of_a_site(monkeypatch):
    form = {"fit": "pad", "aspect": "5:2", "units": "0..4095", "window": "0..4095"}
    given = {"model": "mlp-digits", "site": form | {"labels": "private.csv"}}
    told = told_settings(with_settings(RunConfig(), given))
    charter = Charter(run="run", config=told, overlay="", members=())
    assert tomllib.loads(told)["site"] == settings_of(charter)["site"] == form
    monkeypatch.setattr("p2pgan.daemon.joining.ask", lambda *_: charter)
    (late,) = _of_running("a running node", None).sites
    assert (late.aspect, late.units) == ("5:2", "0..4095")


@pytest.mark.parametrize(("scorer", "taken"), [("dinov2", "dinov2"), ("unknown", None)])
def test_a_late_site_takes_the_scorer_of_the_running_ones(monkeypatch, scorer, taken):
    told = f'dataset = "own"\nmodel = "mlp-digits"\nscore.scorer = "{scorer}"'
    charter = Charter(run="run", config=told, overlay="", members=())
    monkeypatch.setattr("p2pgan.daemon.joining.ask", lambda *_: charter)
    assert _of_running("a running node", None).form.get("score.scorer") == taken


def test_images_on_another_scale_are_not_converted(run):
    images = run.sample(2)
    converted, levels = run.in_source_units(images), 127.5 * (images + 1)
    assert run.in_source_units(images.numpy()).equal(converted)
    for wrong in (converted, levels, levels.byte(), images * torch.nan, "samples"):
        with pytest.raises(ConfigError, match=r"floats in \[-1, 1\]"):
            run.in_source_units(wrong)


def test_the_discriminator_takes_the_samples_of_its_run(run):
    judge, square = run.discriminator(), torch.full((2, 1, 8, 8), 0.5)
    assert len(judge(run.sample(2))) == 2
    assert judge(torch.full((2, *SHAPE), 0.5)).allclose(judge(square), atol=1e-4)
