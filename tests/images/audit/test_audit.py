"""What an audit takes as proof, whom it compares, and what its page may show."""

import json
import math
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.config.toml import config_from
from p2pgan.data.datasets import Dataset
from p2pgan.gan.scoring.leaks import Attack, FoundCopies
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.images.audit.measures import Auditor, attack_on_discriminator
from p2pgan.pixels import to_float
from p2pgan.plan.prepare import prepare
from tests.docs.terminal import done
from tools.studies.audit import patterns


def test_one_exact_copy_proves_a_leak_and_near_samples_do_so_only_in_numbers():
    real, honest = torch.linspace(0.6, 1, 200), torch.full((500,), 0.9)

    def found(ratio, count):
        samples = torch.cat([torch.full((count,), ratio), honest[count:]])
        return FoundCopies.among(samples, real, 200, 0.002, has_exact=True)

    limit = found(0.9, 0).limit
    assert [found(0.001, count).are_many for count in (0, 1)] == [False, True]
    assert [found(0.59, count).are_many for count in (limit, limit + 1)] == [False, True]


def test_the_controls_are_one_image_of_each_patient_who_was_not_trained_on():
    images, labels = (
        patterns(np.random.default_rng(0).standard_normal((120, 25))),
        np.zeros(60, int),
    )
    data = Dataset("own", images[:60], labels, images[60:], labels, 1)
    data = replace(data, patients=np.arange(60) // 2, test_patients=20 + np.arange(60) // 2)
    sampler = SimpleNamespace(seed=0, class_names=(), labelled=lambda _: [(None, to_float(images))])
    auditor = Auditor(sampler, data, load_scorer("random"), 120)
    assert sorted(data.test_patients[auditor._tests]) == [*range(30, 50)]
    for _, found, _ in auditor.attacks_on_samples():
        assert found.controls == 20


@pytest.mark.slow
def test_the_sites_of_one_audit_share_its_rate_of_false_alarms():
    images = patterns(np.random.default_rng(0).standard_normal((320, 25)))
    labels = np.zeros(60, int)
    data = Dataset("own", images[:60], labels, images[60:120], labels, 1)
    samples = to_float(images[120:])
    sampler = SimpleNamespace(seed=0, class_names=(), labelled=lambda _: [(None, samples)])
    alone, among_many = (
        Auditor(sampler, data, load_scorer("random"), 200, sites=sites).copies()
        for sites in (1, 50)
    )
    for space in ("pixels", "features"):
        assert among_many[space].limit > alone[space].limit
    assert among_many["pixels"].exact_threshold < alone["pixels"].exact_threshold


@pytest.mark.slow
def test_the_attack_finds_a_discriminator_that_has_learned_images_by_heart(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.images.audit.measures._PLANTING_S", math.inf)
    plan = prepare(config_from({"nodes": 2}, at="test"), tmp_path)
    untrained, overfitted = attack_on_discriminator(plan, "0", plan.first_vectors["D"])
    assert untrained.auc.value == pytest.approx(0.5, abs=0.1)
    assert overfitted.auc.value > 0.7


@pytest.mark.slow
def test_a_leak_in_a_discriminator_that_was_sent_decides_the_verdict(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES", 500)
    monkeypatch.setattr("p2pgan.images.audit.report._worth", lambda *_: (None, []))  # it takes long
    leak = Attack.of(*torch.arange(400.0).flip(0).view(2, 200))
    monkeypatch.setattr(
        "p2pgan.images.audit.report.attack_on_discriminator", lambda *_: (leak, None)
    )
    done("simulate -n 2 -i 4 --set exchange_every=2 --set score.samples=20 --no-pictures --out run")
    found = json.loads(done("audit run --json"))
    assert "leak" not in [site["outcome"] for site in found["sites"]]
    assert found["outcome"] == "leak"


@pytest.mark.slow
def test_the_page_of_a_leak_shows_no_samples_unless_real_images_are_asked_for(
    tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES", 500)
    images = patterns(np.random.default_rng(0).standard_normal((150, 25)))[:, 0]
    np.savez("scans.npz", x_train=images[:12], x_test=images[12:])
    quick = "--set score.samples=20 --set score.scorer=random --set site.min_patients=12"
    done(f"train scans.npz --out run --set privacy.epsilon=1000 {quick}")
    for page, option, pictures in (("safe.html", "", 0), ("real.html", "--show-real", 2)):
        assert "Do not release" in done(f"audit run --out {page} {option}")
        assert Path(page).read_text().count("data:image/png") == pictures


@pytest.mark.usefixtures("rough_audits")
def test_the_audit_of_an_unconditional_generator_names_no_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    images = np.random.default_rng(0).integers(256, size=(80, 8, 8), dtype=np.uint8)
    np.savez("scans.npz", images=images, labels=["secret_a", "secret_b"] * 40)
    quick = "-i 2 --set score.samples=20 --set score.scorer=random"
    done(f"train scans.npz --out run --set train.conditional=false {quick}")
    done("audit run")
    assert "secret_" not in Path("audit.html").read_text() + Path("audit.json").read_text()
