"""Folders are told from patients, and a table's labels are matched with the run's classes."""

from pathlib import Path

import pytest

from p2pgan.errors import DataError
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sources import are_patients, spellings_of, with_classes
from p2pgan.images.reading.tree import ImageEntry, ImageTree

FLAT, VIEWS = "cat dog owl", "cat/left dog/left owl/right"


@pytest.mark.parametrize(
    ("folders", "rules", "expected"),
    [
        (FLAT, {}, True),
        (VIEWS, {}, True),
        ("cat/p1 cat/p2 dog/p3", {}, False),
        (FLAT, {"together": "auto"}, False),
        (FLAT, {"is_private": True}, True),
        (VIEWS, {"is_private": True}, False),
    ],
)
def test_top_folders_are_patients_unless_their_subfolders_can_be(folders, rules, expected):
    files = (ImageEntry((*one.split("/"), "0.png"), (0, 0, 0)) for one in folders.split())
    tree = with_classes(ImageTree(Path("pets"), Rules(), tuple(files)), (), [])
    assert are_patients(tree.with_rules(**{"together": "folder"} | rules)) == expected


def test_a_tables_label_must_be_a_class_of_the_run_up_to_the_encoding_of_accents():
    agreed = ["f\u00e9e", "cat"]
    assert spellings_of({"fe\u0301e"}, agreed, "table") == {"fe\u0301e": agreed[0]}
    with pytest.raises(DataError, match="did you mean `cat`"):
        spellings_of({"Cat"}, agreed, "table")
