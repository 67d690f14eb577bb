"""How ZeroMQ's sockets are set, and what is told where they cannot be made."""

import os
import resource
import socket
import sys
from contextlib import ExitStack, suppress

import pytest
import zmq
from zmq.utils.monitor import recv_monitor_message

from p2pgan.daemon.network import sockets
from p2pgan.daemon.network import sockets as descriptors
from p2pgan.daemon.network.sockets import cut, received_bytes
from p2pgan.errors import TransportError
from p2pgan.node.wire import RECONNECT_MAX_MS, RECONNECT_MS
from tests.ports import free_port


def test_a_dead_peer_is_knocked_at_less_and_less_often(monkeypatch):
    """Pauses of ZeroMQ's own, with a hundredth of our times; 5 s in the end."""
    monkeypatch.setattr(sockets, "RECONNECT_MS", RECONNECT_MS // 100)
    monkeypatch.setattr(sockets, "RECONNECT_MAX_MS", RECONNECT_MAX_MS // 100)
    port = free_port()
    with zmq.Context() as context:
        connection = sockets.call(context, "B", f"tcp://127.0.0.1:{port}")
        connection.dealer.disable_monitor()
        retries = connection.dealer.get_monitor_socket(
            zmq.EVENT_CONNECT_RETRIED, "inproc://retries"
        )
        pauses_ms = [recv_monitor_message(retries)["value"] for _ in range(12)]
        retries.close(0)
        connection.close(0)
    assert max(pauses_ms) <= RECONNECT_MAX_MS // 100
    assert min(pauses_ms[-3:]) >= RECONNECT_MAX_MS // 100


@pytest.mark.parametrize("address", ["tcp://192.0.2.7:5000", "nonsense", "tcp://no.such.host:1"])
def test_an_address_that_is_not_ours_is_one_clear_line(zone, address):
    with zmq.Context() as context, pytest.raises(TransportError, match="address"):
        sockets.listen(context, address)


def test_a_process_may_open_as_many_files_as_its_owner_may_allow_it():
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(256, before[1]), before[1]))
        descriptors.allow_descriptors()
        assert descriptors.descriptors() == before[1]
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


@pytest.fixture
def pair():
    with ExitStack() as stack:
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        caller = stack.enter_context(socket.create_connection(listening.getsockname()))
        accepted, _ = listening.accept()
        yield listening, stack.enter_context(accepted), caller


def test_both_ends_find_a_cut_connection_closed(pair):
    _, accepted, caller = pair
    cut(accepted.fileno())
    assert (caller.recv(1), accepted.recv(1)) == (b"", b"")


def test_who_waits_for_room_is_told_when_the_connection_is_closed(pair):
    _, accepted, caller = pair
    caller.setblocking(False)
    with suppress(BlockingIOError):
        while True:
            caller.send(bytes(65_536))
    cut(accepted.fileno())
    while accepted.recv(65_536):
        pass
    accepted.close()
    caller.setblocking(True)
    with pytest.raises(ConnectionError):
        caller.sendall(bytes(10_000_000))


def test_a_cut_leaves_the_descriptor_to_its_owner(pair):
    _, accepted, _ = pair
    cut(accepted.fileno())
    os.fstat(accepted.fileno())


def test_a_connection_to_another_port_is_left_alone(pair):
    listening, accepted, caller = pair
    port = listening.getsockname()[1]
    cut(caller.fileno(), port)  # it leads away from ours
    caller.send(b"!")
    assert accepted.recv(1) == b"!"
    cut(accepted.fileno(), port)
    assert caller.recv(1) == b""


def test_who_listens_goes_on(pair):
    listening, *_ = pair
    cut(listening.fileno())
    with socket.create_connection(listening.getsockname()):
        accepted, _ = listening.accept()
        accepted.close()


def test_what_is_no_connection_is_left_alone():
    before = len(os.listdir("/dev/fd"))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        cut(ours.fileno())
        theirs.send(b"!")
        assert ours.recv(1) == b"!"
        assert received_bytes(ours.fileno()) is None
    reading, writing = os.pipe()
    cut(writing)
    os.write(writing, b"!")
    assert os.read(reading, 1) == b"!"
    os.close(reading)
    os.close(writing)
    cut(writing)  # closed by now
    assert received_bytes(writing) is None
    assert len(os.listdir("/dev/fd")) == before, "a borrowed descriptor was kept"


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux counts")
def test_bytes_are_counted_before_anybody_reads_them(pair):
    _, accepted, caller = pair
    assert received_bytes(accepted.fileno()) == 0
    caller.sendall(b"x" * 1000)
    assert accepted.recv(1, socket.MSG_PEEK) == b"x"
    accepted.recv(1000, socket.MSG_WAITALL)
    assert received_bytes(accepted.fileno()) == 1000
    assert received_bytes(caller.fileno()) == 0
