"""What a site takes from another, what it saves first, and for whom it waits."""

import msgspec
import pytest
import torch
from msgspec.structs import replace

from p2pgan.compression.formats import words
from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.run._guarantee import Guarantee
from p2pgan.study._advice import done_state
from p2pgan.study.agreement import Vote
from p2pgan.study.contributions import WEIGHT_MAX, Parcel, Share
from p2pgan.study.replica import PRESENT_S, Letter, Result, Status
from p2pgan.study.signing import digest_of
from tests.study.world import VALUES, Site, call, founded, signer

ONES = torch.ones(VALUES)


@pytest.fixture
def a():
    return Site("a", founded()).replica


@pytest.fixture
def b():
    return Site("b", founded()).replica


def status(name, replica, count=1, **fields):
    return signer(name).sign(Status(version=(1, count), **fields), replica.members.study)


def parcel(name, replica, values, round_=0):
    share = Share(round=round_, iterations=1, digest=digest_of(words(values)))
    return Parcel(signer(name).sign(share, replica.members.study), whole=words(values))


def test_only_a_newer_status_of_a_member_is_taken_and_shows_that_it_is_online(a):
    a.take_status(status("b", a, 5, round=5), 0)
    a.members.change(signer("a"), "c", None)
    for stale in (status("b", a, 4), status("b", a, 5), status("c", a), status("x", a)):
        a.take_status(stale, 10)
    assert {site: one.round for site, one in a.statuses.items()} == {"a": 0, "b": 5}
    assert [a.present(now_s) for now_s in (PRESENT_S - 1, PRESENT_S)] == [["a", "b"], ["a"]]
    a.take_status(status("b", a, 6), None)  # as from the disk
    assert (a.statuses["b"].version, a.present(PRESENT_S)) == ((1, 6), ["a"])


@pytest.mark.parametrize("victim", ["a", "b"])
def test_nobody_signs_a_status_or_weights_for_another_site(a, victim):
    key = signer(victim).key
    with pytest.raises(RemoteProtocolError, match="signature"):
        a.take_status(replace(status("c", a, 99, is_done=True), key=key), 0)
    forged = parcel("c", a, ONES, 9)
    with pytest.raises(RemoteProtocolError, match="signature"):
        a.take_parcel(replace(forged, share=replace(forged.share, key=key)))
    assert (a.iterations(), any(one.is_done for one in a.statuses.values())) == ({"a": 0}, False)


def test_padded_statements_are_refused(a):
    with pytest.raises(RemoteProtocolError, match="bytes"):
        a.take_status(status("b", a, address="x" * 5000), 0)
    padded = signer("b").sign(Share(round=0, iterations=0, digest="0" * 5000), a.members.study)
    with pytest.raises(RemoteProtocolError, match="more than"):
        a.take_parcel(Parcel(padded))


@pytest.mark.parametrize("value", [-WEIGHT_MAX, WEIGHT_MAX, torch.nan])
def test_one_implausible_weight_is_neither_sent_nor_taken_even_if_signed(a, value):
    values = torch.cat([ONES[1:], torch.tensor([value])])
    with pytest.raises(RemoteProtocolError, match="implausibly large"):
        a.take_parcel(parcel("b", a, values))
    with pytest.raises(ConfigError, match="diverged"):
        a.contribute(values, 1, is_exact=True)
    assert a.networks().equal(ONES)


def test_weights_of_another_size_a_stranger_or_an_earlier_round_are_not_taken(a):
    a.take_parcel(parcel("b", a, 2 * ONES, 5))
    for name, round_ in (("b", 4), ("b", 5), ("x", 9)):
        a.take_parcel(parcel(name, a, 7 * ONES, round_))
    with pytest.raises(RemoteProtocolError):
        a.take_parcel(parcel("c", a, torch.ones(VALUES + 1)))
    assert a.networks().equal(3 * ONES)


def test_a_site_that_is_a_little_behind_gets_changes_and_adds_only_those_that_it_lacks(a, b):
    for round_ in range(6):
        b.contribute(ONES * round_, 1)
        if round_ == 3:
            a.take_parcel(b.contributions["b"].parcel())
    own = b.contributions["b"]
    assert [len(own.parcel(held).changes) for held in range(-1, 6)] == [0, 0, 0, 3, 2, 1, 0]
    a.take_parcel(own.parcel(2))
    assert a.contributions["b"].sum_P.equal(own.sum_P)
    assert a.contributions["b"].parcel(3) == own.parcel(3)


def test_changes_that_fail_their_checksum_are_requested_whole_until_they_have_arrived(a, b):
    def wanted():
        a.read("b", Letter(rounds={"b": 9}), 0)
        return a.letter("b", 0).wants

    b.contribute(ONES, 1)
    a.take_parcel(b.contributions["b"].parcel())
    b.contribute(ONES, 1)
    good = b.contributions["b"].parcel(0)
    assert wanted() == {"b": 0}
    assert "checksum" in a.read("b", Letter(parcel=replace(good, changes=[b"short"])), 0)
    assert wanted() == {"b": -1}
    a.take_parcel(good)
    assert wanted() == {"b": 1}


def test_what_cannot_be_saved_is_never_sent(a, b):
    def fail():
        raise OSError

    for replica in (a, b):
        before, replica._save = replica.letter("c", 0), fail
        with pytest.raises(OSError):  # noqa: PT011
            replica.contribute(ONES, 1)
        with pytest.raises(OSError):  # noqa: PT011
            replica.declare(is_done=True)
        assert (replica.letter("c", 0), replica.status.is_done) == (before, False)


def test_a_removed_site_gets_no_weights_and_gives_none(a):
    a.members.change(signer("a"), "b", None)
    letter = Letter(wants={"a": -1}, parcel=parcel("b", a, ONES), statuses=[status("c", a)])
    answer = a.answer("b", letter, 0)
    assert (answer.parcel, answer.statuses, answer.rounds) == (None, [], {})
    assert ([*a.contributions], [*a.statuses]) == (["a"], ["a"])


def test_a_letter_leaves_out_what_its_receiver_has_but_not_the_receiver_s_own_status(a):
    for name in "bc":
        a.take_status(status(name, a, 3), 0)

    def answer(count, listed):
        versions = {"a": (9, 9), "b": (9, 9), "c": (1, count)}
        letter = a.answer("b", Letter(versions=versions, listed=listed), 0)
        return "".join(a.members.name_of(one.key) for one in letter.statuses), len(letter.entries)

    assert [answer(3, a.members.digest), answer(2, "")] == [("ab", 0), ("abc", 2)]


def test_weights_are_requested_from_one_member_at_a_time_the_most_outdated_first(a):
    a.read("b", Letter(rounds={"b": 1, "c": 5, "x": 9, "a": 0}), 0)
    a.read("c", Letter(rounds={"c": 5}), 0)
    assert a.letter("b", 0).wants == {"c": -1}
    assert [a.letter("c", now_s).wants for now_s in (59, 60)] == [{}, {"c": -1}]
    a.hang_up("c")
    assert a.letter("b", 61).wants == {"c": -1}


def test_a_site_trains_only_on_recent_weights(a, b):
    assert b.is_behind(0)
    a.take_parcel(parcel("b", a, ONES, 5))
    offers = [({"b": 7}, False), ({"x": 9}, False), ({"b": 8}, True), ({"c": 0}, True)]
    for rounds, expected in [*offers, ({"a": 1}, True)]:
        a.read("b", Letter(rounds=rounds), 0)
        assert a.is_behind(0) == expected, rounds
    assert not a.is_behind(PRESENT_S)


def test_a_member_that_offers_weights_and_never_delivers_cannot_stall_a_site(a):
    behind = []
    for _ in range(4):
        a.answer("b", Letter(rounds={"b": 9}), 0)
        behind.append(a.is_behind(0))
    assert behind == [True, True, True, False]
    a.read("c", Letter(rounds={"b": 9}), 0)
    assert a.letter("c", 0).wants == {"b": -1}
    a.read("c", Letter(), 0)
    a.read("b", Letter(rounds={"b": 9}, parcel=parcel("b", a, ONES)), 0)
    assert a.is_behind(0)


@pytest.mark.parametrize(
    ("values", "is_voted", "is_kept"),
    [
        (ONES * 2 * WEIGHT_MAX, True, True),
        (ONES, False, False),
        (ONES[1:], True, False),
        (ONES * torch.nan, True, False),
        (ONES * 100 * WEIGHT_MAX, True, False),
    ],
)
def test_a_result_is_kept_only_if_a_site_voted_for_it_and_it_is_sound(b, values, is_voted, is_kept):
    data = msgspec.msgpack.encode(Result(words(values), {}))
    vote = Vote(value=digest_of(data) if is_voted else "")
    refusal = b.read("c", Letter(statuses=[status("c", b, vote=vote)], result=data), 0)
    assert (bool(b.results), bool(refusal)) == (is_kept, is_voted and not is_kept)


def test_a_study_begins_with_all_sites_or_on_a_steward_s_order_with_two():
    a = Site("a", founded("abc", sites=5)).replica
    assert a.lacking(0) == (["b", "c"], 2)
    a.members.order(signer("a"), "start")
    assert a.lacking(0) == (["b", "c"], 0)
    a.take_status(status("b", a), 0)
    assert (a.lacking(0), a.obstacle(0)) == (([], 0), "waiting for the list of voters")
    alone = Site("a", founded("a")).replica
    alone.members.order(signer("a"), "start")
    assert alone.lacking(0) == ([], 1)


def test_the_end_waits_for_last_changes_and_for_a_silent_site_as_long_as_the_terms_say(a):
    a.declare(is_done=True)
    a.take_status(status("b", a, is_done=True, round=1), 30)
    a.take_parcel(parcel("b", a, ONES, 0))
    assert [a.unfinished(now_s) for now_s in (59, 60, 89, 90)] == [["b", "c"], ["b"], ["b"], []]
    assert done_state(a, 60).startswith("done; waiting for `b` (at most 60")
    a.take_parcel(parcel("b", a, ONES, 1))
    assert (a.unfinished(60), done_state(a, 60)) == ([], "agreeing on the result")


def test_an_ordered_end_stops_the_training_and_waits_only_for_sites_that_are_online(a):
    a.take_status(status("b", a), 0)
    a.end(0)
    a.tick(0, a.networks)
    assert (a.status.is_done, a.unfinished(0)) == (True, ["b"])
    assert "steward has ended" in a.obstacle(0)
    assert [one.remaining for one in a.members.orders.values()] == [()]
    a.take_status(status("b", a, 2, is_done=True), 0)
    assert a.unfinished(0) == []


def test_a_site_that_is_idle_renews_its_status_before_others_take_it_for_offline(a, b):
    for now_s in range(0, 3 * int(PRESENT_S), 5):
        b.tick(now_s, b.networks)
        a.take_status(b.signed["b"], now_s)
        assert "b" in a.present(now_s + 5)


def test_a_result_lists_the_privacy_of_each_site_that_has_trained(a, b):
    b.guarantee = Guarantee(epsilon=3, delta=1e-5, unit="image")
    b.contribute(ONES, 1)
    a.take_parcel(b.contributions["b"].parcel())
    a.take_parcel(parcel("c", a, ONES))
    assert a.guarantees() == [b.guarantee, None]


def test_of_two_copies_of_a_site_exactly_one_stops():
    a, one, other = (Site(name, founded("ab")) for name in "abb")
    for now_s in range(0, 20, 4):
        for copy in (one, other):
            if not copy.replica.is_twin:
                copy.tick(now_s)
                call(copy, a, now_s)
    assert sorted(copy.replica.is_twin for copy in (one, other)) == [False, True]


def test_a_restored_site_keeps_the_promises_of_its_later_self_but_needs_proof_of_a_result(b):
    vote = Vote((5, "a"), (5, "a"), "1" * 64)
    b.take_status(status("b", b, 9, vote=replace(vote, confirmed=vote.value), boot="later"), 0)
    assert (b.status.vote, b.status.version, b.is_twin) == (vote, (2, 0), False)
