"""The story of one node, in its own words and in those of others."""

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
from p2pgan.views.terminal.story import story_lines, story_of, way_of, way_text

VECTOR = {"round": 1, "nets": ["G"], "bytes": 50}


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
    fields = {"round": 1, "nets": ["G"]}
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


def test_a_vector_that_was_mixed(run):
    way = way_of(run, "a2")
    assert (way.sender, way.receiver, way.fate, way.reason) == ("a", "b", "mixed", None)
    assert [(step.node, step.after_s, step.told) for step in way.steps] == [
        ("a", 0, "sent G+D to `b`, 100 B"),
        ("b", 1, "received G+D from `a`"),
        ("b", 2, "mixed G+D of `a`, 2 rounds old"),
    ]
    assert way_text(way, {}).splitlines() == [
        "a2, from `a` to `b`",
        "mixed by `b`",
        "",
        "07:08:27.000    +0.000 s  a     sent G+D to `b`, 100 B",
        "07:08:28.000    +1.000 s  b     received G+D from `a`",
        "07:08:29.000    +2.000 s  b     mixed G+D of `a`, 2 rounds old",
    ]


@pytest.mark.parametrize(
    ("exchange", "fate", "reason", "told"),
    [
        ("b1", "discarded", "too old", "received by `c`, but discarded"),
        ("c2", "dropped", "link is down", "never accepted by `a`"),
        ("b2", "on_way", None, "still in flight"),
    ],
)
def test_a_vector_that_was_not(run, exchange, fate, reason, told):
    way = way_of(run, exchange)
    assert (way.fate, way.reason, way.disagreed) == (fate, reason, False)
    text = way_text(way, {"too old": "it took too long"})
    assert told in text
    assert ("reason: too old: it took too long" in text) == (reason == "too old")


def test_both_ends_may_disagree(run, write):
    """The receiver's word counts, and the reader hears of it."""
    lost = VectorDropped(peer="b", round=2, nets=["G", "D"], exchange="a2", reason="peer_lost")
    write(run.node_events("a"), [("a", lost)])
    way = way_of(run, "a2")
    assert (way.fate, way.reason, way.disagreed) == ("mixed", None, True)
    assert "`a` logged it as dropped" in way_text(way, {})


def test_what_is_not_recorded_one_by_one_was_refused(run, write):
    fields = {"round": 1, "nets": [], "exchange": "w.1.7", "purpose": "feedback"}
    refused = VectorDropped(peer="w", reason="positions", **fields)
    write(run.node_events("hub"), [("hub", refused)])
    way = way_of(run, "w.1.7")
    assert (way.sender, way.receiver, way.fate, way.reason) == ("w", "hub", "refused", "positions")


def test_an_unknown_id_is_an_error_with_the_nearest(run):
    with pytest.raises(RecordError, match=r"got `b3` - at EXCHANGE \(hint: did you mean `b1`\?"):
        way_of(run, "b3")
    with pytest.raises(RecordError, match=r"\(hint: list ids with `p2pgan logs tail "):
        way_of(run, "x")


def test_a_suggested_id_is_quoted_for_the_shell(tmp_path, write):
    path = tmp_path / "events.jsonl"
    write(path, [("a", VectorSent(peer="b", exchange="1.G.a>b", **VECTOR))])
    with pytest.raises(RecordError, match=r"did you mean `'1\.G\.a>b'`"):
        way_of(path, "1.G.a")  # what a shell leaves of it
