"""Each site trains its own part of a `parts-` model, and all nodes end with all parts."""

import runpy
from contextlib import nullcontext

import numpy as np
import pytest
import torch
from PIL import Image

import p2pgan
from p2pgan.errors import ConfigError
from p2pgan.gan.cohort import calls_on
from p2pgan.gan.sites._parts import site as parts_site
from p2pgan.gan.sites._parts import step as parts_step
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._shared.lanes import Lanes
from p2pgan.library.briefing import Forecast
from p2pgan.run.results.saved import Run
from tests.gan.sites.parts_plans import SMALL, defaults_of, plan_of
from tests.sites import write_shaded
from tests.tiny import FULL_SIZE, patched

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("pretrained")]


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "a", "dark", 72, side=17)
    write_shaded(root / "b", "light", 24, side=17)
    return f"sites:{root}"


@pytest.fixture(scope="module")
def warm(sites):
    with patched(FULL_SIZE):
        return simulate(sites, iterations=48, exchange_every=16)


@pytest.fixture
def no_warm_up(monkeypatch):
    monkeypatch.setattr(parts_site, "WARM_UP", 0)


def simulate(sites, **settings):
    return p2pgan.simulate(dataset=sites, **(SMALL | settings))


def parts_of(run):
    saved = Run.open(run.path)
    return [Parts.of(saved.checkpoint(n).generator, saved.model.sites) for n in saved.saved_nodes]


def trained(plan, iterations, threads=1):
    """Returns the weights that the first site trains, after some iterations."""
    cohort = plan.cohort(plan.nodes[:1], threads=threads)
    cohort.train(iterations)
    return cohort.task.sites[0].weights_P


def test_one_generator_makes_both_sites_in_their_shares(warm):
    assert warm.settings["model"] == "parts-17-gray-x2"
    brightness = warm.sample(400).mean((1, 2, 3))
    assert float((brightness < -0.3).float().mean()) == pytest.approx(0.75, abs=0.08)
    assert float((brightness > 0.3).float().mean()) == pytest.approx(0.25, abs=0.08)
    assert warm.sample(20, label="light").mean((1, 2, 3)).min() > 0.3


@pytest.mark.full_size
def test_gossip_leaves_each_part_as_its_site_would_train_it_alone(sites, warm):
    alone = parts_of(simulate(sites, iterations=48, algorithm="standalone"))
    for own, together in zip(alone, parts_of(warm), strict=True):
        slot = int(own.ages_S.argmax())
        assert torch.equal(own.weights_SP[slot], together.weights_SP[slot])


@pytest.mark.parametrize(
    "settings", [{}, {"clock": "virtual", "virtual": {"speeds": "lognormal:1"}}], ids=str
)
@pytest.mark.thinned
def test_all_nodes_of_a_ring_end_with_the_last_copy_of_every_part(tmp_path, settings):
    for site in "abcde":
        write_shaded(tmp_path / site, "dark", 20, side=8)
    run = simulate(
        f"sites:{tmp_path}", size=8, overlay="ring", iterations=8, exchange_every=4, **settings
    )
    first, *others = parts_of(run)
    assert first.iterations() == [8] * 5
    for parts in others:
        assert parts.iterations() == [8] * 5
        assert torch.equal(parts.sizes_KSJ, first.sizes_KSJ)
        torch.testing.assert_close(parts.weights_SP, first.weights_SP, atol=0.06, rtol=0)


@pytest.mark.usefixtures("no_warm_up")
@pytest.mark.parametrize("has_twins", [False, True])
def test_every_loss_moves_the_generator(sites, monkeypatch, has_twins):
    monkeypatch.setattr(parts_site, "PAIRED_MAX", 0 if has_twins else 100)
    weights = parts_step.TWIN_WEIGHTS if has_twins else parts_step.WEIGHTS
    plan = plan_of(sites)
    cohort, moved = plan.cohort(plan.nodes[:1], threads=1), []
    cohort.train(1)
    start = cohort.state(0)
    for name in (None, None, *weights):
        cohort.restore(0, start)
        with monkeypatch.context() as patch:
            if name:
                patch.setitem(weights, name, 0.0)
            cohort.train(2)
        moved.append(cohort.task.sites[0].weights_P.clone())
    assert torch.equal(moved[0], moved[1])
    assert not any(torch.equal(moved[0], without) for without in moved[2:])


@pytest.mark.usefixtures("no_warm_up")
@pytest.mark.full_size
def test_the_step_has_its_losses(sites):
    """Any change to the recipe changes these, and needs a revision and a model name of its own."""
    plan = plan_of(sites, train__precision="float32")
    cohort = plan.cohort(plan.nodes[:1], threads=1)
    losses = [cohort.train(1) for _ in range(2)]
    found = [float(loss[0]) for one in losses for loss in (one.d, one.g)]
    assert found == pytest.approx([4.0525, 346.06, 1.5382, 268.94], rel=2e-3)


@pytest.mark.usefixtures("no_warm_up")
def test_after_the_pairs_images_get_twins_and_the_rate_halves(sites, monkeypatch):
    monkeypatch.setattr(parts_site, "PAIRED_MAX", 2)
    made, descend, seen, rates = parts_step.PartsTask._made, parts_site.Site.descend, [], []

    def watched(task, site, drawn):
        seen.append((drawn, site.groups_of(drawn.real, drawn.labels_B)))
        return made(task, site, drawn)

    def descended(site, gradients, rate, lanes):
        rates.append(rate)
        descend(site, gradients, rate, lanes)

    monkeypatch.setattr(parts_step.PartsTask, "_made", watched)
    monkeypatch.setattr(parts_site.Site, "descend", descended)
    trained(plan_of(sites), 8)
    assert [len(drawn.real) for drawn, _ in seen] == [3] * 2 + [6] * 6
    assert rates == [2e-3] * 2 + [1e-3] * 6
    assert len(torch.cat([groups for _, groups in seen]).unique()) > 1
    for drawn, groups in seen[2:]:
        assert torch.equal(*groups.chunk(2))
        assert not torch.equal(*drawn.real.chunk(2))
        assert not torch.equal(*drawn.noise.chunk(2))


@pytest.mark.usefixtures("no_warm_up")
def test_two_cores_take_two_steps_from_the_same_weights(sites, monkeypatch):
    plan = plan_of(sites)
    with calls_on(1):
        side_by_side = trained(plan, 5, threads=2)
        assert torch.get_num_threads() == 1
    assert not torch.equal(side_by_side, trained(plan, 5))
    monkeypatch.setattr(parts_step, "lanes_on", lambda *_: nullcontext(Lanes(2, None)))
    assert torch.equal(side_by_side, trained(plan, 5))


def test_a_resumed_run_equals_an_uninterrupted_one(sites, tmp_path, monkeypatch):
    monkeypatch.setattr(parts_site, "WARM_UP", 3)
    monkeypatch.setattr(parts_site, "PAIRED_MAX", 5)
    whole = simulate(sites, iterations=8, exchange_every=2)
    simulate(sites, iterations=6, exchange_every=2, out=tmp_path / "run")
    resumed = p2pgan.simulate(resume=tmp_path / "run", iterations=8, progress=False)
    for one, other in zip(parts_of(whole), parts_of(resumed), strict=True):
        assert all(map(torch.equal, one, other))


@pytest.mark.full_size
def test_every_node_makes_each_sites_background_exactly(tmp_path):
    rng = np.random.default_rng(0)
    for site, gray in (("a", 60), ("b", 180)):
        (tmp_path / site).mkdir()
        for number in range(24):
            pixels = np.pad(rng.integers(0, 256, (4, 4), np.uint8), 7, constant_values=gray)
            Image.fromarray(pixels).save(tmp_path / site / f"{number}.png")
    run = simulate(f"sites:{tmp_path}", iterations=60, exchange_every=30)
    for node in ("0", "1"):
        grays = (run.sample(40, node=node) * 127.5 + 127.5).round().flatten(1)
        counts = grays.long().flatten().bincount()
        for gray in (60, 180):
            assert counts[gray] > 5 * max(counts[gray - 1], counts[gray + 1])


def test_the_forecast_counts_the_larger_batches_of_a_long_run(sites):
    plan = plan_of(sites)
    ends = [parts_site.paired_iterations(len(shard), 3) for shard in plan.shards.values()]
    assert ends == [1536, parts_site.WARM_UP + 587]  # 80 passes over 22 images
    forecast, cheap = Forecast(plan, 0.1), sum(ends) / 2
    for iterations, done, seconds in [
        (500, 0, 50),
        (cheap + 1000, 0, cheap / 10 + 150),
        (1000, cheap - 500, 50 + 75),
        (1000, 5000, 150),
    ]:
        assert forecast._seconds(iterations, done) == pytest.approx(seconds)
        assert forecast._fitting(seconds, done) == pytest.approx(iterations)
    assert Forecast(plan_of(sites, revision=4), 0.1)._seconds(2536) == pytest.approx(253.6)


def test_a_run_from_a_checkpoint_goes_on_with_the_fade_of_the_pairs(sites, warm, monkeypatch):
    monkeypatch.setattr(parts_site, "WARM_UP", 8)
    monkeypatch.setattr(parts_site, "_PAIRED_PASSES", 4)
    plan = plan_of(sites, start_from=str(Run.open(warm.path).directory.checkpoint("0")))
    cohort = plan.cohort(plan.nodes, threads=1)
    assert [site.paired(3) for site in cohort.task.sites] == [3, 3]
    cohort.train(1)
    assert [site.iterations for site in cohort.task.sites] == [49, 49]
    assert [site.paired(3) for site in cohort.task.sites] == [2, 0]


@pytest.mark.usefixtures("no_warm_up")
def test_large_color_images_train_in_bfloat16(tmp_path, monkeypatch):
    for module in ("sites._shared.features", "hardware"):
        monkeypatch.setattr(f"p2pgan.gan.{module}.has_bfloat16", lambda device: True)
    write_shaded(tmp_path / "a", "dark", 20, side=100, mode="RGB")
    plan = plan_of(f"sites:{tmp_path}")
    assert plan.config.model == "parts-100-deep-x1"
    assert trained(plan, 2, threads=2).isfinite().all()


@pytest.mark.parametrize("ending", [".pt2", ".safetensors", ".onnx"])
@pytest.mark.thinned
def test_an_export_makes_the_images_of_both_sites(warm, tmp_path, capsys, ending):
    path = tmp_path / f"generator{ending}"
    warm.export(path)
    assert "too short" in capsys.readouterr().err
    latents, labels = torch.linspace(-9, 9, 5 * 68).sin().view(5, 68), torch.tensor([0, 1, 1, 0, 1])
    if ending == ".onnx":
        session = pytest.importorskip("onnxruntime").InferenceSession(path)
        inputs = {"latents": latents.numpy(), "labels": labels.numpy()}
        made = torch.from_numpy(session.run(None, inputs)[0])
    elif ending == ".pt2":
        made = torch.export.load(path).module()(latents, labels)
    else:
        made = runpy.run_path(path.with_suffix(".py"))["generator"](latents, labels)
    torch.testing.assert_close(made, warm.generator()(latents, labels), atol=1e-4, rtol=0)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, "parts-17-gray-x2"),
        ({"algorithm": "centralised"}, "parts-17-gray-x1"),
        ({"revision": 4}, "projected-17-gray"),
        ({"algorithm": "fl-gan"}, "projected-17-gray"),
        ({"robust__generator": "clipped-gossip"}, "projected-17-gray"),
        ({"train__augment": True}, "projected-17-gray"),
        ({"membership__joins": True}, "projected-17-gray"),
        ({"shell": "one node", "algorithm": "gossip-sites"}, "projected-17-gray"),
    ],
    ids=str,
)
def test_runs_that_need_an_averaged_generator_get_one(sites, given, expected):
    assert defaults_of(sites, **given).model == expected


@pytest.mark.parametrize(
    ("settings", "at"),
    [
        ({"model": "parts-17-gray-x1"}, "--nodes"),
        ({"algorithm": "gossip"}, "--algorithm"),
        ({"train": {"ema": 0.9}}, "train.ema"),
        ({"robust": {"generator": "clipped-gossip"}}, "robust.generator"),
    ],
)
def test_what_parts_cannot_do_is_refused(sites, settings, at):
    with pytest.raises(ConfigError) as caught:
        simulate(sites, **({"model": "parts-17-gray-x2"} | settings))
    assert caught.value.at.startswith(at)


def test_a_part_from_the_network_does_not_replace_what_a_site_has_trained(sites):
    plan = plan_of(sites)
    cohort = plan.cohort(plan.nodes[:1], threads=1)
    cohort.train(2)
    cohort.vectors["G"].fill_(1e30)
    cohort.train(2)
    assert torch.equal(cohort.task.sites[0].weights_P, trained(plan, 4))


def test_a_run_from_a_checkpoint_finds_each_sites_part_and_drops_the_others(sites, warm, tmp_path):
    write_shaded(tmp_path / "a", "dark", 40, side=17)
    write_shaded(tmp_path / "b", "dark", 50, side=17)
    write_shaded(tmp_path / "c", "light", 24, side=17)
    checkpoint = str(Run.open(warm.path).directory.checkpoint("0"))
    plan = plan_of(f"sites:{tmp_path}", start_from=checkpoint, seed=5)
    cohort = plan.cohort(plan.nodes, threads=1)
    assert plan.config.model == "parts-17-gray-x3"
    assert torch.equal(cohort.vectors["G"][0], plan.random_vectors["G"])
    cohort.train(1)
    assert [site.iterations for site in cohort.task.sites] == [1, 1, 49]
