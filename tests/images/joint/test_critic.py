"""The second critic counts each patient once, spares small classes, and saves what it follows."""

from collections import Counter

import numpy as np
import pytest
import torch
from torch.nn import functional

from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.images.joint import critic
from p2pgan.images.joint.critic import Critic
from tests.images.stand_ins import examples_of, patches

BATCH = 12


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    for name, value in {"SIDE": 8, "_VIEWS": 64, "_RAMP": 8}.items():
        monkeypatch.setattr(critic, name, value)


def iteration(one, examples, seed):
    """Returns the other losses' gradient on a batch, and what the critic makes of it."""
    rng = np.random.default_rng(seed)
    one.study(examples, patches, BATCH)
    labels = examples.labels[examples.drawn(rng, BATCH)]
    images, others = torch.tensor(rng.normal(0, 0.2, (2, BATCH, 1, 8, 8))).float()
    if (glance := one.glance(rng, labels)) is None:
        return labels, others, others
    attached, sighting = one.attached(images.requires_grad_(), glance)
    assert attached.equal(images)
    one.note(sighting)
    return labels, others, torch.autograd.grad(attached, images, others)[0]


def pulled(others, mixed):
    """Returns for each image whether its gradient has turned."""
    return (functional.cosine_similarity(others.flatten(1), mixed.flatten(1)) < 0.999).numpy()


@pytest.mark.parametrize("seed", range(20))
def test_each_patient_of_a_class_counts_equally_and_small_classes_not_at_all(seed):
    rng = np.random.default_rng(seed)
    counts, least = rng.integers(1, 150, 3), int(rng.integers(1, 25))
    patients = np.concatenate([rng.zipf(1.3, count) % 60 for count in counts])
    examples = examples_of(counts, patients)
    indices = examples.evenly_by_patient(rng, int(rng.integers(10, 400)), least)
    assert np.isin(indices, examples.shard).all()
    for label in range(3):
        views = Counter(patients[indices[examples.labels[indices] == label] - 3])
        if len(set(patients[examples.labels[3:] == label])) < least:
            assert not views
        else:
            assert len(views) >= least
            assert len(set(views.values())) == 1


@pytest.mark.parametrize(("least", "small"), [(1, 15), (25, 24)])
def test_a_class_with_too_few_patients_neither_pulls_nor_is_pulled(least, small):
    patients = np.r_[np.arange(40), 100 + np.arange(60) % small]
    examples, other = (examples_of([40, 60], patients, least, pools=True) for _ in range(2))
    other.images[other.labels != 0] = 0
    critics, turned = (Critic(), Critic()), Counter()
    for seed in range(30):
        labels, others, mixed = iteration(critics[0], examples, seed)
        assert mixed.equal(iteration(critics[1], other, seed)[2])
        turned.update(labels[pulled(others, mixed)].tolist())
    assert turned.keys() == {0}


def test_a_site_without_a_class_of_enough_patients_trains_as_without_the_critic():
    one, examples = Critic(), examples_of([15, 10])
    for seed in range(12):
        _, others, mixed = iteration(one, examples, seed)
        assert mixed is others


def test_the_critic_studies_first_and_then_pulls_the_end_of_each_batch_with_its_strength():
    one, examples = Critic(), examples_of([32, 32])
    results = [iteration(one, examples, seed)[1:] for seed in range(12)]
    assert not any(pulled(*result).any() for result in results[:5])
    (others, mixed), count = results[-1], round(BATCH * critic._PART)
    assert pulled(others, mixed).tolist() == [False] * (BATCH - count) + [True] * count
    own = mixed * (others[0].norm() / mixed[0].norm()) - others
    ratio = own[-count:].square().mean() / others.square().mean()
    assert float(ratio.sqrt()) == pytest.approx(critic._STRENGTH, rel=1e-3)


@pytest.mark.parametrize("stop", [0, 3, 7, 8, 45])
def test_a_restored_critic_goes_on_exactly(stop):
    whole, examples = Critic(), examples_of([30, 30])
    for seed in range(stop):
        iteration(whole, examples, seed)
    with torch.inference_mode():
        resumed = restored(Critic(), unpacked(packed(whole), "cpu"))
    for seed in range(stop, stop + 12):
        expected = iteration(whole, examples, seed)[2]
        assert iteration(resumed, examples, seed)[2].equal(expected)
    assert packed(resumed) == packed(whole)


@pytest.mark.parametrize("stop", [3, 12])
def test_a_resume_is_exact_when_a_pooled_class_is_admitted_next(stop):
    whole, before, after = Critic(), examples_of([30, 30]), examples_of([30, 30, 5])
    for seed in range(stop):
        iteration(whole, before, seed)
    resumed = restored(Critic(), unpacked(packed(whole), "cpu"))
    for seed in range(stop, stop + 12):
        assert iteration(resumed, after, seed)[2].equal(iteration(whole, after, seed)[2])
    assert packed(resumed) == packed(whole)


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_site_with_other_classes_begins_anew(is_resumed):
    one, new, later = Critic(), Critic(), examples_of([30, 0, 30])
    for seed, examples in enumerate([examples_of([30, 30])] * 12):
        iteration(one, examples, seed)
    if is_resumed:
        one = restored(Critic(), unpacked(packed(one), "cpu"))
    for seed in range(12):
        assert iteration(one, later, seed)[2].equal(iteration(new, later, seed)[2])


@pytest.mark.parametrize("side", [17, 64, 256])
def test_a_view_keeps_gray_levels_and_reads_every_pixel_within_it(side, monkeypatch):
    monkeypatch.setattr(critic, "SIDE", 84)
    zooms, shifts = torch.tensor(np.random.default_rng(side).random((2, 20))).float()
    matrices = critic._resampling(side, zooms, shifts)
    torch.testing.assert_close(matrices.sum(2), torch.ones(20, 84))
    places = matrices @ torch.linspace(0, 1, side)
    assert (places[:, -1] - places[:, 0] > 0.8).all()
    assert (places.diff() > -1e-3).all()
    assert (matrices.sum(1)[:, side // 4 : -side // 4] > 0.9 * 84 / side).all()
