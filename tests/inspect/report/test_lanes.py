"""Failures and suspicions, by whom they were about."""

from collections.abc import Callable
from pathlib import Path

import pytest

from p2pgan.inspect.drawing.timeline import Lane
from p2pgan.inspect.report.figures import EVERYONE, Lanes
from p2pgan.record.reader import read
from p2pgan.record.schema import (
    Body,
    CheckpointFailed,
    FaultInjected,
    NodeDegraded,
    NodeStarted,
    NodeStopped,
    PeerLost,
    PeerRecovered,
    PeerRefused,
    PeerSuspected,
)

Lines = list[tuple[str, Body]]
LanesOf = Callable[[Lines], dict[str, Lane]]


@pytest.fixture
def lanes_of(tmp_path: Path, write: Callable[[Path, Lines], None]) -> LanesOf:
    """Lanes of records, which lie a second apart."""

    def of(lines: Lines) -> dict[str, Lane]:
        write(tmp_path / "log", lines)
        found = Lanes()
        for at_s, record in enumerate(read(tmp_path / "log")):
            found.add(record, at_s)
        return {lane.name: lane for lane in found.all()}

    return of


def test_outages_last_until_they_end_or_the_log_does(lanes_of: LanesOf) -> None:
    lanes = lanes_of(
        [
            ("a", FaultInjected(fault="freeze", detail="begins")),
            ("", FaultInjected(fault="partition", detail="begins: 2 of 4 nodes on one side")),
            ("a", FaultInjected(fault="freeze", detail="ends")),
            ("b", NodeDegraded(is_degraded=True)),
            ("c", FaultInjected(fault="full_disk", detail="ends")),
            ("b", NodeStarted()),
        ]
    )
    spans = {
        name: [(span.kind, span.from_s, span.to_s) for span in lane.spans]
        for name, lane in lanes.items()
    }
    assert spans == {
        "a": [("still", 0, 2)],
        "b": [("still", 3, 5)],
        EVERYONE: [("away", 1, 5)],
    }


def test_others_tell_of_a_node(lanes_of: LanesOf) -> None:
    lanes = lanes_of(
        [
            ("a", PeerSuspected(peer="c")),
            ("b", PeerRecovered(peer="c", state="suspect")),
            ("a", PeerLost(peer="c", reason="silent")),
            ("a", PeerRefused(peer="d", reason="run", by="us")),
            ("e", PeerRefused(peer="a", reason="run", by="them")),
            ("a", CheckpointFailed(reason="no room")),
        ]
    )
    kinds = {name: [event.kind for event in lane.events] for name, lane in lanes.items()}
    assert kinds == {
        "a": ["failed"],
        "c": ["suspected", "recovered", "lost"],
        "d": ["refused"],
        "e": ["refused"],
    }
    assert lanes["c"].events[0].told == "0.0 s: node c stopped answering"


def test_a_farewell_is_no_trouble(lanes_of: LanesOf) -> None:
    stopped = NodeStopped(reason="finished", iterations=1, rounds=1)
    left = PeerLost(peer="b", reason="left")
    missed = PeerLost(peer="b", reason="disconnected")
    assert lanes_of([("a", left), ("b", stopped), ("a", missed)]) == {}
    assert list(lanes_of([("b", stopped), ("b", NodeStarted()), ("a", missed)])) == ["b"]


def test_a_node_lives_from_each_start_to_its_last_word(lanes_of: LanesOf) -> None:
    crash = FaultInjected(fault="crash", detail="begins")
    back = FaultInjected(fault="crash", detail="ends")
    said = NodeDegraded(is_degraded=False)
    twice = [("a", NodeStarted()), ("a", crash), ("a", back), ("a", NodeStarted()), ("a", said)]
    assert lanes_of(twice)["a"].lives == [(0, 0), (3, 4)]
