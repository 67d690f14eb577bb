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
