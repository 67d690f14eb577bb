"""The study of how sure scores are."""

from argparse import Namespace

import pytest

import p2pgan
from tools.studies import uncertainty


@pytest.mark.slow
def test_intervals_are_tried_on_the_runs_test_images_and_on_others(tmp_path, capsys):
    p2pgan.simulate(nodes=2, iterations=20, score={"samples": 40}, out=tmp_path, progress=False)
    uncertainty.intervals(Namespace(path=tmp_path, trials=3, tests=[30]))
    rows = [line.split(" | ")[:2] for line in capsys.readouterr().out.splitlines()[2:]]
    assert rows == [[f"| {tests}", draws] for draws in "12" for tests in ("the run's", "30 others")]
