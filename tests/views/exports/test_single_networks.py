"""Exports and the list of runs call a single network's scores by their names."""

import re

import pytest

import p2pgan
from p2pgan.dashboard.run_list import Catalog, Overview
from p2pgan.overlay.files import to_node_link
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.exports.graph import graph_of
from p2pgan.views.exports.trace import write_trace

pytestmark = pytest.mark.slow


def test_scores_are_loss_and_accuracy(tmp_path):
    p2pgan.simulate(model="classifier-digits", nodes=2, iterations=2, out=tmp_path / "run")
    run = RunDirectory(tmp_path / "run")
    write_trace(run, tmp_path / "trace.json")
    for text in ((tmp_path / "trace.json").read_text(), str(to_node_link(graph_of(run, "gexf")))):
        names = {*re.findall(r"""["'](\w+)["']:""", text)}
        assert {"loss", "accuracy"} <= names
        assert not {"fid", "ms"} & names
        assert "FID" not in text
    assert [row.is_single for row in Overview(Catalog([tmp_path])).rows()] == [True]
