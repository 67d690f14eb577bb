"""Vectors counted by edge and node, on the run of `conftest.py`."""

from collections import Counter

import numpy as np
import numpy.testing as npt
import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.record.schema import VectorDropped, VectorReceived, VectorSent
from p2pgan.views.vectors.exchanges import matrix_of, tally


def test_the_matrix_counts_what_arrived(run):
    matrix = matrix_of(tally(run).edges(), "count", tally(run).nodes())
    assert tally(run).nodes() == ["a", "b", "c"]
    npt.assert_array_equal(matrix, [[0, 2, 0], [0, 0, 1], [0, 0, 0]])


def test_the_matrix_of_bytes(run):
    npt.assert_array_equal(
        matrix_of(tally(run).edges(), "bytes", tally(run).nodes()),
        [[0, 200, 0], [0, 0, 100], [0, 0, 0]],
    )


def test_the_matrix_of_staleness_is_a_mean_over_what_was_mixed(run):
    nan = np.nan
    npt.assert_array_equal(
        matrix_of(tally(run).edges(), "staleness", tally(run).nodes()),
        [[nan, 1, nan], [nan, nan, nan], [nan, nan, nan]],
    )


@pytest.mark.parametrize(("nets", "sent"), [(None, 5), ("G", 5), ("D", 4), ("both", 4)], ids=str)
def test_networks_select_vectors(run, nets, sent):
    counted = tally(run, nets)
    assert sum(edge.sent for edge in counted.edges()) == sent
    assert counted.nodes() == ["a", "b", "c"]


def test_a_row_for_each_edge(run):
    rows = {(edge.sender, edge.receiver): edge for edge in tally(run).edges()}
    assert list(rows) == [("a", "b"), ("b", "a"), ("b", "c"), ("c", "a")]
    assert {
        key: (edge.sent, edge.received, edge.mixed, edge.dropped, edge.bytes_sent)
        for key, edge in rows.items()
    } == {
        ("a", "b"): (2, 2, 2, 0, 200),
        ("b", "a"): (1, 0, 0, 0, 100),
        ("b", "c"): (1, 1, 0, 0, 100),
        ("c", "a"): (1, 0, 0, 1, 40),
    }
    assert rows["b", "c"].discarded == 1
    assert rows["b", "a"].on_way == 1
    assert rows["a", "b"].staleness_rounds == 1
    assert rows["b", "c"].staleness_rounds is None


def test_a_row_for_each_node(run):
    rows = [
        (
            row.node,
            (row.sent, row.received, row.mixed, row.dropped_out, row.dropped_in),
            (row.bytes_sent, row.bytes_received, row.partners),
        )
        for row in tally(run).node_traffic()
    ]
    assert rows == [
        ("a", (2, 0, 0, 0, 1), (200, 0, 1)),
        ("b", (2, 2, 2, 0, 0), (200, 200, 3 - 1)),
        ("c", (1, 1, 0, 1, 0), (40, 100, 2)),
    ]


def test_drops_are_counted_by_reason(run):
    assert tally(run).reasons == Counter({"link is down": 1})
    assert tally(run).discarded == Counter({"too old": 1})


def test_only_vectors_of_some_rounds(run):
    """A round is that of the sender, so that all records of a vector count or none does."""
    counted = tally(run, rounds=range(2, 3))
    assert [(edge.sender, edge.receiver, edge.sent) for edge in counted.edges()] == [
        ("a", "b", 1),
        ("b", "a", 1),
        ("c", "a", 1),
    ]
    assert counted.discarded == Counter()


def test_what_is_not_recorded_one_by_one_has_refusals_of_its_own(tmp_path, write):
    """Both ends write of them, and nobody says that they were sent."""
    fields = {"round": 1, "nets": [], "exchange": "w.1.7", "purpose": "feedback"}
    path = tmp_path / "events.jsonl"
    write(
        path,
        [
            ("coordinator", VectorDropped(peer="w", reason="positions", **fields)),
            ("w", VectorDropped(peer="coordinator", reason="positions", **fields)),
        ],
    )
    counted = tally(path)
    assert counted.edges() == []
    assert counted.refused == Counter({("feedback", "positions"): 1})


def test_the_log_of_one_node_knows_its_own_side(tmp_path, lines, write):
    path = tmp_path / "events.jsonl"
    write(path, [line for line in lines if line[0] == "b"])
    matrix = matrix_of(tally(path).edges(), "count", tally(path).nodes())
    assert tally(path).nodes() == ["a", "b", "c"]
    npt.assert_array_equal(matrix, [[0, 2, 0], [0, 0, 0], [0, 0, 0]])


@pytest.mark.slow
@given(data=st.data())
def test_counting_equals_a_loop_over_the_list(tmp_path_factory, write, data):
    """Any history in which each vector is received, dropped at either end, or left hanging."""
    node = st.sampled_from(["n1", "n2", "n10"])
    history = data.draw(
        st.lists(
            st.tuples(
                node, node, st.integers(0, 9), st.sampled_from(["received", "sent", "in", "out"])
            ),
            max_size=30,
        )
    )
    lines = []
    for index, (sender, receiver, size, fate) in enumerate(history):
        common = {"round": 1, "nets": ["G"], "exchange": f"e{index}"}
        lines.append((sender, VectorSent(peer=receiver, bytes=size, **common)))
        if fate == "received":
            lines.append((receiver, VectorReceived(peer=sender, bytes=size, **common)))
        elif fate == "in":
            lines.append((receiver, VectorDropped(peer=sender, reason="x", **common)))
        elif fate == "out":
            lines.append((sender, VectorDropped(peer=receiver, reason="x", **common)))
    path = tmp_path_factory.mktemp("log") / "events.jsonl"
    write(path, lines)
    counted = tally(path)
    for edge in counted.edges():
        same = [h for h in history if h[:2] == (edge.sender, edge.receiver)]
        assert edge.sent == len(same)
        assert edge.bytes_sent == sum(size for _, _, size, _ in same)
        assert edge.received == edge.held == sum(fate == "received" for *_, fate in same)
        assert edge.dropped == sum(fate in {"in", "out"} for *_, fate in same)
        assert edge.on_way == sum(fate == "sent" for *_, fate in same)
