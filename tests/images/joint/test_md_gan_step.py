"""What an MD-GAN worker answers, and how the coordinator steps with it, without any training."""

from functools import cache
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.gan.losses import loss
from p2pgan.gan.models import model
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.players import Player
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.size_table import AGE_UNIT, WARM_UP, SizeTable
from p2pgan.images.joint.descent import Descent
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.md_gan_step import Answer, BatchUse, JointCritic, JointSource
from tests.images.stand_ins import DESCRIBED, examples_of


def worker_of(examples):
    rng = np.random.default_rng(0)
    return JointCritic(examples=examples, loss=loss("hinge"), precision="float32", rng=rng)


def judge_of(steps):
    gain = torch.ones((), requires_grad=True)
    return SimpleNamespace(
        module=lambda maps, _: [gain * maps[0].flatten(1)], trained=[gain], step=steps.append
    )


@pytest.mark.parametrize("stage", BatchUse)
def test_a_worker_answers_each_stage_and_trains_its_heads_only_after_the_warm_up(stage):
    examples, steps = examples_of([6, 0, 6]), []
    fake, _ = examples.batch(examples.drawn(np.random.default_rng(0), 2))
    fake.images.mul_(0.5)
    answer, loss_d, loss_g = worker_of(examples).answer(judge_of(steps), stage, fake)
    assert answer.gradient.any() == bool(loss_g) == (stage is not BatchUse.BLANK)
    assert len(steps) == bool(loss_d) == (stage >= BatchUse.FULL)
    assert answer.sizes_K1.equal(examples.sizes_K1)
    told = examples.clusters.means_GD[1]
    torch.testing.assert_close(answer.class_means_KD[2], told, atol=0.125, rtol=0)
    assert answer.class_means_KD[2].tolist() != examples.class_means[2]
    assert not answer.class_means_KD[1::2].any()


@pytest.mark.parametrize("seed", range(3))
def test_the_gradient_of_the_warm_up_points_at_the_request_whatever_the_sites_images_are(seed):
    images, asked = torch.rand(2, 1, 8, 8), torch.rand(2, DESCRIBED)
    one, other = examples_of([6]), examples_of([20, 7])
    other.images[:] = np.random.default_rng(seed).integers(256, size=other.images.shape)
    batches = (DescribedImages(images.clone(), asked, torch.zeros(2)) for _ in range(2))
    first, second = (
        worker_of(site).answer(None, BatchUse.WARM_UP, next(batches)) for site in (one, other)
    )
    assert first[0].gradient.equal(second[0].gradient)
    misses = (images.flatten(1)[:, :DESCRIBED] - asked)[:, :-1]
    assert first[0].gradient.flatten(1)[:, : DESCRIBED - 1].sign().equal(misses.sign())


def test_real_images_reach_the_gradient_only_through_the_heads():
    images, asked, labels = torch.rand(2, 1, 8, 8), torch.rand(2, DESCRIBED), torch.zeros(2).long()

    def gradient(site, stage):
        judge = judge_of([])
        judge.trained[0].data.zero_()
        fake = DescribedImages(images.clone(), asked, labels)
        return worker_of(site).answer(judge, stage, fake)[0].gradient

    torch.testing.assert_close(
        gradient(examples_of([20]), BatchUse.FULL), gradient(examples_of([6]), BatchUse.WARM_UP)
    )


@pytest.mark.parametrize("state", [{"format": 1}, {"format": 2, "second": {}}])
def test_a_worker_goes_on_from_an_earlier_state(state):
    before, after = (worker_of(examples_of([6])) for _ in range(2))
    before.rng.random()
    restored(after, state | {"rng": unpacked(packed(before.rng), "cpu")})
    assert packed(after) == packed(before)


@cache
def pair():
    return model("joint-8-gray")


@pytest.fixture
def steps(monkeypatch):
    """The rate, the flat gradient and the factors of each step, which moves nothing."""
    found = []

    def step(self, tensors, gradients, rate, lanes, factor):
        self.steps += 1
        gradient = torch.cat([one.flatten() for one in gradients])
        found.append(SimpleNamespace(rate=rate, gradient=gradient, factor=factor))

    monkeypatch.setattr(Descent, "step", step)
    return found


def source_of(**given):
    """Returns a coordinator whose weights are 0, and its site table."""
    rows = torch.zeros(1, pair().generator.size)
    player = Player(pair().generator, rows, Adam(1e-3, 0.0, 0.999))
    player.load()
    given = {"merge": None, "slows_stale": False} | given
    source = JointSource(
        player=player,
        table=SizeTable(pair().sites, {"a": 0, "b": 1}, True),
        rate=0.6,
        batch=1,
        precision="float32",
        rng=np.random.default_rng(0),
        steps_per_iteration=1,
        **given,
    )
    return source, pair().family.site_table(rows[0])


def answer_of(velocity=1.0, mean=0.0, spread=0.0):
    labels, zeros = torch.zeros(1, dtype=torch.long), torch.zeros(1, DESCRIBED)
    flow = labels, zeros, torch.full((1, 1), 0.5), zeros + velocity
    requests = zeros + mean + spread, labels
    return Answer(torch.ones(1, 1, 8, 8), torch.full((1, 1), 50.0), requests, flow, zeros + mean)


def test_a_worker_gets_a_blank_batch_then_its_requests_and_all_losses_after_the_warm_up(steps):
    source, table = source_of()
    assert source.generate("a")[0] is BatchUse.BLANK
    source.learn({"a": answer_of(mean=0.5)})
    for age, wanted in {WARM_UP - 1: BatchUse.WARM_UP, WARM_UP: BatchUse.FULL}.items():
        table.age.fill_(age / AGE_UNIT)
        stage, batch = source.generate("a")
        assert stage is wanted
        assert (batch.descriptions_BD == 0.5).all()
    assert source.generate("b")[0] is BatchUse.BLANK
    source.learn({"a": answer_of()})
    assert steps[1].gradient.count_nonzero() > steps[0].gradient.count_nonzero()  # the decoder's


def test_each_worker_is_credited_with_its_own_answers_until_it_has_other_images(steps):
    source, table = source_of()
    source.learn({"a": answer_of(), "b": answer_of()})
    source.learn({"a": answer_of(mean=0.1)})
    assert (table.iterations(), table.clocks()) == (2, {0: 2, 1: 1})
    assert table.sizes_KS1[0, :3, 0].tolist() == pytest.approx([0.005, 0.005, 0])
    for _ in range(2):
        source.learn({"a": answer_of(mean=1.0)})
    assert (table.iterations(), table.clocks()) == (4, {0: 2, 1: 1})
    assert (table.editions_S[:2] * AGE_UNIT).tolist() == [1, 0]
    assert [one.rate for one in steps] == [0.6] * 4


def test_a_step_is_divided_by_the_age_of_its_oldest_batch_if_stale_ones_are_slowed(steps):
    source, _ = source_of(slows_stale=True)
    source.generate("b")
    for workers in ("a", "a", "a", "ab"):
        source.generate("a")
        source.learn(dict.fromkeys(workers, answer_of()))
    assert [one.rate for one in steps] == pytest.approx([0.6, 0.6, 0.6, 0.2])


def test_the_workers_gradients_are_averaged_unless_a_robust_rule_merges_them(steps):
    for merge in (None, lambda rows: rows[0], lambda rows: rows[1]):
        source_of(merge=merge)[0].learn({"a": answer_of(1.0), "b": answer_of(3.0)})
    mean, first, second = (one.gradient for one in steps)
    assert not first.equal(second)
    assert mean.allclose((first + second) / 2)


def test_the_warp_follows_the_spread_of_the_requests_around_their_class_means(steps):
    source_of()[0].learn({"a": answer_of(mean=2.0, spread=0.26)})
    assert steps[0].factor("pose") == pytest.approx(0.5, abs=1e-4)
