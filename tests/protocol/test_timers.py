"""Deadlines against a plain computation."""

from statistics import median

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.protocol import instructions as do
from p2pgan.protocol.timers import KNOWN_MIN, REMEMBERED, Alarms, Deadline, DeadlineSettings
from tests.protocol.cores import PEERS, new_core

times = st.lists(st.floats(0, 1e4), min_size=KNOWN_MIN, max_size=2 * REMEMBERED)


def after(times_s, **settings):
    deadline = Deadline(DeadlineSettings(**settings))
    for time_s in times_s:
        deadline.observe(time_s)
    return deadline.limit_s


def test_at_first_it_is_a_constant():
    assert after([0.1] * (KNOWN_MIN - 1), first_s=30.0) == 30.0
    assert after([0.1] * KNOWN_MIN, first_s=30.0) < 30.0


@given(st.lists(st.floats(0, 1e4), max_size=KNOWN_MIN - 1), st.floats(0.1, 100))
def test_the_first_answers_make_it_longer_but_never_shorter(times_s, first_s):
    assert after(times_s, first_s=first_s) == max([first_s, *(4 * time_s for time_s in times_s)])


@pytest.mark.parametrize("count", [0, 1, KNOWN_MIN - 1, KNOWN_MIN])
def test_it_knows_how_much_it_knows(count):
    deadline = Deadline(DeadlineSettings(min_s=2.0))
    for _ in range(count):
        deadline.observe(0.5)
    assert (deadline.is_begun, deadline.is_known) == (count > 0, count == KNOWN_MIN)
    assert deadline.patience_s == 4 * deadline.limit_s


@given(times, st.floats(0, 10), st.floats(0.01, 5))
def test_then_it_is_the_median_and_a_multiple_of_the_spread(times_s, spread, min_s):
    last = times_s[-REMEMBERED:]
    middle = median(last)
    deviation = median([abs(time_s - middle) for time_s in last])
    expected = max(min_s, 1.5 * middle, middle + spread * 1.4826 * deviation)
    assert after(times_s, spread=spread, min_s=min_s) == expected


@given(times)
def test_it_is_never_below_the_minimum_nor_the_median(times_s):
    limit_s = after(times_s, min_s=2.0)
    assert limit_s >= 2.0
    assert limit_s >= 1.5 * median(times_s[-REMEMBERED:])


@given(st.floats(0.5, 2.0), st.floats(0, 1e6))
def test_a_few_that_are_late_do_not_move_it_much(usual_s, late_s):
    usual = [usual_s] * 20
    assert after([*usual, late_s, late_s], min_s=0.1) == after(usual, min_s=0.1)


def test_it_follows_machines_that_become_slower():
    fast = [0.1, 0.2] * 40
    assert after([*fast, *([5.0] * REMEMBERED)], min_s=0.1) == 7.5


def test_a_time_below_nothing_is_none():
    assert after([-1.0] * KNOWN_MIN, min_s=0.5) == 0.5


TIMER = "alarm"


@pytest.fixture
def core():
    return new_core()


def test_one_timer_serves_all_and_ends_with_the_last(core):
    alarms = Alarms[str](core, TIMER)
    alarms.put("B", 3.0)
    alarms.put("C", 5.0)
    alarms.put("D", 2.0)
    assert core.take() == [
        do.SetTimer(name=TIMER, at_s=3.0),
        do.SetTimer(name=TIMER, at_s=2.0),
    ]
    for peer in ("B", "D", "D"):
        alarms.drop(peer)
    assert core.take() == []
    alarms.drop("C")
    alarms.drop("C")
    assert core.take() == [do.CancelTimer(name=TIMER)]


def test_those_that_are_due_come_in_order_and_the_others_later(core):
    alarms = Alarms[str](core, TIMER)
    for peer, delay_s in (("B", 3.0), ("C", 5.0), ("D", 2.0)):
        alarms.put(peer, delay_s)
    core.take()
    core.now = 3.5
    assert alarms.take() == ["D", "B"]
    assert core.take() == [do.SetTimer(name=TIMER, at_s=5.0)]
    assert [alarms.has(peer) for peer in PEERS] == [False, True, False]
    core.now = 5.0
    assert alarms.take() == ["C"]
    assert core.take() == []


@given(
    st.lists(
        st.tuples(
            st.sampled_from(["put", "drop", "pass"]), st.sampled_from(PEERS), st.integers(1, 9)
        )
    )
)
def test_nothing_is_forgotten_and_nothing_due_in_vain(steps):
    """Against a plain table of times; the shell's timer is played as a shell would."""
    core = new_core()
    alarms = Alarms[str](core, TIMER)
    due_s = {}
    timer_s = None
    for what, peer, number in steps:
        if what == "put":
            alarms.put(peer, number)
            due_s[peer] = core.now + number
        elif what == "drop":
            alarms.drop(peer)
            due_s.pop(peer, None)
        else:
            core.now += number
            if timer_s is not None and timer_s <= core.now:
                timer_s = None
                expected = sorted((at_s, p) for p, at_s in due_s.items() if at_s <= core.now)
                assert alarms.take() == [p for _, p in expected]
                for _, p in expected:
                    del due_s[p]
            assert all(at_s > core.now for at_s in due_s.values())
        for instruction in core.take():
            timer_s = instruction.at_s if isinstance(instruction, do.SetTimer) else None
        assert (timer_s is None) == (not due_s)
        for p in PEERS:
            alarms.validate(p)
            assert alarms.has(p) == (p in due_s)


def test_all_can_be_dropped_at_once(core):
    alarms = Alarms[str](core, TIMER)
    alarms.put("B", 1.0)
    alarms.put("C", 2.0)
    alarms.clear()
    assert core.take()[-1] == do.CancelTimer(name=TIMER)
    assert not any(alarms.has(peer) for peer in PEERS)
