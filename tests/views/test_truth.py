"""The state of a run, against what has really happened in it."""

import math
import os

import pytest

from p2pgan.record import schema
from p2pgan.record.presence import Presence
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.course import Course
from p2pgan.views.summary import summarise
from tools.reliability import views

START, END = schema.NodeStarted(), schema.NodeStopped(reason="finished", iterations=1, rounds=1)
LOST = schema.PeerLost(peer="x", reason="silent")
JOINED = schema.PeerJoined(peer="x")

MENDED = (23, 146, 272, 360, 395, 422, 499, 740, 765, 898, 961)
"""A worker that was late once; a node that waits for swaps; a worker that wakes after the end; a
coordinator that sleeps until its workers give up; a ring that two absences split for a while; a
worker's rounds that are cut short; nodes that have finished before a paused, late or sleeping
neighbor; and one that a late node never reaches."""

CUT = (27, 101, 127, 130, 132, 146, 153, 170, 173)
"""A log without its head or tail hides a lasting cut, a pause, a sleep, a crash, a late start or
an end."""


@pytest.mark.parametrize("seed", [*range(int(os.environ.get("VIEW_SEEDS", "9"))), *MENDED, *CUT])
def test_no_view_of_a_run_with_faults_says_a_false_word(seed, tmp_path):
    assert views.mistakes(seed, tmp_path) == []


def followed(*lines):
    presence = Presence()
    for at_s, (node, body) in enumerate(lines):
        presence.add(node, body, 10.0 * at_s)
    return presence


@pytest.mark.parametrize(
    ("lines", "state"),
    [
        ([], "unknown"),
        ([("a", JOINED)], "unknown"),
        ([("a", JOINED), ("a", LOST)], "suspect"),
        ([("a", JOINED), ("a", schema.PeerLost(peer="x", reason="left"))], "stopped"),
        ([("a", schema.PeerLost(peer="x", reason="left")), ("a", JOINED)], "unknown"),
        ([("a", schema.Confirmed(holders=2, members=2, nodes=["a", "x"]))], "finished"),
        ([("x", START), ("x", END)], "finished"),
        ([("x", START), ("x", schema.NodeDegraded(is_degraded=True))], "degraded"),
        ([("x", START), ("x", schema.StateChanged(state="paused"))], "paused"),
        ([("x", START), ("a", schema.PeerLost(peer="x", reason="detached"))], "up"),
        ([("x", START), ("a", LOST)], "suspect"),
        ([("x", START), ("a", LOST), ("b", LOST), ("a", JOINED)], "suspect"),
        ([("x", START), ("a", LOST), ("a", JOINED)], "up"),
        ([("x", START), ("a", LOST), ("x", START)], "up"),
        ([("x", START), ("a", LOST), ("a", END), ("x", schema.Agreed(origin="x", votes=1))], "up"),
    ],
)
def test_a_node_is_in_the_state_that_the_records_prove(lines, state):
    assert followed(*lines).state("x") == state


def test_later_records_correct_the_past():
    restarted = followed(("x", START), ("a", LOST), ("x", START))
    assert restarted.spans("x", "dead") == [(10, 20)]
    woken = followed(("x", START), ("a", LOST), ("x", schema.StateChanged(state="up", slept_s=15)))
    assert (woken.spans("x", "asleep"), woken.spans("x", "dead")) == ([(5, 20)], [])


@pytest.mark.parametrize(
    ("running", "is_live", "is_over", "state"),
    [
        ({}, True, False, "up"),
        ({}, False, False, "unknown"),
        ({"x": False}, True, False, "dead"),
        ({}, False, True, "unknown"),
        ({"x": True}, True, True, "up"),
    ],
)
def test_a_log_that_breaks_off_is_no_death_by_itself(running, is_live, is_over, state):
    presence = followed(("x", START))
    presence.settle(0.0, running, is_live=is_live, is_over=is_over)
    assert presence.state("x") == state


@pytest.mark.parametrize(("later", "gone"), [([], {"x"}), ([("a", JOINED)], set())])
def test_a_run_that_ends_without_a_lost_node_does_not_prove_its_death(later, gone):
    presence = followed(("x", START), ("a", LOST), *later)
    presence.settle(0.0, {}, is_live=False, is_over=True)
    assert (presence.state("x"), presence.gone) == ("unknown", gone)


def test_iterations_rise_while_a_node_trains_and_not_while_it_waits():
    course = Course()
    for number, (at_s, waited_s) in enumerate([(100, 0), (230, 30), (330, 0)], 1):
        times = {"train_s": 100.0, "exchange_s": waited_s}
        course.add("a", schema.RoundFinished(round=number, iterations=100 * number, **times), at_s)
    moments = [130, 190, 215, 280, math.inf]
    assert [*map(course.iterations_at, moments)] == [130, 190, 200, 250, 300]
    assert [*map(course.time_at, [130, 200, 250])] == [130, 200, 280]


def test_a_worker_counts_in_the_rounds_of_its_coordinator():
    course = Course()
    course.begin({"algorithm": "fl-gan", "exchange_every": 20, "iterations": 100})
    assert course.iterations_of(schema.RoundFinished(round=3, iterations=20)) == 60


def test_a_round_that_was_trained_before_a_resume_is_no_divergence(tmp_path, write):
    rounds = [
        schema.RoundFinished(round=1, iterations=20, loss_g=1.0),
        schema.CheckpointRestored(path="c", iterations=40),
        START,
        schema.RoundFinished(round=2, iterations=40),
    ]
    write(RunDirectory(tmp_path).events, [("a", body) for body in (START, *rounds)])
    assert summarise(RunDirectory(tmp_path).events).verdict.trend == "unknown"
