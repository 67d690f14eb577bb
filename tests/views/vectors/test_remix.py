"""Vectors that follow a log: what each node holds is worked out by hand."""

import sys
from itertools import pairwise

import numpy as np
import pytest

from p2pgan.record.schema import (
    CheckpointRestored,
    CheckpointSaved,
    NodeStarted,
    VectorDropped,
    VectorReturned,
)
from p2pgan.types import COORDINATOR, NETS
from p2pgan.views.vectors.remix import Lineage, MixingMode, Remix, as_long
from tests.views.moves import finished, mixed, record, sent

START = {"a": 0.0, "b": 8.0, "c": 16.0, COORDINATOR: 0.0}


def follow(records, first=1, **course):
    """One number a node; a round of training adds 100."""
    remix = Remix(
        MixingMode(nets=NETS, **course),
        start=lambda node: np.array([START[node]]),
        train=lambda node, vector: vector + 100,
        first=first,
    )
    for one in records:
        remix.add(one)
    return remix


def holds(remix, node):
    (value,) = remix.held(node).tolist()
    return float(value)


def test_what_is_mixed_is_what_its_sender_had_when_it_sent_it():
    """`b` has trained two rounds more by the time that `a` mixes."""
    records = [sent("b>a", 1), finished("b", 1), finished("b", 2), finished("b", 3)]
    remix = follow([*records, mixed("b>a", 1, 0.5)])
    assert (holds(remix, "a"), holds(remix, "b")) == (104, 308)


def test_all_that_is_mixed_in_a_round_is_one_mean():
    """A third each, whatever comes first; one after the other it would be 2/9 and 1/3."""
    records = [sent("b>a", 1), sent("c>a", 1)]
    third = 1 / 3
    remix = follow([*records, mixed("b>a", 1, third), mixed("c>a", 1, third)])
    assert holds(remix, "a") == pytest.approx(108)


@pytest.mark.parametrize(("is_lockstep", "expected"), [(True, 104), (False, 102)])
def test_in_lockstep_all_send_at_one_instant(is_lockstep, expected):
    """Records of a round come one vector after the other there."""
    records = [sent("a>b", 1), mixed("a>b", 1, 0.5), sent("b>a", 1), mixed("b>a", 1, 0.5)]
    assert holds(follow(records, is_lockstep=is_lockstep), "a") == expected


def test_a_pair_is_mixed_by_the_difference_from_what_was_sent():
    """`a` has trained since it asked, and keeps all of that."""
    records = [
        finished("a", 1),
        sent("a>b", 1, purpose="pair"),
        sent("b>a", 1, purpose="answer"),
        finished("a", 2),
        mixed("b>a", 1, 0.5, late=2, purpose="answer", base="a>b 1"),
    ]
    assert holds(follow(records), "a") == 100 + 200 + (108 - 100) / 2


def test_what_comes_back_is_what_was_sent():
    """Its sender has mixed and trained meanwhile."""
    refused = VectorDropped(
        peer="a", round=1, nets=["G", "D"], exchange="a>b 1", purpose="mass", reason="busy"
    )
    back = VectorReturned(
        peer="b", round=1, nets=["G", "D"], exchange="a>b 1", weight=0.25, staleness_rounds=1
    )
    records = [sent("a>b", 1, purpose="mass"), record("b", refused), finished("a", 1)]
    assert holds(follow([*records, record("a", back)]), "a") == 200 - 0.25 * 100


def test_who_starts_again_goes_on_from_its_checkpoint():
    saved = [record("a", CheckpointSaved(path="x", iterations=10 * n)) for n in range(4)]
    restored = record("a", CheckpointRestored(path="x", iterations=20))
    started = record("a", NodeStarted())
    life = [started, finished("a", 1), saved[1], finished("a", 2), saved[2], finished("a", 3)]
    assert holds(follow([*life, restored, started]), "a") == 200
    again = [restored, started, finished("a", 3), restored, started]
    assert holds(follow([*life, *again]), "a") == 200, "as often as it likes"
    assert holds(follow([*life, started]), "a") == 0, "or from the beginning, if it has none"


def test_a_checkpoint_that_is_not_on_record_was_the_last_thing_that_a_node_did():
    life = [record("a", NodeStarted()), finished("a", 1)]
    restored = record("a", CheckpointRestored(path="x", iterations=10))
    assert holds(follow([*life, restored, record("a", NodeStarted())]), "a") == 100


def test_a_newcomer_begins_with_a_gift_and_has_not_trained_it():
    records = [finished("b", 1), finished("b", 2), sent("b>a", 2, purpose="gift")]
    remix = follow([*records, mixed("b>a", 2, 1.0, purpose="gift"), finished("a", 3)])
    assert holds(remix, "a") == 8 + 300


def test_what_was_before_the_first_round_does_not_count():
    """`b` counts as what it held at the start, `a` mixes nothing before."""
    before = [sent("c>a", 1), mixed("c>a", 1, 0.5), sent("b>a", 1)]
    remix = follow([*before, mixed("b>a", 1, 0.5, late=1)], first=2)
    assert holds(remix, "a") == (100 + 8) / 2


def test_workers_train_what_their_coordinator_has():
    """Before its first mean that is what they have themselves."""
    model, update = f"{COORDINATOR}>a", f"a>{COORDINATOR}"
    records = [
        *(sent(model, 1, purpose="model"), mixed(model, 1, 1.0, purpose="model")),
        *(sent(update, 1, purpose="update"), sent(f"b>{COORDINATOR}", 1, purpose="update")),
        mixed(update, 1, 0.75),
        mixed(f"b>{COORDINATOR}", 1, 0.25),
        *(sent(model, 2, purpose="model"), mixed(model, 2, 1.0, purpose="model")),
        finished("a", 2),
    ]
    remix = follow(records, is_federated=True)
    assert holds(remix, COORDINATOR) == 102
    assert holds(remix, "a") == 202


def test_a_vector_that_nobody_has_sent_is_counted():
    remix = follow([finished("b", 1), mixed("b>a", 1, 0.5)])
    assert remix.unknown == 1
    assert holds(remix, "a") == 104


def test_other_networks_are_passed_over():
    remix = follow([sent("b>a", 1, nets=["G"]), mixed("b>a", 1, 0.5, nets=["G"])])
    assert (holds(remix, "a"), remix.unknown) == (0, 0)


def test_vectors_grow_with_the_nodes():
    vector = np.array([1.0, 2.0])
    assert as_long(vector, 4).tolist() == [1, 2, 0, 0]
    assert as_long(vector, 1) is vector


def chain(rounds, nodes="abc"):
    """In every round each node sends to the next, which takes half of it; the first hears nobody.

    `W` has halves on the diagonal and below it, and a 1 at the top.
    """
    for round_ in range(1, rounds + 1):
        for sender, receiver in pairwise(nodes):
            yield sent(f"{sender}>{receiver}", round_)
            yield mixed(f"{sender}>{receiver}", round_, 0.5)
        yield from (finished(node, round_) for node in nodes)


W = np.array([[1, 0, 0], [0.5, 0.5, 0], [0, 0.5, 0.5]])


def lineage_of(records, window=None, expected=3, **course):
    lineage = Lineage(MixingMode(nets=NETS, **course), window or range(1, sys.maxsize), expected)
    for one in records:
        lineage.add(one)
    return lineage


@pytest.mark.parametrize(
    ("window", "rounds"), [(range(1, sys.maxsize), 5), (range(1, 4), 3), (range(3, 5), 2)]
)
def test_the_matrix_is_the_product_of_all_rounds(window, rounds):
    lineage = lineage_of(chain(5), window, is_lockstep=True)
    np.testing.assert_allclose(lineage.matrix(), np.linalg.matrix_power(W, rounds), atol=1e-15)
    assert lineage.last_round == min(window.stop - 1, 5)


def test_matrices_of_the_first_rounds_are_kept():
    lineage = lineage_of(chain(5), is_lockstep=True)
    for rounds in (1, 2, 4):
        expected = np.linalg.matrix_power(W, rounds)
        np.testing.assert_allclose(lineage.matrix(rounds), expected, atol=1e-15)


def test_training_is_mixed_from_the_round_on_in_which_it_was_made():
    lineage = lineage_of(chain(2), is_lockstep=True)
    np.testing.assert_allclose(lineage.training(), W @ W + W, atol=1e-15)


def test_reach_is_told_in_rounds_of_those_who_hear():
    """Nobody hears `c`, and `a` hears nobody."""
    assert lineage_of(chain(5), is_lockstep=True).reach() == {"a": 2, "b": None, "c": None}


def test_who_has_stopped_is_not_waited_for():
    """`c` trains one round, hears nothing, and is gone before `a` could have reached it."""

    def records():
        yield finished("c", 1)
        yield from chain(4, "ab")

    assert lineage_of(records(), is_lockstep=True).reach()["a"] == 1


def test_more_nodes_may_come_than_are_expected():
    lineage = lineage_of(chain(3), expected=1, is_lockstep=True)
    np.testing.assert_allclose(lineage.matrix(), np.linalg.matrix_power(W, 3), atol=1e-15)


def test_nodes_are_in_natural_order():
    records = (finished(node, 1) for node in ("n10", "n2"))
    assert lineage_of(records).nodes == ["n2", "n10"]


def test_of_a_federated_run_all_have_what_the_coordinator_has():
    def records():
        for node, weight in (("a", 0.75), ("b", 0.25)):
            yield sent(f"{node}>{COORDINATOR}", 1)
            yield mixed(f"{node}>{COORDINATOR}", 1, weight)
        yield from (finished(node, 1) for node in "abc")

    lineage = lineage_of(records(), is_lockstep=True, is_federated=True)
    np.testing.assert_allclose(lineage.matrix(), [[0.75, 0.25, 0]] * 3, atol=1e-15)
    assert lineage.reach() == {"a": 1, "b": 1, "c": None}
