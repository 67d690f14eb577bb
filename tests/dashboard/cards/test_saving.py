"""Cards become files; what is no card is refused in words."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import msgspec
import numpy as np
import pytest

pytest.importorskip("starlette", reason="needs the extra `ui`")

from starlette.exceptions import HTTPException
from starlette.requests import Request

from p2pgan.dashboard.cards import saving
from p2pgan.dashboard.cards.saving import ExportedTable
from p2pgan.data.sheets import png_sheet
from p2pgan.views.drawing.charts import figure_of

NAME = "=<b>$\\x$\x01"
PNG = png_sheet(np.zeros((1, 1, 8, 8), np.float32), 1)
TABLE = {"kind": "table", "head": ["Node", "FID"], "rows": [[NAME, -1.25], ["b", None]]}


def samples(image):
    return {"kind": "samples", "sheets": [{"label": NAME, "image": image}]}


def saved(form, *parts, kind=b"application/json"):
    async def receive():
        return {
            "type": "http.request",
            "body": msgspec.json.encode({"format": form, "parts": parts}),
        }

    request = Request({"type": "http", "headers": [(b"content-type", kind)]}, receive)
    with ThreadPoolExecutor(1) as pool:  # Playwright may have a loop running in this thread
        return pool.submit(asyncio.run, saving.answer(request)).result().body


@pytest.mark.slow
def test_only_samples_are_pixels_and_names_stay_text():
    parts = [
        {"kind": "chart", "x": "time", "y": "FID", "series": [{"name": NAME, "points": [[1] * 4]}]},
        {"kind": "classes", "nodes": [NAME], "classes": [NAME], "counts": [[3]]},
        {"kind": "matrix", "what": "bytes", "ids": [NAME], "values": [[3]]},
    ]
    svg = ElementTree.fromstring(saved("svg", TABLE, samples(PNG), *parts))
    assert len(svg.findall(".//{*}image")) == 1


def test_a_spreadsheet_gets_numbers_and_no_formulas():
    assert saved("csv", TABLE).decode() == f"Node,FID\r\n'{NAME},-1.25\r\nb,\r\n"


@pytest.mark.parametrize(
    ("form", "part", "said"),
    [
        ("eps", TABLE, "400.*format"),
        ("csv", {**TABLE, "rows": [[1]]}, "400.*of 2 values"),
        ("png", samples(b"no picture"), "400.*PNG"),
        ("png", samples(PNG[:40]), "400"),
        ("png", samples(PNG[:16] + b"\0\1\0\0" * 2), "413.*pixels"),
        ("csv", {**TABLE, "rows": [["a", 1]] * 200}, "413.*1,000 bytes"),
    ],
)
def test_what_is_no_card_is_refused(monkeypatch, form, part, said):
    monkeypatch.setattr(saving, "BYTES_MAX", 1000)
    with pytest.raises(HTTPException, match=said):
        saved(form, part)


def test_a_form_is_refused():
    with pytest.raises(HTTPException, match="415"):
        saved("csv", TABLE, kind=b"text/plain")


def texts(table):
    axes = figure_of([table]).axes[0]
    cells = (cell.get_text() for cell in axes.tables[0].get_celld().values())
    return [text.get_text() for text in (*cells, *axes.texts)]


def test_a_long_table_says_how_many_rows_only_its_data_has():
    table = ExportedTable(head=["n"], rows=[[n] for n in range(1000)])
    *_, last, rest = texts(table)
    assert (last, rest) == ("58", "and 941 more; the CSV file has all rows")
    assert len(list(table.data())) == 1000


def test_small_print_is_a_column_of_its_own():
    table = ExportedTable(head=["FID"], rows=[[5]], notes=[["(4 to 6)"]])
    assert list(table.data()) == [{"FID": 5, "FID note": "(4 to 6)"}]
    assert texts(table)[-1] == "5 (4 to 6)"


def csv_lines(part):
    return saved("csv", part).decode().splitlines()


def test_a_chart_is_exported_with_its_band_and_its_levels():
    series = [{"name": "G", "points": [[10, 2, 1, 3]]}]
    chart = {"kind": "chart", "x": "time", "y": "loss", "series": series, "levels": {"goal": 0.5}}
    assert csv_lines(chart) == [
        "curve,time,mean,least,greatest",
        "loss G,10,2,1,3",
        "loss goal,,0.5,,",
    ]


def test_a_matrix_is_exported_with_senders_as_its_rows():
    matrix = {"kind": "matrix", "what": "bytes", "ids": ["a", "b"], "values": [[0, 7], [9, None]]}
    assert csv_lines(matrix) == ["sender,receiver,bytes", "a,a,0", "a,b,7", "b,a,9", "b,b,"]


def test_class_counts_are_exported_by_node_and_class():
    part = {"kind": "classes", "nodes": ["a"], "classes": ["cat", "dog"], "counts": [[3, 5]]}
    assert csv_lines(part) == ["node,class,images", "a,cat,3", "a,dog,5"]


def test_samples_are_exported_with_their_iteration_and_fid():
    sheet = {"label": "x", "image": PNG, "node": "a", "iterations": 20, "fid": 7.5}
    assert csv_lines({"kind": "samples", "sheets": [sheet]}) == ["iteration,node,FID", "20,a,7.5"]
