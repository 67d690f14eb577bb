"""Any moment of a run, and what differs between two."""

from datetime import UTC, datetime
from pathlib import Path

import numpy as np
import pytest

from p2pgan.dashboard.cards.nodes import matrix_of, node_of
from p2pgan.dashboard.state.frames import FLIGHTS_MAX, Frame, curves, flights, points
from p2pgan.dashboard.state.timeline import Timeline
from p2pgan.dashboard.state.watched import Playback, WatchedRun
from p2pgan.record.presence import STATES
from p2pgan.record.schema import (
    Consensus,
    FaultInjected,
    NodeStarted,
    PeerJoined,
    RoundFinished,
    RunStarted,
    Scores,
    Tally,
    Traffic,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
)
from p2pgan.types import COORDINATOR
from p2pgan.views.report.page import report
from tests.views.moves import figures_of


def scored(fid, round=1):
    return Scores(round=round, iterations=round, fid=fid, ms=2.0, samples=9)


@pytest.fixture
def timeline(say):
    """Two nodes, two rounds a second apart; `b` crashes in between."""
    lines = [
        (0, "a", NodeStarted()),
        (0, "b", NodeStarted()),
        (1, "a", VectorSent(peer="b", round=1, nets=["G"], exchange="1", bytes=40)),
        (1, "b", VectorReceived(peer="a", round=1, nets=["G"], exchange="1", bytes=40)),
        (1, "a", RoundFinished(round=1, iterations=20, loss_d=0.5, loss_g=0.25)),
        (1, "a", scored(10.0)),
        (1, "b", scored(30.0)),
        (1.5, "b", FaultInjected(fault="crash")),
        (2, "a", VectorSent(peer="b", round=2, nets=["G", "D"], exchange="2", bytes=80)),
        (2, "a", VectorDropped(peer="b", round=2, nets=["G", "D"], exchange="2", reason="gone")),
        (2, "a", scored(4.0, 2)),
        (2, "", Consensus(round=2, g=0.5, distances={"a": 0.25, "b": 0.75})),
    ]
    timeline = Timeline(Path())
    for at_s, node, body in lines:
        timeline.add(say(node, body, at_s))
    return timeline


def plain(moment):
    return {name: values.tolist() for name, values in moment.figures.items()}


def test_a_moment_has_the_last_word_of_each_node(timeline):
    moment = Frame(timeline, timeline.number_at(1.2))
    assert moment.figures["fid"].tolist() == [10, 30]
    assert moment.figures["round"].tolist() == [1, 0]
    assert moment.totals == {
        "sent": 1,
        "received": 1,
        "mixed": 0,
        "discarded": 0,
        "dropped": 0,
        "bytes": 40,
    }
    end = Frame(timeline, timeline.count)
    assert end.figures["distance"].tolist() == [0.25, 0.75]
    assert end.figures["dropped"].tolist() == [0, 1]
    assert end.totals["bytes"] == 120


def test_a_vector_is_of_no_use_once_at_most(say):
    """Both ends may say so, one that was given up may come all the same, and copies are refused."""
    timeline = Timeline(Path())
    for exchange, *steps in (
        ("a.0.1", "sent", "given up", "refused"),
        ("a.0.2", "sent", "given up", "received", "repeated", "mixed"),
        ("a.0.3", "sent", "received", "given up", "late"),
    ):
        for step in steps:
            fields = {"round": 1, "nets": ["G"], "exchange": exchange}
            match step:
                case "sent":
                    timeline.add(say("a", VectorSent(peer="b", bytes=1, **fields)))
                case "received":
                    timeline.add(say("b", VectorReceived(peer="a", bytes=1, **fields)))
                case "mixed":
                    timeline.add(say("b", VectorMixed(peer="a", **fields)))
                case "given up":
                    timeline.add(say("a", VectorDropped(peer="b", reason=step, **fields)))
                case _:
                    timeline.add(say("b", VectorDropped(peer="a", reason=step, **fields)))
    moment = Frame(timeline, timeline.count)
    counts = {"sent": 3, "received": 2, "mixed": 1, "discarded": 1, "dropped": 1}
    assert moment.totals == {**counts, "bytes": 3}
    assert moment.figures["dropped"].tolist() == moment.figures["discarded"].tolist() == [0, 1]


def test_step_by_step_or_at_once_is_the_same(timeline):
    stepped = Frame(timeline)
    for end in range(timeline.count + 1):
        stepped.advance(end)
        at_once = Frame(timeline, end)
        np.testing.assert_equal(plain(stepped), plain(at_once))
        assert stepped.totals == at_once.totals


def test_the_differences_lead_from_one_moment_to_the_other(timeline):
    for first in range(timeline.count + 1):
        before, after = Frame(timeline, first), Frame(timeline, timeline.count)
        shown = plain(before)
        for column in shown.values():
            column += [None] * (after.known - len(column))
        for index, changed in after.changes(before).items():
            for name, value in changed.items():
                shown[name][index] = value
        missing = {"status": 0, "round": 0, "received": 0, "discarded": 0, "dropped": 0}
        missing |= {"iterations": 0, "pictured": 0, "diverged": False, "sampled": False}
        for name, values in plain(after).items():
            got = [missing.get(name, np.nan) if v is None else v for v in shown[name]]
            if name == "status":
                got = [STATES.index(v) if isinstance(v, str) else v for v in got]
            np.testing.assert_equal(got, values)


@pytest.mark.slow
def test_curves_leave_out_who_is_gone(timeline):
    found = curves(timeline, timeline.count)
    assert [point[1:] for point in found["fid"]] == [[20, 10, 30], [10, 10, 10], [4, 4, 4]]
    assert [point[0] for point in found["fid"]] == pytest.approx([1, 1.5, 2])
    assert [point[1] for point in found["consensus_g"]] == [0.5]
    assert np.isnan(found["consensus_d"][0][1])
    assert curves(timeline, 0)["fid"] == []


def test_a_frame_adds_the_point_that_the_curve_has_there(timeline):
    first = timeline.number_at(1.7)
    added = points(timeline, Frame(timeline, timeline.count), first)
    whole = curves(timeline, timeline.count)
    assert added["fid"] == whole["fid"][-1]
    assert added["consensus_g"] == whole["consensus_g"][-1]
    assert "loss_d" not in added


def test_flights_are_what_was_sent_and_dropped(timeline):
    shown, flown = flights(timeline, timeline.number_at(1.7), timeline.count)
    assert (shown, flown) == ([[0, 1, "GD", "dropped"], [0, 1, "GD", "sent"]], 2)


def test_of_many_flights_some_are_shown_and_all_counted(say):
    timeline = Timeline(Path())
    for number in range(1000):
        body = VectorSent(peer="b", round=1, nets=["D"], exchange=str(number), bytes=1)
        timeline.add(say("a", body))
    lost = VectorDropped(peer="b", round=1, nets=["D"], exchange="7", reason="gone")
    timeline.add(say("a", lost))
    shown, flown = flights(timeline, 0, timeline.count)
    assert (len(shown), flown) == (FLIGHTS_MAX, 1001)
    assert shown[0][-1] == "dropped", "the rare ones are not lost among the others"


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


@pytest.mark.slow
@pytest.mark.parametrize("at_s", [0, None])
def test_it_is_a_star_whatever_the_overlay(star, at_s):
    state = watched(star).state(at_s)
    assert [state["nodes"][key][0] for key in ("ids", "x", "y")] == [COORDINATOR, 0.5, 0.5]
    assert state["edges"] == [[0, 1], [0, 2]]


@pytest.mark.slow
def test_a_single_log_is_a_star_too(star):
    state = watched(star.events).state(None)
    assert [state["nodes"][key][2] for key in ("ids", "x", "y")] == [COORDINATOR, 0.5, 0.5]
    assert state["edges"] == [[0, 2], [1, 2]]


@pytest.mark.slow
def test_each_message_counts_once(star):
    found = watched(star)
    assert found.state(None)["messages"] == {"batches": [7, 70], "feedback": [7, 70]}
    assert matrix_of(found.timeline, "bytes")["values"] == [[0, 30, 40], [30, 0, 0], [40, 0, 0]]
    (peer,) = node_of(found, "b", None)["peers"]
    assert (peer["id"], peer["sent"], peer["received"]) == (COORDINATOR, 4, 4)
    assert "14 of them are images, feedback or keys" in report(star, datetime.now(UTC), {})


def test_images_fly_out_and_feedback_back(star):
    flights = Playback(watched(star), 0, 1, 0).frame(9)["flights"]
    ways = [[0, 1, "batches"], [0, 2, "batches"], [1, 0, "feedback"], [2, 0, "feedback"]]
    assert [flight[:3] for flight in flights] == ways


def test_feedback_between_peers_has_a_total_but_no_edge(run):
    tell(run, "a", 3)
    found = watched(run.directory)
    assert found.state(None)["messages"] == {"feedback": [3, 30]}
    assert matrix_of(found.timeline, "count")["values"] == [[0, 0], [0, 0]]


@pytest.mark.slow
def test_the_report_has_the_curves_of_a_coordinator_in_virtual_time(run):
    run.write("", RunStarted(config={}, versions={}, time="virtual"), 0)
    for n in (1, 2):
        run.write("a", RoundFinished(round=n, iterations=20 * n, loss_d=1.0, loss_g=2.0), n)
        run.write(COORDINATOR, RoundFinished(round=n, iterations=20 * n), n)
        run.write(COORDINATOR, Scores(round=n, iterations=20 * n, fid=8 / n, samples=9), n)
    captions = [chart.caption for chart in figures_of(run.directory).charts()]
    assert captions[0] == "FID, in the end 4.00"
    assert captions[-1] == "loss, in the end generators 2.00 and discriminators 1.00"
