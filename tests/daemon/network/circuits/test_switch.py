"""What a relay can see, change and be made to hold."""

import pytest

from p2pgan.daemon.network.circuits import switch
from p2pgan.daemon.network.circuits.envelopes import Data, Open, encode
from p2pgan.daemon.network.circuits.sealing import fresh_pair
from p2pgan.errors import RemoteProtocolError
from p2pgan.node.sending import Tallies, queued
from p2pgan.protocol import events as ev
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import Leave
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
