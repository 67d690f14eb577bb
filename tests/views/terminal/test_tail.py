"""Records as lines, chosen by node and kind, and as they come."""

from datetime import UTC, datetime

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.reader import read
from p2pgan.record.schema import (
    Body,
    NodeStarted,
    PeerJoined,
    PeerRefused,
    Record,
    RoundFinished,
    RunStarted,
    Unknown,
    VectorMixed,
    VectorSent,
    kind_of,
)
from p2pgan.views.terminal.tail import FOLLOW_EVERY_S, Filter, Since, follow, last_records, line_of

ALL = Filter()


def record(body, node="n3", kind=""):
    return Record(
        schema="1.0",
        kind=kind_of(type(body)) if isinstance(body, Body) else kind,
        run="r",
        node=node,
        seq=0,
        wall=datetime(2031, 5, 6, 7, 8, 9, 12345, tzinfo=UTC),
        time_s=1.0,
        clock=0,
        body=body,
    )


@pytest.mark.parametrize(
    ("body", "line"),
    [
        (
            VectorSent(peer="n4", round=2, nets=["G", "D"], exchange="x-1", bytes=2048),
            "vector_sent      peer=n4 round=2 nets=G+D exchange=x-1 bytes=2.0kB",
        ),
        (
            VectorMixed(
                peer="n4", round=2, nets=["G"], exchange="x", staleness_rounds=-1, weight=1 / 3
            ),
            "vector_mixed     peer=n4 round=2 nets=G exchange=x staleness_rounds=-1 weight=0.3333",
        ),
        (
            PeerRefused(peer="\x1b[2Jz", reason="another run", by="us"),
            'peer_refused     peer=\\x1b[2Jz reason="another run" by=us',
        ),
        (
            RunStarted(config={"a": 1, "b": {}}, versions={}),
            "run_started      config={2 keys} versions={0 keys}",
        ),
        (
            RoundFinished(round=1, iterations=20, loss_g=float("nan")),
            "round_finished   round=1 iterations=20 loss_g=-",
        ),
        (NodeStarted(), "node_started"),
        (PeerJoined(peer=""), 'peer_joined      peer=""'),
    ],
)
def test_a_record_is_one_line(body, line):
    assert line_of(record(body)) == f"07:08:09.012 n3       {line}"


def test_a_record_of_the_run_has_a_dash_for_its_node():
    assert line_of(record(PeerJoined(peer="x"), node="")).startswith("07:08:09.012 -        peer")


def test_an_unknown_kind_is_shown_with_what_it_has():
    body = Unknown(raw={"schema": "1.9", "kind": "peer_married", "node": "n3", "to\n": "n4"})
    assert line_of(record(body, kind="peer_married")).endswith("peer_married     to\\n=n4")


def test_last_records(run):
    everything = list(read(run.events))
    assert last_records(run, ALL, 0)[0] == everything
    assert last_records(run, ALL, 3)[0] == everything[-3:]
    assert last_records(run, ALL, 1000)[0] == everything


def test_records_are_chosen_by_node_and_kind(run):
    wanted = Filter(nodes=frozenset("ac"), kinds=frozenset({"vector_sent", "scores"}))
    assert [(r.node, r.kind) for r in last_records(run, wanted, 0)[0]] == [
        ("a", "vector_sent"),
        ("a", "scores"),
        ("c", "scores"),
        ("a", "vector_sent"),
        ("c", "vector_sent"),
        ("a", "scores"),
        ("c", "scores"),
    ]


def chosen(run, **wanted):
    records, _ = last_records(run, Filter(**wanted), 0)
    return [(record.node, record.kind) for record in records]


def test_records_are_chosen_by_peer_and_exchange(run):
    assert chosen(run, peers=frozenset({"z", "c"})) == [
        ("b", "vector_sent"),
        ("a", "peer_refused"),
        ("b", "peer_lost"),
    ]
    of_one = chosen(run, exchange="c2")
    assert of_one == [("c", "vector_sent"), ("c", "vector_dropped")]


def test_a_round_begins_for_each_node_by_itself(run):
    """Scores of the first round come after it, so they are of the second."""
    kinds = frozenset({"round_finished", "vector_sent"})
    assert chosen(run, since=Since.parsed("round:2"), kinds=kinds) == [
        *[("a", "vector_sent"), ("c", "vector_sent"), ("b", "vector_sent")],
        *[(node, "round_finished") for node in "abc"],
    ]
    assert chosen(run, since=Since.parsed("round:3"), kinds=kinds) == []


def test_records_since_a_time(run):
    """A second apart, from 07:08:09 on."""
    everything = len(chosen(run))
    assert len(chosen(run, since=Since.parsed("0s"))) == everything
    assert len(chosen(run, since=Since.parsed("3s"))) == everything - 3
    assert len(chosen(run, since=Since.parsed("0.05m"))) == everything - 3
    assert len(chosen(run, since=Since.parsed("07:08:12"))) == everything - 3
    assert chosen(run, since=Since.parsed("07:30")) == []


@pytest.mark.parametrize(
    "text", ["", "12", "12x", "round", "round:-1", "25:00", "7:08", "tomorrow"]
)
def test_what_is_no_time_is_an_error(text):
    with pytest.raises(RecordError, match="--since"):
        Since.parsed(text)


def test_names_that_do_not_exist_are_errors(run):
    with pytest.raises(RecordError, match=r"`vector_send` - at --kind .*`vector_sent`\?"):
        Filter(kinds=frozenset({"vector_send"}))
    with pytest.raises(RecordError, match=r"\(`a`, `b`, `c`\), got `d` - at --node"):
        last_records(run, Filter(nodes=frozenset("d")), 1)


def test_following_shows_what_is_there_then_what_comes(run, lines, write):
    """Also from a node that joins later; the clock of the test writes instead of waiting."""
    writes = iter(
        [
            lambda: write(run.node_events("late"), [("late", NodeStarted())] * 2),
            lambda: write(run.events, [("a", PeerJoined(peer="late"))]),
        ]
    )
    waits = []

    def sleep(seconds):
        waits.append(seconds)
        next(writes)()

    looks = follow(run, Filter(kinds=frozenset({"node_started", "peer_joined"})), sleep)
    shown = [[(r.node, r.kind) for r in next(looks)[0]] for _ in range(5)]
    assert shown == [
        [("a", "node_started"), ("b", "node_started"), ("c", "node_started")],
        [],
        [("late", "node_started")] * 2,
        [],
        [("a", "peer_joined")],
    ]
    assert waits == [FOLLOW_EVERY_S] * 2


def test_following_a_single_log_in_the_order_of_time(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, [("b", NodeStarted()), ("a", NodeStarted())])
    assert [r.node for r in next(follow(path, ALL, lambda _: None))[0]] == ["b", "a"]
