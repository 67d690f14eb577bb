"""Sites of any speeds train together and end together, also after an absence."""

import random
from types import SimpleNamespace

import pytest
import torch
from msgspec.structs import replace

from p2pgan.study._schedule import Schedule
from p2pgan.study.replica import Result, Status
from p2pgan.text.wording import duration_text
from tests.study.world import VALUES, Site, founded

EVERY, GOAL, LIMIT_S = 4, 120, 200


def scheduled(
    name, *, limit_s=0, sites=(1, 3, 1), ends_together=True, is_private=False, is_paced=True
):
    replica = Site(name, founded(limit_s=limit_s)).replica
    replica.members.terms = replace(
        replica.members.terms, ends_together=ends_together, is_paced=is_paced
    )
    replica.members.iteration_s = LIMIT_S / GOAL
    config = SimpleNamespace(iterations=GOAL, privacy=SimpleNamespace(is_on=is_private))
    plan = SimpleNamespace(config=config, model=SimpleNamespace(sites=sites), exchange_every=EVERY)
    return replica, Schedule(replica, plan)


def played(iteration_s, late_s=0, **terms):
    """Returns the iterations and end times of sites that hear of each other at once."""
    sites = {name: scheduled(name, **terms) for name in iteration_s}
    first, rounds, ends_s = sites["a"][0], {}, {}
    for replica, _ in sites.values():
        first.statuses[replica.name] = replica.status
        replica.statuses, replica.contributions = first.statuses, first.contributions
        replica.present = lambda now_s: "abc" if now_s >= late_s else "ab"
    for now_s in range(20 * GOAL):
        for name in sorted({*first.present(now_s)} - {*ends_s}):
            (replica, schedule), (length, end_s) = sites[name], rounds.get(name, (0, 0))
            if now_s < end_s:
                continue
            if rounds.pop(name, None):
                replica.contribute(torch.zeros(VALUES), length, spent_s=schedule.spend(now_s))
            schedule.keep_time(now_s, is_held_up=False)
            length = schedule.shortened(EVERY, iteration_s[name], now_s)
            if replica.is_out_of_time or not (schedule.is_open_ended or schedule.left(name)):
                replica.declare(is_done=True)
                ends_s[name] = now_s
            elif not (schedule.awaited(length, now_s) or schedule.is_early(now_s)):
                rounds[name] = length, now_s + length * iteration_s[name]
    assert ends_s.keys() == sites.keys()
    return first.iterations(), ends_s


def drawn(seed):
    rng = random.Random(seed)
    return {name: rng.choice([1, 1, 2, 5, 9]) for name in "abc"}, rng.choice([0, 20, 50])


@pytest.mark.parametrize("seed", range(20))
def test_with_iterations_all_make_exactly_those_and_none_is_left_alone(seed):
    iteration_s, late_s = drawn(seed)
    made, ends_s = played(iteration_s, late_s)
    slowest_s = max(iteration_s.values())
    assert made == dict.fromkeys("abc", GOAL)
    assert max(ends_s.values()) - min(ends_s.values()) <= 2 * EVERY * slowest_s
    assert max(ends_s.values()) <= late_s + 1.05 * GOAL * slowest_s


@pytest.mark.parametrize("seed", range(20))
def test_with_minutes_each_does_what_it_can_and_a_late_one_ends_with_the_others(seed):
    iteration_s, late_s = drawn(seed)
    made, ends_s = played(iteration_s, late_s, limit_s=LIMIT_S)
    for name, each_s in iteration_s.items():
        is_late = name == "c" and late_s
        assert made[name] * each_s == ends_s[name] - (late_s if is_late else 0)
        leeway_s = EVERY * max(iteration_s.values()) if is_late else 0
        assert LIMIT_S <= ends_s[name] < LIMIT_S + each_s + leeway_s


@pytest.mark.parametrize("seed", range(10))
def test_with_a_given_period_no_site_exceeds_the_planned_rounds_or_ends_early(seed):
    iteration_s, late_s = drawn(seed)
    made, ends_s = played(iteration_s, late_s, limit_s=LIMIT_S, is_paced=False)
    assert max(made.values()) <= GOAL + 1
    assert made["a"] >= min(GOAL, LIMIT_S / iteration_s["a"])
    assert min(ends_s.values()) >= LIMIT_S


def test_in_an_older_study_each_site_has_its_own_time_and_pace():
    speeds = {"a": 1, "b": 5, "c": 5}
    assert played(speeds, ends_together=False)[1] == {"a": 120, "b": 600, "c": 600}
    ends_s = played(speeds, 50, ends_together=False, limit_s=LIMIT_S)[1]
    assert ends_s == {"a": 120, "b": 200, "c": 250}


def test_a_private_site_keeps_to_its_iterations_however_much_time_is_left():
    made, _ = played(dict.fromkeys("abc", 1), limit_s=LIMIT_S, is_private=True)
    assert made == dict.fromkeys("abc", GOAL)


def test_neither_a_pause_nor_the_word_of_one_site_uses_up_the_time():
    replica, schedule = scheduled("a", limit_s=LIMIT_S)
    replica.statuses["b"] = Status(trained_s=1e6)
    for now_s, is_held_up in ((0, False), (1, True), (1000, False)):
        schedule.keep_time(now_s, is_held_up=is_held_up)
    assert schedule.spend(1005) == 5


def test_a_slow_site_skips_scorings_that_would_take_most_of_its_time():
    replica, schedule = scheduled("a", limit_s=LIMIT_S)
    replica.declare(trained_s=100)
    schedule.scored(60, 80)
    assert [schedule.scorings_due(10, now_s) for now_s in (100, 140)] == [0, 5]


def test_a_plain_generator_is_trained_past_the_goal_only_beside_a_site_that_is_far_behind():
    (a, schedule), (b, _) = (scheduled(name, sites=()) for name in "ab")
    b.contributions = a.contributions
    a.take_status(b.signed["b"], 0)
    a.contribute(torch.zeros(VALUES), GOAL)
    assert not schedule.is_ending(0)
    b.contribute(torch.zeros(VALUES), GOAL - EVERY)
    assert schedule.is_ending(0)
    a.contribute(torch.zeros(VALUES), 8)
    assert "of 120: `a` 120 (and 8 more beside slower sites), `b` 116" in schedule.progress_line()


def test_the_result_names_a_site_that_has_trained_far_less():
    replica, schedule = scheduled("a", limit_s=LIMIT_S)
    replica.statuses = dict.fromkeys("abc", Status(is_done=True, round=1))
    (line,) = schedule.shortfalls(Result(b"", {"a": 200, "b": 40, "c": 100}))
    assert line.startswith("`b` has contributed only 40 iterations and `a` 200")


def test_the_time_spent_waiting_is_charged_to_the_site_that_lags_most_and_told_once():
    (a, schedule), (b, _) = (scheduled(name) for name in "ab")
    a.statuses |= dict.fromkeys("bc", Status())
    a.present, b.contributions = lambda now_s: "abc", a.contributions
    assert schedule.awaited(EVERY, 0) == ""
    a.contribute(torch.zeros(VALUES), 3 * EVERY)
    b.contribute(torch.zeros(VALUES), EVERY)
    assert [schedule.awaited(EVERY, now_s) for now_s in (1, 3, 6)] == ["c"] * 3
    assert [schedule.take_waits_s() for _ in range(2)] == [{"c": 5}, {}]


def test_progress_under_a_time_limit_never_shows_more_than_the_limit():
    replica, schedule = scheduled("a", limit_s=LIMIT_S)
    replica.contribute(torch.zeros(VALUES), GOAL + 1, spent_s=2 * LIMIT_S)
    whole = duration_text(LIMIT_S)
    assert f"after {whole} of {whole}: `a` {GOAL + 1}, `b` 0" in schedule.progress_line()
