"""What a relay can see, change and be made to hold."""

import socket
from contextlib import ExitStack

import pytest

from p2pgan.daemon.network.circuits import routing, switch
from p2pgan.daemon.network.circuits.sealing import Data, Open, encode, fresh_pair
from p2pgan.daemon.network.keys import Keyring, create
from p2pgan.daemon.network.transport import Transport
from p2pgan.errors import RemoteProtocolError
from p2pgan.node.host import carry
from p2pgan.node.wire import NodeKeys, Tallies, queued
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import Chunk, Hello, Leave, Refuse, Welcome
from tests.daemon.network.circuits.mesh import Mesh


@pytest.mark.parametrize("has_keys", [True, False])
def test_a_relay_is_given_nothing_readable(has_keys):
    mesh, data = Mesh("ar", "br", has_keys=has_keys), b"weights!" * 1000
    mesh.link("ab")
    order = SendVector(peer="b", exchange="a.secret.1", nets=("G",), round=1, clock=1)
    mesh.nodes["a"].paths["b"].outbox.push_vector(queued(order, data, 1024, Tallies()))
    mesh.nodes["a"].flush("b")
    mesh.deliver()
    assert b"".join(event.payload for event in mesh.told("b")) == data
    seen = b"".join(mesh.seen["r"])
    assert len(seen) > len(data)
    assert not any(word in seen for word in (b"weights!", b"a.secret", b"exchange"))
    assert mesh.told("r") == []


def flip(wire):
    frames = wire[0][1]
    frames[1] = bytes([frames[1][0] ^ 1]) + frames[1][1:]


@pytest.mark.parametrize(
    ("change", "arrive"),
    [
        (flip, []),
        (lambda wire: wire.popleft(), []),
        (lambda wire: wire.reverse(), []),
        (lambda wire: wire.appendleft(wire[0]), [1]),
        (lambda wire: wire[0][1].append(wire.pop()[1][1]), []),
        (lambda wire: wire[0][1].__setitem__(1, b""), []),
    ],
    ids=["changed", "left out", "reordered", "repeated", "joined", "emptied"],
)
def test_what_was_tampered_with_ends_the_circuit_and_blames_neither_end(change, arrive):
    mesh = Mesh("ar", "br")
    mesh.link("ab")
    for clock in (1, 2):
        mesh.send("ab", Leave(clock=clock))
    change(mesh.wire)
    mesh.deliver()
    assert [event.message.clock for event in mesh.told("b")] == arrive
    assert mesh.told("a")[-1] == ev.LinkDown(peer="b")
    assert "had been changed" in mesh.nodes["a"].paths["b"].problem


@pytest.mark.parametrize("end", "ab")
@pytest.mark.parametrize("key", [None, fresh_pair().public], ids=["missing", "another"])
def test_both_ends_must_have_the_keys_of_their_names(end, key):
    mesh = Mesh("ar", "br")
    mesh.public[end] = key
    assert mesh.link("ab") is None
    assert "lacks the other's key" in mesh.nodes["a"].paths["b"].problem


def test_a_key_that_is_taken_away_ends_its_circuits():
    mesh = Mesh("ar", "br")
    end = mesh.link("ab")
    mesh.nodes["b"].switch.rekey({"a"})
    mesh.deliver()
    assert not end.is_open


def test_no_call_is_relayed_in_the_name_of_another():
    mesh = Mesh("ar", "br")
    mesh.run(5)
    mesh.wire.append(("ar", [encode(Open(bytes(8), "c", "b", fresh_pair().public))]))
    mesh.deliver()
    assert mesh.seen["b"] == []


def test_a_relay_carries_so_many_circuits():
    mesh = Mesh("ar", "br", "cr", relays={"r": 2})
    assert [mesh.link(way) is not None for way in ("ab", "ba", "cb")] == [True, True, False]


def test_a_sender_that_waits_for_no_credit_loses_its_circuit():
    mesh = Mesh("ar", "br")
    end, frame = mesh.link("ab"), bytes(1 << 19)
    mesh.blocked.add("rb")
    for _ in range(3 * switch.TRUNK_BYTES // len(frame)):
        mesh.wire.append(("ar", [encode(Data(end.call.circuit)), frame]))
    mesh.deliver()
    assert not end.is_open
    assert mesh.trunks["rb"].queued_bytes < switch.TRUNK_BYTES + 2 * len(frame)


def test_what_a_full_trunk_did_not_take_follows_in_order():
    mesh = Mesh("ar", "br")
    mesh.link("ab")
    for clock in range(6):
        mesh.blocked = {"rb"} if clock < 3 else set()
        mesh.send("ab", Leave(clock=clock))
        mesh.deliver()
    mesh.run(1)
    assert [event.message.clock for event in mesh.told("b")] == [*range(6)]


def test_a_storm_of_calls_costs_few_handshakes():
    mesh, public = Mesh("ar", "br"), fresh_pair().public
    for number in range(100):
        mesh.wire.append(("rb", [encode(Open(number.to_bytes(8), "a", "b", public))]))
    mesh.blocked.add("br")
    mesh.deliver()
    assert len(mesh.nodes["b"].callers) == switch.HANDSHAKES_MAX


@pytest.mark.parametrize("frames", [0, 3])
def test_data_has_the_frames_of_one_message(frames):
    mesh = Mesh("ab")
    with pytest.raises(RemoteProtocolError):
        mesh.nodes["a"].switch.hear(mesh.trunks["ab"], [encode(Data(bytes(8))), *[b"x"] * frames])


DATA = bytes(range(256)) * 12_000


class Nodes:
    def __init__(self, stack, keys):
        self.stack, self.keys, self.all, self.came, self.routes = stack, keys, {}, {}, {}
        held = stack.enter_context(socket.socket())
        held.bind(("127.0.0.1", 0))
        self.closed_port = f"tcp://127.0.0.1:{held.getsockname()[1]}"

    def add(self, name, **peers):
        ring = self.keys and Keyring(self.keys, name)
        keys = ring and NodeKeys(secret=ring.secret_bytes, public_of=ring.bytes_of)
        station = routing.Station(name, 8, keys)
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


@pytest.mark.slow
@pytest.mark.parametrize("chunk_bytes", [2048, 524_288])
def test_one_connection_serves_both_ways_until_it_ends(nodes, until, chunk_bytes):
    a = nodes.add("a", b=nodes.closed_port)
    nodes.add("b", a=a.address)
    until(lambda: nodes.ways("ab") == ("reverse", "direct"))
    exchange(nodes, until, chunk_bytes)
    nodes.end("b")
    until(lambda: nodes.ways("ab") == ("none", "none"))


@pytest.mark.slow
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


@pytest.mark.parametrize("rumor", range(3))
def test_a_false_rumor_of_an_address_does_not_lose_a_peer(nodes, until, rumor):
    a = nodes.add("a", b=nodes.closed_port)
    a._listed["b"] = nodes.add("b").address
    a.dial("b", (nodes.closed_port, nodes.add("r").address, "ipc://" + "x" * 200)[rumor])
    until(lambda: nodes.ways("ab") == ("direct", "none") and "ab" in nodes.routes)
