"""All sites train one `joint-` generator, and average it."""

import runpy
from contextlib import nullcontext
from functools import partial

import numpy as np
import pytest
import torch
from torch.overrides import TorchFunctionMode

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.cohort import calls_on
from p2pgan.gan.serialisation import packed, unpacked
from p2pgan.images.joint import critic
from p2pgan.images.joint import step as joint_step
from p2pgan.images.joint.lanes import Lanes
from p2pgan.images.joint.momentum import outer_share
from p2pgan.images.joint.recipe import BASIC, MASKED, recipe_of
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.images.joint.step import JointTask
from p2pgan.mixing.guard import UsualNorms
from p2pgan.node import vectors
from p2pgan.results.saved import Run
from tests.images.plans import SMALL, defaults_of, plan_of
from tests.images.stand_ins import examples_of
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("pretrained")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "a", "dark", 42, side=17)
    write_shaded(root / "b", "light", 14, side=17)
    return f"sites:{root}"


@pytest.fixture(scope="module")
def plan(sites):
    return plan_of(sites, exchange_every=2, train__precision="float32")


@pytest.fixture(scope="module")
def warm(sites):
    return simulate(sites, iterations=64)


@pytest.fixture
def no_warm_up(monkeypatch):
    monkeypatch.setattr(joint_step, "WARM_UP", 0)


@pytest.fixture
def unpaired(no_warm_up, monkeypatch):
    """Makes a site train from its first step as it does late in a long run."""
    monkeypatch.setattr(joint_step, "_UNPAIRED_FROM", -2)
    monkeypatch.setattr(joint_step, "_UNPAIRED_BY", -1)


@pytest.fixture
def early_critic(monkeypatch):
    """The second critic begins in the fifth iteration, and has soon studied its few views."""
    settings = {"START": 8, "_VIEWS": 16, "_PART": 2, "_RAMP": 1}
    for name, value in settings.items():
        monkeypatch.setattr(critic, name, value)
    monkeypatch.setattr(critic, "_REFRESH", 5)
    monkeypatch.setattr(joint_step, "WARM_UP", 3)


def simulate(sites, **settings):
    return p2pgan.simulate(dataset=sites, **(SMALL | settings))


def trained(plan, iterations, threads=1):
    cohort = plan.cohort(plan.nodes[:1], threads=threads)
    cohort.train(iterations)
    return cohort.vectors["G"][0]


def average(cohort):
    for rows in cohort.vectors.values():
        rows[:] = rows.mean(0)


@pytest.mark.slow
def test_one_generator_makes_both_sites_in_their_shares(warm):
    assert (warm.settings["model"], warm.settings["algorithm"]) == ("joint-17-gray", "gossip")
    for node in ("0", "1"):
        brightness = warm.sample(400, node=node).mean((1, 2, 3))
        assert float((brightness < -0.3).float().mean()) == pytest.approx(0.75, abs=0.08)
        assert float((brightness > 0.3).float().mean()) == pytest.approx(0.25, abs=0.08)
    assert warm.sample(20, label="light").mean((1, 2, 3)).min() > 0.2


@pytest.mark.parametrize(
    ("recipe", "batch", "last"),
    [(BASIC, 1, 1), (BASIC, 2, 1), (BASIC, 6, 2), (BASIC, 24, 8), (MASKED, 1, 1), (MASKED, 24, 14)],
)
def test_ever_fewer_images_are_paired_but_never_none(recipe, batch, last):
    site = examples_of([300], recipe=recipe)
    counts = [joint_step._paired(site, batch, steps) for steps in range(0, 10_000, 50)]
    assert counts == sorted(counts, reverse=True)
    assert (counts[0], counts[-1]) == (batch, last)


@pytest.mark.parametrize("other", [{"model": "joint-64"}, {"algorithm": "md-gan"}])
def test_only_models_that_learn_masks_at_the_sites_have_their_own_recipe(other):
    given = {"model": "joint-64-masks1"}
    assert recipe_of(RunConfig(**given)) is MASKED
    assert recipe_of(RunConfig(**given | other)) is BASIC


@pytest.mark.parametrize("recipe", [BASIC, MASKED])
def test_the_unpaired_share_follows_the_images_that_a_site_has_trained_on(recipe):
    few, usual, many = (
        partial(joint_step._paired, examples_of([count], recipe=recipe)) for count in (50, 200, 900)
    )
    for steps in np.random.default_rng(0).integers(500, size=50).tolist():
        assert usual(24, steps) / 4 == pytest.approx(usual(6, 4 * steps), abs=0.5)
        assert usual(24, steps) == many(24, steps)
        assert 1 <= few(24, steps) <= usual(24, 4 * steps)
    assert few(48, 10**6) == pytest.approx(usual(48, 10**6) / 4, abs=1)


@pytest.mark.always
def test_a_site_whose_images_all_wait_for_a_pool_changes_no_weight(plan, monkeypatch):
    monkeypatch.setattr(joint_step.SmallGroups, "admitted", lambda *_: None)
    cohort = plan.cohort(plan.nodes[:1], threads=1)
    trained = cohort.vectors["G"][0, : plan.model.generator.parameters], cohort.vectors["D"][0]
    before = torch.cat(trained)
    cohort.train(1)
    assert torch.cat(trained).equal(before)


@pytest.mark.always
def test_a_site_takes_outer_steps_only_in_the_two_rounds_after_a_merge(plan, monkeypatch):
    cohort, outer_steps = plan.cohort(plan.nodes, threads=1), []
    for _ in range(2):
        cohort.train(2)
        average(cohort)
    for _ in range(3):
        start, ends = cohort.state(0), []
        for share in (lambda *_: 0.0, outer_share):
            monkeypatch.setattr("p2pgan.images.joint.momentum.outer_share", share)
            cohort.restore(0, start)
            cohort.train(2, [0])
            ends.append(cohort.vectors["G"][0].clone())
        outer_steps.append(not torch.equal(*ends))
    assert outer_steps == [True, True, False]


@pytest.mark.slow
def test_a_state_without_momentum_resumes_at_rest(plan):
    cohort = plan.cohort(plan.nodes, threads=1)
    for _ in range(2):
        cohort.train(2)
        average(cohort)
    saved = unpacked(cohort.task.remember(0), "cpu")
    assert saved.pop("momentum")["start"] is not None
    del saved["format"]
    cohort.task.recall(0, packed(saved))
    recalled = unpacked(cohort.task.remember(0), "cpu")
    assert recalled.pop("momentum")["start"] is None
    del recalled["format"]
    assert packed(recalled) == packed(saved)


def test_the_norm_gate_admits_any_restored_site_table(plan):
    start = plan.first_vectors["G"]
    usual = UsualNorms(vectors._parts_of(plan, "G", start, len(start)), 10)
    assert all(usual.admit("1", start.numpy(), round, 0) for round in range(40))
    largest = start.clone()
    site_table = SiteTable.of(largest, plan.model.sites)
    for counts in (site_table.age, site_table.clocks_S, site_table.sizes_KS1):
        counts.fill_(1e30)
    site_table.presence_S.fill_(1)
    assert not usual.admit("1", largest.numpy(), 40, 0)
    site_table.restore()
    assert usual.admit("1", largest.numpy(), 41, 0)


@pytest.mark.always
def test_a_round_in_pieces_equals_a_whole_one(plan):
    cohort = plan.cohort(plan.nodes[:1], threads=1)
    for _ in range(4):
        cohort.train(1)
    assert torch.equal(cohort.vectors["G"][0], trained(plan, 4))


@pytest.mark.always
@pytest.mark.parametrize("period", [3, 10])
def test_a_site_that_is_restored_after_a_round_trains_the_same(sites, period):
    plan = plan_of(sites, exchange_every=period, train__precision="float32")
    cohort, resumed = (plan.cohort(plan.nodes[:1], threads=1) for _ in range(2))
    site_table = SiteTable.of(cohort.vectors["G"][0], plan.model.sites)
    other = plan.size_table.slot("1")
    site_table.sizes_KS1[1, other], site_table.presence_S[other] = 0.01, 1
    cohort.train(period)
    resumed.restore(0, cohort.state(0))
    for one in (cohort, resumed):
        one.train(2)
    assert torch.equal(cohort.vectors["G"], resumed.vectors["G"])


@pytest.mark.slow
@pytest.mark.full_size
def test_a_site_that_has_left_is_replayed_and_so_not_forgotten(sites, monkeypatch):
    for name in ("WARM_UP", "_REGRESSION_STEPS"):  # the regression's step is cheaper
        monkeypatch.setattr(joint_step, name, 10**5)
    monkeypatch.setattr(joint_step, "_PATIENCE_MIN", 2)
    monkeypatch.setattr(joint_step, "_PATIENCE_ROUNDS", 1)
    plans = (plan_of(sites, exchange_every=2, train__precision="float32", seed=n) for n in range(3))
    with_replay, without = np.transpose([forgetting(plan, monkeypatch) for plan in plans])
    assert (with_replay < without).all()
    # The ratio is 0.54 on average, and that of three seeds varies by 0.07 with the CPU's rounding.
    assert with_replay.mean() < 0.75 * without.mean()


def forgetting(plan, monkeypatch):
    """Returns how far the images of a site that leaves change, with replay and without."""
    cohort = plan.cohort(plan.nodes, threads=1)
    for _ in range(32):
        cohort.train(2)
        average(cohort)
    start, latents = cohort.state(0), torch.randn(1, 64, plan.model.latent)
    latents[..., -2:] = torch.tensor([0.0, 1.0])

    def light():
        views = plan.model.generator.views(cohort.scored[:1])
        return plan.model.generator.apply(views, latents, training=False)

    before, changes = light(), []
    for has_replay in (True, False):
        cohort.restore(0, start)
        with monkeypatch.context() as patch:
            if not has_replay:
                patch.setattr(joint_step.JointTask, "_replays", lambda *_: [])
            cohort.train(60, [0])
        changes.append(float((light() - before).abs().mean()))
    return changes


@pytest.mark.slow
def test_two_cores_take_two_steps_from_the_same_weights(plan, monkeypatch):
    with calls_on(1):
        side_by_side = trained(plan, 5, threads=2)
        assert torch.get_num_threads() == 1
    assert not torch.equal(side_by_side, trained(plan, 5))
    monkeypatch.setattr(joint_step, "lanes_on", lambda *_: nullcontext(Lanes(2, None)))
    assert torch.equal(side_by_side, trained(plan, 5))


@pytest.mark.slow
def test_two_cores_share_each_step_of_a_large_batch(sites):
    plan = plan_of(sites, exchange_every=2, batch_size=24, train__precision="float32")
    widths, lanes_on = [], joint_step.lanes_on

    def noting(device, jobs):
        widths.append(jobs)
        return lanes_on(device, jobs)

    with calls_on(1), pytest.MonkeyPatch.context() as patch:
        patch.setattr(joint_step, "lanes_on", noting)
        trained(plan, 2, threads=2)
    assert set(widths) == {1}


@pytest.mark.always
@pytest.mark.usefixtures("early_critic")
@pytest.mark.parametrize("threads", [1, 2])
def test_the_second_critic_changes_the_steps_once_it_has_studied(plan, monkeypatch, threads):
    with calls_on(1):
        early, late = (trained(plan, iterations, threads) for iterations in (4, 8))
        monkeypatch.setattr(joint_step, "lanes_on", lambda *_: nullcontext(Lanes(threads, None)))
        assert torch.equal(late, trained(plan, 8))
    monkeypatch.setattr(critic, "START", 10**6)
    assert torch.equal(early, trained(plan, 4))
    assert not torch.equal(late, trained(plan, 8))


@pytest.mark.slow
@pytest.mark.usefixtures("early_critic")
def test_a_resume_keeps_the_critic_when_a_mean_has_made_the_generator_younger(plan, monkeypatch):
    whole, resumed = (plan.cohort(plan.nodes[:1], threads=1) for _ in range(2))
    whole.train(8)
    monkeypatch.setattr(critic, "START", 10**6)
    resumed.restore(0, whole.state(0))
    for cohort in (whole, resumed):
        cohort.train(2)
    assert torch.equal(whole.vectors["G"], resumed.vectors["G"])


@pytest.mark.slow
@pytest.mark.usefixtures("early_critic")
def test_a_resumed_run_equals_an_uninterrupted_one(sites, tmp_path, monkeypatch):
    monkeypatch.setattr(joint_step, "_UNPAIRED_FROM", 18)
    monkeypatch.setattr(joint_step, "_UNPAIRED_BY", 36)
    settings = {"exchange_every": 2, "final": "none"}
    whole = simulate(sites, iterations=12, **settings)
    simulate(sites, iterations=10, out=tmp_path / "run", **settings)
    resumed = p2pgan.simulate(resume=tmp_path / "run", iterations=12, progress=False)
    for node in ("0", "1"):
        one, other = (Run.open(run.path).checkpoint(node) for run in (whole, resumed))
        assert torch.equal(one.generator, other.generator)
        assert torch.equal(one.vectors["D"], other.vectors["D"])


@pytest.mark.always
@pytest.mark.usefixtures("unpaired")
def test_the_step_needs_no_float64(plan, monkeypatch):
    cohort = plan.cohort(plan.nodes[:1], threads=1)
    cohort.train(1)  # the whitening is fitted once, on the CPU
    types, shared_clusters = set(), JointTask._shared_clusters

    def on_the_cpu(*arguments):
        """Only the result of sharing a profile goes to the device."""
        with torch.overrides._pop_mode_temporarily():
            found = shared_clusters(*arguments)
        types.update(one.dtype for one in vars(found).values() if torch.is_tensor(one))
        return found

    monkeypatch.setattr(JointTask, "_shared_clusters", on_the_cpu)

    class Noting(TorchFunctionMode):
        def __torch_function__(self, function, _, arguments=(), keywords=None):
            result = function(*arguments, **keywords or {})
            types.add(getattr(result, "dtype", None))
            return result

    with Noting():
        cohort.train(1)
    assert torch.float32 in types
    assert torch.float64 not in types


@pytest.mark.slow
@pytest.mark.usefixtures("no_warm_up")
def test_large_color_images_train_in_bfloat16(tmp_path, monkeypatch):
    for module in ("images.joint.features", "gan.hardware"):
        monkeypatch.setattr(f"p2pgan.{module}.has_bfloat16", lambda device: True)
    write_shaded(tmp_path / "a", "dark", 12, side=100, mode="RGB")
    plan = plan_of(f"sites:{tmp_path}")
    assert (plan.config.model, plan.config.train.precision) == ("joint-100", "bfloat16")
    assert trained(plan, 2, threads=2).isfinite().all()


@pytest.mark.slow
@pytest.mark.parametrize(
    "ending", [pytest.param(".safetensors", marks=pytest.mark.full_size), ".onnx"]
)
def test_an_export_makes_the_images_of_both_sites(warm, tmp_path, ending):
    """A traced graph has one step of the prior's flow here, and the exported source has all."""
    path = tmp_path / f"generator{ending}"
    warm.export(path)
    latents = torch.randn(5, Run.open(warm.path).model.latent - 2)
    labels = torch.tensor([0, 1, 1, 0, 1])
    if ending == ".onnx":
        session = pytest.importorskip("onnxruntime").InferenceSession(path)
        inputs = {"latents": latents.numpy(), "labels": labels.numpy()}
        made = torch.from_numpy(session.run(None, inputs)[0])
    else:
        made = runpy.run_path(path.with_suffix(".py"))["generator"](latents, labels)
    torch.testing.assert_close(made, warm.generator()(latents, labels), atol=1e-3, rtol=0)


@pytest.mark.sampled
@pytest.mark.parametrize(
    "given",
    [
        {},
        *({"algorithm": name} for name in ("gossip-ind", "fl-gan", "centralised", "standalone")),
        {"robust__generator": "clipped-gossip"},
        {"membership__joins": True},
        {"codec__sparse": "top:0.25"},
        {"batch_size": 1},
        {"shell": "daemon"},
    ],
    ids=str,
)
def test_one_model_serves_every_way_to_train(sites, given):
    config = defaults_of(sites, **given)
    assert (config.model, config.train.ema) == ("joint-17-gray", 0.997)


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "gossip-ind"},
        {"robust": {"generator": "clipped-gossip"}},
        {"codec": {"sparse": "rank:4"}},
        {"clock": "virtual", "virtual": {"speeds": "lognormal:1"}, "overlay": "ring"},
    ],
    ids=str,
)
def test_every_node_learns_of_every_site(tmp_path, settings):
    for site in "abc":
        write_shaded(tmp_path / site, "dark", 14, side=8)
    run = Run.open(
        simulate(f"sites:{tmp_path}", size=8, iterations=16, exchange_every=2, **settings).path
    )
    for node in run.saved_nodes:
        sizes = SiteTable.of(run.checkpoint(node).generator, run.model.sites).sizes_KS1
        found = sizes[sizes > 0]
        assert len(found) == 3
        assert float(found.max() / found.min()) == pytest.approx(1, abs=0.01)


@pytest.mark.parametrize("train", [{"augment": True}, {"optimizer": "sgd"}], ids=str)
def test_settings_that_the_step_would_ignore_are_refused(sites, train):
    with pytest.raises(ConfigError, match="its own augmentation and optimizer"):
        simulate(sites, model="joint-17-gray", train=train)
