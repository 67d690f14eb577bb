"""The example of chapter 3, on digits."""

import runpy
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

EXAMPLE = runpy.run_path(str(Path(__file__).parents[2] / "examples" / "thesis" / "adacomp.py"))
SMALL = {"data": "digits", "workers": 4, "seeds": 1, "rate": 0.05}
PARAMETERS = 6570


def test_the_methods_learn_and_sparse_updates_are_small(tmp_path):
    out = tmp_path / "figure.png"
    curves = EXAMPLE["main"](**SMALL, updates=60, share=0.1, only="methods", out=out)
    dense, compressed, adacomp = (curves[method] for method in ("ASGD", "Comp-ASGD", "AdaComp"))
    assert 4 * PARAMETERS < dense.update_bytes < 4.1 * PARAMETERS
    assert max(compressed.update_bytes, adacomp.update_bytes) < dense.update_bytes / 10
    assert (compressed.accuracy != adacomp.accuracy).any()
    for curve in curves.values():
        assert curve.updates[-1] == 60
        assert curve.accuracy[0, -1] > curve.accuracy[0, 0] + 10
    assert out.read_bytes().startswith(b"\x89PNG")


def test_the_others_make_up_for_dead_and_slow_workers(tmp_path):
    with pytest.warns(match="did not finish the run"), pytest.warns(match="was not used"):
        curves = EXAMPLE["main"](**SMALL, updates=16, only="faults", out=tmp_path / "figure.png")
    assert {curve.updates[-1] for curve in curves.values()} == {16}
    assert [title for title, curve in curves.items() if curve.failed] == ["crashes", "1/5, crashes"]


def test_a_single_row_runs_in_lockstep(tmp_path):
    out = tmp_path / "figure.png"
    curves = EXAMPLE["main"](**SMALL, updates=16, only="AdaComp", lockstep=True, out=out)
    assert list(curves) == ["AdaComp"]
    assert curves["AdaComp"].updates.tolist() == [4, 8, 12, 16]
    assert curves["AdaComp"].update_bytes < PARAMETERS / 4
