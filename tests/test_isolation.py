"""What one test file leaves to the next."""

from importlib import import_module
from pathlib import Path

import pytest

from tests import isolation
from tests.daemon.forked import Forked

FIRST = """
import os, signal, torch
from p2pgan.plan.own_code.loading import admit

def test_leaves_much(tmp_path):
    (tmp_path / "beside.py").write_text("def mean(vectors, weights, centre): return centre")
    (tmp_path / "rule.py").write_text("from beside import mean")
    os.chdir(tmp_path)
    os.environ["LEFT"] = admit("robust.generator", "rule.py:mean")
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    torch.set_num_threads(torch.get_num_threads() + 1)
    torch.rand(1)
"""

SECOND = """
import os, signal, sys, torch
from p2pgan.mixing.robust import OWN_RULES
from p2pgan.plan.own_code.loading import _sources

def state():
    modules = [name for name in sys.modules if name.startswith(("beside", "_p2pgan_user_"))]
    settings = os.getcwd(), os.getenv("LEFT"), signal.getsignal(signal.SIGTERM), list(sys.path)
    code = modules, dict(_sources), dict(OWN_RULES._values)
    return settings, code, torch.get_num_threads(), torch.rand(1).item()

COLLECTED = state()

def test_finds_nothing():
    assert state() == COLLECTED
"""


@pytest.mark.slow
def test_a_file_finds_nothing_of_the_file_before(tmp_path):
    (tmp_path / "test_1.py").write_text(FIRST)
    (tmp_path / "test_2.py").write_text(SECOND)
    options = "-p", "tests.isolation", "--disable-plugin-autoload", "--basetemp", tmp_path / "base"
    with Forked("-m", "pytest", *options, tmp_path, cwd=Path(__file__).parents[1]) as run:
        assert run.wait() == 0, run.output
        assert "2 passed" in run.output


def test_the_listed_caches_exist():
    for module, function in isolation.CACHES.items():
        assert callable(getattr(import_module(module), function).cache_clear)
