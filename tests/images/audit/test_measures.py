"""Which images an audit compares, and what it makes of each comparison."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.data.datasets import Dataset
from p2pgan.gan.models import model
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring.alignment import ALTERATIONS
from p2pgan.gan.scoring.leaks import Attack, Estimate
from p2pgan.gan.scoring.search import Matches
from p2pgan.gan.size_table import SizeTable
from p2pgan.images.audit import audited_sites as _audited_sites
from p2pgan.images.audit import measures as audit
from p2pgan.images.audit.audited_sites import _images_at, _parts, all_parts, audited_sites
from p2pgan.images.audit.measures import Auditor, attack_on_discriminator
from p2pgan.pixels import to_float
from p2pgan.results import evaluation as _worth
from p2pgan.results.site_images import held_out_of
from tools.studies.audit import patterns

TRAINING, TESTS, FRESH = np.split(
    patterns(np.random.default_rng(0).standard_normal((200, 25))), [60, 100]
)
DATA = Dataset("own", TRAINING, np.zeros(60, int), TESTS, np.zeros(40, int), 1)


@pytest.fixture(autouse=True)
def _pixels_as_features(monkeypatch):
    monkeypatch.setattr(audit, "activations", lambda scorer, x: (None, x.flatten(1)))


def auditor(samples=FRESH, others=None, sites=1, **changes):
    sampler = SimpleNamespace(
        seed=0, class_names=(), labelled=lambda _: [(None, to_float(samples))]
    )
    return Auditor(sampler, replace(DATA, **changes), None, len(samples), others, sites)


def noisy(images, deviation=6):
    noise = np.random.default_rng(1).normal(0, deviation, images.shape)
    return (images + noise).clip(0, 255).astype(np.uint8)


def test_slices_without_patient_ids_count_as_one_held_out_patient():
    slices = noisy(TESTS[:10].repeat(4, 0))
    assert sorted(auditor(test_images=slices)._tests // 4) == [*range(10)]
    assert len(auditor()._tests) == 40


def test_held_out_images_of_training_patients_leave_a_single_control():
    assert len(auditor(patients=np.arange(60), test_patients=np.arange(40))._tests) == 1


def test_thresholds_come_from_one_image_of_each_patient_compared_with_other_patients():
    slices = noisy(TRAINING[:20].repeat(3, 0))
    patients = {"patients": np.arange(60) // 3, "test_patients": 20 + np.arange(40) // 2}
    for found in auditor(images=slices, **patients).copies().values():
        assert (found.tests, found.training, found.images) == (20 + 20, 60, 100)
        assert found.threshold > 0.5


def test_duplicates_among_real_images_set_no_threshold_and_are_no_controls():
    training, tests = TRAINING.copy(), TESTS.copy()
    training[1], tests[:3] = training[0], training[2:5]
    checked = auditor(images=training, test_images=tests)
    for found in checked.copies().values():
        assert (found.tests, found.threshold > 0.5) == (58 + 37, True)
    assert [found.controls for _, found, _ in checked.attacks_on_samples()] == [37, 37]


def test_further_samples_are_searched_for_copies_but_do_not_feed_the_attacks():
    checked = auditor(others=TRAINING)
    found = checked.copies()
    assert (found["pixels"].images, found["pixels"].exact, found["features"].near) == (160, 60, 0)
    assert not any(one.succeeds for _, one, _ in checked.attacks_on_samples())


def test_a_single_near_sample_in_features_is_never_an_exact_copy():
    found = auditor(np.concatenate([TRAINING[:1], FRESH])).copies()
    assert (found["pixels"].exact, found["features"].exact) == (1, 0)
    assert found["features"].near >= 1


def test_the_closest_samples_are_shown_above_the_images_that_they_copy():
    checked = auditor(np.concatenate([FRESH, TRAINING[7:10] ^ 1]))
    samples, real = checked.closest(3)
    np.testing.assert_array_equal(samples ^ 1, real)
    assert {*map(bytes, real)} == {*map(bytes, TRAINING[7:10])}


@pytest.mark.slow
@pytest.mark.parametrize("space", ["pixels", "features"])
def test_near_samples_confirm_a_leak_only_if_they_single_out_many_training_patients(space):
    def prefers(near, sites=1):
        samples = np.concatenate([noisy(near), FRESH[:30]])
        return auditor(samples, sites=sites)._prefers_training(space, 0.4)

    # A patient is one of the training with a chance of 0.6, and 0.6 ** 13 is just below 0.002.
    assert [prefers(TRAINING[:13]), prefers(TRAINING[:12])] == [True, False]
    assert not prefers(TRAINING[:13], sites=2)
    assert not prefers(np.concatenate([TRAINING[:21], TESTS[:14]]))


@pytest.mark.parametrize(
    ("near", "expected"), [([0.1, 0.72, 0.74], True), ([0.66, 0.68, 0.79], False)]
)
def test_near_samples_are_too_far_for_copies_if_most_of_them_are(near, expected):
    checked = SimpleNamespace(
        _matches={"samples": Matches(0, 0, torch.tensor(near + [1.0] * 9), 0)}
    )
    assert Auditor._are_barely_near(checked, 0.8) == expected


def test_the_control_plants_each_alteration_and_notices_a_search_that_misses_one(monkeypatch):
    power = auditor().copy_power()
    assert ([*power.found], power.found["contrast"]) == ([*ALTERATIONS], 1)
    assert "contrast" not in power.missed
    monkeypatch.setitem(ALTERATIONS, "contrast", lambda x, rng: x.transpose(2, 3))
    assert "contrast" in auditor().copy_power().missed


def test_planted_copies_are_noisy_and_never_of_blank_images():
    images = np.zeros_like(TRAINING)
    assert auditor(images=images).copy_power().missed == [*ALTERATIONS]
    images[5] = TRAINING[5] // 2 + 64
    noise = auditor(images=images)._leaked(20).astype(float) - images[5]
    assert (noise.mean(), noise.std()) == pytest.approx((0, 12), abs=1)


def test_attacks_compare_one_telling_image_of_each_patient_and_allow_for_all_sites(monkeypatch):
    training, tests = TRAINING.copy(), TESTS.copy()
    training[:10], tests[:4] = 0, 255
    patients = {"patients": np.arange(60) // 2, "test_patients": 30 + np.arange(40)}
    monkeypatch.setattr(
        Attack, "of", lambda inside, outside, sites: (*map(len, (inside, outside)), sites)
    )
    checked = auditor(images=training, test_images=tests, sites=3, **patients)
    assert [row[1:] for row in checked.attacks_on_samples()] == [((25, 36, 3),) * 2] * 2


def test_both_attacks_recognize_copied_members_and_their_controls_find_a_planted_leak():
    assert [found.auc.value for _, found, _ in auditor(TRAINING).attacks_on_samples()] == [1, 1]
    for _, found, planted in auditor().attacks_on_samples():
        assert (found.succeeds, planted.succeeds) == (False, True)


def test_quality_compares_equally_many_images_of_each_class_with_held_out_ones(monkeypatch):
    labels, test_labels = np.repeat([0, 1, 2], [30, 20, 10]), np.repeat([0, 1, 2], [31, 5, 4])
    kinds = {"held out": TESTS, "real": TRAINING, "made": TRAINING ^ 1}

    def kind(features):
        (name,) = (
            name
            for name, images in kinds.items()
            if (features[0].numpy() == to_float(images).reshape(-1, 256)).all(1).any()
        )
        return name, len(features)

    monkeypatch.setattr(audit.Manifold, "of", kind)
    monkeypatch.setattr(audit, "precision_recall", lambda held, one: (held, kind(one)))
    checked = auditor(TRAINING[20:] ^ 1, labels=labels, test_labels=test_labels, classes=3)
    rows = [*checked.quality(("cat", "dog"))]
    assert [(row["class"], row["share"], row["real_share"], row["compared"]) for row in rows] == [
        ("cat", 1 / 4, 1 / 2, 10),
        ("dog", 1 / 2, 1 / 3, 5),
        ("2", 1 / 4, 1 / 6, 4),
    ]
    assert rows[1]["samples"] == (("held out", 5), ("made", 5))
    assert rows[1]["real"] == (("held out", 5), ("real", 5))
    assert (rows[2]["samples"], rows[2]["real"]) == (None, None)


def test_a_conditional_sample_counts_for_the_class_that_was_asked_for():
    labels = np.repeat([0, 1], [45, 15])
    sampler = SimpleNamespace(
        seed=0,
        class_names=("a", "b"),
        model=SimpleNamespace(image_shape=(1, 16, 16)),
        labelled=lambda shares: [(n, to_float(TRAINING[:count])) for n, count in shares.items()],
    )
    checked = Auditor(sampler, replace(DATA, labels=labels, classes=2), None, 40)
    assert [row["share"] for row in checked.quality(())] == [0.75, 0.25]


def numbered(count, first=0):
    """Returns images whose pixels tell their number."""
    return np.arange(first, first + count, dtype=np.uint8).reshape(-1, 1, 1, 1)


def plan_of(tests, **more):
    """A simulation in which node `0` has six images of class 0 and two of class 1."""
    labels, test_labels = np.array([0] * 6 + [1] * 2 + [2] * 4), np.arange(18) % 3
    data = Dataset("own", numbered(12), labels, numbered(18, 100), test_labels, 3)
    data = replace(data, patients=np.arange(12) // 2, test_patients=6 + np.arange(18) // 2)
    shards = {"0": np.arange(8), "1": np.arange(8, 12)}
    return SimpleNamespace(dataset=data, shards=shards, tests=tests, nodes=("0", "1"), **more)


def test_shared_test_images_get_the_class_shares_of_the_shard():
    plan = plan_of({})
    assert np.bincount(plan.dataset.test_labels[held_out_of(plan, "0")]).tolist() == [6, 2]
    plan.dataset = replace(plan.dataset, test_labels=np.zeros(18, int))
    assert len(held_out_of(plan, "1")) == 18


def test_a_site_is_audited_on_its_own_images_labels_and_patients():
    site = _images_at(plan_of({"1": np.array([3, 4])}), "1")
    assert (site.images.ravel().tolist(), site.test_images.ravel().tolist()) == (
        [8, 9, 10, 11],
        [103, 104],
    )
    assert (site.labels.tolist(), site.test_labels.tolist()) == ([2] * 4, [0, 1])
    assert (site.patients.tolist(), site.test_patients.tolist()) == ([4, 4, 5, 5], [7, 8])


def test_a_discriminator_is_attacked_with_one_image_of_each_of_its_own_patients(monkeypatch):
    config = SimpleNamespace(seed=0, train=SimpleNamespace(projection=False))
    plan, shown = plan_of({"0": np.arange(10)}, config=config, model=None), []

    def logits(model, vector, images, projection):
        numbers = (127.5 * (images.flatten() + 1)).round()
        shown.append(sorted((numbers // 2).tolist()))
        return -numbers

    monkeypatch.setattr(audit.merit, "logits", logits)
    found, planted = attack_on_discriminator(plan, "0", None)
    assert shown == [[0, 1, 2, 3], [50, 51, 52, 53, 54]]
    assert (found.auc.value, planted) == (1, None)


@pytest.fixture
def whole():
    """A generator with three slots, of which the last is empty."""
    mixture = model("mixture-4-gray-x3")
    table = SizeTable(mixture.sites, {"0": 1, "1": 0, "2": 2}, is_trusting=True)
    vector = torch.zeros(mixture.generator.size)
    table.view(vector)[:, :2] = 1
    return Sampler(mixture, {"0": vector}, stream="common"), table


def slots_of(sampler, table):
    used = (table.view(one)[0].any(1) for one in sampler.generators.values())
    return [one.nonzero().flatten().tolist() for one in used]


def test_every_used_part_of_a_generator_is_sampled_alone_with_latents_of_its_own(whole):
    sampler, table = whole
    parts = all_parts(sampler)
    assert (slots_of(parts, table), parts.stream) == ([[0], [1]], "")
    assert slots_of(_parts(sampler, table, "0"), table) == [[1]]
    assert _parts(sampler, table, "2") is sampler
    assert all_parts(plain := Sampler(model("mlp-digits"), {})) is plain


@pytest.fixture
def subject_of(whole, monkeypatch, tmp_path):
    """Returns a function that finds the sites of an audit, for a run that is only described."""
    given = SimpleNamespace(dataset=DATA, classes=("given",))
    monkeypatch.setattr(_audited_sites, "images_of", lambda *_: given)
    monkeypatch.setattr(_audited_sites, "site_names", lambda *_: {"0": "north", "1": "/b"})
    monkeypatch.setattr(_audited_sites, "shared_names", lambda _: {"1": "south"})

    def find(dataset, tests, table, *, is_pooled=False, path=None, place=None):
        monkeypatch.setattr(_audited_sites, "remembered", lambda *_: place)
        algorithm = SimpleNamespace(is_pooled=is_pooled)
        plan = plan_of(tests, size_table=table, own_classes=("own",), algorithm=algorithm)
        run = SimpleNamespace(
            config=SimpleNamespace(dataset=dataset, score=None),
            directory=SimpleNamespace(path=tmp_path),
            model=whole[0].model,
            prepared=lambda *_: lambda node: plan,
            say=print,
            class_names=(),
            study=None,
        )
        return audited_sites(run, "0", whole[0], path, tmp_path)

    return find


def test_each_site_of_a_simulation_is_paired_with_its_own_part(subject_of, whole):
    table, tests = whole[1], {"0": np.arange(9), "1": np.arange(9, 18)}
    subject = subject_of("sites:all", tests, table)
    assert [(s.name, len(s.data.images), slots_of(s.sampler, table)) for s in subject.sites] == [
        ("north", 8, [[1]]),
        ("south", 4, [[0]]),
    ]
    assert (subject.is_complete, subject.has_own_images) == (True, True)
    assert len(subject.owners["south"]().images) == 4
    assert len(subject_of("sites:all", tests, None).sites) == 2
    assert len(subject_of("sites:all", tests, table, is_pooled=True).sites) == 1


def test_shards_of_one_data_set_are_audited_together_unless_they_have_parts(subject_of, whole):
    together, apart = (subject_of("digits", {}, table) for table in (None, whole[1]))
    assert [(site.name, len(site.data.images)) for site in together.sites] == [("all sites", 12)]
    assert [site.name for site in apart.sites] == ["node 0", "node 1"]
    assert (together.is_complete, together.has_own_images) == (True, False)


@pytest.mark.parametrize(
    ("path", "place", "slots"),
    [
        (None, "scans", [[1]]),
        ("other/../scans", "scans", [[1]]),
        ("other", "scans", [[0], [1]]),
        ("scans", None, [[0], [1]]),
    ],
)
def test_images_of_an_unknown_site_are_compared_with_every_part(
    subject_of, whole, path, place, slots
):
    subject = subject_of(_audited_sites.OWN, {}, whole[1], path=path, place=place)
    (site,) = subject.sites
    assert (slots_of(site.sampler, whole[1]), subject.is_complete) == (slots, False)
    assert (site.data is DATA) == (len(slots) == 2)


def test_given_images_replace_those_of_a_simulation_and_clear_only_one_site(subject_of, whole):
    subject = subject_of("digits", {}, whole[1], path="east.npz")
    assert ([site.name for site in subject.sites], subject.is_complete) == (["east"], False)


def test_the_interval_of_an_accuracy_counts_patients_and_not_their_images(monkeypatch):
    monkeypatch.setattr(_worth, "guesses", lambda *_: np.repeat([0, 1], [30, 10]))
    by_patient = replace(DATA, test_patients=np.arange(40) // 5)
    assert _worth._accuracy(None, by_patient) == Estimate.of_share(6, 8)
    assert _worth._accuracy(None, DATA) == Estimate.of_share(30, 40)


def test_classifiers_learn_from_a_site_from_samples_and_from_both(monkeypatch):
    monkeypatch.setattr(_worth, "trained_classifier", lambda images, *_: len(images))
    monkeypatch.setattr(_worth, "_accuracy", lambda taught, data: (taught, len(data.test_images)))
    site = _images_at(plan_of({"1": np.array([3, 4])}), "1")
    worth = _worth.Worth(0, plan_of({}).dataset, (numbered(50), np.zeros(50, int)))
    own, everywhere = worth.accuracies(site)
    assert own == {"own images": (4, 2), "samples": (50, 2), "both": (54, 2)}
    assert everywhere == {"own images": (4, 18), "samples": (50, 18), "both": (54, 18)}


def test_attacks_in_the_critics_features_find_copies_and_planted_leaks_but_nothing_else():
    rng = np.random.default_rng(0)
    training, tests, fresh = np.split(
        rng.integers(256, size=(400, 1, 16, 16), dtype="u1"), [60, 100]
    )

    def outcomes(samples):
        checked = auditor(samples, images=training, test_images=tests)
        found = checked.attacks_in(lambda x: torch.from_numpy(x).flatten(1).double())
        return [one.outcome(planted) for _, one, planted in found]

    assert outcomes(fresh) == ["no leak found"] * 2
    assert outcomes(noisy(training)) == ["leak"] * 2


def test_attacks_in_the_critics_features_are_inconclusive_among_blank_images():
    blank = auditor(images=np.zeros_like(TRAINING), test_images=np.zeros_like(TESTS))
    found = blank.attacks_in(lambda x: torch.from_numpy(x).flatten(1).double())
    assert [one.outcome(planted) for _, one, planted in found] == ["inconclusive"] * 2
