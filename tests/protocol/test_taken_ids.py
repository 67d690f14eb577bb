"""A node whose neighbors say that somebody else goes by its id."""

from p2pgan.protocol import events as ev
from p2pgan.protocol.messages import Refuse

STAR = [("A", "B"), ("A", "C"), ("A", "D")]


def test_one_neighbor_alone_cannot_talk_a_node_out_of_its_id(party_of):
    party = party_of(STAR)
    party.start()
    machine = party.members["A"].machine

    def ready():
        return [peer.peer for peer in machine.statistics().peers if peer.state == "ready"]

    party.settle(until=lambda: len(ready()) == 3)
    for liar, others in (("B", ["C", "D"]), ("C", ["D"])):
        refuse = Refuse(clock=1, node=liar, code="identity_taken", text="")
        assert party.members["A"].close is None
        party.tell("A", ev.Answered(peer=liar, message=refuse))
        assert ready() == others
    party.settle()
    assert party.members["A"].close.reason == "refused", "two against one"


def gathering(party, *deniers):
    """A has just started, and these are the first to answer: its id is another's, they say."""
    party.start("A")
    for peer in deniers:
        refuse = Refuse(clock=1, node=peer, code="identity_taken", text="")
        party.tell("A", ev.LinkUp(peer=peer))
        party.tell("A", ev.Answered(peer=peer, message=refuse))
    return party.members["A"]


def test_the_first_to_answer_cannot_keep_a_node_from_starting(party_of):
    """The others are still to answer, and take it for its owner."""
    party = party_of(STAR)
    member = gathering(party, "B")
    assert (member.phase, member.close) == ("gathering", None)
    party.start("C", "D")
    party.settle()
    assert member.close.reason == "finished"


def test_an_id_is_taken_once_all_have_said_so(party_of):
    party = party_of(STAR)
    member = gathering(party, "B", "C", "D")
    assert (member.close.reason, party.now) == ("refused", 0.0)


def test_who_does_not_come_in_time_has_no_say_in_whose_an_id_is(party_of):
    party = party_of(STAR, wait_s=7.0)
    member = gathering(party, "B")
    party.tell("A", ev.LinkUp(peer="C"))  # which says nothing, as D
    party.settle(until=lambda: member.close is not None)
    assert (member.close.reason, party.now) == ("refused", 7.0)
    assert "`B`" in member.close.failure
    assert not member.kinds("checkpoint_saved"), "it has not begun"
