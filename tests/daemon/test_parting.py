"""A daemon that fails before its run begins lets its neighbors read what it has told them."""

import random
from types import SimpleNamespace

import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.daemon.meeting import Attendance
from p2pgan.errors import ConfigError
from p2pgan.protocol import events as ev
from p2pgan.protocol.links.meeting import NO_IMAGES, READING, Meeting, Proposal


class SlowCaller:
    """The transport of a node whose only connection is that of the neighbor `b`.

    Each poll advances the clock. The neighbor reads a reply after `delay_s`, and loses it if the
    connection has closed by then, as it does with ZeroMQ.
    """

    def __init__(self, edition, delay_s):
        self.neighbor = Meeting("b", "ab", NO_IMAGES, (), edition, Proposal(edition))
        self.now_s, self.delay_s, self.unread = 0.0, delay_s, []
        self.calls = self.neighbor.handle(ev.LinkUp(peer="a"))

    def poll(self, timeout_s):
        self.now_s += timeout_s
        while self.unread and self.unread[0][0] <= self.now_s:
            self.neighbor.handle(ev.Answered(peer="a", message=self.unread.pop(0)[1]))
        calls, self.calls = self.calls, []
        return [ev.Received(route=b"b", message=call.message, caller="b") for call in calls]

    def reply(self, route, message):
        self.unread.append((self.now_s + self.delay_s, message))

    def ways(self):
        return {}

    def close(self):
        self.unread.clear()


@pytest.fixture
def attend(monkeypatch):
    def attend(transport, images=NO_IMAGES):
        clock = SimpleNamespace(monotonic=lambda: transport.now_s)
        monkeypatch.setattr("p2pgan.daemon.meeting.time", clock)
        meeting = Meeting("a", "ab", images, (), "1-a", Proposal("1-a"))
        return Attendance(meeting, lambda: transport, DaemonConfig(), print)

    return attend


@pytest.mark.parametrize("seed", range(10))
def test_a_slow_neighbor_learns_the_edition_of_a_node_that_stops_because_of_it(attend, seed):
    transport = SlowCaller("2-a", delay_s=random.Random(seed).uniform(0.1, 2.5))
    with pytest.raises(ConfigError, match="`b` has edition 2"), attend(transport) as attendance:
        attendance.start_together(())
    assert transport.neighbor.strangers == {"a": 1}


@pytest.mark.parametrize("seed", range(10))
def test_a_slow_neighbor_learns_the_findings_that_a_node_refuses(attend, seed):
    transport = SlowCaller("1-a", delay_s=random.Random(seed).uniform(0.1, 2.5))

    def refuse():
        with attend(transport, READING) as attendance:
            hold_the_clock(transport, attendance)
            attendance.compare(NO_IMAGES, (), ("HU",))
            raise ConfigError(message="the sites' images do not fit together", at="--data")

    with pytest.raises(ConfigError, match="do not fit"):
        refuse()
    assert transport.neighbor.findings.is_final
    assert transport.neighbor.findings.units == ("HU",)


def hold_the_clock(transport, attendance):
    """Lets no time pass until the node leaves, however its two threads are scheduled."""
    poll = transport.poll
    transport.poll = lambda timeout_s: poll(timeout_s * attendance._leaving.is_set())
