"""Paths are checked, and temporary directories last as long as their process."""

import subprocess
import sys
from pathlib import Path

import platformdirs
import pytest

import p2pgan
from p2pgan.errors import ConfigError
from p2pgan.paths import data_dir

PROGRAM = """
import os, sys
from p2pgan.paths import temporary
(path := temporary("run")).mkdir()
if not os.fork():
    sys.exit()
os.wait()
assert path.is_dir()
print(path)
"""


def test_it_outlasts_a_fork_and_not_the_program():
    path = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True)
    assert not Path(path).parent.exists()


def test_the_environment_decides(monkeypatch, tmp_path):
    monkeypatch.setenv("P2PGAN_DATA_DIR", str(tmp_path))
    assert data_dir() == tmp_path
    monkeypatch.setenv("P2PGAN_DATA_DIR", "~/data")
    assert data_dir() == Path.home() / "data"


@pytest.mark.parametrize("value", [None, ""])
def test_otherwise_it_is_the_users_cache(monkeypatch, value):
    monkeypatch.delenv("P2PGAN_DATA_DIR", raising=False)
    if value is not None:
        monkeypatch.setenv("P2PGAN_DATA_DIR", value)
    assert data_dir().is_relative_to(platformdirs.user_cache_path("p2pgan", appauthor=False))


@pytest.mark.parametrize("given", [["north", "south"], 3, b"north"])
def test_a_value_that_is_no_path_is_one_clear_error(given):
    with pytest.raises(ConfigError, match=f"a path.*`{type(given).__name__}`"):
        p2pgan.train(given)
