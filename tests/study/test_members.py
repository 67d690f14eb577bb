"""Tickets, and who can change the member list."""

import itertools

import msgspec
import pytest

from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.study.members import Entry
from p2pgan.study.signing import Ticket
from tests.study.world import Site, call, copy_of, founded, member, signer

TICKET = Ticket(bytes(32), bytes(range(32)), "tcp://a.example.org:5550", "north", b"s" * 32)


def admission(by, name, members):
    entry = Entry(number=members.number + 1, name=name, **member(name)._asdict())
    return signer(by).sign(entry, members.study)


def test_a_ticket_survives_a_mail_program():
    text = str(TICKET)
    assert Ticket.of(f' "{text[:70]}\r\n{text[70:].upper()}".\n') == TICKET


def test_no_letter_of_a_ticket_can_be_changed_or_lost():
    text = str(TICKET)
    for place, letter in enumerate(text):
        for other in ("", "b" if letter == "a" else "a"):
            with pytest.raises(ConfigError, match="incomplete or altered"):
                Ticket.of(text[:place] + other + text[place + 1 :])


def test_an_ordinary_member_admits_nobody_and_both_sides_hear_why():
    members = founded()
    with pytest.raises(ConfigError, match="only a steward"):
        members.change(signer("b"), "d", member("d"))
    b, c = Site("b", members), Site("c", members)
    forged = admission("b", "d", members)
    b.members.entries[forged.id] = forged
    call(b, c)
    assert c.members.current == ["a", "b", "c"]
    for site in (b, c):
        assert "changed by site `b` without the right" in site.said[-1]


def test_an_entry_that_is_altered_or_of_another_study_is_refused():
    members = founded()
    entry = admission("a", "d", members)
    altered = msgspec.structs.replace(entry, body=entry.body.replace(b"\xa1d", b"\xa1e"))
    for wrong in (altered, admission("a", "d", founded(settings="seed = 1"))):
        with pytest.raises(RemoteProtocolError, match="signature is not valid"):
            members.merge([wrong], "b")
    assert members.current == ["a", "b", "c"]


def test_a_removal_travels_through_members_and_an_older_list_takes_nothing_back():
    a, b, c, d = (Site(name, founded("abcd")) for name in "abcd")
    a.members.change(signer("a"), "d", None)
    call(b, a)
    call(b, c)
    assert c.members.current == ["a", "b", "c"]
    call(Site("b", founded("abcd")), c)
    assert c.members.current == ["a", "b", "c"]
    assert "older member list of `b`: number 4 after 5" in c.said[-1]
    call(d, c)
    assert "d" in d.members.removed
    assert "d" not in c.replica.statuses
    for site in (c, d):
        assert "`d` was removed" in site.said[-1]


def test_stewards_change_the_list_at_once_and_all_orders_give_the_same():
    members = founded("ab")
    members.change(signer("a"), "s", member("s", is_steward=True))
    ours, theirs = copy_of(members), copy_of(members)
    ours.change(signer("a"), "d", member("d"))
    theirs.change(signer("s"), "e", member("e"))
    theirs.change(signer("s"), "b", None)
    lists = set()
    for order in itertools.permutations([ours, theirs]):
        merged = copy_of(members)
        for one in order:
            merged.merge(one.entries.values(), "test")
        lists.add((*merged.current, merged.number))
    (only,) = lists
    assert set(only) == {"a", "s", "d", "e", 6}


def test_a_removed_steward_keeps_its_earlier_admissions_and_makes_no_more():
    members = founded("a")
    members.change(signer("a"), "s", member("s", is_steward=True))
    members.change(signer("s"), "early", member("early"))
    unaware = copy_of(members)
    members.change(signer("a"), "s", None)
    unaware.change(signer("s"), "late", member("late"))
    members.merge(unaware.entries.values(), "early")
    assert members.current == ["a", "early"]


def test_a_site_is_warned_of_an_order_that_the_founder_did_not_know_at_the_removal():
    members = founded("ab")
    members.change(signer("a"), "s", member("s", is_steward=True))
    members.order(signer("s"), "start")
    a, b = Site("a", members), Site("b", members)
    a.members.change(signer("a"), "s", None)
    b.members.order(signer("s"), "end")
    call(b, a)
    for site in (a, b):
        (warning,) = {line for line in site.said if "removed steward `s`" in line}
        assert "`end`" in warning


@pytest.mark.parametrize(
    ("by", "name", "new", "reason"),
    [
        ("s", "t", member("t", is_steward=True), "only the founder"),
        ("a", "a", None, "cannot be removed"),
        ("a", "B", member("B"), "already named"),
    ],
)
def test_changes_that_are_refused(by, name, new, reason):
    members = founded("ab")
    members.change(signer("a"), "s", member("s", is_steward=True))
    with pytest.raises(ConfigError, match=reason):
        members.change(signer(by), name, new)


def test_a_steward_that_skips_its_own_checks_gains_none_of_the_founder_s_rights():
    members = founded("ab")
    for name in "st":
        members.change(signer("a"), name, member(name, is_steward=True))
    appointment = Entry(number=9, name="u", **member("u", is_steward=True)._asdict())
    removals = [Entry(number=10, name=name) for name in "abt"]
    members.merge([signer("s").sign(one, members.study) for one in (appointment, *removals)], "s")
    assert members.current == ["a", "s", "t", "u"]
    assert [name for name, one in members.admitted.items() if one.is_steward] == ["a", "s", "t"]
    with pytest.raises(RemoteProtocolError, match="without the right"):
        members.merge([admission("u", "v", members)], "u")


def test_a_ticket_survives_being_quoted_in_a_reply():
    text = str(TICKET)
    lines = [text[start : start + 60] for start in range(0, len(text), 60)]
    assert Ticket.of("".join(f"> {line}\u200b=\r\n" for line in lines)) == TICKET


def test_a_stored_study_with_more_sites_than_its_model_holds_goes_on_without_the_last():
    members = founded("abc", settings='model = "mixture-16-gray-x3"')
    with pytest.raises(ConfigError, match="room for 3 sites"):
        members.change(signer("a"), "d", member("d"))
    members.merge([admission("a", "d", members)], "test")
    assert members.current == ["a", "b", "c"]
    assert sorted(members.size_table((1, 3, 1)).slots.values()) == [0, 1, 2]


@pytest.fixture
def stewarded():
    """A study of `a` and `b`, with the stewards `s` and `t`."""
    members = founded("ab")
    for name in "st":
        members.change(signer("a"), name, member(name, is_steward=True))
    return members


def test_only_a_current_steward_gives_orders_and_only_the_founder_removes_one(stewarded):
    with pytest.raises(ConfigError, match="only the founder"):
        stewarded.change(signer("s"), "t", None)
    stewarded.change(signer("a"), "t", None)
    for name in "btx":
        with pytest.raises(ConfigError, match="only a steward"):
            stewarded.order(signer(name), "end")
    assert stewarded.orders == {}


def test_a_removed_site_is_not_removed_again_and_keeps_its_name_and_its_place():
    members = founded("abc", settings='model = "parts-8-gray-x3"')
    members.change(signer("a"), "b", None)
    refusals = [("b", None, "already"), ("b", member("x"), "named"), ("d", member("d"), "room")]
    for name, new, reason in refusals:
        with pytest.raises(ConfigError, match=reason):
            members.change(signer("a"), name, new)


@pytest.mark.parametrize("taken", ["key", "curve"])
def test_one_key_never_gets_two_names(taken):
    members = founded("ab")
    members.change(signer("a"), "c", member("c")._replace(**{taken: getattr(member("b"), taken)}))
    assert members.current == ["a", "b"]
    assert {members.name_of(key) for key in member("b")[:2]} == {"b"}


def test_a_name_that_two_stewards_give_away_at_once_goes_to_the_same_site_everywhere(stewarded):
    ours, theirs = copy_of(stewarded), copy_of(stewarded)
    ours.change(signer("s"), "new", member("x"))
    theirs.change(signer("t"), "new", member("y"))
    ours.merge(theirs.entries.values(), "t")
    theirs.merge(ours.entries.values(), "s")
    assert (ours.admitted, ours.digest) == (theirs.admitted, theirs.digest)
    assert ours.digest != stewarded.digest
    assert sorted(ours.may_lose_vote(signer(name).key) for name in "xy") == [False, True]
    assert not any(ours.may_lose_vote(signer(name).key) for name in "abz")


def test_a_dismissed_steward_s_late_removal_is_void_and_its_late_guest_takes_no_name(stewarded):
    unaware = copy_of(stewarded)
    unaware.change(signer("s"), "new", member("x"))
    unaware.change(signer("s"), "b", None)
    stewarded.change(signer("a"), "s", None)
    stewarded.change(signer("a"), "new", member("y"))
    stewarded.merge(unaware.entries.values(), "s")
    assert stewarded.current == ["a", "b", "t", "new"]
    assert stewarded.admitted["new"] == member("y")
    assert stewarded.may_lose_vote(signer("b").key)


def test_a_list_that_grows_too_long_is_refused_unchanged(monkeypatch):
    monkeypatch.setattr("p2pgan.study.members._ENTRIES_MAX", 2)
    members = founded("abc")
    with pytest.raises(RemoteProtocolError, match="more than 2 entries"):
        members.merge([admission("a", "d", members)], "a")
    assert members.number == 3


def test_the_latest_extension_counts_and_of_simultaneous_ones_the_longest():
    members = founded("ab", settings="iterations = 4", limit_s=7)
    assert (members.iterations, members._goal("b", 4), members.limit_s) == (0, 4, 7)
    assert members.iteration_s == 1 / 4
    for iterations in (20, 30, 10):
        more = {"iterations": iterations, "earlier": {"a": 4, "b": 2}, "limit_s": iterations}
        members.order(signer("a"), "extend", 1, **more)
    assert (members.iterations, members._goal("b", 4), members.limit_s) == (34, 32, 30)
    members.order(signer("a"), "extend", 2, iterations=1, earlier={"a": 9})
    members.order(signer("a"), "end", 3)
    assert (members.iterations, members.limit_s) == (10, 0)
    assert [members.ordered("end", stage) for stage in (2, 3, 4)] == [False, True, False]


def test_a_signature_of_another_key_is_no_statement_of_the_founder():
    members = founded("ab")
    forged = msgspec.structs.replace(admission("b", "d", members), key=signer("a").key)
    assert forged.id != admission("b", "d", members).id
    with pytest.raises(RemoteProtocolError, match="signature"):
        members.merge([forged], "b")
    with pytest.raises(RemoteProtocolError, match="signature"):
        type(members)(msgspec.structs.replace(members.founding, key=signer("b").key))


@pytest.mark.parametrize("slot", range(4))
def test_no_site_takes_a_withdrawn_slot_while_others_are_free(slot):
    members = founded("abc")
    members.terms = msgspec.structs.replace(members.terms, withdrawn_slots=(slot,))
    assert {*members.size_table((1, 4, 1)).slots.values()} == {0, 1, 2, 3} - {slot}
