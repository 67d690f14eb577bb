"""The three sets of a node with partial views."""

from p2pgan.protocol.membership.hyparview import PartialViews
from p2pgan.protocol.messages import Contact
from p2pgan.protocol.settings import ViewSettings
from tests.protocol.viewers import contact


def views(passive=""):
    made = PartialViews("u", ViewSettings(active=2, passive=3), lambda nodes: nodes)
    made.learn(map(contact, passive))
    return made


def test_neither_we_nor_neighbors_are_passive():
    made = views("ab")
    made.promote(contact("a"))
    made.learn(map(contact, "uac"))
    assert ([*made.active], [*made.passive]) == (["a"], ["b", "c"])


def test_those_sent_give_way_first():
    made = views("abc")
    made.learn(map(contact, "xy"), sent=map(contact, "cz"))
    assert [*made.passive] == ["b", "x", "y"]


def test_only_a_member_itself_changes_its_address():
    made, other = views("a"), Contact(node="a", address="tcp://other.example:1")
    made.learn([other])
    assert made.passive["a"] == contact("a")
    made.moved(other)
    assert made.passive["a"] == other


def test_lost_members_are_bounded_and_take_turns():
    made = views()
    for node in "abc":
        made.miss(contact(node), displaces=False)
    made.miss(contact("d"), displaces=True)
    assert [made.next_lost() for _ in range(3)] == [*map(contact, "bdb")]


def test_a_neighbor_is_never_among_the_lost_members():
    made = views()
    made.miss(contact("a"), displaces=True)
    made.promote(contact("a"))
    assert made.next_lost() is None
    made.miss(contact("a"), displaces=True)
    assert made.next_lost() is None
