"""Calls by name, over IPv6, and of many peers."""

from contextlib import ExitStack

import pytest

from p2pgan.daemon.network.sockets import allow_descriptors, has_room
from p2pgan.daemon.network.transport import Transport
from p2pgan.overlay.addresses import with_host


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


def test_there_may_be_more_neighbors_than_zeromq_has_sockets_by_default(node, until):
    allow_descriptors()
    if not has_room(500, 500):
        pytest.skip("too few file descriptors")
    at = node().address
    a = node(**{f"n{number}": at for number in range(400)})
    until(lambda: len(reached(a)) == 400)
