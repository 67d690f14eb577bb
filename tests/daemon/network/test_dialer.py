"""Calls by name, over IPv6, and of many peers."""

import socket
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
import zmq

from p2pgan.daemon.network import sockets
from p2pgan.daemon.network.dialer import Dialer
from p2pgan.daemon.network.names import LookupResult
from p2pgan.daemon.network.sockets import allow_descriptors, has_room
from p2pgan.daemon.network.transport import Transport
from p2pgan.overlay.addresses import with_host
from p2pgan.overlay.group_file import caller_address


@pytest.fixture
def node():
    with ExitStack() as stack:

        def opened(host="127.0.0.1", **peers):
            transport = Transport(f"tcp://{host}:*", peers)
            stack.callback(transport.close, 0)
            return transport

        yield opened


def reached(transport):
    transport.poll(0.01)
    return {peer for peer, link in transport.ways().items() if link.outward == "direct"}


def test_a_silent_name_server_keeps_no_other_peer_away(zone, node, until):
    zone |= {"dead.test": None, "b.test": ["127.0.0.1"]}
    at = node().address
    a = node(x=with_host(at, "dead.test"), y=with_host(at, "typo.test"), b=with_host(at, "b.test"))
    until(lambda: reached(a) == {"b"} and "not known" in a.ways()["y"].reason)


@pytest.mark.slow
def test_a_name_is_looked_up_again_and_all_its_numbers_are_tried(
    ipv6, zone, node, until, closed_address, request
):
    closed = closed_address()
    b = Transport(with_host(closed, "::1"), {})
    request.addfinalizer(lambda: b.close(0))
    a = node(b=with_host(closed, "b.test"))
    until(lambda: not reached(a) and "not known" in a.ways()["b"].reason)
    zone["b.test"] = ["127.0.0.1"]
    until(lambda: not reached(a) and "no answer" in a.ways()["b"].reason)
    zone["b.test"] = ["127.0.0.1", "::1"]
    until(lambda: reached(a) == {"b"})


def test_a_name_of_both_families_is_listened_at_in_both(ipv6, zone, node, until):
    zone["localhost"] = ["::1", "127.0.0.1"]
    at = node("localhost").address
    a = node("[::1]", four=with_host(at, "127.0.0.1"), six=with_host(at, "::1"))
    until(lambda: reached(a) == {"four", "six"})


def test_any_port_is_one_that_is_free_in_both_families(ipv6, zone, node, monkeypatch):
    zone["localhost"], taken, bind = ["::1", "127.0.0.1"], [], sockets._bind

    def contested(bound, address):
        if "127.0.0.1" in address and len(taken) < 2:
            taken.append(address)
            raise zmq.ZMQError(zmq.EADDRINUSE)
        bind(bound, address)

    monkeypatch.setattr(sockets, "_bind", contested)
    port = int(node("localhost").address.rpartition(":")[2])
    assert len(taken) == 2
    for family, host in ((socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")):
        with socket.socket(family) as caller:
            assert caller.connect_ex((host, port)) == 0


def test_there_may_be_more_neighbors_than_zeromq_has_sockets_by_default(node, until):
    allow_descriptors()
    if not has_room(500, 500):
        pytest.skip("too few file descriptors")
    at = node().address
    a = node(**{f"n{number}": at for number in range(400)})
    until(lambda: len(reached(a)) == 400)


@pytest.fixture
def unknown(monkeypatch):
    """A dialer whose peer has a name that is never found, and a function that plays its pauses."""
    resolver = Mock(find=lambda address: LookupResult(problem="the name is not known"))
    monkeypatch.setattr("p2pgan.daemon.network.dialer.Resolver", lambda: resolver)
    clock = Mock(return_value=0.0)
    dialer = Dialer(Mock(), Mock(), Mock(), None, clock, print)
    dialer.dial("b", ["tcp://b.test:5550"])

    def pauses(count):
        found = []
        for _ in range(count):
            due_s = dialer.attend()
            found.append(due_s - clock())
            clock.return_value = due_s
        return found

    return dialer, pauses


def test_the_pause_between_calls_by_name_doubles_up_to_five_seconds(unknown):
    _, pauses = unknown
    assert pauses(9) == pytest.approx([0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 5, 5, 5])


def test_hurrying_begins_again_with_the_shortest_pause(unknown):
    dialer, pauses = unknown
    pauses(9)
    dialer.hurry("b")
    assert pauses(2) == pytest.approx([0.1, 0.2])


def test_the_made_up_address_of_a_site_that_dials_out_is_not_shown(node):
    assert node(west=caller_address("key"))._dialer.problem("west") == "it only dials out"
