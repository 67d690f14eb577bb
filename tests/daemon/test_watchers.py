"""Who is told how a node is."""

import dataclasses
import os
import secrets
import socket

import pytest

from p2pgan.daemon.watchers import Notifier, watchers
from p2pgan.errors import ConfigError
from tests.daemon.statistics import health_of


def test_http_is_off_unless_wanted():
    said = []
    with watchers("", {}, said.append) as told:
        assert told == []
    assert said == []


def test_systemd_watches_where_it_listens(tmp_path):
    with watchers("", {"NOTIFY_SOCKET": str(tmp_path / "notify")}, print) as told:
        assert len(told) == 1


def test_where_it_answers_is_said():
    said = []
    with watchers("0", {}, said.append) as told:
        for watcher in told:
            watcher(health_of())
    (line,) = said
    assert "http://127.0.0.1:" in line


def test_an_address_that_is_none_is_refused():
    with pytest.raises(ConfigError), watchers("here", {}, print):
        pass


class Systemd:
    """The other end of the socket."""

    def __init__(self, name):
        self.variables = {"NOTIFY_SOCKET": name}
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind("\0" + name[1:] if name.startswith("@") else name)
        self.socket.setblocking(False)

    def heard(self):
        """The lines of each datagram that has come."""
        found = []
        while True:
            try:
                found.append(self.socket.recv(4096).decode().splitlines())
            except BlockingIOError:
                return found


@pytest.fixture(params=["file", "abstract"])
def systemd(request, tmp_path):
    is_file = request.param == "file"
    made = Systemd(str(tmp_path / "notify") if is_file else f"@p2pgan-{secrets.token_hex(8)}")
    yield made
    made.socket.close()


@pytest.fixture
def notifier(systemd):
    def make(**variables):
        return Notifier({**systemd.variables, **variables})

    return make


def test_a_life(systemd, notifier):
    """Ready once, a status when there is news, and no `STOPPING`, which would set a deadline."""
    told = notifier()
    status = "round 3, 60 of 100 iterations, 1 of 2 peers"
    told.tell(health_of(phase="gathering"))
    assert systemd.heard() == [["READY=1", f"STATUS=gathering: {status}"]]
    told.tell(health_of(phase="gathering"))
    assert systemd.heard() == []
    told.tell(health_of(is_degraded=True))
    assert systemd.heard() == [[f"STATUS=training, degraded: {status}"]]
    told.tell(health_of(phase="saving"))
    told.tell(health_of(phase="leaving"))
    assert systemd.heard() == [[f"STATUS=saving: {status}"], [f"STATUS=leaving: {status}"]]


@pytest.mark.parametrize("owner", [False, True], ids=["unnamed", "named"])
def test_the_watchdog_is_fed_at_half_its_time_while_all_is_well(systemd, notifier, owner):
    told = notifier(
        WATCHDOG_USEC="20000000", **({"WATCHDOG_PID": str(os.getpid())} if owner else {})
    )
    fed = []
    for at_s, is_degraded in ((0, False), (9, False), (10, False), (21, True), (22, False)):
        told.tell(dataclasses.replace(health_of(is_degraded=is_degraded), at_s=float(at_s)))
        if any("WATCHDOG=1" in lines for lines in systemd.heard()):
            fed.append(at_s)
    assert fed == [0, 10, 22]


@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"WATCHDOG_USEC": "5", "WATCHDOG_PID": "0"},
        {"WATCHDOG_USEC": "0"},
        {"WATCHDOG_USEC": "soon"},
    ],
)
def test_nobody_else_s_watchdog_is_fed(systemd, notifier, variables):
    notifier(**variables).tell(health_of())
    assert "WATCHDOG=1" not in systemd.heard()[0]


def test_without_systemd_nobody_is_told(systemd):
    gone = Notifier({"NOTIFY_SOCKET": "/nowhere/at/all"})
    gone.tell(health_of())
    assert systemd.heard() == []
