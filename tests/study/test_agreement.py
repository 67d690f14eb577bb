"""The vote on one decision, and its proof."""

import itertools
import random
from collections import defaultdict
from functools import partial

import pytest

from p2pgan.study._decisions import Decisions, list_digest
from p2pgan.study.agreement import Vote, is_quorum, next_vote
from p2pgan.study.replica import Status
from tests.study.world import founded, signer

PROPOSALS = [f"{number:064x}" for number in range(200)]


def chosen_values(sites, rng):
    """Returns what majorities have accepted, while leaders change and are cut off at random."""
    views = {site: dict.fromkeys(sites, Vote()) for site in sites}
    has_quorum = partial(is_quorum, members=sites, founding=len(sites))
    proposals, backers = iter(PROPOSALS), defaultdict(set)
    for _ in range(12):
        present = rng.sample(sites, len(sites) // 2 + 1)
        steps = rng.randint(len(present) + 1, 2 * len(present))  # until some have accepted
        for site in itertools.islice(itertools.cycle(present), steps):
            views[site] |= {other: views[other][other] for other in present}
            propose = partial(next, proposals) if site == present[0] else None
            vote = next_vote(site, views[site], PROPOSALS, has_quorum, propose, present)
            views[site][site] = vote
            if vote.value:
                backers[vote.accepted, vote.value].add(site)
    chosen = {value for (_, value), names in backers.items() if 2 * len(names) > len(sites)}
    assert {views[site][site].confirmed for site in sites} <= {"", *chosen}
    return chosen


@pytest.mark.always
@pytest.mark.parametrize("sites", ["abc", "abcd", "abcde"])
def test_majorities_never_accept_two_different_proposals(sites):
    counts = [len(chosen_values(sites, random.Random(seed))) for seed in range(200)]
    assert max(counts) == 1
    assert sum(counts) > 150


@pytest.mark.parametrize(
    ("backers", "is_proved"),
    [("abc", True), ("bcd", True), ("ab", False), ("aab", False), ("abe", False)],
)
def test_a_proof_needs_more_than_half_of_the_voters(backers, is_proved):
    members = founded("abcde")
    decisions, voters = Decisions(members), tuple(signer(name).key for name in "abcd")

    def take(names, **proposal):
        status = Status(vote=Vote(accepted=(1, "a"), scope=decisions.digest, **proposal))
        decisions.take([signer(name).sign(status, members.study) for name in names])

    take("a", value=list_digest(voters), voters=voters)
    assert decisions.voters == voters
    take(backers, value=PROPOSALS[1])
    assert decisions.result == (PROPOSALS[1] if is_proved else "")
