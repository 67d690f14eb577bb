"""Records as tables of numbers."""

from pathlib import Path

import networkx as nx
import pytest

from p2pgan.dashboard.state.timeline import (
    BEFORE,
    DISCARDED,
    DROPPED,
    RECEIVED,
    SENT,
    WHOLE_MAX,
    Rows,
    Timeline,
    thinned,
)
from p2pgan.overlay.graph import Overlay
from p2pgan.record.schema import (
    NodeStarted,
    PeerJoined,
    Record,
    RoundFinished,
    RunStarted,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.types import NETS


def test_a_moment_says_exactly_which_records_it_has(say):
    """Records of one instant too: who has seen some of them is sent the others."""
    run = Timeline(Path())
    for node in "abcd":
        run.add(say(node, NodeStarted(), 5.0))
    moments = [run.at_s(record) for record in range(4)]
    assert [run.number_at(at_s) for at_s in moments] == [1, 2, 3, 4]
    assert moments[-1] == run.end_s == pytest.approx(0, abs=1e-6)
    assert run.number_at(0.0) == 0


def test_daemons_are_on_the_wall_clock_and_simulators_on_their_own(say):
    daemons, simulator = Timeline(Path()), Timeline(Path())
    late = say("b", NodeStarted(), 3.0)
    for run, first in (
        (daemons, say("a", NodeStarted(), 1.0)),
        (simulator, say("", RunStarted(config={}, versions={}), 1.0)),
    ):
        run.add(first)
        run.add(Record(**{name: getattr(late, name) for name in late.__struct_fields__}))
        assert run.end_s == pytest.approx(2.0)


def test_a_simulation_that_is_taken_up_again_goes_on_where_it_was(say):
    run = Timeline(Path())
    started = RunStarted(config={}, versions={})
    for body, time_s in ((started, 1), (NodeStarted(), 9), (started, 2), (NodeStarted(), 5)):
        run.add(say("", body, time_s))
    assert run.end_s == pytest.approx(8 + 3)


def test_nodes_and_edges_come_in_the_order_in_which_they_are_named(say):
    run = Timeline(Path(), Overlay("two", nx.Graph([("b", "a")])))
    run.add(say("a", PeerJoined(peer="b")))
    run.add(say("c", NodeStarted()))  # says nothing that has a number
    run.add(say("a", PeerJoined(peer="c")))
    assert run.nodes == ["b", "a", "c"]
    assert [run.known(count) for count in range(4)] == [2, 2, 3, 3]
    assert run.links.between(BEFORE, 9).tolist() == [(BEFORE, 0, 1), (2, 1, 2)]


def test_a_drop_is_on_the_way_from_whoever_sent_it(say):
    run = Timeline(Path())
    fields = {"round": 1, "nets": list(NETS)}
    for node, body in (
        ("a", VectorSent(peer="b", exchange="1", bytes=9, **fields)),
        ("a", VectorDropped(peer="b", exchange="1", reason="link is down", **fields)),
        ("a", VectorSent(peer="b", exchange="2", bytes=9, **fields)),
        ("b", VectorReceived(peer="a", exchange="2", bytes=9, **fields)),
        ("b", VectorDropped(peer="a", exchange="2", reason="too old", **fields)),
    ):
        run.add(say(node, body))
    rows = run.vectors.between(0, 9)
    assert {(sender, receiver) for sender, receiver in rows[["sender", "receiver"]].tolist()} == {
        (0, 1)
    }
    assert rows["step"].tolist() == [SENT, DROPPED, SENT, RECEIVED, DISCARDED]


def test_a_peer_may_name_any_round_and_networks(say):
    """It is in the log of whoever got its vector."""
    run = Timeline(Path())
    fields = {"peer": "a", "round": 2**62, "nets": ["G"], "exchange": "a.0.1"}
    run.add(say("b", VectorReceived(bytes=2**62, **fields)))
    run.add(say("b", VectorMixed(staleness_rounds=5 - 2**62, **fields)))
    run.add(say("b", VectorDropped(reason="nets", **fields | {"nets": ["D", "G", "G"]})))
    run.add(say("a", RoundFinished(round=2**62, iterations=1)))
    assert run.vectors.between(0, 9)["bytes"][0] == WHOLE_MAX
    assert run.vectors.between(0, 9)["nets"].tolist() == [1, 1, 3]
    assert run.rounds.between(0, 9)["round"].tolist() == [WHOLE_MAX]


def test_rows_are_found_by_their_records():
    rows = Rows(value="f8")
    for record in (0, 0, 3, 7):
        rows.add((record, record / 2))
    assert rows.between(0, 7)["value"].tolist() == [0, 0, 1.5]
    rows.add((9, 4.5))
    assert rows.between(3, 100)["record"].tolist() == [3, 7, 9]
    assert len(rows.between(4, 7)) == 0


def test_a_table_grows_beyond_its_first_size():
    rows = Rows(value="i4")
    for record in range(5000):
        rows.add((record, -record))
        if record % 700 == 0:
            rows.settle()
    assert rows.between(0, 5000)["value"].tolist() == [-record for record in range(5000)]


@pytest.mark.parametrize(("count", "most"), [(0, 5), (3, 5), (5, 5), (1000, 5)])
def test_places_are_thinned_evenly(count, most):
    places = list(thinned(count, most))
    assert len(places) == min(count, most)
    assert places == sorted(set(places))
    assert all(0 <= place < count for place in places)
