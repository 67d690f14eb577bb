"""A pytest plugin with fixtures that skip costly work which is not a test's subject.

Only `tiny_site_models` reaches a `Forked` process too. A test that compares this process with
another must do without the other fixtures that change results.
"""

import pytest

from tests.savings import quick_digest
from tests.tiny import ROUGH, TINY, patched


@pytest.fixture
def no_forecasts(monkeypatch):
    """A command takes an iteration to last 0.1 s, and does not train to find out."""
    guess = classmethod(lambda cls, experiment, **_: cls(experiment, 0.1))
    monkeypatch.setattr("p2pgan.library.briefing.Forecast.of", guess)


@pytest.fixture(scope="module")
def rough_site_models():
    """Site models whiten their features with few images, and a prior's flow takes one step."""
    with patched(ROUGH):
        yield


@pytest.fixture
def tiny_site_models(request, monkeypatch):
    """Site models are rough, with tiny frozen networks and a cheap optimizer.

    In a file that uses this, the marker `full_size` exempts a test.
    """
    if not request.node.get_closest_marker("full_size"):
        for name, value in TINY.items():
            monkeypatch.setattr(name, value)


@pytest.fixture(scope="module")
def quick_checksums():
    """Checkpoints have a quicker checksum than SHA-256, which no other process accepts."""
    with patched({"p2pgan.gan.checkpoint._digest": quick_digest}):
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
