"""A run as the page is told of it."""

import os
import shutil
from collections.abc import Generator

import networkx as nx
import numpy as np
import pytest

from p2pgan.dashboard.state.watched import MARGIN, MapPositions, Playback, WatchedRun
from p2pgan.errors import RecordError
from p2pgan.overlay.graph import Overlay
from p2pgan.record.parts import old_part
from p2pgan.record.rundir import LAST_WORDS_S, QUIET_S
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    PeerJoined,
    PeerLost,
    RoundFinished,
    RunStarted,
    SamplesSaved,
    encode,
)
from tests.dashboard.conftest import Run


def watched(run):
    found = WatchedRun("demo", run.directory, clock=lambda: 1e6)
    read(found)
    return found


def read(run):
    for _ in run.look():
        pass


def test_the_state_has_what_the_log_says(run):
    run.write("a", NodeStarted(), 1)
    run.write("c", PeerJoined(peer="a"), 2)
    state = watched(run).state(None)
    assert state["settings"] == {"algorithm": "gossip", "overlay": "two", "clock": "lockstep"}
    assert state["nodes"]["ids"] == ["a", "b", "c"]
    assert state["nodes"]["status"] == ["up", "unknown", "unknown"]
    assert state["edges"] == [[0, 1], [0, 2]]
    assert state["at_s"] == state["end_s"] == pytest.approx(2)
    assert [news.text for news in state["news"]] == ["node a started"]


def test_the_past_does_not_know_who_came_later(run):
    run.write("a", NodeStarted(), 1)
    run.write("c", PeerJoined(peer="a"), 2)
    state = watched(run).state(1.5)
    assert state["nodes"]["ids"] == ["a", "b"]
    assert len(state["nodes"]["x"]) == 2
    assert state["edges"] == [[0, 1]]
    assert state["at_s"] == 1.5


def test_a_growing_log_is_followed(run):
    found = watched(run)
    assert found.timeline.count == 1
    run.write("a", NodeStarted(), 1)
    read(found)
    assert found.state(None)["nodes"]["status"] == ["up", "unknown"]


def test_the_logs_of_daemons_are_one(run, say):
    """Each node has a log of its own, and some come later."""
    run.directory.events.unlink()

    def write(node, at_s):
        log = run.directory.node_events(node)
        log.parent.mkdir(parents=True, exist_ok=True)
        with log.open("ab") as file:
            file.write(encode(say(node, PeerJoined(peer="x"), at_s).to_dict()) + b"\n")

    for node, at_s in (("a", 1), ("b", 0), ("b", 3), ("a", 2)):
        write(node, at_s)
    found = watched(run)
    times = [found.timeline.at_s(record) for record in range(4)]
    assert times == pytest.approx([0, 1, 2, 3], abs=1e-6)
    write("c", 4)
    write("a", 5)
    read(found)
    assert found.timeline.end_s == pytest.approx(5)
    assert found.timeline.count == 6


def test_who_goes_away_in_the_middle_costs_no_record(run, monkeypatch):
    """As a browser does while a long log is read."""
    monkeypatch.setattr("p2pgan.dashboard.state.watched.AT_ONCE", 2)
    for number in range(9):
        run.write("a", PeerJoined(peer=f"p{number}"), number)
    found = WatchedRun("demo", run.directory)
    looking = found.look()
    next(looking)
    assert isinstance(looking, Generator)
    looking.close()
    assert found.timeline.count == 2
    read(found)
    assert found.timeline.count == 10


def test_a_broken_log_stays_broken(run):
    run.directory.events.write_text("no record\n")
    found = WatchedRun("demo", run.directory)
    for _ in range(2):
        with pytest.raises(RecordError, match="line 1"):
            read(found)


def test_a_run_is_live_until_it_says_or_shows_that_it_is_over(run):
    found = watched(run)

    def is_live(path, written_s):
        os.utime(path, (written_s, written_s))
        return found.is_live

    log, summary = run.directory.events, run.directory.summary
    assert is_live(log, 1e6)
    assert not is_live(log, 1e6 - QUIET_S - 1), "it was killed"
    assert is_live(log, 1e6)
    run.finish()
    assert not is_live(summary, 1e6 - LAST_WORDS_S / 2)
    assert is_live(summary, 1e6 - 2 * LAST_WORDS_S), "it was taken up again"
    assert is_live(summary, 1e5)
    assert not is_live(log, 1e6 - QUIET_S - 1), "and then killed"


@pytest.mark.parametrize(("finished", "is_live"), [("a", True), ("ab", False)])
def test_daemons_without_a_summary_are_live_only_until_all_have_finished(run, finished, is_live):
    for node in "ab":
        run.write(node, NodeStarted(), 1)
    for node in finished:
        run.write(node, STOPPED, 2)
    found = watched(run)
    os.utime(run.directory.events, (1e6 - 2 * LAST_WORDS_S,) * 2)
    assert found.is_live == is_live


def test_a_run_with_slow_rounds_is_live_between_them(run):
    run.write("a", RoundFinished(round=1, iterations=1), 600)
    run.write("a", RoundFinished(round=2, iterations=2), 1200)
    found = watched(run)
    for silent_s, is_live in ((700, True), (2000, False)):
        os.utime(run.directory.events, (1e6 - silent_s,) * 2)
        assert found.is_live == is_live


def test_a_log_that_goes_on_in_a_new_part_is_live(run):
    """For a moment there are old parts alone, and for good if the writer was killed just then."""
    found = watched(run)
    log = run.directory.events
    log.rename(old_part(log, 1))
    os.utime(log.parent, (1e6, 1e6))
    assert found.is_live
    os.utime(log.parent, (1e6 - QUIET_S - 1, 1e6 - QUIET_S - 1))
    assert not found.is_live


@pytest.mark.slow
def test_of_very_many_edges_some_are_told(run, monkeypatch):
    monkeypatch.setattr("p2pgan.dashboard.state.watched.EDGES_MAX", 3)
    for peer in "bcdefg":
        run.write("a", PeerJoined(peer=peer), 1)
    assert len(watched(run).state(None)["edges"]) == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "is_shown"),
    [
        ("samples/a-20.png", True),
        ("samples/../samples/a-20.png", True),
        ("../outside.png", False),
        ("link.png", False),
        ("run.toml", False),
        ("missing.png", False),
        ("samples/\0.png", False),
        ("{folder}/../outside.png", False),
    ],
)
def test_pictures_never_come_from_outside_the_run(run, path, is_shown):
    """A log may come from anybody."""
    folder = run.directory.path
    (folder / "samples").mkdir()
    for picture in (folder / "samples/a-20.png", folder.parent / "outside.png"):
        picture.write_bytes(b"\x89PNG")
    (folder / "link.png").symlink_to(folder.parent / "outside.png")
    named = path.replace("{folder}", str(folder))
    run.write("a", SamplesSaved(path=named, iterations=20, count=4, columns=2), 1)
    assert (watched(run).picture("a", 20) is not None) == is_shown
    assert watched(run).picture("a", 21) is None


@pytest.mark.slow
def test_a_single_log_has_no_pictures_and_no_overlay(run, tmp_path):
    run.write("a", SamplesSaved(path="a.png", iterations=20, count=4, columns=2), 1)
    log = tmp_path / "alone.jsonl"
    shutil.copy(run.directory.events, log)
    (tmp_path / "a.png").write_bytes(b"\x89PNG")
    found = WatchedRun("alone", log)
    read(found)
    assert found.picture("a", 20) is None
    assert found.state(None)["edges"] == []


def test_the_overlay_fills_the_square():
    places = MapPositions(Overlay("path", nx.path_graph(5))).upto(5)
    assert places.min() >= MARGIN - 1e-9
    assert places.max() <= 1 - MARGIN + 1e-9
    assert np.ptp(places, axis=0).max() > 0.9


def test_y_points_down():
    """The first node of a ring is at the top."""
    places = MapPositions(Overlay("ring", nx.Graph(nx.cycle_graph(8), family="ring"))).upto(8)
    assert places[0, 1] == places[:, 1].min()


def test_who_comes_later_takes_an_empty_place_and_nobody_moves():
    places = MapPositions(Overlay("ring", nx.cycle_graph(8)))
    before = places.upto(8).copy()
    after = places.upto(12)
    np.testing.assert_array_equal(after[:8], before)
    apart = np.linalg.norm(after[:, None] - after[None], axis=2)
    assert apart[~np.eye(12, dtype=bool)].min() > 0.1


def test_without_an_overlay_the_first_is_in_the_middle():
    assert MapPositions(None).upto(1).tolist() == [[0.5, 0.5]]
    assert MapPositions(None).upto(0).shape == (0, 2)


STOPPED = NodeStopped(reason="finished", iterations=1, rounds=1)


@pytest.fixture
def started(run):
    run.write("a", NodeStarted(), 10)
    run.write("b", NodeStarted(), 20)
    run.write("c", PeerJoined(peer="a"), 30)
    return look(WatchedRun("demo", run.directory))


def look(run):
    for _ in run.look():
        pass
    return run


def test_the_past_is_played_at_its_speed(started):
    player = Playback(started, started.timeline.number_at(0), speed=10, now_s=100)
    quiet = player.frame(100.5)
    assert quiet is not None
    assert (quiet["at_s"], quiet["nodes"], quiet["news"]) == (pytest.approx(5), {}, [])
    first, second = player.frame(101.1), player.frame(102.2)
    assert first is not None
    assert second is not None
    assert (first["nodes"], second["nodes"]) == ({"0": {"status": "up"}}, {"1": {"status": "up"}})
    assert "joined" not in second
    last = player.frame(200)
    assert last is not None
    assert last["at_s"] == last["end_s"] == started.timeline.end_s
    assert last["joined"]["ids"] == ["c"]
    assert last["edges"] == [[0, 1], [0, 2]]
    assert player.frame(201) is None


def test_after_the_past_comes_the_present(run, started):
    player = Playback(started, 0, speed=1, now_s=0)
    player.frame(1000)
    run.write("a", STOPPED, 40)
    assert player.frame(1001) is None
    look(started)
    frame = player.frame(1002)
    assert frame is not None
    assert frame["nodes"] == {"0": {"status": "finished"}}


def test_who_comes_back_is_sent_what_it_has_missed(run, started):
    player = Playback(started, started.timeline.count, speed=1, now_s=0)
    run.write("a", STOPPED, 40)
    look(started)
    again = Playback(started, player.record, speed=1e6, now_s=5)
    frame = again.frame(6)
    assert frame is not None
    assert [news.kind for news in frame["news"]] == ["node_stopped"]


def test_it_is_over_when_the_run_is_and_all_was_shown(run, started):
    def is_over(record):
        return Playback(started, record, speed=1, now_s=0).is_over

    assert not is_over(10**15)
    run.finish()
    os.utime(run.directory.summary)
    assert is_over(10**15)
    assert not is_over(0)


@pytest.mark.parametrize(("views", "left"), [("partial", []), ("table", [[0, 1]])])
def test_a_link_ends_when_partial_views_replace_it(tmp_path, say, views, left):
    run = Run(tmp_path / "demo", say, membership={"views": views})
    run.write("a", PeerJoined(peer="b"), 1)
    run.write("a", PeerLost(peer="b", reason="detached"), 2)
    run.write("a", PeerJoined(peer="b"), 3)
    run.write("a", PeerLost(peer="b", reason="left"), 4)
    found = watched(run)
    assert [found.edges(record) for record in (2, 3, 4, 5)] == [[[0, 1]], left, [[0, 1]], [[0, 1]]]


def test_workers_surround_a_coordinator_wherever_it_is_in_the_list():
    places = MapPositions(None)
    places.surround(2, 4)
    assert places.form == "star"
    is_central = [list(place) == pytest.approx([0.5, 0.5]) for place in places.upto(4)]
    assert is_central == [False, False, True, False]


def test_the_page_is_told_the_main_settings_and_no_others(run):
    shown = {"algorithm": "gossip", "dataset": "digits", "partition": "iid", "seed": 7}
    run.directory.events.unlink()
    run.write("", RunStarted(config=shown | {"keys": "auto"}, versions={}), 0)
    list((found := WatchedRun("r", run.directory)).look())
    assert found.state(None)["settings"] == shown | {
        "scorer": "digits",
        "overlay": "two",
        "clock": "lockstep",
    }
