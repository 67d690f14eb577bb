"""Rows join in one way, whatever the order; the digest follows."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.protocol import instructions as do
from p2pgan.protocol.membership.table import (
    MAX_FACTOR,
    MAX_MEMBERS,
    SUSPICION_TIMER,
    MemberTable,
    SuspicionDeadlines,
    joined,
    least_s,
    remaining_s,
)
from p2pgan.protocol.messages import MAX_DOUBTERS, Member
from p2pgan.protocol.settings import PRESETS
from tests.protocol.membership.party import Party, ring


def rows(node="n"):
    few = st.sampled_from
    return st.builds(
        Member,
        node=st.just(node),
        boot=few(["", "a", "b"]),
        address=few(["", "tcp://x:1", "tcp://y:2"]),
        incarnation=st.integers(0, 2),
        since=st.integers(0, 2),
        state=few(["alive", "suspect", "dead", "left"]),
        by=st.lists(few("pqrstu"), max_size=MAX_DOUBTERS).map(tuple),
    )


def clean(row):
    return joined(row, row)


@given(rows(), rows(), rows())
def test_rows_join_in_any_order_and_grouping(a, b, c):
    """As everybody writes them; so tables that have heard the same are the same."""
    a, b, c = clean(a), clean(b), clean(c)
    assert clean(a) == a
    assert joined(a, b) == joined(b, a)
    assert joined(joined(a, b), c) == joined(a, joined(b, c))
    assert joined(joined(a, b), b) == joined(a, b)


def test_a_higher_incarnation_outbids_any_state():
    dead = Member(node="n", boot="a", address="tcp://x:1", incarnation=3, state="dead")
    alive = Member(node="n", boot="b", incarnation=4)
    assert joined(dead, alive) == alive


def test_within_an_incarnation_states_only_go_on_and_nothing_known_is_lost():
    alive = Member(node="n", boot="a", address="tcp://x:1")
    for state in ("suspect", "dead", "left"):
        after = joined(alive, Member(node="n", state=state))
        assert (after.state, after.boot, after.address) == (state, "a", "tcp://x:1")
        assert joined(after, alive) == after


def test_those_who_suspect_are_counted_once_and_the_dead_have_none():
    def suspect(*by):
        return Member(node="n", state="suspect", by=by)

    assert joined(suspect("a", "b"), suspect("b")).by == ("a", "b")
    assert joined(suspect("c", "d"), suspect("a", "b")).by == ("a", "b", "c")
    assert joined(suspect("a"), Member(node="n", state="dead")).by == ()


@pytest.mark.slow
@given(st.lists(st.sampled_from("abc").flatmap(rows)))
def test_the_digest_and_the_counts_follow_every_row(given_rows):
    table = MemberTable([])
    for row in given_rows:
        table.put(row)
        table.validate_all()
    assert [row.node for row in table.rows()] == sorted({row.node for row in given_rows})
    assert len(table) == len(table.rows()) <= MAX_MEMBERS


def test_tables_that_differ_have_other_digests():
    one, other = MemberTable([Member(node="a")]), MemberTable([Member(node="a", incarnation=1)])
    assert one.digest != other.digest
    other.put(Member(node="a"))
    assert one.digest == other.digest


@pytest.mark.parametrize(
    ("confirmations", "expected", "elapsed_s", "left_s"),
    [
        (0, 3, 0.0, 30.0),
        (1, 3, 2.0, 14.0),
        (2, 3, 3.0, 4.81),
        (3, 3, 4.0, -2.0),
        (4, 3, 5.0, -3.0),
        (5, 3, 10.0, -8.0),
    ],
)
def test_memberlists_own_table(confirmations, expected, elapsed_s, left_s):
    """Of `suspicion_test.go`, where min is 2 s and max 30 s; ours is in the same proportion."""
    min_s, max_s = 2.0, 30.0
    ours_min_s = max_s / MAX_FACTOR
    scale = (max_s - ours_min_s) / (max_s - min_s)
    theirs_s = elapsed_s + left_s
    ours_s = remaining_s(confirmations, expected, 0.0, ours_min_s)
    assert ours_s == pytest.approx(max_s - scale * (max_s - theirs_s), abs=0.01)
    assert remaining_s(confirmations, expected, elapsed_s, ours_min_s) == pytest.approx(
        max(0.0, ours_s - elapsed_s)
    )


def test_the_shortest_time_grows_with_the_logarithm_of_the_members():
    """memberlist's `suspicionTimeout`, with its multiplier of 3."""
    times = [least_s(PRESETS["local"], count) for count in (1, 10, 100, 1000)]
    assert times == pytest.approx([3.0, 3.0, 6.0, 9.0])


def test_where_nobody_can_confirm_the_shortest_time_is_enough():
    assert remaining_s(0, 0, 1.0, 3.0) == 2.0
    assert remaining_s(0, 1, 1.0, 3.0) == 17.0
    assert remaining_s(1, 1, 1.0, 3.0) == 2.0


@pytest.fixture
def core():
    return Party(ring(3)).nodes["n000"].core


def test_confirmations_shorten_what_is_left(core):
    suspicions = SuspicionDeadlines(core, PRESETS["local"])
    suspicions.begin("x")
    suspicions.weigh("x", doubters=1, around=8, members=8)
    assert core.take() == [do.SetTimer(name=SUSPICION_TIMER, at_s=18.0)]
    core.now = 1.0
    suspicions.weigh("x", doubters=3, around=8, members=8)
    assert core.take() == [do.SetTimer(name=SUSPICION_TIMER, at_s=3.0)]
    core.now = 3.0
    assert suspicions.take() == ["x"]


def test_a_suspicion_ends(core):
    suspicions = SuspicionDeadlines(core, PRESETS["local"])
    suspicions.begin("x")
    suspicions.weigh("x", doubters=1, around=1, members=8)
    suspicions.validate("x")
    suspicions.end("x")
    suspicions.end("x")
    assert not suspicions.has("x")
    assert core.take()[-1] == do.CancelTimer(name=SUSPICION_TIMER)
