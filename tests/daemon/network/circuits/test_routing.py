"""The ways that links take, without sockets."""

import random

import pytest

from p2pgan.daemon.network.circuits.switch import SILENT_S
from p2pgan.protocol import events as ev
from p2pgan.protocol.frames import encode
from p2pgan.protocol.messages import Leave, LeaveAck
from tests.daemon.network.circuits.mesh import Mesh

UP, DOWN = ev.LinkUp(peer="b"), ev.LinkDown(peer="b")


@pytest.mark.parametrize("has_keys", [True, False])
@pytest.mark.parametrize(("edges", "relay"), [(["ab"], None), (["ax", "ay", "ar", "br"], "r")])
def test_a_peer_that_cannot_be_called_hears_and_answers(edges, relay, has_keys):
    mesh = Mesh(*edges, has_keys=has_keys)
    assert mesh.link("ab").relay == relay
    assert mesh.calls["a"].resting == (set() if relay else {"b"})
    mesh.send("ab", Leave(clock=1))
    mesh.deliver()
    (came,) = mesh.told("b")
    assert (came.message, came.caller) == (Leave(clock=1), "a" if has_keys else None)
    mesh.nodes["b"].switch.send(mesh.nodes["b"].callers[came.route], encode(LeaveAck(clock=2)))
    mesh.run(3 * SILENT_S)  # heartbeats keep it, and are no events
    assert mesh.told("a") == [UP, ev.Answered(peer="b", message=LeaveAck(clock=2))]


def test_a_connection_that_comes_in_time_needs_no_circuit():
    mesh = Mesh("ab", "ar", "br")
    mesh.nodes["a"].want("b")
    mesh.run(1)
    mesh.nodes["a"].changed(UP)
    mesh.run(60)
    assert mesh.told("a") == [UP]
    assert not any(mesh.seen.values())


@pytest.mark.parametrize("better", [lambda m: m.join("ab"), lambda m: m.nodes["a"].changed(UP)])
def test_a_relay_gives_way(better):
    mesh = Mesh("ar", "br")
    mesh.link("ab")
    mesh.nodes["a"].changed(DOWN)  # a call that fails meanwhile is no news
    better(mesh)
    mesh.run(5)
    assert mesh.told("a") == [UP, DOWN, UP]
    assert mesh.nodes["r"].switch.relayed == 0


@pytest.mark.parametrize("fault", [lambda m: m.cut("br"), lambda m: m.blocked.add("rb")])
def test_another_relay_takes_over_from_one_that_fails(fault):
    mesh = Mesh("ar", "br", "as", "bs")
    assert mesh.link("ab").relay == "r"
    fault(mesh)
    mesh.run(SILENT_S + 10)
    assert mesh.told("a") == [UP, DOWN, UP]
    assert mesh.nodes["a"].paths["b"].detour.relay == "s"


def test_a_neighbor_that_does_not_want_to_relay_is_named():
    mesh = Mesh("ar", "br", "ax", relays={"r": 0})
    assert mesh.link("ab") is None
    assert mesh.nodes["a"].paths["b"].problem == "`r` does not relay (`daemon.relays=0`)"
    assert mesh.seen["b"] == []


def test_a_peer_that_is_given_up_leaves_nothing_behind():
    mesh = Mesh("ar", "br")
    mesh.link("ab")
    mesh.nodes["a"].give_up("b")
    mesh.deliver()
    assert mesh.told("a") == []
    assert not any(trunk.legs for trunk in mesh.trunks.values())


@pytest.mark.parametrize("seed", range(10))
def test_whatever_breaks_links_alternate_messages_keep_their_order_and_all_heals(seed):
    rng, edges = random.Random(seed), ["ab", "ar", "br", "as", "bs"]
    mesh = Mesh(*edges, has_keys=False)
    mesh.nodes["a"].want("b")
    for clock in range(60):
        edge = rng.choice(edges)
        (mesh.cut if edge in mesh.trunks else mesh.join)(edge)
        mesh.send("ab", Leave(clock=clock))
        mesh.run(rng.uniform(0, 8))
    for edge in {"ar", "br"} - mesh.trunks.keys():
        mesh.join(edge)
    mesh.run(20)
    told, clocks = mesh.told("a"), [event.message.clock for event in mesh.told("b")]
    assert told == [UP, DOWN] * (len(told) // 2) + [UP]
    assert clocks == sorted({*clocks}) != []
    assert len(mesh.nodes["b"].callers) == 1
