import struct
import warnings

import networkx as nx
import numpy as np
import pytest

from p2pgan.errors import OverlayError
from p2pgan.overlay.files import read, ready
from p2pgan.overlay.generate import generate
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.picture import draw

pytestmark = pytest.mark.slow


def family(spec, nodes):
    return generate(spec, nodes, np.random.default_rng(0))


def size_of_png(path):
    data = path.read_bytes()
    assert data[:8] == b"\x89PNG\r\n\x1a\n"
    width, height = struct.unpack(">II", data[16:24])
    return width, height


@pytest.mark.parametrize(
    ("spec", "nodes"),
    [
        ("complete", 1),
        ("torus", 9),
        ("barabasi-albert", 60),
        ("star", 200),
    ],
)
def test_a_png_of_sensible_size(tmp_path, spec, nodes):
    path = tmp_path / "o.png"
    draw(family(spec, nodes), path)
    assert size_of_png(path) == (1050, 1050)
    assert path.stat().st_size > 5_000


def test_an_svg_names_overlay_figures_and_degrees(tmp_path):
    path = tmp_path / "o.svg"
    draw(family("star", 5), path)
    text = path.read_text()
    assert text.lstrip().startswith("<?xml")
    # Text is drawn as outlines, each after a comment that says it.
    for words in ("star-5", "5 nodes, 4 edges, spectral gap 0.2", "degree", "0", "4"):
        assert f"<!-- {words} -->" in text


def test_the_same_overlay_gives_the_same_picture(tmp_path):
    overlay = read(ready()["two-clusters-10"])
    for name in ("a.svg", "b.svg", "a.png", "b.png"):
        draw(overlay, tmp_path / name)
    for suffix in (".svg", ".png"):
        one, two = ((tmp_path / f"{name}{suffix}").read_bytes() for name in "ab")
        assert one == two


def test_names_of_any_kind_are_drawn_as_they_are(tmp_path):
    """A dollar sign would begin a formula."""
    draw(Overlay("costs $5 $", nx.Graph([("$a", "$b$")])), tmp_path / "o.png")
    assert size_of_png(tmp_path / "o.png") == (1050, 1050)


@pytest.mark.always
def test_an_unknown_suffix_lists_the_known(tmp_path):
    with pytest.raises(OverlayError, match=r"`.png`, `.svg`") as caught:
        draw(family("ring", 4), tmp_path / "o.jpeg")
    assert caught.value.at.endswith("o.jpeg")


def test_a_place_that_cannot_be_written_is_an_error_and_nothing_is_left(tmp_path):
    (tmp_path / "o.png").mkdir()
    with pytest.raises(OverlayError, match="cannot write"):
        draw(family("ring", 4), tmp_path / "o.png")
    assert [path.name for path in tmp_path.iterdir()] == ["o.png"]


def test_drawing_warns_of_nothing(tmp_path):
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        draw(family("erdos-renyi:0.05", 20), tmp_path / "o.png")


def test_a_crowd_says_how_many_edges_are_drawn(tmp_path, monkeypatch):
    monkeypatch.setattr("p2pgan.overlay.picture.EDGES_DRAWN_MAX", 20)
    monkeypatch.setattr("p2pgan.overlay.picture._CROWD", 10)
    draw(generate("ring", 30, np.random.default_rng(0)), tmp_path / "ring.svg")
    text = (tmp_path / "ring.svg").read_text()
    assert "30 edges (20 drawn)" in text
    assert "<image" in text
