"""A run with masks gives the same pairs through every way out, with the values of the real ones."""

import json
import runpy
from unittest.mock import Mock, patch

import numpy as np
import pytest
import torch
from PIL import Image
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.errors import ConfigError
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint.conditioning import Describer
from p2pgan.images.joint.examples import SiteExamples
from p2pgan.images.joint.masks import with_masks
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.pixels import to_uint8
from p2pgan.views import pictures
from tests.images.plans import SMALL

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("pretrained", "rough_releases"),
    pytest.mark.filterwarnings("ignore::UserWarning"),
]

VALUES = np.array([0, 7, 300], "u2")
SETTINGS = SMALL | {"masks": True, "iterations": 4, "size": 16, "train": {"conditional": True}}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Two sites of oblong images in two classes."""
    root = tmp_path_factory.mktemp("sites")
    for seed in (0, 1):
        images, masks = (one[:, :16] for one in drawn_shapes(seed, 60, (1, 2), side=24))
        np.savez(root / f"{seed}.npz", images=images, masks=VALUES[masks], labels=["a", "b"] * 30)
    return f"sites:{root}"


@pytest.fixture(scope="module")
def run(sites, tmp_path_factory, pretrained):
    """Its masks have all labels, although it has hardly trained."""
    from p2pgan.images.joint import family

    def new_joint(*arguments, build=family.new_joint, **named):
        generator = build(*arguments, **named)
        generator.weights["mask_out"].data.normal_()
        return generator

    out = tmp_path_factory.mktemp("runs") / "run"
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(family, "new_joint", new_joint)
        return p2pgan.simulate(dataset=sites, out=out, **SETTINGS)


def command(*words):
    result = CliRunner().invoke(app, [*map(str, words)])
    assert result.exit_code == 0, result.output
    return result


def test_python_a_folder_and_arrays_have_the_same_pairs(run, tmp_path):
    images, masks = run.sample_with_masks(3, label="b")
    assert images.equal(run.sample(3, label="b"))
    assert masks.shape == (3, 16, 24)
    assert masks.unique().tolist() == [0, 7, 300]
    command("sample", run.path, "--count", 6, "--out", tmp_path / "set")
    command("sample", run.path, "--count", 6, "--out", tmp_path / "set.npz")
    arrays = np.load(tmp_path / "set.npz")
    assert arrays["labels"].tolist() == [*"aaabbb"]
    for kind, wanted in {"images": to_uint8(images.movedim(1, 3).numpy()), "masks": masks}.items():
        files = [np.asarray(Image.open(tmp_path / "set" / kind / f"b/{n}.png")) for n in range(3)]
        np.testing.assert_allclose(files, wanted, atol=kind == "images")
        np.testing.assert_array_equal(arrays[kind][3:], wanted)


def test_pictures_show_each_mask_beside_its_image(run, tmp_path):
    command("sample", run.path, "--count", 1, "--out", tmp_path / "one.png")
    width, height = Image.open(tmp_path / "one.png").size
    assert width - height == 2 * 24 - 16
    assert "has no masks" in command("sample", run.path, "--out", tmp_path / "a.npy").output


@pytest.mark.parametrize("ending", ["safetensors", "pt2"])
def test_an_export_makes_the_images_and_masks_of_the_run(run, tmp_path, ending):
    path = run.export(tmp_path / f"generator.{ending}")
    about = json.loads(path.with_suffix(".json").read_text())
    assert about["mask_labels"] == {"7": 7, "300": 300}
    assert about["usage"][-1].startswith("images, masks = ")
    if ending == "pt2":
        exported = torch.export.load(path).module()
    else:
        exported = runpy.run_path(str(path.with_suffix(".py")))["generator"]
        assert not exported.layers.layers[0].sizes[..., 1:].any()
        exported.layers.layers[0].PRIOR_STEPS = JointGenerator.PRIOR_STEPS  # tests take fewer
    given = torch.randn(5, run.latent), torch.ones(5).long()
    (images, masks), (wanted_images, wanted_masks) = exported(*given), run.generator()(*given)
    torch.testing.assert_close(images, wanted_images, atol=1e-3, rtol=0)
    assert (masks == wanted_masks).float().mean() > 0.99
    assert masks.unique().tolist() == [0, 7, 300]


def test_utility_has_dice_beside_accuracy(run, monkeypatch):
    monkeypatch.setattr("p2pgan.gan.scoring.segmenter.STEPS", 60)
    monkeypatch.setattr("p2pgan.gan.scoring.utility.STEPS_MAX", 2)
    document = run.utility(24)
    assert document["dice"]["generated"]["mean"] + 0.3 < document["dice"]["real"]["mean"]
    assert 0 <= document["real"]["accuracy"] <= 1
    monkeypatch.setattr("p2pgan.gan.scoring.segmenter.STEPS", 1)
    assert "`300`" in command("score", run.path, "--utility", "--samples", 8).output


@pytest.mark.usefixtures("rough_audits")
def test_a_run_is_audited_in_bfloat16(run, tmp_path, monkeypatch):
    for module in ("images.joint.features", "gan.hardware"):
        monkeypatch.setattr(f"p2pgan.{module}.has_bfloat16", lambda device: True)
    words = ["audit", str(run.path), "--out", str(tmp_path / "audit.html")]
    CliRunner().invoke(app, words, catch_exceptions=False)
    assert len(json.loads((tmp_path / "audit.json").read_text())["sites"]) == 2


@pytest.mark.usefixtures("rough_audits")
def test_a_continued_run_is_audited_without_the_critics_network(run, sites, tmp_path, monkeypatch):
    monkeypatch.setattr(
        "p2pgan.images.audit.report.critic_features", Mock(side_effect=AssertionError)
    )
    later = p2pgan.simulate(dataset=sites, start_from=run.path, out=tmp_path / "run", **SETTINGS)
    words = ["audit", str(later.path), "--out", str(tmp_path / "audit.html")]
    CliRunner().invoke(app, words, catch_exceptions=False)
    assert len(json.loads((tmp_path / "audit.json").read_text())["sites"]) == 2


@pytest.mark.usefixtures("rough_audits")
@pytest.mark.parametrize("copies", [False, True])
def test_the_audit_finds_copied_masks_on_new_images(run, sites, tmp_path, monkeypatch, copies):
    real = torch.tensor(np.searchsorted(VALUES, np.load(f"{sites[6:]}/0.npz")["masks"]))
    finished = JointGenerator.finished

    def leaking(self, *arguments):
        samples = finished(self, *arguments)
        if arguments[-1]:
            chosen = torch.eye(3)[real[torch.randint(60, (len(samples),))]].movedim(3, 1)
            samples[:, 3:] = torch.nn.functional.interpolate(chosen, 16, mode="area")
        return samples

    if copies:
        monkeypatch.setattr(JointGenerator, "finished", leaking)
    shown = Mock(wraps=with_masks)
    monkeypatch.setattr("p2pgan.images.audit.joint.with_masks", shown)
    monkeypatch.setattr(SiteExamples, "layouts", {0: "scattered"})
    describe = Describer.__call__
    with patch.object(Describer, "__call__", autospec=True, side_effect=describe) as described:
        CliRunner().invoke(app, ["audit", str(run.path), "--out", str(tmp_path / "audit.html")])
    kinds = [call.args[3:] for call in described.call_args_list]
    assert kinds
    assert all(one == ({0: "scattered"},) for one in kinds), "images are described as in training"
    document = json.loads((tmp_path / "audit.json").read_text())
    assert document["sites"][0]["copies"]["masks"]["many"] == copies
    assert ("copies the masks" in document["answers"]["copies"]) == copies
    assert shown.called, "the heads are attacked with the masks that they saw in training"


@pytest.mark.parametrize(
    ("algorithm", "clock"), [("gossip", "virtual"), ("fl-gan", "lockstep"), ("md-gan", "virtual")]
)
def test_every_algorithm_teaches_the_generator_masks(sites, monkeypatch, algorithm, clock):
    for module in ("step", "md_gan_step"):
        monkeypatch.setattr(f"p2pgan.images.joint.{module}.WARM_UP", 1)
    given = SETTINGS | {"size": 12, "exchange_every": 2}
    trained = p2pgan.simulate(dataset=sites, algorithm=algorithm, clock=clock, **given)
    weights = trained.generator().state_dict()
    assert next(one for name, one in weights.items() if name.endswith("mask_out")).any()


@pytest.mark.usefixtures("rough_audits")
def test_a_background_and_void_pixels_hold_from_training_to_samples_and_audit(
    tmp_path, monkeypatch
):
    monkeypatch.setattr("p2pgan.images.joint.step.WARM_UP", 1)
    monkeypatch.setattr("p2pgan.gan.scoring.segmenter.STEPS", 1)
    images, masks = drawn_shapes(0, 60, (1, 2, 3), side=16)
    np.savez(tmp_path / "a.npz", images=images, masks=np.uint8([200, 0, 9, 255])[masks])
    given = {"mask_labels": ["0"], "mask_background": ["200", "rest"], "mask_void": ["255"]}
    run = p2pgan.train(tmp_path / "a.npz", out=tmp_path / "run", iterations=3, **SMALL, **given)
    assert run.sample_with_masks(2)[1].unique().tolist() == [200]
    command("sample", run.path, "--count", 1, "--out", tmp_path / "set")
    assert np.unique(Image.open(tmp_path / "set/masks/0.png")).tolist() == [200]
    assert run.utility(4)["dice"]["labels"] == ["0"]
    for data in ([], ["--data", tmp_path / "a.npz"]):
        command("audit", run.path, "--out", tmp_path / f"audit{len(data)}.html", *data)


def test_a_run_without_masks_says_so():
    with pytest.raises(ConfigError, match="without masks"):
        p2pgan.simulate(nodes=2, iterations=1, progress=False).sample_with_masks()


def test_a_comparison_shows_each_sample_beside_its_mask(sites, tmp_path, monkeypatch):
    rows, draw = {}, pictures.samples_figure
    monkeypatch.setattr(
        pictures, "samples_figure", lambda given, text: rows.update(given) or draw(given, text)
    )
    p2pgan.compare(algorithms=["gossip"], dataset=sites, out=tmp_path / "ways", **SETTINGS)
    assert [row.shape[1:] for row in rows.values()] == [(3, 16, 2 * 24)]
