"""A link whose state contradicts the world is found."""

import math
from pathlib import Path

import pytest

from p2pgan.config.daemon import MembershipConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.links.handshake import Outward
from p2pgan.sim.virtual.checks.invariant import OutageHistory
from p2pgan.sim.virtual.checks.members import HEALED_S, active_views, pieces
from p2pgan.sim.virtual.faults import Outage
from tests.sim.virtual.trials import Recorded

pytestmark = pytest.mark.slow

CALM = {"duration_s": 600.0, "calm_s": 590.0}


def test_a_peer_that_is_there_is_ready(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path, virtual=CALM).until(HEALED_S + 50.0)
    machine = recorded.world.members["1"].machine
    assert machine is not None
    machine._neighborhood.links["2"].outward = Outward.GREETED
    with pytest.raises(CheckFailed, match="`2` to be ready") as caught:
        recorded.checkers._look()
    assert caught.value.got == "`greeted`"


def test_a_peer_that_is_gone_is_not_ready(tmp_path: Path) -> None:
    recorded = Recorded(tmp_path, virtual=CALM).until(25.0)
    recorded.world.crash("2", returns=False)
    recorded.checkers._weather.shifted(25.0, "2")
    recorded.until(HEALED_S + 50.0)
    machine = recorded.world.members["1"].machine
    assert machine is not None
    machine._neighborhood.links["2"].outward = Outward.READY
    with pytest.raises(CheckFailed, match="`2` to be gone"):
        recorded.checkers._look()


VIEWS = MembershipConfig(views="partial", probe_s=2.0, suspicion=1.5, active=3, passive=8)


def test_partial_views_outlast_crashes_late_joins_and_partitions(tmp_path: Path) -> None:
    faults = {"crash": 0.004, "restart_s": 10.0, "joins": 0.3, "partitions": 40.0, "loss": 0.02}
    virtual = {**faults, "duration_s": 400.0, "calm_s": 230.0, "partition_s": 40.0}
    recorded = Recorded(tmp_path, nodes=12, overlay="ring", membership=VIEWS, virtual=virtual)
    views = active_views(recorded.until(399.0).world)
    assert recorded.run.faults.keys() == {"crash", "late", "partition"}
    assert (len(views), pieces(views)) == (12, 1)
    assert all(node in views[peer] for node, peers in views.items() for peer in peers)
    recorded.play()


@pytest.mark.parametrize(("forget", "flaw"), [("01", "connected"), ("0", "each other")])
def test_partial_views_that_stay_wrong_are_found(tmp_path: Path, forget: str, flaw: str) -> None:
    recorded = Recorded(tmp_path, nodes=2, overlay="complete", membership=VIEWS, virtual=CALM)
    recorded.until(200.0)
    for node in forget:
        recorded.world.members[node].machine._attachment.membership.beats.pulses.clear()
    recorded.checkers._look()
    with pytest.raises(CheckFailed, match=flaw):
        recorded.checkers._look()


@pytest.mark.always
@pytest.mark.parametrize(
    ("views", "count"),
    [
        ({"a": "b", "b": "ac", "c": "b"}, 1),
        ({"a": "b", "b": "ac", "c": ""}, 2),
        ({"a": "b", "b": "c", "c": "az"}, 3),
    ],
)
def test_only_nodes_that_list_each_other_are_connected(views, count) -> None:
    assert pieces(views) == count


@pytest.mark.always
@pytest.mark.parametrize(
    ("kind", "during"), [("freeze", (math.inf, 0)), ("crash", (5, 0)), ("partition", (5, math.inf))]
)
def test_time_limits_start_anew_when_a_fault_ends(kind, during) -> None:
    history, outage = (
        OutageHistory("ab", 0),
        Outage(kind=kind, nodes=frozenset("a"), from_s=5, to_s=9),
    )
    history.injected(5, outage, "begins")
    assert (history.since_s("a"), history.whole_since_s()) == during
    history.injected(9, outage, "ends")
    assert (history.since_s("a"), history.since_s("b")) == (9, 0)
    assert history.whole_since_s() == (9 if kind == "partition" else 0)
