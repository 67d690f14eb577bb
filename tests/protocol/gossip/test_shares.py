"""A node's weight in the last mean follows its merged work, and false weights are cut."""

import pytest

from p2pgan.protocol import frames
from p2pgan.protocol.gossip.shared_work import (
    ROUND,
    Contribution,
    blend,
    composition_of,
    credible_weight,
    is_listable,
    lag_max,
    listed,
)
from p2pgan.protocol.instructions import SendVector
from p2pgan.protocol.messages import MAX_NAME_CHARS
from tests.protocol.cores import arrival_from


@pytest.mark.parametrize(
    ("progress", "work", "is_in_step", "claims", "weight"),
    [
        (60, 60, True, [60, 60, 60], 1),
        (60, 60, True, [60, 60, 10**9], 1),
        (60, 60, True, [10**9], 1),
        (60, 6, True, [60, 60, 60], 0.1),
        (48, 48, False, [60, 60, 60], 48 / 60),
        (40, 40, False, [60, 60, 60], 40 / 60 / 3.5**2),
        (0, 0, False, [0, 0], 1),
    ],
    ids=["usual", "a liar", "only a liar", "late", "nearly in step", "stale", "untrained"],
)
def test_the_weight_is_the_share_of_merged_work(progress, work, is_in_step, claims, weight):
    record = Contribution(progress * ROUND, work * ROUND, is_in_step)
    assert record.weight(record.lead([one * ROUND for one in claims])) == pytest.approx(weight)


@pytest.mark.parametrize(
    ("weight", "shares", "credible"),
    [
        (1.5, {"B": 2 / 3, "E": 1 / 3}, 1.5),
        (1e9, {"B": 1.0}, 1),
        (1e9, {"B": 0.2, "E": 0.8}, 1.25),
        (1e9, {}, 1),
        (1e9, {"B": 0.5, "invented": 0.5}, 1),
        (3, dict.fromkeys("ABC", 1 / 3), 1),
    ],
    ids=[
        "true",
        "too heavy",
        "too heavy a child",
        "unlisted",
        "invented nodes",
        "nodes that count elsewhere",
    ],
)
def test_a_branch_weighs_at_most_one_for_each_of_its_own_nodes(weight, shares, credible):
    arrival = arrival_from("B", "average", weight=weight, shares=tuple(shares.items()))
    assert credible_weight(arrival, members="ABCDE", counted="ABC") == pytest.approx(credible)


def test_compositions_are_averaged_as_their_networks_are():
    parts = [{"A": 1.0}, {"A": 0.5, "B": 0.5}, {"C": 1.0}]
    assert blend(parts, [0.5, 0.5, 0]) == {"A": 0.75, "B": 0.25}
    assert blend([{"A": 1.0}, {}], [0.5, 0.5]) == {}, "a part is unknown"


@pytest.mark.parametrize("chars", [1, 3, 20, MAX_NAME_CHARS])
def test_the_longest_list_of_shares_fits_into_a_header(chars):
    names = [f"{number:0{chars}}" for number in range(300)]
    while not is_listable(names):
        names.pop()
    longest = "x" * MAX_NAME_CHARS
    shares = listed(dict.fromkeys(names, 1 / 3))
    order = SendVector(
        peer="B", exchange=longest, nets=("G",), round=1, clock=1, origin=longest, shares=shares
    )
    ((chunk, payload),) = frames.split(bytes(4), order, chunk_bytes=4)
    assert len(frames.encode(chunk, payload)[0]) < frames.MAX_HEADER_BYTES
    assert len(chunk.shares) == len(names)


def test_listed_shares_count_only_among_members_and_sum_to_one():
    listing = (("B", 0.375), ("C", 0.125), ("D", 0.0), ("stranger", 0.5))
    assert composition_of(arrival_from("B", shares=listing), [*"ABCD"]) == {"B": 0.75, "C": 0.25}
    assert composition_of(arrival_from("B"), [*"ABCD"]) == {"B": 1.0}


@pytest.mark.parametrize("behind", [30, 45, 59])
def test_a_weight_tells_how_far_behind_its_networks_are(behind):
    lead = 60 * ROUND
    weight = Contribution(lead - behind * ROUND, lead, is_in_step=False).weight(lead)
    assert lag_max(weight, lead) == pytest.approx(behind * ROUND)
