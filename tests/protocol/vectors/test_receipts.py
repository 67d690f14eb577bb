"""Which numbers have come: against a plain set."""

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.protocol.vectors.receipts import OVERTAKEN, REPEATED, SPAN, Decisions, Met, Window

numbers = st.one_of(
    st.integers(0, 40),
    st.integers(SPAN - 5, SPAN + 40),
    st.integers(2 * SPAN, 2 * SPAN + 5),
    st.just(10**19),
)


@given(st.lists(numbers, max_size=60))
def test_a_window_says_what_a_set_would(asked: list[int]) -> None:
    window, met, latest = Window("B.1."), {0}, 0
    for number in asked:
        expected = ""
        if number in met or number <= latest - SPAN:
            expected = REPEATED
        elif number < latest:
            expected = OVERTAKEN
        assert window.has(number) == (expected == REPEATED)
        assert window.meet(number) == expected
        met.add(number)
        latest = max(latest, number)
        assert window.latest == latest
        assert window._met < 1 << SPAN
    kept = msgspec.msgpack.encode(window.met)
    assert Window.of(msgspec.msgpack.decode(kept, type=Met)) == window


LIFE = "B.01234567."


def test_nothing_is_decided_at_first() -> None:
    assert Decisions().of("B", LIFE, 1) is None


def test_the_latest_answers_are_given_again() -> None:
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "busy")
    decisions.decide("B", LIFE, 5, "")
    assert decisions.of("B", LIFE, 3) == "busy"
    assert decisions.of("B", LIFE, 5) == ""
    assert decisions.of("B", LIFE, 4) == REPEATED
    assert decisions.of("B", LIFE, 6) is None
    assert decisions.of("C", LIFE, 5) is None


def test_what_was_accepted_stays_so_when_a_later_one_is_refused() -> None:
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "")
    decisions.decide("B", LIFE, 7, "digest")
    assert decisions.of("B", LIFE, 3) == ""
    assert decisions.of("B", LIFE, 7) == "digest"


def test_a_new_life_begins_anew() -> None:
    decisions = Decisions()
    decisions.decide("B", LIFE, 3, "")
    assert decisions.of("B", "B.other.", 3) is None
    decisions.decide("B", "B.other.", 1, "busy")
    assert decisions.of("B", "B.other.", 1) == "busy"
    assert decisions.of("B", LIFE, 3) is None
