"""The notes on a node's merges that go into its log."""

import math

import pytest

from p2pgan.plan.merging import MergeNotes


@pytest.mark.parametrize(
    ("shares", "weight", "details"),
    [
        ((0.5, 0.5), 0.5, {}),
        ((0.5, 0.25), 0.25, {"m": {"weights": {"G": 0.5, "D": 0.25}}}),
        ((0.5, math.nan), math.nan, {"m": {"weights": {"G": 0.5}}}),
        ((math.nan, math.nan), math.nan, {}),
    ],
)
def test_a_message_weighs_its_least_share_and_unequal_shares_are_listed(shares, weight, details):
    notes = MergeNotes()
    for net, share in zip("GD", shares, strict=True):
        notes.add(net, ["m"], [share])
    assert notes.weights() == {"m": pytest.approx(weight, nan_ok=True)}
    assert notes.details() == details
