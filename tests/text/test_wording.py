"""Names and numbers as shown."""

import math
import random
import re
from datetime import UTC, datetime, time, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.files import natural
from p2pgan.record.order import RecordClock
from p2pgan.record.schema import PeerJoined, Record, RunStarted
from p2pgan.text.escaping import printable
from p2pgan.text.wording import (
    bytes_text,
    count_text,
    duration_text,
    figure_text,
    left_text,
    like,
    number_text,
)


def test_numbers_in_names_are_numbers():
    names = ["n10", "n2", "n1", "server", "", "n1a", "7", "n2-3", "n2-11", "n²"]
    assert sorted(names, key=natural) == [
        "", "7", "n1", "n1a", "n2", "n2-3", "n2-11", "n10", "n²", "server",
    ]  # fmt: skip


@given(names=st.lists(st.text()))
def test_any_names_can_be_sorted(names):
    assert sorted(sorted(names, key=natural)) == sorted(names)


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0 B"), (999, "999 B"), (1500, "1.5 kB"), (10**6, "1.0 MB"), (4 * 10**12, "4000.0 GB")],
)
def test_sizes(size, text):
    assert bytes_text(size) == text


def test_rounding_carries_into_the_next_unit():
    assert duration_text(179.7) == "2 min 59 s"
    assert left_text(3590) == "1 h 0 min"
    assert bytes_text(999_960) == "1.0 MB"
    rng = random.Random(0)
    for _ in range(2000):
        time_s = 60 * rng.randint(3, 3000) - rng.choice([1, 30]) * rng.random()
        assert not re.search(
            r"\b(60 s|60 min|24 h)", f"{duration_text(time_s)} {left_text(time_s)}"
        )
        size = 1000 ** rng.randint(1, 3) * (1 - rng.random() / 1000)
        assert float(bytes_text(size).split()[0]) < 1000


@pytest.mark.parametrize(
    ("value", "text"),
    [(None, "-"), (math.nan, "-"), (math.inf, "-"), (-math.inf, "-"), (3, "3"), (1 / 3, "0.3333")],
)
def test_numbers(value, text):
    assert number_text(value) == text


@given(text=st.text(st.characters()))
def test_nothing_reaches_the_terminal_that_it_would_obey(text):
    assert printable(text).isprintable()
    assert printable(printable(text)) == printable(text)


def test_what_can_be_printed_is_left_alone():
    assert printable("Knöten 2 → 3") == "Knöten 2 → 3"
    assert printable("\x1b[31mred\n") == "\\x1b[31mred\\n"


def test_counts_agree_with_their_nouns():
    assert [count_text(n, "node") for n in (0, 1, 2)] == ["0 nodes", "1 node", "2 nodes"]


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (1302.6, "1,303"),
        (41.26, "41.3"),
        (5.906, "5.91"),
        (0.81, "0.810"),
        (0.00123456, "0.00123"),
        (0, "0"),
        (math.nan, "–"),
        (None, "–"),
    ],
)
def test_figures_have_three_digits(value, text):
    assert figure_text(value) == text


def test_a_deviation_has_the_digits_of_its_mean():
    assert [like(0.2075, told) for told in ("306", "5.91", "0.421")] == ["0", "0.21", "0.207"]


@pytest.mark.parametrize(
    ("duration_s", "text"),
    [(8.24, "8.2 s"), (200, "3 min 20 s"), (7500, "2 h 5 min"), (180_000, "2 d 2 h")],
)
def test_durations_have_two_units(duration_s, text):
    assert duration_text(duration_s) == text


BEGIN = datetime(2031, 1, 1, 23, 59, 58, 500_000, tzinfo=UTC)


def record(after_s, body):
    return Record(
        schema="1.0", kind="run_started" * isinstance(body, RunStarted), run="", node="", seq=0,
        wall=BEGIN + timedelta(seconds=after_s), time_s=100 * after_s, clock=0, body=body,
    )  # fmt: skip


def test_the_time_of_day():
    clock, late = RecordClock(), record(2.0, PeerJoined(peer="a"))
    clock.see(record(0.0, RunStarted(config={}, versions={})))
    clock.see(late)
    assert (clock.text(late), clock.since_s(late)) == ("00:00:00.500", 2.0)
    assert clock.on_first_day(time(1)) == datetime(2031, 1, 1, 1, tzinfo=UTC)


def test_virtual_seconds():
    clock, late = RecordClock(), record(2.0, PeerJoined(peer="a"))
    clock.see(record(0.0, RunStarted(config={}, versions={}, time="virtual")))
    clock.see(late)
    assert (clock.text(late).strip(), clock.since_s(late)) == ("200.000 s", 200.0)
