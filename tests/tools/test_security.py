"""Hostile callers and members, a few of each; `python -m tools.security` sends all."""

import threading

import pytest

from p2pgan.daemon.network import sockets
from p2pgan.daemon.network.transport import Transport
from tools.reliability.runs import Asked
from tools.security import doors, members, zmtp
from tools.security.__main__ import ROWS

ASKED = Asked(seed=0, repeats=1, minutes=1.0, preset="local", keep=None)


@pytest.fixture
def address(monkeypatch):
    """A node without keys that is soon impatient."""
    monkeypatch.setattr(sockets, "HANDSHAKE_MS", 200)
    transport = Transport("tcp://127.0.0.1:*", {})
    over = threading.Event()
    failed = []

    def serve():
        try:
            while not over.is_set():
                transport.poll(0.01)
        except BaseException as error:  # noqa: BLE001 - told below
            failed.append(error)

    serving = threading.Thread(target=serve)
    serving.start()
    yield transport.address
    over.set()
    serving.join()
    transport.close(0)
    assert not failed


@pytest.mark.parametrize(
    "name",
    ["nothing at all", "garbage", "half a greeting", "a frame of 200 MiB", "a frame of 2^63 bytes"],
)
def test_who_breaks_the_rules_of_zeromq_is_cut(address, name):
    ends_s = zmtp.ends_s(address, zmtp.ABUSE[name], patience_s=30.0, count=3)
    assert max(ends_s) < 30.0


def test_garbage_of_an_older_version_does_no_harm(address):
    """Without keys ZeroMQ takes it for messages; nobody is cut for it."""
    for _ in range(3):
        with zmtp.line_to(address, zmtp.ABUSE["garbage of an older version"][0]):
            pass
    assert zmtp.ends_s(address, zmtp.ABUSE["a frame of 2^63 bytes"], patience_s=30.0)[0] < 30.0


@pytest.mark.slow
def test_nobody_gets_in_whose_key_nobody_has(monkeypatch):
    """Whether or not somebody is there to say so."""
    monkeypatch.setattr(doors, "KEYS_WHILE_ILL", 1)
    monkeypatch.setattr(doors, "PATIENCE_S", 0.1)
    outcome = doors.unauthorised(ASKED, keys=3)
    assert "well: 0 messages of 5 callers" in outcome.measured
    assert outcome.measured.count(": 0 messages") == 3


@pytest.mark.slow
def test_what_is_sent_again_to_a_daemon_is_not_taken():
    outcome = members.replay(ASKED, count=40)
    assert outcome.is_met, outcome.measured
    assert "the first was taken; 0 of 40" in outcome.measured


def test_every_row_has_its_command():
    assert [*ROWS] == [str(row) for row in range(12, 20)]
