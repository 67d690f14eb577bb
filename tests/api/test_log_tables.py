"""A run's events, transfers and graph in Python agree with its summary, on both clocks."""

import json
from collections import Counter

import networkx as nx
import pandas as pd
import pytest

import p2pgan
from p2pgan.errors import ConfigError
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.vectors.exchanges import tally

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]

SMALL = {"iterations": 80, "score": {"samples": 20, "final_samples": 0}, "progress": False}
FAULTS = {"loss": 0.2, "duplication": 0.2, "reordering": 0.2, "latency_s": 0.01}
RUNS = {
    "lockstep": {},
    "attacked": {"attack": {"kind": "noise"}},
    "faults": {"clock": "virtual", "virtual": FAULTS},
    "pushes": {"clock": "virtual", "virtual": FAULTS, "algorithm": "gosgd"},
    "fl-gan": {"algorithm": "fl-gan", "clock": "virtual"},
    "md-gan": {"algorithm": "md-gan"},
    "md-gan in time": {"algorithm": "md-gan", "clock": "virtual"},
}


@pytest.fixture(scope="module", params=RUNS)
def run(request, tmp_path_factory):
    out = tmp_path_factory.mktemp("run")
    return p2pgan.simulate(nodes=4, overlay="ring", out=out, **SMALL, **RUNS[request.param])


def test_transfers_add_up_to_the_counts_of_the_views(run):
    rows = run.transfers
    for edge in tally(RunDirectory(run.path)).edges():
        own = [
            row for row in rows if (row["sender"], row["receiver"]) == (edge.sender, edge.receiver)
        ]
        outcomes = Counter(row["outcome"] for row in own)
        assert (len(own), sum(row["bytes"] for row in own)) == (edge.sent, edge.bytes_sent)
        assert sum(row["received_s"] is not None for row in own) == edge.received
        assert (outcomes["mixed"], outcomes["dropped"]) == (
            edge.mixed,
            edge.dropped + edge.discarded,
        )
    assert all(row["sent_s"] <= row["received_s"] for row in rows if row["received_s"] is not None)


def test_the_graphs_of_two_spans_add_up_to_the_whole(run):
    whole, middle_s = run.graph(), pd.DataFrame(run.events("round_finished"))["time_s"].median()
    parts = [part.size("bytes") for part in (run.graph(end_s=middle_s), run.graph(middle_s))]
    assert sum(parts) == whole.size("bytes") > 0
    assert {*run.overlay} | {"coordinator"} == {*whole} | {"coordinator"}
    if not run.settings["virtual"]["loss"]:
        assert nx.is_strongly_connected(whole)
        assert whole.size("bytes") == run.summary["traffic"]["bytes_total"]


def test_rows_hold_plain_values(run):
    for rows in (run.events(), run.transfers, run.scores):
        assert json.loads(json.dumps(rows)) == json.loads(json.dumps(rows, default=repr))
        assert len(pd.DataFrame(rows)) == len(rows)
    assert len(run.events("scores")) == len(run.scores)
    with pytest.raises(ConfigError, match="did you mean `scores`"):
        run.events("score")
    with pytest.raises(ConfigError, match="a kind of record"):
        run.events(["scores"])


def test_open_gives_a_comparison_and_changes_nothing(tmp_path):
    made = p2pgan.compare(algorithms=["gossip", "fl-gan"], nodes=2, out=tmp_path, **SMALL)
    files = {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}
    opened = p2pgan.open(tmp_path)
    assert isinstance(opened, p2pgan.Comparison)
    assert (opened.scores, repr(opened), opened.figures) == (made.scores, repr(made), made.figures)
    assert (opened.runs.keys(), opened.interrupted) == (made.runs.keys(), False)
    assert files == {path: path.stat().st_mtime_ns for path in tmp_path.rglob("*")}
