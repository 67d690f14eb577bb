"""How long each site's work took to reach the others, in logs small enough to follow by hand."""

import pytest

from p2pgan.errors import RecordError
from p2pgan.inspect.vectors._parts import Delay, delay_texts, spread_of, spread_text
from p2pgan.record.schema import (
    CheckpointRestored,
    CheckpointSaved,
    NodeStarted,
    RoundFinished,
    RunStarted,
    VectorMixed,
)

BEGUN = "", RunStarted(config={"nodes": 2, "model": "parts-8-x2"}, versions={})


def trained(node, round_, part):
    return node, RoundFinished(round=round_, iterations=10 * round_, parts={part: 10 * round_})


def took(node, peer, **fields):
    return node, VectorMixed(peer=peer, round=1, exchange="x", **{"nets": ["G"], **fields})


def test_a_newer_part_brings_all_earlier_rounds(write, tmp_path):
    lines = [BEGUN, trained("a", 1, "a"), trained("b", 1, "b"), trained("a", 2, "a")]
    lines += [took("b", "a", parts={"a": 30}), trained("a", 3, "a"), trained("a", 4, "a")]
    write(log := tmp_path / "events.jsonl", lines)
    spread = spread_of(log, range(1, 9))
    delay = Delay(median_rounds=2, longest_rounds=3, median_s=1, longest_s=3)
    assert spread.delays == {"a": delay, "b": None}
    assert spread.lacking == {"a": ["b"], "b": ["a"]}
    assert spread_of(log, range(1, 4)).lacking["a"] == []


def test_a_swapped_part_arrives_with_its_swap(write, tmp_path):
    swaps = [took(*pair, nets=["D"], purpose="swap") for pair in ("ab", "ba")]
    lines = [BEGUN, *swaps, trained("a", 1, "a"), trained("b", 1, "b")]
    write(log := tmp_path / "events.jsonl", [*lines, trained("a", 2, "b"), trained("b", 2, "a")])
    spread = spread_of(log, range(1, 2))
    assert [delay.longest_rounds for delay in spread.delays.values()] == [1, 1]
    assert spread.held == {"a": {"a": 10, "b": 20}, "b": {"b": 10, "a": 20}}


def test_the_log_of_one_daemon_shows_its_parts_and_says_what_is_missing(write, tmp_path):
    lines = [BEGUN, took("a", "b", parts={"b": 70}), trained("a", 1, "a")]
    write(log := tmp_path / "events.jsonl", lines)
    text = spread_text(spread_of(log, range(1, 9)))
    assert "a  10  70" in text
    assert "1 of the 2 sites" in text


@pytest.mark.parametrize(
    ("restored", "held"),
    [([("a", CheckpointRestored(path="x", iterations=10))], {"a": 10}), ([], {})],
)
def test_a_restart_keeps_only_the_parts_of_its_checkpoint(write, tmp_path, restored, held):
    lines = [BEGUN, trained("a", 1, "a"), ("a", CheckpointSaved(path="x", iterations=10))]
    lines += [took("a", "b", parts={"b": 70}), trained("a", 2, "a"), *restored]
    write(log := tmp_path / "events.jsonl", [*lines, ("a", NodeStarted())])
    assert spread_of(log, range(1, 9)).held == {"a": held}


def test_rounds_that_a_restart_has_undone_do_not_count(write, tmp_path):
    rounds = [trained("a", round_, "a") for round_ in (1, 2, 3, 2)]
    write(log := tmp_path / "events.jsonl", [BEGUN, *rounds])
    assert spread_of(log, range(1, 9)).last_round == 2
    with pytest.raises(RecordError, match="round 3"):
        spread_of(log, range(3, 9))


def test_the_median_delay_is_told_before_the_longest():
    delay = Delay(median_rounds=1, longest_rounds=3, median_s=0.5, longest_s=7)
    assert delay_texts(delay) == ("1 round (0.5 s)", "3 rounds (7.0 s)")
    assert delay_texts(None) == ("-", "-")
