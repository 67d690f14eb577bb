"""Whether a node is there, by what it writes and what its peers say."""

from datetime import UTC, datetime

import pytest

from p2pgan.record.schema import (
    Body,
    FaultInjected,
    NodeDegraded,
    NodeStarted,
    NodeStopped,
    PeerDegraded,
    PeerJoined,
    PeerLost,
    PeerRecovered,
    PeerSuspected,
    Record,
    Traffic,
    kind_of,
)
from p2pgan.views.liveness import Liveness, Status

Line = tuple[str, Body]

UP: Line = ("x", NodeStarted())
WRITES: Line = ("x", Traffic(round=1, sent={}, received={}))


def say(node, body):
    when = {"seq": 0, "wall": datetime.fromtimestamp(0, UTC), "time_s": 0.0, "clock": 0}
    return Record(schema="1.0", kind=kind_of(type(body)), run="r", node=node, body=body, **when)


def by(peer, body, **fields):
    return peer, body(peer="x", **fields)


SUSPECTED = by("a", PeerSuspected, by="a")
GIVEN_UP = by("a", PeerLost, reason="silent")


@pytest.mark.parametrize(
    ("lines", "status"),
    [
        ([], "waiting"),
        ([UP], "up"),
        ([by("a", PeerJoined)], "up"),
        ([UP, ("x", NodeDegraded(is_degraded=True))], "degraded"),
        ([UP, by("a", PeerDegraded, is_degraded=True)], "degraded"),
        ([UP, ("x", NodeStopped(reason="finished", iterations=1, rounds=1))], "stopped"),
        ([UP, by("a", PeerLost, reason="disconnected")], "suspect"),
        ([UP, by("a", PeerLost, reason="disconnected"), by("a", PeerJoined)], "up"),
        ([UP, by("a", PeerLost, reason="detached")], "up"),
        ([UP, SUSPECTED], "suspect"),
        ([UP, SUSPECTED, GIVEN_UP], "dead"),
        ([UP, SUSPECTED, by("a", PeerRecovered, state="suspect")], "up"),
        # Another still has not heard of it.
        ([UP, SUSPECTED, by("b", PeerSuspected), by("a", PeerRecovered, state="dead")], "suspect"),
        # It is cut off from `a`, not gone.
        ([UP, SUSPECTED, WRITES, GIVEN_UP], "suspect"),
        ([UP, SUSPECTED, GIVEN_UP, WRITES], "suspect"),
        ([UP, GIVEN_UP, UP], "up"),
        # Who has ended cannot take back what it said.
        ([UP, GIVEN_UP, ("a", NodeStopped(reason="finished", iterations=1, rounds=1))], "dead"),
        (
            [UP, GIVEN_UP, ("a", NodeStopped(reason="finished", iterations=1, rounds=1)), WRITES],
            "up",
        ),
        # A log of one node alone: the others' ends are what it hears.
        ([by("a", PeerJoined), by("a", PeerLost, reason="left")], "stopped"),
        ([by("a", PeerJoined), by("a", PeerLost, reason="left"), by("a", PeerJoined)], "up"),
        ([UP, ("x", FaultInjected(fault="crash"))], "dead"),
        ([UP, ("x", FaultInjected(fault="crash", detail="ends"))], "up"),
        ([UP, ("x", FaultInjected(fault="freeze", detail="begins"))], "up"),
    ],
)
def test_a_node_stands_as_it_and_its_peers_say(lines, status):
    standing = Liveness()
    shown: Status = "waiting"
    for node, body in lines:
        for changed in standing.add(say(node, body)):
            shown = standing.status(changed) if changed == "x" else shown
    assert standing.status("x") == status
    assert shown == status, "who may have changed is always named"
