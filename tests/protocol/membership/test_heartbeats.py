"""How two neighbors with partial views notice each other's end."""

from p2pgan.protocol import events as ev
from tests.protocol.viewers import Viewers


def test_a_broken_link_ends_a_neighbor_within_two_turns():
    party = Viewers(["ab"])
    party.kill("b")
    party.run(2.5)
    assert party.losses_of("a") == [("b", "disconnected"), ("b", "silent")]
    assert ([*party.views("a").active], [*party.views("a").lost]) == ([], ["b"])


def test_a_silent_neighbor_is_suspected_first_and_may_recover():
    party = Viewers(["ab"])
    party.frozen.add("b")
    party.run(4.0)
    assert party.links("a").believed("b") == "suspect"
    party.frozen.clear()
    party.run(2.0)
    assert party.members["a"].kinds("peer_recovered") == [{"peer": "b", "state": "suspect"}]
    assert party.losses_of("a") == party.losses_of("b") == []
    party.frozen.add("b")
    party.run(9.0)
    assert party.losses_of("a") == [("b", "silent")]


def test_stalled_training_is_told_to_neighbors():
    party = Viewers(["ab"])
    party.tell("b", ev.WorkStalled(is_stalled=True))
    party.run(2.0)
    assert party.links("a").believed("b") == "degraded"
