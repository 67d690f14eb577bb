"""Every vector has one fate, whatever its two ends say of it and in which order."""

from datetime import UTC, datetime
from itertools import chain, permutations

import pytest

from p2pgan.record import schema
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    Record,
    VectorDropped,
    VectorMixed,
    VectorReceived,
    VectorSent,
    kind_of,
)
from p2pgan.views.vectors.accounts import GIVEN_UP_MAX, Drop, OpenVectors, TransferAccounts
from p2pgan.views.vectors.exchanges import VectorTally
from tests.views.moves import record
from tools.reliability.kill_swaps import holders

COMMON = {"round": 3, "nets": ["G"], "exchange": "a.1.7"}

SENT = "a", VectorSent(peer="b", bytes=4, **COMMON)
TAKEN = "b", VectorReceived(peer="a", bytes=4, **COMMON)
MIXED = "b", VectorMixed(peer="a", **COMMON)


def drop(node, reason):
    return node, VectorDropped(peer="b" if node == "a" else "a", reason=reason, **COMMON)


def counted(steps):
    """What comes of these records, whatever their times."""
    tally = VectorTally()
    for seq, (node, body) in enumerate(steps):
        tally.add(numbered(node, body, seq))
    return tally


def numbered(node, body, seq=0):
    return Record(
        schema="1.0", kind=kind_of(type(body)), run="r", node=node, seq=seq,
        wall=datetime(2031, 1, 1, tzinfo=UTC), time_s=0.0, clock=0, body=body,
    )  # fmt: skip


def in_any_order(first, second):
    """All ways to merge the logs of two nodes, each of which keeps its own order."""
    marks = [0] * len(first) + [1] * len(second)
    for order in sorted(set(permutations(marks))):
        logs = iter(first), iter(second)
        yield [next(logs[mark]) for mark in order]


@pytest.mark.parametrize(
    ("of_the_sender", "of_the_receiver", "fate"),
    [
        ([SENT], [TAKEN, MIXED], "mixed"),
        ([SENT], [TAKEN, drop("b", "superseded")], "discarded"),
        ([SENT], [TAKEN, drop("b", "repeated"), MIXED], "mixed"),
        ([SENT], [TAKEN, MIXED, drop("b", "repeated")], "mixed"),
        ([SENT, drop("a", "peer_lost")], [TAKEN, MIXED], "mixed"),
        ([SENT, drop("a", "repeated")], [TAKEN, drop("b", "repeated"), MIXED], "mixed"),
        ([SENT, drop("a", "peer_lost")], [TAKEN, drop("b", "finished")], "discarded"),
        ([SENT, drop("a", "busy")], [drop("b", "busy")], "dropped"),
        ([SENT, drop("a", "busy")], [drop("b", "busy"), drop("b", "repeated")], "dropped"),
        ([SENT, drop("a", "peer_lost")], [], "dropped"),
        ([SENT], [drop("b", "detached")], "dropped"),
        ([SENT], [], "on_way"),
        ([SENT], [TAKEN], "held"),
    ],
)  # fmt: skip
def test_a_vector_has_one_fate(of_the_sender, of_the_receiver, fate):
    for steps in in_any_order(of_the_sender, of_the_receiver):
        (edge,) = counted(steps).edges()
        assert edge.sent == 1
        assert getattr(edge, fate) == 1, (fate, steps)
        assert edge.is_balanced
        ends = edge.mixed + edge.discarded + edge.dropped + edge.on_way + edge.held
        assert ends == 1, steps


def test_what_is_mixed_twice_does_not_add_up():
    tally = counted([SENT, TAKEN, MIXED, MIXED])
    assert [(edge.sender, edge.receiver) for edge in tally.unbalanced()] == [("a", "b")]
    assert counted([SENT, TAKEN, MIXED]).unbalanced() == []
    assert counted([TAKEN, MIXED]).unbalanced() == [], "the log of the sender is not here"


def test_copies_are_counted_apart():
    assert counted([SENT, TAKEN, MIXED, drop("b", "repeated")]).copies == 1
    assert counted([SENT, drop("b", "busy"), drop("b", "repeated")]).copies == 1


BEGIN = lambda node: (node, NodeStarted())  # noqa: E731
END = lambda node: (  # noqa: E731
    node,
    NodeStopped(reason="finished", iterations=1, rounds=1),
)


@pytest.mark.parametrize(
    ("steps", "where"),
    [
        ([BEGIN("a"), BEGIN("b"), SENT, END("b")], "on_way"),
        ([BEGIN("a"), BEGIN("b"), SENT, BEGIN("a"), END("a"), END("b")], "on_way"),
        ([BEGIN("a"), BEGIN("b"), SENT, TAKEN, END("a")], "held"),
        ([BEGIN("a"), BEGIN("b"), SENT, TAKEN, BEGIN("b"), END("b"), END("a")], "held"),
        ([BEGIN("a"), SENT, END("a")], "elsewhere"),
        ([BEGIN("a"), BEGIN("b"), SENT, END("a"), END("b")], "unaccounted"),
        ([BEGIN("a"), BEGIN("b"), SENT, TAKEN, END("a"), END("b")], "unaccounted"),
        ([BEGIN("a"), TAKEN, MIXED, END("a")], "unsent"),
        ([BEGIN("b"), TAKEN, MIXED, END("b")], None),
    ],
)
def test_what_has_no_end_is_told_by_its_cause(steps, where):
    """Whether somebody has died with it, or its log is not here; else the mistake is ours."""
    loose = counted(steps).loose()
    found = {name: getattr(loose, name) for name in OpenVectors.__struct_fields__}
    assert {name for name, vectors in found.items() if vectors} == {where} - {None}
    if where is not None:
        (one,) = found[where]
        assert (one.exchange, one.sender, one.receiver, one.round) == ("a.1.7", "a", "b", 3)


def test_memory_is_bounded_by_what_is_on_its_way():
    """Of vectors that were given up, as many are remembered as receivers still take."""
    accounts = TransferAccounts()
    for number in range(3 * GIVEN_UP_MAX):
        fields = {
            "peer": "b",
            "round": 1,
            "nets": ["G"],
            "exchange": f"a.1.{number}",
        }
        accounts.sent("a", VectorSent(bytes=1, **fields))
        if number % 2:
            accounts.received("b", VectorReceived(**{**fields, "peer": "a"}, bytes=1))
            accounts.used("b", VectorMixed(**{**fields, "peer": "a"}))
        else:
            assert (
                accounts.dropped("a", VectorDropped(reason="peer_lost", **fields)) is Drop.GIVEN_UP
            )
    assert len(accounts._open) == GIVEN_UP_MAX
    assert not list(chain(*(getattr(accounts.loose({"a", "b"}), n) for n in ("on_way", "held"))))


def told(kind, origin, **fields):
    about = {"peer": "x", "round": 1, "nets": ["D"], "exchange": "x.1", "purpose": "swap"}
    return kind(origin=origin, **about, **fields)


def test_a_node_holds_what_it_has_taken_last():
    records = [
        record("a", told(schema.VectorSent, "a.1", bytes=4)),
        record("b", told(schema.VectorSent, "b.1", bytes=4)),
        record("a", told(schema.VectorMixed, "b.1")),
        record("b", told(schema.VectorMixed, "a.1")),
        record("a", told(schema.VectorSent, "b.1", bytes=4)),
    ]
    assert holders(records) == {"a": "b.1", "b": "a.1"}
    returned = record("a", told(schema.VectorReturned, "a.1"))
    assert holders([*records, returned])["a"] == "a.1"


def test_a_new_start_is_a_new_discriminator():
    records = [
        record("a", told(schema.VectorMixed, "b.1")),
        record("a", schema.NodeStarted()),
        record("a", told(schema.VectorSent, "a.2", bytes=4)),
    ]
    assert holders(records) == {"a": "a.2"}
