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

from p2pgan.dashboard import saving
from p2pgan.data.picture import png_sheet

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
        ("png", samples(b"no picture"), "400.*no PNG"),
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
