"""The story of one node, in its own words and in those of others."""

from typing import Any

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    PeerDegraded,
    PeerJoined,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
    RoundFinished,
    RunStarted,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.views.terminal.story import story_lines, story_of

VECTOR: dict[str, Any] = {"round": 1, "nets": ["G"], "bytes": 50}


def text_of(log, node):
    return [line for line, _ in story_lines(story_of(log, node))]


def test_a_node_that_died_and_came_back(tmp_path, write):
    path = tmp_path / "events.jsonl"
    lost = PeerLost(peer="a", reason="disconnected")
    write(
        path,
        [
            ("a", NodeStarted(pid=7)),
            ("a", PeerJoined(peer="b")),
            ("a", PeerJoined(peer="c")),
            ("a", VectorSent(peer="b", exchange="a.1.1", **VECTOR)),
            ("b", VectorReceived(peer="a", exchange="a.1.1", **VECTOR)),
            ("a", RoundFinished(round=1, iterations=20)),
            ("a", RoundFinished(round=2, iterations=40)),
            *[("b", lost), ("c", lost)],
            *[("c", PeerSuspected(peer="a")), ("b", PeerSuspected(peer="a", by="c"))],
            ("a", RunStarted(config={}, versions={}, is_anew=True)),
            ("a", NodeStarted(pid=8)),
            ("b", PeerRecovered(peer="a", state="suspect")),
            ("a", RoundFinished(round=1, iterations=20)),
            ("a", NodeStopped(reason="finished", iterations=20, rounds=1)),
        ],
    )
    assert text_of(path, "a") == [
        "node a of run trial: 1 round, 20 iterations, finished",
        "",
        "07:08:09.000  started, process 7",
        "07:08:10.000  met `b` and `c`",
        "07:08:12.000  rounds 1 to 2, 1 sent",
        "07:08:16.000  lost the connection to `b` and `c`",
        "07:08:18.000  stopped answering `b` and `c`",
        "07:08:20.000  no checkpoint to resume from: the run starts over",
        "07:08:21.000  started, process 8: it had died",
        "07:08:22.000  answered `b` again",
        "07:08:23.000  round 1",
        "07:08:24.000  finished after 20 iterations",
        "",
        "exchanged with  sent  arrived  received  used  bytes",
        "b                  1        1         0     0   50 B",
    ]


def test_scores_and_partners(run):
    lines = text_of(run, "b")
    assert lines[1] == "FID 10.0, MS 2.00, scored by `digits`"
    assert any("FID 20.0 → 10.0" in line for line in lines)
    assert lines[-2].split() == ["a", "1", "0", "2", "2", "300", "B"]
    assert lines[-1].split() == ["c", "1", "1", "0", "0", "100", "B"]
    assert text_of(run, "c")[-2:] == ["dropped 1: link is down", "discarded 1: too old"]


def test_dropped_and_discarded_are_what_the_summary_calls_so(tmp_path, write):
    """A second copy is neither, and what both ends say of one vector counts once."""
    path = tmp_path / "events.jsonl"
    fields: dict[str, Any] = {"round": 1, "nets": ["G"]}
    write(
        path,
        [
            ("b", VectorSent(peer="a", exchange="b.1.1", **VECTOR)),
            ("a", VectorReceived(peer="b", exchange="b.1.1", **VECTOR)),
            ("a", VectorDropped(peer="b", exchange="b.1.1", reason="repeated", **fields)),
            ("a", VectorDropped(peer="b", exchange="b.1.1", reason="superseded", **fields)),
            ("b", VectorDropped(peer="a", exchange="b.1.1", reason="superseded", **fields)),
            ("b", VectorSent(peer="a", exchange="b.1.2", **VECTOR)),
            ("a", VectorReceived(peer="b", exchange="b.1.2", **VECTOR)),
            ("a", VectorMixed(peer="b", exchange="b.1.2", weight=0.5, **fields)),
            ("a", VectorSent(peer="b", exchange="a.1.1", **VECTOR)),
            ("a", VectorDropped(peer="b", exchange="a.1.1", reason="peer_lost", **fields)),
        ],
    )
    lines = text_of(path, "a")
    assert lines[2].endswith("1 sent, 2 received, 1 discarded, 1 dropped")
    assert lines[-2:] == ["dropped 1: peer_lost", "discarded 1: superseded"]


def test_a_name_cannot_break_a_line(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, [("a", PeerJoined(peer="{}\x1b[2J\n")), ("a", PeerJoined(peer="{0}"))])
    (line,) = [line for line in text_of(path, "a") if "met" in line]
    assert line.endswith("met `{0}` and `{}\\x1b[2J\\n`")


def test_an_unknown_node_is_an_error(run):
    with pytest.raises(RecordError, match=r"\(`a`, `b`, `c`\), got `d` - at ID"):
        story_of(run, "d")


def test_a_story_tells_who_doubted_or_refused_whom(tmp_path, write):
    lines = [
        ("a", PeerSuspected(peer="b")),
        ("a", PeerRecovered(peer="b", state="suspect")),
        ("c", PeerDegraded(peer="a", is_degraded=True)),
        ("d", PeerDegraded(peer="a", is_degraded=False)),
        ("e", PeerRefused(peer="a", reason="busy day", by="us")),
        ("f", PeerRefused(peer="a", reason="leaving", by="us")),
        ("g", PeerRefused(peer="a", reason="busy day", by="them")),
    ]
    write(path := tmp_path / "events.jsonl", lines)
    assert [chapter.text() for chapter in story_of(path, "a").chapters] == [
        "`b` stopped answering",
        "`b` answered again",
        "seen to be stuck by `c`",
        "refused by `e`: busy day",
    ]
