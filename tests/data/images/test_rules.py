"""The rules of reading reach other threads, and decide whether bad labels stop a run."""

from contextvars import copy_context

import pytest

from p2pgan.config._windows import Plan
from p2pgan.data.images._rules import RULES, Rules, threads, unless_unused
from p2pgan.errors import DataError


def under(rules, work):
    context = copy_context()
    context.run(RULES.set, rules)
    return context.run(work)


def notes_of_bad_labels():
    notes = []
    with unless_unused(notes):
        raise DataError(message="two classes for one image", at="labels.csv")
    return notes


def test_threads_read_by_the_rules_of_their_caller():
    def fit():
        with threads(1) as pool:
            return pool.submit(RULES.get).result().fit

    assert under(Rules(fit="pad"), fit) == "pad"


def test_bad_labels_are_a_warning_if_the_run_does_not_use_them():
    (note,) = under(Rules(needs_labels=False), notes_of_bad_labels)
    assert "two classes for one image" in note


def test_bad_labels_stop_other_runs():
    with pytest.raises(DataError):
        under(Rules(), notes_of_bad_labels)


def test_every_rule_that_changes_decoded_pixels_changes_the_digest():
    changes = {"window": "lung", "axis": "axial", "channels": (2,), "plan": Plan({}, "coronal")}
    changes |= {"is_private": True}
    digests = {Rules(**{name: value}).decoding for name, value in changes.items()}
    assert len(digests - {Rules().decoding}) == len(changes)
    assert Rules(is_private=True, has_whole_files=True).decoding == Rules().decoding
