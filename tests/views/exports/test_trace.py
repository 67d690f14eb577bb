"""The timeline keeps the rules of the Trace Event Format, which its readers do not tell of: what
breaks them is silently left out.

Records of the run (`tests/views/conftest.py`) are a second apart, from 0.
"""

import json
from collections import defaultdict
from typing import Any

import pytest

from p2pgan.record.schema import (
    NodeStarted,
    PeerSuspected,
    RoundFinished,
    RunStarted,
    Scores,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.views.exports.trace import FID, MARK_US, MARKS, NODES, write_trace

Event = dict[str, Any]

NEEDED = {
    "X": {"name", "ts", "dur", "pid", "tid", "args"},
    "i": {"name", "ts", "pid", "tid", "s", "args"},
    "s": {"name", "cat", "id", "ts", "pid", "tid"},
    "f": {"name", "cat", "id", "ts", "pid", "tid", "bp"},
    "C": {"name", "ts", "pid", "args"},
    "M": {"name", "pid", "args"},
}
"""Fields of an event, by its phase; names of lanes also have a `tid`."""


def events_of(run, path):
    count = write_trace(run, path)
    events = json.loads(path.read_bytes())["traceEvents"]
    assert len(events) == count
    check(events)
    return events


def check(events):
    """Types, slices that follow each other in every lane, and arrows with two ends on slices."""
    lanes = defaultdict(list)
    ends = defaultdict(dict)
    for event in events:
        phase = event["ph"]
        assert event.keys() - {"ph", *(["tid"] if phase == "M" else [])} == NEEDED[phase], event
        assert all(type(event[key]) is int for key in {"ts", "dur", "pid", "tid", "id"} & {*event})
        assert event.get("ts", 0) >= 0
        if phase == "X":
            before = lanes[event["tid"]]
            assert event["dur"] > 0
            assert not before or event["ts"] >= before[-1][1], "slices overlap"
            before.append((event["ts"], event["ts"] + event["dur"]))
        elif phase == "C":
            assert all(type(value) is float for value in event["args"].values())
        elif phase in "sf":
            assert phase not in ends[event["id"]]
            ends[event["id"]][phase] = event
    for arrow in ends.values():
        assert arrow["s"]["ts"] < arrow["f"]["ts"]
        for end in arrow.values():
            assert any(start <= end["ts"] < stop for start, stop in lanes[end["tid"]])
    named = {e["tid"] for e in events if e["name"] == "thread_name"}
    assert named >= {event["tid"] for event in events if "tid" in event}


def named(events, phase):
    return [(event["name"], event["ts"] / 1e6) for event in events if event["ph"] == phase]


def test_vectors_leave_marks_and_arrows(run, tmp_path):
    events = events_of(run, tmp_path / "trace.json")
    marks = [(name, at_s) for name, at_s in named(events, "X") if name in MARKS.values()]
    assert marks[:6] == [
        ("send", 5.0),
        ("receive", 6.0),
        ("mix", 7.0),
        ("send", 8.0),
        ("receive", 9.0),
        ("drop", 10.0),
    ]
    middle_s = MARK_US / 2e6
    arrows = [at_s - middle_s for _, at_s in named(events, "s")]
    assert arrows == pytest.approx([5.0, 6.0, 8.0, 9.0, 18.0, 19.0, 21.0])


def test_people_read_of_peers_and_of_the_end(run, tmp_path):
    moments = dict(named(events_of(run, tmp_path / "trace.json"), "i"))
    assert moments["node c died or is cut off"] == 32.0
    assert moments["finished after 40 iterations"] == 33.0


def test_scores_are_counters(run, tmp_path):
    """A generator that has diverged has none."""
    events = events_of(run, tmp_path / "trace.json")
    found = [e for e in events if e["ph"] == "C" and e["pid"] == FID]
    assert [event["name"][-1] for event in found] == ["a", "b", "c", "a", "b"]
    assert [event["args"]["fid"] for event in found] == [10.0, 20.0, 30.0, 10.0, 10.0]


@pytest.mark.parametrize("time", [None, "virtual"])
def test_work_follows_work(run, tmp_path, write, time):
    """Rounds tell how long they took, scores only when they were there. Who was away has not
    trained meanwhile, whatever the record says. In virtual time scoring takes none."""
    run.events.unlink()
    finished = RoundFinished(round=1, iterations=20, train_s=1.5, exchange_s=0.25)
    scores = Scores(round=1, iterations=20, fid=3.0, ms=1.0, samples=5)
    start = [("", RunStarted(config={}, versions={}, time=time)), ("a", NodeStarted())]
    lives = [("a", finished), ("a", scores), ("a", NodeStarted()), ("a", finished)]
    write(run.events, [*start, ("b", PeerSuspected(peer="a")), *lives])
    work = [
        (e["name"], e["ts"] / 1e6, e["dur"] / 1e6)
        for e in events_of(run, tmp_path / "trace.json")
        if e["ph"] == "X"
    ]
    if time == "virtual":  # in which all of it happens at 0
        assert work == []
    else:
        assert work == [
            ("train", 1.25, 1.5),
            ("exchange", 2.75, 0.25),
            ("score", 3.0, 1.0),
            ("train", 5.0, 0.75),
            ("exchange", 5.75, 0.25),
        ]


def test_arrows_never_lead_back(run, tmp_path, write):
    """In virtual time all can happen at one moment, and on two machines before its cause."""
    run.events.unlink()
    vector = {"round": 1, "nets": ["G"], "bytes": 1}
    lines = [("", RunStarted(config={}, versions={}, time="virtual"))]
    for exchange in ("e", "f"):
        lines += [
            ("a", VectorSent(peer="b", exchange=exchange, **vector)),
            ("b", VectorReceived(peer="a", exchange=exchange, **vector)),
            ("b", VectorMixed(peer="a", exchange=exchange, **vector)),
        ]
    write(run.events, lines)
    events = events_of(run, tmp_path / "trace.json")
    assert len(named(events, "f")) == 4


def test_a_copy_does_not_end_the_way_of_its_vector(run, tmp_path, write):
    """Nor does an arrow end on what else happens at that moment."""
    run.events.unlink()
    vector = {"round": 1, "nets": ["G"], "exchange": "e"}
    lines = [
        ("", RunStarted(config={}, versions={}, time="virtual")),
        ("a", VectorSent(peer="b", bytes=1, **vector)),
        ("b", PeerSuspected(peer="a")),
        ("b", VectorReceived(peer="a", bytes=1, **vector)),
        ("b", VectorDropped(peer="a", reason="repeated", **vector)),
        ("b", VectorMixed(peer="a", **vector)),
    ]
    write(run.events, lines)
    events = events_of(run, tmp_path / "trace.json")
    marks = {e["ts"] + MARK_US // 2: e["name"] for e in events if e["ph"] == "X" and e["tid"] > 11}
    assert [marks[e["ts"]] for e in events if e["ph"] == "f"] == ["receive", "drop", "mix"]
    (suspicion,) = [e["ts"] for e in events if e["ph"] == "i"]
    assert suspicion < min(marks)


def test_lanes_stand_in_the_order_of_names(run, tmp_path, write):
    run.events.unlink()
    write(run.events, [(node, NodeStarted()) for node in ("10", "9")])
    events = events_of(run, tmp_path / "trace.json")
    names = {e["tid"]: e["args"]["name"] for e in events if e["name"] == "thread_name"}
    order = {e["args"]["sort_index"]: e["tid"] for e in events if e["name"] == "thread_sort_index"}
    shown = [names[order[place]] for place in sorted(order)]
    assert shown == ["node 9", "node 9, peers", "node 10", "node 10, peers"]
    assert {event["pid"] for event in events if "tid" in event} == {NODES}
