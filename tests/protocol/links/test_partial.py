"""Links that follow partial views."""

from p2pgan.daemon.control import status_answer
from p2pgan.protocol.links.handshake import DETACHED_S
from p2pgan.protocol.links.partial import FORMER, MAX_SPARE_LINKS
from p2pgan.protocol.messages import Fetch, Refuse
from tests.protocol.viewers import Viewers


def test_callers_take_bounded_room_and_are_not_listed():
    party = Viewers(["ab"])
    for i in range(3 * MAX_SPARE_LINKS):
        party.call("a", f"x{i}", Fetch(clock=0))
    machine = party.members["a"].machine
    links = machine._neighborhood.links
    assert len(links) == 1 + MAX_SPARE_LINKS
    assert machine._exchanges.traffic.keys() <= links.keys()
    assert [peer for peer, link in links.items() if link.is_heeded(party.now)] == ["b"]
    assert [one.peer for one in machine.statistics().peers] == ["b"]
    assert party.members["a"].kinds("peer_joined") == [{"peer": "b"}]


def test_a_former_neighbor_is_forgotten_but_its_vectors_count():
    party = Viewers(["ab"])
    party.run(3.0)
    party.kill("b")
    party.run(3.0)
    party.views("a").lost.clear()
    party.run(DETACHED_S + 15.0)
    member = party.members["a"]
    statistics = member.machine.statistics()
    assert not member.machine._neighborhood.links
    assert not member.machine._exchanges.met
    assert ("a", "b") not in party.connections
    assert [one.peer for one in statistics.peers] == [FORMER]
    status = status_answer(statistics, pid=0, address="", uptime_s=0.0)
    assert status.sent == len(member.kinds("vector_sent")) > 0
    assert status.received == len(member.kinds("vector_received")) > 0
    assert (status.peers, status.active_view, status.alive) == (0, 0, None)


def test_no_member_can_stop_a_node_that_has_joined():
    party = Viewers(["ab"])
    party.says("b", "a", Refuse(clock=0, node="b", code="identity_taken", text=""))
    party.run(3.0)
    assert party.members["a"].phase == "training"
