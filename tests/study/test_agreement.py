"""The vote on one decision, without signatures or letters."""

import itertools
import random
from collections import defaultdict
from functools import partial

import pytest

from p2pgan.study.agreement import Vote, is_quorum, next_vote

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


@pytest.mark.parametrize("sites", ["abc", "abcd", "abcde"])
def test_majorities_never_accept_two_different_proposals(sites):
    counts = [len(chosen_values(sites, random.Random(seed))) for seed in range(200)]
    assert max(counts) == 1
    assert sum(counts) > 150
