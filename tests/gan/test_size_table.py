"""Of two copies of a site's row the newer one wins, and a robust rule guards the counts."""

import pytest
import torch

from p2pgan.gan.size_table import (
    AGE_UNIT,
    SizeTable,
    copy_slots,
    counts_guarded,
    iterations_of,
    newer,
)


def test_versions_compare_as_tuples_do_and_the_own_one_wins_a_tie():
    versions = torch.cartesian_prod(*[torch.arange(2)] * 6)
    own, other = versions.split(3, 1)
    wanted = [theirs > mine for mine, theirs in zip(own.tolist(), other.tolist(), strict=True)]
    assert newer([*own.T], [*other.T]).tolist() == wanted


def test_only_the_wanted_slots_are_copied_whatever_the_others_hold():
    own = [torch.zeros(2), torch.zeros(2, 2)]
    other = [torch.tensor([1, torch.nan]), torch.tensor([[2, 3], [torch.inf, 4]])]
    copy_slots(own, other, torch.tensor([True, False]))
    assert [one.tolist() for one in own] == [[1, 0], [[2, 3], [0, 0]]]


@pytest.mark.parametrize(
    ("net", "is_trusting", "wanted"),
    [("G", False, [9, 1, 1, 0]), ("G", True, [9] * 4), ("D", False, [9] * 4)],
)
def test_only_the_counts_of_a_generator_under_a_robust_rule_are_guarded(net, is_trusting, wanted):
    table = SizeTable((1, 3, 1), {"own": 0, "sender": 1}, is_trusting)
    own, sent = torch.tensor([0.0, 1, 0, 0]), torch.full((4,), 9.0)
    with counts_guarded(table, net, own, {"sender": sent}):
        own.copy_(sent)
    assert own.tolist() == wanted


def test_a_damaged_age_stands_for_a_finite_count_that_is_not_negative():
    ages = torch.tensor([6.8 / AGE_UNIT, torch.nan, -1, torch.inf])
    assert iterations_of(ages) == [7, 0, 0, 10_000 * AGE_UNIT]
