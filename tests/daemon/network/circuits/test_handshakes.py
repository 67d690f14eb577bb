"""Circuits between real transports, which greet each other as machines do."""

import socket
from contextlib import ExitStack

import pytest

from p2pgan.daemon.network.circuits import routing, switch
from p2pgan.daemon.network.keys import Keyring, create
from p2pgan.daemon.network.transport import TOO_OLD, Transport
from p2pgan.node.host import carry
from p2pgan.node.saving import Keys
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import Chunk, Hello, Refuse, Welcome

DATA = bytes(range(256)) * 12_000


class Nodes:
    def __init__(self, stack, keys):
        self.stack, self.keys, self.all, self.came, self.routes = stack, keys, {}, {}, {}
        held = stack.enter_context(socket.socket())
        held.bind(("127.0.0.1", 0))
        self.closed_port = f"tcp://127.0.0.1:{held.getsockname()[1]}"

    def add(self, name, is_old=False, **peers):
        ring = self.keys and Keyring(self.keys, name)
        keys = ring and Keys(secret=ring.secret_bytes, public_of=ring.bytes_of)
        station = None if is_old else routing.Station(name, 8, keys)
        self.all[name] = Transport("tcp://127.0.0.1:*", peers, keys=ring, station=station)
        self.stack.callback(self.end, name)
        self.came[name] = bytearray()
        return self.all[name]

    def end(self, name):
        if name in self.all:
            self.all.pop(name).close(0)

    def turn(self):
        for name, transport in [*self.all.items()] * 10:
            for event in transport.poll(0.001):
                carry(event, transport)
                match event:
                    case ev.LinkUp():
                        hello = Hello(
                            clock=1, protocol=6, run="r", node=name, architecture="x", boot="b"
                        )
                        transport.send(event.peer, hello)
                    case ev.Received(message=Hello()):
                        self.routes[event.message.node + name] = event.route
                        transport.reply(event.route, Welcome(clock=1, node=name, boot="b", round=0))
                    case ev.Received(message=Chunk()):
                        self.came[name] += event.payload

    def ways(self, way):
        self.turn()
        link = self.all[way[0]].ways()[way[1]]
        return link.outward, link.inward


@pytest.fixture(params=["keys", "none"])
def nodes(request, tmp_path, monkeypatch):
    for name in ("LOOK_S", "HURRY_AFTER_S", "REVERSE_AFTER_S", "RELAY_AFTER_S", "SEARCH_S"):
        monkeypatch.setattr(routing, name, getattr(routing, name) / 20)
    monkeypatch.setattr(switch, "SETTLED_S", 0.0)
    for name in "abr":
        create(tmp_path, name)
    with ExitStack() as stack:
        yield Nodes(stack, tmp_path if request.param == "keys" else None)


def exchange(nodes, until, chunk_bytes):
    for one, other in ("ab", "ba"):
        order = SendVector(peer=other, exchange=f"{one}.b.1", nets=("G",), round=1, clock=1)
        nodes.all[one].send_vector(order, DATA, chunk_bytes)
    until(lambda: nodes.turn() or nodes.came["a"] == nodes.came["b"] == DATA)


@pytest.mark.parametrize("chunk_bytes", [2048, 524_288])
def test_one_connection_serves_both_ways_until_it_ends(nodes, until, chunk_bytes):
    a = nodes.add("a", b=nodes.closed_port)
    nodes.add("b", a=a.address)
    until(lambda: nodes.ways("ab") == ("reverse", "direct"))
    exchange(nodes, until, chunk_bytes)
    assert a.replies_lost == 0
    nodes.end("b")
    until(lambda: nodes.ways("ab") == ("none", "none"))


def test_two_closed_ports_meet_at_a_relay(nodes, until):
    relay = nodes.add("r")
    nodes.add("a", r=relay.address, b=nodes.closed_port)
    nodes.add("b", r=relay.address, a=nodes.closed_port)
    until(lambda: nodes.ways("ab") == nodes.ways("ba") == ("relayed", "relayed"))
    exchange(nodes, until, 524_288)
    assert nodes.came["r"] == b""
    assert relay.relayed[1] > 2 * len(DATA)
    nodes.end("b")
    until(lambda: nodes.ways("ab") == ("none", "none"))


def test_an_address_that_leads_to_another_node_is_like_a_closed_port(nodes, until):
    a = nodes.add("a", b=nodes.add("r").address)
    nodes.add("b", a=a.address)
    until(lambda: nodes.ways("ab") == ("reverse", "direct"))
    exchange(nodes, until, 262_144)


def test_a_caller_that_is_refused_carries_nothing(nodes, until):
    a = nodes.add("a", b=nodes.closed_port)
    nodes.add("b", a=a.address)
    until(lambda: nodes.ways("ab") == ("reverse", "direct"))
    a.reply(nodes.routes["ba"], Refuse(clock=2, node="a", code="faults", text=""))
    assert nodes.ways("ab") == ("none", "none")


def test_a_peer_without_circuits_is_named_as_the_cause(nodes, until):
    a = nodes.add("a", b=nodes.closed_port)
    nodes.add("b", is_old=True, a=a.address)
    until(lambda: nodes.ways("ab") == ("none", "direct"))
    assert a.ways()["b"].reason == f"{nodes.closed_port}: no answer; {TOO_OLD}"


@pytest.mark.parametrize("rumor", range(3))
def test_a_false_rumor_of_an_address_does_not_lose_a_peer(nodes, until, rumor):
    a = nodes.add("a", b=nodes.closed_port)
    a._listed["b"] = nodes.add("b").address
    a.dial("b", (nodes.closed_port, nodes.add("r").address, "ipc://" + "x" * 200)[rumor])
    until(lambda: nodes.ways("ab") == ("direct", "none") and "ab" in nodes.routes)
