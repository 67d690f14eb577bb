"""Who died, came back, was suspected or refused."""

import pytest

from p2pgan.record.schema import (
    CheckpointFailed,
    FaultInjected,
    NodeDegraded,
    NodeStarted,
    NodeStopped,
    PeerJoined,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
    RecordsDropped,
    RoundFinished,
    RunStarted,
    SumFailed,
)
from p2pgan.views.summary import RunState

UP = NodeStarted(pid=1)
END = NodeStopped(reason="finished", iterations=20, rounds=1)


@pytest.fixture
def troubles(tmp_path, write):
    """The troubles of a log of these lines, which are a second apart."""

    def of(*lines):
        (path := tmp_path / "events.jsonl").unlink(missing_ok=True)
        write(path, lines)
        return RunState.read(path).troubles

    return of


def gone(found):
    return [one.node for one in found.nodes() if one.is_gone]


def warned(found):
    return [(one.kind, one.nodes) for one in found.warnings()]


def test_who_ends_without_a_word_and_is_missed_may_be_only_out_of_reach(troubles):
    broken = PeerLost(peer="a", reason="disconnected")
    assert gone(troubles(("a", UP), ("b", UP), ("b", broken))) == []
    ended = troubles(("a", UP), ("b", UP), ("b", broken), ("b", END))
    assert (gone(ended), warned(ended)) == ([], [("silent", ["a"])])
    late = ("a", RoundFinished(round=1, iterations=20))
    assert gone(troubles(("a", UP), ("b", UP), ("b", broken), late)) == []
    left = PeerLost(peer="a", reason="left")
    assert gone(troubles(("a", UP), ("b", UP), ("b", left))) == []
    assert gone(troubles(("a", UP), ("b", UP))) == []


def test_who_is_started_again_has_died_unless_it_had_stopped(troubles):
    found = troubles(("a", UP), ("a", UP), ("a", END), ("b", UP), ("b", END), ("b", UP))
    (a, b) = found.nodes()
    assert (a.node, a.deaths, a.restarts, a.is_gone) == ("a", 1, 1, False)
    assert (b.node, b.deaths, b.restarts, b.is_gone) == ("b", 0, 1, False)
    assert warned(found) == [("restarted", ["a"])]


def test_a_crash_in_the_simulator_is_one_death(troubles):
    """It writes its faults in the node's name."""
    begins, ends = (FaultInjected(fault="crash", detail=when) for when in ("begins", "ends"))
    (a,) = troubles(("a", UP), ("a", begins), ("a", ends), ("a", UP), ("a", END)).nodes()
    assert (a.deaths, a.is_gone) == (1, False)
    (a,) = troubles(("a", UP), ("a", begins)).nodes()
    assert (a.deaths, a.is_gone) == (1, True)


def test_what_others_said_of_a_node(troubles):
    (a,) = troubles(
        ("c", PeerSuspected(peer="a")),
        ("b", PeerSuspected(peer="a", by="c")),
        ("b", PeerRecovered(peer="a", state="suspect")),
        ("c", PeerLost(peer="a", reason="silent")),
    ).nodes()
    assert (a.suspected_by, a.recovered, a.lost_by) == (["b", "c"], 1, ["c"])


def test_only_refusals_that_last_are_warned_of(troubles):
    """A node that was just started again is taken for an impostor for a while."""
    taken = ("b", PeerRefused(peer="a", reason="identity_taken", by="us"))
    told = ("a", PeerRefused(peer="b", reason="identity_taken", by="them"))
    assert [*map(str, troubles(taken, told).warnings())] == [
        "`b` refused `a`: another process has that id (`identity_taken`)"
    ]
    assert list(troubles(taken, told, ("b", PeerJoined(peer="a"))).warnings()) == []
    assert list(troubles(("b", PeerRefused(peer="a", reason="leaving", by="us"))).warnings()) == []


def test_each_kind_of_trouble_has_its_line(troubles):
    found = troubles(
        ("a", RunStarted(config={}, versions={}, is_anew=True)),
        ("a", UP),
        ("a", NodeDegraded(is_degraded=True)),
        ("a", NodeDegraded(is_degraded=False)),
        *[("b", CheckpointFailed(reason="no room"))] * 2,
        *[("b", RecordsDropped(kinds={"consensus": 2, "round_finished": 5}))] * 2,
        ("coordinator", SumFailed(round=1, reason="a share is missing")),
        ("a", NodeStopped(reason="failed", iterations=1, rounds=0)),
    )
    assert warned(found) == [
        *((kind, ["a"]) for kind in ("failed", "anew", "stuck")),
        *((kind, ["b"]) for kind in ("unsaved", "slow_disk")),
        ("sum_failed", []),
    ]


def test_simulated_faults_name_their_nodes_and_times(troubles):
    def fault(node, kind, detail, **more):
        return node, FaultInjected(fault=kind, detail=detail, **more)

    found = troubles(
        fault("", "partition", "begins: 2 of 6", nodes=["a", "b"]),
        fault("c", "cut", "begins", peer="d"),
        fault("e", "speed", "begins: speed 0.2"),
        fault("", "partition", "ends: 2 of 6", nodes=["a", "b"]),
        fault("e", "speed", "begins: speed 1"),
    )
    assert [*map(str, found.outages)] == [
        "nodes `a` and `b` cut off from the rest from 0.0 s to 3.0 s",
        "the link between nodes `c` and `d` cut from 1.0 s on",
        "node `e` at speed 0.2 from 2.0 s to 4.0 s",
    ]
    assert [one.holds(3) for one in found.outages] == [False, True, True]
