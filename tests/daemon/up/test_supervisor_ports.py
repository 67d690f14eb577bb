"""Ports that are held for those who will listen there."""

import pytest
import zmq

from p2pgan.daemon.up.supervisor import hold_port, reserve_ports
from p2pgan.errors import TransportError


def test_a_reserved_port_is_for_whoever_binds_it_by_its_number() -> None:
    held, ports = reserve_ports(20)
    others, more = reserve_ports(50)
    assert len({*ports, *more}) == 70, "nobody is given a port that is held"
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        router.bind(f"tcp://127.0.0.1:{ports[0]}")
    for reserved in (*held, *others):
        reserved.close()


def test_a_port_where_somebody_listens_is_one_clear_line() -> None:
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        port = router.bind_to_random_port("tcp://127.0.0.1")
        with pytest.raises(TransportError, match=f"port {port} of 127.0.0.1.*node `1`"):
            hold_port(port, at="node `1`")
