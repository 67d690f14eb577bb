"""Who a caller is: its key says so, and no name or route that it gives."""

import pytest

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.messages import PROTOCOL_VERSION, Chunk, Fetch, Hello, Leave, Refuse
from tests.protocol.party import Party


def hello(node, boot="of-a-thief"):
    return Hello(
        clock=1, protocol=PROTOCOL_VERSION, run="run", node=node, architecture="same", boot=boot
    )


@pytest.fixture
def party():
    """A, joined with B and C, which all have keys; B is not there yet."""
    party = Party([("A", "B"), ("A", "C")])
    party.has_keys = True
    party.start("A", "C")
    meet(party, "C")
    return party


def meet(party, *peers):
    """Goes on until A and these peers know each other."""

    def has_met():
        links = party.members["A"].machine.statistics().peers
        met = {link.peer for link in links if link.state == "ready" and link.greeted_us}
        return met >= {*peers}

    party.settle(until=has_met)
    assert has_met()


def say(party, caller, message, route=b"theirs", **more):
    party.tell("A", ev.Received(route=route, message=message, caller=caller, **more))


def route_of(party, caller):
    return party.connections[caller, "A"].route


def test_a_run_with_keys_goes_as_one_without(party):
    party.start("B")
    party.settle()
    assert {member.phase for member in party.members.values()} == {"closed"}
    assert not any(member.kinds("peer_refused") for member in party.members.values())


def test_the_id_of_who_is_away_is_not_to_be_had(party):
    """Without keys C would be B now; with them the owner finds its place free."""
    say(party, "C", hello("B"))
    (refused,) = party.members["A"].kinds("peer_refused")
    assert refused == {"peer": "C", "reason": "wrong_key", "by": "us"}
    assert party.members["A"].machine.statistics().peers[0].greeted_us is False
    party.start("B")
    meet(party, "B")
    states = {peer.peer: peer for peer in party.members["A"].machine.statistics().peers}
    assert (states["B"].state, states["B"].greeted_us) == ("ready", True)
    assert len(party.members["A"].kinds("peer_refused")) == 1


def test_who_is_refused_is_told_whose_key_it_has(party):
    told = party.members["A"].machine.handle(
        ev.Received(route=b"theirs", message=hello("B"), caller="C"), party.now
    )
    (refuse,) = (i.message for i in told if isinstance(i, do.Reply))
    assert isinstance(refuse, Refuse)
    assert (refuse.code, refuse.text) == ("wrong_key", "its key is that of `C`, not of `B`")


@pytest.mark.parametrize("message", [Leave(clock=1), Fetch(clock=1)])
def test_a_route_does_not_make_a_caller_another(party, message):
    """B's route is free once its connection has ended, and C can claim it."""
    party.start("B")
    meet(party, "B")
    before = party.members["A"].machine.statistics()
    say(party, "C", message, route=route_of(party, "B"))
    after = party.members["A"].machine.statistics()
    assert after.peers == before.peers
    assert after.strangers == before.strangers + 1


def test_a_vector_over_another_s_route_is_not_taken(party):
    party.start("B")
    meet(party, "B")
    before = party.members["A"].machine.statistics().peers
    chunk = Chunk(
        clock=1, exchange="B.x.99", nets=("G", "D"), round=1, begin=0, end=32, total_bytes=32,
        digest=bytes(16),
    )  # fmt: skip
    say(party, "C", chunk, route=route_of(party, "B"), payload=bytes(32))
    assert party.members["A"].machine.statistics().peers == before


def test_nobody_is_blamed_for_what_comes_over_its_former_route(party):
    party.start("B")
    meet(party, "B")
    for _ in range(20):
        party.tell("A", ev.Malformed(route=route_of(party, "B"), caller="C"))
    assert [peer.faults for peer in party.members["A"].machine.statistics().peers] == [0, 0]
    party.tell("A", ev.Malformed(route=route_of(party, "B"), caller="B"))
    assert party.members["A"].machine.statistics().peers[0].faults == 1
