"""How long each site's work took to reach the others, in logs small enough to follow by hand."""

from p2pgan.inspect.vectors._parts import Delay, spread_of, spread_text
from p2pgan.record.schema import RoundFinished, RunStarted, VectorMixed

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
