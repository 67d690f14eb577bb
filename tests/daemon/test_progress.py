"""What a daemon says while it waits for the others, and of its progress."""

from itertools import pairwise

from p2pgan.config.run import RunConfig
from p2pgan.daemon.log import NodeProgress
from p2pgan.daemon.meeting import WaitNotices, waiting_lines
from p2pgan.protocol.links.meeting import NO_IMAGES, Meeting


def test_the_time_left_follows_from_the_rounds_of_this_process():
    times = [0.0]
    progress = NodeProgress(RunConfig(iterations=200), lambda: times[-1])
    progress.note({"iterations": 100})
    assert progress.line(100, "") == "iteration 100/200"
    times.append(8.0)
    progress.note({"iterations": 104})
    assert not progress.is_due
    progress.note({"iterations": 150})
    assert progress.is_due
    assert progress.line(150, "FID 7.0") == "iteration 150/200: FID 7.0, 8 s left"


def test_a_timed_run_tells_its_share_of_the_time():
    progress = NodeProgress(RunConfig(minutes=20), lambda: 0.0)
    progress.note({"iterations": 7, "used_s": 300.0})
    assert progress.line(7, "") == "iteration 7 (25%): 15 min left"


def test_the_last_step_is_no_further_round():
    progress = NodeProgress(RunConfig(iterations=200), lambda: 0.0)
    assert progress.line(200, "FID 7.0", is_over=True) == "after the last step: FID 7.0"


def test_a_wait_is_told_ever_more_rarely_until_it_changes():
    reminder = WaitNotices()
    told = [now for now in range(3600) if reminder.is_due("east", now)]
    assert [b - a for a, b in pairwise(told)][:6] == [60, 120, 240, 480, 600, 600]
    assert any(reminder.is_due("south", now) for now in range(3600, 3605))


def test_a_wait_names_each_absent_node_and_what_is_known_of_it():
    meeting = Meeting("a", "abc", NO_IMAGES, ())
    meeting.strangers["c"] = 0
    assert waiting_lines(meeting, "bc", 600, {"b": "tcp://b:1: no answer"}) == [
        "waiting for `b` and `c` to start, for up to 10 min more",
        "  `b` at tcp://b:1: no answer",
        "  `c` has other nodes, edges or settings; all need the same file and version",
    ]
