"""Patients that a file names are either applied or asked about, and never ignored."""

import io
import json
import random
import shutil

import numpy as np
import openpyxl
import pytest
from PIL import Image

from p2pgan.images.reading import tree
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_fitted
from p2pgan.images.reading.patients import grouped
from p2pgan.images.reading.rules import ChoiceError, Rules
from p2pgan.text.notes import unheard

COUNT, PATIENTS = 24, 4
ROWS = [(f"{'ab'[n // 12]}/{n:03}.png", f"x{n * PATIENTS // COUNT}") for n in range(COUNT)]


@pytest.fixture
def root(tmp_path):
    """Two classes of two patients each, whose paths tell nothing."""
    rng = np.random.default_rng(0)
    for path, _ in ROWS:
        Image.fromarray(rng.integers(0, 256, (8, 8), np.uint8)).save(file := io.BytesIO(), "PNG")
        (tmp_path / "site" / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "site" / path).write_bytes(file.getvalue())
    return tmp_path / "site"


def read(root, **rules):
    """Returns how many patients are counted, and the classes."""
    rules = Rules(**rules)
    found = read_fitted(root, ImageSpec(shape=(1, 8, 8), rules=rules), None, unheard)
    names = grouped(root, found, rules.together, unheard).names
    return len({*names} - {""}) + names.count(""), {file.label for file in found.files}


def table(path, column, rows=ROWS, separator=",", encoding="utf-8"):
    lines = [separator.join(row) for row in [("file_name", column), *rows]]
    path.write_text("\n".join(lines), encoding)


@pytest.mark.parametrize("seed", range(60))
def test_named_patients_are_counted_or_asked_about(root, monkeypatch, seed):
    draw = random.Random(seed)
    column = draw.choice(["patient_id", "Subject ID", "MRN", "child_id", "pt_no", "donor"])
    stale = draw.choice([0, 0, 3, 20, COUNT])
    rows = [(f"IM{n}.dcm" if n < stale else path, who) for n, (path, who) in enumerate(ROWS)]
    match kind := draw.choice(["table", "table", "lines", "list", "sidecars"]):
        case "table":
            name = draw.choice(["metadata.csv", "cohort.csv", "a/notes.tsv", "cohort.txt"])
            table(root / name, column, rows, draw.choice(",;\t"), draw.choice(["utf-8", "utf-16"]))
        case "lines" | "list":
            objects = [json.dumps({"file_name": path, column: who}) for path, who in rows]
            text = "\n".join(objects) if kind == "lines" else f"[{','.join(objects)}]"
            (root / f"cohort.json{'l' * (kind == 'lines')}").write_text(text)
        case "sidecars":
            tag = column.replace(" ", "_")
            suffix, form = draw.choice(
                [
                    (".json", f'{{"about": {{"{column}": "WHO"}}}}'),
                    (".png.json", f'{{"{column}": "WHO"}}'),
                    (".xml", f"<a><{tag}>WHO</{tag}></a>"),
                    (".yaml", f"{tag}: WHO"),
                    (f".{tag}.txt", "WHO"),
                ]
            )
            for path, who in ROWS:
                (root / path).with_suffix(suffix).write_text(form.replace("WHO", who))
    if limit := draw.choice(["", "", "_TABLES_MAX", "_TABLE_BYTES_MAX"]):
        monkeypatch.setattr(tree, limit, 0)
    if draw.random() < 0.3:
        root = root.with_name(shutil.make_archive(str(root), "tar", root).rpartition("/")[2])
    try:
        outcome = read(root, needs_labels=draw.random() < 0.5)[0]
    except ChoiceError as question:
        outcome = column.replace(" ", "_") in str(question).replace(" ", "_")
    assert outcome is True or outcome == PATIENTS
    assert read(root, together="file")[0] == COUNT


@pytest.mark.parametrize("sheet", [0, 1])
@pytest.mark.parametrize("column", ["Patient ID", "subject", "remark"])
def test_a_workbook_that_names_patients_is_asked_about(root, sheet, column):
    book = openpyxl.Workbook()
    book.create_sheet("second")
    book.active.cell(30, 1, "a long note " * 1000)
    for number, row in enumerate([["Our cohort"], [], ["file", column], *ROWS], 1):
        for place, text in enumerate(row, 1):
            book.worksheets[sheet].cell(number, place, text)
    book.save(path := root / "cohort.xlsx")
    (root / "empty.xlsx").write_bytes(b"PK")
    (root / "damaged.xlsx").write_bytes(path.read_bytes()[1:])
    if column == "remark":
        assert read(root)[0] == COUNT
    else:
        with pytest.raises(ChoiceError, match=rf"`cohort\.xlsx` has `{column}`"):
            read(root)


def test_a_shard_gives_classes_and_patients(root):
    for path, who in ROWS:
        image = (root / path).rename(root / path[2:])
        image.with_suffix(".cls").write_text(f"{'ab'.index(path[0])}\n")
        image.with_suffix(".json").write_text(json.dumps({"patient": {"id": who}, "width": 8}))
    assert read(root) == (PATIENTS, {"0", "1"})


def test_a_column_of_other_ids_is_asked_about_and_the_answers_work(root):
    table(root / "cohort.csv", "visitor_id")
    with pytest.raises(ChoiceError, match=r"site\.patient_column=visitor_id.*together=file"):
        read(root)
    assert read(root, patient_column="visitor_id")[0] == PATIENTS
    assert read(root, together="file")[0] == read(root, asks=False)[0] == COUNT


@pytest.mark.parametrize(
    ("column", "values"),
    [("species_id", "ab"), ("scanner_id", "abcd"), ("row_id", range(COUNT)), ("age", range(12))],
)
def test_columns_that_hold_no_patients_raise_no_question(root, column, values):
    cells = (str(values[n * len(values) // COUNT]) for n in range(COUNT))
    table(root / "metadata.csv", column, zip((path for path, _ in ROWS), cells, strict=True))
    assert read(root)[0] == COUNT


def test_other_files_raise_no_question(root):
    (root / "README.txt").write_text("Our scans\nPatients: 4\nfile, patient, class")
    (root / "classes.json").write_text('{"person": 0, "case": 1}')
    for path, _ in ROWS:
        (root / path).with_suffix(".json").write_text('{"StudyID": "1", "label": "person"}')
    assert read(root) == (COUNT, {"a", "b"})


def test_a_table_of_more_patients_than_are_here_raises_no_question(root):
    table(root / "metadata.csv", "patient_id", [*ROWS, ("a/gone.png", "x9")])
    (root / "clinical.csv").write_text("patient_id,age\nx0,61\nx1,70")
    assert read(root)[0] == PATIENTS
