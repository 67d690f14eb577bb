"""A pytest plugin with fixtures that skip costly work which is not a test's subject.

They change only this process. A test that compares it with another process must do without those
that change results.
"""

from functools import cache

import pytest

from p2pgan.gan.scoring import dino, resnet


@pytest.fixture(autouse=True, scope="session")
def weights_checked_once():
    """The pretrained weights have 135 MB, and are hashed again only if their file has changed."""
    check, pinned = resnet._check, {resnet.WEIGHTS.sha256, dino.WEIGHTS.sha256}

    @cache
    def remembered(path, sha256, changed_at):
        check(path, sha256)

    def once(path, sha256):
        if sha256 in pinned and path.is_file():
            return remembered(path, sha256, path.stat().st_ctime_ns)
        return check(path, sha256)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(resnet, "_check", once)
        yield


@pytest.fixture(autouse=True, scope="session")
def short_forecasts():
    """A command times its training for a moment only."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("p2pgan.library.briefing._TRIAL_S", 0.02)
        yield


@pytest.fixture
def no_forecasts(monkeypatch):
    """A command takes an iteration to last 0.1 s, and does not train to find out."""
    guess = classmethod(lambda cls, experiment, **_: cls(experiment, 0.1))
    monkeypatch.setattr("p2pgan.library.briefing.Forecast.of", guess)


@pytest.fixture(scope="module")
def rough_site_models():
    """Site models whiten their features with few images, and a prior's flow takes one step."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("p2pgan.gan.sites._shared.features._WHITENING_BATCHES", 1)
        patch.setattr("p2pgan.gan.sites._joint.networks.JointGenerator.PRIOR_STEPS", 1)
        yield


@pytest.fixture
def rough_audits(monkeypatch):
    """An audit looks at few samples, and hardly trains its classifiers."""
    monkeypatch.setattr("p2pgan.library.audit._SAMPLES", 50)
    monkeypatch.setattr("p2pgan.library.audit._SAMPLES_MIN", 50)
    monkeypatch.setattr("p2pgan.run.results._worth._SAMPLES_MIN", 50)
    monkeypatch.setattr("p2pgan.gan.scoring.utility.STEPS_MAX", 5)
    monkeypatch.setattr("p2pgan.gan.scoring._dice.STEPS", 2)
    monkeypatch.setattr("p2pgan.run.results._segmenting._SAMPLES", 20)
