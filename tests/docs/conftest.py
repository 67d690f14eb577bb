import pytest

import p2pgan
from tests.docs.terminal import BRIEF


@pytest.fixture
def empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path / "data"))


@pytest.fixture
def brief_library(monkeypatch):
    """Shortens runs of the library, which does not read the environment."""

    def shortened(call):
        return lambda *arguments, **settings: call(*arguments, **settings | BRIEF)

    for name in ("simulate", "compare"):
        monkeypatch.setitem(vars(p2pgan), name, shortened(getattr(p2pgan, name)))


@pytest.fixture
def blank_figures(monkeypatch):
    """Figures are built, but saved blank: painting them takes longer than these runs."""
    for method in ("figure.Figure.draw", "layout_engine.ConstrainedLayoutEngine.execute"):
        monkeypatch.setattr(f"matplotlib.{method}", lambda *_: None)
