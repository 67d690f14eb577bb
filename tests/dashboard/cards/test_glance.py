"""What the strip says."""

import os

import pytest

from p2pgan.dashboard.cards.glance import glance
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.record import schema
from p2pgan.record.history import RunHistory
from p2pgan.record.verdict import Ranked
from p2pgan.record.writer import exclusive
from p2pgan.views.summary import RunState
from tests.dashboard.conftest import BEGUN, stop, train


def begin(run, node="a", time=None, **config):
    run.directory.events.unlink()
    config = {"iterations": 100, "exchange_every": 10, **config}
    run.write(node, schema.RunStarted(config=config, versions={}, time=time, real_fid=9.0), 0)
    for name in "ab":
        run.write(name, schema.NodeStarted(), 0)


def look(run, at_s=None, now_s=0):
    stamp_s = BEGUN.timestamp() + now_s
    for file in run.directory.path.iterdir():
        os.utime(file, (stamp_s, stamp_s))
    watched = WatchedRun("r", run.directory, lambda: stamp_s)
    list(watched.look())
    return glance(watched, at_s)


@pytest.fixture
def daemons(run):
    """`a` takes 1 s a round, and `b` 3 s."""
    begin(run)
    for step in [("a", 1, 1, 300), ("a", 2, 2, 100), ("b", 1, 3, 400), ("b", 2, 6, 200)]:
        train(run, *step)
    return run


def test_a_live_run_ends_with_its_slowest_node(daemons):
    told = look(daemons)
    assert (told.verdict, told.first_fid, told.fid, told.real_fid) == (
        "It is learning",
        350,
        150,
        9,
    )
    assert (told.best, told.worst) == (Ranked("a", 100), Ranked("b", 200))
    assert (told.share, told.time, told.troubles) == (0.2, "About 24 s left", {})


@pytest.mark.slow
def test_the_score_of_a_node_that_is_out_of_reach_does_not_count(daemons):
    daemons.write("a", schema.PeerLost(peer="b", reason="silent"), 8)
    told = look(daemons)
    assert (told.troubles, told.first_fid, told.fid) == ({"suspect": ["b"]}, 300, 100)
    assert told.left_s == 24  # it may only be cut off
    stop(daemons, "a", 10)
    assert look(daemons).time == "Took 10.0 s"
    past = look(daemons, 7)
    assert (past.standing, past.troubles, past.left_s) == ("running", {}, 24)
    assert look(daemons, 0).verdict == "Too early to say"


def test_nodes_without_rounds_are_stuck_if_their_processes_run(daemons):
    with exclusive(daemons.directory.path):
        assert look(daemons, now_s=50).troubles == look(daemons, 5, now_s=70).troubles == {}
        told = look(daemons, now_s=70)
        assert (told.troubles, told.left_s) == ({"stuck": ["a", "b"]}, None)
        train(daemons, "a", 3, 70, 90)
        assert look(daemons, now_s=70).troubles == {"stuck": ["b"]}
        state = RunState.read(daemons.directory)
        state.settle(BEGUN.timestamp() + 70)
        assert [node.ending for node in state.nodes()] == ["running", "stuck"]


def test_a_silent_copy_of_a_log_shows_no_node_as_stuck(daemons):
    assert look(daemons, now_s=70).troubles == {}


def test_a_node_that_waits_for_a_paused_one_is_not_stuck(daemons):
    daemons.write("b", schema.StateChanged(state="paused"), 7)
    with exclusive(daemons.directory.path):
        assert look(daemons, now_s=200).troubles == {"paused": ["b"]}


def test_a_restart_begins_the_pace_anew(daemons):
    daemons.write("b", schema.NodeStarted(), 40)
    train(daemons, "b", 1, 41, 400)
    train(daemons, "b", 2, 43, 200)
    assert look(daemons).left_s == 16


@pytest.mark.slow
def test_divergence_shows_by_a_score_or_by_a_loss(daemons):
    train(daemons, "b", 3, 9, None)
    told = look(daemons)
    assert (told.verdict, told.troubles) == ("Partly diverged", {"diverged": ["b"]})
    daemons.write("a", schema.RoundFinished(round=3, iterations=30, train_s=1), 10)
    assert (look(daemons).verdict, look(daemons).fid) == ("It has diverged", None)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "reason", "standing", "dead"),
    [
        ("ab", "finished", "finished", None),
        ("a", "finished", "finished", ["b"]),
        ("ab", "interrupted", "stopped", None),
        ("", "", "silent", None),
    ],
)
def test_how_a_run_has_ended(daemons, nodes, reason, standing, dead):
    stop(daemons, nodes, 10, reason)
    told = look(daemons)
    assert (told.standing, told.troubles.get("dead"), told.left_s) == (standing, dead, None)


def test_a_worker_that_is_not_selected_is_neither_late_nor_stuck(run):
    begin(run, "", algorithm="fl-gan")
    train(run, "a", 1, 1, 300)
    train(run, "a", 2, 2, 200)
    run.write("b", schema.RoundFinished(round=5, iterations=10), 100)
    told = look(run)
    assert (told.iterations, told.troubles, told.is_shared, told.worst) == (50, {}, True, None)


@pytest.mark.slow
def test_virtual_time_may_end_a_run_before_its_iterations(run):
    begin(run, "", "virtual", virtual={"duration_s": 4})
    train(run, "a", 1, 2, 300)
    assert (look(run).share, look(run).left_s) == pytest.approx((0.5, 2))
    stop(run, "ab", 4, "stopped")
    assert look(run).standing == "finished"


@pytest.mark.slow
def test_a_stand_in_has_no_losses_and_has_not_diverged(run):
    begin(run, "", "virtual", virtual={"train": "none"})
    run.write("a", schema.RoundFinished(round=1, iterations=10, train_s=1), 1)
    assert (look(run).verdict, look(run).troubles) == ("No networks trained", {})


def test_an_older_log_has_the_real_score_in_its_summary(run):
    run.directory.summary.write_text('{"real": {"fid": 7.5}}')
    assert look(run).real_fid == 7.5


@pytest.mark.slow
def test_daemons_resumed_after_a_kill_are_not_stuck_and_the_pause_is_not_spent(daemons):
    daemons.write("a", schema.RunStarted(config={"iterations": 100}, versions={}), 86_400)
    daemons.write("a", schema.NodeStarted(), 86_400)
    daemons.write("b", schema.NodeStarted(), 86_402)
    told = look(daemons)
    assert (told.troubles, told.spent_s) == ({}, pytest.approx(8))
    assert look(daemons, 5).spent_s == pytest.approx(5)


def test_a_short_pause_after_all_nodes_have_stopped_is_not_spent(daemons):
    stop(daemons, "ab", 10)
    daemons.write("a", schema.NodeStarted(), 40)
    train(daemons, "a", 3, 42, 90)
    assert RunHistory.of(daemons.directory).spent_s == 12


@pytest.mark.slow
def test_the_curve_leaves_out_hostile_nodes_as_the_strip_does(daemons):
    daemons.write("b", schema.FaultInjected(fault="attack"), 7)
    daemons.write("b", schema.Scores(round=3, iterations=30, fid=900.0, samples=5), 8)
    watched = WatchedRun("r", daemons.directory)
    list(watched.look())
    assert watched.state(None)["curves"]["fid"][-1][1] == look(daemons).fid == 100


@pytest.mark.slow
@pytest.mark.parametrize(
    ("algorithm", "classes", "has_hint"),
    [("gossip", [0, 90], True), ("gossip", [90, 0], False), ("gossip-swap", [0, 90], False)],
)
def test_a_plateau_far_from_real_images_says_what_to_try(run, algorithm, classes, has_hint):
    run.directory.events.unlink()
    held = {"a": [90, 0], "b": classes}
    shards = {node: schema.Shard(images=90, classes=own) for node, own in held.items()}
    told = {"shards": shards, "class_names": ["0", "1"], "real_fid": 9.4}
    run.write("", schema.RunStarted(config={"algorithm": algorithm}, versions={}, **told), 0)
    for round_, fid in enumerate([687, 599, 545, 562, 580, 590, 595], 1):
        train(run, "a", round_, round_, fid)
    seen = look(run)
    assert (seen.trend, seen.verdict) == ("far", "Stalled, far from real images")
    list((watched := WatchedRun("demo", run.directory)).look())
    assert any("algorithm=gossip-swap" in one.remedy for one in watched.advice()) == has_hint


def test_the_faults_of_a_moment_are_named(run):
    for turn, at_s in (("begins", 2), ("ends", 4)):
        run.write("a", schema.FaultInjected(fault="absence", detail=turn), at_s)
    run.write("", schema.RunStarted(config={}, versions={}), 5)
    list((watched := WatchedRun("demo", run.directory)).look())
    assert [glance(watched, at_s).outages for at_s in (1, 3, None)] == [
        [],
        ["node `a` offline"],
        [],
    ]


def test_under_a_time_limit_progress_and_curves_go_by_time(run):
    begin(run, iterations=None, minutes=1, score={"times": 4})
    for round_, at_s in ((1, 16), (2, 30)):
        for node, speed in (("a", 10), ("b", 2)):
            made = {"round": round_, "iterations": speed * round_}
            run.write(node, schema.RoundFinished(**made, used_s=at_s), at_s)
            run.write(node, schema.Scores(**made, fid=100 / round_ - speed, samples=50), at_s)
    told = look(run)
    assert (told.total, told.share, told.left_s) == (0, 0.5, 30)
    assert (told.best, told.worst) == (Ranked("a", 40), Ranked("b", 48))
    assert [point.nodes for point in RunHistory.of(run.directory).points()] == [2, 2]


def test_a_time_limit_decides_the_share_and_the_time_left(run):
    begin(run, minutes=2)
    for node in "ab":
        run.write(node, schema.RoundFinished(round=1, iterations=10, used_s=30.0), 31)
    told = look(run)
    assert (told.share, told.left_s) == (0.25, 90)


def test_a_run_that_has_logged_nothing_yet_is_starting(run):
    run.directory.events.unlink()
    run.directory.run_toml.write_text('algorithm = "gosgd"')
    watched = WatchedRun("r", run.directory)
    list(watched.look())
    assert (glance(watched, None).title, watched.settings()["algorithm"]) == ("Starting", "gosgd")


def test_a_coordinator_that_logs_no_stop_has_finished_with_its_workers(run):
    begin(run, "", algorithm="fl-gan")
    run.write("a", schema.PeerJoined(peer="coordinator"), 1)
    stop(run, "ab", 2)
    assert (look(run).troubles, look(run).standing) == ({}, "finished")


def test_a_node_that_was_stopped_is_named_and_does_not_hold_the_progress_back(run):
    run.directory.events.unlink()
    run.directory.run_toml.write_text("iterations = 90")
    ends = {"a": ("finished", 90), "b": ("finished", 90), "c": ("terminated", 10)}
    for node, (reason, made) in ends.items():
        run.write(node, schema.RunStarted(config={"iterations": 90}, versions={}), 0)
        run.write(node, schema.NodeStarted(), 0)
        for peer in ends.keys() - {node}:
            run.write(node, schema.PeerJoined(peer=peer), 0)
        run.write(node, schema.RoundFinished(round=1, iterations=made), made)
        run.write(node, schema.NodeStopped(reason=reason, iterations=made, rounds=1), made)
    watched = WatchedRun("r", run.directory, clock=lambda: 1e12)
    list(watched.look())
    seen = glance(watched, None)
    assert (seen.title, seen.iterations, seen.share) == ("Finished", 90, 1)
    assert seen.troubles == {"stopped": ["c"]}
