"""Seeded lives of a study keep the rules of the agreement, and the search finds planted faults."""

import pytest

from p2pgan.study import _limits, members
from p2pgan.study._decisions import Decisions, _Voter
from p2pgan.study._warnings import result_warnings
from p2pgan.study.agreement import is_quorum
from p2pgan.study.links import Links
from p2pgan.study.members import Members
from p2pgan.study.replica import Replica
from p2pgan.study.signing import decoded
from tools.reliability.study_lives import life
from tools.reliability.study_lives.life import Life, Violation
from tools.reliability.study_lives.sites import quick_signatures

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _quick():
    with quick_signatures():
        yield


@pytest.mark.parametrize("first", range(0, 200, 50))
def test_no_life_breaks_a_rule(first):
    for seed in range(first, first + 50):
        try:
            Life(seed).play()
        except Violation as violation:
            pytest.fail(f"seed {seed}: {violation}")


@pytest.mark.parametrize("seed", [3201, 4907])
def test_a_forced_end_does_not_wait_for_a_site_that_has_decided_otherwise(seed):
    Life(seed).play()


def first_sites_stay_indispensable(patch):
    def has_quorum(self, names):
        return is_quorum(names, self.electorate(), self.members.terms.sites)

    patch(Replica, "has_quorum", has_quorum)


def a_removal_shrinks_the_majority(patch):
    def voters(self):
        current = tuple(self._members.admitted[name].key for name in self._members.current)
        return self._voters if self._result else current

    patch(Decisions, "voters", property(voters))


def one_voice_decides(patch):
    take = Decisions.take

    def credulous(self, proof):
        vote = decoded(proof[0].body, _Voter, "").vote
        if vote.confirmed:
            self._result, self.epoch = vote.confirmed, (self.stage + 1, 0)
        take(self, proof)

    patch(Decisions, "take", credulous)


def proposals_are_kept(patch):
    voted = Replica._voted
    patch(Replica, "_voted", lambda self: voted(self) | self.results.keys())


def void_sites_vanish(patch):
    settle = Members._settle

    def forgetful(self, entries):
        settle(self, entries)
        for name in self.removed - self._named:
            del self.admitted[name]
            self.removed.remove(name)

    def key_of(self, peer):
        listed = self._replica.members
        return None if peer in listed.removed else listed.admitted[peer].curve

    patch(Members, "_settle", forgetful)
    patch(Links, "_key_of", key_of)


def the_model_overflows(patch):
    patch(members, "_room", lambda model: 64)


def clones_go_unnoticed(patch):
    patch(Replica, "_take_over", lambda self, other: None)


def a_decline_blocks_the_start(patch):
    ordered = Members.ordered
    patch(Members, "ordered", lambda self, kind, at: kind != "start" and ordered(self, kind, at))


def nobody_can_end_a_study(patch):
    patch(Replica, "end", lambda self, now_s: None)


def a_new_address_is_ignored(patch):
    def addresses(self, peer):
        status = self._replica.statuses.get(peer)
        return [status.address if status and status.address else self.contacts.get(peer) or "?"]

    patch(Links, "addresses", addresses)


def two_results_go_untold(patch):
    patch(Replica, "dissenters", property(lambda self: []))


def only_known_dissent_is_told(patch):
    patch(life, "status_warnings", result_warnings)


def padding_is_passed_on(patch):
    patch(_limits, "STATEMENT_BYTES", 2**16)


@pytest.mark.parametrize(
    ("plant", "finding", "first"),
    [
        (first_sites_stay_indispensable, "a connected majority finishes", 21),
        (a_removal_shrinks_the_majority, "two results need", 147),
        (one_voice_decides, "a result has a majority's votes", 0),
        (proposals_are_kept, "proposals are bounded", 42),
        (void_sites_vanish, "KeyError", 0),
        (the_model_overflows, "every member has room", 0),
        (clones_go_unnoticed, "a site runs only once", 0),
        (a_decline_blocks_the_start, "a connected majority finishes", 34),
        (nobody_can_end_a_study, "a steward can end", 0),
        (a_new_address_is_ignored, "a new address is called", 0),
        (two_results_go_untold, "two results are told", 522),
        (only_known_dissent_is_told, "who may have another result", 124),
        (padding_is_passed_on, "honest messages are bounded", 0),
    ],
)
def test_the_search_finds_a_planted_fault(monkeypatch, plant, finding, first):
    """The search begins at the seed `first`, which only saves time."""
    plant(monkeypatch.setattr)
    for seed in range(first, first + 300):
        try:
            Life(seed).play()
        except (Violation, KeyError) as error:
            if finding in repr(error):
                return
    pytest.fail("no life shows the fault")
