"""Who is named as out of line, and when."""

import math

import pytest

from p2pgan.protocol.suspicions import Steps, Suspicions


def news_of(arrivals):
    """Returns the place and the content of each piece of news. An `x` is out of line."""
    suspicions = Suspicions(leaves_out=True)
    news = (
        suspicions.note("B", place, "distance" if one == "x" else None)
        for place, one in enumerate(arrivals)
    )
    return [(one.round, one.is_out, one.is_left_out) for one in news if one]


@pytest.mark.parametrize(
    ("arrivals", "news"),
    [
        (("xx" + "." * 16) * 5, []),
        ("xxxxxxxx", [(2, True, True)]),
        ("x.x.x.x.x.", [(6, True, True)]),
        ("xx....xx....x", [(7, True, True)]),
        ("xxx" + "." * 17, [(2, True, True), (19, False, False)]),
        ("x" * 50 + "." * 25, [(2, True, True), (74, False, False)]),
    ],
    ids=["accidents", "broken", "every other time", "relapsing", "mended", "mended after long"],
)
def test_a_member_is_named_once_and_cleared_when_it_has_been_in_line_for_a_while(arrivals, news):
    assert news_of(arrivals) == news


@pytest.mark.parametrize(
    ("step", "is_named"),
    [((4.0, 8), False), ((6.0, 8), True), ((30.0, 80), False), ((math.inf, 80), True)],
    ids=["long", "too long", "of more iterations", "unrelated"],
)
def test_steps_are_compared_with_the_others_and_no_one_is_left_out(step, is_named):
    steps, usual = Steps(), {"A": (1.0, 8), "B": (0.9, 8), "idle": (0.0, 8)}
    news = [one for round_ in range(5) for one in steps.note(usual | {"C": step}, round_)]
    assert [(one.peer, one.is_out, one.is_left_out) for one in news] == [
        ("C", True, False)
    ] * is_named


def test_a_single_member_has_nothing_to_be_compared_with():
    steps = Steps()
    assert not any(steps.note({"A": (1e6, 1)}, round_) for round_ in range(5))


def test_one_strike_makes_a_suspect_until_the_next_good_arrival_even_after_a_restart():
    before, after = Suspicions(leaves_out=True), Suspicions(leaves_out=True)
    news = [before.note(peer, 7, "norm") for peer in "BCCC"]
    assert (news[-1].peer, news[-1].reason) == ("C", "norm")
    after.recall(before.strikes, before.named)
    assert (after.suspects, after.named) == ({"B", "C"}, ["C"])
    after.note("B", 8, None)
    assert (after.suspects, after.strikes["B"]) == ({"C"}, 0.875)


@pytest.mark.parametrize(
    ("step", "is_named"), [((2.4, 1), False), ((2.5, 1), True), ((4.9, 2), False)]
)
def test_steps_that_come_one_by_one_are_compared_with_the_latest_finite_ones(step, is_named):
    steps = Steps(is_defended=True)
    for usual in (9.0, 0.5, 0.0, math.inf):
        steps.note({"A": (usual, 1)}, 0)
    news = [one for round_ in range(3) for one in steps.note({"C": step}, round_)]
    said = [(one.round, one.reason, one.is_left_out) for one in news]
    assert said == [(2, "distance", True)] * is_named
