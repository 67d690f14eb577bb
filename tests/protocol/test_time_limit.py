"""The clock of a timed run, and work that may take only a share of it."""

import math

import pytest

from p2pgan.protocol.stopping import Chore, TimeLimit


def test_the_clock_goes_on_from_the_checkpoint_and_starts_only_once():
    limit = TimeLimit(60.0, before_s=20.0)
    assert (limit.is_running, limit.used_s(100.0)) == (False, 20.0)
    limit.start(100.0)
    limit.start(105.0)
    assert (limit.is_running, limit.used_s(110.0), limit.left_s(110.0)) == (True, 30.0, 30.0)
    assert [limit.parts_over(4, now) for now in (109.0, 110.0)] == [1, 2]
    assert [limit.is_over(now) for now in (139.9, 140.0)] == [False, True]


@pytest.mark.parametrize(("heard_s", "used_s"), [(4.0, 11.0), (25.0, 26.0)])
def test_only_a_node_that_began_earlier_moves_the_clock(heard_s, used_s):
    limit = TimeLimit(60.0)
    limit.start(0.0)
    limit.hear(heard_s, 10.0)
    assert limit.used_s(11.0) == used_s


def test_a_node_that_hears_the_time_before_it_starts_keeps_what_it_had_used():
    limit = TimeLimit(60.0, before_s=20.0)
    limit.hear(5.0, 0.0)
    assert limit.used_s(1.0) == 21.0


@pytest.mark.parametrize(
    ("took_s", "wait_s"), [([1, 1], 10), ([8], 10), ([1, 8], 10), ([8, 1], 10), ([8, 8], 24)]
)
def test_a_chore_is_put_off_only_if_it_was_slow_twice_in_a_row(took_s, wait_s):
    chore = Chore(every_s=10.0, share=0.25)
    for seconds in took_s:
        chore.done(100.0 - seconds, 100.0)
    assert [chore.is_due(100.0 + wait_s - early_s) for early_s in (0.1, 0)] == [False, True]


def test_a_chore_without_an_interval_is_never_due():
    assert not Chore(every_s=0.0, share=1.0).is_due(math.inf)
