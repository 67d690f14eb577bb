"""A link whose state contradicts the world is found."""

import math
from types import SimpleNamespace

import pytest

from p2pgan.config.daemon import MembershipConfig
from p2pgan.errors import CheckFailed
from p2pgan.protocol.links.handshake import Outward
from p2pgan.protocol.phases import Phase
from p2pgan.sim.virtual.checks.invariant import OutageHistory
from p2pgan.sim.virtual.checks.nodes import (
    HEALED_S,
    LinksHeal,
    MemberTablesHeal,
    PartialViewsHeal,
    active_views,
    pieces,
)
from p2pgan.sim.virtual.faults import Outage
from tests.sim.virtual.checks.grounds import finding, ground_of
from tests.sim.virtual.trials import Recorded

pytestmark = pytest.mark.slow

CALM = {"duration_s": 600.0, "calm_s": 590.0}


def test_a_peer_that_is_there_is_ready(tmp_path):
    recorded = Recorded(tmp_path, virtual=CALM).until(HEALED_S + 50.0)
    machine = recorded.world.members["1"].machine
    assert machine is not None
    machine._neighborhood.links["2"].outward = Outward.GREETED
    with pytest.raises(CheckFailed, match="`2` to be ready") as caught:
        recorded.checkers._look()
    assert caught.value.got == "`greeted`"


def test_a_peer_that_is_gone_is_not_ready(tmp_path):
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


def test_partial_views_outlast_crashes_late_joins_and_partitions(tmp_path):
    faults = {"crash": 0.004, "restart_s": 10.0, "joins": 0.3, "partitions": 40.0, "loss": 0.02}
    virtual = {**faults, "duration_s": 400.0, "calm_s": 230.0, "partition_s": 40.0}
    recorded = Recorded(tmp_path, nodes=12, overlay="ring", membership=VIEWS, virtual=virtual)
    views = active_views(recorded.until(399.0).world)
    assert recorded.run.faults.keys() == {"crash", "late", "partition"}
    assert (len(views), pieces(views)) == (12, 1)
    assert all(node in views[peer] for node, peers in views.items() for peer in peers)
    recorded.play()


@pytest.mark.parametrize(("forget", "flaw"), [("01", "connected"), ("0", "each other")])
def test_partial_views_that_stay_wrong_are_found(tmp_path, forget, flaw):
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
def test_only_nodes_that_list_each_other_are_connected(views, count):
    assert pieces(views) == count


@pytest.mark.always
@pytest.mark.parametrize(
    ("kind", "during"), [("freeze", (math.inf, 0)), ("crash", (5, 0)), ("partition", (5, math.inf))]
)
def test_time_limits_start_anew_when_a_fault_ends(kind, during):
    history, outage = (
        OutageHistory("ab", 0),
        Outage(kind=kind, nodes=frozenset("a"), from_s=5, to_s=9),
    )
    history.injected(5, outage, "begins")
    assert (history.since_s("a"), history.whole_since_s()) == during
    history.injected(9, outage, "ends")
    assert (history.since_s("a"), history.since_s("b")) == (9, 0)
    assert history.whole_since_s() == (9 if kind == "partition" else 0)


def linked(ground, *views):
    """Makes each node ready for exactly the nodes of its view."""
    for node, view in zip("012", views, strict=True):
        machine = ground.peer(node)
        machine.is_ready, machine.members.return_value = view.__contains__, []
        machine.statistics.return_value.peers = [
            SimpleNamespace(peer=peer, state="ready" if peer in view else "detached")
            for peer in "012"
        ]
    return ground


@pytest.mark.always
@pytest.mark.parametrize(
    ("now", "down", "views", "complaint"),
    [
        (HEALED_S + 1, "", ("12", "02", "01"), ""),
        (HEALED_S + 1, "2", ("1", "0", ""), ""),
        (HEALED_S + 1, "", ("1", "02", "01"), "`2` to be ready"),
        (HEALED_S - 1, "", ("1", "02", "01"), ""),
        (HEALED_S + 1, "2", ("12", "0", ""), "`2` to be gone"),
    ],
)
def test_healed_links_lead_to_exactly_the_running_neighbors(now, down, views, complaint):
    with finding(complaint):
        LinksHeal(linked(ground_of(now, down), *views)).sweep()


@pytest.mark.always
@pytest.mark.parametrize("excuse", ["leaves", "has just started", "is busy"])
def test_a_link_to_a_neighbor_with_an_excuse_need_not_be_ready(excuse):
    ground = linked(ground_of(1000), "1", "02", "01")
    ground.peer("2").phase = Phase.LEAVING if excuse == "leaves" else Phase.TRAINING
    ground.weather.shifted(999 if excuse == "has just started" else 0, "2")
    ground.world.network.is_busy = lambda node, peer: excuse == "is busy"
    LinksHeal(ground).sweep()


@pytest.mark.always
@pytest.mark.parametrize(
    ("down", "changed_s", "state", "view", "complaint"),
    [
        ("", 0, "alive", "12", ""),
        ("2", 0, "dead", "1", ""),
        ("", 0, "suspect", "12", "`2` to be alive"),
        ("2", 0, "alive", "1", "`2` to be gone"),
        ("", 0, "alive", "2", "`1` to be ready"),
        ("", 990, "dead", "1", ""),
        ("2", 990, "alive", "12", ""),
    ],
)
def test_a_settled_table_lists_exactly_the_running_members_as_alive(
    down, changed_s, state, view, complaint
):
    ground = ground_of(1000, down, membership=MembershipConfig(preset="lan", views="table"))
    linked(ground, view, "02", "01").weather.shifted(changed_s, "2")
    ground.peer("0").members.return_value = [SimpleNamespace(node="2", state=state)]
    with finding(complaint):
        MemberTablesHeal(ground).sweep()


@pytest.mark.always
@pytest.mark.parametrize(
    ("now", "views", "complaint"),
    [
        (1000, ("1", "02", "1"), ""),
        (1000, ("12", "02", "1"), "each other"),
        (1000, ("1", "0", ""), "connected"),
        (HEALED_S, ("1", "0", ""), ""),
    ],
)
def test_a_flaw_of_settled_views_counts_at_the_second_look(now, views, complaint):
    check = PartialViewsHeal(linked(ground_of(now, membership=VIEWS), *views))
    check.sweep()
    with finding(complaint):
        check.sweep()


@pytest.mark.always
@pytest.mark.parametrize(("others", "complaint"), [(11, ""), (12, "3 active and 8 passive")])
def test_a_node_knows_no_more_others_than_fit_its_two_views(others, complaint):
    ground = linked(ground_of(0, membership=VIEWS), "", "", "")
    ground.peer("1").members.return_value = range(others + 1)
    with finding(complaint):
        PartialViewsHeal(ground).sweep()
