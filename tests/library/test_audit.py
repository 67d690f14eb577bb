"""What an audit takes as proof, whom it compares, and what its page may show."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import torch

from p2pgan.data.datasets import Dataset
from p2pgan.gan.scoring._copies import FoundCopies
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.pixels import to_float
from p2pgan.run.results.audit import Auditor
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


def test_the_page_of_a_leak_shows_no_samples_unless_real_images_are_asked_for(
    tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.library.audit._SAMPLES", 500)
    images = patterns(np.random.default_rng(0).standard_normal((150, 25)))[:, 0]
    np.savez("scans.npz", x_train=images[:12], x_test=images[12:])
    quick = "--set score.samples=20 --set score.scorer=random"
    done(f"train scans.npz --out run --set privacy.epsilon=1000 {quick}")
    for page, option, pictures in (("safe.html", "", 0), ("real.html", "--show-real", 2)):
        assert "Do not release" in done(f"audit run --out {page} {option}")
        assert Path(page).read_text().count("data:image/png") == pictures
