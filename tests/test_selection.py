"""Which tests and cases `--quick` and `--sample` run."""

import re
from functools import partial
from pathlib import Path

import pytest

from tests.daemon.forked import Forked
from tests.selection import NEVER_THINNED

PLAIN = """
import pytest
from hypothesis import settings
from pytest import mark

@pytest.fixture(params="xyz")
def way(request): ...

def test_plain(): assert settings().max_examples == 25

@mark.slow
def test_slow(): ...

@mark.parametrize(("a", "b"), [(0, 0), (0, 1), (1, 0), (1, 1)])
def test_table(a, b): ...

@mark.parametrize("seed", range(5, 50))
def test_seeds(seed): ...

@mark.parametrize("a", "abcde")
@mark.parametrize("b", "1234")
def test_grid(a, b, way): ...

@mark.sampled
@mark.parametrize("a", "abcde")
def test_sampled(a): ...
"""

SLOW = """
from pytest import mark

pytestmark = mark.slow

def test_in_slow_file(): ...

@mark.always
@mark.parametrize("a", "ab")
@mark.parametrize("seed", range(3))
def test_always(a, seed): ...
"""

LONG = """
from pytest import mark

@mark.thinned
def test_single(): ...

@mark.slow
@mark.parametrize("a", "abcde")
def test_slow(a): ...

@mark.thinned
@mark.parametrize("a", "abc")
@mark.parametrize("seed", range(4))
def test_grid(a, seed): ...
"""


def passed(folder, *selection):
    options = "-p", "tests.selection", "--disable-plugin-autoload", *selection, "-v"
    with Forked("-m", "pytest", *options, folder, cwd=Path(__file__).parents[1]) as run:
        assert run.wait() == 0, run.output
    cases = {}
    for name, case in re.findall(r"::test_(\w+)\[?([\w-]*)]? PASSED", run.output):
        cases.setdefault(name, []).append(case)
    return cases


@pytest.mark.slow
def test_the_quick_run_follows_the_markers_and_covers_every_value_of_a_grid(tmp_path):
    (tmp_path / "test_1.py").write_text(PLAIN)
    (tmp_path / "test_2.py").write_text(SLOW)
    (tmp_path / "test_3.py").write_text("import absent\npytestmark = absent.mark.slow")
    cases = passed(tmp_path, "--quick")
    assert cases == passed(tmp_path, "--quick")
    counts = {name: len(found) for name, found in cases.items()}
    assert counts == {"plain": 1, "table": 4, "seeds": 2, "grid": 5, "sampled": 2, "always": 2}
    assert cases["seeds"] == ["5", "6"]
    assert {*"".join(cases["grid"])} == {*"abcde1234xyz-"}


@pytest.mark.slow
def test_a_sample_follows_its_seed_and_keeps_every_function_and_every_promise(tmp_path):
    released = tmp_path / "tests" / "released"
    released.mkdir(parents=True)
    (tmp_path / "test_1.py").write_text(LONG)
    (released / "test_2.py").write_text(LONG.replace("test_", "test_released_"))
    run = partial(passed, tmp_path, f"--rootdir={tmp_path}")
    cases = run("--sample=one")
    counts = {name: len(found) for name, found in cases.items()}
    whole = {"released_single": 1, "released_slow": 5, "released_grid": 12}
    assert counts == {"single": 1, "slow": 5, "grid": 3, **whole}
    assert run("--sample=one", "-k", "grid")["grid"] == cases["grid"]
    assert run("--sample=other")["grid"] != cases["grid"]
    assert len(run()["grid"]) == 12


def test_the_tests_that_always_run_whole_exist(pytestconfig):
    assert all((pytestconfig.rootpath / path).exists() for path in NEVER_THINNED)
