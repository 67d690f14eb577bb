"""The rules of reading decide whether bad labels stop a run, and name the cache."""

import pytest

from p2pgan.config.image_form import ReadingPlan
from p2pgan.errors import DataError
from p2pgan.images.reading.rules import Rules


def notes_of_bad_labels(rules):
    notes = []
    with rules.unless_unused(notes):
        raise DataError(message="two classes for one image", at="labels.csv")
    return notes


def test_bad_labels_are_a_warning_if_the_run_does_not_use_them():
    (note,) = notes_of_bad_labels(Rules(needs_labels=False))
    assert "two classes for one image" in note


def test_bad_labels_stop_other_runs():
    with pytest.raises(DataError):
        notes_of_bad_labels(Rules())


def test_every_rule_that_changes_decoded_pixels_changes_the_digest():
    changes = {
        "window": "lung",
        "axis": "axial",
        "channels": (2,),
        "plan": ReadingPlan({}, "coronal"),
    }
    changes |= {"is_private": True}
    digests = {Rules(**{name: value}).decoding for name, value in changes.items()}
    assert len(digests - {Rules().decoding}) == len(changes)
    assert Rules(is_private=True, has_whole_files=True).decoding == Rules().decoding
