"""What the report's figures hold."""

from collections import Counter
from itertools import combinations

import numpy as np
import pytest

from p2pgan.data.sheets import png_sheet
from p2pgan.overlay.generate import generate
from p2pgan.record import schema
from p2pgan.record.schema import SamplesSaved
from p2pgan.views.drawing.overlay_map import CROWD_SHOWN, SIDE, nodes_map
from p2pgan.views.report.figures import LANES_MAX, ReportData
from p2pgan.views.summary import summarise
from tests.views.moves import figures_of

UP = [(node, schema.NodeStarted()) for node in "ab"]


@pytest.fixture
def figures(tmp_path, write):
    def of(*lines):
        write(tmp_path / "log", lines)
        return figures_of(tmp_path / "log")

    return of


def end(node, reason="finished"):
    return node, schema.NodeStopped(reason=reason, iterations=20, rounds=1)


def test_each_chart_has_both_axes(run):
    fid, ms, consensus, losses = figures_of(run).charts()
    assert (fid.drawing.x, fid.by_time.x, ms.drawing.y) == ("iterations", "time, s", "MS")
    assert fid.drawing.series[0].points[0] == (20, 20, 10, 30)
    assert fid.drawing.moments == {"diverged": 40}
    assert [line.points[-1][1] for line in consensus.drawing.series] == [2, 4]
    assert losses.caption == "loss, in the end generators 0.500 and discriminators 0.500"


def test_the_matrix_counts_what_has_arrived(run):
    assert figures_of(run).exchanges().drawing.values == [[0, 2, 0], [0, 0, 1], [0, 0, 0]]


def test_the_state_of_each_node(figures):
    lines = [*UP, *((node, schema.NodeStarted()) for node in "cd"), end("a"), end("b", "crash")]
    sent = schema.VectorSent(peer="e", round=1, nets=["G"], exchange="d.1", bytes=1)
    states = figures(*lines, end("c", "interrupted"), ("d", sent)).states
    assert [*states.values()] == ["finished", "dead", "stopped", "up", "unknown"]


def test_a_coordinator_needs_no_stop_and_has_its_star(figures):
    hub = "coordinator", schema.RoundFinished(round=1, iterations=20)
    begun = "", schema.RunStarted(config={"algorithm": "md-gan"}, versions={})
    shown = figures(begun, *UP, hub, end("a"), end("b")).overlay().drawing
    assert (shown.nodes[0].id, shown.nodes[0].state) == ("coordinator", "finished")
    assert shown.links == [(0, 1), (0, 2)]


def test_the_map_colors_by_score_and_widens_busy_edges(run):
    shown = figures_of(run).overlay().drawing
    assert [node.share for node in shown.nodes] == [0, 0, 1]  # the last one has diverged
    looks = dict(zip(shown.links, shown.looks, strict=True))
    assert looks[0, 1] > looks[1, 2] > looks[0, 2]


@pytest.mark.parametrize("family", ["ring", "complete", "torus", "star", "barabasi-albert"])
@pytest.mark.parametrize("count", [9, 100])
def test_labels_on_the_map_cover_nothing(run, family, count):
    overlay = generate(family, count, np.random.default_rng(0))
    shown = nodes_map(overlay, summarise(run), {"7": "dead"}, Counter())
    labels = [node.label for node in shown.nodes if node.label]
    assert len(labels) >= 9
    assert len(shown.links) <= max(2 * count, CROWD_SHOWN)
    assert all(0 < one.x < SIDE and 0 < one.y < SIDE for one in labels)
    for one, other in combinations(labels, 2):
        assert abs(one.y - other.y) >= 12 or abs(one.x - other.x) >= 3.5 * len(
            one.text + other.text
        )


def test_simulated_faults_are_in_the_lanes_and_behind_the_curves(figures):
    cut = [
        ("a", schema.FaultInjected(fault="cut", peer="b", detail=turn))
        for turn in ("begins", "ends")
    ]
    scored = "a", schema.Scores(round=1, iterations=20, fid=9, samples=5)
    trained = "a", schema.RoundFinished(round=1, iterations=20)
    found = figures(*UP, *cut, ("a", schema.PeerSuspected(peer="b")), scored, trained)
    lanes = found.incidents().by_time
    assert lanes.faults == [("a", "cut", (2, 3)), ("b", "cut", (2, 3))]
    assert lanes.incidents == [("suspected", "b", 4)]
    assert found.charts()[0].by_time.faults == [(2, 3)]


def test_only_the_most_affected_nodes_get_a_lane(figures):
    doubts = [("a", schema.PeerSuspected(peer=str(n))) for n in (*range(LANES_MAX + 5), 44)]
    lives = figures(*doubts).incidents().drawing.lives
    assert (len(lives), "44" in lives) == (LANES_MAX, True)


def test_a_run_without_troubles_or_weights_has_no_such_figures(figures):
    found = figures(*UP, end("a"), ("b", schema.PeerLost(peer="a", reason="disconnected")))
    assert (found.incidents(), found.exchanges(), found.mixing()) == (None, None, [])


def test_mixing_has_its_influence_and_distances(run, write):
    config = {"algorithm": "gossip", "nodes": 2}
    vector = {"round": 1, "nets": ["G", "D"], "exchange": "a.1"}
    lines = [
        ("", schema.RunStarted(config=config, versions={})),
        ("a", schema.VectorSent(peer="b", bytes=1, **vector)),
        ("b", schema.VectorMixed(peer="a", weight=0.25, **vector)),
        *((node, schema.RoundFinished(round=1, iterations=20)) for node in "ab"),
        ("", schema.Consensus(round=1, g=1.0, d=2.0)),
    ]
    run.events.unlink()
    write(run.events, lines)
    [section] = figures_of(run).mixing()
    influence, _, distance = (one.drawing for one in section.figures)
    assert section.title == "generators and discriminators"
    assert influence.values == [[100, 0], [25, 75]]
    assert distance.series[0].points == [(20, 2, 2, 2)]


PNG = png_sheet(np.zeros((2, 1, 8, 8), np.float32), 2)


@pytest.fixture
def data_of(tmp_path, write):
    def read(lines):
        write(tmp_path / "log", lines)
        summarise(tmp_path / "log", data := ReportData())
        return data

    return read


def saved(node, iterations, path="a.png"):
    return node, SamplesSaved(path=path, iterations=iterations, count=2, columns=2)


def test_the_first_and_last_nodes_and_moments_are_shown(data_of, tmp_path):
    (tmp_path / "a.png").write_bytes(PNG)
    rows = data_of([saved(n, at) for n in ("2", "3", "10") for at in range(1, 31)]).samples(
        tmp_path
    )
    assert (len(rows), min(rows), max(rows), [*rows[1]]) == (10, 1, 30, ["2", "10"])
    assert rows[30]["10"].startswith("data:image/png;base64,")


def test_nodes_that_save_by_time_show_their_latest_images(data_of, tmp_path):
    (tmp_path / "a.png").write_bytes(PNG)
    rows = data_of([saved("a", 3), saved("b", 4)]).samples(tmp_path)
    assert [[*map(bool, row.values())] for row in rows.values()] == [[True, False], [True, True]]


@pytest.mark.parametrize("path", ["../a.png", "link.png", "text.png", "big.png", "none.png", "\0"])
def test_only_small_png_files_of_the_run_are_embedded(path, data_of, tmp_path, monkeypatch):
    (run := tmp_path / "run").mkdir()
    (tmp_path / "a.png").write_bytes(PNG)
    (run / "link.png").symlink_to(tmp_path / "a.png")
    (run / "text.png").write_text("a secret " * 9)
    (run / "big.png").write_bytes(PNG + bytes(9000))
    monkeypatch.setattr("p2pgan.views.report.figures.BYTES_MAX", 9000)
    assert data_of([saved("a", 1, path)]).samples(run) == {}


def test_the_values_of_charts_and_links_are_in_tables(run):
    figures = figures_of(run)
    assert figures.charts()[0].values[0] == ["mean", "20", "20.0", "10.0 to 30.0"]
    assert figures.links()[0] == ["a → b", "2", "2", "0", "200 B"]
