"""What connections hold in memory: by numbers that are made up, and by one real attack."""

import socket
import sys
import threading

import pytest
import zmq

from p2pgan.daemon.network import intake as intake_module
from p2pgan.daemon.network.intake import (
    DRIFT_BYTES,
    GROWTH_BYTES,
    HELD_BYTES,
    LEAST_PEERS,
    LOOK_S,
    RUBBISH_MAX,
    SILENT_S,
    STRANGERS,
    WATCH_S,
    Intake,
)
from p2pgan.daemon.network.transport import Transport
from p2pgan.node.flow_control import MOST_WINDOW
from p2pgan.node.wire import HIGH_WATER_MARK
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import MAX_FRAME_BYTES, MAX_HEADER_BYTES

GREETING = b"\xff" + bytes(8) + b"\x7f" + b"\x03\x00" + b"NULL".ljust(20, b"\0") + bytes(32)
"""Of ZMTP 3.0, https://rfc.zeromq.org/spec/23."""

READY = b"\x05READY" + b"\x0bSocket-Type" + (6).to_bytes(4) + b"DEALER"

PART = b"\x03" + (65_536).to_bytes(8) + bytes(65_536)
"""A long one, after which another will come."""


class Kernel:
    """What has come over each connection; and who was cut."""

    def __init__(self):
        self.came = {}
        self.gone = []


@pytest.fixture
def kernel(monkeypatch):
    made = Kernel()
    monkeypatch.setattr(intake_module, "received_bytes", made.came.get)
    monkeypatch.setattr(intake_module, "cut", made.gone.append)
    for pause in ("LOOK_S", "WATCH_S"):
        monkeypatch.setattr(intake_module, pause, 0.0)
    return made


def test_who_has_more_there_than_can_be_explained_is_cut(kernel):
    connections = Intake()
    connections.opened(7)
    connections.read(7, 100, b"route")
    kernel.came[7] = 100 + HELD_BYTES
    assert connections.look(0.0, 1) == {}
    kernel.came[7] += 1
    (flood,) = connections.look(0.0, 1).values()
    assert (flood.route, kernel.gone) == (b"route", [7])
    assert connections.look(0.0, 1) == {}, "it is cut once"


def test_an_honest_neighbor_never_has_so_much_there():
    """A window, what was given up of it, and a queue of messages beside them."""
    assert 2 * MOST_WINDOW + HIGH_WATER_MARK * MAX_HEADER_BYTES < HELD_BYTES


@pytest.mark.parametrize(("neighbors", "kept"), [(1, LEAST_PEERS), (6, 6)])
def test_many_connections_hold_no_more_than_neighbors_could(kernel, neighbors, kept):
    """The largest go, and honest ones are smaller."""
    connections = Intake()
    for descriptor in range(20):
        connections.opened(descriptor)
        kernel.came[descriptor] = HELD_BYTES - descriptor
    connections.opened(99)
    kernel.came[99] = MOST_WINDOW
    connections.look(0.0, neighbors)
    assert kernel.gone == list(range(20 - kept + 1))


def test_strangers_cannot_have_members_cut_by_many_small_connections(kernel):
    """Who has no key may still fill a part of a message, of a frame's size at most."""
    connections = Intake()
    connections.opened(99)
    connections.read(99, 100, b"member")
    kernel.came[99] = 100 + MOST_WINDOW
    connections.opened(98)  # has just come, and is no harm
    strangers = range(LEAST_PEERS * HELD_BYTES // MAX_FRAME_BYTES + 1)
    for descriptor in strangers:
        connections.opened(descriptor)
        kernel.came[descriptor] = MAX_FRAME_BYTES
    floods = connections.look(0.0, 1)
    assert floods
    assert {*floods} <= {*strangers}


def test_strangers_leave_descriptors_for_others(kernel, monkeypatch):
    monkeypatch.setattr(intake_module, "descriptors", lambda: 10 / STRANGERS)
    connections = Intake()
    for descriptor in range(15):
        connections.opened(descriptor)
    connections.read(0, 100, b"member")
    connections.opened(15, "neighbor")
    connections.look(0.0, 1)
    assert kernel.gone == [1, 2, 3, 4]
    connections.look(0.0, 1)
    assert kernel.gone == [1, 2, 3, 4], "they are cut once"


def test_who_never_says_anything_is_cut(kernel):
    connections = Intake()
    for descriptor in (1, 2):
        connections.opened(descriptor)
    connections.opened(3, "neighbor")
    connections.read(2, 100, b"member")
    connections.read(4, 100, b"early")  # its message was there before the news of it
    connections.opened(4)
    for now in (5.0, 5.0 + SILENT_S):
        connections.look(now, 1)
        assert kernel.gone == []
    connections.look(5.1 + SILENT_S, 1)
    assert kernel.gone == [1]


def test_who_sends_nothing_but_rubbish_is_cut(kernel):
    connections = Intake()
    for descriptor, route in ((7, b"liar"), (8, b"honest")):
        connections.opened(descriptor)
        connections.read(descriptor, 100, route)
    assert not any(connections.spoilt(7) for _ in range(RUBBISH_MAX))
    assert connections.spoilt(8) == {}
    assert [flood.route for flood in connections.spoilt(7).values()] == [b"liar"]
    assert connections.spoilt(7) == {}, "what had come before is still read"
    assert connections.spoilt(None) == {}
    assert kernel.gone == [7]


def test_what_was_read_is_no_flood_however_much_it_is(kernel):
    connections = Intake()
    connections.opened(7)
    for _ in range(100):
        kernel.came[7] = kernel.came.get(7, 0) + HELD_BYTES
        connections.read(7, HELD_BYTES - 500)  # the rest are ZeroMQ's own headers
        assert connections.look(0.0, 1) == {}


def test_a_message_in_the_making_is_not_forgotten(kernel):
    """Only who finishes one has what is left taken for headers; small steps do not help."""
    connections = Intake()
    connections.opened(7)
    connections.read(7, 0)
    kernel.came[7] = 0
    for _ in range(HELD_BYTES // DRIFT_BYTES + 2):
        kernel.came[7] += DRIFT_BYTES
        connections.look(0.0, 1)
    assert kernel.gone == [7]


def test_a_descriptor_may_have_another_connection(kernel):
    connections = Intake()
    connections.opened(7)
    kernel.came[7] = HELD_BYTES
    connections.opened(7, "B")
    connections.read(7, 10_000_000)  # by who had it before
    kernel.came[7] = 5
    assert connections.look(0.0, 1) == {}
    kernel.came[7] = 6 + HELD_BYTES
    assert [flood.peer for flood in connections.look(0.0, 1).values()] == ["B"]


def test_connections_are_looked_at_once_a_second_or_when_the_process_has_grown(monkeypatch):
    size = [1_000_000]
    looks = []
    monkeypatch.setattr(intake_module, "resident_bytes", lambda: size[0])
    monkeypatch.setattr(intake_module, "received_bytes", looks.append)
    connections = Intake()
    connections.opened(7)
    for now, grown, looked in (
        (5.0, 0, 1),
        (5.0 + LOOK_S / 2, 0, 1),
        (5.1 + LOOK_S / 2, GROWTH_BYTES + 1, 2),
        (5.1 + LOOK_S / 2 + WATCH_S / 2, 100 * GROWTH_BYTES, 2),
        (5.2 + LOOK_S / 2, 0, 3),
        (5.3 + 3 * LOOK_S / 2, 0, 4),
    ):
        size[0] += grown
        connections.look(now, 1)
        assert len(looks) == looked, now


@pytest.fixture
def called():
    transport = Transport("tcp://127.0.0.1:*", {})
    yield transport
    transport.close(0)


def endless_message(port):
    """Says part after part, until nobody listens any more."""
    with socket.create_connection(("127.0.0.1", port)) as calling:
        calling.sendall(GREETING)
        calling.recv(len(GREETING), socket.MSG_WAITALL)
        calling.sendall(b"\x04" + bytes([len(READY)]) + READY)
        try:
            while True:
                calling.sendall(PART)
        except OSError:
            return


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts what comes")
def test_a_message_without_an_end_is_cut(called, until):
    """ZeroMQ would take it as long as there is memory, and tell nobody."""
    port = int(called.address.rpartition(":")[2])
    calling = threading.Thread(target=endless_message, args=(port,))
    calling.start()
    found = []

    def is_cut():
        found.extend(called.poll(0.1))
        return not calling.is_alive()

    until(is_cut)
    assert found == [ev.Flooded()]


def test_a_caller_that_talks_rubbish_is_cut(called, until):
    found = []
    with zmq.Context() as context, context.socket(zmq.DEALER) as liar:
        liar.setsockopt(zmq.LINGER, 0)
        liar.connect(called.address)
        for _ in range(2 * RUBBISH_MAX):
            liar.send(b"rubbish")

        def is_cut():
            found.extend(called.poll(0.1))
            return any(isinstance(event, ev.Flooded) for event in found)

        until(is_cut)
    before = found[: next(i for i, event in enumerate(found) if isinstance(event, ev.Flooded))]
    assert len(before) == RUBBISH_MAX + 1
    assert {type(event) for event in before} == {ev.Malformed}
