"""The rule for whether a generator is the group's result, and whom it lacks."""

import pytest

from p2pgan.record.result import is_majority, missing_from


@pytest.mark.parametrize("members", range(1, 9))
def test_of_two_sides_only_the_larger_has_a_majority(members):
    for side in range(members + 1):
        assert is_majority(side, members) == (side > members - side)


def test_no_report_counts_against_a_share_and_a_holder_is_missing_only_if_left_out():
    reports = {"a": "left_out", "b": "left_out", "c": "absent", "d": "absent"}
    assert missing_from({"a"}, reports, holders={"b", "c"}) == {"b": "left_out", "d": "absent"}
