"""The world: lives, sleep, outages, and that it is the same twice."""

import pytest
import torch

from p2pgan.config.daemon import DaemonConfig
from p2pgan.protocol import events as ev
from p2pgan.sim.virtual.network import RECONNECT_MAX_S, SILENCE_S
from tests.sim.virtual.worlds import Played, outage

pytestmark = pytest.mark.slow

NODES = "0123"
NEVER_SAVES = DaemonConfig(checkpoint_every=0)
RUN_S = 20.0
"""200 iterations of 0.1 s."""


@pytest.fixture
def prepared(tmp_path):
    """A world that has not begun."""
    made = []

    def make(*planned, **settings):
        made.append(Played(tmp_path / str(len(made)), planned, **settings))
        return made[-1]

    return make


@pytest.fixture
def played(prepared):
    """A world, played to its end."""

    def play(*planned, **settings):
        one = prepared(*planned, **settings)
        one.world.run()
        return one

    return play


def test_all_make_their_iterations_and_end_in_good_order(played):
    one = played()
    assert one.world.is_over
    assert one.world.living == []
    assert one.reasons() == dict.fromkeys(NODES, "finished")
    assert one.world.timeline.now == pytest.approx(RUN_S)
    for node, member in one.world.members.items():
        assert member.statistics().iterations == 200
        assert len(one.told(node, "round_finished")) == 20
        assert one.of(node)[0].event == ev.Started()
    assert one.world.events == len(one.moments)
    assert one.injected == []
    assert one.world.network.messages_lost == 0


def test_every_node_goes_at_its_own_pace(played):
    one = played(iteration_s={"2": 0.05, "3": 1.0})
    times = {node: one.told(node, "round_finished")[-1][0] for node in NODES}
    assert times == pytest.approx({"0": 20.0, "1": 20.0, "2": 10.0, "3": 200.0})
    assert one.reasons() == dict.fromkeys(NODES, "finished")


# -- lives -----------------------------------------------------------------------------------------


def test_a_node_that_crashes_comes_back_as_another_incarnation(played):
    """From its checkpoint: it makes no iteration of a finished round twice."""
    one = played(outage("crash", "1", 5.05, 8.0))
    starts = [(m.now, m.incarnation) for m in one.of("1", ev.Started)]
    assert starts == [(0.0, 1), (8.0, 2)]
    assert [m for m in one.of("1") if 5.05 <= m.now < 8.0] == []
    assert one.reasons() == dict.fromkeys(NODES, "finished")
    saved = [f["iterations"] for at_s, f in one.told("1", "checkpoint_saved") if at_s < 6.0]
    assert saved[-1] == 50
    made = [(m.incarnation, m.event.iterations) for m in one.of("1", ev.TrainingDone)]  # type: ignore[attr-defined]
    assert made == [(1, 10)] * 5 + [(2, 10)] * 15
    assert one.told("1", "node_stopped")[-1][0] >= 8.0 + 15.0
    boots = [
        m.event.message.boot  # type: ignore[attr-defined]
        for m in one.of("0", ev.Received)
        if getattr(m.event.message, "node", None) == "1"  # type: ignore[attr-defined]
    ]
    assert boots == ["00000001", "00000002"]
    assert one.injected == [(5.05, "crash", "begins"), (8.0, "crash", "ends")]


def test_a_node_that_has_saved_nothing_begins_where_it_began(played):
    one = played(outage("crash", "1", 5.05, 8.0), algorithm="standalone", daemon=NEVER_SAVES)
    assert one.told("1", "node_stopped")[-1][0] == pytest.approx(8.0 + RUN_S)
    whole = played(algorithm="standalone", daemon=NEVER_SAVES)
    for net, rows in whole.cohort.vectors.items():
        torch.testing.assert_close(one.cohort.vectors[net][1], rows[1])


def test_a_node_that_crashes_for_good_is_waited_for_by_no_node(played):
    one = played(outage("crash", "13", 5.0))
    assert one.world.is_over
    assert one.reasons() == {"0": "finished", "1": None, "2": "finished", "3": None}
    assert {m.event.peer for m in one.of("0", ev.LinkDown)} >= {"1", "3"}  # type: ignore[attr-defined]


def test_a_crash_of_who_has_ended_is_none(played):
    one = played(outage("crash", "1", 12.0, 13.0), iteration_s={"1": 0.01})
    assert one.reasons() == dict.fromkeys(NODES, "finished")
    assert one.world.members["1"].incarnation == 1


def test_a_node_that_comes_late_starts_then(played):
    one = played(outage("late", "2", 0.0, 6.0))
    assert one.of("2")[0] == one.of("2", ev.Started)[0]
    assert one.of("2")[0].now == 6.0
    assert one.injected == [(6.0, "late", "joins")]
    ups = [m.now for m in one.of("0", ev.LinkUp) if m.event == ev.LinkUp(peer="2")]
    assert 6.0 <= ups[0] <= 6.0 + RECONNECT_MAX_S
    assert one.reasons() == dict.fromkeys(NODES, "finished")


# -- sleep -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["freeze", "absence"])
def test_a_node_that_is_suspended_hears_everything_once_it_is_awake(played, kind):
    """In the order in which it happened; a training ends that much later."""
    latency = {"latency_s": "0.01"}
    one = played(outage(kind, "2", 5.05, 9.05), virtual=latency)
    assert [m for m in one.of("2") if 5.05 <= m.now < 9.05] == []
    awake = [m.event for m in one.of("2") if m.now == 9.05]
    heard = [event for event in awake if isinstance(event, ev.Received)]
    assert len({event.route for event in heard}) > 1
    for route in {event.route for event in heard}:
        clocks = [event.message.clock for event in heard if event.route == route]
        assert clocks == sorted(clocks)
    assert [m for m in one.of("2", ev.LinkDown) if m.now < RUN_S] == []
    ends = [m.now for m in one.of("2", ev.TrainingDone)]
    assert ends[4:6] == pytest.approx([5.0, 10.0], abs=0.1)
    assert one.reasons() == dict.fromkeys(NODES, "finished")


def test_a_node_that_is_suspended_for_too_long_is_given_up_and_found_again(played):
    end_s = 3.0 + SILENCE_S + 10.0
    one = played(outage("freeze", "2", 3.0, end_s), iterations=500)
    for node in "013":
        downs = [m.now for m in one.of(node, ev.LinkDown) if m.event == ev.LinkDown(peer="2")]
        assert downs[0] == pytest.approx(3.0 + SILENCE_S)
    awake = [m.event for m in one.of("2") if m.now == end_s]
    assert {event.peer for event in awake if isinstance(event, ev.LinkDown)} == {*"013"}
    assert len(one.of("2", ev.LinkUp)) == 6
    assert one.reasons() == dict.fromkeys(NODES, "finished")


def test_a_node_that_crashes_in_its_sleep_is_suspended_still_when_it_starts(played):
    one = played(outage("freeze", "2", 3.0, 9.0), outage("crash", "2", 5.0, 7.0))
    assert [(m.now, m.incarnation) for m in one.of("2", ev.Started)] == [(0.0, 1), (9.0, 2)]
    assert one.reasons() == dict.fromkeys(NODES, "finished")


# -- the end ---------------------------------------------------------------------------------------


@pytest.mark.always
def test_a_stop_reaches_all_and_no_node_comes_any_more(prepared):
    one = prepared(
        outage("late", "0", 0.0, 15.0),
        outage("crash", "1", 5.0, 15.0),
        outage("freeze", "2", 9.0, 15.0),
        outage("freeze", "3", 12.0, 15.0),
        virtual={"latency_s": "0.01"},
    )
    one.world.run(until_s=10.0)
    assert one.world.timeline.now <= 10.0
    assert one.world.living == ["2", "3"]
    one.world.stop()
    one.world.run()
    assert one.world.is_over
    assert one.reasons() == {"0": None, "1": None, "2": "stopped", "3": "stopped"}
    stopped = {node: one.told(node, "node_stopped")[0][0] for node in "23"}
    assert stopped["2"] >= 15.0 > stopped["3"], "who sleeps hears of it once it is awake"
    begun = [(at_s, kind) for at_s, kind, what in one.injected if what != "ends"]
    assert begun == [(5.0, "crash"), (9.0, "freeze")], "nothing befalls a node after a stop"


@pytest.mark.parametrize("kind", ["absence", "freeze"])
@pytest.mark.parametrize("stops", [True, False])
def test_no_node_waits_for_one_that_sleeps_for_ever(prepared, kind, stops):
    """Whether it runs, has crashed or has not come yet, and whatever comes then."""
    one = prepared(
        outage(kind, "0", 5.0),
        outage("crash", "1", 4.0, 7.0),
        outage(kind, "1", 5.0),
        outage("late", "2", 0.0, 6.0),
        outage(kind, "2", 5.0),
        outage("crash", "0", 9.0, 11.0),
        virtual={"latency_s": "0.01"},
    )
    if stops:
        one.world.timeline.at(10.0, one.world.stop)
    one.world.run()
    assert one.world.is_over
    assert one.world.living == []
    if stops:
        assert one.world.timeline.now == pytest.approx(10.0, abs=1.0)
    assert one.reasons() == {**dict.fromkeys("012"), "3": "stopped" if stops else "finished"}


def test_an_unsaved_vector_is_empty_and_a_saved_one_is_the_network(prepared):
    one = prepared()
    assert one.world.members["0"].vectors(one.plan) == {}
    one.world.run(until_s=1.0)
    one.world.run(until_s=1.95)
    vectors = one.world.members["0"].vectors(one.plan)
    assert torch.equal(vectors["G"], one.cohort.vectors["G"][0])
    one.world.run()
    left = one.world.members["0"].vectors(one.plan)
    assert torch.equal(left["G"], one.cohort.vectors["G"][0]), "it has ended with them"


@pytest.mark.always
@pytest.mark.parametrize(
    ("kind", "is_up", "is_suspended", "is_paused"),
    [
        ("crash", False, False, False),
        ("late", False, False, False),
        ("freeze", True, True, True),
        ("absence", True, True, True),
        ("pause", True, False, True),
        ("full_disk", True, False, False),
    ],
)
def test_an_outage_has_the_effect_of_its_kind_on_its_node_until_it_ends(
    prepared, kind, is_up, is_suspended, is_paused
):
    world = prepared(outage(kind, "1", 0.01, 0.03), nodes=2, overlay="complete").world

    def state(node):
        return world.is_up(node), world.is_suspended(node), world.members[node].paused > 0

    world.run(0.02)
    assert (state("0"), state("1")) == ((True, False, False), (is_up, is_suspended, is_paused))
    world.run(0.04)
    assert state("1") == (True, False, False)
    assert world.members["1"].incarnation == 1 + (kind == "crash")


@pytest.mark.always
def test_a_node_hears_of_events_only_after_the_last_of_two_suspensions(prepared):
    outages = outage("freeze", "1", 0.01, 0.03), outage("absence", "1", 0.02, 0.05)
    played = prepared(*outages, nodes=2, overlay="complete")
    played.world.run(0.015)
    played.world.tell("1", ev.StopRequested(reason="stopped"))
    played.world.run(0.06)
    assert [step.now for step in played.of("1", ev.StopRequested)] == [0.05]


@pytest.mark.always
@pytest.mark.parametrize(
    ("kind", "part", "begin", "end", "subject"),
    [("full_disk", "disk", "fill", "free", "1"), ("partition", "network", "part", "heal", {"1"})],
)
def test_disks_and_the_network_fail_and_recover_on_time(
    prepared, monkeypatch, kind, part, begin, end, subject
):
    world, calls = prepared(outage(kind, "1", 0.01, 0.03), nodes=2, overlay="complete").world, []
    for name in (begin, end):
        monkeypatch.setattr(
            getattr(world, part),
            name,
            lambda of, name=name: calls.append((world.timeline.now, name, of)),
        )
    world.run(0.04)
    assert calls == [(0.01, begin, subject), (0.03, end, subject)]
