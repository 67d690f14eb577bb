"""Cells and StyleGAN files are read as their authors meant them."""

import pytest

from p2pgan.errors import DataError
from p2pgan.images.reading import columns, tables
from p2pgan.images.reading.rules import Rules


@pytest.mark.parametrize(
    ("cell", "expected"),
    [("007", "7"), ("7.0", "7"), ("7,00", "7"), ("a/007", "a/7"), ("a007", "a007"), ("7.5", "7.5")],
)
def test_a_number_that_a_spreadsheet_reformatted_is_restored(cell, expected):
    assert columns.number(cell) == expected


def test_stylegan_labels_become_rows():
    rows = tables._json_rows(Rules(), '{"labels": [["a.png", 3]]}', "dataset.json")
    assert [row.cells for row in rows] == [["file", "label"], ["a.png", "3"]]


@pytest.mark.parametrize("text", ["{", "[]", '{"labels": null}', '{"labels": [["a", [0, 1]]]}'])
def test_other_json_is_refused_with_its_place(text):
    with pytest.raises(DataError) as caught:
        tables._json_rows(Rules(), text, "dataset.json")
    assert caught.value.at == "dataset.json"


@pytest.mark.parametrize(
    ("text", "first"),
    [
        ("# file_name,label,patient_id\na.png,b,7", ["file_name", "label", "patient_id"]),
        ("#,file_name,patient_id\n1,a.png,7", ["number", "file_name", "patient_id"]),
        ("# title\n#file;patient_id;note\na.png;7;", ["file", "patient_id", "note"]),
        ("# old.png,b\na.png,b", ["a.png", "b"]),
        ("# -----\na.png,b", ["a.png", "b"]),
        ("# file, label\nfile_name,patient_id\na.png,7", ["file_name", "patient_id"]),
    ],
)
def test_a_header_may_begin_with_a_hash(text, first):
    assert tables._table_rows(text, "labels.csv")[0].cells == first
