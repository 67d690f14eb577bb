"""Single steps of a vote, and which votes prove a decision."""

from functools import partial

import pytest
from msgspec.structs import replace

from p2pgan.errors import RemoteProtocolError
from p2pgan.study._decisions import Decisions, list_digest
from p2pgan.study.agreement import Vote, is_quorum, next_vote
from p2pgan.study.replica import Status
from tests.study.world import founded, signer

OLD, NEW, OWN = (digit * 64 for digit in "123")


def step(name, votes, held=(OLD, NEW, OWN)):
    """Returns the next vote of one of three sites that `a` leads."""
    has_quorum = partial(is_quorum, members="abc", founding=3)
    propose = (lambda: OWN) if name == "a" else None
    return next_vote(name, votes, held, has_quorum, propose, sorted(votes))


def test_a_quorum_is_a_majority_now_and_before_each_later_site_joined():
    assert [is_quorum(names, "abcd", 4) for names in ("ab", "abe", "bcd")] == [False, False, True]
    assert [is_quorum(names, "abcde", 3) for names in ("cde", "abd")] == [False, True]


def test_a_site_accepts_only_a_proposal_that_it_holds_from_the_leader_s_latest_ballot():
    leader = Vote(promised=(2, "a"), accepted=(2, "a"), value=NEW)
    assert step("b", {"a": leader, "b": Vote()}) == replace(leader, confirmed=NEW)
    assert step("b", {"a": leader, "b": Vote()}, held=()) == Vote(promised=(2, "a"))
    assert step("b", {"a": leader, "b": Vote(promised=(3, "c"))}) == Vote(promised=(3, "c"))
    assert step("b", {"a": replace(leader, promised=(4, "a")), "b": Vote()}).value == ""
    assert step("b", {"a": replace(leader, promised=(2, "c")), "b": Vote()}) == Vote()


def test_a_site_accepts_one_proposal_in_a_ballot_and_keeps_a_confirmed_one():
    own = Vote(promised=(2, "a"), accepted=(2, "a"), value=OLD)
    assert step("b", {"a": replace(own, value=NEW), "b": own}) == own
    later, done = Vote((3, "a"), (3, "a"), NEW), replace(own, confirmed=OLD)
    assert step("b", {"a": later, "b": done}) == done


def test_acceptances_in_different_ballots_confirm_nothing():
    votes = {"a": Vote((3, "a"), (1, "a"), OLD), "b": Vote((3, "a"), (2, "c"), OLD)}
    assert step("b", votes).confirmed == ""


def test_one_member_cannot_use_up_the_ballots():
    huge = Vote(promised=(2**39, "a"))
    assert 0 < step("b", {"a": huge, "b": Vote()}).promised[0] < 1000
    votes = {"a": Vote(promised=(1, "a")), "b": replace(huge, promised=(2**39, "b"))}
    assert 1 < step("a", votes).promised[0] < 1000
    assert step("a", votes | {"c": Vote(promised=(1, "a"))}).accepted == (1, "a")


def test_a_leader_outbids_a_rival_and_proposes_only_after_a_majority_has_promised():
    votes = {"a": Vote(promised=(1, "a")), "b": Vote(promised=(5, "c"))}
    assert step("a", votes) == Vote(promised=(6, "a"))
    assert step("a", dict.fromkeys("ab", Vote(promised=(6, "a")))) == Vote((6, "a"), (6, "a"), OWN)


def test_a_leader_repeats_the_latest_proposal_of_the_majority_with_the_oldest_ones():
    blank = Vote(promised=(6, "a"))
    old, new = Vote((6, "a"), (2, "c"), OLD), Vote((6, "a"), (4, "b"), NEW)
    assert step("a", {"a": new, "b": old}).value == NEW
    assert step("a", {"a": blank, "b": new, "c": old}).value == OLD
    assert step("a", {"a": blank, "b": new}, held=()) == blank


def keys(names):
    return tuple(signer(name).key for name in names)


@pytest.fixture
def study():
    """Four members, of which `a`, `b` and `c` vote, and a function that signs their votes."""
    members = founded("abcd")
    decisions = Decisions(members)

    def proof(names, **changes):
        vote = replace(Vote(accepted=(1, "a"), scope=decisions.digest, value=NEW), **changes)
        return [signer(name).sign(Status(vote=vote), members.study) for name in names]

    decisions.take(proof("a", value=list_digest(keys("abc")), voters=keys("abc")))
    return members, decisions, proof


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({}, {"accepted": (2, "a")}),
        ({}, {"value": OLD}),
        ({}, {"scope": OLD}),
        ({}, {"voters": keys("a")}),
        ({}, {"confirmed": NEW}),
        ({"accepted": (0, "")},) * 2,
        ({"value": ""},) * 2,
        ({"scope": ""},) * 2,
        ({"scope": "", "voters": keys("a")},) * 2,
    ],
)
def test_a_proof_needs_the_same_proposal_and_ballot_in_the_open_vote(study, first, second):
    _, decisions, proof = study
    decisions.take(proof("a", **first) + proof("b", **second))
    assert (decisions.result, decisions.epoch) == ("", (0, 1))
    decisions.take(proof("ab"))
    assert (decisions.result, decisions.epoch, decisions.forced_by) == (NEW, (1, 0), ())


def test_a_vote_in_a_proof_must_be_signed_by_its_voter_and_not_be_padded(study):
    members, decisions, proof = study
    with pytest.raises(RemoteProtocolError, match="signature"):
        decisions.take([*proof("a"), replace(proof("d")[0], key=signer("b").key)])
    padded = Status(vote=Vote(voters=keys("a") * 200))
    with pytest.raises(RemoteProtocolError, match="more than 4,096 bytes"):
        decisions.take([*proof("a"), signer("b").sign(padded, members.study)])
    assert decisions.result == ""


def test_a_proof_is_made_of_the_backing_voters_alone(study):
    _, decisions, proof = study
    vote = Vote(accepted=(1, "a"), scope=decisions.digest, value=NEW)
    decisions.prove(vote, proof("abd") + proof("c", value=OLD))
    assert decisions.proofs[-1] == proof("ab", scope=vote.scope)


def test_a_list_of_voters_drops_only_removed_sites_and_adds_only_members(study):
    members, decisions, _ = study

    def is_justified(names, scope=decisions.digest):
        return bool(decisions.lists_in([Vote(voters=keys(names))], scope))

    assert [*map(is_justified, ("abcd", "ab", "abcx", "abcc"))] == [True, False, False, False]
    assert not is_justified("abcd", scope=OLD)
    assert decisions.next_voters("a", decisions.digest) is None
    members.change(signer("a"), "c", None)
    assert [*map(is_justified, ("ab", "b"))] == [True, False]
    assert decisions.next_voters("ad", decisions.digest) == keys("abd")
    assert decisions.next_voters("ad", OLD) is None


def test_a_forced_end_is_decided_once_by_a_majority_of_the_sites_that_it_names(study):
    members, decisions, proof = study
    ordinary = decisions.digest
    members.order(signer("a"), "end", remaining="ad")
    (order,) = members.orders
    assert decisions.vote_of(signer("d").key) == (order, keys("ad"))
    assert decisions.vote_of(signer("b").key) == (ordinary, keys("abc"))
    for wrong in (proof("ab", scope=order), proof("ad", scope=order, voters=keys("a"))):
        decisions.take(wrong)
    assert decisions.epoch == (0, 1)
    for value in (NEW, OLD):
        decisions.take(proof("ad", scope=order, value=value))
    assert (decisions.result, decisions.stage, decisions.forced_by) == (NEW, 1, keys("ad"))
    assert decisions.vote_of(signer("d").key) == (decisions.digest, keys("ad"))
    assert decisions.after(OLD) == decisions.after(ordinary) == decisions.proofs[1:]


def test_a_site_gets_the_proofs_that_it_lacks_and_an_extension_reopens_the_result(study):
    members, decisions, proof = study
    decisions.take(proof("ab"))
    assert [len(decisions.after(one)) for one in ("", decisions.digest, OLD)] == [2, 0, 0]
    assert (decisions.knows(""), decisions.knows(OLD)) == (True, False)
    members.order(signer("a"), "extend", 0)
    assert decisions.result == NEW
    members.order(signer("a"), "extend", 1)
    assert decisions.result == ""


def test_a_site_moves_only_on_to_later_votes(study):
    members, decisions, _ = study
    for names in ("ab", "ac"):
        members.order(signer("a"), "end", remaining=names)
    (first, second), ordinary = members.orders, decisions.digest
    earlier, later = Vote(epoch=(0, 0)), Vote(scope=OLD, epoch=(0, 2))
    assert decisions.may_join(earlier, ordinary)
    assert not decisions.may_join(replace(earlier, confirmed=OLD), ordinary)
    assert not decisions.may_join(replace(later, epoch=(0, 1)), ordinary)
    assert not decisions.may_join(replace(later, epoch=(1, 0)), first)
    assert [decisions.may_join(later, scope) for scope in (ordinary, first)] == [False, True]
    assert decisions.may_join(Vote(scope=first), second)
    assert not any(decisions.may_join(Vote(scope=second), scope) for scope in (first, ordinary))
    cast = [earlier, Vote(promised=(1, "a")), later, Vote(scope=first), Vote(scope=second)]
    cast.append(Vote(epoch=(1, 0)))
    ranks = [*map(decisions.progress, cast)]
    assert ranks == sorted({*ranks})
    assert decisions.vote_of(signer("a").key)[0] == second
