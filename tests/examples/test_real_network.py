"""The example of a real network, with fewer iterations, seeds and samples."""

import re
import runpy
from pathlib import Path

import pytest

import p2pgan

EXAMPLE = Path(__file__).parents[2] / "examples" / "real_network.py"
SHORT = {"iterations": 160, "seeds": 1, "score": {"samples": 20, "final_samples": 20}}


@pytest.mark.slow
@pytest.mark.usefixtures("rough_searches", "blank_figures")
def test_four_methods_pass_the_partition_and_every_node_has_a_score(tmp_path, monkeypatch, capsys):
    compare = p2pgan.compare
    monkeypatch.setitem(vars(p2pgan), "compare", lambda **given: compare(**given | SHORT))
    monkeypatch.chdir(tmp_path)
    runpy.run_path(str(EXAMPLE), run_name="__main__")
    printed = capsys.readouterr().out
    assert re.search(r"Rank correlation: -?[01]\.\d", printed)
    found = p2pgan.open("runs/real-network")
    assert [row["state"] for row in found.scores] == ["finished"] * 4
    assert {"traffic", "frontier", "time", "nodes", "samples-n11"} <= found.figures.keys()
    for run in found.runs.values():
        assert run.settings["virtual"]["latency_s"] == "overlay"
        assert {row["fault"] for row in run.events("fault_injected")} == {"partition", "absence"}
        west = {"Seattle", "Sunnyvale", "Los Angeles", "Denver", "coordinator"}
        assert all((a in west) == (b in west) for a, b in run.graph(0.6, 1.5).edges)
    assert all(re.search(rf"(?m)^{node} +\d", printed) for node in run.overlay)
