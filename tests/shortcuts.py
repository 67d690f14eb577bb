"""A pytest plugin with fixtures that skip costly work which is not a test's subject.

Only `tiny_site_models` reaches a `Forked` process too. A test that compares this process with
another must do without the other fixtures that change results.
"""

import pytest

from tests.tiny import FULL_SIZE, ROUGH, TINY, patched

FULL_SIZE_FOLDERS = (
    "tests/gan/scoring/",
    "tests/images/joint/",
    "tests/golden/",
    "tests/released/",
)
"""These tests are about what the real networks compute or learn."""


@pytest.fixture
def no_forecasts(monkeypatch):
    """A command takes an iteration to last 0.1 s, and does not train to find out."""
    guess = classmethod(lambda cls, experiment, **_: cls(experiment, 0.1))
    monkeypatch.setattr("p2pgan.request.briefing.Forecast.of", guess)


@pytest.fixture(scope="module")
def rough_site_models():
    """Site models whiten their features with few images, and a prior's flow takes one step."""
    with patched(ROUGH):
        yield


@pytest.fixture(autouse=True, scope="module")
def tiny_site_models(request):
    """Site models are rough, with tiny frozen networks, unless the file is marked `full_size`."""
    is_marked = request.node.get_closest_marker("full_size")
    with patched({} if is_marked or request.node.nodeid.startswith(FULL_SIZE_FOLDERS) else TINY):
        yield


@pytest.fixture(autouse=True)
def full_size_test(request, tiny_site_models):
    """The marker `full_size` exempts a single test too, but not the fixtures of its module."""
    is_marked = any(mark.name == "full_size" for mark in request.node.own_markers)
    with patched(FULL_SIZE if is_marked else {}):
        yield


@pytest.fixture
def rough_searches(monkeypatch):
    """The final quality of a comparison's runs searches only a few samples for copies."""
    monkeypatch.setattr("p2pgan.gan.scoring.quality.NEAREST_MAX", 20)


@pytest.fixture
def rough_releases(monkeypatch):
    """Before it writes anything, `sample` or `export` searches only a few samples for copies."""
    for name, count in {"_SAMPLES": 30, "_PER_PART": 10, "_CALIBRATING": 60}.items():
        monkeypatch.setattr(f"p2pgan.images.release.checking.{name}", count)


@pytest.fixture
def rough_audits(monkeypatch):
    """An audit looks at few samples, and hardly trains its classifiers and its planted leaks."""
    monkeypatch.setattr("p2pgan.images.audit.measures._PLANTING_STEPS", 5)
    monkeypatch.setattr("p2pgan.images.audit.joint._PLANTING_STEPS", 2)
    monkeypatch.setattr("p2pgan.images.audit.joint._DRAWS", 200)
    monkeypatch.setattr("p2pgan.images.audit.joint._SAMPLES", 30)
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES", 50)
    monkeypatch.setattr("p2pgan.images.audit.report._SAMPLES_MIN", 50)
    monkeypatch.setattr("p2pgan.results.evaluation._SAMPLES_MIN", 50)
    monkeypatch.setattr("p2pgan.gan.scoring.utility.STEPS_MAX", 5)
    monkeypatch.setattr("p2pgan.gan.scoring.segmenter.STEPS", 2)
    monkeypatch.setattr("p2pgan.results.evaluation._SAMPLES", 20)
