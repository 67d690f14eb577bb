"""What the limit on patients makes of each class at each site."""

import numpy as np
import pytest

from p2pgan.data.datasets import Dataset
from p2pgan.images.small_classes import Census, classes_text, patients_by_class, small_classes

PATIENTS = {"a": {"big": 10, "full": 9, "short": 4}, "b": {"big": 1, "full": 1, "short": 5}}


@pytest.mark.parametrize(
    ("pools", "is_complete", "fates", "lacking"),
    [
        (False, True, ["trained", "left out", "left out"], ["full", "short"]),
        (False, False, ["trained", "left out", "left out"], ["full", "short"]),
        (True, True, ["trained", "pooled", "left out"], ["short"]),
        (True, False, ["trained", "pooled", "pooled"], []),
    ],
)
def test_a_small_class_is_pooled_only_if_all_sites_together_may_have_enough(
    pools, is_complete, fates, lacking
):
    census = Census(PATIENTS, 10, pools, is_complete, "patient")
    assert [census.fate("a", name) for name in PATIENTS["a"]] == fates
    assert census.lacking() == lacking


def test_a_large_table_shows_the_small_classes_and_says_that_it_is_cut():
    own = {f"c{number}": 50 for number in range(30)} | {"c29": 2}
    *lines, small, hint = Census({"": own}, 10, False, True, "patient").table()
    assert len(lines) == 20
    assert lines[1].split() == ["c0", "50", "trained", "learns", "it"]
    assert small.split() == ["c29", "2", "left", "out", "lacks", "it"]
    assert "--json" in hint
    assert "needs other sites" in Census({"": own}, 10, False, False, "patient").table()[-2]


def test_a_patient_counts_once_in_each_class():
    labels, images = np.array([0, 0, 0, 1, 1, 1]), np.zeros((6, 1, 1, 1), np.uint8)
    data = Dataset("own", images, labels, images, labels, 2, patients=np.array([5, 5, 6, 6, 7, 8]))
    assert patients_by_class(data) == {0: 2, 1: 3}
    assert small_classes(data, 3) == [0]


def test_the_small_classes_of_six_sites_are_named_and_further_sites_are_counted():
    text = classes_text({"none": [], **{site: ["x"] for site in "abcdefgh"}})
    assert text.split("; ") == [*(f"`x` at `{site}`" for site in "abcdef"), "some at 2 more sites"]


def test_a_small_table_has_a_cell_for_each_site_and_group():
    labels = Census({"a": {"mask": 12}, "b": {}}, 10, True, True, "patient")
    classes = {"a": {"c10": 1200, "c9": 3}, "b": {"c10": 4}}
    assert Census(classes, 10, True, True, "patient", labels).table() == [
        "patients  a              b         the generator",
        "c9        3 left out     -         lacks it",
        "c10       1,200 trained  4 pooled  learns it",
        "mask      12 trained     -         learns it",
    ]


def test_a_wide_table_shows_the_sites_with_small_classes():
    sites = {site: {"x": 1 if site == "j" else 10} for site in "abcdefghij"}
    head, _, hint = Census(sites, 10, True, True, "patient").table()
    assert (head.split()[1:-2], "--json" in hint) == ([*"abcdefgj"], True)
