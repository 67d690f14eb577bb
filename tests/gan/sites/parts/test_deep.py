"""Color images get a `parts-…-deep` model, which judges three stages and ends its pairs early."""

import pytest

import p2pgan
from p2pgan.errors import ConfigError
from p2pgan.gan import models
from p2pgan.gan.sites._parts import site as parts_site
from p2pgan.run.results.saved import Run
from tests.docs.terminal import done
from tests.gan.sites.parts_plans import SMALL, defaults_of, plan_of
from tests.sites import write_shaded
from tests.study.processes import free_address

pytestmark = pytest.mark.slow

QUICK = "--set score.scorer=random --set score.samples=32 --set batch_size=2"


@pytest.fixture(scope="module")
def alike(tmp_path_factory):
    root = tmp_path_factory.mktemp("alike")
    for site, count in ("a", 24), ("b", 25):
        for shade in "dark", "light":
            write_shaded(root / site, shade, count, side=17, mode="RGB")
    return root


def test_color_images_get_the_deep_model(alike):
    assert defaults_of(f"sites:{alike}").model == "parts-17-deep-x2"
    assert defaults_of(f"sites:{alike}", site__color="gray").model == "parts-17-gray-x2"


@pytest.mark.always
@pytest.mark.parametrize("name", ["parts-32-deep", "parts-32-deep-gray-x2", "parts-32-deep-x17"])
def test_a_wrong_name_is_answered_with_the_pattern(name):
    with pytest.raises(ConfigError, match=r"parts-SIDE\[-gray\]\[-deep\]-xSITES"):
        models.model(name)


@pytest.mark.usefixtures("pretrained")
@pytest.mark.full_size
def test_the_deep_step_has_its_losses(alike, monkeypatch):
    """Any change to the recipe changes these, and needs a model name of its own."""
    monkeypatch.setattr(parts_site, "WARM_UP", 0)
    plan = plan_of(f"sites:{alike}", train__precision="float32")
    losses = plan.cohort(plan.nodes[:1], threads=1).train(1)
    assert [float(losses.d[0]), float(losses.g[0])] == pytest.approx([5.6237, 356.10], rel=2e-3)


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(("model", "end"), [("parts-17-deep-x2", 400), ("parts-17-x2", None)])
def test_only_the_deep_model_ends_its_pairs_after_400_iterations(alike, model, end):
    plan = plan_of(f"sites:{alike}", model=model)
    site = plan.cohort(plan.nodes[:1], threads=1).task.sites[0]
    site.iterations = 399
    assert site.paired(3)
    site.iterations = 400
    assert bool(site.paired(3)) == (end is None)
    assert (plan.model.family.cheap_iterations(plan.config, plan.shards.values()) == 400) == (
        end == 400
    )


@pytest.mark.usefixtures("pretrained")
@pytest.mark.filterwarnings("ignore:the training was too short")
@pytest.mark.parametrize(
    ("model", "algorithm"), [("parts-17-deep-x2", "gossip-sites"), ("parts-17-x2", "gossip-swap")]
)
def test_only_the_light_model_rotates_and_a_run_from_either_keeps_it(alike, model, algorithm):
    sites = alike / "a", alike / "b"
    first = p2pgan.train(*sites, model=model, iterations=4, exchange_every=2, **SMALL)
    assert first.settings["algorithm"] == algorithm
    saved = Run.open(first.path)
    start = saved.directory.checkpoint(saved.saved_nodes[0])
    assert defaults_of(f"sites:{alike}", start_from=str(start)).model == model


@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(("sites", "model"), [(2, "parts-17-deep-x8"), (20, "projected-17")])
def test_a_study_of_color_images_does_not_rotate(alike, tmp_path, sites, model):
    founding = f"study new {tmp_path / 'a'} --data {alike / 'a'} --address {free_address()}"
    terms = done(f"{founding} --sites {sites} -i 4000 --set revision=5 {QUICK}")
    assert model in terms
    assert "rotation" not in terms


def test_without_weights_color_images_get_a_pixel_model(alike, tmp_path, monkeypatch):
    monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", str(tmp_path / "weights"))
    out = tmp_path / "run"
    done(f"train {alike / 'a'} -i 2 --out {out} {QUICK}")
    assert p2pgan.open(out).summary["model"] == "pixel-17"


@pytest.mark.usefixtures("pretrained")
def test_a_study_from_a_checkpoint_takes_its_model_and_classes(alike, tmp_path):
    done(f"train {alike / 'a'} {alike / 'b'} -i 2 --out {tmp_path / 'run'} {QUICK}")
    start = Run.open(tmp_path / "run").directory.checkpoint("0")
    founding = f"study new {tmp_path / 'a'} --data {alike / 'a'} --address {free_address()}"
    terms = done(f"{founding} --from {start} -i 8 {QUICK}")
    assert "joint-17" in terms
    assert "classes: `dark` and `light`" in terms
