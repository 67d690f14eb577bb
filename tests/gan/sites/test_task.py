"""Site models learn each site's images, under every clock, and send no discriminator."""

import json
import runpy

import pytest
import torch

import p2pgan
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.sites import task
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import RoundFinished, VectorSent
from p2pgan.run.results.saved import Run
from tests.sites import write_shaded

# These images are noise around one grey, and a few iterations learn the grey alone.
pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:collapsed")]

SMALL = {"batch_size": 4, "progress": False, "score": {"scorer": "random", "samples": 32}}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "a", "dark", 72)
    write_shaded(root / "b", "light", 24)
    return f"sites:{root}"


@pytest.fixture(autouse=True)
def short_warm_up(monkeypatch):
    monkeypatch.setattr(task, "_WARM_UP", 2)


def simulate(sites, **settings):
    usual = {"model": "pixel-24-gray", "iterations": 6, "exchange_every": 2, **SMALL}
    return p2pgan.simulate(dataset=sites, **(usual | settings))


def generators(run):
    saved = Run.open(run.path)
    return [saved.checkpoint(node).generator for node in saved.saved_nodes]


@pytest.mark.parametrize("conditional", [False, True])
@pytest.mark.full_size
def test_one_generator_makes_both_sites_in_their_shares(sites, monkeypatch, conditional):
    monkeypatch.setattr(task, "_WARM_UP", 64)
    run = simulate(sites, iterations=68, exchange_every=4, train={"conditional": conditional})
    brightness = run.sample(400).mean((1, 2, 3))
    assert float((brightness < -0.3).float().mean()) == pytest.approx(0.75, abs=0.08)
    assert float((brightness > 0.3).float().mean()) == pytest.approx(0.25, abs=0.08)
    if conditional:
        assert run.sample(20, label="light").mean((1, 2, 3)).min() > 0.3


@pytest.mark.parametrize("clock", ["lockstep", "virtual"])
@pytest.mark.parametrize(
    "settings",
    [
        {"final": "agree", "train": {"augment": True}},
        {"robust": {"generator": "clipped-gossip"}},
    ],
    ids=["agree", "robust"],
)
@pytest.mark.thinned
def test_only_generators_travel(sites, clock, settings):
    run = simulate(sites, clock=clock, **settings)
    sent = [r.body for r in records_of(RunDirectory(run.path)) if isinstance(r.body, VectorSent)]
    assert {tuple(vector.nets) for vector in sent} == {("G",)}
    for node in run.nodes:
        assert int(run.generator(node).layers.sizes.sum((0, 2)).count_nonzero()) == 2


@pytest.mark.usefixtures("pretrained")
def test_a_resumed_run_equals_an_uninterrupted_one(sites, tmp_path):
    settings = {"model": "projected-24-gray", "train": {"augment": True}}
    whole = simulate(sites, **settings)
    simulate(sites, iterations=4, out=tmp_path / "run", **settings)
    resumed = p2pgan.simulate(resume=tmp_path / "run", iterations=6, progress=False)
    assert all(map(torch.equal, generators(whole), generators(resumed)))


@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore:the images are enlarged")
def test_large_images_train_in_bfloat16_too(sites, monkeypatch):
    for module in ("sites.task", "hardware"):
        monkeypatch.setattr(f"p2pgan.gan.{module}.has_bfloat16", lambda device: True)
    settings = {"iterations": 3, "batch_size": 2, "engine": {"threads": 1}, "final": "none"}
    run = simulate(sites, model="projected-100", **settings)
    assert run.sample(2).isfinite().all()


@pytest.mark.filterwarnings("ignore:without effect")
def test_fewer_and_fewer_images_are_paired(sites, monkeypatch):
    counts, paired = [], task.SiteTask._paired

    def counted(self, index, step, batch):
        counts.append(paired(self, index, step, batch))
        return counts[-1]

    monkeypatch.setattr(task.SiteTask, "_paired", counted)
    monkeypatch.setattr(task, "_PAIRED_PASSES", 0.25)
    simulate(sites, algorithm="centralised", iterations=12, engine={"threads": 1})
    assert counts[-12:-9] == [4, 4, 4]
    assert counts[-12:] == sorted(counts[-12:], reverse=True)
    assert {*counts} == {0, 1, 2, 3, 4}


def logged_losses(sites, revision, iterations, **train):
    settings = {"revision": revision, "iterations": iterations, "algorithm": "centralised"}
    train["precision"] = "float32"
    run = simulate(sites, model="projected-24-gray", train=train, **settings)
    bodies = [record.body for record in records_of(RunDirectory(run.path))]
    return [(body.loss_d, body.loss_g) for body in bodies if isinstance(body, RoundFinished)]


@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore:without effect")
@pytest.mark.parametrize(
    ("revision", "warm_up", "usual", "slow"),
    [
        (3, 4, 12.576, [(0, 15.342), (5.9788, 198.03)]),
        (4, 2, 22.645, [(0, 27.557), (5.7964, 291.10), (5.9009, 275.31)]),
    ],
    ids=["3", "4"],
)
@pytest.mark.full_size
def test_a_run_of_an_older_revision_keeps_its_step(
    sites, monkeypatch, revision, warm_up, usual, slow
):
    """The losses are those that commit bf7adb4f logs, with a warm-up of two iterations.

    After the warm-up, the usual learning rate amplifies a processor's rounding to nearly 1 %.
    """
    monkeypatch.setattr(task, "_WARM_UP", warm_up)
    assert logged_losses(sites, revision, 2) == [pytest.approx((0, usual), rel=1e-3)]
    found = logged_losses(sites, revision, 2 * len(slow), learning_rate=1e-5)
    assert found == [pytest.approx(losses, rel=2e-3) for losses in slow]


@pytest.mark.parametrize("ending", [".pt2", ".safetensors", ".onnx"])
@pytest.mark.thinned
def test_an_export_makes_the_same_images_without_naming_sites(sites, tmp_path, ending):
    run, path = simulate(sites), tmp_path / f"generator{ending}"
    run.export(path)
    latents, labels = torch.linspace(-9, 9, 5 * 68).sin().view(5, 68), torch.tensor([0, 1, 1, 0, 1])
    if ending == ".onnx":
        session = pytest.importorskip("onnxruntime").InferenceSession(path)
        inputs = {"latents": latents.numpy(), "labels": labels.numpy()}
        made = torch.from_numpy(session.run(None, inputs)[0])
    elif ending == ".pt2":
        made = torch.export.load(path).module()(latents, labels)
    else:
        made = runpy.run_path(path.with_suffix(".py"))["generator"](latents, labels)
    torch.testing.assert_close(made, run.generator()(latents, labels), atol=1e-4, rtol=0)
    assert sites.removeprefix("sites:") not in json.dumps(path.with_suffix(".json").read_text())


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("settings", "at"),
    [
        ({"algorithm": "md-gan"}, "--algorithm"),
        ({"privacy": {"noise": 1.0}}, "privacy.noise"),
        ({"train": {"loss": "wgan-gp"}}, "train.loss"),
        ({"batch_size": 1}, "batch_size"),
        ({"size": 32}, "size"),
    ],
)
def test_what_a_site_model_cannot_do_is_refused(sites, settings, at):
    with pytest.raises(ConfigError) as caught:
        simulate(sites, **settings)
    assert caught.value.at.startswith(at)


def test_nodes_at_their_own_pace_end_with_nearly_one_generator(sites):
    one, other = generators(simulate(sites, clock="virtual"))
    apart, before = generators(simulate(sites, clock="virtual", final="none"))
    assert (one - other).norm() < 0.1 * (apart - before).norm()


def test_a_class_that_no_site_has_is_not_sampled(sites):
    run = simulate(sites, classes=["dark", "light", "absent"])
    with pytest.raises(CheckpointError, match="absent"):
        run.sample(2, label="absent")


def test_an_overlay_keeps_its_schedule(sites):
    assert (
        simulate(sites, overlay="one-peer-exponential").settings["exchange"]["draw"] == "schedule"
    )
