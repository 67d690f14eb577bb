"""The star of a coordinator, with the messages that a log only counts."""

from datetime import UTC, datetime

import pytest

from p2pgan.dashboard.nodes import matrix_of, node_of
from p2pgan.dashboard.watched import Player, WatchedRun
from p2pgan.inspect.report.page import report
from p2pgan.record.schema import PeerJoined, RoundFinished, RunStarted, Scores, Tally, Traffic
from p2pgan.types import COORDINATOR


def tell(run, node, count, sent="feedback", received="batches"):
    tally = Tally(messages=count, payload_bytes=10 * count)
    run.write(node, Traffic(round=1, sent={sent: tally}, received={received: tally}), 1)


def watched(log):
    found = WatchedRun("demo", log)
    list(found.look())
    return found


@pytest.fixture
def star(run):
    run.directory.run_toml.write_text('algorithm = "md-gan"\n')
    tell(run, "a", 3)
    tell(run, "b", 4)
    tell(run, COORDINATOR, 7, "batches", "feedback")
    run.write("a", PeerJoined(peer="b"), 2)
    return run.directory


@pytest.mark.parametrize("at_s", [0, None])
def test_it_is_a_star_whatever_the_overlay(star, at_s):
    state = watched(star).state(at_s)
    assert [state["nodes"][key][0] for key in ("ids", "x", "y")] == [COORDINATOR, 0.5, 0.5]
    assert state["edges"] == [[0, 1], [0, 2]]


def test_a_single_log_is_a_star_too(star):
    state = watched(star.events).state(None)
    assert [state["nodes"][key][2] for key in ("ids", "x", "y")] == [COORDINATOR, 0.5, 0.5]
    assert state["edges"] == [[0, 2], [1, 2]]


def test_each_message_counts_once(star):
    found = watched(star)
    assert found.state(None)["messages"] == {"batches": [7, 70], "feedback": [7, 70]}
    assert matrix_of(found.timeline, "bytes")["values"] == [[0, 30, 40], [30, 0, 0], [40, 0, 0]]
    (peer,) = node_of(found, "b", None)["peers"]
    assert (peer["id"], peer["sent"], peer["received"]) == (COORDINATOR, 4, 4)
    assert "14 of them are images, feedback or keys" in report(star, datetime.now(UTC), {})


def test_images_fly_out_and_feedback_back(star):
    flights = Player(watched(star), 0, 1, 0).frame(9)["flights"]
    ways = [[0, 1, "batches"], [0, 2, "batches"], [1, 0, "feedback"], [2, 0, "feedback"]]
    assert [flight[:3] for flight in flights] == ways


def test_feedback_between_peers_has_a_total_but_no_edge(run):
    tell(run, "a", 3)
    found = watched(run.directory)
    assert found.state(None)["messages"] == {"feedback": [3, 30]}
    assert matrix_of(found.timeline, "count")["values"] == [[0, 0], [0, 0]]


def test_the_report_has_the_curves_of_a_coordinator_in_virtual_time(run):
    run.write("", RunStarted(config={}, versions={}, time="virtual"), 0)
    for n in (1, 2):
        run.write("a", RoundFinished(round=n, iterations=20 * n, loss_d=1.0, loss_g=2.0), n)
        run.write(COORDINATOR, RoundFinished(round=n, iterations=20 * n), n)
        run.write(COORDINATOR, Scores(round=n, iterations=20 * n, fid=8 / n, samples=9), n)
    page = report(run.directory, datetime.now(UTC), {})
    assert all(text in page for text in ("mean: 8 at 20<", "mean: 4 at 40<", "Losses against"))
