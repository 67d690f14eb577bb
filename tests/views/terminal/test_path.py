"""One vector from its sender to its end, on the run of `conftest.py`."""

from typing import Any

import pytest

from p2pgan.errors import RecordError
from p2pgan.record.schema import VectorDropped
from p2pgan.views.terminal.path import way_of, way_text


def test_a_vector_that_was_mixed(run):
    way = way_of(run, "a2")
    assert (way.sender, way.receiver, way.fate, way.reason) == ("a", "b", "mixed", None)
    assert [(step.node, step.after_s, step.told) for step in way.steps] == [
        ("a", 0, "sent G+D to `b`, 100 B"),
        ("b", 1, "received G+D from `a`"),
        ("b", 2, "mixed G+D of `a`, 2 rounds old"),
    ]
    assert way_text(way, {}).splitlines() == [
        "a2, from `a` to `b`",
        "mixed by `b`",
        "",
        "07:08:27.000    +0.000 s  a     sent G+D to `b`, 100 B",
        "07:08:28.000    +1.000 s  b     received G+D from `a`",
        "07:08:29.000    +2.000 s  b     mixed G+D of `a`, 2 rounds old",
    ]


@pytest.mark.parametrize(
    ("exchange", "fate", "reason", "told"),
    [
        ("b1", "discarded", "too old", "received by `c`, but discarded"),
        ("c2", "dropped", "link is down", "never accepted by `a`"),
        ("b2", "on_way", None, "still in flight"),
    ],
)
def test_a_vector_that_was_not(run, exchange, fate, reason, told):
    way = way_of(run, exchange)
    assert (way.fate, way.reason, way.disagreed) == (fate, reason, False)
    text = way_text(way, {"too old": "it took too long"})
    assert told in text
    assert ("reason: too old: it took too long" in text) == (reason == "too old")


def test_both_ends_may_disagree(run, write):
    """The receiver's word counts, and the reader hears of it."""
    lost = VectorDropped(peer="b", round=2, nets=["G", "D"], exchange="a2", reason="peer_lost")
    write(run.node_events("a"), [("a", lost)])
    way = way_of(run, "a2")
    assert (way.fate, way.reason, way.disagreed) == ("mixed", None, True)
    assert "`a` logged it as dropped" in way_text(way, {})


def test_what_is_not_recorded_one_by_one_was_refused(run, write):
    fields: dict[str, Any] = {"round": 1, "nets": [], "exchange": "w.1.7", "purpose": "feedback"}
    refused = VectorDropped(peer="w", reason="positions", **fields)
    write(run.node_events("hub"), [("hub", refused)])
    way = way_of(run, "w.1.7")
    assert (way.sender, way.receiver, way.fate, way.reason) == ("w", "hub", "refused", "positions")


def test_an_unknown_id_is_an_error_with_the_nearest(run):
    with pytest.raises(RecordError, match=r"got `b3` - at EXCHANGE \(hint: did you mean `b1`\?"):
        way_of(run, "b3")
    with pytest.raises(RecordError, match=r"\(hint: list ids with `p2pgan logs tail "):
        way_of(run, "x")
