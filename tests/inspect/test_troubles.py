"""Who died, came back, was suspected or refused."""

from pathlib import Path
from typing import Any

import pytest

from p2pgan.inspect.troubles import Troubles
from p2pgan.record.reader import read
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

UP = NodeStarted(pid=1)
END = NodeStopped(reason="finished", iterations=20, rounds=1)


@pytest.fixture
def troubles(tmp_path: Path, write: Any) -> Any:
    """Troubles of a log of these lines."""

    def of(*lines: Any) -> Troubles:
        path = tmp_path / "events.jsonl"
        path.unlink(missing_ok=True)
        write(path, lines)
        found = Troubles()
        for record in read(path):
            found.add(record)
        return found

    return of


def test_who_ends_without_a_word_and_is_missed_is_gone(troubles: Any) -> None:
    """Whose log goes on after that was only out of reach."""
    broken = PeerLost(peer="a", reason="disconnected")
    assert troubles(("a", UP), ("b", UP), ("b", broken)).gone == {"a"}
    late = ("a", RoundFinished(round=1, iterations=20))
    assert troubles(("a", UP), ("b", UP), ("b", broken), late).gone == set()
    left = PeerLost(peer="a", reason="left")
    assert troubles(("a", UP), ("b", UP), ("b", left)).gone == set()
    assert troubles(("a", UP), ("b", UP)).gone == set()


def test_who_is_started_again_has_died_unless_it_had_stopped(troubles: Any) -> None:
    found = troubles(("a", UP), ("a", UP), ("a", END), ("b", UP), ("b", END), ("b", UP))
    (a, b) = found.nodes()
    assert (a.node, a.deaths, a.restarts, a.is_gone) == ("a", 1, 1, False)
    assert (b.node, b.deaths, b.restarts, b.is_gone) == ("b", 0, 1, False)
    assert list(found.warnings()) == ["died and was started again: `a`"]


def test_a_crash_in_the_simulator_is_one_death(troubles: Any) -> None:
    """It writes its faults in the node's name."""
    begins, ends = (FaultInjected(fault="crash", detail=when) for when in ("begins", "ends"))
    (a,) = troubles(("a", UP), ("a", begins), ("a", ends), ("a", UP), ("a", END)).nodes()
    assert (a.deaths, a.is_gone) == (1, False)
    (a,) = troubles(("a", UP), ("a", begins)).nodes()
    assert (a.deaths, a.is_gone) == (1, True)


def test_what_others_said_of_a_node(troubles: Any) -> None:
    (a,) = troubles(
        ("c", PeerSuspected(peer="a")),
        ("b", PeerSuspected(peer="a", by="c")),
        ("b", PeerRecovered(peer="a", state="suspect")),
        ("c", PeerLost(peer="a", reason="silent")),
    ).nodes()
    assert (a.suspected_by, a.recovered, a.lost_by) == (["b", "c"], 1, ["c"])


def test_only_refusals_that_last_are_warned_of(troubles: Any) -> None:
    """A node that was just started again is taken for an impostor for a while."""
    taken = ("b", PeerRefused(peer="a", reason="identity_taken", by="us"))
    told = ("a", PeerRefused(peer="b", reason="identity_taken", by="them"))
    assert list(troubles(taken, told).warnings()) == [
        "`b` refused `a`: another process has that id (`identity_taken`)"
    ]
    assert list(troubles(taken, told, ("b", PeerJoined(peer="a"))).warnings()) == []
    assert list(troubles(("b", PeerRefused(peer="a", reason="leaving", by="us"))).warnings()) == []


def test_each_kind_of_trouble_has_its_line(troubles: Any) -> None:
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
    assert list(found.warnings()) == [
        "stopped, failed: `a`",
        "found no checkpoint to resume from, and started over: `a`",
        "got stuck in training: `a`",
        "could not save, 2 times: `b`",
        "did not log 14 minor records because of a slow disk: `b`",
        "the secure sum failed in 1 round: a share is missing",
    ]
