"""The suite's own plugins: what one test file leaves to the next, and which worker runs it."""

import random
from collections import Counter
from importlib import import_module
from itertools import pairwise
from pathlib import Path

import pytest

from tests import durations, isolation
from tests.daemon.forked import Forked

FIRST = """
import os, signal, torch
from p2pgan.run.own_code.loading import admit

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
from p2pgan.run.own_code.loading import _sources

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


@pytest.mark.parametrize("workers", [1, 2, 3, 8])
def test_workers_get_consecutive_files_of_about_equal_length(workers):
    draw = random.Random(workers)
    listed = {f"{number}.py": draw.uniform(1, 20) for number in range(100)}
    names = "test_slow[0]", "test_slow[1]", "test_quick"
    shares = durations.shares_of(
        [f"{f}::{name}" for f in listed for name in names], listed, workers
    )
    assert list(shares) == list(listed)
    assert all(one <= other for one, other in pairwise(shares.values()))
    seconds = Counter()
    for file, worker in shares.items():
        seconds[worker] += listed[file]
    assert list(seconds) == list(range(workers))
    assert all(abs(own_s - seconds.total() / workers) < 21 for own_s in seconds.values())
