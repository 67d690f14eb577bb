"""The headline's runs get the machines that its table names."""

from argparse import Namespace

import pytest

from tools.studies import headline


def test_a_cell_has_the_median_and_the_range():
    summaries = [
        {"scores": {"fid": {"mean": fid}}, "traffic": {"bytes_total": fid * 2e6}}
        for fid in (9, 1, 2)
    ]
    assert headline.cells_of(summaries) == ["2.0 (1.0–9.0)", "4"]


@pytest.mark.slow
@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_the_slow_machine_makes_fewer_iterations(tmp_path, monkeypatch, algorithm):
    monkeypatch.setitem(headline.SPEEDS, "unequal", [1.0, 1.0, 0.2])
    monkeypatch.setattr(headline, "SAMPLES", 20)
    summary = headline.summary_of(algorithm, "unequal", 0, Namespace(out=tmp_path, minutes=0.5))
    assert summary["node_iterations"]["2"] < summary["node_iterations"]["0"]
